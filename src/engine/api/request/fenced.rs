//! Worker requests that carry a fencing token: ACKJOB, NACK and WORKING with TOKEN.

use super::Failure;
use crate::types::{JobId, Millis};

/// A request about one job, which may be refused if the job has been delivered to another worker since.
#[derive(Debug)]
pub struct Fenced<'a> {
    /// The job.
    pub id: JobId,
    /// The fencing token from GETJOB … WITHTOKEN.
    pub token: u64,
    /// The command.
    pub act: FencedAct<'a>,
}

impl Fenced<'_> {
    /// Whether this is an ACKJOB for a job without a group, as far as the token says. Outside groups a token is the number
    /// of a delivery, and in a group it counts microseconds.
    pub(crate) fn is_ungrouped_success(&self) -> bool {
        matches!(self.act, FencedAct::Ack { .. }) && u32::try_from(self.token).is_ok()
    }
}

/// The commands that take a token.
#[derive(Clone, Copy, Debug)]
pub enum FencedAct<'a> {
    /// ACKJOB.
    Ack {
        /// The job's result.
        result: Option<&'a [u8]>,
    },
    /// NACK.
    Nack(Failure<'a>),
    /// WORKING.
    Working {
        /// The new lease duration. `None` means the job's retry time.
        lease: Option<Millis>,
    },
}
