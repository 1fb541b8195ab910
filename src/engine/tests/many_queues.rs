//! Checks that commands over many queues visit a bounded number of them in each step.
//!
//! The tests count visits of slots in the queue table. A wildcard or pattern must reach all `QUEUES` queues, but no
//! step may visit more than `MAX_VISITS` of them.

use crate::bus::NodesConf;
use crate::engine::api::input::Input;
use crate::engine::api::reply::GlobalAbout;
use crate::engine::api::request::{GetFromSources, GetJob, Global, QConf, QueueRequest, Source, Wait, With};
use crate::engine::api::{
    AddJob, ClientId, Effect, Effects, EngineSettings, PolicyField, Replication, Reply, Request,
};
use crate::engine::{Engine, Seed};
use crate::types::{Args, BodyArg, Extras, Millis, NodeId, Span, Span32, UnixMillis};

const QUEUES: usize = 10_000;
const MAX_VISITS: usize = 4096;

struct Node {
    engine: Engine,
    now: UnixMillis,
    out: Effects,
}

impl Node {
    /// Creates a node with one job in each of the queues `news.0`, `news.1`, …, added in that order.
    fn with_queues() -> Node {
        let (now, nodes) =
            (UnixMillis(1_800_000_000_000), NodesConf::alone(NodeId::from_bytes([1; 20]), 7711));
        let engine = Engine::new(EngineSettings::default(), &nodes, Seed([1; 32]), now);
        let mut node = Node { engine, now, out: Effects::new() };
        (0..QUEUES).for_each(|number| node.add(&format!("news.{number}")));
        node
    }

    fn add(&mut self, queue: &str) {
        let job = AddJob {
            queue: queue.as_bytes(),
            body: BodyArg::Owned(Vec::new()),
            timeout: Millis(0),
            replicate: None,
            ttl: None,
            retry: Some(Span32::ZERO),
            delay: Span32::ZERO,
            at: None,
            maxlen: None,
            replication: Replication::Sync,
            extras: Extras::NONE,
        };
        self.ask(Request::AddJob(job));
    }

    /// Runs a request until its reply. Returns the largest number of queue table slots that one step visited.
    fn ask(&mut self, request: Request<'_>) -> usize {
        self.out.clear();
        self.visits();
        self.engine.step(self.now, Input::Request { client: ClientId(1), request }, &mut self.out);
        let mut max_visits = self.visits();
        while self.engine.is_blocked(ClientId(1)) {
            self.advance();
            max_visits = max_visits.max(self.visits());
        }
        max_visits
    }

    fn advance(&mut self) {
        self.now = self.now.max(self.engine.next_deadline().expect("something is due"));
        self.engine.advance(self.now, &mut self.out);
    }

    /// Returns the number of slot visits since the last call, and resets it.
    fn visits(&self) -> usize {
        self.engine.local.store.queues.slots_visited.take()
    }

    /// Runs QCONF SET. Returns the largest number of slots that one step visited.
    fn set(&mut self, queue: &str, values: &[(PolicyField, &str)]) -> usize {
        let parsed =
            |(field, word): &(PolicyField, &str)| (*field, field.parse(word.as_bytes()).expect("a value"));
        self.ask(Request::Queue(QueueRequest::QConf(QConf::Set {
            queue: queue.as_bytes(),
            values: values.iter().map(parsed).collect(),
        })))
    }

    /// Fetches up to 100 jobs from a queue without blocking, and returns how many there were.
    fn take_all(&mut self, queue: &str) -> usize {
        let spans = [Span::Buffer { start: 0, len: queue.len() as u32 }];
        let queues = Args::new(&spans, queue.as_bytes(), &mut []).list_from(0);
        self.ask(Request::GetJob(GetJob {
            queues,
            count: 100,
            wait: Wait::No,
            with: With::default(),
            lease: None,
        }));
        match self.out.iter().last() {
            Some(Effect::Reply { reply: Reply::Jobs { rows, .. }, .. }) => rows.len(),
            _ => 0,
        }
    }

    /// Does the work that is due now. Returns the largest number of slots that one step visited.
    fn settle(&mut self) -> usize {
        let mut max_visits = 0;
        self.visits();
        while self.engine.next_deadline().is_some_and(|at| at <= self.now) {
            self.advance();
            max_visits = max_visits.max(self.visits());
        }
        assert_eq!(self.engine.audit(), Ok(()));
        max_visits
    }

    fn queue_len(&self, name: &str) -> u64 {
        self.engine.queue_facts(name.as_bytes()).map_or(0, |queue| queue.len)
    }
}

/// Builds a request for `count` jobs from the queues `news.*`.
fn fetch(count: u64, wait: Wait) -> Request<'static> {
    Request::GetFromSources(
        GetFromSources {
            sources: vec![Source::Pattern(b"news.*")],
            count,
            wait,
            with: With::default(),
            lease: None,
        }
        .into(),
    )
}

#[test]
fn a_pattern_is_indexed_in_batches_and_then_needs_no_scan() {
    let mut node = Node::with_queues();
    let unindexed = node.engine.memory_use().queues;
    assert!(node.ask(fetch(2, Wait::Moment)) <= MAX_VISITS);
    assert_eq!(["news.0", "news.1", "news.2"].map(|name| node.queue_len(name)), [0, 0, 1]);
    assert_eq!(node.ask(fetch(1, Wait::Moment)), 0);
    assert_eq!(["news.2", "news.3"].map(|name| node.queue_len(name)), [0, 1]);

    node.ask(fetch(QUEUES as u64, Wait::Moment));
    assert_eq!(node.ask(fetch(1, Wait::For(Millis(10_000)))), 0, "an idle worker scans nothing");
    assert_eq!(node.engine.audit(), Ok(()));

    // An index is dropped after a minute without use.
    let (indexed, until) = (node.engine.memory_use().queues, node.now + Millis(61_000));
    while node.engine.next_deadline().is_some_and(|at| at <= until) {
        node.advance();
    }
    assert!(indexed > unindexed && node.engine.memory_use().queues <= unindexed, "the index is dropped");
}

#[test]
fn a_pattern_in_a_transaction_is_answered_at_once() {
    let mut node = Node::with_queues();
    node.engine.step(
        node.now,
        Input::Request { client: ClientId(1), request: fetch(1, Wait::No) },
        &mut node.out,
    );
    assert_eq!((node.engine.blocked_count(), node.queue_len("news.0")), (0, 0));
}

#[test]
fn a_global_scan_looks_at_each_queue_once() {
    let mut node = Node::with_queues();
    let (mut cursor, mut names) = (0, Vec::new());
    loop {
        let visits = node.ask(Request::Queue(QueueRequest::Global(Global::Scan { cursor, count: 1000 })));
        assert!(visits <= if cursor == 0 { MAX_VISITS } else { 0 }, "{visits}");
        let Some(Effect::Reply { reply: Reply::Global(page), .. }) = node.out.iter().last() else {
            panic!("no page")
        };
        names.extend(
            page.queues.iter().map(|queue| queue.name.clone()).filter(|name| name.starts_with(b"news")),
        );
        let GlobalAbout::Scan { cursor: next @ 1.. } = page.about else { break };
        cursor = next;
        node.add(&format!("late.{cursor}"));
    }
    let seen = names.len();
    names.sort_unstable();
    names.dedup();
    assert_eq!((seen, names.len()), (QUEUES, QUEUES));
    assert_eq!(node.engine.local.store.queues.in_scan_order(0).count(), node.engine.queue_count());
}

#[test]
fn a_wildcard_policy_applies_at_once_and_reaches_the_queues_in_batches() {
    let mut node = Node::with_queues();
    let pause =
        |node: &Node, name: &str| node.engine.queue_facts(name.as_bytes()).expect("a queue").pause.output;
    assert!(node.set("news.*", &[(PolicyField::Pause, "out")]) <= MAX_VISITS);
    assert_eq!((pause(&node, "news.9998"), node.take_all("news.9999")), (true, 0));
    node.advance();
    node.set("news.1*", &[(PolicyField::Pause, "none")]);
    assert!(node.settle() <= MAX_VISITS);
    assert_eq!(["news.0", "news.1", "news.1999", "news.9997"].map(|name| node.take_all(name)), [0, 1, 1, 0]);
}

#[test]
fn a_limit_that_a_wildcard_has_lifted_drops_no_job() {
    let mut node = Node::with_queues();
    node.set("news.*", &[(PolicyField::MaxLength, "1"), (PolicyField::Overflow, "drop-oldest")]);
    node.settle();
    node.set("news.*", &[(PolicyField::MaxLength, "5")]);
    ["news.9999"; 3].into_iter().for_each(|queue| node.add(queue));
    assert_eq!(node.queue_len("news.9999"), 4);
}

#[test]
fn a_wildcard_purge_holds_at_once_and_spares_later_jobs() {
    let mut node = Node::with_queues();
    let request = Request::Queue(QueueRequest::QPurge { queue: b"news.*", filter: None });
    node.visits();
    node.engine.step(node.now, Input::Request { client: ClientId(2), request }, &mut node.out);
    assert!(node.visits() <= MAX_VISITS && node.engine.is_blocked(ClientId(2)));
    ["news.9999", "news.9997"].into_iter().for_each(|queue| node.add(queue));
    assert_eq!(["news.9999", "news.9998"].map(|name| node.take_all(name)), [1, 0]);
    assert!(node.settle() <= MAX_VISITS && !node.engine.is_blocked(ClientId(2)));
    assert_eq!((node.engine.job_count(), node.take_all("news.9997")), (2, 1));
}

#[test]
fn a_pattern_finds_a_queue_that_a_wildcard_has_just_resumed() {
    for wait in [Wait::Moment, Wait::No] {
        let mut node = Node::with_queues();
        node.set("news.*", &[(PolicyField::Pause, "out")]);
        node.settle();
        node.ask(fetch(1, wait));
        node.set("news.9999*", &[(PolicyField::Pause, "none")]);
        let visits = node.ask(fetch(1, wait));
        assert_eq!(
            (node.queue_len("news.9999"), visits <= MAX_VISITS || wait == Wait::No),
            (0, true),
            "{wait:?}"
        );
    }
}

#[test]
fn a_queue_that_is_retired_during_a_long_job_still_reports_the_job() {
    let mut node = Node::with_queues();
    node.ask(fetch(1, Wait::Moment));
    assert_eq!(node.engine.retired_queues(0, QUEUES).count(), 0);
    while node.engine.queue_facts(b"news.0").is_some() {
        node.advance();
    }
    let retired: Vec<_> =
        node.engine.retired_queues(0, QUEUES).map(|queue| (queue.name, queue.in_flight)).collect();
    assert_eq!(retired, [(b"news.0"[..].into(), 1)]);
}
