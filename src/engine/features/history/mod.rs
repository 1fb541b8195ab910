//! Reading and replaying retained jobs.

pub(crate) mod read;
pub(crate) mod replay;
