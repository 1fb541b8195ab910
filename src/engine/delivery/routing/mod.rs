//! How jobs reach workers that wait at other nodes.

pub(super) mod legacy;
pub(crate) mod matching;
mod pulling;
pub(crate) mod transfer;
