//! `disque-check-aof --fix` for files in this server's format.
//!
//! A repair truncates torn tails, and rewrites a file with damage in the middle without the damaged bytes.
//! The rewritten file replaces the original by a rename once it is durable.

use std::fs::File;
use std::io::{self, Read as _};
use std::path::Path;

use super::files::{Item, access_of, append, is_single, split, truncate, walk};
use super::report::Report;
use super::unfinished::Unfinished;
use super::{INVALID, Terminal, VALID, bytes, confirmed, print_line, segments};
use crate::aof::{Entry, FileHeader, FileKind, FileLayer as _, Framer, HEADER_LEN, Names, Record, Summary};
use crate::disk::{Lock, OsFiles};
use crate::types::counted;

/// Asks for confirmation, then removes damage and tails, and drops the jobs whose bodies are lost.
pub(super) fn repair(path: &Path, report: &Report, terminal: &mut Terminal<'_>) -> io::Result<u8> {
    let Summary { damaged_files, tails, .. } = &report.found;
    let damaged = damaged_files.iter().map(|(_, bytes)| bytes);
    let lost: u64 = damaged.chain(tails.iter().map(|tail| &tail.len)).sum();
    let jobs = &report.segments.lost;
    if jobs.is_empty() || !damaged_files.is_empty() || !tails.is_empty() {
        print_line(terminal, &format!("This will remove {} that are not a record", bytes(lost)))?;
    }
    if !jobs.is_empty() {
        print_line(
            terminal,
            &format!("This will drop {} without a body from this node", counted(jobs.len(), "job", "jobs")),
        )?;
    }
    if !confirmed(terminal)? {
        return Ok(INVALID);
    }
    let (dir, name) = split(path);
    let one_file = is_single(path);
    if !one_file && damaged_files.iter().any(|(file, _)| *file == name) {
        return Err(io::Error::other(format!(
            "{name} is a file of Disque 1.0, from which damage cannot be removed; the server's next rewrite leaves it out"
        )));
    }
    // A running server would keep appending at an offset that is no longer the end of the file.
    let lock =
        dir.join(Names::of_file(&name).filter(|_| one_file).unwrap_or_else(|| Names::new(&name)).lock());
    // A file that was copied elsewhere has no lock beside it, and gets none.
    let _lock =
        (!one_file || lock.exists()).then(|| Lock::take(&lock)).transpose().map_err(io::Error::other)?;
    for (file, _) in damaged_files {
        let path = dir.join(file);
        match header_of(&path) {
            Ok(header) => rewrite(&path, header)?,
            // Without the salt in the header, no frame can be validated. An empty file is a valid log.
            Err(_) => truncate(&path, 0)?,
        }
    }
    // Rewriting a file has already removed its tail.
    for tail in tails.iter().filter(|tail| damaged_files.iter().all(|(file, _)| *file != tail.file)) {
        truncate(&dir.join(&tail.file), tail.at)?;
    }
    if !jobs.is_empty() {
        segments::drop_lost_jobs(&dir, &Names::new(&name), jobs)?;
    }
    print_line(terminal, "Successfully repaired AOF")?;
    Ok(VALID)
}

/// Rewrites a file with only its readable records. Fails if it has records of a later version, which would be
/// lost.
fn rewrite(path: &Path, (header, major): (FileHeader, u16)) -> io::Result<()> {
    let (dir, name) = split(path);
    let mut layer = OsFiles::new(&dir)?.with_access(access_of(path));
    let temp_name = format!("{name}.repaired");
    let mut temp = Unfinished::default();
    temp.add(dir.join(&temp_name));
    let file = layer.create(&temp_name)?;
    let mut bytes = Vec::new();
    let mut payload = Vec::new();
    let mut written = 0;
    let mut records = 0;
    let mut unknown = 0;
    let mut framer = Framer::new(header.salt, HEADER_LEN as u64);
    bytes.extend_from_slice(&header.encode_as(major));
    let outcome = walk(path, |_, item| {
        let entry = match item {
            // A new `End` record with the new count is written below.
            Item::Record(Record::End { .. }) => return Ok(()),
            Item::Record(record) => Entry::Record(record),
            Item::Owner(owner) => Entry::Owner(owner),
            item => {
                unknown += u64::from(matches!(item, Item::Unknown));
                return Ok(());
            }
        };
        payload.clear();
        let kind = entry.encode(&mut payload);
        framer.frame(kind, &payload, &mut bytes);
        records += 1;
        if bytes.len() > super::convert::BATCH_BYTES {
            written = append(&mut layer, &file, written, &mut bytes)?;
        }
        Ok(())
    })?;
    outcome.map_err(io::Error::other)?;
    if unknown > 0 {
        return Err(io::Error::other(format!(
            "{name} has {unknown} records of a later version; use the disque-check-aof of that version"
        )));
    }
    if header.kind == FileKind::Base {
        payload.clear();
        let end = Record::End { records };
        end.encode(&mut payload);
        framer.frame(end.kind(), &payload, &mut bytes);
    }
    append(&mut layer, &file, written, &mut bytes)?;
    layer.sync(&file)?;
    layer.rename(&temp_name, &name)?;
    temp.keep();
    layer.sync_dir()
}

/// Reads the header of a file, and its major version.
fn header_of(path: &Path) -> io::Result<(FileHeader, u16)> {
    let mut bytes = [0; HEADER_LEN];
    File::open(path)?.read_exact(&mut bytes)?;
    Ok((FileHeader::decode(&bytes).map_err(io::Error::other)?.0, FileHeader::major_version(&bytes)))
}
