//! Bytes as policy values and as schedule definitions. An engine then works with whatever was accepted.

use disque::bus::NodesConf;
use disque::command::{CommandTable, Runs, resolve};
use disque::engine::{ClientId, Effects, Engine, EngineSettings, Input, PolicyField, Seed};
use disque::types::{Args, Millis, NodeId, Span, UnixMillis};

const START: UnixMillis = UnixMillis(1_800_000_000_000);

pub(super) fn run_policy(data: &[u8]) {
    for field in PolicyField::ALL {
        let Ok(stored) = field.parse(data) else { continue };
        assert_eq!(field.parse(&stored).as_ref(), Ok(&stored), "a stored {} reads back", field.name());
        exercise(&[b"QCONF", b"SET", b"q", field.name().as_bytes(), data]);
    }
}

pub(super) fn policy_words() -> Vec<Vec<u8>> {
    super::split_words(
        "default|yes|none|..|/|/s|/h|ms|d|gb|0|-1|4294967295|9223372036854775807|18446744073709551615",
    )
}

/// Each line is an argument of CRON SET.
pub(super) fn run_schedule(data: &[u8]) {
    let command: [&[u8]; 3] = [b"CRON", b"SET", b"c"];
    exercise(&command.into_iter().chain(data.split(|byte| *byte == b'\n')).collect::<Vec<_>>());
}

pub(super) fn schedule_words() -> Vec<Vec<u8>> {
    super::split_words(
        "\n| |*|/|-|,|L|W|#|?|+|0|31|255|mon|feb|é|EVERY\n|\nTTL\n|\nMISSED\nall|9223372036854775807ms",
    )
}

/// Runs the definition and, if it parses, uses its queue for a while.
fn exercise(definition: &[&[u8]]) {
    let nodes = NodesConf::alone(NodeId::from_bytes([1; 20]), 7711);
    let mut engine = Engine::new(EngineSettings::default(), &nodes, Seed([7; 32]), START);
    if !request(&mut engine, START, 0, definition) {
        return;
    }
    let uses = [
        "ADDJOB q x 0",
        "ADDJOB q x 0 PRIORITY 9 GROUP g",
        "GETJOB NOHANG FROM q",
        "CRON RUN c",
        "CRON GET c",
    ];
    for (step, line) in (1..=10).zip(uses.iter().cycle()) {
        let now = START + Millis::from_secs(step * 60);
        engine.advance(now, &mut Effects::new());
        assert!(request(&mut engine, now, step, &line.split(' ').map(str::as_bytes).collect::<Vec<_>>()));
    }
    engine.audit().expect("the engine is consistent");
}

/// False if the words are no valid request.
fn request(engine: &mut Engine, now: UnixMillis, client: u64, words: &[&[u8]]) -> bool {
    let mut words: Vec<Vec<u8>> = words.iter().map(|word| word.to_vec()).collect();
    let spans: Vec<Span> = (0..words.len() as u32).map(Span::Large).collect();
    let args = Args::new(&spans, &[], &mut words);
    let Ok(Runs::InEngine(parse)) = resolve(&CommandTable::new(), &args).map(|spec| spec.runs) else {
        return false;
    };
    let Ok(request) = parse(args) else { return false };
    engine.step(now, Input::Request { client: ClientId(client), request }, &mut Effects::new());
    true
}
