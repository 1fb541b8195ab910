//! Loads the append-only file (AOF) at startup: reads the base and the logs record by record, and then
//! prepares the last log for appending.
//!
//! The loader skips and counts damaged ranges, even a whole log whose header cannot be recovered. It truncates an incomplete record at the
//! end, if that is allowed. It fails only where the result would be meaningless: a missing file, a base that
//! is unreadable or in an unknown format, or an I/O error.
//!
//! The caller creates a `Loader`, calls `step` until it returns `Done`, and then calls `finish`. RC1's file can serve
//! as the base.

use std::fmt;
use std::io;

use super::chain::{Base, Chain, Marker, MissingFile, Names};
use super::frame::{FileHeader, FileKind, HEADER_LEN};
use super::layer::{FileLayer, uninterrupted};
use super::lost_header::recover_header;
use super::overlap::Overlap;
use super::owner::Entry;
use super::reader::{Format, Next, ReadError, Reader};
use super::record::Record;
use super::rewriter::{Origin, Rewriter};
use super::writer::{Failure, LogFile};
use crate::types::counted;

/// Reads the files of a [`Chain`] in bounded steps.
#[derive(Debug)]
pub struct Loader<L: FileLayer> {
    layer: L,
    names: Names,
    chain: Chain,
    /// The name of the marker which says that changes were not logged.
    incomplete_marker: Option<String>,
    /// The name of the marker which says that the AOF was turned off.
    stale_marker: Option<String>,
    /// The number of a log whose header is known to have been durable.
    log_with_header: Option<u64>,
    files: Vec<String>,
    /// The index in `files` of the file that is being read.
    index: usize,
    current: Option<Current<L::File>>,
    /// The offset at which the records of the previous file end, if that file is a log.
    previous_end: Option<u64>,
    /// The logs whose overlap marks have not been cleared (`overlap.rs`).
    overlaps: Vec<(String, Overlap)>,
    summary: Summary,
}

/// The file that is being read.
#[derive(Debug)]
struct Current<F> {
    file: F,
    reader: Reader,
    /// The offset of the next read.
    position: u64,
    /// The number of intact records so far, unknown kinds included.
    records: u64,
    /// Whether the last record was the `End` that marks a base as complete.
    is_complete: bool,
    /// Whether the file has lost its header, and is read with a recovered one.
    is_recovered: bool,
}

impl<F> Current<F> {
    fn new(file: F, recovered: Option<FileHeader>) -> Current<F> {
        let reader = recovered.map_or_else(Reader::new, Reader::with_recovered_header);
        Current {
            file,
            reader,
            position: 0,
            records: 0,
            is_complete: false,
            is_recovered: recovered.is_some(),
        }
    }
}

/// Statistics about the loaded files, and the damage in them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Summary {
    /// The total size of all files.
    pub bytes: u64,
    /// Bytes read so far.
    pub bytes_read: u64,
    /// The number of records that were loaded.
    pub records: u64,
    /// The number of intact records of kinds that this version does not know.
    pub unknown: u64,
    /// The first [`MAX_DAMAGES`] damaged ranges, not counting torn tails.
    pub damages: Vec<Damage>,
    /// The total number of such ranges.
    pub damage_count: u64,
    /// The damaged files in the order of loading, each with its number of damaged bytes.
    pub damaged_files: Vec<(String, u64)>,
    /// The torn tails: incomplete records at the end of a file, which are to be truncated.
    pub tails: Vec<Damage>,
    /// The header of the last file that has one. RC1 files have none.
    pub header: Option<FileHeader>,
}

/// A range of bytes that holds no valid record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Damage {
    /// The name of the file.
    pub file: String,
    /// The offset of the range.
    pub at: u64,
    /// The length of the range.
    pub len: u64,
}

impl fmt::Display for Damage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Damage { file, at, len } = self;
        match (at, len) {
            (0, 0) => {
                write!(f, "{file}: one of the two copies of its header is damaged; the other one is used")
            }
            (0, len) if *len == HEADER_LEN as u64 => {
                write!(f, "{file}: it has lost its header, and may have lost records too")
            }
            (at, 0) => write!(f, "{file}: it ends at offset {at}, and its last part is missing"),
            (at, len) => {
                write!(f, "{file}: {} at offset {at} are not a record", counted(*len, "byte", "bytes"))
            }
        }
    }
}

/// The most damaged ranges that a [`Summary`] lists individually.
pub const MAX_DAMAGES: usize = 100;

/// Why the AOF cannot be loaded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LoadError {
    /// A system call failed.
    Io {
        /// Which file.
        file: String,
        /// The call and its error.
        failure: Failure,
    },
    /// A file of the chain is missing.
    Missing(MissingFile),
    /// A file cannot be parsed.
    Read {
        /// Which file.
        file: String,
        /// Why.
        error: ReadError,
    },
    /// The number or kind in a file's header differs from that in its name.
    WrongName {
        /// Which file.
        file: String,
    },
    /// Nothing can be read from the base, which holds most jobs.
    NoBase {
        /// Which file.
        file: String,
    },
    /// A file has a torn tail, and `aof-load-truncated` is `no`.
    Truncated(Damage),
}

impl fmt::Display for LoadError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            LoadError::Io { file, failure } => {
                write!(f, "{} of the append-only file {file}: {}", failure.call, failure.reason)
            }
            LoadError::Missing(missing) => missing.fmt(f),
            LoadError::Read { file, error } => write!(f, "the append-only file {file}: {error}"),
            LoadError::WrongName { file } => write!(
                f,
                "the append-only file {file} is another one than its name says; was it copied over?"
            ),
            LoadError::NoBase { file } => write!(
                f,
                "nothing can be read in {file}, which holds most jobs of the append-only file; restore all its files from a \
                 backup, or move them away to start without their jobs"
            ),
            LoadError::Truncated(damage) => write!(
                f,
                "Unexpected end of file reading the append only file: {} has {} bytes after offset {} that are \
                 not a record. Make a backup, then cut it with 'disque-check-aof --fix', or set aof-load-truncated yes",
                damage.file, damage.len, damage.at
            ),
        }
    }
}

impl std::error::Error for LoadError {}

/// The result of one step of loading.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// There is more to read.
    More,
    /// All files are read.
    Done,
}

impl<L: FileLayer> Loader<L> {
    /// Finds the files and their sizes.
    pub fn new(mut layer: L, names: Names) -> Result<Loader<L>, LoadError> {
        let listed = uninterrupted(|| layer.list()).map_err(|error| io_error("", "list", &error))?;
        let chain = names.chain(&listed).map_err(LoadError::Missing)?;
        let files = names.files(&chain);
        let mut summary = Summary::default();
        for file in &files {
            summary.bytes += size(&mut layer, file)?;
        }
        Ok(Loader {
            incomplete_marker: names.find_marker(Marker::Incomplete, &listed, &chain),
            stale_marker: names.find_marker(Marker::Stale, &listed, &chain),
            log_with_header: None,
            layer,
            names,
            chain,
            files,
            index: 0,
            current: None,
            previous_end: None,
            overlaps: Vec::new(),
            summary,
        })
    }

    /// Returns the names of the files to load, in order.
    pub fn files(&self) -> &[String] {
        &self.files
    }

    /// Returns the file layer.
    pub fn layer(&self) -> &L {
        &self.layer
    }

    /// Returns the chain that was found in the directory.
    #[cfg(feature = "internals")]
    pub fn chain(&self) -> &Chain {
        &self.chain
    }

    /// Returns whether the AOF was turned on, and its first base was not finished. It then lacks jobs.
    pub(crate) fn is_incomplete(&self) -> bool {
        self.incomplete_marker.is_some()
    }

    /// Returns whether the AOF is incomplete, and has files from before the changes that it lacks.
    pub(crate) fn has_gap(&self) -> bool {
        self.incomplete_marker.as_ref().is_some_and(|name| *name != self.names.marker(Marker::Incomplete, 1))
    }

    /// Returns whether the AOF was turned off while its node ran on. It then lacks the later changes.
    pub(crate) fn is_stale(&self) -> bool {
        self.stale_marker.is_some()
    }

    /// Makes it count as damage if the log with this number is empty.
    pub(crate) fn expect_header_in(&mut self, log: u64) {
        self.log_with_header = Some(log);
    }

    /// Returns the statistics so far.
    pub fn summary(&self) -> &Summary {
        &self.summary
    }

    /// Reads about `bytes` bytes, in whole chunks, and passes their records to `restore`.
    pub fn step(&mut self, bytes: usize, restore: &mut impl FnMut(Record<'_>)) -> Result<Step, LoadError> {
        self.step_entries(bytes, &mut |entry| {
            if let Entry::Record(record) = entry {
                restore(record)
            }
        })
    }

    /// Like `step`, but also passes on the ownership records.
    #[doc(hidden)]
    pub fn step_entries(
        &mut self,
        mut bytes: usize,
        restore: &mut impl FnMut(Entry<'_>),
    ) -> Result<Step, LoadError> {
        loop {
            let Some(name) = self.files.get(self.index).cloned() else { return Ok(Step::Done) };
            if self.current.is_none() {
                let file = uninterrupted(|| self.layer.open(&name))
                    .map_err(|error| io_error(&name, "open", &error))?;
                self.current = Some(Current::new(file, None));
            }
            if self.records(&name, restore)? {
                continue;
            }
            if bytes == 0 {
                return Ok(Step::More);
            }
            bytes = bytes.saturating_sub(self.fill(&name)?);
        }
    }

    /// Passes the buffered records to `restore`. Returns true if the file is finished.
    fn records(&mut self, name: &str, restore: &mut impl FnMut(Entry<'_>)) -> Result<bool, LoadError> {
        let is_log = self.expected(self.index).0 == FileKind::Log;
        let needs_header = is_log || self.is_base(self.index);
        let current = self.current.as_mut().expect("a file is being read");
        let summary = &mut self.summary;
        loop {
            let next = match current.reader.advance() {
                Ok(next) => next,
                Err(error) if needs_header && error.is_damage() => {
                    return match self.restart_with_recovered_header(name)? {
                        true => Ok(false),
                        false if is_log => self.skip_file(name),
                        false => Err(LoadError::Read { file: name.to_owned(), error }),
                    };
                }
                Err(error) => return Err(LoadError::Read { file: name.to_owned(), error }),
            };
            match next {
                // An overlap mark: this log was begun before the previous one was durable, and `needed` is
                // the length that the previous log must have.
                Next::Record { at, record, .. }
                    if is_log && let Some(needed) = Overlap::needed_len(at, &record) =>
                {
                    // If the previous log has lost its end, all records of this log count as a torn tail.
                    if self.previous_end.is_some_and(|end| end < needed) {
                        let tail = size(&mut self.layer, name)? - at;
                        return self.end_of_file(name, at, tail).map(|()| true);
                    }
                    if let Some(Format::Framed { header, .. }) = current.reader.format() {
                        self.overlaps.push((name.to_owned(), Overlap::new(header.salt)));
                    }
                }
                Next::Record { record, .. } => {
                    current.is_complete = record == Record::End { records: current.records };
                    current.records += 1;
                    summary.records += 1;
                    if !matches!(record, Record::End { .. }) {
                        restore(Entry::Record(record));
                    }
                }
                // The released `Record` has no variant for ownership records, so they arrive as unknown.
                Next::Unknown { .. } => {
                    current.records += 1;
                    match current.reader.owner_record() {
                        Some(owner) => restore(Entry::Owner(owner)),
                        None => summary.unknown += 1,
                    }
                }
                Next::Damaged { at, len } => summary.add(Damage { file: name.to_owned(), at, len }),
                Next::NeedMore => return Ok(false),
                Next::End { at, tail } => {
                    // A log that begins with `*` looks like an RC1 file, but only a base can be one.
                    if is_log && tail > 0 && current.reader.format() == Some(Format::Rc1) {
                        return Ok(!self.restart_with_recovered_header(name)? && self.skip_file(name)?);
                    }
                    self.end_of_file(name, at, tail)?;
                    return Ok(true);
                }
            }
        }
    }

    /// Reads the current file again from its start, if its lost header can be recovered. Returns whether it can.
    fn restart_with_recovered_header(&mut self, name: &str) -> Result<bool, LoadError> {
        let (kind, number) = self.expected(self.index);
        let Current { file, position, .. } = self.current.take().expect("a file is being read");
        let header = recover_header(&mut self.layer, &file, kind, number)
            .map_err(|error| io_error(name, "read", &error))?;
        if header.is_some() {
            self.summary.bytes_read -= position;
            self.current = Some(Current::new(file, header));
        }
        Ok(header.is_some())
    }

    /// Skips a log without a valid header, and counts it as damaged. A power loss can leave such a file if
    /// the disk failed while the log was created. The file stays untouched until a base replaces it.
    fn skip_file(&mut self, name: &str) -> Result<bool, LoadError> {
        let len = size(&mut self.layer, name)?;
        self.summary.add(Damage { file: name.to_owned(), at: 0, len });
        (self.current, self.previous_end) = (None, None);
        self.index += 1;
        Ok(true)
    }

    /// Reads the next chunk of the current file into its reader, and returns the number of bytes.
    fn fill(&mut self, name: &str) -> Result<usize, LoadError> {
        let (layer, current) = (&mut self.layer, self.current.as_mut().expect("a file is being read"));
        let position = current.position;
        let file = &current.file;
        let read = current.reader.fill(|room| uninterrupted(|| layer.read(file, position, room)));
        let read = read.map_err(|error| io_error(name, "read", &error))?;
        current.position += read as u64;
        self.summary.bytes_read += read as u64;
        Ok(read)
    }

    /// Finishes the current file, whose records end at `at` and are followed by `tail` more bytes. Checks its
    /// header, counts those bytes as damage or as a torn tail, and moves on to the next file.
    fn end_of_file(&mut self, name: &str, at: u64, tail: u64) -> Result<(), LoadError> {
        let current = self.current.take().expect("a file is being read");
        let rest = Damage { file: name.to_owned(), at, len: tail };
        match current.reader.format() {
            Some(Format::Framed { header, damaged }) => {
                if self.expected(self.index) != (header.kind, header.number) {
                    return Err(LoadError::WrongName { file: name.to_owned() });
                }
                // Nothing is appended to a log whose header is not on disk.
                self.summary.header = (!current.is_recovered).then_some(header);
                if damaged {
                    // An empty range at offset 0 stands for a damaged copy of the header.
                    self.summary.add(Damage { file: name.to_owned(), at: 0, len: 0 });
                }
                // A base is synced before it is renamed, so a missing end is later damage, not a torn tail.
                let incomplete = header.kind == FileKind::Base && (!current.is_complete || tail > 0);
                if incomplete {
                    self.summary.add(rest);
                } else if tail > 0 {
                    self.summary.tails.push(rest);
                }
            }
            // A base had at least a header when it was renamed.
            _ if self.is_base(self.index) => return Err(LoadError::NoBase { file: name.to_owned() }),
            Some(Format::Rc1) | None => {
                // A crash can leave a new log empty. But the header of a base's own log was durable before that base.
                if (self.index == 1 && self.is_base(0))
                    || self.log_with_header == Some(self.expected(self.index).1)
                {
                    self.summary.add(Damage { file: name.to_owned(), at: 0, len: HEADER_LEN as u64 });
                }
                self.summary.tails.extend((tail > 0).then_some(rest));
            }
        }
        // Records in this file show that the tails of earlier files were damage, not the end of the AOF.
        if current.records > 0 {
            let earlier = |damage: &Damage| damage.file != name && damage.file != self.names.rc1();
            let (holes, tails) = std::mem::take(&mut self.summary.tails).into_iter().partition(earlier);
            self.summary.tails = tails;
            let holes: Vec<Damage> = holes;
            holes.into_iter().for_each(|damage| self.summary.add(damage));
        }
        self.previous_end = (self.expected(self.index).0 == FileKind::Log).then_some(at);
        self.index += 1;
        Ok(())
    }

    /// Returns whether the file at `index` is a base in this server's own format.
    fn is_base(&self, index: usize) -> bool {
        index == 0 && matches!(self.chain.base, Some(Base::Framed(_)))
    }

    /// Returns the kind and number that the header of a file must have, according to its name.
    fn expected(&self, index: usize) -> (FileKind, u64) {
        match self.chain.base {
            Some(Base::Framed(number)) if index == 0 => (FileKind::Base, number),
            // An RC1 file counts as base 0.
            Some(_) if index == 0 => (FileKind::Base, 0),
            Some(_) => (FileKind::Log, self.chain.logs[index - 1]),
            None => (FileKind::Log, self.chain.logs[index]),
        }
    }

    /// Prepares the files for writing: truncates torn tails, removes obsolete files, and opens or creates the
    /// last log. `origin` is used for a new log.
    pub fn finish(mut self, allow_truncated: bool, origin: Origin) -> Result<Ready<L>, LoadError> {
        if let Some(tail) = self.summary.tails.first().filter(|_| !allow_truncated) {
            return Err(LoadError::Truncated(tail.clone()));
        }
        for tail in &self.summary.tails {
            truncate_tail(&mut self.layer, tail)?;
        }
        // The last log is continued only if its header was read. Otherwise a new log is created below.
        let last = self.chain.logs.last().copied();
        let header =
            self.summary.header.filter(|header| header.kind == FileKind::Log && Some(header.number) == last);
        // A killed process can leave data that is in the page cache but not on disk. Clients and peers are
        // about to see that data, so it must be made durable first. Only then may older files be removed.
        sync_all(&mut self.layer, &self.files)?;
        // All logs are durable now, so their overlap marks are no longer needed.
        for (name, overlap) in &self.overlaps {
            let file =
                uninterrupted(|| self.layer.open(name)).map_err(|error| io_error(name, "open", &error))?;
            overlap.clear(&mut self.layer, &file);
        }
        // The node continues from these files, so they are current again.
        self.chain.leftovers.extend(self.stale_marker);
        let mut rewriter = Rewriter::new(self.layer, self.names.clone(), &self.chain);
        rewriter.remove_leftovers(&self.chain);
        let (log, salt) = match (last, header) {
            (Some(number), Some(header)) => {
                let name = self.names.log(number);
                let layer = rewriter.layer_mut();
                let size = size(layer, &name)?;
                let file =
                    uninterrupted(|| layer.open(&name)).map_err(|error| io_error(&name, "open", &error))?;
                (LogFile { file, number, size }, header.salt)
            }
            _ => {
                let number = last.map_or(1, |number| number + 1);
                let made = rewriter.make_log(number, origin);
                let file = self.names.log(number);
                (made.map_err(|failure| LoadError::Io { file, failure })?, origin.salt)
            }
        };
        Ok(Ready { log, salt, rewriter, summary: self.summary, chain: self.chain })
    }
}

/// A loaded AOF that is ready for appending.
#[derive(Debug)]
pub struct Ready<L: FileLayer> {
    /// The log to append to.
    pub log: LogFile<L::File>,
    /// The salt in that log's header.
    pub salt: u64,
    /// Creates the files of the next rewrite.
    pub rewriter: Rewriter<L>,
    /// The statistics of loading.
    pub summary: Summary,
    /// The files that were loaded.
    #[cfg_attr(not(feature = "internals"), expect(dead_code))]
    pub chain: Chain,
}

impl Summary {
    /// Records a damaged range.
    pub fn add(&mut self, damage: Damage) {
        self.damage_count += 1;
        match self.damaged_files.last_mut() {
            Some((file, bytes)) if *file == damage.file => *bytes += damage.len,
            _ => self.damaged_files.push((damage.file.clone(), damage.len)),
        }
        if self.damages.len() < MAX_DAMAGES {
            self.damages.push(damage);
        }
    }
}

fn truncate_tail<L: FileLayer>(layer: &mut L, tail: &Damage) -> Result<(), LoadError> {
    let name = &tail.file;
    let file = uninterrupted(|| layer.open(name)).map_err(|error| io_error(name, "open", &error))?;
    uninterrupted(|| layer.truncate(&file, tail.at))
        .and_then(|()| uninterrupted(|| layer.sync(&file)))
        .map_err(|error| io_error(name, "truncate", &error))
}

/// Makes these files and their directory durable.
fn sync_all<L: FileLayer>(layer: &mut L, files: &[String]) -> Result<(), LoadError> {
    for name in files {
        let file = uninterrupted(|| layer.open(name)).map_err(|error| io_error(name, "open", &error))?;
        uninterrupted(|| layer.sync(&file)).map_err(|error| io_error(name, "fsync", &error))?;
    }
    if files.is_empty() {
        return Ok(());
    }
    uninterrupted(|| layer.sync_dir()).map_err(|error| io_error("", "fsync of the directory", &error))
}

fn size<L: FileLayer>(layer: &mut L, name: &str) -> Result<u64, LoadError> {
    let file = uninterrupted(|| layer.open(name)).map_err(|error| io_error(name, "open", &error))?;
    uninterrupted(|| layer.size(&file)).map_err(|error| io_error(name, "size", &error))
}

fn io_error(file: &str, call: &'static str, error: &io::Error) -> LoadError {
    LoadError::Io { file: file.to_owned(), failure: Failure::new(call, error) }
}
