//! Limits on the jobs that workers get: `rate` and `in-flight` of QCONF, over the whole cluster.
//!
//! Each job of a limited queue that goes to a worker needs a permit. The home of the queue gives them, to itself as to other
//! nodes; it is the queue's meeting point (`matching.rs`). A node asks for as many as its workers could use at once, and has
//! them a round trip later. Jobs go from node to node without.
//!
//! While the network is cut, each side has a home, and a share of the limits that follows from the number of its nodes. Since
//! nodes do not learn of a cut at the same moment:
//!
//! * a node that becomes the home after others have gone waits for a node timeout. The former one may be alive;
//! * a home whose side grows keeps its smaller share for [`SETTLING`]. The other side may have a home still.
//!
//! A node that reaches two homes counts for the one that comes first in the queue's order, which is the one that it asks.

mod office;

use super::Engine;
use super::effect::Effects;
use super::job::QueueId;
use super::matching::Side;
use super::policy::Policy;
use super::queue::Queue;
use crate::bus::Matching;
use crate::types::value::{Value, ValueError, one};
use crate::types::{Millis, NodeId, NodeSet, UnixMillis};
use office::{Ask, Budget, Given, Office};

/// How long it takes until all nodes that can talk to each other know it.
const SETTLING: Millis = Millis(2000);
/// After what time a node asks again for what it did not get.
const PATIENCE: Millis = Millis(1000);

/// So many jobs in a time. None if it is zero.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Rate {
    jobs: u32,
    /// Seconds.
    per: u32,
}

impl Rate {
    /// No limit.
    pub const NONE: Rate = Rate { jobs: 0, per: 1 };
    const UNITS: [(&str, u32); 4] = [("s", 1), ("m", 60), ("h", 3600), ("d", 86_400)];

    /// How long so many jobs take at this rate; no time without a limit.
    pub(super) fn nanos_for(self, jobs: u64) -> u64 {
        self.period_nanos().checked_div(self.jobs.into()).unwrap_or(0).saturating_mul(jobs)
    }

    /// The time that the rate is given for.
    pub(super) fn period_nanos(self) -> u64 {
        u64::from(self.per) * 1_000_000_000
    }
}

impl Value for Rate {
    fn parse(words: &[&[u8]]) -> Result<Self, ValueError> {
        const EXPECTED: &str = "a number of jobs per s, m, h or d, as in 100/s, or 0 for no limit";
        let word = one(words, EXPECTED)?;
        let slash = word.iter().position(|byte| *byte == b'/');
        let (number, unit) = slash.map_or((word, &b"s"[..]), |at| (&word[..at], &word[at + 1..]));
        let period = crate::types::duration_unit(unit);
        let unit = Rate::UNITS.iter().find(|(_, per)| period == Some(Millis::from_secs(u64::from(*per))));
        match (u32::parse(&[number]), unit) {
            (Ok(0), _) => Ok(Rate::NONE),
            (Ok(jobs), Some((_, per))) if slash.is_some() => Ok(Rate { jobs, per: *per }),
            _ => Err(ValueError::Expected(EXPECTED)),
        }
    }

    fn show(&self) -> Vec<u8> {
        let unit = Rate::UNITS.iter().find(|(_, per)| *per == self.per).map_or("s", |(name, _)| name);
        if self.jobs == 0 { b"0".to_vec() } else { format!("{}/{unit}", self.jobs).into_bytes() }
    }
}

/// What a queue was told about limits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Limits {
    rate: Option<Rate>,
    in_flight: Option<u32>,
}

impl Limits {
    pub(super) fn of(policy: &Policy) -> Limits {
        Limits {
            rate: Some(policy.rate).filter(|rate| rate.jobs > 0),
            in_flight: Some(policy.in_flight).filter(|jobs| *jobs > 0),
        }
    }

    /// What `here` of `all` nodes may use. Two sides of a cut never have more than the limits together.
    fn share(self, here: u32, all: u32) -> Budget {
        let (here, all) = (u64::from(here), u64::from(all.max(here)));
        let nanos_apart = self.rate.map_or(0, |rate| {
            (u64::from(rate.per) * 1_000_000_000).saturating_mul(all) / (u64::from(rate.jobs) * here)
        });
        let in_flight = self.in_flight.map_or(u32::MAX, |jobs| {
            let jobs = u64::from(jobs);
            // What remains when it is divided is for the majority.
            let share = if 2 * here > all { jobs - jobs * (all - here) / all } else { jobs * here / all };
            share as u32
        });
        Budget { nanos_apart, in_flight }
    }
}

/// A limited queue at one node: its permits, and the books if the node is the queue's home.
#[derive(Debug, Default)]
pub(super) struct Limiter {
    permits: u32,
    home: Option<NodeId>,
    /// What the home was told last, and when.
    said: Ask,
    said_at: UnixMillis,
    received: u64,
    office: Office,
    /// The rate by which the books were kept.
    rate: Option<Rate>,
}

impl Limiter {
    /// These limits hold from now on. A new rate does not wait for the next permit of the old rate.
    pub(super) fn follow(&mut self, limits: Limits) {
        if std::mem::replace(&mut self.rate, limits.rate) != limits.rate {
            self.office.forget_pace();
        }
    }

    /// Whether a worker may get a job.
    pub(super) fn has_permit(&self) -> bool {
        self.permits > 0
    }

    /// A worker gets a job.
    pub(super) fn use_permit(&mut self) {
        self.permits -= 1;
    }

    /// What the home must be told, if anything: workers could use so many jobs now, and have others.
    fn next_ask(&mut self, home: NodeId, usable: u32, in_flight: u32, now: UnixMillis) -> Option<Ask> {
        let is_new = self.home != Some(home);
        self.permits = self.permits.min(usable);
        let used = in_flight.saturating_add(self.permits);
        if is_new {
            let round = now.0.max(self.said.round.saturating_add(1));
            (self.home, self.received, self.said) = (Some(home), 0, Ask { round, ..Ask::default() });
        }
        // Workers may have jobs for which there never was a permit, since the limit is new.
        self.received = self.received.max(u64::from(used));
        let (received, wanted) = (self.received, usable - self.permits);
        let ask = Ask { round: self.said.round, received, used, wanted };
        let in_all = |ask: Ask| {
            (ask.received.saturating_add(u64::from(ask.wanted)), ask.received - u64::from(ask.used))
        };
        let is_unheard = wanted > 0 && now.since(self.said_at) >= PATIENCE;
        // A new home, or one that may have missed something, must hear it even if that is nothing.
        if in_all(ask) == in_all(self.said) && !is_unheard && !is_new {
            return None;
        }
        (self.said, self.said_at) = (ask, now);
        Some(ask)
    }

    fn take(&mut self, given: Given) {
        if given.round == self.said.round && given.total > self.received {
            let news = u32::try_from(given.total - self.received).unwrap_or(u32::MAX);
            self.permits = self.permits.saturating_add(news);
            self.received = given.total;
        }
    }

    /// Whether the queue can be removed: nothing is counted that would be forgotten with it.
    pub(super) fn is_idle(&self) -> bool {
        self.permits == 0 && self.said.used == 0 && self.office.used() == 0
    }

    /// Until when the queue must stay, or a slow rate would begin anew.
    pub(super) fn busy_until(&self) -> UnixMillis {
        self.office.busy_until()
    }

    /// The home may have lost its books, or be another one.
    pub(super) fn doubt_home(&mut self) {
        self.home = None;
    }
}

impl Engine {
    /// Something has changed at a queue, or its time has come: sees to it that workers get what the limits allow.
    #[inline]
    pub(super) fn see_to_limits(&mut self, name: QueueId, out: &mut Effects) {
        if self.queues.queue(name).is_some_and(|queue| queue.limiter().is_some()) {
            self.give_permits(name, out);
            self.ask_for_permits(name, 0, out);
            self.queues.watch_idle(name, self.now);
        }
    }

    /// Asks the queue's home for permits for the clients that wait, and for so many others.
    #[cold]
    pub(super) fn ask_for_permits(&mut self, name: QueueId, others: u32, out: &mut Effects) {
        let (now, me) = (self.now, self.nodes.me());
        let home = self.meeting_point(name).unwrap_or(me);
        let in_flight = self.queues.in_flight(name);
        let Some(queue) = self.queues.queue_mut(name) else { return };
        let usable = (queue.may_go() as u32).min(queue.line.len() + others);
        let Some(limiter) = queue.limiter_mut() else { return };
        if let Some(ask) = limiter.next_ask(home, usable, in_flight, now) {
            if home == me {
                return self.permits_asked(me, name, ask, out);
            }
            let Ask { round, received, used, wanted } = ask;
            self.say_about(home, name, Matching::AskPermits { round, received, used, wanted }, out);
        }
        if usable > 0 {
            self.look_at_limits_by(name, now + PATIENCE);
        }
    }

    /// A node wants permits, or has jobs no more for which it had some.
    fn permits_asked(&mut self, from: NodeId, name: QueueId, ask: Ask, out: &mut Effects) {
        let Some(queue) = self.queues.queue_mut(name) else { return };
        // A node that has just joined may not know the limit yet. The other node asks again until both have the same policy.
        let Some(limiter) = queue.limiter_mut() else { return };
        limiter.office.hear(from, ask);
        // It may not have come.
        if let Some(given) = limiter.office.under_way_to(from) {
            self.tell_permits(name, given, out);
        }
        self.give_permits(name, out);
        self.queues.watch_idle(name, self.now);
    }

    /// Gives the permits that are wanted and allowed, if this node is the queue's home.
    fn give_permits(&mut self, name: QueueId, out: &mut Effects) {
        let (now, me) = (self.now, self.nodes.me());
        if self.meeting_point(name).is_some_and(|home| home != me) {
            // What it has noted would be wrong when it is the home again.
            let limiter = self.queues.queue_mut(name).and_then(Queue::limiter_mut);
            return limiter.into_iter().for_each(|limiter| limiter.office.keep_only(|_| false));
        }
        let here = self.nodes.reachable();
        let is_here = |node: &NodeId| {
            *node == me || self.nodes.find_member(node).is_some_and(|node| here.contains(node))
        };
        let budget = self.budget_of(name);
        let Some(limiter) = self.queues.queue_mut(name).and_then(Queue::limiter_mut) else { return };
        limiter.office.keep_only(is_here);
        let (given, next) = match budget {
            Ok(budget) => (limiter.office.give(budget, now), limiter.office.next_at(budget)),
            Err(later) => (Vec::new(), Some(later)),
        };
        given.into_iter().for_each(|given| self.tell_permits(name, given, out));
        if let Some(at) = next {
            self.look_at_limits_by(name, at.max(now + Millis(1)));
        }
    }

    fn tell_permits(&mut self, name: QueueId, given: Given, out: &mut Effects) {
        if given.node == self.nodes.me() {
            return self.permits_came(name, given);
        }
        let Given { node, round, total } = given;
        self.say_about(node, name, Matching::Permits { round, total }, out);
    }

    fn permits_came(&mut self, name: QueueId, given: Given) {
        if let Some(limiter) = self.queues.queue_mut(name).and_then(Queue::limiter_mut) {
            limiter.take(given);
            self.ready.push(name);
        }
    }

    /// What nodes say to each other about permits.
    pub(super) fn hear_of_permits(&mut self, from: NodeId, name: QueueId, word: Matching, out: &mut Effects) {
        match word {
            Matching::AskPermits { round, received, used, wanted } => {
                self.permits_asked(from, name, Ask { round, received, used, wanted }, out);
            }
            Matching::Permits { round, total } => {
                self.permits_came(name, Given { node: self.nodes.me(), round, total });
            }
            _ => {}
        }
    }

    fn look_at_limits_by(&mut self, name: QueueId, at: UnixMillis) {
        let now = self.now;
        if let Some(queue) = self.queues.queue_mut(name) {
            queue.traffic_mut(now);
            self.look_by(name, at);
        }
    }

    /// What this node, the queue's home, may give in all; or when it may give anything.
    fn budget_of(&self, name: QueueId) -> Result<Budget, UnixMillis> {
        let limits = self.queues.queue(name).map_or(Limits::default(), |queue| Limits::of(&queue.policy));
        let all = self.nodes.members().len() + 1;
        let now = self.meeting_points.side();
        let better_homes =
            self.nodes.out_of_reach().filter(|node| !self.is_home_among(name, NodeSet::only(*node)));
        let mut here =
            better_homes.fold(now, |side, home| side.intersection(self.nodes.cut_off_from(home))).len();
        for Side { nodes, until } in self.meeting_points.former_sides() {
            let age = self.now.since(*until);
            if age < SETTLING {
                here = here.min(nodes.len() + 1);
            }
            let has_lost_some = !now.contains_all(*nodes);
            if has_lost_some && age < self.settings.node_timeout && !self.is_home_among(name, *nodes) {
                return Err(*until + self.settings.node_timeout);
            }
        }
        Ok(limits.share(here, all))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_are_jobs_in_a_time() {
        for (word, stored) in
            [("100/s", "100/s"), ("7/M", "7/m"), ("1000/h", "1000/h"), ("0", "0"), ("0/m", "0")]
        {
            let rate = Rate::parse(&[word.as_bytes()]).expect(word);
            assert_eq!(rate.show(), stored.as_bytes());
            assert_eq!(Rate::parse(&[stored.as_bytes()]), Ok(rate));
        }
        for word in ["", "100", "/s", "100/y", "-1/s", "1.5/s"] {
            assert!(Rate::parse(&[word.as_bytes()]).is_err(), "{word}");
        }
    }

    #[test]
    fn the_sides_of_a_cut_have_no_more_than_the_limits_together() {
        for all in 1..8 {
            for jobs in 1..50 {
                let limits = Limits { rate: Some(Rate { jobs, per: 1 }), in_flight: Some(jobs) };
                assert_eq!(limits.share(all, all).in_flight, jobs);
                for here in 1..all {
                    let (one, other) = (limits.share(here, all), limits.share(all - here, all));
                    assert!(one.in_flight + other.in_flight <= jobs, "{jobs} jobs, {here} of {all} nodes");
                    assert!(2 * here <= all || one.in_flight > 0, "a majority can go on");
                    let per_sec = |budget: Budget| 1e9 / budget.nanos_apart as f64;
                    assert!(per_sec(one) + per_sec(other) <= f64::from(jobs) * 1.001);
                }
            }
        }
    }
}
