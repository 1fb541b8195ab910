//! Checks the option [`AddOptions::rerun`] before anything is sent, so that a test without a server finds a mistake too.

use super::{AddOptions, Error};

/// The server's limit of 1 KiB, less the prefix of the second job's key.
const KEY_BYTES_MAX: usize = 1024 - "disque-rerun:1:".len();

/// Fails if `rerun` is set, and the job's other options rule that out.
pub(super) fn check(options: &AddOptions) -> Result<(), Error> {
    if !options.has("RERUN") {
        return Ok(());
    }
    if options.value("DEDUP").ok_or(Error::Invalid("rerun needs a key"))?.len() > KEY_BYTES_MAX {
        return Err(Error::Invalid("with rerun, a key may have at most 1009 bytes"));
    }
    let conflict = options.entries().find_map(|entry| match (&entry[0][..], &entry[1..]) {
        (b"WINDOW", _) => Some("rerun cannot be combined with a window"),
        (b"PREPARED", _) => Some("rerun cannot be combined with a prepared job"),
        (b"AFTER", [_, _, ..]) => Some("rerun cannot be combined with after"),
        (b"BARRIER", _) => Some("rerun cannot be combined with a barrier"),
        (b"ASYNC", _) => Some("rerun cannot be combined with asynchronous"),
        (b"RETRY", [lease]) if lease == b"0" => Some("rerun cannot be combined with a lease of 0"),
        _ => None,
    });
    conflict.map_or(Ok(()), |why| Err(Error::Invalid(why)))
}

/// Fails if `rerun` is set, which only ADDJOB takes.
pub(super) fn refuse(options: &AddOptions) -> Result<(), Error> {
    if options.has("RERUN") {
        return Err(Error::Invalid(
            "rerun is for a single job, and not for batches, successors or schedules",
        ));
    }
    Ok(())
}
