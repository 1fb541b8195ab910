//! Decides at a start whether the files of the append-only file (AOF) can be trusted.
//!
//! A node can run on without its files: after BGREWRITEAOF, CONFIG SET, or a start with `appendonly no`. Their jobs may have
//! finished since, so loading them can repeat work, and ignoring them can lose it. Where the marks (`disk/mark.rs`) leave
//! that open, the start is refused. Whoever names `appendonly yes` asks for the jobs.

use std::collections::BTreeMap;
use std::io;
use std::os::unix::fs::FileExt as _;

use super::{AofError, lock, place, unloaded};
use crate::aof::{
    Entry, FRAME_HEADER_LEN, HEADER_LEN, JobRecord, Journal, Loader, Names, Ready, Record, Standing,
};
use crate::config::Configuration;
use crate::disk::{Folder, Mark, TrackedFiles};
use crate::engine::Engine;
use crate::types::{JobId, UnixMillis, counted};

/// A log without a change can still have an overlap mark of 8 bytes, and a `Slots` record of 16.
const MAX_UNCHANGED_LOG_LEN: u64 = (HEADER_LEN + 2 * FRAME_HEADER_LEN + 8 + 16) as u64;

/// Marks the files that a member of a cluster starts without. Those of a single node stay as they are, because nobody else
/// can finish their jobs.
pub(in crate::net::storage) fn mark_if_bypassed(config: &Configuration, has_peers: bool) {
    if config.appendonly || config.aof_enqueue_jobs_once || !has_peers {
        return;
    }
    let Ok((mut files, names)) = place(config) else { return };
    // Without the lock, the files are those of another process in this directory.
    if Mark::read(&files, &names) != Some(Mark::TurnedOff)
        && unloaded::files_with_records(&mut files, &names).is_ok_and(|found| !found.is_empty())
        && let Ok(_lock) = lock(&files, &names)
    {
        Mark::Bypassed.write_or_log(&files, &names);
    }
}

/// What is known about how current the files are that a node loads.
pub(super) struct Leftovers {
    mark: Option<Mark>,
    /// Whether the configuration asks for the jobs, however old they are.
    is_asked_for: bool,
    /// Whether the node may have delivered any of the jobs since.
    is_outdated: bool,
    /// Whether a log has changes. Otherwise the files may be a snapshot from a node without an AOF.
    has_changes: bool,
    /// The at-most-once jobs that the records so far show as undelivered, with their flags. `None` if the files are current.
    undelivered: Option<BTreeMap<JobId, u8>>,
}

impl Leftovers {
    /// Reads the mark. Fails if the log that it names is missing, which the names of the other files cannot show.
    pub(super) fn find(
        folder: &Folder,
        loader: &mut Loader<TrackedFiles>,
        is_asked_for: bool,
    ) -> Result<Leftovers, AofError> {
        let (files, names) = (folder.files(), folder.names());
        let mark = Mark::read(files, names);
        let last = loader.files().last().and_then(|name| Names::kind_and_number(name));
        match mark {
            Some(Mark::Live { newest_log: Some(log) }) if last.is_none_or(|(_, last)| last < log) => {
                return Err(AofError::LogMissing { log: names.log(log), mark: names.live_mark() });
            }
            Some(Mark::Live { newest_log: Some(log) }) => loader.expect_header_in(log),
            Some(Mark::Live { newest_log: None }) if loader.files().is_empty() => {
                tracing::warn!(
                    "the append-only file has a mark and no log; any jobs of the last run are missing"
                );
            }
            _ => {}
        }
        let is_outdated = mark == Some(Mark::TurnedOff) || loader.is_stale() || loader.has_gap();
        let is_changed =
            |name: &String| files.path(name).metadata().is_ok_and(|log| log.len() > MAX_UNCHANGED_LOG_LEN);
        let has_changes = loader.files().iter().filter(|name| name.ends_with(".log")).any(is_changed);
        let undelivered = (is_outdated || mark.is_none()).then(BTreeMap::new);
        Ok(Leftovers { mark, is_asked_for, is_outdated, has_changes, undelivered })
    }

    /// Follows the at-most-once jobs through a loaded record.
    #[inline]
    pub(super) fn note(&mut self, entry: &Entry<'_>) {
        let (Some(undelivered), Entry::Record(record)) = (&mut self.undelivered, entry) else { return };
        let (id, flags) = match record {
            Record::Job(job) => (job.image.id, job.image.flags),
            Record::Standing(standing) => (standing.id, standing.flags),
            Record::Acked(acked) => (acked.id, JobRecord::DELIVERED),
            Record::Forgotten { id } => (*id, JobRecord::DELIVERED),
            Record::Flushed => return undelivered.clear(),
            _ => return,
        };
        match (id.is_at_least_once(), flags & JobRecord::DELIVERED) {
            (true, _) => {}
            (false, 0) => _ = undelivered.insert(id, flags),
            (false, _) => _ = undelivered.remove(&id),
        }
    }

    /// Fails if the loaded jobs may have finished, and nobody has asked for them.
    pub(super) fn check(&self, folder: &Folder, engine: &Engine) -> Result<(), AofError> {
        let [_, active, queued, _] = engine.job_counts();
        if self.is_asked_for || active + queued == 0 {
            return Ok(());
        }
        let has_undelivered = self.undelivered.as_ref().is_some_and(|jobs| !jobs.is_empty());
        let reason = match self.mark {
            Some(Mark::Live { .. }) => return Ok(()),
            _ if self.is_outdated => "the node has run on without logging to it".to_owned(),
            Some(_) => "the node has run in its cluster without it".to_owned(),
            None if self.has_changes && !has_undelivered => {
                tracing::warn!("the append-only file has no mark, and is loaded as that of the last run");
                return Ok(());
            }
            None => {
                format!("{} is missing, which marks the files of the last run", folder.names().live_mark())
            }
        };
        Err(AofError::MayBeOutdated {
            path: folder.files().path(&folder.names().rc1()),
            jobs: active + queued,
            reason,
        })
    }

    /// Returns the records that make the at-most-once jobs of outdated files count as delivered.
    fn deliveries(&self) -> impl Iterator<Item = Record<'static>> {
        self.undelivered.iter().flatten().filter(|_| self.is_outdated).map(|(id, flags)| {
            Record::Standing(Standing {
                id: *id,
                requeue_at: UnixMillis::NEVER,
                nacks: 0,
                additional_deliveries: 0,
                flags: flags | JobRecord::DELIVERED,
                queued: false,
            })
        })
    }

    /// Keeps the engine from queueing the at-most-once jobs that may have been delivered. Call this after the last record.
    pub(super) fn hold_back(&self, engine: &mut Engine) {
        let count = self.deliveries().count();
        if count > 0 {
            self.deliveries().for_each(|record| engine.restore_entry(Entry::Record(record)));
            tracing::warn!(
                "jobs with RETRY 0 may have been delivered since the append-only file was written, and are not queued: {}",
                counted(count, "job", "jobs")
            );
        }
    }

    /// Logs what `hold_back` has done, durably, so that it holds after the files are marked as live.
    pub(super) fn log_held_back(&self, ready: &mut Ready<TrackedFiles>) -> io::Result<()> {
        let (mut journal, mut payload) = (Journal::new(ready.salt, ready.log.size), Vec::new());
        for record in self.deliveries() {
            payload.clear();
            record.encode(&mut payload);
            journal.append(record.kind(), &payload);
        }
        if journal.buffer().is_empty() {
            return Ok(());
        }
        let file = &ready.log.file.file;
        file.write_all_at(journal.buffer(), ready.log.size).and_then(|()| file.sync_data())?;
        ready.log.size = journal.log_size();
        ready.summary.bytes += journal.seq().0;
        Ok(())
    }
}
