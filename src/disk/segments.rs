//! The threads that write, read and delete segments. The loop hands them work, and is woken when some is done.

use std::collections::{BTreeMap, VecDeque};
use std::fs::{File, TryLockError};
use std::io;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::{mem, thread};

use parking_lot::{Condvar, Mutex};

use super::{OsFiles, Wake};
use crate::aof::{
    Failure, FileLayer as _, Names, NewSegment, SEGMENT_HEADER_LEN, Unmoved, empty_segment,
    read_body_with_reason, verify_body,
};
use crate::types::{PendingBody, ReadFailure, SpilledBody};

const READERS: usize = 2;
/// How many reads a thread takes at once.
const READS_AT_ONCE: usize = 32;
const MOST_OPEN_FILES: usize = 32;
/// Longer bodies are left to the threads even if they are in the page cache.
const LONGEST_CACHED_READ: usize = 64 << 10;

/// What the writing thread is to do.
#[derive(Debug)]
pub(crate) enum Order {
    /// Unless that would leave less than `reserve` bytes of the disk.
    Write {
        segment: Arc<NewSegment>,
        reserve: u64,
    },
    Delete(Vec<u32>),
    /// Mark them as emptied, and cut off everything behind their headers.
    Empty(Vec<u32>),
}

/// Why a segment was not written.
#[derive(Debug)]
pub(crate) enum NotWritten {
    NoRoom { free: u64, reserve: u64 },
    Failed(Failure),
}

/// What has come of an order.
#[derive(Debug)]
pub(crate) enum Report {
    Written {
        number: u32,
        size: u64,
        result: Result<Unmoved, NotWritten>,
    },
    /// The new sizes of those that could be deleted or emptied.
    Freed(Vec<(u32, Option<u64>)>),
}

#[derive(Debug, Default)]
struct Queues {
    /// Reads that clients wait for, and the others.
    waiting: [VecDeque<PendingBody>; 2],
    is_closed: bool,
}

/// The most recently used files, each with the count of uses at its last one.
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

    /// Returns the file that makes way, so that it is closed without the lock.
    fn insert(&mut self, number: u32, file: Arc<File>) -> Option<(Arc<File>, u64)> {
        self.files.insert(number, (file, self.uses));
        let oldest = self.files.iter().min_by_key(|(_, (_, used))| *used).map(|(number, _)| *number)?;
        if self.files.len() > MOST_OPEN_FILES { self.files.remove(&oldest) } else { None }
    }
}

/// No lock is held during a call of the system.
struct Shared {
    files: OsFiles,
    names: Names,
    queues: Mutex<Queues>,
    filled: Condvar,
    open: Mutex<OpenFiles>,
    finished: Mutex<Vec<PendingBody>>,
    reports: Mutex<Vec<Report>>,
    wake: Wake,
}

/// The loop's handle. The threads end when it is dropped; nobody waits for them, since an unfinished segment is only a leftover.
pub(crate) struct SegmentDisk {
    shared: Arc<Shared>,
    orders: Sender<Order>,
}

impl SegmentDisk {
    pub(crate) fn start(files: OsFiles, names: Names, wake: Wake) -> io::Result<SegmentDisk> {
        let shared = Arc::new(Shared {
            files,
            names,
            queues: Mutex::default(),
            filled: Condvar::new(),
            open: Mutex::default(),
            finished: Mutex::default(),
            reports: Mutex::default(),
            wake,
        });
        let (orders, receiver) = channel();
        let disk = SegmentDisk { shared: Arc::clone(&shared), orders };
        for _ in 0..READERS {
            let shared = Arc::clone(&shared);
            thread::Builder::new().name("spill-reader".to_owned()).spawn(move || shared.run_reads())?;
        }
        thread::Builder::new().name("spill-writer".to_owned()).spawn(move || shared.run_orders(&receiver))?;
        Ok(disk)
    }

    pub(crate) fn order(&self, order: Order) {
        self.orders.send(order).expect("the writer runs until its orders end");
    }

    pub(crate) fn reports(&self) -> Vec<Report> {
        mem::take(&mut self.shared.reports.lock())
    }

    /// Completes a read if that needs no waiting: its file is open, and the page cache has the right bytes.
    pub(crate) fn read_cached(&self, body: &PendingBody) -> bool {
        let at = body.at();
        let file =
            if body.wanted() <= LONGEST_CACHED_READ { self.shared.open.lock().get(at.segment) } else { None };
        let bytes = file.and_then(|file| read_without_waiting(&file, at, body.wanted()));
        bytes.and_then(|bytes| verify_body(at, bytes).ok()).map(|bytes| body.complete(Ok(bytes))).is_some()
    }

    /// Hands reads to the threads. They come back from [`SegmentDisk::finished_reads`].
    pub(crate) fn read(&self, bodies: Vec<PendingBody>, is_urgent: bool) {
        self.shared.queues.lock().waiting[usize::from(!is_urgent)].extend(bodies);
        self.shared.filled.notify_one();
    }

    /// One that nobody waited for any more comes back incomplete.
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

#[cfg(target_os = "linux")]
fn read_without_waiting(file: &File, at: SpilledBody, wanted: usize) -> Option<Vec<u8>> {
    use rustix::io::{ReadWriteFlags, preadv2};
    let mut bytes = vec![0; SpilledBody::CHECKSUMS + wanted];
    let read =
        preadv2(file, &mut [io::IoSliceMut::new(&mut bytes)], at.offset.into(), ReadWriteFlags::NOWAIT);
    (read == Ok(bytes.len())).then_some(bytes)
}

/// Other systems have no such call.
#[cfg(not(target_os = "linux"))]
fn read_without_waiting(_: &File, _: SpilledBody, _: usize) -> Option<Vec<u8>> {
    None
}

impl Shared {
    fn run_reads(&self) {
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
                        // The next read must find a file that is put in this one's place.
                        let _closed = self.open.lock().files.remove(&at.segment);
                        body.fail(failure, self.files.path(&name()).display().to_string(), reason);
                    }
                }
            }
            self.finished.lock().append(&mut bodies);
            (self.wake)();
        }
    }

    fn next_reads(&self) -> Option<Vec<PendingBody>> {
        let mut queues = self.queues.lock();
        while !queues.is_closed {
            if let Some(queue) = queues.waiting.iter_mut().find(|queue| !queue.is_empty()) {
                let bodies = queue.drain(..READS_AT_ONCE.min(queue.len())).collect();
                if queues.waiting.iter().any(|queue| !queue.is_empty()) {
                    self.filled.notify_one();
                }
                return Some(bodies);
            }
            self.filled.wait(&mut queues);
        }
        None
    }

    fn open(&self, files: &mut OsFiles, number: u32) -> io::Result<Arc<File>> {
        let known = self.open.lock().get(number);
        if let Some(file) = known {
            return Ok(file);
        }
        let file = files.open(&self.names.segment(number))?;
        let _replaced = self.open.lock().insert(number, Arc::clone(&file));
        Ok(file)
    }

    fn run_orders(&self, orders: &Receiver<Order>) {
        let mut files = self.files.clone();
        while let Ok(order) = orders.recv() {
            let report = match order {
                Order::Write { segment, reserve } => {
                    let result = match files.capacity().map(|capacity| capacity.free) {
                        Some(free) if free < segment.size() + reserve => {
                            Err(NotWritten::NoRoom { free, reserve })
                        }
                        _ => segment.write(&mut files, &self.names).map_err(NotWritten::Failed),
                    };
                    Report::Written { number: segment.number(), size: segment.size(), result }
                }
                Order::Delete(numbers) => Report::Freed(self.free(&mut files, numbers, None)),
                Order::Empty(numbers) => {
                    Report::Freed(self.free(&mut files, numbers, Some(SEGMENT_HEADER_LEN)))
                }
            };
            self.reports.lock().push(report);
            (self.wake)();
        }
    }

    /// Empties segments, which leaves them this size, or deletes them. Does nothing while a backup or a check holds the directory's lock.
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
