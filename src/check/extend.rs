//! `disque-check-aof --restore --extend-ttl`: keeps the time in a backup from counting against the limits of its jobs.
//!
//! A job expires that much later, and the time counts as a delay, which the limits of WORKING exclude. Creation
//! times stay, because purges and the order of queues depend on them.
//!
//! The records are copied into a new base, followed by an empty log.

use std::io;
use std::path::Path;

use super::convert::{BATCH_BYTES, failed, origin};
use crate::aof::{BaseFrames, Entry, FileLayer as _, Loader, Names, Record, Rewriter, Step};
use crate::disk::OsFiles;
use crate::types::extras::ORIGINAL_DELAY;
use crate::types::{JobImage, Millis, UnixMillis};

/// Replaces the AOF in `dir` by one whose jobs have not aged during the `extension` before `now`. Segments stay as they are.
pub(super) fn extend_ttls(dir: &Path, aof_name: &str, extension: Millis, now: UnixMillis) -> io::Result<()> {
    let (mut files, names) = (OsFiles::new(dir)?, Names::new(aof_name));
    let listed = files.list()?;
    let chain = names.chain(&listed).map_err(|missing| io::Error::other(format!("{missing} is missing")))?;
    let number = chain.logs.last().map_or(1, |last| last + 1);
    let mut loader = Loader::new(files.clone().read_only(), names.clone()).map_err(io::Error::other)?;

    let mut rewriter = Rewriter::new(files, names, &chain);
    // The copied records may share bodies.
    rewriter.share_bodies(true);
    let base = origin()?;
    rewriter.make_log(number, origin()?).map_err(failed)?;
    rewriter.begin(number, base).map_err(failed)?;
    let (mut frames, mut bytes) = (BaseFrames::new(base.salt).sharing_bodies(true), Vec::new());
    let mut step = Step::More;
    while step == Step::More {
        let mut copy = |entry: Entry<'_>| frames.add_entry(&extended(entry, extension, now), &mut bytes);
        step = loader.step_entries(BATCH_BYTES, &mut copy).map_err(io::Error::other)?;
        rewriter.write(&std::mem::take(&mut bytes)).map_err(failed)?;
    }
    frames.end(&mut bytes);
    rewriter.write(&bytes).map_err(failed)?;
    rewriter.finish().map(drop).map_err(failed)
}

/// Extends the expiry of a job or an acknowledgement. An acknowledgement must last as long as its job,
/// because another node's backup may hold that job as unfinished.
fn extended(mut entry: Entry<'_>, extension: Millis, now: UnixMillis) -> Entry<'_> {
    match &mut entry {
        Entry::Record(Record::Job(job)) => extend_job(&mut job.image, extension, now),
        Entry::Record(Record::Acked(acked)) => acked.expires_at += extension,
        _ => {}
    }
    entry
}

/// Postpones the expiry of a job, and adds to its delay the part of `extension` during which it was due.
fn extend_job(image: &mut JobImage<'_>, extension: Millis, now: UnixMillis) {
    image.expires_at += extension;
    let delay = image.extras.number(ORIGINAL_DELAY).map_or(image.delay.millis(), Millis);
    let aged = now.since(image.ctime.millis() + delay).min(extension);
    if aged > Millis(0) {
        image.extras.set(ORIGINAL_DELAY, &(delay.0 + aged.0).to_le_bytes());
    }
}
