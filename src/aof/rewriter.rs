//! The file operations of an AOF rewrite, which creates a new base (snapshot) and its log while the server
//! keeps appending.
//!
//! A rewrite has five steps. The event loop performs 2 and 3, and this file the others:
//!
//! 1. log N is created, empty, and its name is made durable ([`Rewriter::make_log`]);
//! 2. from a moment that the event loop chooses, records go to log N;
//! 3. the event loop scans its state in batches, and passes the records to [`Rewriter::write`]. Concurrent
//!    changes are also in log N, and replaying them on top of a later state gives the right result;
//! 4. once log N is durable up to the end of the scan, base N gets its `End` record, is synced and is renamed
//!    ([`Rewriter::finish`]), and the new name is made durable;
//! 5. files with a lower number are removed.
//!
//! Until the rename in step 4 is durable, the old base and all logs remain on disk and are authoritative.
//! During a rewrite, the disk holds the old base, the logs and the new base: at most twice the live data,
//! plus what was logged since the last rewrite.

use std::io;

use super::chain::{Base, Chain, Names};
use super::frame::{
    FileHeader, FileKind, Framer, HEADER_LEN, MAJOR_WITH_REFERENCES, MAJOR_WITH_SHARED_BODIES,
};
use super::layer::{FileLayer, uninterrupted, write_all};
use super::owner::Entry;
use super::record::Record;
use super::shared_bodies::BodySharing;
use super::writer::{Failure, LogFile};
use crate::types::{NodeId, UnixMillis};

/// The header fields of a new file.
#[derive(Clone, Copy, Debug)]
pub struct Origin {
    /// The creation time.
    pub created: UnixMillis,
    /// The node that writes the file.
    pub node: NodeId,
    /// The random, secret seed of the file's checksums.
    pub salt: u64,
}

/// Creates logs and bases, and removes the files that they replace.
#[derive(Debug)]
pub struct Rewriter<L: FileLayer> {
    layer: L,
    names: Names,
    base: Option<Unfinished<L::File>>,
    /// The number of bytes between syncs of the base, or 0 to sync only at its end.
    sync_interval_bytes: u64,
    /// Whether the current base is a file of Disque 1.0-rc1.
    replaces_rc1: bool,
    /// Whether new files may also store equal bodies only once (`shared_bodies.rs`).
    shares_bodies: bool,
}

/// The base that is being written. `synced` is its size at the last sync.
#[derive(Debug)]
struct Unfinished<F> {
    file: F,
    number: u64,
    size: u64,
    synced: u64,
}

/// A completed base that has its final name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Finished {
    /// Its number.
    pub number: u64,
    /// Its size.
    pub size: u64,
}

/// How much of a base is written between syncs. It is small because a sync of the log may have to wait for a
/// sync of the base.
pub const BASE_SYNC_BYTES: u64 = 4 << 20;

impl<L: FileLayer> Rewriter<L> {
    /// Creates a rewriter whose files will replace those of `chain`.
    pub fn new(layer: L, names: Names, chain: &Chain) -> Rewriter<L> {
        let replaces_rc1 = chain.base == Some(Base::Rc1);
        Rewriter {
            layer,
            names,
            base: None,
            sync_interval_bytes: BASE_SYNC_BYTES,
            replaces_rc1,
            shares_bodies: false,
        }
    }

    /// Sets whether new files get the format in which records may share bodies. Releases up to 0.4.0
    /// refuse it.
    pub(crate) fn share_bodies(&mut self, shares: bool) {
        self.shares_bodies = shares;
    }

    /// Sets whether a base is synced while it is written, or only at its end.
    pub fn set_incremental_sync(&mut self, incremental: bool) {
        self.sync_interval_bytes = if incremental { BASE_SYNC_BYTES } else { 0 };
    }

    /// Creates an empty log, and makes the file and its name durable.
    pub fn make_log(&mut self, number: u64, origin: Origin) -> Result<LogFile<L::File>, Failure> {
        let name = self.names.log(number);
        let header = FileHeader::new(FileKind::Log, number, origin.created, origin.salt, origin.node);
        self.call("open", |layer| layer.prepare_log(number))?;
        let file = self.create_with_header(&name, &header)?;
        self.call("fsync", |layer| layer.sync(&file))?;
        self.call("fsync of the directory", FileLayer::sync_dir)?;
        self.layer.note_log(number);
        Ok(LogFile { file, number, size: HEADER_LEN as u64 })
    }

    /// Starts a new base, and discards an unfinished one.
    pub fn begin(&mut self, number: u64, origin: Origin) -> Result<(), Failure> {
        self.give_up();
        let name = self.names.unfinished_base(number);
        let header = FileHeader::new(FileKind::Base, number, origin.created, origin.salt, origin.node);
        let file = self.create_with_header(&name, &header)?;
        let size = HEADER_LEN as u64;
        self.base = Some(Unfinished { file, number, size, synced: size });
        Ok(())
    }

    fn create_with_header(&mut self, name: &str, header: &FileHeader) -> Result<L::File, Failure> {
        let file = self.call("open", |layer| layer.create(name))?;
        let major = if self.shares_bodies { MAJOR_WITH_SHARED_BODIES } else { MAJOR_WITH_REFERENCES };
        let bytes = header.encode_as(major);
        write_all(&mut self.layer, &file, 0, &bytes).map_err(|error| Failure::new("write", &error))?;
        Ok(file)
    }

    /// Appends frames to the base. Does nothing if no base is being written.
    pub fn write(&mut self, bytes: &[u8]) -> Result<(), Failure> {
        let Some(base) = &mut self.base else { return Ok(()) };
        write_all(&mut self.layer, &base.file, base.size, bytes)
            .map_err(|error| Failure::new("write", &error))?;
        base.size += bytes.len() as u64;
        if self.sync_interval_bytes > 0 && base.size - base.synced >= self.sync_interval_bytes {
            base.synced = base.size;
            let file = base.file.clone();
            self.call("fsync", |layer| layer.sync(&file))?;
        }
        Ok(())
    }

    /// Syncs the completed base, renames it, and removes the files that it replaces.
    ///
    /// After an error the old files remain valid. The base may have been renamed nevertheless, which is
    /// harmless. If it was not, it is removed, because the disk may be full.
    pub fn finish(&mut self) -> Result<Finished, Failure> {
        let base = self.base.as_ref().expect("a base was begun");
        let (file, finished) = (base.file.clone(), Finished { number: base.number, size: base.size });
        let (from, to) = (self.names.unfinished_base(base.number), self.names.base(base.number));
        let named = self
            .call("fsync", |layer| layer.sync(&file))
            .and_then(|()| self.call("rename", |layer| layer.rename(&from, &to)));
        if let Err(failure) = named {
            self.give_up();
            return Err(failure);
        }
        self.base = None;
        self.call("fsync of the directory", FileLayer::sync_dir)?;
        self.tidy();
        Ok(finished)
    }

    /// Removes leftover files as far as possible. The next rewrite and the next start try the rest again.
    pub fn tidy(&mut self) {
        let Ok(listed) = self.layer.list() else { return };
        let Ok(chain) = self.names.chain(&listed) else { return };
        self.remove_leftovers(&chain);
        // Sets the file of Disque 1.0-rc1 aside once a base has its jobs. A file of that name that was not
        // loaded stays, because the base may lack its jobs.
        if matches!(chain.base, Some(Base::Framed(_))) && std::mem::take(&mut self.replaces_rc1) {
            let _ = self.layer.rename(&self.names.rc1(), &self.names.replaced_rc1());
        }
    }

    pub(super) fn remove_leftovers(&mut self, chain: &Chain) {
        for name in &chain.leftovers {
            let _ = self.layer.remove(name);
        }
    }

    pub(super) fn layer_mut(&mut self) -> &mut L {
        &mut self.layer
    }

    /// Discards the unfinished base, if there is one.
    pub fn give_up(&mut self) {
        if let Some(base) = self.base.take() {
            let name = self.names.unfinished_base(base.number);
            let _ = self.layer.remove(&name);
        }
    }

    /// Runs a file operation, and repeats it after an interruption. `what` names it in the error.
    fn call<T>(
        &mut self,
        what: &'static str,
        mut call: impl FnMut(&mut L) -> io::Result<T>,
    ) -> Result<T, Failure> {
        uninterrupted(|| call(&mut self.layer)).map_err(|error| Failure::new(what, &error))
    }
}

/// Frames the records of a base. The scan over all jobs and queues owns it.
#[derive(Clone, Debug)]
pub struct BaseFrames {
    framer: Framer,
    sharing: Option<BodySharing>,
    records: u64,
    payload: Vec<u8>,
}

impl BaseFrames {
    /// Creates the framer for a base with this salt.
    pub fn new(salt: u64) -> BaseFrames {
        BaseFrames {
            framer: Framer::new(salt, HEADER_LEN as u64),
            sharing: None,
            records: 0,
            payload: Vec::new(),
        }
    }

    /// Sets whether the base has the format that allows shared bodies.
    pub(crate) fn sharing_bodies(self, shares: bool) -> BaseFrames {
        BaseFrames { sharing: shares.then(BodySharing::default), ..self }
    }

    /// Appends the frame of a record to `out`.
    pub fn add(&mut self, record: &Record<'_>, out: &mut Vec<u8>) {
        self.payload.clear();
        record.encode(&mut self.payload);
        self.framer.frame(record.kind(), &self.payload, out);
        self.records += 1;
    }

    /// Like `add`, but also accepts ownership records, and deduplicates bodies if the base allows that.
    #[doc(hidden)]
    pub fn add_entry(&mut self, entry: &Entry<'_>, out: &mut Vec<u8>) {
        self.payload.clear();
        let kind = entry.encode(&mut self.payload);
        match &mut self.sharing {
            Some(sharing) => sharing.frame(&mut self.framer, kind, &self.payload, out),
            None => self.framer.frame(kind, &self.payload, out),
        }
        self.records += 1;
    }

    /// Appends the `End` record, which marks the base as complete.
    pub fn end(mut self, out: &mut Vec<u8>) {
        let records = self.records;
        self.add(&Record::End { records }, out);
    }
}
