//! The timeouts of failure detection, takeover and replication that depend on each other.
//!
//! Each is followed by the bounds that it must keep, with the reason. The compiler checks them.

use crate::types::{ExpBackoff, Millis, limits};

/// Checks at compile time that one time, in milliseconds, exceeds another.
macro_rules! longer {
    ($long:expr, $short:expr, $reason:literal) => {
        const _: () = assert!($long > $short, $reason);
    };
}
pub(crate) use longer;

/// The longest round trip between two nodes, in milliseconds, for which these timeouts are made.
pub(crate) const ROUND_TRIP: u64 = 250;

// Failure detection.

/// A member lags if it leaves a ping unanswered for this long.
pub(crate) const LAG_TIMEOUT: Millis = Millis(1000);
longer!(
    limits::DEFAULT_TAKEOVER_TIMEOUT.0,
    LAG_TIMEOUT.0,
    "requests must stop waiting for a node before it loses its jobs"
);

/// The longest time for which a member of a cluster sleeps (`cluster/rest.rs`).
pub(crate) const MAX_REST: Millis = Millis(400);
longer!(
    KEY_TIMEOUT.0,
    MAX_REST.0,
    "a stall that makes other nodes give up on a key must outlast the sleep, to be noticed"
);
longer!(MIN_REQUEST_TIMEOUT.0, MAX_REST.0, "the end of a rest would look like a stall");

/// An unanswered request counts against its receiver only after this time.
pub(crate) const MIN_REQUEST_TIMEOUT: Millis = Millis(500);
const _: () = {
    let min = MIN_REQUEST_TIMEOUT.0;
    let all_count =
        BID_TIMEOUT.0 >= min && QUORUM_TIMEOUT.0 >= min && KEY_TIMEOUT.0 >= min && REPLICA_TIMEOUT.0 >= min;
    assert!(
        all_count,
        "each of these waits must count against a silent node, or every request would wait for it again"
    );
};

/// How often a node repeats which members are silent for it, and how long such a report is valid.
pub(crate) const SILENCE_REPORT_INTERVAL: Millis = Millis(1000);
pub(crate) const SILENCE_REPORT_LIFETIME: Millis = Millis(3000);
longer!(SILENCE_REPORT_LIFETIME.0, SILENCE_REPORT_INTERVAL.0, "the majority would lapse between two reports");

/// How long a lease lasts before it is announced to the other holders.
pub(crate) const LEASE_ANNOUNCEMENT_DELAY: Millis = Millis(1000);
/// How long a node's port must refuse connections before its process counts as ended. Its workers need this time to
/// reconnect to other nodes, and to renew the leases that it had yet to announce.
pub(crate) const REFUSAL_GRACE: Millis = Millis(1000);

// Takeover.

/// How long a bidder waits for objections.
pub(crate) const BID_TIMEOUT: Millis = Millis(500);
longer!(BID_TIMEOUT.0, ROUND_TRIP, "silence counts as consent, so a live owner's refusal must arrive first");

/// How long a holder leaves a job to one of higher rank.
pub(crate) const LOWER_RANK_DELAY: Millis = Millis(1000);
longer!(LOWER_RANK_DELAY.0, BID_TIMEOUT.0, "the highest-ranking holder must win before the others bid");

/// How long a holder that has consented to a bid waits before it bids itself.
pub(crate) const DELAY_AFTER_CONSENT: Millis = Millis(1500);
longer!(DELAY_AFTER_CONSENT.0, BID_TIMEOUT.0 + ROUND_TRIP, "it must receive the winner's STATE first");

/// The least RETRY that holders apply, and how long they wait beyond the end of a lease or backoff. RC1 has no shorter
/// RETRY, and a timeout that fires before a reply can arrive would deliver a waiting job repeatedly.
pub(crate) const MIN_HOLDER_TIMEOUT: Millis = Millis(1000);
longer!(
    MIN_HOLDER_TIMEOUT.0,
    BID_TIMEOUT.0,
    "a bid starts that much early, and must leave the owner time to act"
);

/// How long a command waits for its job in total. Then this node takes the job despite any objection.
pub(crate) const COMMAND_TIMEOUT: Millis = Millis(2000);
longer!(
    COMMAND_TIMEOUT.0,
    3 * BID_TIMEOUT.0,
    "a command must bid several times before it ignores objections"
);

/// How long a forwarded command waits if a holder has to acquire the job first.
pub(crate) const ACQUIRING_TIMEOUT: Millis = Millis(3000);
longer!(ACQUIRING_TIMEOUT.0, COMMAND_TIMEOUT.0 + BID_TIMEOUT.0, "it must outlast the holder's last bid");

/// A node that leaves a ping unanswered for this long is sent no jobs for its workers.
pub(crate) const STOP_TRANSFERS_AFTER: Millis = Millis(1500);
/// How long a ping must be unanswered before its node loses the jobs that were transferred to it after the last ping that it answered.
pub(crate) const RECALL_AFTER: Millis = Millis(2000);
longer!(RECALL_AFTER.0, STOP_TRANSFERS_AFTER.0, "a recalled job could be sent to the same silent node again");
longer!(RECALL_AFTER.0, ROUND_TRIP, "the sender assumes that those transfers were never read");

/// How long an at-most-once job waits for the confirmation of its reservation before it is queued here again.
pub(crate) const RESERVATION_TIMEOUT: Millis = Millis(2000);
/// How long a leaving node keeps such a reservation, while it waits for the term that makes it the owner.
pub(crate) const TERM_TIMEOUT: Millis = Millis(10_000);
longer!(TERM_TIMEOUT.0, RESERVATION_TIMEOUT.0, "the sender may still issue the term");

// New jobs.

/// The lower limit of a producer's timeout. Disque 1.0-rc1 checks timeouts only this often, so its clients may rely on
/// shorter ones being extended.
pub(crate) const MIN_PRODUCER_TIMEOUT: Millis = Millis(100);
/// The time between two attempts, each of which asks one more node and repeats the unconfirmed requests.
pub(crate) const ATTEMPT_INTERVAL: Millis = Millis(50);
longer!(
    MIN_PRODUCER_TIMEOUT.0,
    ATTEMPT_INTERVAL.0,
    "every producer's timeout must leave time to ask another node"
);

/// How long a job waits for a silent node before its minimum of replicas suffices. The minimum is below the requested
/// number only if ADDJOB has no REPLICATE.
pub(crate) const REPLICA_TIMEOUT: Millis = Millis(1000);
/// A holder is overdue when it has been behind another one for this long, beyond two round trips. A slower disk can explain
/// a shorter delay.
pub(crate) const MIN_STALL: Millis = Millis(50);
longer!(REPLICA_TIMEOUT.0, MIN_STALL.0 + 2 * ROUND_TRIP, "a holder must be overdue before it is avoided");

/// The delay before repair checks a new job whose producer has not waited for all replicas.
pub(crate) const VERIFY_AFTER: Millis = Millis(3000);
longer!(limits::TIME_TO_CONFIRM.0, 2 * ROUND_TRIP, "replicas on their way would be reported as missing");

/// How long a key lookup waits for a node's answer, or for a link to it. After that, the node is assumed not to know the
/// key, and is marked as lagging so that later lookups do not wait for it.
pub(crate) const KEY_TIMEOUT: Millis = Millis(500);
longer!(KEY_TIMEOUT.0, ROUND_TRIP, "a key would be taken for free");

/// How long a request about a group waits for a silent node before the answers of the others suffice.
pub(crate) const QUORUM_TIMEOUT: Millis = Millis(500);
longer!(QUORUM_TIMEOUT.0, ROUND_TRIP, "a healthy voter would be passed over");

/// How long after a motion its ballots are valid. In a strict queue, a worker must also get the job within this time.
pub(crate) const VOTE_LIFETIME: Millis = Millis(2000);
/// How long voters remember a strict vote in which all members take part.
pub(crate) const VOTE_RETENTION: Millis = Millis(60_000);
/// How long they remember one without all members, if the job has no TTL that bounds this time.
pub(crate) const VOTE_RETENTION_WITHOUT_TTL: Millis = Millis(30 * 86_400_000);
longer!(VOTE_LIFETIME.0, QUORUM_TIMEOUT.0, "a vote that has waited for a silent node must still be usable");
longer!(VOTE_RETENTION.0, VOTE_LIFETIME.0, "voters must remember a vote for as long as it is usable");

// Ends.

/// The shortest time between two rounds of STORED, or of SETTLED.
pub(crate) const RANGE_INTERVAL: Millis = Millis(50);
/// How long the driver may keep a short STORED or SETTLED, so that it leaves with another message of its link.
pub(crate) const MAX_RANGE_DELAY: Millis = Millis(250);
/// How long an end waits for its confirmations before later ends are settled without it.
pub(crate) const STORED_TIMEOUT: Millis = Millis(600);
longer!(
    STORED_TIMEOUT.0,
    RANGE_INTERVAL.0 + MAX_RANGE_DELAY.0 + ROUND_TRIP,
    "STORED would be late, and every end be confirmed singly"
);
longer!(
    LAG_TIMEOUT.0,
    STORED_TIMEOUT.0,
    "HELLO takes that much silence after an END for a network partition"
);

/// The delay before an unconfirmed END is repeated.
pub(crate) const END_BACKOFF: ExpBackoff = ExpBackoff::new(FIRST_END_REPEAT, Millis(180_000));
const FIRST_END_REPEAT: Millis = Millis(1000);
/// The most that is added to that delay at random, so that the ENDs of many jobs are spread out.
pub(crate) const END_JITTER_MS: u64 = 500;
longer!(
    FIRST_END_REPEAT.0,
    STORED_TIMEOUT.0 + RANGE_INTERVAL.0 + MAX_RANGE_DELAY.0,
    "SETTLED must arrive before the holders repeat the END"
);

/// How long a receiver remembers the number of an end.
pub(crate) const NUMBER_RETENTION: Millis = Millis(2000);
longer!(
    NUMBER_RETENTION.0,
    FIRST_END_REPEAT.0 + END_JITTER_MS,
    "it depends on SETTLED until it repeats the END itself"
);

/// How long no node delivers a source whose hand-off has begun. After that, its owner checks whether the successor
/// exists.
pub(crate) const HAND_OFF_TIMEOUT: Millis = Millis(30_000);
longer!(
    HAND_OFF_TIMEOUT.0,
    (1 + 2 + 4) * FIRST_END_REPEAT.0,
    "the owner must resend the successor several times first"
);

/// How long the new owner of a job that was being dead-lettered or moved waits for its successor to arrive.
pub(crate) const HAND_OFF_GRACE: Millis = Millis(2000);
longer!(
    HAND_OFF_GRACE.0,
    BID_TIMEOUT.0 + ROUND_TRIP,
    "another holder must take the successor over and send it first"
);
