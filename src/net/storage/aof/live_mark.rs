//! The mark that tells the files to which the last run logged from leftovers.
//!
//! BGREWRITEAOF, `aof-enqueue-jobs-once`, Disque 1.0-rc1 and a run with `appendonly no` all leave files whose jobs may have
//! finished since. The AOF is on by default, so loading those would run such jobs again. Whoever names `appendonly yes`
//! asks for the files as they are.

use std::io;

use super::{AofError, lock, place, unloaded};
use crate::aof::{FileLayer as _, Names};
use crate::config::Configuration;
use crate::disk::OsFiles;
use crate::types::UnixMillis;

/// Sets leftovers aside unless `appendonly` is named, and then makes the mark say whether this run logs.
pub(in crate::net::storage) fn prepare_start(
    config: &Configuration,
    is_named: bool,
    now: UnixMillis,
) -> Result<(), AofError> {
    let (mut files, names) = place(config)?;
    if is_set(&files, &names) == config.appendonly {
        return Ok(());
    }
    let lock = lock(&files, &names);
    if is_named {
        // Without the lock, the mark is that of another process in this directory.
        lock.iter().for_each(|_| set_or_log(&mut files, &names, config.appendonly));
        return Ok(());
    }
    let _lock = lock?;
    if !config.aof_enqueue_jobs_once && !unloaded::files_with_records(&mut files, &names)?.is_empty() {
        unloaded::set_aside(&mut files, &names, |_| false, now)?;
    }
    set(&mut files, &names, true).map_err(AofError::Io)
}

/// Sets or clears the mark. A failure is only logged, because a node must start on a full disk, and a broken disk is a
/// reason to turn the AOF off.
pub(super) fn set_or_log(files: &mut OsFiles, names: &Names, is_live: bool) {
    if let Err(error) = set(files, names, is_live) {
        tracing::error!(%error, file = names.live_mark(), "cannot update the mark of the append-only file");
    }
}

fn is_set(files: &OsFiles, names: &Names) -> bool {
    files.path(&names.live_mark()).exists()
}

fn set(files: &mut OsFiles, names: &Names, is_live: bool) -> io::Result<()> {
    match (is_set(files, names), is_live) {
        (false, true) => _ = files.create(&names.live_mark())?,
        (true, false) => files.remove(&names.live_mark())?,
        _ => return Ok(()),
    }
    files.sync_dir()
}
