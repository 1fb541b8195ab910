//! Worker requests that carry a fencing token: ACKJOB, NACK and WORKING with TOKEN.

use super::Failure;
use crate::types::{JobId, Millis};

/// A request about one job that takes effect only if the job has not been delivered to another worker since.
#[derive(Debug)]
pub struct Fenced<'a> {
    /// The job.
    pub id: JobId,
    /// The fencing token from GETJOB … WITHTOKEN.
    pub token: u64,
    /// The command.
    pub act: FencedAct<'a>,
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
