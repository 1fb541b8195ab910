//! Decides which texts of a job a search examines: those that a user wrote. What the server, the packages or their
//! frameworks add is random or the same for all jobs, and must not get a job deleted.
//!
//! | Part | Left out |
//! | --- | --- |
//! | key | the keys of resends, successors, replays, schedules and stored results; the prefix of a rerun |
//! | attributes | [`GENERATED_ATTRIBUTES`]; the two that a schedule sets, except for its name |
//! | body and result | the markers of the packages (`docs/internals/workers.md`); the fields of frameworks (`envelopes.rs`) |
//!
//! The form `name=value` finds any attribute, since it cannot match by chance (`matcher.rs`).

use memchr::{memchr, memmem, memrchr};

use super::envelopes;
use crate::engine::api::schedule::TASK_SCHEDULE_PREFIX;
use crate::engine::store::derived::{
    CELERY_RESULT_KEY_PREFIX, CHECKED_JOB, RESEND_KEY_PREFIX, key_of, predecessor_of,
};
use crate::engine::store::retained::{REPLAY_ELSEWHERE_KEY_PREFIX, REPLAY_KEY_PREFIX};
use crate::types::extras::{ATTRIBUTES, LAST_ERROR, Pairs};
use crate::types::{Extras, JobId, callback};

/// The attributes that the packages, their tracing and the server set.
const GENERATED_ATTRIBUTES: [&[u8]; 9] = [
    b"disque-options",
    b"disque-after",
    b"disque-commit",
    b"disque-checks",
    b"earlier-attempts",
    b"next-attempt",
    b"traceparent",
    b"tracestate",
    CHECKED_JOB,
];
/// A number, a colon and the user's key follow.
const RERUN_KEY_PREFIX: &[u8] = b"disque-rerun:";
const BARRIER: &[u8] = br#"{"$barrier":true}"#;
/// Begins the list of an object's unset fields.
const UNSET_FIELDS: &[u8] = br#""$disque.unset":["#;
/// The reason follows why a result could not be stored.
const NO_RESULT: &[u8] = b"$disque.no-result ";

/// The text of a search.
#[derive(Clone, Copy)]
pub(super) struct Sought<'a> {
    pub(super) text: &'a [u8],
    /// Returns whether some bytes contain the text.
    pub(super) is_in: &'a dyn Fn(&[u8]) -> bool,
}

impl Sought<'_> {
    /// Searches a job's key, attributes and last error. Earlier errors do not count.
    pub(super) fn is_in_extras(self, extras: &Extras<'_>) -> bool {
        let attributes = extras.get(ATTRIBUTES).unwrap_or_default();
        let is_chosen = |key: &&[u8]| predecessor_of(extras).is_none() && !is_key_of_tick(key, attributes);
        self.is_in_attributes(attributes)
            || key_of(extras).filter(is_chosen).is_some_and(|key| self.is_in_key(key))
            || extras.get(LAST_ERROR).is_some_and(self.is_in)
    }

    pub(super) fn is_in_attributes(self, attributes: &[u8]) -> bool {
        Pairs::new(attributes).any(|(name, value)| match name {
            b"schedule" | b"due" if tick_of(attributes).is_some() => {
                name == b"schedule" && (self.is_in)(value.strip_prefix(TASK_SCHEDULE_PREFIX).unwrap_or(value))
            }
            _ => !GENERATED_ATTRIBUTES.contains(&name) && ((self.is_in)(name) || (self.is_in)(value)),
        })
    }

    /// Searches a body, its start or a result.
    pub(super) fn is_in_body(self, body: &[u8]) -> bool {
        if body.starts_with(callback::START) {
            // The dashboard finds callbacks by their start.
            return self.text == callback::START
                || callback::data_of(body).is_some_and(|data| self.is_in_data(data));
        }
        body != BARRIER && self.is_in_data(body.strip_prefix(NO_RESULT).unwrap_or(body))
    }

    fn is_in_data(self, data: &[u8]) -> bool {
        // Most jobs do not contain the text at all, and are not taken apart.
        (self.is_in)(data)
            && envelopes::search(data, self).unwrap_or_else(|| self.is_beside_unset_fields(data))
    }

    fn is_beside_unset_fields(self, mut rest: &[u8]) -> bool {
        while let Some(at) = memmem::find(rest, UNSET_FIELDS) {
            if (self.is_in)(&rest[..at]) {
                return true;
            }
            rest = memchr(b']', &rest[at..]).map_or(&[], |end| &rest[at + end + 1..]);
        }
        (self.is_in)(rest)
    }

    fn is_in_key(self, key: &[u8]) -> bool {
        if let Some(random) = key.strip_prefix(RESEND_KEY_PREFIX) {
            // Django's backend appends the task and its arguments, which a completion record may have nowhere else.
            after_colon(random).is_some_and(|label| envelopes::search_django(label, self))
        } else if let Some(numbered) = key.strip_prefix(RERUN_KEY_PREFIX) {
            after_colon(numbered).is_some_and(self.is_in)
        } else if let Some(name) = replay_of(key) {
            // A replay without a name is named after its time.
            !name.iter().all(u8::is_ascii_digit) && (self.is_in)(name)
        } else if let Some(task_id) = key.strip_prefix(CELERY_RESULT_KEY_PREFIX) {
            self.text == task_id || self.text == key
        } else {
            // Django stores a result under the ID of its job.
            (self.is_in)(key) && JobId::parse(key).is_err()
        }
    }
}

fn after_colon(text: &[u8]) -> Option<&[u8]> {
    Some(&text[memchr(b':', text)? + 1..])
}

/// Returns the name of the replay that has made a key, if one has.
fn replay_of(key: &[u8]) -> Option<&[u8]> {
    let rest = key.strip_prefix(REPLAY_KEY_PREFIX).or(key.strip_prefix(REPLAY_ELSEWHERE_KEY_PREFIX))?;
    let at = memrchr(b' ', rest)?;
    JobId::parse(&rest[at + 1..]).is_ok().then(|| &rest[..at])
}

/// Returns the name of the schedule and the time, if a schedule has added the job with these attributes.
fn tick_of(attributes: &[u8]) -> Option<[&[u8]; 2]> {
    let value_of = |name: &[u8]| Some(Pairs::new(attributes).find(|pair| pair.0 == name)?.1);
    Some([value_of(b"schedule")?, value_of(b"due").filter(|due| is_time(due))?])
}

fn is_key_of_tick(key: &[u8], attributes: &[u8]) -> bool {
    tick_of(attributes).is_some_and(|tick| tick.join(&b' ') == key)
}

/// Whether a text has the form in which a schedule writes a time, as in `2027-01-05T09:00:00+01:00`.
fn is_time(text: &[u8]) -> bool {
    const FORM: &[u8] = b"0000-00-00T00:00:00+00:00";
    let fits = |(byte, form): (&u8, &u8)| match form {
        b'0' => byte.is_ascii_digit(),
        b'+' => matches!(byte, b'+' | b'-'),
        _ => byte == form,
    };
    text.len() == FORM.len() && text.iter().zip(FORM).all(fits)
}
