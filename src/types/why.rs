//! Why a job waits, as `SHOW … GLOBAL` and `QSTAT … GLOBAL` say it. `engine/features/why.rs` decides.

use super::{Meter, UnixMillis, counted};

/// What a job waits for. The numbers are sent between nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WaitReason {
    Commit,
    Members,
    Delay,
    Backoff,
    Pause,
    Group,
    Isolation,
    Limit,
    NoWorker,
    BusyWorkers,
    JobsAhead,
    Delivery,
}

impl WaitReason {
    /// Each reason with its name, in the order of the numbers.
    const ALL: [(WaitReason, &str); 12] = [
        (WaitReason::Commit, "commit"),
        (WaitReason::Members, "members"),
        (WaitReason::Delay, "delay"),
        (WaitReason::Backoff, "backoff"),
        (WaitReason::Pause, "pause"),
        (WaitReason::Group, "group"),
        (WaitReason::Isolation, "isolation"),
        (WaitReason::Limit, "limit"),
        (WaitReason::NoWorker, "no-worker"),
        (WaitReason::BusyWorkers, "busy-workers"),
        (WaitReason::JobsAhead, "jobs-ahead"),
        (WaitReason::Delivery, "delivery"),
    ];

    pub(crate) fn word(self) -> &'static str {
        WaitReason::ALL[self as usize].1
    }
}

/// What holds back a job, or the jobs of a queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Why {
    pub(crate) reason: WaitReason,
    /// The job, queue or limit that does. Empty if there is none to name.
    pub(crate) on: Box<[u8]>,
    /// When that ends, by the wall clock.
    pub(crate) until: Option<UnixMillis>,
    /// The number of open members, the debt of a limit, or the number of jobs ahead in the queue.
    pub(crate) amount: u64,
    /// Which of a limit's values is used up, if that is known.
    pub(crate) meter: Option<Meter>,
    /// Whether workers are assumed only because jobs are leased. They may have died.
    pub(crate) assumes_workers: bool,
}

impl Why {
    pub(crate) fn new(reason: WaitReason) -> Why {
        Why { reason, on: Box::default(), until: None, amount: 0, meter: None, assumes_workers: false }
    }

    pub(crate) fn naming(reason: WaitReason, name: &[u8]) -> Why {
        Why { on: name.into(), ..Why::new(reason) }
    }

    /// Takes into account that a connected worker fetches from the queue. Only the network layer knows the busy ones.
    pub(crate) fn note_worker(&mut self) {
        if self.reason == WaitReason::NoWorker {
            self.reason = if self.amount > 0 { WaitReason::JobsAhead } else { WaitReason::BusyWorkers };
        }
    }

    /// Returns another answer if that follows from whether a worker of the queue is connected to this node.
    pub(crate) fn corrected(&self, has_worker: impl FnOnce() -> bool) -> Option<Why> {
        let says_none = self.reason == WaitReason::NoWorker;
        if !says_none && !self.assumes_workers || says_none != has_worker() {
            return None;
        }
        let mut why = Why { amount: self.amount, ..Why::new(WaitReason::NoWorker) };
        if says_none {
            why.note_worker();
        }
        Some(why)
    }

    /// Returns the answer as a sentence. `silent` nodes may have known better.
    pub(crate) fn text(&self, silent: u64) -> String {
        let (on, amount) = (String::from_utf8_lossy(&self.on), self.amount);
        let named = |before: &str| if on.is_empty() { String::new() } else { format!("{before} {on}") };
        let field = self.meter.map_or("limit", Meter::word);
        let cause = match self.reason {
            WaitReason::Commit => "Waiting for its producer's commit.".to_owned(),
            WaitReason::Members if amount == 0 => {
                format!("Waiting for its batch{}.", named(", which has the job"))
            }
            WaitReason::Members => {
                format!("Waiting for {} of its batch{}.", counted(amount, "job", "jobs"), named(", such as"))
            }
            WaitReason::Delay => "Not due yet.".to_owned(),
            WaitReason::Backoff => "Waiting for the time of its next attempt.".to_owned(),
            WaitReason::Pause if self.until.is_some() => format!("{on} is paused for a set time."),
            WaitReason::Pause => format!("{on} is paused until somebody resumes it."),
            WaitReason::Group if on.is_empty() => "Waiting for its turn in its group.".to_owned(),
            WaitReason::Group => format!("Waiting for the job {on} of its group."),
            WaitReason::Isolation => {
                "It may have crashed a worker, and waits until it can run apart from other such jobs."
                    .to_owned()
            }
            WaitReason::Limit if amount > 1 => format!("The {field} of {on} is overdrawn by {amount}."),
            WaitReason::Limit => format!("The {field} of {on} is used up."),
            WaitReason::NoWorker => "No worker fetches from this queue.".to_owned(),
            WaitReason::BusyWorkers => "All workers of this queue are busy.".to_owned(),
            WaitReason::JobsAhead => {
                format!("Waiting behind at least {}.", counted(amount, "other job", "other jobs"))
            }
            WaitReason::Delivery => {
                "A worker is about to get it, or waits for more jobs to fill a chunk.".to_owned()
            }
        };
        if silent == 0 {
            return cause;
        }
        format!("{cause} This may be incomplete, since {} did not answer.", counted(silent, "node", "nodes"))
    }

    /// Encodes the value of the extra `WHY`: a byte for the reason, eight each for the end or 0 and for the amount, and the name.
    pub(crate) fn to_bytes(&self) -> Vec<u8> {
        let until = self.until.map_or(0, |at| at.0);
        [&[self.reason as u8][..], &until.to_le_bytes(), &self.amount.to_le_bytes(), &self.on].concat()
    }

    /// Returns `None` for a malformed value, and for the reason of a later version.
    pub(crate) fn from_bytes(bytes: &[u8]) -> Option<Why> {
        let (reason, rest) = bytes.split_first()?;
        let (until, rest) = rest.split_first_chunk()?;
        let (amount, name) = rest.split_first_chunk()?;
        Some(Why {
            until: Some(UnixMillis(u64::from_le_bytes(*until))).filter(|at| at.0 > 0),
            amount: u64::from_le_bytes(*amount),
            ..Why::naming(WaitReason::ALL.get(usize::from(*reason))?.0, name)
        })
    }
}
