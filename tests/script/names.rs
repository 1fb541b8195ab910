//! Gives each command that takes a queue a plain name, a prefix, a topic and a dead-letter queue.
//!
//! The command must reach the job behind the name, refuse the name, or have a reason in this table why it takes
//! the name literally. The introduction of `docs/reference/commands/queues.md` says the same to users.

use disque::command::COMMANDS;
use disque::resp::Value;

use crate::Driver;
use crate::engine_driver::EngineDriver;
use crate::pattern::show;

/// The names that are tried, each with the queue that has its job.
const NAMES: [(&str, &str); 4] =
    [("plain", "plain"), ("api.*", "api.acme"), ("topic", "bound"), ("failing.dead", "failing.dead")];

#[derive(Clone, Copy, Debug)]
enum Expected {
    Acts,
    /// The command reaches no job behind the name, for this reason.
    Literal(&'static str),
    /// The command would reach none, and says so.
    Refuses,
}
use Expected::{Acts, Literal, Refuses};

const RC1: Expected = Literal("RC1 takes any bytes for a name");
const OWN_JOBS: Expected = Literal("a bound queue has its own jobs and policy, and may serve other topics");
const ONE_QUEUE: Expected = Literal("its order, progress or keys belong to one queue");
const NO_KEY: Expected = Literal("a dead letter has no key");

/// A command for the name `N`, a command for the queue `Q` behind it, and a text in the second reply that shows the
/// effect. Without a second command, the text is in the first reply.
type Row = (&'static str, &'static str, &'static str, [Expected; 4]);

const ROWS: [Row; 24] = [
    ("ADDJOB N new 0", "QLEN Q", ":2", [Acts, RC1, Acts, Acts]),
    ("ADDJOBS N 0 BODIES new", "QLEN Q", ":2", [Acts, RC1, Acts, Acts]),
    ("ACKJOB OTHER THEN ADDJOB N new 0", "QLEN Q", ":2", [Acts, RC1, Acts, Acts]),
    ("CRON SET s @daily QUEUE N BODY new; CRON RUN s", "QLEN Q", ":2", [Acts, RC1, Acts, Acts]),
    ("MOVE source N", "QLEN Q", ":2", [Acts, RC1, Acts, Acts]),
    ("QBIND feed N; ADDJOB feed new 0", "QLEN Q", ":2", [Acts, RC1, Literal("topics do not chain"), Acts]),
    ("GETJOB NOHANG FROM N", "", "body", [Acts, RC1, OWN_JOBS, Acts]),
    ("QLEN N", "", ":1", [Acts, RC1, OWN_JOBS, Acts]),
    ("QLEN N GLOBAL", "", "[:1", [Acts, Acts, OWN_JOBS, Acts]),
    ("QPEEK N 1", "", "body", [Acts, RC1, OWN_JOBS, Acts]),
    ("QSTAT N", "", "\"len\" :1", [Acts, RC1, OWN_JOBS, Acts]),
    ("JSCAN QUEUE N STATE queued BUSYLOOP", "", "D-", [Acts, RC1, OWN_JOBS, Acts]),
    ("SHOW KEY N key", "", "queued", [Acts, ONE_QUEUE, OWN_JOBS, NO_KEY]),
    ("CANCEL KEY N key", "QLEN Q", ":0", [Acts, ONE_QUEUE, OWN_JOBS, NO_KEY]),
    ("CANCEL IN N STATE waiting", "QLEN Q", ":0", [Acts, Acts, OWN_JOBS, Acts]),
    ("GETJOB FROM Q; ENQUEUE IN N STATE working", "QLEN Q", ":1", [Acts, Acts, OWN_JOBS, Acts]),
    ("PAUSE N out bcast", "QSTAT Q", "\"held-by\" \"pause\"", [Acts; 4]),
    ("QCONF SET N in-flight 7", "QCONF GET Q in-flight", "7", [Acts, Acts, Refuses, Acts]),
    ("DECLARE N MAXDELIVERIES 7", "QCONF GET Q max-deliveries", "7", [Acts, Refuses, OWN_JOBS, Acts]),
    ("QPURGE N", "QLEN Q", ":0", [Acts, Acts, OWN_JOBS, Acts]),
    ("MOVE N target", "QLEN target", ":1", [Acts, Refuses, OWN_JOBS, Acts]),
    ("FINISH; QREAD N WHERE a=1", "", "body", [Acts, ONE_QUEUE, Acts, Acts]),
    ("FINISH; REPLAY N INTO target", "QPEEK target 9", "body", [Acts, Refuses, Acts, Acts]),
    ("QBIND N copy; QUNBIND N copy; QBIND N copy; QBINDINGS N", "", "copy", [Acts; 4]),
];

struct Node(EngineDriver);

impl Node {
    /// Starts a node that has one waiting job behind each of the names.
    fn new() -> Node {
        let mut node = Node(EngineDriver::new());
        node.run("QCONF SET * keep 1h keep-body yes");
        node.run("QBIND topic bound");
        for queue in ["plain", "api.acme", "topic", "failing", "source"] {
            node.run(&format!("ADDJOB {queue} body 0 DEDUP key WINDOW 1m ATTR a 1"));
        }
        let failing = node.fetch("failing");
        node.run(&format!("NACK {failing} DEAD"));
        node
    }

    fn run(&mut self, line: &str) -> Value {
        self.0.send("main", &Vec::from_iter(line.split(' ').map(Vec::from)));
        // Background work takes a few steps.
        self.0.clock(100).expect("the engine has a clock");
        self.0.reply("main").unwrap_or_else(|why| panic!("{line}: {why}"))
    }

    /// Fetches a job, and returns its ID.
    fn fetch(&mut self, queue: &str) -> String {
        let reply = show(&self.run(&format!("GETJOB FROM {queue}")));
        reply[reply.find("D-").expect("it has a job")..][..40].to_owned()
    }

    /// Runs commands that are separated by semicolons, and returns the last reply. `FINISH` acknowledges the job in the
    /// queue, and `OTHER` is the ID of another job.
    fn run_all(&mut self, commands: &str, (name, queue): (&str, &str)) -> Value {
        let mut reply = Value::ok();
        for command in commands.split("; ") {
            let words = command.split(' ').map(|word| match word {
                "N" => name.to_owned(),
                "Q" => queue.to_owned(),
                "FINISH" => format!("ACKJOB {}", self.fetch(queue)),
                "OTHER" => self.fetch("source"),
                word => word.to_owned(),
            });
            let line = Vec::from_iter(words).join(" ");
            reply = self.run(&line);
        }
        reply
    }
}

#[test]
fn each_command_acts_on_a_name_or_has_a_reason_to_take_it_literally() {
    let mut wrong = Vec::new();
    for (commands, probe, sign, expectations) in ROWS {
        for (names, expected) in NAMES.into_iter().zip(expectations) {
            let mut node = Node::new();
            let reply = node.run_all(commands, names);
            let shown = show(&if probe.is_empty() { reply.clone() } else { node.run_all(probe, names) });
            let (is_refused, has_acted) = (matches!(reply, Value::Error(_)), shown.contains(sign));
            let holds = match expected {
                Acts => !is_refused && has_acted,
                Literal(reason) => !reason.is_empty() && !is_refused && !has_acted,
                Refuses => is_refused && !has_acted,
            };
            if !holds {
                wrong.push(format!(
                    "{commands} for {}: {expected:?}, but {}, {shown}",
                    names.0,
                    show(&reply)
                ));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn every_command_that_takes_a_queue_has_a_row() {
    let has_row = |name: &str| {
        let commands = ROWS.iter().flat_map(|(commands, ..)| commands.split("; "));
        commands
            .filter(|command| command.split(' ').any(|word| word == "N"))
            .any(|command| command.split(' ').next().is_some_and(|first| first.eq_ignore_ascii_case(name)))
    };
    for spec in COMMANDS.iter() {
        let mut names = spec.args.iter().chain(spec.options).flat_map(|argument| argument.name.split(' '));
        assert!(!names.any(|name| ["queue", "topic"].contains(&name)) || has_row(spec.name), "{}", spec.name);
    }
}
