//! Has the files written again that another program has displaced: deleted, renamed, replaced or truncated
//! (`disk/inventory.rs`).
//!
//! | File | Is written again |
//! | --- | --- |
//! | base, log | by a rewrite, as after a failed sync |
//! | node table | by its thread |
//! | directory, lock, mark, segment | by a thread of this module (`disk/folder.rs`) |

use std::io;
use std::sync::Arc;
use std::time::Duration;

use mio::Waker;

use super::worker::Worker;
use super::{Storage, aof};
use crate::disk::{Folder, Role};
use crate::types::{Millis, UnixMillis};

const RETRY_DELAY: Millis = Millis(1000);

/// The schedule of the repairs that [`Folder::repair`] makes.
pub(super) struct Repairs {
    waker: Arc<Waker>,
    /// `None` until the first repair.
    worker: Option<Worker<Arc<Folder>, io::Result<()>>>,
    due: Option<UnixMillis>,
    is_failing: bool,
}

impl Repairs {
    pub(super) fn new(waker: &Arc<Waker>) -> Repairs {
        Repairs { waker: Arc::clone(waker), worker: None, due: None, is_failing: false }
    }

    #[inline]
    fn is_running(&self) -> bool {
        self.worker.as_ref().is_some_and(Worker::is_busy)
    }

    /// Collects the running repair, and begins the next one if that is due.
    #[cold]
    fn advance(&mut self, folder: Option<&Arc<Folder>>, now: UnixMillis) {
        if let Some(result) = self.worker.as_mut().and_then(|worker| worker.report(Duration::ZERO)) {
            self.note_result(result, now);
        }
        let Some(folder) = folder.filter(|_| !self.is_running()) else { return };
        if self.due.take_if(|due| *due <= now).is_none() {
            return;
        }
        let start =
            || Worker::start("file-repair", aof::wake(&self.waker), |folder: Arc<Folder>| folder.repair());
        match self.worker.take().map_or_else(start, Ok) {
            Ok(worker) => self.worker.insert(worker).submit(Arc::clone(folder)),
            Err(error) => self.note_result(Err(error), now),
        }
    }

    fn note_result(&mut self, result: io::Result<()>, now: UnixMillis) {
        let Err(error) = result else { return self.is_failing = false };
        self.due.get_or_insert(now + RETRY_DELAY);
        // `WouldBlock` says that the repair waits for a rewrite.
        if error.kind() != io::ErrorKind::WouldBlock && !std::mem::replace(&mut self.is_failing, true) {
            log_failure(&error);
        }
    }
}

pub(super) fn log_failure(error: &io::Error) {
    tracing::error!(%error, "the files of this node cannot be written again");
}

impl Storage {
    /// Acts on the files that were found displaced, and continues their repair.
    #[inline]
    pub(super) fn repair_files(&mut self, now: UnixMillis) {
        if self.inventory.take_news() {
            self.begin_repairs(now);
        }
        if self.repairs.due.is_some() || self.repairs.is_running() {
            self.repairs.advance(self.aof.folder(), now);
        }
    }

    #[cold]
    fn begin_repairs(&mut self, now: UnixMillis) {
        if self.inventory.has_displaced(Role::Records) {
            self.aof.file.iter().for_each(|file| file.wake_writer());
        }
        if self.inventory.has_displaced(Role::NodeTable) {
            self.nodes.save_whole();
        }
        if [Role::Lock, Role::Mark, Role::Segment].into_iter().any(|role| self.inventory.has_displaced(role))
        {
            self.repairs.due = Some(now);
        }
    }

    pub(super) fn next_repair(&self) -> Option<UnixMillis> {
        self.repairs.due.filter(|_| self.has_aof() && !self.repairs.is_running())
    }
}
