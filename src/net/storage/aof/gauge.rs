//! A thread that measures the AOF's free disk space and manages the ballast: space preallocated in the lock file,
//! which is freed when the disk is full. The system calls for both tasks block while a network volume hangs, so they
//! cannot run on the event loop. Since the thread is awake anyway, it also inspects the node's files (`disk/inventory.rs`).

use std::io;
use std::sync::{Arc, Weak};

use super::quota::Quota;
use crate::disk::{Capacity, Folder, Wake};
use crate::net::storage::worker::Worker;
use crate::types::UnixMillis;

/// At its quota, btrfs refuses to truncate a file, but still deletes one. A spare file of this size is deleted first, so that
/// the ballast can be freed.
const SPARE_BYTES: u64 = 2 << 20;

/// The state of the space that is preallocated in the lock file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ballast {
    /// An earlier process may have left it.
    Unknown,
    Held,
    Freed,
}

/// What is done with the ballast before a measurement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BallastChange {
    Allocate(u64),
    Free,
}

/// The result of a measurement.
#[derive(Clone, Copy, Debug)]
pub(super) struct Reading {
    /// `None` if the file system does not report it.
    pub(super) capacity: Option<Capacity>,
    pub(super) ballast: Ballast,
}

/// A request for a measurement.
#[derive(Clone, Copy, Debug)]
pub(super) struct Request {
    pub(super) ballast_change: Option<BallastChange>,
    /// Whether a quota refuses the log's writes.
    pub(super) is_over_quota: bool,
    /// Whether the node refuses jobs for lack of space.
    pub(super) is_low: bool,
    pub(super) now: UnixMillis,
}

pub(super) type Gauge = Worker<Request, Reading>;

/// Closes the folder when the thread ends, so that the event loop does not wait for a disk that hangs.
struct Closing(Arc<Folder>);

impl Drop for Closing {
    fn drop(&mut self) {
        self.0.close();
    }
}

/// Starts the thread, which releases the lock of the AOF when it ends.
pub(super) fn start(folder: Arc<Folder>, wake: Wake) -> io::Result<Gauge> {
    let (mut ballast, mut quota, mut spare) = (Ballast::Unknown, Quota::default(), None);
    let (closing, mut known_lock) = (Closing(folder), Weak::new());
    Worker::start("aof-space", wake, move |request: Request| {
        let Closing(folder) = &closing;
        let (files, lock) = (folder.files(), folder.lock().expect("only this thread closes the folder"));
        // The ballast goes with a lock file that another program has deleted.
        if !std::mem::replace(&mut known_lock, Arc::downgrade(&lock)).ptr_eq(&known_lock) {
            ballast = Ballast::Unknown;
        }
        folder.inventory().inspect_if_due();
        let used = || files.allocated_bytes(|_| true);
        if request.is_over_quota {
            quota.note_refusal(used());
        }
        match request.ballast_change {
            Some(BallastChange::Allocate(bytes)) if lock.allocate(bytes) => {
                ballast = Ballast::Held;
                if spare.is_none() && files.is_on_btrfs() {
                    spare = files.reserve(SPARE_BYTES);
                }
            }
            Some(BallastChange::Free) => {
                spare = None;
                if lock.deallocate() {
                    ballast = Ballast::Freed;
                }
            }
            Some(BallastChange::Allocate(_)) | None => {}
        }
        if !quota.is_known() {
            return Reading { capacity: files.capacity(), ballast };
        }
        if request.is_low {
            quota.probe(used(), request.now, |bytes| files.reserve(bytes).is_some());
        }
        Reading { capacity: quota.applied_to(files.capacity(), used()), ballast }
    })
}
