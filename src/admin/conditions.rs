//! A node's health conditions: the single list of its problems, which INFO, the metrics, the dashboard, `disque
//! --cluster check` and the log all show.

use crate::types::{Millis, UnixMillis};

/// A condition must be absent for this long before the log says that it has ended, so that one near its threshold does not
/// flood the log.
const LOG_END_AFTER: Millis = Millis(3000);

/// The kinds of trouble. A node has at most one condition of each kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ConditionCode {
    Removed,
    MemoryFull,
    RefusingReplicas,
    DiskFailing,
    DiskStalled,
    DiskFull,
    RewriteFailing,
    SpillFailing,
    PeerLagging,
    PeerUnstable,
    PeerFailed,
    PeerReplaced,
    UnderReplicated,
    ClockSkew,
    CertificateExpired,
    NotReady,
    NotJoined,
    AofDamaged,
    DuplicateId,
    PeerTooOld,
}

impl ConditionCode {
    pub(crate) const ALL: [ConditionCode; 20] = [
        ConditionCode::Removed,
        ConditionCode::MemoryFull,
        ConditionCode::RefusingReplicas,
        ConditionCode::DiskFailing,
        ConditionCode::DiskStalled,
        ConditionCode::DiskFull,
        ConditionCode::RewriteFailing,
        ConditionCode::SpillFailing,
        ConditionCode::PeerLagging,
        ConditionCode::PeerUnstable,
        ConditionCode::PeerFailed,
        ConditionCode::PeerReplaced,
        ConditionCode::UnderReplicated,
        ConditionCode::ClockSkew,
        ConditionCode::CertificateExpired,
        ConditionCode::NotReady,
        ConditionCode::NotJoined,
        ConditionCode::AofDamaged,
        ConditionCode::DuplicateId,
        ConditionCode::PeerTooOld,
    ];

    /// The name that operators and scripts see.
    pub(crate) const fn word(self) -> &'static str {
        match self {
            ConditionCode::Removed => "removed",
            ConditionCode::MemoryFull => "memory-full",
            ConditionCode::RefusingReplicas => "refusing-replicas",
            ConditionCode::DiskFailing => "disk-failing",
            ConditionCode::DiskStalled => "disk-stalled",
            ConditionCode::DiskFull => "disk-full",
            ConditionCode::RewriteFailing => "rewrite-failing",
            ConditionCode::SpillFailing => "spill-failing",
            ConditionCode::PeerLagging => "peer-lagging",
            ConditionCode::PeerUnstable => "peer-unstable",
            ConditionCode::PeerFailed => "peer-failed",
            ConditionCode::PeerReplaced => "peer-replaced",
            ConditionCode::UnderReplicated => "under-replicated",
            ConditionCode::ClockSkew => "clock-skew",
            ConditionCode::CertificateExpired => "certificate-expired",
            ConditionCode::NotReady => "not-ready",
            ConditionCode::NotJoined => "not-joined",
            ConditionCode::AofDamaged => "aof-damaged",
            ConditionCode::DuplicateId => "duplicate-id",
            ConditionCode::PeerTooOld => "peer-too-old",
        }
    }
}

/// Something that is wrong with a node now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Condition {
    pub(crate) code: ConditionCode,
    /// What is wrong, as a clause that follows the node's name, such as "takes no jobs, since its disk is nearly full".
    pub(crate) cause: String,
    /// What an operator can do, as a sentence without the final period.
    pub(crate) remedy: String,
    pub(crate) since: UnixMillis,
}

/// The conditions of a node, with the times at which they began.
#[derive(Debug, Default)]
pub(crate) struct Conditions {
    active: Vec<Condition>,
    /// The conditions whose end is not logged yet, each with the time of that end.
    ending: Vec<(Condition, UnixMillis)>,
}

impl Conditions {
    pub(crate) fn active(&self) -> &[Condition] {
        &self.active
    }

    /// When [`Conditions::update`] must next be called to log the end of a condition.
    pub(crate) fn next_deadline(&self) -> Option<UnixMillis> {
        self.ending.iter().map(|(_, ended)| *ended + LOG_END_AFTER).min()
    }

    /// Replaces the list by what was `found` now, and logs each start and end. A condition that goes on keeps its start time.
    pub(crate) fn update(&mut self, mut found: Vec<Condition>, now: UnixMillis) {
        // Treats all active conditions as ending now. The loop takes back those that are still found, and
        // those that return before their end was logged.
        self.ending.extend(self.active.drain(..).map(|condition| (condition, now)));
        for condition in &mut found {
            match self.ending.iter().position(|(earlier, _)| earlier.code == condition.code) {
                Some(at) => condition.since = self.ending.remove(at).0.since,
                None => {
                    let Condition { code, cause, remedy, .. } = condition;
                    tracing::warn!(code = %code.word(), "condition started: this node {cause}. {remedy}");
                }
            }
        }
        self.active = found;
        for (condition, ended) in self.ending.extract_if(.., |(_, ended)| now.since(*ended) >= LOG_END_AFTER)
        {
            tracing::info!(code = %condition.code.word(), seconds = ended.since(condition.since).0 / 1000, "condition ended");
        }
    }
}

/// The health statistics that INFO and the metrics report.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct HealthFacts<'a> {
    pub(crate) conditions: &'a [Condition],
    /// The jobs of this node that have too few replicas.
    pub(crate) under_replicated_jobs: u64,
    /// Whether `under_replicated_jobs` may be too low, because a node has just come or gone.
    pub(crate) is_counting_replicas: bool,
    /// The retryable jobs of this node that have a single replica.
    pub(crate) unreplicated_jobs: u64,
    /// Whether this node has started without its jobs, and they are not known to be safe yet.
    pub(crate) is_bootstrapping: bool,
    /// The members that may hold the last replica of a job.
    pub(crate) unverified_nodes: u32,
    /// The `cluster-zone` of this node.
    pub(crate) zone: &'a str,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_condition_keeps_its_start_time_across_a_short_gap_only() {
        let mut conditions = Conditions::default();
        let mut since_after = |is_found: bool, now| {
            let (code, now) = (ConditionCode::DiskFull, UnixMillis(now));
            let found = Condition { code, cause: String::new(), remedy: String::new(), since: now };
            conditions.update(Vec::from_iter(is_found.then_some(found)), now);
            conditions.active().first().map(|condition| condition.since.0)
        };
        assert_eq!(since_after(true, 1000), Some(1000));
        assert_eq!(since_after(false, 2000), None);
        assert_eq!(since_after(true, 4999), Some(1000));
        assert_eq!(since_after(false, 5000), None);
        assert_eq!(since_after(false, 8000), None);
        assert_eq!(since_after(true, 8001), Some(8001));
    }
}
