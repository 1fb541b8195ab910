//! The append-only file on a real disk: files, the lock, and the threads that wait for them.
//!
//! What is done, and when, is decided in `aof/`; here it is driven. The loop never waits for anything here: it
//! puts orders into a box, and is woken when something has come of them.

mod access;
mod files;
mod helper;
mod lock;
mod segments;
mod threads;

pub(crate) use access::Access;
pub(crate) use files::Capacity;
pub use files::OsFiles;
pub use lock::{Lock, LockError};
pub(crate) use segments::{NotWritten, Order, Report, SegmentDisk};
pub use threads::{Clock, Disk, DiskStatus, Event, Wake};
