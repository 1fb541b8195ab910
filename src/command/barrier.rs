//! Detects an ADDJOB whose BARRIER option was parsed as the name of an attribute by mistake.
//!
//! BARRIER makes a job wait until all earlier jobs of its group have ended. In `GROUP g ATTR a 1 BARRIER TTL 60`, the
//! list of attributes takes `BARRIER TTL` as a name and a value, and the job would not wait.

use super::error::CommandError;
use super::job::job_option_arity;
use crate::types::{Args, Extras, extras};

/// Refuses a grouped job whose BARRIER was read as the name of an attribute, with the next option as its value.
///
/// `extras` are the job's parsed optional fields, and `first` is the index of the first option in `args`.
///
/// Programs used `barrier` as an attribute name before the option existed, and must keep working. So the job is
/// refused only if all of these signs of a misplaced option are present:
///
/// - The attribute's value is the name of an option.
/// - BARRIER is written like a keyword of this command: in the same case as ATTR.
/// - ATTR does not come right before it, which would mark it as a name.
pub(super) fn check_barrier(args: &Args<'_>, first: usize, extras: &Extras<'_>) -> Result<(), CommandError> {
    let Some(attributes) = extras.get(extras::GROUP).and_then(|_| extras.get(extras::ATTRIBUTES)) else {
        return Ok(());
    };
    let has_word = |word: &[u8]| args.iter().skip(first).any(|other| other == word);
    let follows = |one: &[u8], next: &[u8]| {
        (first + 1..args.len()).any(|at| args.at(at - 1) == one && args.at(at) == next)
    };
    let is_misread = |(name, value): (&[u8], &[u8])| {
        // The keyword ATTR, in the same case as `name`.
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
