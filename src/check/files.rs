//! Verifies files in this server's format for `disque-check-aof`: a single file, or all files of
//! an append-only file (AOF). It also has the file helpers of the other subcommands.
//!
//! A base is closed by an `End` record. A *tail* is an incomplete record at the end of a file, as a crash
//! leaves it. Any other unreadable range is damage.

use std::fs::{DirBuilder, File};
use std::io::{self, Read as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use super::jobs::Jobs;
use super::options::Options;
use super::progress::Progress;
use super::repair::repair;
use super::report::Report;
use super::segments::{self, Segments};
use super::{INCOMPLETE, INVALID, Terminal, VALID, path_text, print_line};
use crate::aof::{
    Damage, FileHeader, FileKind, FileLayer as _, Format, HEADER_LEN, HeaderError, LoadError, Loader, Names,
    Next, OwnerRecord, Reader, Record, Step, Summary, recover_header,
};
use crate::disk::{Access, OsFiles};
use crate::types::UnixMillis;

pub(super) fn now() -> UnixMillis {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    UnixMillis(since.map_or(0, |since| since.as_millis() as u64))
}

/// Prints the report, repairs the files if `--fix` asks for it, and returns the exit status.
pub(super) fn verify(options: &Options, terminal: &mut Terminal<'_>) -> io::Result<u8> {
    let Some(report) = read_with_segments(&options.file, terminal)? else {
        return print_line(terminal, &format!("Cannot open file: {}", path_text(&options.file)))
            .map(|()| INVALID);
    };
    if options.json {
        print_line(terminal, &report.json().to_string())?;
    } else {
        print_line(terminal, &report.text())?;
    }
    if report.is_valid() {
        return Ok(VALID);
    }
    // If reading ended early, the report does not list all that a repair would have to remove.
    if !options.fix || report.error.is_some() || !report.is_damaged() {
        return Ok(INVALID);
    }
    repair(&options.file, &report, terminal)
}

/// Returns whether `path` means one file, instead of the `appendfilename` of an AOF with further files. The
/// name alone does not tell, because the one file of Disque 1.0-rc1 (RC1) is named by its `appendfilename`.
pub(super) fn is_single(path: &Path) -> bool {
    let (dir, name) = split(path);
    let names = Names::new(&name);
    let listed = OsFiles::new(&dir).and_then(|mut layer| layer.list()).unwrap_or_default();
    let alone = names.chain(&listed).is_ok_and(|chain| names.files(&chain).iter().all(|file| *file == name));
    alone && path.is_file()
}

/// Reads one file, or all files of an AOF with their segments. Returns `None` if there is neither.
pub(super) fn read_with_segments(path: &Path, terminal: &mut Terminal<'_>) -> io::Result<Option<Report>> {
    let _lock = segments::keep_segments(&split(path).0);
    let Some(mut report) = read_without_segments(path, Jobs::new(), terminal)? else { return Ok(None) };
    if report.error.is_none() && !is_single(path) {
        report.segments.verify(path, &report.jobs, report.now, terminal)?;
    }
    Ok(Some(report))
}

/// Like `read_with_segments`, but applies the records to `jobs`, and does not verify the segments.
pub(super) fn read_without_segments(
    path: &Path,
    jobs: Jobs,
    terminal: &mut Terminal<'_>,
) -> io::Result<Option<Report>> {
    if is_single(path) {
        return read_single_file(path, jobs, terminal).map(Some);
    }
    let (dir, name) = split(path);
    let Ok(layer) = OsFiles::new(&dir).map(OsFiles::read_only) else { return Ok(None) };
    let loader = match Loader::new(layer, Names::new(&name)) {
        Ok(loader) if loader.files().is_empty() => return Ok(None),
        Ok(loader) => loader,
        Err(error) => return Ok(Some(error_report(error.to_string()))),
    };
    read_whole_aof(loader, jobs, terminal).map(Some)
}

/// How [`visit_records`] has ended.
pub(super) enum Visit {
    /// All readable records were visited, and this many damaged ranges were skipped.
    Complete { damages: u64 },
    /// Reading ended early, for this reason.
    Stopped(String),
    /// The path names neither a file nor an AOF.
    NoFiles,
}

impl Visit {
    /// Returns the number of damaged ranges, or the message for the user if `path` was not read to its end.
    pub(super) fn damages(self, path: &Path) -> Result<u64, String> {
        match self {
            Visit::Complete { damages } => Ok(damages),
            Visit::Stopped(reason) => Err(reason),
            Visit::NoFiles => Err(format!("Cannot open file: {}", path_text(path))),
        }
    }
}

/// Passes all records of one file, or of a whole AOF, to `visit`.
pub(super) fn visit_records(
    path: &Path,
    terminal: &mut Terminal<'_>,
    mut visit: impl FnMut(Record<'_>) -> io::Result<()>,
) -> io::Result<Visit> {
    if is_single(path) {
        let mut damages = 0;
        let outcome = walk(path, |_, item| match item {
            Item::Record(record) => visit(record),
            Item::Damaged(_) => {
                damages += 1;
                Ok(())
            }
            Item::Owner(_) | Item::Unknown | Item::Tail(_) => Ok(()),
        })?;
        return Ok(match outcome {
            Walk::Framed { .. } | Walk::WithoutHeader => Visit::Complete { damages },
            Walk::Stopped(reason) => Visit::Stopped(reason),
        });
    }
    let (dir, name) = split(path);
    let Ok(layer) = OsFiles::new(&dir).map(OsFiles::read_only) else { return Ok(Visit::NoFiles) };
    let mut loader = match Loader::new(layer, Names::new(&name)) {
        Ok(loader) if loader.files().is_empty() => return Ok(Visit::NoFiles),
        Ok(loader) if loader.is_incomplete() => return Ok(Visit::Stopped(INCOMPLETE.to_owned())),
        Ok(loader) => loader,
        Err(error) => return Ok(Visit::Stopped(error.to_string())),
    };
    let mut progress = Progress::new(terminal.progress, loader.summary().bytes);
    let mut outcome = Ok(());
    loop {
        let step = loader.step(PROGRESS_STEP_BYTES, &mut |record| {
            if outcome.is_ok() {
                outcome = visit(record);
            }
        });
        match step {
            Ok(Step::More) => progress.at(loader.summary().bytes_read),
            Ok(Step::Done) => break,
            Err(error) => return Ok(Visit::Stopped(error.to_string())),
        }
    }
    outcome?;
    Ok(Visit::Complete { damages: loader.summary().damage_count })
}

/// How many bytes are read between two progress updates.
const PROGRESS_STEP_BYTES: usize = 16 << 20;

/// Splits a path into its directory and its file name.
pub(super) fn split(path: &Path) -> (PathBuf, String) {
    let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
    (dir.to_owned(), path.file_name().unwrap_or_default().to_string_lossy().into_owned())
}

/// Returns the permissions for new files in `dir` that are derived from the file or AOF `source`.
pub(super) fn access_in(dir: &Path, source: &Path) -> Option<Access> {
    let (source_dir, name) = split(source);
    Access::of_log(&source_dir, &Names::new(&name)).map(|access| access.in_directory(dir))
}

/// Creates a directory and its missing parents, so that they survive a power loss.
pub(super) fn create_dir_durably(dir: &Path, mode: u32) -> io::Result<()> {
    let dir = std::path::absolute(dir)?;
    // Syncs at least one parent, because a script may have created the directory a moment ago.
    let new = dir.ancestors().take_while(|dir| !dir.exists()).count().max(1);
    let with_path =
        |error: io::Error| io::Error::new(error.kind(), format!("cannot create {}: {error}", dir.display()));
    DirBuilder::new().recursive(true).mode(mode).create(&dir).map_err(with_path)?;
    for parent in dir.ancestors().skip(1).take(new) {
        match File::open(parent).and_then(|parent| crate::disk::sync_directory(&parent)) {
            // A parent that this user cannot read, or on a read-only file system, has no entry that was
            // created here.
            Err(error)
                if matches!(
                    error.kind(),
                    io::ErrorKind::PermissionDenied
                        | io::ErrorKind::InvalidInput
                        | io::ErrorKind::ReadOnlyFilesystem
                ) => {}
            synced => synced?,
        }
    }
    Ok(())
}

fn error_report(error: String) -> Report {
    Report { error: Some(error), ..empty_report() }
}

fn empty_report() -> Report {
    Report {
        files: Vec::new(),
        found: Summary::default(),
        error: None,
        is_incomplete: false,
        is_stale: false,
        jobs: Jobs::new(),
        segments: Segments::default(),
        now: now(),
    }
}

/// Reads an AOF as the server would load it, without changing anything.
fn read_whole_aof(
    mut loader: Loader<OsFiles>,
    jobs: Jobs,
    terminal: &mut Terminal<'_>,
) -> io::Result<Report> {
    let mut report =
        Report { jobs, is_incomplete: loader.is_incomplete(), is_stale: loader.is_stale(), ..empty_report() };
    let mut layer = loader.layer().clone();
    for file in loader.files() {
        let size = layer.open(file).and_then(|open| layer.size(&open)).unwrap_or(0);
        report.files.push((file.clone(), size));
    }
    let mut progress = Progress::new(terminal.progress, loader.summary().bytes);
    let jobs = &mut report.jobs;
    let outcome: Result<(), LoadError> = loop {
        match loader.step(PROGRESS_STEP_BYTES, &mut |record| jobs.apply(&record)) {
            Ok(Step::More) => progress.at(loader.summary().bytes_read),
            Ok(Step::Done) => break Ok(()),
            Err(error) => break Err(error),
        }
    };
    report.found = loader.summary().clone();
    report.error = outcome.err().map(|error| error.to_string());
    Ok(report)
}

/// Reads a single file in any format. Records about jobs that are in another file do not count.
pub(super) fn read_single_file(path: &Path, jobs: Jobs, terminal: &mut Terminal<'_>) -> io::Result<Report> {
    let name = split(path).1;
    let size = path.metadata()?.len();
    let mut report = Report { jobs, ..empty_report() };
    report.files.push((name.clone(), size));
    report.found.bytes = size;
    let (mut is_complete, mut owner_records) = (false, 0);
    let mut progress = Progress::new(terminal.progress, size);
    let outcome = walk(path, |at, item| {
        progress.at(at);
        match item {
            Item::Record(record) => {
                // A complete base ends with an `End` record that counts all records before it.
                is_complete = record
                    == Record::End { records: report.found.records + report.found.unknown + owner_records };
                report.found.records += 1;
                report.jobs.apply(&record);
            }
            Item::Owner(_) => owner_records += 1,
            Item::Unknown => report.found.unknown += 1,
            Item::Damaged(len) => {
                report.found.add(Damage { file: name.clone(), at, len });
            }
            Item::Tail(len) => report.found.tails.push(Damage { file: name.clone(), at, len }),
        }
        Ok(())
    })?;
    match outcome {
        Walk::Stopped(reason) => report.error = Some(reason),
        Walk::Framed { header, has_damaged_copy } => {
            if has_damaged_copy {
                report.found.add(Damage { file: name.clone(), at: 0, len: 0 });
            }
            if header.kind == FileKind::Base && !is_complete {
                report.error = Some(format!("{name} is a base, and its last part is missing"));
            }
        }
        Walk::WithoutHeader => {}
    }
    Ok(report)
}

/// An item that `walk` finds in a file. `Damaged` and `Tail` hold a length in bytes.
pub(super) enum Item<'a> {
    Record(Record<'a>),
    /// A record that names the node that owns a job.
    Owner(OwnerRecord),
    /// A record of a later version.
    Unknown,
    Damaged(u64),
    Tail(u64),
}

/// How [`walk`] has ended.
pub(super) enum Walk {
    /// The file was read to its end, and has a header. One of the header's copies may be damaged.
    Framed { header: FileHeader, has_damaged_copy: bool },
    /// The file was read to its end, and has no header, like a file of RC1.
    WithoutHeader,
    /// Reading ended early, for this reason.
    Stopped(String),
}

/// Reads a file from start to end, and passes each item with its offset to `visit`.
pub(super) fn walk(path: &Path, mut visit: impl FnMut(u64, Item<'_>) -> io::Result<()>) -> io::Result<Walk> {
    let mut file = File::open(path)?;
    let mut reader = recovered_header(path)?.map_or_else(Reader::new, Reader::with_recovered_header);
    loop {
        match reader.advance() {
            Err(error) => return Ok(Walk::Stopped(error.to_string())),
            Ok(Next::Record { at, record, .. }) => visit(at, Item::Record(record))?,
            Ok(Next::Unknown { at, .. }) => {
                visit(at, reader.owner_record().map_or(Item::Unknown, Item::Owner))?
            }
            Ok(Next::Damaged { at, len }) => visit(at, Item::Damaged(len))?,
            Ok(Next::NeedMore) => drop(reader.fill(|room| file.read(room))?),
            Ok(Next::End { at, tail }) => {
                if tail > 0 {
                    visit(at, Item::Tail(tail))?;
                }
                return Ok(match reader.format() {
                    Some(Format::Framed { header, damaged }) => {
                        Walk::Framed { header, has_damaged_copy: damaged }
                    }
                    _ => Walk::WithoutHeader,
                });
            }
        }
    }
}

/// Returns the header of a file and its major version, if one copy of it is intact.
pub(super) fn stored_header(path: &Path) -> io::Result<Result<(FileHeader, u16), HeaderError>> {
    let mut bytes = Vec::new();
    File::open(path)?.take(HEADER_LEN as u64).read_to_end(&mut bytes)?;
    let Some(bytes) = bytes.first_chunk() else { return Ok(Err(HeaderError::Damaged)) };
    Ok(FileHeader::decode(bytes).map(|(header, _)| (header, FileHeader::major_version(bytes))))
}

/// Returns a replacement for the header of a base or log that has lost its own, if its frames yield one.
pub(super) fn recovered_header(path: &Path) -> io::Result<Option<FileHeader>> {
    let (dir, name) = split(path);
    let Some((kind, number)) = Names::kind_and_number(&name) else { return Ok(None) };
    let Err(HeaderError::Damaged | HeaderError::NotOurs) = stored_header(path)? else { return Ok(None) };
    let mut layer = OsFiles::new(&dir)?.read_only();
    let file = layer.open(&name)?;
    recover_header(&mut layer, &file, kind, number)
}

pub(super) fn truncate(path: &Path, at: u64) -> io::Result<()> {
    let file = File::options().write(true).open(path)?;
    file.set_len(at)?;
    file.sync_all()
}

/// Writes `bytes` at the offset `at` and clears the buffer. Returns the offset after them.
pub(super) fn append(
    layer: &mut OsFiles,
    file: &<OsFiles as crate::aof::FileLayer>::File,
    mut at: u64,
    bytes: &mut Vec<u8>,
) -> io::Result<u64> {
    let mut rest = &bytes[..];
    while !rest.is_empty() {
        let written = layer.write(file, at, rest)?;
        at += written as u64;
        rest = &rest[written..];
    }
    bytes.clear();
    Ok(at)
}
