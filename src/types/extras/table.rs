//! The table of all extras, in the order of their tags. A new row needs no change to the bus, the AOF, SHOW or
//! GETJOB … WITHATTRS.

use super::{
    Audience, ExtraKind, ExtraRow, KEY_MARK_LEN, MAX_ATTRIBUTE_BYTES, MAX_ATTRIBUTES, MAX_DEAD_FROM_BYTES,
    MAX_ERROR_BYTES, MAX_GROUP, MAX_KEY, MAX_PROGRESS, MAX_RESULT, MAX_TARGETS, Tag,
};

/// What becomes of an extra when a job is derived from its job, for example as a dead letter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum InDerivedJob {
    Inherited,
    Dropped,
}

/// Whether many jobs have the same value of an extra. The store keeps one copy of a list that has only common values.
enum Values {
    Common,
    Individual,
}

/// Generates a constant for each tag, [`ROWS`], `in_derived_job` and `has_common_values` from rows of this form:
///
/// ```text
/// /// What the value is.
/// number: visibility NAME, Inherited or Dropped, Common or Individual,
///     shown(position, "field name", kind, maximum length, audience);
/// ```
///
/// Replies leave out an extra without `shown`. Its `position` counts from 1, and orders the fields of SHOW.
macro_rules! extras {
    ($(
        $(#[$doc:meta])+ $number:literal: $vis:vis $tag:ident, $derived:ident, $values:ident
        $(, shown($position:literal, $name:literal, $kind:ident, $max_len:expr, $audience:ident))?;
    )+) => {
        $($(#[$doc])+ $vis const $tag: Tag = Tag($number);)+

        /// The extras that replies show, in the order of their fields.
        pub const ROWS: &[ExtraRow] = &by_position([$($((
            $position,
            ExtraRow { tag: $tag, name: $name, kind: ExtraKind::$kind, max_len: $max_len, audience: Audience::$audience },
        ),)?)+]);

        /// A tag of a later version is inherited.
        #[deny(unreachable_patterns, reason = "two rows have the same number")]
        pub(super) const fn in_derived_job(tag: Tag) -> InDerivedJob {
            match tag.0 {
                $($number => InDerivedJob::$derived,)+
                _ => InDerivedJob::Inherited,
            }
        }

        /// Whether the tag's row says `Common`.
        pub(crate) const fn has_common_values(tag: Tag) -> bool {
            match tag.0 {
                $($number => matches!(Values::$values, Values::Common),)+
                _ => false,
            }
        }
    };
}

extras! {
    /// The attributes that the producer set, as name-value pairs.
    1: pub ATTRIBUTES, Inherited, Individual, shown(1, "attributes", Pairs, MAX_ATTRIBUTE_BYTES + 4 * MAX_ATTRIBUTES, Workers);
    /// The reason that a worker gave in the last NACK.
    2: pub LAST_ERROR, Inherited, Individual, shown(2, "last-error", Text, MAX_ERROR_BYTES, Observers);
    /// The dead-letter metadata, as the pairs `from`, `reason`, `deliveries` and `added`.
    3: pub DEAD_LETTER, Inherited, Individual, shown(3, "dead-letter", Pairs, MAX_DEAD_FROM_BYTES + 200, Observers);
    /// How long the job's outcome is retained after the job has ended.
    4: pub KEEP, Inherited, Common, shown(4, "keep", Span, 8, Observers);
    /// In an outcome (the record that remains of an ended job): why the job ended.
    5: pub ENDED, Inherited, Individual, shown(5, "ended", Text, 32, Observers);
    /// In an outcome: when the job ended.
    6: pub ENDED_AT, Inherited, Individual, shown(6, "ended-at", Instant, 8, Observers);
    /// In an outcome: the result that the worker reported.
    7: pub RESULT, Inherited, Individual, shown(7, "result", Text, MAX_RESULT, Observers);
    /// The job's deduplication key: its [`KeyMark`](crate::types::KeyMark), followed by the key itself.
    8: pub KEY, Dropped, Individual, shown(8, "key", Marked, KEY_MARK_LEN + MAX_KEY, Observers);
    /// How long the key stays reserved. In a job this counts from the creation, and in an outcome from the end.
    9: pub WINDOW, Dropped, Individual, shown(9, "window", Span, 8, Observers);
    /// Only before admission: the lease of `DEFAULT RETRY`.
    10: pub(crate) DEFAULT_RETRY, Dropped, Common, shown(20, "default-retry", Span, 8, Observers);
    /// Only before admission: the duration of `DEFAULT KEEP`.
    11: pub(crate) DEFAULT_KEEP, Dropped, Common, shown(21, "default-keep", Span, 8, Observers);
    /// Like `MAX_DELIVERIES`, unless the job's queue sets that field.
    12: pub(crate) DEFAULT_MAX_DELIVERIES, Inherited, Common, shown(22, "default-max-deliveries", Integer, 8, Observers);
    /// Like `BACKOFF`, unless the job's queue sets that field.
    13: pub(crate) DEFAULT_BACKOFF, Inherited, Common, shown(23, "default-backoff", Text, 64, Observers);
    /// A job with REPLACE was added while a worker had this one, which is therefore not retried. The value is 1, in eight
    /// bytes.
    14: pub(crate) FOLLOWED, Dropped, Common;
    /// In an outcome: the ID of the job that `ACKJOB … THEN` has added, as text.
    15: pub(crate) SUCCESSOR, Dropped, Individual, shown(24, "successor", Text, 40, Observers);
    /// In an outcome: the ID of the job for which REPLACE has cancelled this one, as text.
    16: pub(crate) REPLACED_BY, Dropped, Individual, shown(25, "replaced-by", Text, 40, Observers);
    /// What a delivery of the job counts against `cost-rate`, in eight bytes.
    17: pub(crate) COST, Inherited, Individual, shown(26, "cost", Integer, 8, Observers);
    /// The job is a task's, and its body has the format with this number.
    18: pub(crate) TASK_FORMAT, Inherited, Common, shown(27, "task-format", Integer, 8, Observers);
    /// The job has stated its RETRY, so the lease that its workers declare does not apply.
    19: pub(crate) OWN_LEASE, Inherited, Common;
    /// In a job that was added to a topic: the queues that each get a job, with their retry times.
    20: pub TARGETS, Dropped, Common, shown(12, "targets", Pairs, MAX_TARGETS, Observers);
    /// In a prepared job that is not committed yet, and in its outcome: the time until its transaction status check.
    21: pub PREPARED, Dropped, Common, shown(13, "prepared", Span, 8, Observers);
    /// In an outcome: the retained job, if its queue retains bodies.
    22: pub(crate) RETAINED, Inherited, Individual;
    /// The job's priority. Jobs with higher numbers are delivered first.
    23: pub PRIORITY, Inherited, Common, shown(10, "priority", Integer, 8, Observers);
    /// The name of the job's group.
    24: pub GROUP, Inherited, Individual, shown(11, "group", Text, MAX_GROUP, Observers);
    /// The job's sequence number in its group, in eight bytes. The lowest is delivered first.
    25: pub PLACE, Inherited, Individual;
    /// The fencing token of a grouped job's last delivery, in eight bytes.
    26: pub TOKEN, Dropped, Individual;
    /// Only in replies about a task's job: the limit on its deliveries that applies now, or 0 for none.
    27: pub(crate) DELIVERY_LIMIT, Dropped, Common, shown(28, "delivery-limit", Integer, 8, Observers);
    /// How many leases of the job have expired, in eight bytes.
    30: pub(crate) TIMEOUTS, Dropped, Common;
    /// The producer's original DELAY, in a prepared or waiting job and in a replica that was sent with a shorter
    /// remaining delay. A job's wait for other jobs counts as part of it, and so does its time in a backup.
    31: pub(crate) ORIGINAL_DELAY, Dropped, Common;
    /// In a dead letter, and in a topic's job that may match no binding: the original job's own RETRY, which a redrive
    /// restores.
    32: pub(crate) ORIGINAL_RETRY, Inherited, Individual;
    /// In a dead letter that was moved to a queue other than its original one, and is live there: the original
    /// queue.
    33: pub(crate) ORIGINAL_QUEUE, Inherited, Individual;
    /// In a job that was added to a topic: the bound queues that have their own `ttl`, with that TTL.
    34: pub(crate) TARGET_TTLS, Dropped, Common;
    /// The job was put into a topic on purpose, and does not fan out.
    35: pub(crate) NO_FAN_OUT, Dropped, Common;
    /// The job was prepared, and is committed.
    36: pub(crate) COMMITTED, Dropped, Common;
    /// In a prepared job with REPLACE: the ID of the job that its commit cancels.
    37: pub(crate) REPLACES, Dropped, Individual;
    /// The job's own `max-deliveries`, eight bytes.
    38: pub(crate) MAX_DELIVERIES, Inherited, Common, shown(14, "max-deliveries", Integer, 8, Observers);
    /// The job's own `backoff`, in the format of QCONF GET.
    39: pub(crate) BACKOFF, Inherited, Common, shown(15, "backoff", Text, 64, Observers);
    /// How long the job's ID must be remembered after its end, since the THEN that added it may be repeated.
    40: pub(crate) REPEATABLE, Dropped, Individual;
    /// Only in messages: the sender's ownership record of a replica.
    41: pub(crate) OWNERSHIP, Inherited, Individual;
    /// In a dead letter: the original job's TTL, if that was longer than its queue's.
    42: pub(crate) ORIGINAL_TTL, Inherited, Individual;
    /// In a dead letter: the original job had `NO_FAN_OUT`.
    43: pub(crate) HAD_NO_FAN_OUT, Inherited, Individual;
    /// Only in an owner's report: a checksum of the queue's name, for a job whose ID does not determine its
    /// queue.
    44: pub(crate) QUEUE_CHECKSUM, Inherited, Individual;
    /// Only in messages: a `BodyReference` that replaces the body.
    45: pub(crate) BODY_OF, Inherited, Individual;
    /// The attempts that overflowed the job's two 16-bit counters.
    46: pub(crate) MORE_ATTEMPTS, Dropped, Individual;
    /// How often the job was delivered, in eight bytes. Recorded from the first failure under a delivery limit.
    47: pub(crate) DELIVERIES, Dropped, Individual;
    /// How many deliveries ended with `NACK … NOCOUNT`, in eight bytes.
    48: pub(crate) POSTPONED, Dropped, Individual;
    /// In a job of a batch that is replicated separately: the first job's ID, and the number of jobs in four
    /// bytes.
    50: pub(crate) BATCH_PART, Dropped, Individual;
    /// In a job and its outcome: a redrive has made the job. The value is 1, in eight bytes.
    54: pub(crate) REDRIVEN, Dropped, Common, shown(19, "redriven", Integer, 8, Observers);
    /// The progress that the worker last reported for the current attempt.
    55: pub(crate) PROGRESS, Dropped, Individual, shown(16, "progress", Text, MAX_PROGRESS, Observers);
    /// The IDs of the jobs that the job waits for, as `after.rs` encodes them. Becomes `MEMBERS` when the wait ends.
    56: pub(crate) AFTER, Dropped, Individual;
    /// The job waits until all earlier jobs of its group have ended. The value is 1, in eight bytes.
    57: pub(crate) BARRIER, Inherited, Individual, shown(18, "barrier", Integer, 8, Observers);
    /// The job's first and latest failures, as `attempts.rs` encodes them. SHOW has them only on request.
    58: pub(crate) HISTORY, Inherited, Individual;
    /// In a job that waits for disk space to be dead-lettered: the reason for dead-lettering it, in one byte.
    59: pub(crate) DEAD_LETTER_PENDING, Dropped, Individual;
    /// In an outcome: the job's queue, which determines who may read the outcome.
    60: pub ENDED_IN, Inherited, Individual;
    /// In an outcome: the limit that prevented the result from being stored.
    61: pub(crate) RESULT_DROPPED, Inherited, Individual, shown(17, "result-dropped", Text, 32, Observers);
    /// The value of `AFTER`, in a job that no longer waits and in a dead letter.
    62: pub(crate) MEMBERS, Inherited, Individual;
    /// In an outcome: the time of a purge that does not remove it, in eight bytes.
    65: pub(crate) SURVIVES_PURGE, Inherited, Individual;
    /// In an AOF record or an outcome: the segment, offset and length of the spilled body, four bytes each, and
    /// the segment's key. Never sent to other nodes.
    70: pub(crate) SPILLED, Inherited, Individual;
    /// Only in the dashboard's pages: the start of a callback's data, if its body is cut off.
    71: pub(crate) CALLBACK_DATA, Inherited, Individual;
    /// Only in the dashboard's pages: for how many milliseconds a worker has had the job, in eight bytes.
    72: pub(crate) RUN_TIME, Inherited, Individual;
    /// In a job that was added with REPLACE while a worker had the job with its key: the ID of that job, in 24 bytes.
    73: pub(crate) FOLLOWS, Dropped, Individual;
    /// In a job without a TTL that was renewed without FOR: when its current worker got it, in eight bytes.
    74: pub(crate) DELIVERED_AT, Dropped, Individual;
    /// The job runs only if all its members have succeeded. The value is 1, in eight bytes.
    75: pub(crate) IF_SUCCEEDED, Inherited, Individual, shown(29, "if-succeeded", Integer, 8, Observers);
    /// In a job with members: why it must not run.
    76: pub(crate) BATCH_FAILURE, Dropped, Individual;
    /// In a job whose descendants have all ended, and in its outcome: their counts, as `batch.rs` encodes them.
    77: pub(crate) BATCH_COUNTS, Dropped, Individual;
    /// In an outcome that a batch needs: when this node next checks whether it still does, in eight bytes.
    78: pub(crate) HELD, Dropped, Individual;
    /// In a job that CANCEL BATCH ends, and in its outcome: the permissions of that command's user.
    79: pub(crate) CANCELLED_WITH_BATCH, Dropped, Individual;
    /// In messages, and in copies of outcomes: stands for the job's list of members. The value is 1 while the job waits for
    /// them, and otherwise 0, in one byte.
    80: pub(crate) HAS_MEMBERS, Dropped, Individual;
    /// Only in messages: the job's creation time in milliseconds, in eight bytes.
    81: pub(crate) CREATED_AT, Dropped, Individual;
    /// Only in messages: why the job waits, as `why.rs` encodes it.
    82: pub(crate) WHY, Dropped, Individual;
    /// The duration of MAXWAIT.
    83: pub(crate) MAX_WAIT, Dropped, Individual, shown(30, "max-wait", Span, 8, Observers);
    /// In a job with MAXWAIT: the wall time by which it is due, and so is a job that replaces it, in eight bytes.
    84: pub(crate) DUE_BY, Dropped, Individual;
}

/// Sorts rows by their positions, which must be 1 to `N`.
const fn by_position<const N: usize>(rows: [(usize, ExtraRow); N]) -> [ExtraRow; N] {
    let (mut sorted, mut is_taken, mut i) = ([rows[0].1; N], [false; N], 0);
    while i < N {
        let (position, row) = rows[i];
        assert!(!is_taken[position - 1], "two extras have the same position");
        (sorted[position - 1], is_taken[position - 1]) = (row, true);
        i += 1;
    }
    sorted
}
