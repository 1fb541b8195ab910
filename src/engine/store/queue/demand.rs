//! What a node wants for the workers of a queue, and what it has for the workers of others.
//!
//! It follows from the clients that wait and from the pace at which jobs come and go here. A job is for others only if no
//! worker of this node would get it within a few milliseconds. Where jobs come from elsewhere, so many are asked for ahead
//! as workers take while the next ones are on their way. The busier the cluster, the longer jobs are on their way, and workers
//! between two jobs: what is sought for a worker that has just left holds for a few times that long.

use std::collections::VecDeque;

use super::directory::Directory;
use super::line::WaiterKey;
use crate::engine::api::reply::Moved;
use crate::types::{ExpBackoff, Millis, NodeId, UnixMillis};

/// A job whose turn comes within this time stays: moving it would take as long.
const TURN: Millis = Millis(5);
/// Clients that are served by jobs of this node within this time need none from elsewhere.
const SUPPLY: Millis = Millis(2);
/// So long after jobs came from elsewhere, more are asked for ahead.
const IMPORTING: Millis = Millis(100);
/// The longest time that jobs are asked for ahead of, and that a worker is expected back.
const LONGEST_FETCH: Millis = Millis(200);
/// How many fetches a worker may be away until what is sought for it is taken back.
const FETCHES_AWAY: u64 = 4;
/// The first pause after which a word is said again that nothing followed, and the longest.
const FIRST_PAUSE: Millis = Millis(1000);
const LONGEST_PAUSE: Millis = Millis(30_000);

/// How often something happens.
#[derive(Clone, Copy, Debug)]
struct Pace {
    since: UnixMillis,
    count: u32,
    per_sec: u32,
}

impl Pace {
    /// Over how long it is measured, at least.
    const SPAN: Millis = Millis(20);

    fn new(now: UnixMillis) -> Pace {
        Pace { since: now, count: 0, per_sec: 0 }
    }

    fn note(&mut self, now: UnixMillis) {
        if now.since(self.since) >= Pace::SPAN {
            *self = Pace { since: now, count: 0, per_sec: self.per_sec(now) };
        }
        self.count += 1;
    }

    fn per_sec(&self, now: UnixMillis) -> u32 {
        match now.since(self.since) {
            age if age < Pace::SPAN => self.per_sec,
            age => (u64::from(self.count) * 1000 / age.0) as u32,
        }
    }

    /// How many are to be expected within a time.
    fn within(&self, span: Millis, now: UnixMillis) -> u32 {
        (u64::from(self.per_sec(now)) * span.0 / 1000) as u32
    }
}

/// What a node says to the coordinator of a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Say {
    /// So many more jobs are wanted; in all, if none were before.
    Seek { jobs: u32, in_all: bool },
    /// So many fewer.
    Withdraw(u32),
    /// So many jobs wait in all that nobody here takes.
    Offer(u32),
}

/// A call for jobs that wait for their copies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Owed {
    /// The coordinator.
    pub(crate) from: NodeId,
    pub(crate) node: NodeId,
    pub(crate) jobs: u32,
    pub(crate) is_poll: bool,
}

/// How a queue stands at this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Stand {
    /// Jobs in it.
    pub(crate) jobs: u32,
    /// Clients that wait for one, however long.
    pub(crate) waiting: u32,
}

/// Supply and demand of one queue at this node, and what others were told of it.
#[derive(Clone, Debug)]
pub(crate) struct Demand {
    /// Jobs that were asked for and have not come yet.
    asked: u32,
    /// Jobs that were offered and have not been called for yet.
    offered: u32,
    /// How many of them wait for their copies, and cannot go yet.
    promised: u32,
    /// Who called for those.
    owed: VecDeque<Owed>,
    told_at: UnixMillis,
    /// Clients that wait, or have left a moment ago and are expected back; and since when there are fewer.
    expected: u32,
    left_at: Option<UnixMillis>,
    /// How often it was told again without success.
    repeats: u8,
    /// Who was told last.
    pub(crate) told: Option<NodeId>,
    /// Jobs that workers of this node take, and jobs that are added to it.
    taken: Pace,
    added: Pace,
    imported_at: UnixMillis,
    /// How long jobs take to come from elsewhere, as this node knows from all queues.
    pub(crate) fetch_time: Millis,
    /// Jobs that came from other nodes, and that went there.
    pub(crate) moved: Moved,
    /// Clients that want a job now or none, in the order in which others were asked for them.
    pub(crate) polls: VecDeque<WaiterKey>,
    /// What this node knows as the coordinator of the queue.
    pub(crate) directory: Directory,
}

impl Demand {
    pub(crate) fn new(now: UnixMillis) -> Demand {
        Demand {
            asked: 0,
            offered: 0,
            promised: 0,
            owed: VecDeque::new(),
            told_at: UnixMillis(0),
            expected: 0,
            left_at: None,
            repeats: 0,
            told: None,
            taken: Pace::new(now),
            added: Pace::new(now),
            imported_at: UnixMillis(0),
            fetch_time: Millis(0),
            moved: Moved::default(),
            polls: VecDeque::new(),
            directory: Directory::default(),
        }
    }

    /// A worker of this node got a job.
    pub(crate) fn job_taken(&mut self, now: UnixMillis) {
        self.taken.note(now);
    }

    /// A job was queued that did not come from another node.
    pub(crate) fn job_added(&mut self, now: UnixMillis) {
        self.added.note(now);
    }

    /// A job came from another node. The result is how long it took, if it was asked for: until it was created there was
    /// nothing to fetch.
    pub(crate) fn job_came(&mut self, created: UnixMillis, now: UnixMillis) -> Option<Millis> {
        let was_asked_for = self.asked > 0;
        self.asked = self.asked.saturating_sub(1);
        self.repeats = 0;
        self.moved.came += 1;
        self.imported_at = now;
        was_asked_for.then(|| now.since(self.told_at.max(created)).clamp(Millis(1), LONGEST_FETCH))
    }

    /// How long a worker that got a job is expected back.
    fn patience(&self) -> Millis {
        Millis(FETCHES_AWAY * self.fetch_time.0).clamp(TURN, LONGEST_FETCH)
    }

    /// Notes how many clients wait.
    fn note_workers(&mut self, waiting: u32, now: UnixMillis) {
        let is_over = self.left_at.is_some_and(|at| now.since(at) >= self.patience());
        if waiting >= self.expected || is_over {
            (self.expected, self.left_at) = (waiting, None);
        } else if self.left_at.is_none() {
            self.left_at = Some(now);
        }
    }

    /// The coordinator calls for jobs of this node. How many may go, if there are so many: those stay whose turn comes
    /// soon, unless a client waits for nothing but an answer.
    pub(crate) fn called(&mut self, wanted: u32, jobs: u32, is_poll: bool, now: UnixMillis) -> u32 {
        self.offered = self.offered.saturating_sub(wanted);
        // A call for jobs that are long gone must not make a node that seeks jobs repeat itself sooner.
        if jobs > 0 {
            self.repeats = 0;
        }
        let staying = if is_poll { 0 } else { self.taken.within(TURN, now) };
        wanted.min(jobs.saturating_sub(staying))
    }

    /// A job is added that nobody here waits for: whether its copies tell the others. `jobs` are those that wait already.
    pub(crate) fn promise(&mut self, jobs: u32, now: UnixMillis) -> bool {
        let others_know = jobs > 0 || self.offered > 0 || self.asked > 0;
        let is_for_others = !others_know && self.taken.within(TURN, now) == 0;
        if is_for_others {
            self.promised += 1;
            self.offered += 1;
            self.told_at = now;
        }
        is_for_others
    }

    /// A job that was promised has its copies, or will not have them.
    pub(crate) fn settle_promise(&mut self) {
        self.promised = self.promised.saturating_sub(1);
    }

    /// Notes a call for a job that waits for its copies. False if there is none.
    pub(crate) fn owe(&mut self, owed: Owed) -> bool {
        let before: u32 = self.owed.iter().map(|owed| owed.jobs).sum();
        let can_be = before.saturating_add(owed.jobs) <= self.promised;
        if can_be {
            self.owed.push_back(owed);
        }
        can_be
    }

    /// The next call that can be answered now, be it with a job or not.
    pub(crate) fn next_owed(&mut self, stand: Stand) -> Option<Owed> {
        let has_answer = self.promised == 0 || stand.jobs > 0 && stand.waiting == 0;
        if has_answer { self.owed.pop_front() } else { None }
    }

    /// How many jobs are wanted from elsewhere for so many workers.
    fn wanted(&self, workers: u32, stand: Stand, now: UnixMillis) -> u32 {
        let imports = now.since(self.imported_at) < IMPORTING;
        // Twice, since asking begins when half of them are left.
        let ahead = if imports { self.taken.within(Millis(2 * (self.fetch_time.0 + 1)), now) } else { 0 };
        (workers + ahead).saturating_sub(stand.jobs)
    }

    /// How many jobs wait that no worker of this node takes soon.
    fn surplus(&self, stand: Stand, now: UnixMillis) -> u32 {
        if stand.waiting > 0 { 0 } else { stand.jobs.saturating_sub(self.taken.within(TURN, now)) }
    }

    /// What is to be said after something has changed, and when to look again.
    pub(crate) fn look(&mut self, stand: Stand, now: UnixMillis) -> (Option<Say>, Option<UnixMillis>) {
        self.note_workers(stand.waiting, now);
        let (wanted, surplus) = (self.wanted(stand.waiting, stand, now), self.surplus(stand, now));
        let still_wanted = self.wanted(self.expected, stand, now);
        let say = if wanted > self.asked {
            let more = wanted - self.asked;
            let is_served = stand.waiting > 0 && stand.waiting <= self.added.within(SUPPLY, now);
            if is_served {
                return (None, Some(now + SUPPLY + Millis(1)));
            }
            // What is asked for ahead need not be asked for one by one.
            let seek = Say::Seek { jobs: more, in_all: self.asked == 0 };
            (stand.waiting > self.asked || more > wanted / 2).then_some(seek)
        } else if self.asked > 2 * still_wanted {
            Some(Say::Withdraw(self.asked - still_wanted))
        } else if surplus > 0 && surplus >= 2 * self.offered {
            Some(Say::Offer(surplus))
        } else if stand.jobs == 0 && self.offered > 0 && self.promised == 0 {
            Some(Say::Offer(0))
        } else {
            None
        };
        match say {
            Some(Say::Seek { .. }) => self.asked = wanted,
            Some(Say::Withdraw(_)) => self.asked = still_wanted,
            Some(Say::Offer(jobs)) => self.offered = jobs,
            None => {}
        }
        if matches!(say, Some(Say::Seek { .. } | Say::Offer(1..))) {
            self.told_at = now;
        } else if say.is_some() && !self.is_known() {
            // The next worker or job does not inherit the backoff.
            self.repeats = 0;
        }
        let next = if self.asked > 0 || self.offered > 0 {
            Some(self.next_repeat())
        } else {
            // Its worker may not come. One that waits behind a limit is there, and its departure is signalled.
            (stand.jobs > 0 && stand.waiting == 0).then(|| now + TURN)
        };
        // Nor may one come back that has left.
        let over = self.left_at.map(|at| at + self.patience());
        (say, next.map(|at| over.map_or(at, |over| over.min(at))))
    }

    fn next_repeat(&self) -> UnixMillis {
        self.told_at + ExpBackoff::new(FIRST_PAUSE, LONGEST_PAUSE).delay(self.repeats)
    }

    /// Whether the next repetition is further away than the first would be.
    pub(crate) fn repeats_late(&self, now: UnixMillis) -> bool {
        self.is_known() && self.next_repeat().since(now) > FIRST_PAUSE
    }

    /// Whether it is time to say again what nothing followed.
    pub(crate) fn is_repeat_due(&self, now: UnixMillis) -> bool {
        (self.asked > 0 || self.offered > 0) && self.next_repeat() <= now
    }

    /// Forgets what others were told, so that it is told anew: to whom, besides the coordinator, is the result. Two nodes
    /// that do not agree on that, since the network is cut between some, find each other at one of the next.
    pub(crate) fn repeat(&mut self) -> usize {
        (self.asked, self.offered) = (0, 0);
        self.repeats = self.repeats.saturating_add(1);
        usize::from(self.repeats)
    }

    /// Forgets what others were told: another node is the coordinator now.
    pub(crate) fn begin_anew(&mut self) {
        (self.asked, self.offered, self.repeats, self.told) = (0, 0, 0, None);
    }

    /// Whether others believe that it seeks or has jobs.
    pub(crate) fn is_known(&self) -> bool {
        self.asked > 0 || self.offered > 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: UnixMillis = UnixMillis(1_800_000_000_000);

    fn look(demand: &mut Demand, jobs: u32, waiting: u32, after: u64) -> Option<Say> {
        demand.look(Stand { jobs, waiting }, NOW + Millis(after)).0
    }

    /// Else a worker that waits for many queues says anew for each of them at every job that it wants more, and then fewer.
    #[test]
    fn a_worker_that_has_left_is_expected_back_the_longer_the_slower_jobs_come() {
        for (fetch_time, patience) in [(0, 5), (20, 80), (200, 200)] {
            let mut demand = Demand::new(NOW);
            demand.fetch_time = Millis(fetch_time);
            assert_eq!(look(&mut demand, 0, 1, 0), Some(Say::Seek { jobs: 1, in_all: true }));
            assert_eq!(look(&mut demand, 0, 0, 100), None);
            assert_eq!(look(&mut demand, 0, 1, 101), None, "it is back, and what was said holds");
            assert_eq!(look(&mut demand, 0, 0, 200), None);
            let (say, next) = demand.look(Stand { jobs: 0, waiting: 0 }, NOW + Millis(199 + patience));
            assert_eq!((say, next), (None, Some(NOW + Millis(200 + patience))));
            assert_eq!(look(&mut demand, 0, 0, 200 + patience), Some(Say::Withdraw(1)));
        }
    }

    #[test]
    fn until_a_job_is_created_it_is_not_on_its_way() {
        let mut demand = Demand::new(NOW);
        assert_eq!(demand.job_came(NOW, NOW), None, "nobody had asked");
        look(&mut demand, 0, 1, 0);
        assert_eq!(demand.job_came(NOW + Millis(900), NOW + Millis(903)), Some(Millis(3)));
    }
}
