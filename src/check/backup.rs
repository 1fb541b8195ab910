//! `--backup`: copies all that a node stores, while it runs.
//!
//! Records are only appended, and no file of the AOF is written any more once the next one has been begun. So sizes are taken from the
//! last file to the first: a file that has a successor with records is then whole. All files are open before the first is
//! copied, and a rewrite that removes them meanwhile takes nothing away. The node table is replaced atomically, and is opened
//! after the AOF, so it knows every policy and member that a copied job depends on.
//!
//! Segments never change, and a lock keeps the node from deleting any. Those that the copied records refer to are copied last.

use std::collections::BTreeSet;
use std::fs::{File, Permissions};
use std::io::{self, Read as _};
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use super::files::{self, cut, read, split};
use super::manifest::{Entry, MANIFEST, Manifest, Role};
use super::segments;
use super::verify::{read_nodes, summary};
use super::{INVALID, Terminal, VALID, bytes, say, shown};
use crate::aof::{FileLayer as _, Names};
use crate::bus::cluster_name_file;
use crate::config::{self, Invocation};
use crate::disk::OsFiles;
use crate::types::{UnixMillis, counted};

/// A rewrite may remove files between the moments in which they are listed and opened, but hardly so often.
const ATTEMPTS: usize = 100;

/// Where a node's files are, as far as the command line says.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Locations {
    /// The node's configuration file, which names the others.
    pub(super) config: Option<PathBuf>,
    pub(super) aof: Option<PathBuf>,
    pub(super) nodes: Option<PathBuf>,
    pub(super) acl: Option<PathBuf>,
}

impl Locations {
    /// What to say if the AOF has no files.
    fn not_found(&self, aof: &Path) -> String {
        let hint = if self.aof.is_none() { RELATIVE_DIR } else { "" };
        format!("Cannot open file: {}{hint}", shown(aof))
    }

    /// The name of the AOF, and the other files to copy.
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
                    "{} does not set appendonly yes, so the AOF may be missing or old; to copy it anyway, name it",
                    shown(path)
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

/// Copies the files of a node into a directory, reads the copy as a server would, and writes the manifest.
pub(super) fn backup(locations: &Locations, to: &Path, terminal: &mut Terminal<'_>) -> io::Result<u8> {
    let (path, others) = locations.resolve()?;
    let (dir, name) = split(&path);
    let names = Names::new(&name);
    if !dir.is_dir() {
        return say(terminal, &locations.not_found(&path)).map(|()| INVALID);
    }
    // Jobs and password hashes are not for other users.
    files::create_dir_durably(to, 0o700)?;
    if !names.all(&OsFiles::new(to)?.list()?).is_empty() || to.join(MANIFEST).exists() {
        say(terminal, &format!("{} has files of {name} already; name an empty directory", shown(to)))?;
        return Ok(INVALID);
    }
    let (created, _lock) = (files::now(), segments::keep_segments(&dir));
    let mut sources: Vec<(Role, Source)> = match open(&dir, &names)? {
        Ok(files) if files.is_empty() => {
            say(terminal, &locations.not_found(&path))?;
            return Ok(INVALID);
        }
        Ok(files) => files.into_iter().map(|file| (Role::Aof, file)).collect(),
        Err(missing) => return say(terminal, &format!("ERROR: {missing}")).map(|()| INVALID),
    };
    for (role, path) in others {
        let file =
            File::open(&path).map_err(|error| io::Error::other(format!("{}: {error}", shown(&path))))?;
        // Scripts for earlier releases copy the node table themselves, perhaps beforehand.
        let target = to.join(split(&path).1);
        if target.exists() {
            if std::fs::read(&target)? != std::fs::read(&path)?
                || target.canonicalize()? == path.canonicalize()?
            {
                return Err(io::Error::other(format!(
                    "{} exists already; name an empty directory",
                    shown(&target)
                )));
            }
            std::fs::remove_file(target)?;
        }
        sources.push((role, (split(&path).1, file, u64::MAX)));
    }
    let mut total = 0;
    for (_, (name, file, size)) in &sources {
        total += copy(file, *size, &to.join(name))?;
    }
    let mut copied: Vec<(Role, String)> =
        sources.into_iter().map(|(role, (name, ..))| (role, name)).collect();
    for segment in segments_of(&to.join(&name), &dir, terminal)? {
        total += copy(&File::open(dir.join(&segment))?, u64::MAX, &to.join(&segment))?;
        copied.push((Role::Aof, segment));
    }
    say(terminal, &format!("copied {}, {}", counted(copied.len() as u64, "file", "files"), bytes(total)))?;
    match copied.iter().find(|(role, _)| *role == Role::Nodes) {
        Some((_, name)) => say(terminal, &summary(&read_nodes(&to.join(name))?))?,
        None => say(terminal, NO_NODE_TABLE)?,
    }
    let outcome = verify(&to.join(&name), to, terminal)?;
    let files = copied.iter().map(|(role, name)| Entry::of(to, *role, name)).collect::<io::Result<_>>()?;
    Manifest { created, aof_name: name, files }.write(to).map(|()| outcome)
}

/// The segments in `dir` that a copied log refers to.
fn segments_of(copy: &Path, dir: &Path, terminal: &mut Terminal<'_>) -> io::Result<Vec<String>> {
    let (names, listed) = (Names::new(&split(copy).1), BTreeSet::from_iter(OsFiles::new(dir)?.list()?));
    if listed.iter().all(|name| names.segment_number(name).is_none()) {
        return Ok(Vec::new());
    }
    let Some(report) = files::read_records(copy, terminal)? else { return Ok(Vec::new()) };
    // With the expired ones, in case the clock is earlier when the backup is restored.
    let mut numbers = BTreeSet::new();
    numbers.extend(report.jobs.references(UnixMillis(0)).map(|reference| reference.at.segment));
    Ok(numbers.into_iter().map(|number| names.segment(number)).filter(|name| listed.contains(name)).collect())
}

const RELATIVE_DIR: &str = "\nIf the configuration has a relative dir or none, run this in the server's working directory, or \
     name the AOF as well";

const NO_NODE_TABLE: &str = "WARNING: there is no nodes.conf beside the AOF, so this backup lacks the node's identity, policies, \
     pauses, schedules, bindings and users; name the file with --nodes, or use --config";

/// A file by its name, and how many of its bytes belong to the copy.
type Source = (String, File, u64);

/// The files to copy, or why they are not whole.
fn open(dir: &Path, names: &Names) -> io::Result<Result<Vec<Source>, String>> {
    let mut attempts = 0;
    loop {
        attempts += 1;
        let chain = names.chain(&OsFiles::new(dir)?.list()?);
        let opened = chain.as_ref().map(|chain| {
            let files = names.files(chain).into_iter();
            files
                .map(|name| File::open(dir.join(&name)).map(|file| (name, file)))
                .collect::<io::Result<Vec<_>>>()
        });
        match opened {
            Ok(Ok(files)) => return measured(files).map(Ok),
            Ok(Err(error)) if error.kind() != io::ErrorKind::NotFound || attempts == ATTEMPTS => {
                return Err(error);
            }
            Err(missing) if attempts == ATTEMPTS => return Ok(Err(missing.to_string())),
            Ok(Err(_)) | Err(_) => {}
        }
    }
}

fn measured(files: Vec<(String, File)>) -> io::Result<Vec<Source>> {
    let mut measured = Vec::new();
    for (name, file) in files.into_iter().rev() {
        let size = file.metadata()?.len();
        measured.push((name, file, size));
    }
    measured.reverse();
    Ok(measured)
}

/// Copies up to `size` bytes into a new file, which has the permissions of the old one and is writable by its owner.
pub(super) fn copy(from: &File, size: u64, to: &Path) -> io::Result<u64> {
    let mut file = File::options().write(true).create_new(true).mode(0o600).open(to)?;
    file.set_permissions(Permissions::from_mode(from.metadata()?.permissions().mode() | 0o200))?;
    let copied = io::copy(&mut from.take(size), &mut file)?;
    file.sync_all()?;
    Ok(copied)
}

/// Says what the copy holds. A record that was being written when its file was measured is cut off: nobody was told of it.
fn verify(path: &Path, dir: &Path, terminal: &mut Terminal<'_>) -> io::Result<u8> {
    let Some(mut report) = read(path, terminal)? else { return Ok(INVALID) };
    for tail in std::mem::take(&mut report.found.tails) {
        cut(&dir.join(&tail.file), tail.at)?;
    }
    say(terminal, &report.text())?;
    Ok(if report.is_valid() { VALID } else { INVALID })
}
