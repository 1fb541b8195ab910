//! Why jobs end, and how many have ended for each reason.

/// Makes of rows the enum, the list of all, and the words.
macro_rules! reasons {
    ($( $(#[doc = $doc:literal])+ $variant:ident = $word:literal, )+) => {
        /// Why a job is over. A new row is counted and shown wherever the others are.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum EndReason {
            $( $(#[doc = $doc])+ $variant, )+
        }

        impl EndReason {
            /// All of them, in the order in which they are shown.
            pub const ALL: &[EndReason] = &[$( EndReason::$variant, )+];

            /// The word for it: in QSTAT, in labels of metrics, and behind `jobs_ended_` in INFO.
            pub const fn word(self) -> &'static str {
                match self {
                    $( EndReason::$variant => $word, )+
                }
            }
        }
    };
}

reasons! {
    /// A worker has done it, or somebody said so: ACKJOB, FASTACK.
    Acknowledged = "acknowledged",
    /// Its time to live was over before anybody acknowledged it.
    Expired = "expired",
    /// DELJOB.
    Deleted = "deleted",
    /// CANCEL.
    Cancelled = "cancelled",
    /// QPURGE.
    Purged = "purged",
    /// MOVE: it goes on as another job in another queue.
    Moved = "moved",
    /// It had been delivered, could not be delivered again, and made room while memory was short.
    Evicted = "evicted",
    /// It was given up, and goes on as a dead letter.
    Dead = "dead",
    /// There was no room for it in its queue.
    Dropped = "dropped",
    /// It was added to a topic, and goes on as one job in each queue that was bound to it.
    Distributed = "distributed",
    /// It was prepared, and nobody said whether it is to be done.
    Unanswered = "unanswered",
}

impl EndReason {
    /// The number of a reason on the bus and in files: its place in the list, counted from 1. An unknown one is 0.
    #[inline]
    pub(crate) fn code(reason: Option<EndReason>) -> u8 {
        reason.map_or(0, |reason| reason as u8 + 1)
    }

    pub(crate) fn of_word(word: &[u8]) -> Option<EndReason> {
        EndReason::ALL.iter().copied().find(|why| why.word().as_bytes() == word)
    }

    #[inline]
    pub(crate) fn from_code(code: u8) -> Option<EndReason> {
        EndReason::ALL.get(usize::from(code).wrapping_sub(1)).copied()
    }
}

/// How many jobs have ended, by reason.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Ended([u64; EndReason::ALL.len()]);

impl Ended {
    /// How many have ended for this reason.
    pub fn by(&self, reason: EndReason) -> u64 {
        self.0[reason as usize]
    }

    /// Says how many have ended for this reason.
    pub fn set(&mut self, reason: EndReason, count: u64) {
        self.0[reason as usize] = count;
    }

    /// Counts one more.
    pub fn count(&mut self, reason: EndReason) {
        self.0[reason as usize] += 1;
    }

    /// Each reason with its number.
    pub fn iter(&self) -> impl Iterator<Item = (EndReason, u64)> {
        EndReason::ALL.iter().map(|reason| (*reason, self.by(*reason)))
    }

    /// Counts those of another queue or node in.
    pub fn add(&mut self, other: &Ended) {
        self.0.iter_mut().zip(other.0).for_each(|(sum, count)| *sum += count);
    }
}

/// What else has happened to the jobs of a queue on one node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Comings {
    /// Jobs that were queued for the first time.
    pub added: u64,
    /// How often a worker gave a job back.
    pub nacked: u64,
    /// How often the lease of a worker ran out.
    pub timed_out: u64,
}

impl Comings {
    /// Counts those of another queue in.
    pub fn add(&mut self, other: &Comings) {
        self.added += other.added;
        self.nacked += other.nacked;
        self.timed_out += other.timed_out;
    }
}
