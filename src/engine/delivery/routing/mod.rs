//! How jobs reach workers that wait at other nodes.

pub(crate) mod matching;
pub(crate) mod transfer;
