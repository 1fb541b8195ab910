//! Protects the AOF files of an earlier run that this process has not loaded. It warns about them at startup, and
//! renames them instead of overwriting them.
//!
//! `names.rc1()` is the plain `appendfilename`, which was the only file in Disque 1.0 RC1. The names of all
//! other files derive from it.

use std::path::PathBuf;

use super::{AofError, place};
use crate::aof::{FileLayer as _, HEADER_LEN, Names};
use crate::config::Configuration;
use crate::disk::{OsFiles, set_aside};
use crate::engine::Engine;
use crate::net::storage::Storage;
use crate::types::UnixMillis;

/// The AOF files that contain records, with their sizes. Two lists are equal if the files were not changed in between.
pub(super) type Records = Vec<(PathBuf, u64)>;

/// Lists the files with records that a directory has under the configured name.
pub(super) fn files_with_records(files: &mut OsFiles, names: &Names) -> Result<Records, AofError> {
    let mut found = Vec::new();
    let all = names.all(&files.list().map_err(AofError::Io)?);
    for name in all.into_iter().filter(|name| names.segment_number(name).is_none()) {
        let file = files.open(&name).map_err(AofError::Io)?;
        let size = files.size(&file).map_err(AofError::Io)?;
        // A file of Disque 1.0 RC1 has no header. A log in our format that has only its header counts as absent.
        let empty_size = if name == names.rc1() { 0 } else { HEADER_LEN as u64 };
        if size > empty_size {
            found.push((files.path(&name), size));
        }
    }
    Ok(found)
}

/// Warns if the directory has jobs of an earlier run that are not loaded. Errors are ignored here, because they are
/// reported when the AOF is turned on.
pub(super) fn warn_of_unloaded(config: &Configuration) {
    let Ok((mut files, names)) = place(config) else { return };
    let bytes: u64 =
        files_with_records(&mut files, &names).unwrap_or_default().iter().map(|(_, size)| size).sum();
    if bytes > 0 && !config.appendonly {
        tracing::warn!(
            "the append-only file {} of an earlier run has {bytes} bytes, and its jobs are NOT loaded, since appendonly is \
             no; to have them back, start again with appendonly yes",
            names.rc1()
        );
    }
    let another = files.list().ok().and_then(|listed| names.another(&listed));
    if let Some(another) = another.filter(|_| bytes == 0) {
        tracing::warn!(
            "the directory has an append-only file {}, which is NOT loaded, since appendfilename is {}",
            another.rc1(),
            names.rc1()
        );
    }
}

impl Storage {
    /// Records the current state of the files, whose entire contents this process knows.
    pub(super) fn note_known_files(&mut self, engine: &Engine, config: &Configuration) {
        let found = self
            .aof_location(engine, config)
            .and_then(|(mut files, names)| files_with_records(&mut files, &names));
        self.aof.known = found.unwrap_or_default();
    }

    /// Renames the AOF files that this process has not loaded. Call this before writing a new AOF with the jobs of this
    /// process.
    pub(super) fn set_unknown_files_aside(
        &mut self,
        engine: &Engine,
        config: &Configuration,
        now: UnixMillis,
    ) -> Result<(), AofError> {
        let (mut files, names) = self.aof_location(engine, config)?;
        let found = files_with_records(&mut files, &names)?;
        if found.is_empty() || found == self.aof.known {
            return Ok(());
        }
        // The segments with spilled bodies that this process uses must keep their names.
        let is_ours =
            |name: &str| names.segment_number(name).is_some_and(|number| engine.segments().contains(number));
        set_aside(&mut files, &names, is_ours, now).map_err(AofError::Io)
    }
}
