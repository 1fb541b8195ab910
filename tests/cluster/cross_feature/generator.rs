//! Generates a script from a seed. `runner.rs` says what the steps mean.

use crate::rng::Rng;

pub const QUEUES: [&str; 4] = ["a", "b", "a.dead", "a.check"];

/// Steps. `{x|y}` is one of the two, `%q` a queue, `%o` some options of ADDJOB, `%n` a node, `%i` a small number, and `%b` a new body.
const STEPS: &[&str] = &[
    "ADDJOBS %q {20|3000}%o BODIES %b %b{| %b %b %b}",
    "GETJOB {NOHANG|TIMEOUT 5|TIMEOUT 4000}{| COUNT 3}{|| LEASE 50ms} FROM {%q|%q %q|PATTERN a*}",
    "{ACKJOB|ACKJOB|FASTACK} $taken%i{|| $taken%i}",
    "ACKJOB $taken%i {RESULT r|TOKEN %i|THEN ADDJOB %q next 1000%o}",
    "NACK $taken%i{|| $taken%i}{| DELAY 2s| REASON r| DEAD| DEAD| NOCOUNT| DELAY 2s NOCOUNT}",
    "WORKING $taken%i{| FOR 3s}",
    "{ENQUEUE|DEQUEUE|NACK|WORKING|SHOW} $any%i",
    "NACK $any%i DEAD",
    "{ACKJOB|FASTACK|DELJOB|CANCEL} $any%i{| $any%i}",
    "WAITJOB TIMEOUT {5|3000}{| ANY} $any%i{| $any%i}",
    "SHOW $any%i HISTORY",
    "{SHOW|CANCEL} KEY %q k{1|2}",
    "{MEMBERS $any%i 0|SHOW $any%i GLOBAL BRIEF}",
    "{ENQUEUE|CANCEL} IN %q STATE {delayed|retrying|working|queued|dead}",
    "{JSCAN 0 BUSYLOOP|JSCAN 0 REPLY all|JSCAN 0 STATE done|QPEEK %q -3|QSTAT %q GLOBAL|QSCAN 0 GLOBAL|QREAD %q}",
    "MOVE %q{| %q| %q}{| COUNT 2}{| RATE 5}{|| WHERE n=1}",
    "REPLAY %q{| INTO %q}{| NAME r%i}",
    "QPURGE %q{| WHERE n=1}",
    "{QBIND|QBIND|QUNBIND} %q %q",
    "QBIND %q %q WHERE n=2",
    "PAUSE %q {in|out|none|none}{| bcast}",
    "CRON {SET c EVERY 2s QUEUE %q BODY tick%o|RUN c|PAUSE c|RESUME c|DEL c}",
    "QCONF SET {%q|*} {max-deliveries 1|max-deliveries 2|backoff 1s..4s|dead-queue %q|dead-expired yes|working-limit 1s}",
    "QCONF SET {%q|*} {order lifo|order fifo|aging 1s|fair yes|fair no}",
    "QCONF SET {%q|*} {rate 2/s|rate 0|in-flight 1|in-flight 0}",
    "QCONF SET {%q|*} {group-in-flight 2|group-order strict|group-order strict|group-order soft}",
    "QCONF SET {%q|*} {max-length 2|max-bytes 9}{| overflow dead| overflow drop-oldest| overflow drop-newest}",
    "QCONF SET {%q|*} {keep 20s keep-body yes|retry 2s|replicate 2|idle-delete 2s}",
    "QCONF SET {a*|*} {tenant-max-jobs 5|tenant-max-bytes 30|tenant-rate 5/s}",
    "QCONF DEL {%q|a*|*}",
    "DECLARE %q{| RETRY 2}{| MAXDELIVERIES 2}{| BACKOFF 1s..4s}{| KEEP 10s}{| COST 2}{| FAIR}",
    "CRON DECLARE %q{| c 4 EVERY 2s BODY tick| d 6 EVERY 3s BODY tick TASKFORMAT 1}",
    "CLUSTER LEAVING {yes|no}",
    "{flush|CLUSTER RESET SOFT|meet %n}",
    "{forget|meet} %n",
    "{stop|start|restart}",
    "{wipe|start}",
    "{cut %n|heal}",
    "{memory short|memory free}",
    "hang-up",
    "{one-copy|stop|start}",
    "{rewrite|restart}",
    "{disk fails|disk works}",
    "{memory full|memory free}",
    "{lose 3|lose 11|heal}",
    "clock {5|700|40000}",
];

/// Steps that every script has.
const BASICS: &[&str] =
    &["ADDJOB %q %b {20|3000}%o", "GETJOB {NOHANG|TIMEOUT 900} FROM %q", "wait {1|1|2|5|60|600|3000|20000}"];

const OPTIONS: &[&str] = &[
    "REPLICATE {1|2|3}",
    "RETRY {100ms|1|5}",
    "RETRY 0 REPLICATE 1",
    "TTL {3ms|2|30}",
    "DELAY {2ms|1}",
    "MAXLEN 3",
    "{ASYNC|SYNC}",
    "KEEP 10s",
    "DEFAULT {RETRY 2|KEEP 10s|BACKOFF 1s}",
    "PRIORITY %i",
    "GROUP g{1|2}{|| BARRIER}",
    "DEDUP k{1|2}{| WINDOW 5s| REPLACE| RERUN| REPLACE MAXWAIT 1s}",
    "{TASKFORMAT 1|ONCE t%i}",
    "PREPARED {50ms|2s}",
    "AFTER {1 $any%i|2 $any%i $taken%i}{|| IFSUCCEEDED}",
    "ATTR n 1",
];

/// Whether a step may end a job that no worker has got.
pub fn may_destroy(step: &str) -> bool {
    const SIGNS: [&str; 16] = [
        "memory full",
        "ACKJOB $any",
        "FASTACK $any",
        "DELJOB",
        "CANCEL",
        "QPURGE",
        "n=2",
        "overflow",
        "idle-delete",
        "flush",
        "RESET",
        "forget",
        "wipe",
        "RETRY 0",
        "TTL",
        "REPLACE",
    ];
    SIGNS.iter().any(|sign| step.contains(sign))
}

/// Whether a step is a fault, or makes a node forget something.
pub fn is_fault(step: &str) -> bool {
    const SIGNS: [&str; 12] = [
        "flush",
        "RESET",
        "forget",
        " stop",
        "restart",
        "wipe",
        "cut",
        "lose",
        "memory full",
        "disk fails",
        "clock",
        "DELJOB",
    ];
    SIGNS.iter().any(|sign| step.contains(sign))
}

/// The script of a seed. Each seed uses only some of the steps and options, so that these meet each other often.
pub fn script(seed: u64) -> Vec<String> {
    let mut rng = Rng::new(seed);
    let (nodes, is_gentle, share) = (rng.between(1, 4), rng.permille(500), rng.between(150, 600));
    let is_calm = rng.permille(300);
    let mut some =
        |all: &[&'static str]| -> Vec<&str> { all.iter().copied().filter(|_| rng.permille(share)).collect() };
    let (steps, options) = ([&some(STEPS), BASICS].concat(), some(OPTIONS));
    let mut writer = Writer { rng, nodes, options, bodies: 0 };
    let steps = std::iter::repeat_with(|| {
        let from = if writer.rng.permille(350) { BASICS } else { &steps };
        let step = writer.rng.pick(from);
        writer.fill_in(&format!("%n {step}"))
    });
    let steps = steps.filter(|step| !(is_gentle && may_destroy(step) || is_calm && is_fault(step))).take(150);
    std::iter::once(format!("{nodes} nodes")).chain(steps).collect()
}

struct Writer {
    rng: Rng,
    nodes: u64,
    options: Vec<&'static str>,
    bodies: u32,
}

impl Writer {
    fn fill_in(&mut self, phrase: &str) -> String {
        let Some(at) = phrase.find(['{', '%']) else { return phrase.to_owned() };
        let (before, gap) = phrase.split_at(at);
        let (filling, behind) = match gap.strip_prefix('{').and_then(|gap| gap.split_once('}')) {
            Some((choices, behind)) => {
                (self.rng.pick(&choices.split('|').collect::<Vec<_>>()).to_owned(), behind)
            }
            None => (self.value_of(&gap[..2]), &gap[2..]),
        };
        before.to_owned() + &self.fill_in(&(filling + behind))
    }

    fn value_of(&mut self, gap: &str) -> String {
        let Writer { rng, nodes, options, bodies } = self;
        match gap {
            "%q" if rng.permille(400) => QUEUES[0].to_owned(),
            "%q" => rng.pick(&QUEUES).to_owned(),
            "%o" => options.iter().filter(|_| rng.permille(350)).flat_map(|option| [" ", option]).collect(),
            "%n" => rng.below(*nodes).to_string(),
            "%i" => (rng.spread(1, 8) - 1).to_string(),
            "%b" => {
                *bodies += 1;
                format!("body{bodies}")
            }
            _ => panic!("{gap} stands for nothing"),
        }
    }
}
