//! Ending jobs everywhere (docs/internals/protocol/jobs.md, "Ends"). Any holder may end a job, and an end beats every ownership
//! record.
//!
//! An ended job is kept, without its body, until every node that may hold a replica has confirmed the end; else a holder that was
//! away would deliver the job again. This file has the commands, `receive.rs` takes in ENDs, `collect.rs` gathers confirmations one
//! by one, and `numbering.rs` many at a time.

pub(crate) mod collect;
mod commands;
pub(super) mod numbering;
pub(super) mod receive;
mod rules;

use crate::bus::internal::End;
use crate::types::EndReason;

/// The digest of holders in an END whose sender does not hold the job.
pub(super) const NOT_A_HOLDER: u32 = 0;

/// Returns the END of a sender that does not hold the job. Other senders override its fields.
#[inline(always)]
pub(super) fn bare_end(reason: Option<EndReason>) -> End {
    End {
        reason,
        digest: NOT_A_HOLDER,
        number: None,
        has_successor: false,
        is_uncounted: false,
        age: 0,
        sent_at: None,
    }
}
