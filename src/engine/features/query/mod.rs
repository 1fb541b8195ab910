//! Commands that only read.

pub(crate) mod dashboard;
pub(crate) mod global;
pub(crate) mod inspect;
pub(crate) mod matcher;
pub(crate) mod pages;
pub(crate) mod scan;
pub(crate) mod status;
mod summaries;
