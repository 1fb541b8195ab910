//! Detects an ADDJOB whose BARRIER option was parsed as the name of an attribute by mistake.
//!
//! In `GROUP g ATTR a 1 BARRIER TTL 60`, the list of attributes takes `BARRIER TTL` as a name and a value.
//! `extras` are the job's parsed optional fields, and `first` is the index of the first option.

use super::error::CommandError;
use super::job::job_option_arity;
use crate::types::{Args, Extras, extras};

/// Refuses a grouped job whose BARRIER was read as the name of an attribute, with the next option as its value.
///
/// Inside a list of attributes, `barrier` is a name, because programs used it before the option existed. The
/// attribute is taken as intended if its value is not an option name, if ATTR comes right before it, or if it
/// is not written in the same case as ATTR.
pub(super) fn check_barrier(args: &Args<'_>, first: usize, extras: &Extras<'_>) -> Result<(), CommandError> {
    let Some(attributes) = extras.get(extras::GROUP).and_then(|_| extras.get(extras::ATTRIBUTES)) else {
        return Ok(());
    };
    let has_word = |word: &[u8]| args.iter().skip(first).any(|other| other == word);
    let follows = |one: &[u8], next: &[u8]| {
        (first + 1..args.len()).any(|at| args.at(at - 1) == one && args.at(at) == next)
    };
    let is_misread = |(name, value): (&[u8], &[u8])| {
        let token: &[u8] = match name {
            b"BARRIER" => b"ATTR",
            b"barrier" => b"attr",
            _ => return false,
        };
        job_option_arity(value).is_some() && has_word(token) && !follows(token, name)
    };
    if extras::Pairs::new(attributes).any(is_misread) {
        Err(CommandError::BarrierAmongAttributes)
    } else {
        Ok(())
    }
}
