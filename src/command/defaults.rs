//! Parses the options of ADDJOB that a queue's policy also has, and `DEFAULT option value`, which gives way to that policy.

use super::arguments;
use super::error::CommandError;
use crate::engine::PolicyField;
use crate::types::extras::{DEFAULT_BACKOFF, DEFAULT_KEEP, DEFAULT_MAX_DELIVERIES, DEFAULT_RETRY, Tag};
use crate::types::value::{Value as _, ValueError};
use crate::types::{Args, Extras, Millis};

/// Parses a value, and stores it under the tag.
type Store = fn(&mut Extras<'static>, Tag, &[u8]) -> Result<(), CommandError>;

/// The options that may follow DEFAULT.
const OPTIONS: [(&[u8], Tag, Store); 4] = [
    (b"RETRY", DEFAULT_RETRY, set_default_retry),
    (b"KEEP", DEFAULT_KEEP, set_keep),
    (b"MAXDELIVERIES", DEFAULT_MAX_DELIVERIES, set_max_deliveries),
    (b"BACKOFF", DEFAULT_BACKOFF, set_backoff),
];

/// Whether `word` may follow DEFAULT.
pub(super) fn has_default(word: &[u8]) -> bool {
    OPTIONS.iter().any(|(token, ..)| token.eq_ignore_ascii_case(word))
}

/// Whether `DEFAULT option` begins at this argument.
pub(super) fn begins_default(args: &Args<'_>, at: usize) -> bool {
    args.at(at).eq_ignore_ascii_case(b"DEFAULT") && args.get(at + 1).is_some_and(has_default)
}

pub(super) fn set_default(
    extras: &mut Extras<'static>,
    option: &[u8],
    value: &[u8],
) -> Result<(), CommandError> {
    let (_, tag, store) = OPTIONS
        .iter()
        .find(|(token, ..)| token.eq_ignore_ascii_case(option))
        .ok_or(CommandError::DefaultForm)?;
    let earlier = extras.get(*tag).map(<[u8]>::to_vec);
    store(extras, *tag, value)?;
    match earlier.is_some_and(|earlier| extras.get(*tag) != Some(&earlier)) {
        true => Err(CommandError::RepeatedOption([b"DEFAULT ", option].concat())),
        false => Ok(()),
    }
}

/// A default never weakens the delivery guarantee, so 0 is refused.
fn set_default_retry(extras: &mut Extras<'static>, tag: Tag, value: &[u8]) -> Result<(), CommandError> {
    let retry = arguments::duration(value, CommandError::RetryNotADuration)?;
    extras.set(tag, &retry.0.to_le_bytes());
    if retry > Millis(0) { Ok(()) } else { Err(CommandError::DefaultForm) }
}

pub(super) fn set_keep(extras: &mut Extras<'static>, tag: Tag, value: &[u8]) -> Result<(), CommandError> {
    extras.set(tag, &arguments::duration(value, CommandError::KeepNotADuration)?.0.to_le_bytes());
    Ok(())
}

pub(super) fn set_max_deliveries(
    extras: &mut Extras<'static>,
    tag: Tag,
    value: &[u8],
) -> Result<(), CommandError> {
    let count =
        u32::parse(&[value]).map_err(|error| policy_error(PolicyField::MaxDeliveries, value, error))?;
    extras.set(tag, &i64::from(count).to_le_bytes());
    Ok(())
}

/// Stores the range as QCONF GET shows it.
pub(super) fn set_backoff(extras: &mut Extras<'static>, tag: Tag, value: &[u8]) -> Result<(), CommandError> {
    let field = PolicyField::Backoff;
    extras.set(tag, &field.parse(value).map_err(|error| policy_error(field, value, error))?);
    Ok(())
}

fn policy_error(field: PolicyField, value: &[u8], error: ValueError) -> CommandError {
    CommandError::PolicyValue { field: field.name(), error, value: value.to_vec() }
}
