//! Ends a job on all of its holders (docs/internals/protocol/jobs.md, "Ends").
//!
//! A job ends when it is acknowledged, cancelled, dead-lettered, moved or fanned out. The node that ends it sends END
//! to the other holders, and *collects* their confirmations. An END has a *digest* of the sender's list of holders,
//! which reveals if the lists differ. A node that must end a job which it does not hold stores a *placeholder*, and
//! sends END to all members.
//!
//! # Invariants
//!
//! - Any holder may end a job. An end is irreversible, and overrides every ownership record.
//! - An ended job's record stays, without its body, until every holder has confirmed the end. Otherwise a holder that
//!   was away would deliver the job again. Only expiry, FASTACK and DELJOB remove it earlier.
//! - Every holder of an ended job has a timer that repeats the END, so the end survives the loss of its first sender.
//! - A job's outcome, and the successor that replaces it, precede its END on the same link.
//!
//! # Reading order
//!
//! 1. `commands.rs` ends a job at this node.
//! 2. `collect.rs` sends END, and collects the confirmations one by one.
//! 3. `receive.rs` handles END and DELJOB, with the decisions in `rules.rs`.
//! 4. `numbering.rs` confirms many ends with one message, which is the usual path.
//! 5. `cancel.rs` ends jobs for CANCEL and purges, `outcome.rs` exchanges outcomes, and `responsibility.rs` selects the
//!    one holder that counts an end.

pub(crate) mod cancel;
pub(crate) mod collect;
mod commands;
pub(super) mod numbering;
pub(crate) mod outcome;
pub(super) mod receive;
pub(crate) mod responsibility;
mod rules;

use crate::bus::End;
use crate::types::EndReason;

/// The digest of holders in an END whose sender does not hold the job.
pub(in crate::engine) const NOT_A_HOLDER: u32 = 0;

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
