//! The values of the features column in `table.rs`. `RC1` means that every peer understands the message.

use crate::bus::header::Features;

pub(super) const RC1: Option<Features> = None;
pub(super) const BATCH: Option<Features> = Some(Features::BATCH);
pub(super) const DISK: Option<Features> = Some(Features::BATCH.union(Features::DISK));
pub(super) const LOSSES: Option<Features> = Some(Features::BATCH.union(Features::LOSSES));
pub(super) const SKIPS: Option<Features> = Some(Features::BATCH.union(Features::SKIPS));
pub(super) const MATCHES: Option<Features> = Some(Features::BATCH.union(Features::MATCHES));
pub(super) const KEYS: Option<Features> = Some(Features::BATCH.union(Features::KEYS));
pub(super) const EXTENSIONS: Option<Features> =
    Some(Features::BATCH.union(Features::SKIPS).union(Features::EXTENSIONS));
pub(super) const OWNERSHIP: Option<Features> =
    Some(Features::BATCH.union(Features::SKIPS).union(Features::OWNERSHIP));
pub(super) const SILENCE: Option<Features> =
    Some(Features::BATCH.union(Features::SKIPS).union(Features::SILENCE));
pub(super) const BATCH_POLLS: Option<Features> =
    Some(Features::BATCH.union(Features::SKIPS).union(Features::BATCH_POLLS));
pub(super) const DEPENDENCIES: Option<Features> =
    Some(Features::BATCH.union(Features::SKIPS).union(Features::DEPENDENCIES));
