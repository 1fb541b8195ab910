//! Asks the other nodes about the awaited jobs that this node does not hold.
//!
//! Each round sends one ASKJOBS to all nodes. It is complete when every node that has not failed has answered, so a silent
//! node makes jobs wait. An awaited job that nobody has in two complete rounds in a row has ended. One round would not do,
//! because the job can move from a node that answers late to one that has answered early.
//!
//! An awaited job that may have been cancelled or purged gets one more round, which *confirms* its end. Links keep their order,
//! so the answer of the node that ran the command arrives after the command. This round waits for a silent node only
//! until its timeout.
//!
//! A node that has an unfinished awaited job reports its end. In case that report is lost, a slow *poll* asks about all such
//! awaited jobs again.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;

use crate::bus::Message;
use crate::engine::api::Effects;
use crate::engine::local::Local;
use crate::engine::store::dependencies::AwaitedState;
use crate::types::{JobId, Millis, NodeIndex, NodeSet, UnixMillis};

/// How many awaited jobs one round asks about.
const JOBS_PER_ROUND: usize = 1024;
/// After this time an incomplete round is repeated, since a node that replaces its link can lose a request unnoticed.
const ROUND_TIMEOUT: Millis = Millis(3000);
/// The time between two polls is this much per awaited job, within the bounds below. That limits the traffic of long waits.
const POLL_PERIOD_PER_JOB: Millis = Millis(5);
const MIN_POLL_PERIOD: Millis = Millis(5000);
const MAX_POLL_PERIOD: Millis = Millis(600_000);
/// The pause between two rounds of a poll, which leaves the links free for other messages.
const POLL_PAUSE: Millis = Millis(10);

/// How far the search for one awaited job has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Inquiry {
    /// The awaited job waits for a round.
    Unasked {
        known: Known,
    },
    Asked {
        round: u64,
        known: Known,
    },
    /// Another node has the awaited job, and will report its end.
    Unfinished,
}

/// What was known about an awaited job before its next or current round.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Known {
    Nothing,
    /// Nobody had it in the last round.
    Missing,
    Ended,
}

#[derive(Debug)]
struct Round {
    jobs: Vec<JobId>,
    answered: NodeSet,
    until: UnixMillis,
}

#[derive(Debug, Default)]
pub(super) struct Inquiries {
    by_job: BTreeMap<JobId, Inquiry>,
    /// The awaited jobs that wait for a round. Some may no longer do so.
    unasked: VecDeque<JobId>,
    /// The incomplete rounds by their numbers, which grow with time.
    rounds: BTreeMap<u64, Round>,
    last_round: u64,
    /// When the poll starts or continues, and the last awaited job that it has reached.
    poll_at: Option<UnixMillis>,
    polled_to: Option<JobId>,
}

impl Inquiries {
    pub(super) fn next_deadline(&self) -> Option<UnixMillis> {
        let timeout = self.rounds.first_key_value().map(|(_, round)| round.until);
        [(!self.unasked.is_empty()).then_some(UnixMillis(0)), timeout, self.poll_at]
            .into_iter()
            .flatten()
            .min()
    }

    /// The bytes that count against the memory limit. A tree is about half full.
    pub(super) fn bytes(&self) -> usize {
        2 * self.by_job.len() * size_of::<(JobId, Inquiry)>()
    }

    /// Starts to search for an awaited job, unless that is under way. Returns whether it is known to be unfinished.
    pub(super) fn ask(&mut self, awaited: JobId) -> bool {
        if !self.by_job.contains_key(&awaited) {
            self.ask_again(awaited);
        }
        self.by_job[&awaited] == Inquiry::Unfinished
    }

    /// Starts to search for an awaited job, and discards what was found so far, except its end.
    pub(super) fn ask_again(&mut self, awaited: JobId) {
        self.await_round(awaited, Known::Nothing);
    }

    /// Has the next round confirm the end of an awaited job.
    pub(super) fn confirm_end(&mut self, awaited: JobId) {
        self.await_round(awaited, Known::Ended);
    }

    fn await_round(&mut self, awaited: JobId, known: Known) {
        match self.by_job.get(&awaited) {
            Some(Inquiry::Unasked { known: Known::Ended } | Inquiry::Asked { known: Known::Ended, .. }) => {}
            _ => {
                self.by_job.insert(awaited, Inquiry::Unasked { known });
                self.unasked.push_back(awaited);
            }
        }
    }

    pub(super) fn forget(&mut self, awaited: &JobId) {
        self.by_job.remove(awaited);
    }

    /// Makes all incomplete rounds and a poll due.
    pub(super) fn restart(&mut self, now: UnixMillis) {
        self.rounds.values_mut().for_each(|round| round.until = now);
        (self.poll_at, self.polled_to) = (self.poll_at.map(|_| now), None);
    }

    /// Starts a round if any awaited job is due for one. Returns the awaited jobs that turn out to have ended.
    pub(super) fn send_requests(&mut self, local: &mut Local, out: &mut Effects) -> Vec<JobId> {
        let (now, mut ended) = (local.store.now, Vec::new());
        if let Some(entry) = self.rounds.first_entry().filter(|entry| entry.get().until <= now) {
            let (number, round) = entry.remove_entry();
            for (awaited, known) in self.still_asked(number, round.jobs) {
                if known == Known::Ended { ended.push(awaited) } else { self.ask_again(awaited) }
            }
        }
        // New awaited jobs come first, so that a poll of many others does not delay them.
        if self.unasked.is_empty() && self.poll_at.is_some_and(|at| at <= now) {
            self.continue_poll(now);
        }
        // Numbers start from the time, so that a late answer from before a restart matches no round.
        let number = (self.last_round + 1).max(now.0 << 10);
        let mut jobs = Vec::new();
        for awaited in self.unasked.drain(..self.unasked.len().min(JOBS_PER_ROUND)) {
            if let Some(inquiry) = self.by_job.get_mut(&awaited)
                && let Inquiry::Unasked { known } = *inquiry
            {
                *inquiry = Inquiry::Asked { round: number, known };
                jobs.push(awaited);
            }
        }
        if jobs.is_empty() {
            return ended;
        }
        let message = Message::AskJobs { round: number, jobs: jobs.clone() };
        local.nodes.send_if_supported(local.nodes.request_recipients(), &message, out);
        self.rounds.insert(number, Round { jobs, answered: NodeSet::EMPTY, until: now + ROUND_TIMEOUT });
        self.last_round = number;
        ended.extend(self.finish_if_complete(local, number));
        ended
    }

    /// Has the next part of the unfinished awaited jobs asked about again.
    fn continue_poll(&mut self, now: UnixMillis) {
        let rest = (self.polled_to.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded);
        let part: Vec<(JobId, Inquiry)> =
            self.by_job.range(rest).take(JOBS_PER_ROUND).map(|(id, inquiry)| (*id, *inquiry)).collect();
        self.polled_to = part.get(JOBS_PER_ROUND - 1).map(|(awaited, _)| *awaited);
        let period = Millis(POLL_PERIOD_PER_JOB.0 * self.by_job.len() as u64);
        self.poll_at = match self.polled_to {
            Some(_) => Some(now + POLL_PAUSE),
            None if self.by_job.is_empty() => None,
            None => Some(now + period.clamp(MIN_POLL_PERIOD, MAX_POLL_PERIOD)),
        };
        let unfinished = part.into_iter().filter(|(_, inquiry)| *inquiry == Inquiry::Unfinished);
        unfinished.for_each(|(awaited, _)| self.ask_again(awaited));
    }

    /// Handles one node's answer. Returns the awaited jobs that turn out to have ended.
    pub(super) fn on_answer(
        &mut self,
        local: &Local,
        sender: NodeIndex,
        number: u64,
        unfinished: &[JobId],
    ) -> Vec<JobId> {
        let Some(round) = self.rounds.get_mut(&number) else { return Vec::new() };
        round.answered = round.answered.union(NodeSet::only(sender));
        let found = self.still_asked(number, unfinished.to_vec());
        for (awaited, _) in found.into_iter().filter(|(_, known)| *known != Known::Ended) {
            self.by_job.insert(awaited, Inquiry::Unfinished);
            self.poll_at.get_or_insert(local.store.now + MIN_POLL_PERIOD);
        }
        self.finish_if_complete(local, number)
    }

    /// Ends a round if it has all answers. Returns the awaited jobs that turn out to have ended.
    fn finish_if_complete(&mut self, local: &Local, number: u64) -> Vec<JobId> {
        let present = local.nodes.possible_holders();
        let expected = local.nodes.current_or_unknown_members().intersection(present);
        if !self.rounds[&number].answered.contains_all(expected) {
            return Vec::new();
        }
        let jobs = self.rounds.remove(&number).map_or(Vec::new(), |round| round.jobs);
        let mut ended = Vec::new();
        for (awaited, known) in self.still_asked(number, jobs) {
            match local.store.awaited_state(&awaited) {
                _ if known == Known::Ended => ended.push(awaited),
                // The awaited job has moved to this node, whose store now reports its end.
                AwaitedState::Unfinished => self.forget(&awaited),
                AwaitedState::Removed => self.confirm_end(awaited),
                AwaitedState::Unknown if known == Known::Nothing => self.await_round(awaited, Known::Missing),
                AwaitedState::Unknown | AwaitedState::Ended => ended.push(awaited),
            }
        }
        ended
    }

    /// Returns those of `awaited` whose latest round is `number` and that it has not found, each with what was known
    /// before.
    fn still_asked(&self, number: u64, awaited: Vec<JobId>) -> Vec<(JobId, Known)> {
        let asked = |awaited| match self.by_job.get(&awaited) {
            Some(&Inquiry::Asked { round, known }) if round == number => Some((awaited, known)),
            _ => None,
        };
        awaited.into_iter().filter_map(asked).collect()
    }
}
