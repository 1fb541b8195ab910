//! `disque-check-aof --backup`: copies everything that a node stores, while the node keeps running.
//!
//! The copy is consistent for these reasons. Records are only appended, and a file of the append-only file
//! (AOF) is no longer written once the next one has been started. Sizes are therefore taken from the last
//! file to the first, so a file whose successor has records is complete. All files are opened before the
//! first is copied, so a rewrite that removes them meanwhile does no harm. The node table is replaced
//! atomically and is opened after the AOF, so it has every policy and member that a copied job depends on.
//!
//! Segments never change, and a lock keeps the node from deleting any. The segments that the copied
//! records refer to are copied last.
//!
//! A backup often runs in the node's container, where exceeding the memory limit gets the node killed. If its jobs do not
//! fit into a small part of that limit, it reads the copy several times, for one partition of the jobs each time.

use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use super::files::{self, split, truncate};
use super::jobs::Jobs;
use super::manifest::{Entry, MANIFEST, Manifest, Role};
use super::report::Report;
use super::segments::{self, Segments};
use super::unfinished::Unfinished;
use super::verify::{read_nodes, summary};
use super::{INCOMPLETE, INVALID, STALE, Terminal, VALID, bytes, path_text, print_line, repair_advice};
use crate::aof::{FileLayer as _, Marker, Names};
use crate::bus::cluster_name_file;
use crate::config::{self, Invocation};
use crate::disk::{OsFiles, memory_limit};
use crate::types::{UnixMillis, counted};

/// How often to try opening the files. A rewrite can remove one between listing and opening, but hardly this
/// often.
const ATTEMPTS: usize = 100;
/// The jobs may take the memory limit divided by this. A full node, with the advised `maxmemory`, takes four fifths of it.
const MEMORY_DIVISOR: u64 = 12;

/// The paths of a node's files that the command line gives.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Locations {
    /// The node's configuration file, which names the others.
    pub(super) config: Option<PathBuf>,
    pub(super) aof: Option<PathBuf>,
    pub(super) nodes: Option<PathBuf>,
    pub(super) acl: Option<PathBuf>,
}

impl Locations {
    /// Returns the error message for an AOF of which no file exists.
    fn not_found(&self, aof: &Path) -> String {
        let hint = if self.aof.is_none() { RELATIVE_DIR } else { "" };
        format!("Cannot open file: {}{hint}", path_text(aof))
    }

    /// Returns the path of the AOF, and the other files to copy.
    fn resolve(&self) -> io::Result<(PathBuf, Vec<(Role, PathBuf)>)> {
        let (mut aof, mut nodes, mut acl) = (self.aof.clone(), self.nodes.clone(), self.acl.clone());
        if let Some(path) = &self.config {
            let start_dir = std::env::current_dir()?;
            let parsed = config::parse([start_dir.join(path).into()], &start_dir, &mut config::read_source);
            let Invocation::Run(startup) = parsed.map_err(io::Error::other)? else {
                unreachable!("a path is no option")
            };
            let config = startup.config;
            if aof.is_none() && !config.appendonly {
                return Err(io::Error::other(format!(
                    "{} sets appendonly no, so the AOF may be missing or old; to copy it anyway, name it",
                    path_text(path)
                )));
            }
            aof.get_or_insert(config.path_of(config.appendfilename.path()));
            nodes.get_or_insert(config.path_of(config.cluster_config_file.path()));
            acl = acl.or(config.aclfile.as_ref().map(|path| config.path_of(path)));
        }
        let aof = aof.expect("the command line names it or the configuration");
        let nodes = nodes.or(Some(split(&aof).0.join("nodes.conf")).filter(|path| path.exists()));
        let name = nodes.as_deref().map(cluster_name_file).filter(|path| path.exists());
        let others = [(Role::Nodes, nodes), (Role::Acl, acl), (Role::ClusterName, name)];
        Ok((aof, others.into_iter().filter_map(|(role, path)| Some((role, path?))).collect()))
    }
}

/// Copies the files of a node into a directory, reads the copy as a server would, and writes the manifest. A backup
/// that does not get as far as the manifest is removed.
pub(super) fn backup(locations: &Locations, to: &Path, terminal: &mut Terminal<'_>) -> io::Result<u8> {
    let (path, others) = locations.resolve()?;
    let (dir, name) = split(&path);
    let names = Names::new(&name);
    if !dir.is_dir() {
        return print_line(terminal, &locations.not_found(&path)).map(|()| INVALID);
    }
    let mut output = Unfinished::default();
    output.create_dir(to)?;
    if !names.all(&OsFiles::new(to)?.list()?).is_empty() || to.join(MANIFEST).exists() {
        print_line(
            terminal,
            &format!("{} has files of {name} already; name an empty directory", path_text(to)),
        )?;
        return Ok(INVALID);
    }
    let (created, _lock) = (files::now(), segments::keep_segments(&dir));
    let mut sources: Vec<(Role, Source)> = match open(&dir, &names)? {
        Ok(files) if files.is_empty() => {
            print_line(terminal, &locations.not_found(&path))?;
            return Ok(INVALID);
        }
        Ok(files) => files.into_iter().map(|file| (Role::Aof, file)).collect(),
        Err(reason) => return print_line(terminal, &format!("ERROR: {reason}")).map(|()| INVALID),
    };
    for (role, path) in others {
        sources.push((role, open_other(&path, to)?));
    }
    let mut total = 0;
    for (_, (name, file, size)) in &sources {
        total += output.copy(file, *size, &to.join(name))?;
    }
    let mut copied: Vec<(Role, String)> =
        sources.into_iter().map(|(role, (name, ..))| (role, name)).collect();
    let (report, segments) = read_and_copy_segments(&to.join(&name), &dir, &mut output, terminal)?;
    for segment in segments {
        total += to.join(&segment).metadata()?.len();
        copied.push((Role::Aof, segment));
    }
    print_line(
        terminal,
        &format!("copied {}, {}", counted(copied.len() as u64, "file", "files"), bytes(total)),
    )?;
    match copied.iter().find(|(role, _)| *role == Role::Nodes) {
        Some((_, name)) => print_line(terminal, &summary(&read_nodes(&to.join(name))?))?,
        None => print_line(terminal, NO_NODE_TABLE)?,
    }
    let is_readable = report.error.is_none();
    let outcome = conclude(report, to, terminal)?;
    if !is_readable {
        return Ok(outcome);
    }
    let files = copied.iter().map(|(role, name)| Entry::of(to, *role, name)).collect::<io::Result<_>>()?;
    let advice = repair_advice(&to.join(&name));
    output.add(to.join(MANIFEST));
    Manifest { created, aof_name: name, files }.write(to)?;
    output.keep();
    if outcome == INVALID {
        // The copy stays, because it may be the only one with the other jobs.
        print_line(terminal, &format!("{DAMAGED_SOURCE}\n{advice}"))?;
    }
    Ok(outcome)
}

/// Opens a file that is not part of the AOF, and makes way for its copy in the directory `to`.
fn open_other(path: &Path, to: &Path) -> io::Result<Source> {
    let file = File::open(path).map_err(|error| io::Error::other(format!("{}: {error}", path_text(path))))?;
    // Scripts for earlier releases copy the node table themselves, perhaps beforehand.
    let target = to.join(split(path).1);
    if target.exists() {
        if std::fs::read(&target)? != std::fs::read(path)? || target.canonicalize()? == path.canonicalize()? {
            return Err(io::Error::other(format!(
                "{} exists already; name an empty directory",
                path_text(&target)
            )));
        }
        std::fs::remove_file(target)?;
    }
    // `u64::MAX` copies the whole file.
    Ok((split(path).1, file, u64::MAX))
}

/// Reads the copied AOF at `path`, and copies and verifies the segments in `dir` that it refers to. Returns the report, and
/// the names of those segments.
fn read_and_copy_segments(
    path: &Path,
    dir: &Path,
    output: &mut Unfinished,
    terminal: &mut Terminal<'_>,
) -> io::Result<(Report, BTreeSet<String>)> {
    let (to, name) = split(path);
    let (names, listed) = (Names::new(&name), BTreeSet::from_iter(OsFiles::new(dir)?.list()?));
    let mut jobs =
        Jobs::within(memory_limit(Path::new("/")).map_or(u64::MAX, |limit| limit.bytes / MEMORY_DIVISOR));
    let (mut copied, mut segments, now) = (BTreeSet::new(), Segments::default(), files::now());
    loop {
        let report = files::read_without_segments(path, jobs, terminal)?;
        let mut report =
            report.ok_or_else(|| io::Error::other(format!("{} has disappeared", path_text(path))))?;
        // Includes expired jobs, in case the clock is earlier when the backup is restored.
        let mut numbers = BTreeSet::new();
        numbers.extend(report.jobs.references(UnixMillis(0)).map(|reference| reference.at.segment));
        for segment in numbers.into_iter().map(|number| names.segment(number)) {
            if listed.contains(&segment) && !copied.contains(&segment) {
                output.copy(&File::open(dir.join(&segment))?, u64::MAX, &to.join(&segment))?;
                copied.insert(segment);
            }
        }
        if report.error.is_none() && !files::is_single(path) {
            segments.verify(path, &report.jobs, now, terminal)?;
        }
        if !report.jobs.next_partition(now) {
            return Ok((Report { segments, now, ..report }, copied));
        }
        // A failure to print the progress must not stop the backup.
        let _ = writeln!(
            terminal.progress,
            "reading the copy again for further jobs, to stay within the memory limit"
        );
        jobs = report.jobs;
    }
}

const DAMAGED_SOURCE: &str = "The node's files are damaged. Run BGREWRITEAOF on it, and make another backup. A job \
     whose spilled body is damaged must end first.";

const RELATIVE_DIR: &str = "\nIf the configuration has a relative dir or none, run this in the server's working directory, or \
     name the AOF as well";

const NO_NODE_TABLE: &str = "WARNING: there is no nodes.conf beside the AOF, so this backup lacks the node's identity, policies, \
     pauses, schedules, bindings and users; name the file with --nodes, or use --config";

/// A file's name, its handle, and the number of bytes to copy.
type Source = (String, File, u64);

/// Opens the base and the logs. The inner error says why they would not have all jobs.
fn open(dir: &Path, names: &Names) -> io::Result<Result<Vec<Source>, String>> {
    let mut attempts = 0;
    loop {
        attempts += 1;
        let listed = OsFiles::new(dir)?.list()?;
        let chain = names.chain(&listed);
        if chain.as_ref().is_ok_and(|chain| names.is_incomplete(&listed, chain)) {
            return Ok(Err(INCOMPLETE.to_owned()));
        }
        if let Some(marker) =
            chain.as_ref().ok().and_then(|chain| names.find_marker(Marker::Stale, &listed, chain))
        {
            let remedy = "Turn it on again. To copy the old jobs anyway, delete";
            return Ok(Err(format!("{STALE}. {remedy} {}", path_text(&dir.join(marker)))));
        }
        let opened = chain.as_ref().map(|chain| {
            let files = names.files(chain).into_iter();
            files
                .map(|name| File::open(dir.join(&name)).map(|file| (name, file)))
                .collect::<io::Result<Vec<_>>>()
        });
        match opened {
            Ok(Ok(files)) => return with_sizes(files).map(Ok),
            Ok(Err(error)) if error.kind() != io::ErrorKind::NotFound || attempts == ATTEMPTS => {
                return Err(error);
            }
            Err(missing) if attempts == ATTEMPTS => return Ok(Err(missing.to_string())),
            // A file is missing, perhaps because a rewrite has just removed it. Lists the files again.
            Ok(Err(_)) | Err(_) => {}
        }
    }
}

/// Takes the sizes from the last file to the first. The module documentation explains why.
fn with_sizes(files: Vec<(String, File)>) -> io::Result<Vec<Source>> {
    let mut sources = Vec::new();
    for (name, file) in files.into_iter().rev() {
        let size = file.metadata()?.len();
        sources.push((name, file, size));
    }
    sources.reverse();
    Ok(sources)
}

/// Prints the report on the copy, and returns the exit status. Truncates a record that was being written when its file was
/// measured, which is safe because that record had not been confirmed.
fn conclude(mut report: Report, dir: &Path, terminal: &mut Terminal<'_>) -> io::Result<u8> {
    for tail in std::mem::take(&mut report.found.tails) {
        truncate(&dir.join(&tail.file), tail.at)?;
        let (file, len) = (&tail.file, bytes(tail.len));
        print_line(
            terminal,
            &format!("WARNING: {file}: left out its last {len}, which are not a whole record"),
        )?;
    }
    print_line(terminal, &report.text())?;
    Ok(if report.is_valid() { VALID } else { INVALID })
}
