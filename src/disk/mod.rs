//! Runs the append-only file (AOF) on a real disk: the files, the lock, and the threads that perform blocking
//! I/O.
//!
//! `aof/` decides what is written and when, and this module drives it. The event loop never blocks on these
//! threads: it queues work for them, and is woken when there is a result. `aof/mod.rs` defines the terms.

mod access;
mod files;
mod fingerprint;
mod folder;
mod helper;
mod inventory;
mod lock;
mod mark;
mod memory_limit;
mod segments;
mod threads;
mod tracked_files;
mod watch;

pub(crate) use access::{Access, set_mode};
pub use files::OsFiles;
pub(crate) use files::{Capacity, sync_directory};
pub(crate) use folder::{Folder, set_aside};
pub(crate) use inventory::{Inventory, Role};
pub use lock::{Lock, LockError};
pub(crate) use mark::Mark;
pub(crate) use memory_limit::memory_limit;
pub(crate) use segments::{NotWritten, SegmentDisk, SegmentResult, SegmentTask};
pub use threads::{Clock, Disk, DiskStatus, Event, Wake};
pub(crate) use tracked_files::{TrackedFile, TrackedFiles};
