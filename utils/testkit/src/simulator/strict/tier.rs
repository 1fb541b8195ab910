//! Classifies violations by their symptom, and by whether they block a release.

/// What users would notice of a violation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Symptom {
    LostJob,
    /// A panic, a failed audit, or endless work.
    Panic,
    /// A job, a request or an operation makes no progress although the nodes that it needs are healthy.
    Stall,
    /// A job is delivered after all nodes should know of its end.
    ReturnAfterEnd,
    Duplicate,
    MissingReplicas,
    /// Any other broken rule, such as a wrong order, reply or limit.
    Other,
}

impl Symptom {
    /// The symptom of a [`Violation`](super::Violation) of this kind.
    pub fn of(kind: &str) -> Symptom {
        match kind {
            "job-lost"
            | "job-dropped"
            | "at-most-once-job-lost"
            | "dead-letter-dropped"
            | "expired-without-dead-letter"
            | "fan-out-incomplete"
            | "tick-has-no-job"
            | "result-lost"
            | "replay-incomplete"
            | "wait-succeeds-too-early"
            | "batch-delivered-in-part" => Symptom::LostJob,
            "panic" | "engine-invariant" | "runaway" => Symptom::Panic,
            "job-stuck"
            | "job-starves"
            | "job-returns-late"
            | "due-job-not-queued"
            | "worker-stays-idle"
            | "reachable-job-not-delivered"
            | "no-reply"
            | "schedule-adds-nothing"
            | "drain-does-not-finish"
            | "join-does-not-finish" => Symptom::Stall,
            "delivered-after-end" | "delivered-after-purge" => Symptom::ReturnAfterEnd,
            "job-doubled"
            | "key-has-two-jobs"
            | "at-most-once-job-repeated"
            | "lease-cut-short"
            | "lease-cut-short-by-operation"
            | "backoff-cut-short"
            | "too-many-deliveries" => Symptom::Duplicate,
            "replicas-lowered"
            | "replicas-not-repaired"
            | "replicas-in-one-zone"
            | "repair-blocked-by-pause"
            | "confirmed-without-replicas" => Symptom::MissingReplicas,
            _ => Symptom::Other,
        }
    }

    /// Tier 1 blocks a release. Failures of tier 2 are counted.
    pub fn tier(self) -> u8 {
        match self {
            Symptom::LostJob | Symptom::Panic | Symptom::Stall | Symptom::ReturnAfterEnd => 1,
            Symptom::Duplicate | Symptom::MissingReplicas | Symptom::Other => 2,
        }
    }

    pub fn name(self) -> &'static str {
        match self {
            Symptom::LostJob => "lost job",
            Symptom::Panic => "panic",
            Symptom::Stall => "stall",
            Symptom::ReturnAfterEnd => "return after an end",
            Symptom::Duplicate => "duplicate",
            Symptom::MissingReplicas => "missing replicas",
            Symptom::Other => "other",
        }
    }
}
