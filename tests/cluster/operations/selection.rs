//! CANCEL IN selects exactly the jobs that a naive filter over the user's own data selects.

use disque::types::Millis;

use crate::net::Net;
use crate::rng::Rng;

/// Users' texts. Some are also words, digits or bytes that the server stores with a job for its own use.
const WORDS: [&str; 14] = [
    "ann", "Anna", "mail", "rejected", "from", "reason", "orders", "1", "7", "fixed", "user", "MÜLLER",
    "müller", "\u{4}",
];
const NAMES: [&str; 2] = ["user", "kind"];
const STATES: [&str; 4] = ["waiting", "delayed", "retrying", "dead"];
/// Options that leave data in a job, none of which a search may read.
const UNSEARCHED: [&str; 6] =
    ["", " PRIORITY 55", " KEEP 49ms", " MAXDELIVERIES 55", " BACKOFF 1h", " GROUP mail"];

struct Job {
    state: &'static str,
    body: String,
    attributes: Vec<(&'static str, &'static str)>,
    key: Option<String>,
    error: Option<&'static str>,
}

impl Job {
    fn random(rng: &mut Rng, number: usize) -> Job {
        let state = rng.pick(&STATES);
        let padding = "x".repeat(rng.pick(&[0, 250, 300]));
        let mut attributes = Vec::new();
        for name in NAMES {
            attributes.extend(rng.permille(500).then(|| (name, rng.pick(&WORDS))));
        }
        Job {
            state,
            body: format!("{}{padding}{}", rng.pick(&["-", "ann"]), rng.pick(&WORDS)),
            attributes,
            // A dead letter has no key.
            key: (state != "dead" && rng.permille(300)).then(|| format!("{}#{number}", rng.pick(&WORDS))),
            error: (["retrying", "dead"].contains(&state) && rng.permille(700)).then(|| rng.pick(&WORDS)),
        }
    }

    /// Whether the job has `text` in its fields or in the first `body_len` bytes of its body, after `fold`.
    fn has(&self, text: &str, body_len: usize, fold: fn(&str) -> String) -> bool {
        let body = String::from_utf8_lossy(&self.body.as_bytes()[..self.body.len().min(body_len)]);
        let attributes = self.attributes.iter().flat_map(|(name, value)| [*name, *value]);
        let mut fields = attributes.chain(self.key.as_deref()).chain(self.error).chain([&*body]);
        let is_pair =
            |(name, value): &(&str, &str)| fold(&format!("{name}={value}")).starts_with(&fold(text));
        fields.any(|field| fold(field).contains(&fold(text)))
            || (text.contains('=') && self.attributes.iter().any(is_pair))
    }
}

#[derive(Debug)]
enum Condition {
    Find(String),
    Contains(String),
    /// An attribute's name, whether it must equal the value, and the value.
    Where(&'static str, bool, &'static str),
}

impl Condition {
    /// One to three conditions of different kinds.
    fn random(rng: &mut Rng) -> Vec<Condition> {
        let text = |rng: &mut Rng| match rng.permille(200) {
            true => format!("{}={}", rng.pick(&NAMES), rng.pick(&WORDS)),
            false => rng.pick(&WORDS).to_owned(),
        };
        let filter = Condition::Where(rng.pick(&NAMES), rng.permille(500), rng.pick(&WORDS));
        let all = [Condition::Find(text(rng)), Condition::Contains(text(rng)), filter];
        let chosen = rng.pick(&[1, 1, 2, 2, 4, 3, 5, 6, 7]);
        all.into_iter().enumerate().filter(|(bit, _)| chosen >> bit & 1 == 1).map(|(_, kept)| kept).collect()
    }

    fn words(&self) -> String {
        match self {
            Condition::Find(text) => format!(" FIND {text}"),
            Condition::Contains(text) => format!(" CONTAINS {text}"),
            Condition::Where(name, true, value) => format!(" WHERE {name}='{value}'"),
            Condition::Where(name, false, value) => format!(" WHERE {name}!='{value}'"),
        }
    }

    fn holds(&self, job: &Job) -> bool {
        match self {
            Condition::Find(text) => job.has(text, 256, str::to_ascii_lowercase),
            Condition::Contains(text) => job.has(text, usize::MAX, str::to_lowercase),
            Condition::Where(name, equals, value) => job.attributes.contains(&(name, value)) == *equals,
        }
    }
}

/// Adds a job at a random node, and brings it into its state.
fn add(net: &mut Net, rng: &mut Rng, job: &Job, number: usize) {
    let mut line = format!("ADDJOB orders {} 0 RETRY 1h", job.body);
    // Each job has a group of its own, so that it waits for no other.
    line += &rng.pick(&UNSEARCHED).replace("mail", &format!("mail{number}"));
    line += if job.state == "delayed" { " DELAY 1h" } else { "" };
    line.extend(job.key.iter().map(|key| format!(" DEDUP {key}")));
    line.extend(job.attributes.iter().map(|(name, value)| format!(" ATTR {name} {value}")));
    let place = rng.below(3) as usize;
    let id = net.add_job(place, &line);
    let fate = match job.state {
        "dead" => "DEAD",
        "retrying" => "DELAY 1h",
        _ => return,
    };
    assert!(net.call(place, "GETJOB FROM orders").contains(&id));
    let reason = job.error.map(|error| format!(" REASON {error}")).unwrap_or_default();
    assert_eq!(net.call(place, &format!("NACK {id} {fate}{reason}")), ":1");
}

#[test]
fn a_search_selects_what_a_naive_filter_selects() {
    let mut selected = 0;
    for seed in 0..if testkit::budget::is_full() { 200 } else { 20 } {
        let (mut net, mut rng) = (Net::cluster(3), Rng::new(seed));
        let mut jobs: Vec<Job> = (0..40).map(|number| Job::random(&mut rng, number)).collect();
        // Waiting jobs come last, so that each GETJOB returns the job that was just added.
        jobs.sort_by_key(|job| job.state == "waiting");
        jobs.iter().enumerate().for_each(|(number, job)| add(&mut net, &mut rng, job, number));
        net.run(Millis(50));
        for _ in 0..25 {
            let (state, conditions) = (rng.pick(&STATES), Condition::random(&mut rng));
            let words: String = conditions.iter().map(Condition::words).collect();
            let line = format!("CANCEL IN {} STATE {state}{words}", rng.pick(&["orders", "*"]));
            let is_selected =
                |job: &mut Job| job.state == state && conditions.iter().all(|one| one.holds(job));
            let expected = jobs.extract_if(.., is_selected).count();
            assert_eq!(net.call(rng.below(3) as usize, &line), format!(":{expected}"), "seed {seed}: {line}");
            selected += expected;
        }
    }
    assert!(selected > 200, "the searches select {selected} jobs");
}

#[test]
fn move_takes_no_filter_for_its_destination() {
    let mut net = Net::of(1);
    net.add_job(0, "ADDJOB q x 0");
    for command in ["MOVE q \"user = 7\"", "MOVE q CONTAINS", "MOVE q FIND"] {
        assert!(net.try_send(0, command).is_err(), "{command}");
    }
    assert_eq!(net.call(0, "QLEN q"), ":1");
}
