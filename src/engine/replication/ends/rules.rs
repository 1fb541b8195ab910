//! The decisions of a node that receives the end of a job, as pure functions. `receive.rs` applies them.
//!
//! Each holder confirms an END with GOTACK, and the node that collects these confirmations removes the job when it has all.

use crate::engine::store::Phase;
use crate::types::EndReason;

/// What a node that has a record of a job knows when the job's END arrives.
#[derive(Clone, Copy, Debug)]
pub(super) struct IncomingEnd {
    /// The phase of this node's record.
    pub(super) phase: Phase,
    /// Whether that record is only a placeholder.
    pub(super) is_placeholder: bool,
    pub(super) sender_is_holder: bool,
}

/// What a node does with its record of a job when the job's END arrives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OnEnd {
    /// It ends its replica.
    End,
    /// It is still adding the job. It answers the producer, and then ends its replica.
    AnswerProducerFirst,
    /// It has ended the job already, and checks which of the two reasons to report.
    CompareReasons,
    /// It drops its placeholder, because the sender knows the holders and collects their confirmations.
    DropPlaceholder,
}

/// Decides what an END does to this node's record of the job.
#[inline(always)]
pub(super) fn on_end(end: IncomingEnd) -> OnEnd {
    match end.phase {
        Phase::Ended if end.is_placeholder && end.sender_is_holder => OnEnd::DropPlaceholder,
        Phase::Ended => OnEnd::CompareReasons,
        Phase::Replicating => OnEnd::AnswerProducerFirst,
        _ => OnEnd::End,
    }
}

/// What a node knows when it confirms an END singly, and not as part of a range.
#[derive(Clone, Copy, Debug)]
pub(super) struct StoredEnd {
    pub(super) sender_is_holder: bool,
    /// Whether the sender is a holder whose list of holders differs from this node's.
    pub(super) holders_differ: bool,
    /// Whether the sender is known to understand HOLDERS. On a new link it is not yet.
    pub(super) can_send_holders: bool,
    /// Whether this node's record is only a placeholder.
    pub(super) is_placeholder: bool,
}

/// How a node confirms an END singly.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Confirmation {
    /// It sends GOTACK.
    Plain,
    /// It sends HOLDERS and then GOTACK, so that the sender misses no holder.
    WithHolders,
    /// It sends GOTACK and collects the confirmations itself, because the sender does not know the holders.
    AndCollect,
    /// It sends nothing, so the sender repeats the END.
    Withheld,
}

/// Decides how to confirm an END singly.
#[inline]
pub(super) fn confirmation(end: StoredEnd) -> Confirmation {
    match end {
        StoredEnd { holders_differ: true, can_send_holders: true, .. } => Confirmation::WithHolders,
        StoredEnd { holders_differ: true, .. } => Confirmation::Withheld,
        StoredEnd { sender_is_holder: false, is_placeholder: false, .. } => Confirmation::AndCollect,
        _ => Confirmation::Plain,
    }
}

/// How a second end of a job relates to the end that this node already knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SecondEnd {
    /// Another holder has ended the job without knowing of the first end.
    Concurrent,
    /// A client's command has ended the job again.
    Later,
}

/// Of two concurrent ends, all nodes report the reason that comes first here. Between reasons that are not listed, each
/// node keeps its own.
const REASON_PRECEDENCE: [EndReason; 5] = [
    EndReason::Distributed,
    EndReason::Moved,
    EndReason::Acknowledged,
    EndReason::Dead,
    EndReason::Cancelled,
];

/// Whether the reason `new` of a second end replaces the `known` one. A later end does so only if a worker has completed
/// a job that was dead-lettered meanwhile.
pub(super) fn replaces_reason(known: EndReason, new: EndReason, second: SecondEnd) -> bool {
    let rank =
        |why| REASON_PRECEDENCE.iter().position(|ranked| *ranked == why).unwrap_or(REASON_PRECEDENCE.len());
    match second {
        SecondEnd::Concurrent => rank(new) < rank(known),
        SecondEnd::Later => known == EndReason::Dead && new == EndReason::Acknowledged,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_holders_end_removes_a_placeholder() {
        let end = IncomingEnd { phase: Phase::Ended, is_placeholder: false, sender_is_holder: true };
        for (end, expected) in [
            (end, OnEnd::CompareReasons),
            (IncomingEnd { is_placeholder: true, ..end }, OnEnd::DropPlaceholder),
            (IncomingEnd { is_placeholder: true, sender_is_holder: false, ..end }, OnEnd::CompareReasons),
            (IncomingEnd { phase: Phase::Replicating, ..end }, OnEnd::AnswerProducerFirst),
            (IncomingEnd { phase: Phase::Leased, ..end }, OnEnd::End),
        ] {
            assert_eq!(on_end(end), expected, "{end:?}");
        }
    }

    #[test]
    fn an_end_is_not_confirmed_before_its_sender_can_know_all_holders() {
        let end = StoredEnd {
            sender_is_holder: true,
            holders_differ: false,
            can_send_holders: true,
            is_placeholder: false,
        };
        for (end, expected) in [
            (end, Confirmation::Plain),
            (StoredEnd { holders_differ: true, ..end }, Confirmation::WithHolders),
            (StoredEnd { holders_differ: true, can_send_holders: false, ..end }, Confirmation::Withheld),
            (StoredEnd { sender_is_holder: false, ..end }, Confirmation::AndCollect),
            (StoredEnd { sender_is_holder: false, is_placeholder: true, ..end }, Confirmation::Plain),
        ] {
            assert_eq!(confirmation(end), expected, "{end:?}");
        }
    }

    #[test]
    fn concurrent_ends_are_ranked_and_a_later_one_only_undoes_a_dead_letter() {
        use EndReason::{Acknowledged, Cancelled, Dead, Dropped, Expired, Moved};
        for (known, new, second, expected) in [
            (Acknowledged, Moved, SecondEnd::Concurrent, true),
            (Moved, Acknowledged, SecondEnd::Concurrent, false),
            (Expired, Cancelled, SecondEnd::Concurrent, true),
            (Expired, Dropped, SecondEnd::Concurrent, false),
            (Dead, Acknowledged, SecondEnd::Later, true),
            (Cancelled, Acknowledged, SecondEnd::Later, false),
        ] {
            assert_eq!(replaces_reason(known, new, second), expected, "{known:?}, then {new:?}");
        }
    }
}
