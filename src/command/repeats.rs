//! Parses and checks the options of ADDJOB that say what a repeated add means: ONCE, RERUN and MAXWAIT.

use super::error::CommandError;
use crate::engine::{Repeat, Unique};
use crate::types::Extras;
use crate::types::extras::{AFTER, BARRIER, GROUP, MAX_GROUP, MAX_KEY, PREPARED};
use crate::types::limits::{ONCE_KEY_PREFIX, ONCE_WINDOW, SECOND_RUN_KEY_PREFIX};

const MAX_TOKEN: usize = 128;

const TOKEN_LENGTH: CommandError = CommandError::Form("ERR ONCE takes a random token of 1 to 128 bytes");
const ONCE_CONFLICT: CommandError = CommandError::Form(
    "ERR ONCE cannot be combined with DEDUP, REPLACE, RERUN or PREPARED; a job with DEDUP and WINDOW can be resent as it is",
);
const RERUN_CONFLICT: CommandError = CommandError::Form(
    "ERR RERUN needs DEDUP, and cannot be combined with WINDOW, PREPARED, AFTER or BARRIER",
);
const RERUN_KEY_LENGTH: CommandError = CommandError::Form("ERR With RERUN, a key has at most 1009 bytes");
pub(super) const ONLY_IN_ADDJOB: CommandError =
    CommandError::Form("ERR Only ADDJOB takes ONCE, RERUN and MAXWAIT");
pub(super) const MAX_WAIT_FORM: CommandError = CommandError::Form(
    "ERR MAXWAIT takes a duration, needs DEDUP and REPLACE, and cannot be combined with PREPARED",
);
pub(super) const IN_SUCCESSOR: CommandError =
    CommandError::Form("ERR THEN takes neither ONCE nor RERUN; repeating it adds no second job");

const _: () = assert!(MAX_KEY - SECOND_RUN_KEY_PREFIX.len() == 1009 && MAX_GROUP >= 1009);

/// The values of ONCE and RERUN, and whether there is MAXWAIT.
#[derive(Debug)]
pub(super) struct RepeatOptions {
    pub(super) once: Option<Box<[u8]>>,
    pub(super) reruns: bool,
    pub(super) has_max_wait: bool,
}

impl RepeatOptions {
    pub(super) const NONE: RepeatOptions = RepeatOptions { once: None, reruns: false, has_max_wait: false };

    #[inline(always)]
    pub(super) fn exist(&self) -> bool {
        self.once.is_some() || self.reruns || self.has_max_wait
    }

    pub(super) fn set_token(&mut self, token: &[u8]) -> Result<(), CommandError> {
        self.once = Some([ONCE_KEY_PREFIX, token].concat().into());
        if (1..=MAX_TOKEN).contains(&token.len()) { Ok(()) } else { Err(TOKEN_LENGTH) }
    }

    /// Gives a job the key and the group that these options imply.
    pub(super) fn apply(
        &mut self,
        unique: &mut Unique,
        extras: &mut Extras<'static>,
    ) -> Result<(), CommandError> {
        if self.has_max_wait && (!unique.replace || extras.get(PREPARED).is_some()) {
            return Err(MAX_WAIT_FORM);
        }
        if let Some(key) = self.once.take() {
            if !unique.key.is_empty() || unique.replace || self.reruns || extras.get(PREPARED).is_some() {
                return Err(ONCE_CONFLICT);
            }
            (unique.key, unique.window, unique.repeat) =
                (key, unique.window.or(Some(ONCE_WINDOW)), Some(Repeat::Once));
            return Ok(());
        }
        if !self.reruns {
            return Ok(());
        }
        let waits = [PREPARED, AFTER, BARRIER].into_iter().any(|tag| extras.get(tag).is_some());
        if unique.key.is_empty() || unique.window.is_some() || waits {
            return Err(RERUN_CONFLICT);
        }
        if unique.key.len() + SECOND_RUN_KEY_PREFIX.len() > MAX_KEY {
            return Err(RERUN_KEY_LENGTH);
        }
        if extras.get(GROUP).is_none() {
            extras.set(GROUP, &unique.key);
        }
        unique.repeat = Some(Repeat::Rerun);
        Ok(())
    }
}
