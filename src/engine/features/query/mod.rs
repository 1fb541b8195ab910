//! Commands that only read.

pub(crate) mod dashboard;
mod envelopes;
pub(crate) mod global;
pub(crate) mod inspect;
pub(crate) mod matcher;
pub(crate) mod pages;
pub(crate) mod scan;
pub(crate) mod status;
mod summaries;
mod written;
