//! Works out from a run's requests which policy values and bindings a queue may have had between two times.
//!
//! The *model*, which checks a finished run against the manual, does not know when a change reached each node, or
//! whether a crash lost it. So each query returns all possible values, and a value is *certain* if there is only one.
//! A policy's *name* is a queue name or a prefix with `*`. A *binding* (QBIND) makes a queue a topic, whose jobs are
//! copied to the bound queue. Times count from the start of the run. Quotations are from the manual in `docs/`.

use std::collections::BTreeSet;
use std::rc::Rc;

use super::super::disruption::{Disruption, Kind, Timeline};
use super::super::history::{Call, History, duration};
use super::declarations::{Effect, effect_of, fields_of};
use super::matches;
use super::timed_pauses::{TimedPauses, is_timed};

/// QCONF SET and DEL, PAUSE, QBIND or QUNBIND, for one field.
#[derive(Debug)]
struct Change<'a> {
    name: &'a str,
    /// `*` is every field. A binding is `bind/` and its queue.
    field: String,
    /// `None` if the change removes the value. The value of a binding is its filter, or `""` without one.
    value: Option<&'a str>,
    call: &'a Call,
    /// When all nodes know of it.
    settled: u64,
    /// False if it holds at one node only, or may have been lost.
    is_certain: bool,
}

/// All policy changes of a run.
#[derive(Clone, Debug)]
pub struct Policies<'a> {
    changes: Rc<[Change<'a>]>,
    timed_pauses: Rc<TimedPauses<'a>>,
    timeline: &'a Timeline,
    /// The node whose view this is. `None`: the values that any node may have.
    node: Option<usize>,
}

/// Possible values of a field. `None` is the default.
#[derive(Debug)]
pub struct Values<'a>(pub Vec<Option<&'a str>>);

impl<'a> Values<'a> {
    /// The value that was set, if no other is possible.
    pub fn certain(&self) -> Option<&'a str> {
        self.0[0].filter(|_| self.0.iter().all(|value| *value == self.0[0]))
    }

    /// Returns the possible values that have been set, that is, all but the default.
    pub fn set(&self) -> impl Iterator<Item = &'a str> {
        self.0.iter().flatten().copied()
    }

    pub fn may_be(&self, wanted: &[&str]) -> bool {
        self.set().any(|value| wanted.contains(&value))
    }

    pub fn must_be(&self, wanted: &[&str]) -> bool {
        self.0.iter().all(|value| value.is_some_and(|value| wanted.contains(&value)))
    }

    /// Whether it may be anything but the default and 0.
    pub fn may_be_on(&self) -> bool {
        self.set().any(|value| value != "0")
    }

    /// The lowest limit that may apply.
    pub fn lowest(&self) -> Option<usize> {
        self.set().filter_map(|value| value.parse().ok()).filter(|limit| *limit > 0).min()
    }

    /// The highest limit, if one applies for certain.
    pub fn highest(&self) -> Option<usize> {
        let limit =
            |value: &Option<&str>| value.and_then(|value| value.parse().ok()).filter(|limit| *limit > 0);
        self.0.iter().map(limit).collect::<Option<Vec<usize>>>()?.into_iter().max()
    }
}

/// Where a job that enters a queue may be routed.
#[derive(Debug, Default)]
pub struct Routes<'a> {
    /// The queue may have had no binding.
    pub may_stay: bool,
    /// The queue may have had a binding.
    pub may_be_topic: bool,
    /// The bound queues that may get a job, and those that must.
    pub may: BTreeSet<&'a str>,
    pub must: BTreeSet<&'a str>,
}

/// Whether a prefix of the name in a QCONF SET may have been paused before it.
fn may_follow_pause_of_prefix(history: &History, set: &Call) -> bool {
    history.calls.iter().filter(|call| call.sent <= set.finished).any(|call| {
        let name = match (call.name(), call.word(1)) {
            ("PAUSE", name) => name,
            ("QCONF", "SET") if call.has("pause") => call.word(2),
            _ => return false,
        };
        name != set.word(2) && matches(name, set.word(2))
    })
}

impl<'a> Policies<'a> {
    pub fn of(history: &'a History) -> Policies<'a> {
        let mut changes = Vec::new();
        for call in history.calls.iter().filter(|call| call.may_have_run()) {
            let mut push = |name, field: &str, value, is_global: bool| {
                let settled = history.timeline.settled(call.sent);
                let is_removed = |entry: &Disruption| entry.kind == Kind::Remove && entry.node == call.node;
                // A change is lost with its node, unless another node has received it.
                let is_lost = history.timeline.may_forget(1 << call.node, call.sent, settled)
                    || (history.timeline.has_fault(1 << call.node, call.sent, call.sent)
                        && history.timeline.during(call.sent, settled).any(is_removed));
                let is_certain = is_global && call.succeeded() && !is_lost;
                changes.push(Change { name, field: field.to_owned(), value, call, settled, is_certain });
            };
            match (call.name(), call.word(1)) {
                ("QCONF", "SET") => {
                    call.words[3..]
                        .chunks(2)
                        .for_each(|pair| push(call.word(2), &pair[0], Some(pair[1].as_str()), true));
                    // "An exemption that is made during such a pause ends when none is left."
                    if call.option("pause") == Some("none") && may_follow_pause_of_prefix(history, call) {
                        push(call.word(2), "pause", None, true);
                    }
                }
                ("QCONF", "DEL") if call.words.len() == 3 => push(call.word(2), "*", None, true),
                ("QCONF", "DEL") => {
                    call.words[3..].iter().for_each(|field| push(call.word(2), field, None, true))
                }
                ("PAUSE", queue) if !call.has("state") && !is_timed(call) => {
                    push(queue, "pause", Some(call.word(2)), call.has("bcast"));
                    // The server stores `none` if a wildcard pauses the queue, and otherwise removes the value. The
                    // model does not decide which, and records both as possible.
                    if call.has("none") {
                        push(queue, "pause", None, call.has("bcast"));
                    }
                }
                ("DECLARE", queue)
                    if let effect = effect_of(history, call)
                        && effect != Effect::Nothing =>
                {
                    for (field, value) in fields_of(call) {
                        push(queue, &field, value, effect == Effect::Replaces);
                    }
                }
                ("QBIND" | "QUNBIND", topic) => {
                    let filter = (call.name() == "QBIND").then(|| call.option("WHERE").unwrap_or(""));
                    push(topic, &format!("bind/{}", call.word(2)), filter, true);
                }
                _ => {}
            }
        }
        let timed_pauses = Rc::new(TimedPauses::of(history));
        Policies { changes: changes.into(), timed_pauses, timeline: &history.timeline, node: None }
    }

    /// Returns the policies as one node may know them. It learns of a change promptly unless a disruption affects it or
    /// the node that made the change.
    pub fn at(&self, node: usize) -> Policies<'a> {
        Policies { node: Some(node), ..self.clone() }
    }

    /// When this node, or else every node, knows of a change.
    fn known_from(&self, change: &Change<'_>, node: Option<usize>) -> u64 {
        let Call { node: origin, sent, .. } = *change.call;
        node.map_or(change.settled, |node| self.timeline.settled_among(1 << node | 1 << origin, sent))
    }

    /// The values set under exactly this name.
    pub fn own(&self, name: &str, field: &str, from: u64, to: u64) -> Values<'a> {
        // A QCONF DEL that names no field keeps tenant quotas, bindings, declarations and the time up to which QPURGE has deleted
        // jobs. So it never counts as having removed these.
        let is_exempt = ["tenant-", "bind/", "declared"].iter().any(|kind| field.starts_with(kind))
            || field == "purged-until";
        let concerns =
            |change: &&Change<'_>| change.name == name && (change.field == field || change.field == "*");
        let changes: Vec<&Change<'a>> = self.changes.iter().filter(concerns).collect();
        // The changes that had certainly taken effect by `from`.
        let in_force = || {
            changes.iter().filter(|change| {
                change.is_certain
                    && self.known_from(change, self.node) <= from
                    && !(is_exempt && change.field == "*")
            })
        };
        let mut values = if in_force().next().is_none() { vec![None] } else { Vec::new() };
        for change in changes.iter().filter(|change| change.call.sent <= to) {
            // Without `bcast`, "the state applies to this node until that field is next set".
            let is_local = change.call.name() == "PAUSE" && !change.call.has("bcast");
            // A change remains possible unless a change in force certainly came after it. `later` did so if:
            // - its node knew of `change` when `later` was sent (for a local pause, `None` selects the time by which
            //   all nodes would know of it), or
            // - it was sent to the same node afterwards.
            // The exception is QCONF DEL, which sets no field and so is not counted on to end a local pause.
            let replaces = |later: &&&Change<'_>| {
                (self.known_from(change, (!is_local).then_some(later.call.node)) <= later.call.sent
                    || (later.call.node == change.call.node && later.call.sent > change.call.sent))
                    && !(is_local && later.call.word(1) == "DEL")
            };
            if !in_force().any(|later| replaces(&later)) {
                values.push(change.value);
            }
        }
        // An idle queue is removed with its policy.
        if field != "idle-delete" && !values.contains(&None) && self.may_be_idle(name, to) {
            values.push(None);
        }
        Values(values)
    }

    /// Returns the policy names that match a queue, the most specific first.
    fn names_for(&self, queue: &str) -> Vec<&'a str> {
        let mut names: Vec<&str> =
            self.changes.iter().map(|change| change.name).filter(|name| matches(name, queue)).collect();
        names.sort_by_key(|name| (name.ends_with('*'), usize::MAX - name.len()));
        names.dedup();
        names
    }

    /// Returns the values that `field` may have had for the queue between `from` and `to`, including those from
    /// wildcards, from `PAUSE … FOR` and from paused topics.
    pub fn values(&self, queue: &str, field: &str, from: u64, to: u64) -> Values<'a> {
        if field != "pause" {
            return self.values_of_field(queue, field, from, to);
        }
        let mut values = self.own_pause(queue, from, to);
        values.0.extend(self.may_have_paused_topic(queue, from, to).then_some(Some("out")));
        values
    }

    fn own_pause(&self, queue: &str, from: u64, to: u64) -> Values<'a> {
        // "A direction is paused if the queue or one of its prefixes pauses it."
        let mut states = BTreeSet::from([None]);
        for name in self.names_for(queue).into_iter().rev() {
            let combine = |own: Option<&'a str>, inherited: Option<&'a str>| match (own, inherited) {
                (Some("in"), Some("out" | "all")) | (Some("out"), Some("in" | "all")) => Some("all"),
                _ => own.or(inherited),
            };
            let own = self.own(name, "pause", from, to).0;
            states =
                own.iter().flat_map(|own| states.iter().map(|inherited| combine(*own, *inherited))).collect();
        }
        let values = Values(states.into_iter().collect());
        // "`none` exempts a name from all pauses of shorter prefixes."
        let may_be_exempt_from = |paused: &str| {
            let mut below =
                self.names_for(queue).into_iter().filter(|name| *name != paused && matches(paused, name));
            below.any(|name| self.own(name, "pause", from, to).may_be(&["none"]))
        };
        let may_be_lifted = |paused: &str| self.may_be_idle(queue, to) || may_be_exempt_from(paused);
        self.timed_pauses.add_to(values, queue, (from, to), may_be_lifted)
    }

    /// Whether the output of a topic that the queue may be bound to may be paused. The queue then "delivers nothing".
    fn may_have_paused_topic(&self, queue: &str, from: u64, to: u64) -> bool {
        let binds = |change: &&Change<'_>| {
            change.field.strip_prefix("bind/") == Some(queue)
                && self.own(change.name, &change.field, from, to).set().next().is_some()
        };
        self.changes.iter().filter(binds).any(|binding| {
            let names = self.changes.iter().map(|change| change.name).chain(self.timed_pauses.names());
            let mut topics =
                BTreeSet::from_iter(names.filter(|name| matches(binding.name, name))).into_iter();
            topics.any(|topic| topic != queue && self.own_pause(topic, from, to).may_be(&["out", "all"]))
        })
    }

    fn values_of_field(&self, queue: &str, field: &str, from: u64, to: u64) -> Values<'a> {
        let mut values = Vec::new();
        for name in self.names_for(queue) {
            let own = self.own(name, field, from, to);
            values.extend(own.set().map(Some));
            // This name certainly has a value, which hides those of less specific names.
            if !own.0.contains(&None) {
                return Values(values);
            }
        }
        values.push(None);
        Values(values)
    }

    /// Whether anything was ever set for the queue.
    pub fn has_any(&self, queue: &str) -> bool {
        !self.names_for(queue).is_empty()
    }

    /// Whether the queue may have been removed for lack of workers by then, with its bindings and jobs.
    pub fn may_be_idle(&self, queue: &str, by: u64) -> bool {
        // `idle-delete` applies only to a queue that is bound to a topic.
        let bound = self.changes.iter().find(|change| change.field.strip_prefix("bind/") == Some(queue));
        // The run starts at time 0, so `by` is also the longest time for which the queue can have been idle.
        bound.is_some_and(|bound| bound.call.sent <= by)
            && self.shortest_idle_time(queue, by).is_some_and(|idle| idle <= by)
    }

    /// The lowest `idle-delete` that the queue may have had by then.
    pub fn shortest_idle_time(&self, queue: &str, by: u64) -> Option<u64> {
        self.values(queue, "idle-delete", 0, by).set().map(duration).filter(|idle| *idle > 0).min()
    }

    /// Whether a job that enters `topic` may match no binding, and be kept.
    pub fn may_keep_unmatched(
        &self,
        topic: &str,
        attributes: &[(String, String)],
        from: u64,
        to: u64,
    ) -> bool {
        let routes = self.routes(topic, attributes, from, to);
        routes.may_be_topic
            && routes.must.is_empty()
            && !self.values(topic, "unmatched", from, to).must_be(&["drop"])
    }

    /// Returns where a job that enters `topic` may go. Every binding whose name matches the topic applies.
    ///
    /// Bindings match by `names`, which is stricter than the `matches` of policies: a `.dead` or `.check` queue
    /// matches only a pattern that extends into that suffix.
    pub fn routes(&self, topic: &str, attributes: &[(String, String)], from: u64, to: u64) -> Routes<'a> {
        let mut routes = Routes { may_stay: true, ..Routes::default() };
        for change in self
            .changes
            .iter()
            .filter(|change| change.call.name() == "QBIND" && super::names(change.name, topic))
        {
            let queue = change.call.word(2);
            let mut filters = self.own(change.name, &change.field, from, to);
            if self.may_be_idle(queue, to) {
                filters.0.push(None);
            }
            routes.may_be_topic |= filters.set().next().is_some();
            routes.may_stay &= filters.0.contains(&None);
            let admits = |filter: &Option<&str>| filter.is_some() && super::passes(*filter, attributes);
            routes.may.extend(filters.0.iter().any(admits).then_some(queue));
            routes.must.extend(filters.0.iter().all(admits).then_some(queue));
        }
        routes
    }
}
