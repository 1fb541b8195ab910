//! `disque-check-aof --fix` for files in this server's format.
//!
//! A repair truncates torn tails, and rewrites a file with damage in the middle without the damaged bytes.
//! The rewritten file replaces the original by a rename once it is durable.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, BufReader, Read as _};
use std::path::Path;
use std::sync::Arc;

use super::files::{
    Item, Walk, access_in, append, is_single, recovered_header, split, stored_header, truncate, walk,
};
use super::manifest::{MANIFEST, Manifest};
use super::report::Report;
use super::unfinished::Unfinished;
use super::{INVALID, Terminal, VALID, bytes, confirmed, convert, print_line, segments};
use crate::aof::{
    Entry, FileHeader, FileKind, FileLayer as _, Framer, HEADER_LEN, MAJOR_WITH_SHARED_BODIES, Names, Origin,
    Record, Summary,
};
use crate::disk::{Lock, OsFiles};
use crate::types::counted;

/// Asks for confirmation, then removes damage and tails, and drops the jobs whose bodies are lost.
pub(super) fn repair(path: &Path, report: &Report, terminal: &mut Terminal<'_>) -> io::Result<u8> {
    let Summary { damaged_files, tails, .. } = &report.found;
    let (dir, name) = split(path);
    let one_file = is_single(path);
    if !one_file && damaged_files.iter().any(|(file, _)| *file == name) {
        return Err(io::Error::other(format!(
            "{name} is a file of Disque 1.0, from which damage cannot be removed; the server's next rewrite leaves it out"
        )));
    }
    let headers = damaged_files.iter().map(|(file, _)| header_for(&dir.join(file)));
    let headers = headers.collect::<io::Result<Vec<_>>>()?;
    let lost = bytes_to_remove(report);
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
    // A running server would keep appending at an offset that is no longer the end of the file.
    let names = Names::of_file(&name).filter(|_| one_file).unwrap_or_else(|| Names::new(&name));
    let lock = dir.join(names.lock());
    // A file that was copied elsewhere has no lock beside it, and gets none.
    let _lock = (!one_file || lock.exists())
        .then(|| Lock::take_with_access(&lock, access_in(&dir, path)))
        .transpose()
        .map_err(io::Error::other)?;
    for ((file, _), (header, major)) in damaged_files.iter().zip(headers) {
        let path = dir.join(file);
        replace(&path, |layer, new| copy_records(&path, header, major, layer, new))?;
    }
    // Rewriting a file has already removed its tail.
    for tail in tails.iter().filter(|tail| damaged_files.iter().all(|(file, _)| *file != tail.file)) {
        truncate(&dir.join(&tail.file), tail.at)?;
    }
    let mut repaired = BTreeSet::from_iter(damaged_files.iter().map(|(file, _)| file.clone()));
    repaired.extend(tails.iter().map(|tail| tail.file.clone()));
    if !jobs.is_empty() {
        repaired.insert(segments::drop_lost_jobs(&dir, &names, jobs)?);
        repaired.extend(report.segments.damaged.keys().map(|(file, _)| file.clone()));
    }
    update_manifest(&dir, &names, &repaired)?;
    print_line(terminal, "Successfully repaired AOF")?;
    Ok(VALID)
}

/// Gives the repaired files their new checksums if `dir` is a backup of this AOF, so that it can be restored.
fn update_manifest(dir: &Path, names: &Names, repaired: &BTreeSet<String>) -> io::Result<()> {
    let Some(mut manifest) = Manifest::read(dir).ok().filter(|manifest| manifest.aof_name == names.rc1())
    else {
        return Ok(());
    };
    repaired.iter().try_for_each(|name| manifest.accept(dir, name))?;
    replace(&dir.join(MANIFEST), |layer, file| {
        append(layer, file, 0, &mut manifest.text().into_bytes()).map(drop)
    })
}

/// Atomically replaces a file with one that `write` fills, and that has its permissions.
fn replace(path: &Path, write: impl FnOnce(&mut OsFiles, &Arc<File>) -> io::Result<()>) -> io::Result<()> {
    let (dir, name) = split(path);
    let mut layer = OsFiles::new(&dir)?.with_access(access_in(&dir, path));
    let (temp_name, mut temp) = (format!("{name}.repaired"), Unfinished::default());
    temp.add(dir.join(&temp_name));
    let file = layer.create(&temp_name)?;
    write(&mut layer, &file)?;
    layer.sync(&file)?;
    layer.rename(&temp_name, &name)?;
    temp.keep();
    layer.sync_dir()
}

/// Returns the bytes of damage and tails. The damage of a file that has lost its header can exceed its size.
fn bytes_to_remove(report: &Report) -> u64 {
    let Summary { damaged_files, tails, .. } = &report.found;
    let of_file = |(name, size): &(String, u64)| {
        let damaged = damaged_files.iter().filter(|(file, _)| file == name).map(|(_, bytes)| bytes);
        let cut = tails.iter().filter(|tail| tail.file == *name).map(|tail| &tail.len);
        damaged.chain(cut).sum::<u64>().min(*size)
    };
    report.files.iter().map(of_file).sum()
}

/// Writes the readable records of the file at `path` into `file`. Fails if it has records of a later version, which
/// would be lost.
fn copy_records(
    path: &Path,
    header: FileHeader,
    major: u16,
    layer: &mut OsFiles,
    file: &Arc<File>,
) -> io::Result<()> {
    let name = split(path).1;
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
        if bytes.len() > convert::BATCH_BYTES {
            written = append(layer, file, written, &mut bytes)?;
        }
        Ok(())
    })?;
    // A blank file may begin with garbage, which cannot be read.
    if let Walk::Stopped(error) = outcome
        && !is_blank(path)?
    {
        return Err(io::Error::other(error));
    }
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
    append(layer, file, written, &mut bytes).map(drop)
}

/// Returns the header for the repaired version of a damaged file, and its major version. Fails if the file may hold
/// records that cannot be read without the lost header.
fn header_for(path: &Path) -> io::Result<(FileHeader, u16)> {
    if let Ok(stored) = stored_header(path)? {
        return Ok(stored);
    }
    if let Some(header) = recovered_header(path)? {
        return Ok((header, MAJOR_WITH_SHARED_BODIES));
    }
    let name = split(path).1;
    let (kind, number) = match Names::kind_and_number(&name) {
        Some(expected) if is_blank(path)? => expected,
        _ => {
            return Err(io::Error::other(format!(
                "{name} is left as it is: its header is lost, and the checksums of its records cannot be verified without \
                 that. To give these records up, save a copy of the file, empty it, and run --fix again"
            )));
        }
    };
    let Origin { created, node, salt } = convert::origin()?;
    let header = FileHeader::new(kind, number, created, salt, node);
    Ok((header, FileHeader::major_version(&header.encode())))
}

/// Returns whether a file has nothing but zeros after the place of its header.
fn is_blank(path: &Path) -> io::Result<bool> {
    let mut rest = BufReader::new(File::open(path)?).bytes().skip(HEADER_LEN);
    Ok(rest.find(|byte| !matches!(byte, Ok(0))).transpose()?.is_none())
}
