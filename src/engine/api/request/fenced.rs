//! What a worker asks for when it shows the token of its delivery.

use super::Failure;
use crate::types::{JobId, Millis};

/// A request about one job that counts only if no other worker has got the job since.
#[derive(Debug)]
pub struct Fenced<'a> {
    /// The job.
    pub id: JobId,
    /// What GETJOB … WITHTOKEN told the worker.
    pub token: u64,
    /// What the worker wants.
    pub act: FencedAct<'a>,
}

/// The commands that take a token.
#[derive(Clone, Copy, Debug)]
pub enum FencedAct<'a> {
    /// ACKJOB.
    Ack {
        /// What came out.
        result: Option<&'a [u8]>,
    },
    /// NACK.
    Nack(Failure<'a>),
    /// WORKING.
    Working {
        /// How much more time the worker needs; the job's retry time if it does not say.
        lease: Option<Millis>,
    },
}
