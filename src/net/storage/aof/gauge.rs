//! A thread that measures the AOF's free disk space and manages the ballast: space preallocated in the lock file,
//! which is freed when the disk is full. The system calls for both tasks block while a network volume hangs, so they
//! cannot run on the event loop.

use std::io;

use crate::disk::{Capacity, Lock, OsFiles, Wake};
use crate::net::storage::worker::Worker;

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

pub(super) type Gauge = Worker<Option<BallastChange>, Reading>;

/// Starts the thread, which holds the lock of the AOF from now on.
pub(super) fn start(files: OsFiles, lock: Lock, wake: Wake) -> io::Result<Gauge> {
    let mut ballast = Ballast::Unknown;
    Worker::start("aof-space", wake, move |change| {
        match change {
            Some(BallastChange::Allocate(bytes)) if lock.allocate(bytes) => ballast = Ballast::Held,
            Some(BallastChange::Free) => {
                lock.deallocate();
                ballast = Ballast::Freed;
            }
            Some(BallastChange::Allocate(_)) | None => {}
        }
        Reading { capacity: files.capacity(), ballast }
    })
}
