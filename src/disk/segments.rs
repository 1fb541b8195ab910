//! The threads that write, read and delete segments, the files of job bodies that do not fit in memory. The
//! event loop queues work for them, and is woken when there is a result.
//!
//! One writer thread performs the `SegmentTask`s in order, and a pool of reader threads completes reads. A
//! segment is identified by its number. A `PendingBody` is a shared handle to one read, and is *abandoned*
//! when nothing waits for it any more.
//!
//! Segments stay open as far as descriptors allow, so that one which another program deletes can still be read, and
//! written again (`folder.rs`).

use std::collections::{BTreeMap, VecDeque};
use std::fs::{File, TryLockError};
use std::io;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::{mem, thread};

use parking_lot::{Condvar, Mutex};

use super::{Inventory, OsFiles, Role, Wake};
use crate::aof::{
    Failure, FileLayer as _, Names, NewSegment, SEGMENT_HEADER_LEN, Unmoved, empty_segment,
    read_body_with_reason, verify_body,
};
use crate::types::{PendingBody, ReadFailure, SpilledBody};

const READERS: usize = 2;
/// The most reads that a thread takes from a queue at once.
const READ_BATCH_LEN: usize = 32;
const MAX_OPEN_FILES: usize = 32;
/// The event loop leaves longer reads to the threads, even if the bytes are in the page cache.
const MAX_CACHED_READ: usize = 64 << 10;

/// A task for the segment writer thread.
#[derive(Debug)]
pub(crate) enum SegmentTask {
    /// Write a segment, unless that would leave less than `reserve` bytes of free disk space.
    Write {
        segment: Arc<NewSegment>,
        reserve: u64,
    },
    /// Add these existing segments to the inventory. There is no result.
    Track(Vec<u32>),
    Delete(Vec<u32>),
    /// Mark these segments as emptied, and truncate them to their headers.
    Empty(Vec<u32>),
}

/// Why a segment was not written.
#[derive(Debug)]
pub(crate) enum NotWritten {
    NoSpace { free: u64, reserve: u64 },
    Failed(Failure),
}

/// The result of a [`SegmentTask`].
#[derive(Debug)]
pub(crate) enum SegmentResult {
    Written {
        number: u32,
        size: u64,
        result: Result<Unmoved, NotWritten>,
    },
    /// The segments that were emptied, with their new sizes, or deleted, with `None`.
    Freed(Vec<(u32, Option<u64>)>),
}

#[derive(Debug, Default)]
struct Queues {
    /// Two queues by priority: first the reads that clients wait for, then the others.
    waiting: [VecDeque<PendingBody>; 2],
    is_closed: bool,
}

/// An LRU cache of open segment files. Each entry has the value of `uses` at its last access.
#[derive(Debug, Default)]
struct OpenFiles {
    files: BTreeMap<u32, (Arc<File>, u64)>,
    uses: u64,
}

impl OpenFiles {
    fn get(&mut self, number: u32) -> Option<Arc<File>> {
        let (file, used) = self.files.get_mut(&number)?;
        self.uses += 1;
        *used = self.uses;
        Some(Arc::clone(file))
    }

    /// Adds a file, and returns the evicted one, so that the caller can close it outside the lock.
    fn insert(&mut self, number: u32, file: Arc<File>) -> Option<(Arc<File>, u64)> {
        self.files.insert(number, (file, self.uses));
        let oldest = self.files.iter().min_by_key(|(_, (_, used))| *used).map(|(number, _)| *number)?;
        if self.files.len() > MAX_OPEN_FILES { self.files.remove(&oldest) } else { None }
    }
}

/// The state that the event loop and the threads share. No lock is held during a system call.
struct Shared {
    files: OsFiles,
    names: Names,
    inventory: Arc<Inventory>,
    /// Returns how many segments may stay open.
    spare_descriptors: fn() -> usize,
    queues: Mutex<Queues>,
    /// Wakes a reader thread when `queues` has changed.
    filled: Condvar,
    open: Mutex<OpenFiles>,
    /// The reads that the reader threads have processed, until the event loop takes them.
    finished: Mutex<Vec<PendingBody>>,
    /// The results of the writer thread, until the event loop takes them.
    reports: Mutex<Vec<SegmentResult>>,
    wake: Wake,
}

/// The event loop's handle to the threads, which end when it is dropped. They are not joined, because an
/// unfinished segment is only a leftover file.
pub(crate) struct SegmentDisk {
    shared: Arc<Shared>,
    tasks: Sender<SegmentTask>,
}

impl SegmentDisk {
    pub(crate) fn start(
        files: OsFiles,
        names: Names,
        inventory: Arc<Inventory>,
        spare_descriptors: fn() -> usize,
        wake: Wake,
    ) -> io::Result<SegmentDisk> {
        let shared = Arc::new(Shared {
            files,
            names,
            inventory,
            spare_descriptors,
            queues: Mutex::default(),
            filled: Condvar::new(),
            open: Mutex::default(),
            finished: Mutex::default(),
            reports: Mutex::default(),
            wake,
        });
        let (tasks, receiver) = channel();
        let disk = SegmentDisk { shared: Arc::clone(&shared), tasks };
        for _ in 0..READERS {
            let shared = Arc::clone(&shared);
            thread::Builder::new().name("spill-reader".to_owned()).spawn(move || shared.run_reader())?;
        }
        thread::Builder::new().name("spill-writer".to_owned()).spawn(move || shared.run_writer(&receiver))?;
        Ok(disk)
    }

    pub(crate) fn submit(&self, task: SegmentTask) {
        self.tasks.send(task).expect("the writer runs until its orders end");
    }

    pub(crate) fn reports(&self) -> Vec<SegmentResult> {
        mem::take(&mut self.shared.reports.lock())
    }

    /// Completes a read on the calling thread if that cannot block: the file is open, and the page cache has
    /// valid bytes. Returns whether it did.
    pub(crate) fn read_cached(&self, body: &PendingBody) -> bool {
        let at = body.at();
        let file =
            if body.wanted() <= MAX_CACHED_READ { self.shared.open.lock().get(at.segment) } else { None };
        let bytes = file.and_then(|file| read_without_waiting(&file, at, body.wanted()));
        let Some(verified) = bytes.and_then(|bytes| verify_body(at, bytes).ok()) else { return false };
        body.complete(Ok(verified));
        true
    }

    /// Queues reads for the reader threads. [`SegmentDisk::finished_reads`] returns them.
    pub(crate) fn read(&self, bodies: Vec<PendingBody>, is_urgent: bool) {
        self.shared.queues.lock().waiting[usize::from(!is_urgent)].extend(bodies);
        self.shared.filled.notify_one();
    }

    /// Takes the reads that the threads have processed. A read that was abandoned meanwhile is returned
    /// incomplete.
    pub(crate) fn finished_reads(&self) -> Vec<PendingBody> {
        mem::take(&mut self.shared.finished.lock())
    }
}

impl Drop for SegmentDisk {
    fn drop(&mut self) {
        self.shared.queues.lock().is_closed = true;
        self.shared.filled.notify_all();
    }
}

/// Reads a body with its checksums, or returns `None` unless all of it is in the page cache.
#[cfg(target_os = "linux")]
fn read_without_waiting(file: &File, at: SpilledBody, wanted: usize) -> Option<Vec<u8>> {
    use rustix::io::{ReadWriteFlags, preadv2};
    let mut bytes = vec![0; SpilledBody::CHECKSUMS + wanted];
    let read =
        preadv2(file, &mut [io::IoSliceMut::new(&mut bytes)], at.offset.into(), ReadWriteFlags::NOWAIT);
    (read == Ok(bytes.len())).then_some(bytes)
}

/// Only Linux has a non-blocking read for files.
#[cfg(not(target_os = "linux"))]
fn read_without_waiting(_: &File, _: SpilledBody, _: usize) -> Option<Vec<u8>> {
    None
}

impl Shared {
    fn run_reader(&self) {
        let mut files = self.files.clone().read_only();
        while let Some(mut bodies) = self.next_reads() {
            for body in bodies.iter().filter(|body| !body.is_abandoned()) {
                let (at, name) = (body.at(), || self.names.segment(body.at().segment));
                let file = self
                    .open(&mut files, at.segment)
                    .map_err(|error| (ReadFailure::Unreadable, Failure::new("open", &error).reason));
                match file.and_then(|file| read_body_with_reason(&mut files, &file, at, body.wanted())) {
                    Ok(bytes) => body.complete(Ok(bytes)),
                    Err((failure, reason)) => {
                        // Closes the file, so that the next read finds a replacement.
                        let _closed = self.open.lock().files.remove(&at.segment);
                        body.fail(failure, self.files.path(&name()).display().to_string(), reason);
                    }
                }
            }
            self.finished.lock().append(&mut bodies);
            (self.wake)();
        }
    }

    /// Waits for reads, and takes a batch from the most urgent queue that has any. Returns `None` at
    /// shutdown.
    fn next_reads(&self) -> Option<Vec<PendingBody>> {
        let mut queues = self.queues.lock();
        while !queues.is_closed {
            if let Some(queue) = queues.waiting.iter_mut().find(|queue| !queue.is_empty()) {
                let bodies = queue.drain(..READ_BATCH_LEN.min(queue.len())).collect();
                // `read` wakes only one thread, so pass the remaining work on to another.
                if queues.waiting.iter().any(|queue| !queue.is_empty()) {
                    self.filled.notify_one();
                }
                return Some(bodies);
            }
            self.filled.wait(&mut queues);
        }
        None
    }

    /// Returns a segment's file from the cache, or opens and caches it.
    fn open(&self, files: &mut OsFiles, number: u32) -> io::Result<Arc<File>> {
        let known = self.open.lock().get(number);
        if let Some(file) = known {
            return Ok(file);
        }
        let name = self.names.segment(number);
        let item = self.inventory.get(Role::Segment, &files.path(&name));
        let kept = item.as_ref().and_then(|item| item.kept.get().cloned());
        let file = match (files.open(&name), kept) {
            (Ok(_), Some(kept)) if item.as_ref().is_some_and(|item| item.is_displaced()) => kept,
            (Err(_), Some(kept)) => kept,
            (opened, _) => opened?,
        };
        // The binding keeps an evicted file open until the lock is released.
        let _replaced = self.open.lock().insert(number, Arc::clone(&file));
        Ok(file)
    }

    fn run_writer(&self, tasks: &Receiver<SegmentTask>) {
        let mut files = self.files.clone();
        while let Ok(task) = tasks.recv() {
            let report = match task {
                SegmentTask::Write { segment, reserve } => {
                    let result = match files.capacity().map(|capacity| capacity.free) {
                        Some(free) if free < segment.size() + reserve => {
                            Err(NotWritten::NoSpace { free, reserve })
                        }
                        _ => self.write(&mut files, &segment).map_err(NotWritten::Failed),
                    };
                    SegmentResult::Written { number: segment.number(), size: segment.size(), result }
                }
                SegmentTask::Track(numbers) => {
                    // The load reports a segment that cannot be read.
                    numbers.into_iter().for_each(|number| _ = self.track(number));
                    continue;
                }
                SegmentTask::Delete(numbers) => SegmentResult::Freed(self.free(&mut files, numbers, None)),
                SegmentTask::Empty(numbers) => {
                    SegmentResult::Freed(self.free(&mut files, numbers, Some(SEGMENT_HEADER_LEN)))
                }
            };
            self.reports.lock().push(report);
            (self.wake)();
        }
    }

    /// Writes a segment, and makes sure that it is still there before the bodies leave the memory.
    fn write(&self, files: &mut OsFiles, segment: &NewSegment) -> Result<Unmoved, Failure> {
        let (unmoved, name) = (segment.write(files, &self.names)?, self.names.segment(segment.number()));
        let failure = match self.track(segment.number()) {
            Ok(size) if size == segment.size() => return Ok(unmoved),
            Ok(_) => Failure::displaced(),
            Err(error) => Failure::new("open", &error),
        };
        self.inventory.remove(Role::Segment, &files.path(&name));
        let _ = files.remove(&name);
        Err(failure)
    }

    /// Adds a segment to the inventory, and returns its size.
    fn track(&self, number: u32) -> io::Result<u64> {
        let path = self.files.path(&self.names.segment(number));
        let file = File::open(&path)?;
        let item = self.inventory.add(Role::Segment, &path, &file)?;
        if self.inventory.count(Role::Segment) <= (self.spare_descriptors)() {
            let _ = item.kept.set(Arc::new(file));
        }
        Ok(item.fingerprint().len)
    }

    /// Empties segments if `size`, their remaining size, is given, and otherwise deletes them. Does nothing
    /// while a backup or a check holds the directory's lock.
    ///
    /// Returns the segments for which that succeeded, each with `size`.
    fn free(&self, files: &mut OsFiles, numbers: Vec<u32>, size: Option<u64>) -> Vec<(u32, Option<u64>)> {
        let directory = files.open_directory();
        if directory
            .as_ref()
            .is_ok_and(|directory| matches!(directory.try_lock(), Err(TryLockError::WouldBlock)))
        {
            return Vec::new();
        }
        let mut free_one = |number: &u32| {
            let _closed = self.open.lock().files.remove(number);
            let name = self.names.segment(*number);
            self.inventory.remove(Role::Segment, &files.path(&name));
            match size {
                Some(_) => empty_segment(files, &name).is_ok(),
                None => files
                    .remove(&name)
                    .map_or_else(|error| error.kind() == io::ErrorKind::NotFound, |()| true),
            }
        };
        numbers.into_iter().filter(|number| free_one(number)).map(|number| (number, size)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::aof::{BodySource, Emptied, emptied};
    use crate::types::SegmentKey;

    #[test]
    fn a_segment_is_known_as_emptied_only_after_it_was_emptied() {
        let dir = std::env::temp_dir().join(format!("disque-emptied-{}", std::process::id()));
        std::fs::create_dir_all(&dir).unwrap();
        let (mut files, names) = (OsFiles::new(&dir).unwrap(), Names::new("a"));
        for key in [SegmentKey::NONE, SegmentKey(Some([0; 3])), SegmentKey(Some([1, 2, 3]))] {
            let (mut segment, name) = (NewSegment::new(7, key, 0), names.segment(7));
            segment.add(BodySource::Bytes(b"body"));
            segment.write(&mut files, &names).unwrap();
            assert_eq!(emptied(&mut files, &name, 7).unwrap(), None);
            empty_segment(&mut files, &name).unwrap();
            assert_eq!(emptied(&mut files, &name, 7).unwrap(), Some(Emptied::Marked(key)));
            assert_eq!(emptied(&mut files, &name, 8).unwrap(), None);
        }
        std::fs::remove_dir_all(dir).unwrap();
    }
}
