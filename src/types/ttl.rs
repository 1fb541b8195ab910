//! How a job without a time to live (TTL) is represented.
//!
//! Such a job gets the longest TTL that files and RC1 peers can store, 68 years. Replicas and derived jobs inherit
//! what is left of it, so any time above half of that counts as none.

use super::value::{Value, ValueError, one};
use super::{JobId, Millis, Span32};

/// The TTL of a job for which neither its producer nor a policy names one.
pub(crate) const NO_TTL: Millis = Span32::MAX;

/// The TTL that the ID of such a job encodes, about 45 days. It is just below the maximum, which marks derived IDs, so
/// that plain jobs skip the work that those need.
pub(crate) const NO_TTL_IN_ID: Millis = Millis(0xfffc * 60_000);

/// Whether a job with this much time left has no TTL.
#[inline(always)]
pub(crate) const fn is_unlimited(left: Millis) -> bool {
    left.0 > NO_TTL.0 / 2
}

impl JobId {
    /// Returns an upper bound on the TTL that the job was added with, or `None` if that is too long for an ID.
    pub(crate) fn longest_ttl(&self) -> Option<Millis> {
        // The minutes are rounded down, and their lowest bit is the at-least-once flag.
        let ttl = Millis::from_secs(60 * (u64::from(self.ttl_minutes() | 1) + 1));
        (ttl <= NO_TTL_IN_ID).then_some(ttl)
    }
}

/// The value of the policy fields `ttl` and `dead-ttl`: a duration above zero, or `none`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Ttl(Span32);

impl Ttl {
    pub(crate) const NONE: Ttl = Ttl(Span32::new(NO_TTL));

    #[inline(always)]
    pub(crate) const fn millis(self) -> Millis {
        self.0.millis()
    }
}

impl Value for Ttl {
    fn parse(words: &[&[u8]]) -> Result<Self, ValueError> {
        if one(words, "a duration, or none")?.eq_ignore_ascii_case(b"none") {
            return Ok(Ttl::NONE);
        }
        match Span32::parse(words)? {
            Span32::ZERO => Err(ValueError::Expected("a duration above zero, or none")),
            span => Ok(Ttl(span)),
        }
    }

    fn show(&self) -> Vec<u8> {
        if *self == Ttl::NONE { b"none".to_vec() } else { self.0.show() }
    }
}
