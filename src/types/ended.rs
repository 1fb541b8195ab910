//! The reasons for which jobs end, and the per-queue counters of ended, added and failed jobs.

/// Generates [`EndReason`], its list of variants and their names from one table.
macro_rules! reasons {
    ($( $(#[doc = $doc:literal])+ $variant:ident = $word:literal, )+) => {
        /// Why a job ended. A reason that is added to the table is counted and reported automatically.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum EndReason {
            $( $(#[doc = $doc])+ $variant, )+
        }

        impl EndReason {
            /// All reasons, in the order in which they are reported.
            pub const ALL: &[EndReason] = &[$( EndReason::$variant, )+];

            /// The reason's name in QSTAT, in metric labels, and after `jobs_ended_` in INFO.
            pub const fn word(self) -> &'static str {
                match self {
                    $( EndReason::$variant => $word, )+
                }
            }
        }
    };
}

reasons! {
    /// The job was acknowledged with ACKJOB or FASTACK.
    Acknowledged = "acknowledged",
    /// The job's TTL elapsed before it was acknowledged.
    Expired = "expired",
    /// The job was deleted with DELJOB.
    Deleted = "deleted",
    /// The job was cancelled with CANCEL.
    Cancelled = "cancelled",
    /// The job was removed by QPURGE.
    Purged = "purged",
    /// MOVE replaced the job with a new job in another queue.
    Moved = "moved",
    /// The job was evicted under memory pressure. It had been delivered, and could not be delivered again.
    Evicted = "evicted",
    /// The job was replaced with a dead letter.
    Dead = "dead",
    /// The job was dropped because its queue was full.
    Dropped = "dropped",
    /// The job was added to a topic, and was replaced with one job in each bound queue.
    Distributed = "distributed",
    /// The job was prepared and never resolved, and could have no dead letter.
    Unanswered = "unanswered",
}

impl EndReason {
    /// Encodes a reason for the bus and for files as its position in the list, counted from 1. `None` is 0.
    #[inline]
    pub(crate) fn code(reason: Option<EndReason>) -> u8 {
        reason.map_or(0, |reason| reason as u8 + 1)
    }

    pub(crate) fn from_name(word: &[u8]) -> Option<EndReason> {
        EndReason::ALL.iter().copied().find(|why| why.word().as_bytes() == word)
    }

    /// Decodes what `code` has encoded. Returns `None` for 0 and for a reason that this version does not
    /// know.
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

    /// Sets the count for this reason.
    pub fn set(&mut self, reason: EndReason, count: u64) {
        self.0[reason as usize] = count;
    }

    /// Increments the count for this reason.
    pub fn count(&mut self, reason: EndReason) {
        self.0[reason as usize] += 1;
    }

    /// Iterates over the reasons with their counts.
    pub fn iter(&self) -> impl Iterator<Item = (EndReason, u64)> {
        EndReason::ALL.iter().map(|reason| (*reason, self.by(*reason)))
    }

    /// Adds the counts of another queue or node to these.
    pub fn add(&mut self, other: &Ended) {
        self.0.iter_mut().zip(other.0).for_each(|(sum, count)| *sum += count);
    }
}

/// Counts how often jobs entered a queue on one node, by cause.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Comings {
    /// Jobs that were queued for the first time.
    pub added: u64,
    /// How often a worker returned a job with NACK.
    pub nacked: u64,
    /// How often a worker's lease expired.
    pub timed_out: u64,
}

impl Comings {
    /// Adds the counts of another queue to these.
    pub fn add(&mut self, other: &Comings) {
        self.added += other.added;
        self.nacked += other.nacked;
        self.timed_out += other.timed_out;
    }
}
