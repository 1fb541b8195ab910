//! The segments (files of spilled job bodies) in `disque-check-aof`: verifies them, drops the jobs whose
//! bodies are lost, and reads bodies back into their records.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::path::Path;

use super::files::{access_in, append, split};
use super::jobs::Jobs;
use super::progress::Progress;
use super::{Terminal, convert};
use crate::aof::{
    Chain, Emptied, FileLayer, Framer, HEADER_LEN, Names, Record, Rewriter, SegmentFault, SegmentReader,
    emptied, list_segments,
};
use crate::disk::OsFiles;
use crate::types::extras::SPILLED;
use crate::types::{BodyArg, Extras, JobId, ReadFailure, SpilledBody, UnixMillis, inline_retained_body};

/// Keeps a running server from deleting segments until the result is dropped. Not every file system has such locks.
pub(super) fn keep_segments(dir: &Path) -> Option<File> {
    File::open(dir).ok().filter(|dir| dir.lock_shared().is_ok())
}

/// A reference to a spilled body from a job or, if `is_retained`, from a retained outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Reference {
    pub(super) at: SpilledBody,
    pub(super) id: JobId,
    pub(super) is_retained: bool,
}

/// The result of verifying the segments.
#[derive(Debug, Default)]
pub(super) struct Segments {
    /// The size of each referenced segment, by its number.
    sizes: BTreeMap<u32, u64>,
    pub(super) bodies: u64,
    /// The number of affected bodies for each file and kind of fault.
    pub(super) damaged: BTreeMap<(String, &'static str), u64>,
    /// The bodies that cannot be read.
    pub(super) lost: Vec<Reference>,
}

impl Segments {
    pub(super) fn count(&self) -> usize {
        self.sizes.len()
    }

    pub(super) fn bytes(&self) -> u64 {
        self.sizes.values().sum()
    }

    /// Reads every body that `jobs` still need, and adds the result to this one.
    pub(super) fn verify(
        &mut self,
        path: &Path,
        jobs: &Jobs,
        now: UnixMillis,
        terminal: &mut Terminal<'_>,
    ) -> io::Result<()> {
        let mut all = jobs.references(now).peekable();
        if all.peek().is_none() {
            return Ok(());
        }
        let (dir, name) = split(path);
        let (mut layer, names, mut reader) =
            (OsFiles::new(&dir)?.read_only(), Names::new(&name), SegmentReader::default());
        let sizes = BTreeMap::from_iter(list_segments(&mut layer, &names)?);
        let mut progress = Progress::new(terminal.progress, sizes.values().sum());
        let mut bytes_read = 0;
        while let Some(number) = all.peek().map(|first| first.at.segment) {
            let references =
                Vec::from_iter(std::iter::from_fn(|| all.next_if(|next| next.at.segment == number)));
            let size = sizes.get(&number).copied();
            // A segment that was deliberately emptied to free a full disk is not damaged: its jobs count as
            // ended.
            if size.is_some()
                && let Ok(Some(Emptied::Marked(key))) = emptied(&mut layer, &names.segment(number), number)
                && references.iter().all(|reference| reference.at.key == key)
            {
                continue;
            }
            self.sizes.insert(number, size.unwrap_or(0));
            bytes_read += size.unwrap_or(0);
            self.bodies += references.len() as u64;
            for reference in &references {
                let fault = match size
                    .map(|_| reader.read(&mut layer, &names, reference.at, reference.at.len as usize))
                {
                    Some(Ok(_)) => continue,
                    Some(Err(ReadFailure::Unreadable)) => {
                        match reader.fault(&mut layer, &names, reference.at) {
                            Some(SegmentFault::CutOff) => "cut off",
                            Some(SegmentFault::Foreign) => "foreign",
                            None => "unreadable",
                        }
                    }
                    Some(Err(ReadFailure::Corrupt)) => "corrupt",
                    None => "missing",
                };
                *self.damaged.entry((names.segment(number), fault)).or_default() += 1;
                self.lost.push(*reference);
            }
            progress.at(bytes_read);
        }
        Ok(())
    }
}

/// Appends a log that removes these jobs and outcomes, and returns its name.
pub(super) fn drop_lost_jobs(dir: &Path, names: &Names, lost: &[Reference]) -> io::Result<String> {
    let mut layer = OsFiles::new(dir)?.with_access(access_in(dir, &dir.join(names.rc1())));
    let chain = names.chain(&layer.list()?).map_err(io::Error::other)?;
    let (number, origin) = (chain.logs.last().map_or(1, |last| last + 1), convert::origin()?);
    let mut rewriter = Rewriter::new(layer.clone(), names.clone(), &Chain::default());
    let log = rewriter.make_log(number, origin).map_err(convert::failed)?;
    let (mut framer, mut bytes, mut payload) =
        (Framer::new(origin.salt, HEADER_LEN as u64), Vec::new(), Vec::new());
    for &Reference { id, is_retained, .. } in lost {
        let record = match is_retained {
            // A record without an expiry time and without extras replaces the outcome.
            true => Record::Trace { id, until: UnixMillis(0), extras: Extras::NONE },
            false => Record::Forgotten { id },
        };
        payload.clear();
        record.encode(&mut payload);
        framer.frame(record.kind(), &payload, &mut bytes);
    }
    append(&mut layer, &log.file, log.size, &mut bytes)?;
    layer.sync(&log.file).map(|()| names.log(number))
}

/// Puts spilled bodies back into their records.
pub(super) struct Inliner {
    layer: OsFiles,
    names: Names,
    reader: SegmentReader<<OsFiles as FileLayer>::File>,
}

impl Inliner {
    pub(super) fn new(source: &Path) -> io::Result<Inliner> {
        let (dir, name) = split(source);
        Ok(Inliner {
            layer: OsFiles::new(&dir)?.read_only(),
            names: Names::new(&name),
            reader: SegmentReader::default(),
        })
    }

    /// Replaces the record's reference to a spilled body with the body. Returns `None` if that cannot be
    /// read.
    pub(super) fn inline<'a>(&mut self, mut record: Record<'a>) -> Option<Record<'a>> {
        let mut read =
            |at: SpilledBody| self.reader.read(&mut self.layer, &self.names, at, at.len as usize).ok();
        match &mut record {
            Record::Job(job) if let Some(at) = SpilledBody::of(&job.image.extras) => {
                job.image.body = BodyArg::Owned(read(at)?);
                job.image.extras.remove(SPILLED);
            }
            Record::Trace { extras, .. } if let Some(at) = SpilledBody::of(extras) => {
                *extras = inline_retained_body(extras, &read(at)?);
            }
            _ => {}
        }
        Some(record)
    }
}
