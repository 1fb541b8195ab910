//! The directory of an open append-only file (AOF), with its lock and its mark. It restores what another program has
//! displaced (`inventory.rs`), apart from the base and the logs, which a rewrite replaces.

use std::fs::{self, DirBuilder, File};
use std::io::{self, Read as _, Seek as _};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use parking_lot::Mutex;

use super::inventory::Item;
use super::{Inventory, Lock, LockError, Mark, OsFiles, Role, sync_directory};
use crate::aof::{FileLayer as _, HEADER_LEN, Marker, Names};
use crate::types::UnixMillis;

/// A locked directory.
pub(crate) struct Folder {
    pub(super) files: OsFiles,
    pub(super) names: Names,
    pub(super) inventory: Arc<Inventory>,
    /// The permissions with which the directory is created again.
    mode: u32,
    /// `None` once the folder is closed.
    lock: Mutex<Option<Arc<Lock>>>,
    /// The number of the newest log, while the files are marked as live. Held while the mark or the lock is replaced.
    newest_log: Mutex<Option<u64>>,
    /// Held while segments are written again.
    copying: Mutex<()>,
}

impl Folder {
    /// Takes over a directory whose AOF the caller has locked.
    pub(crate) fn open(
        files: OsFiles,
        names: Names,
        lock: Lock,
        inventory: &Arc<Inventory>,
    ) -> io::Result<Arc<Folder>> {
        let mode = fs::metadata(files.dir())?.mode();
        inventory.add(Role::Lock, &files.path(&names.lock()), lock.file())?;
        Ok(Arc::new(Folder {
            files,
            names,
            inventory: Arc::clone(inventory),
            mode,
            lock: Mutex::new(Some(Arc::new(lock))),
            newest_log: Mutex::new(None),
            copying: Mutex::new(()),
        }))
    }

    pub(crate) fn files(&self) -> &OsFiles {
        &self.files
    }

    pub(crate) fn names(&self) -> &Names {
        &self.names
    }

    pub(crate) fn inventory(&self) -> &Inventory {
        &self.inventory
    }

    /// Returns the current lock, unless the folder is closed.
    pub(crate) fn lock(&self) -> Option<Arc<Lock>> {
        self.lock.lock().clone()
    }

    /// Releases the lock, and stops tracking the files, except the segments, which jobs may still refer to.
    pub(crate) fn close(&self) {
        let Some(_lock) = self.lock.lock().take() else { return };
        for role in [Role::Records, Role::UnfinishedBase, Role::Lock, Role::Mark] {
            self.inventory.items(role).iter().for_each(|item| _ = self.inventory.remove(role, &item.path));
        }
    }

    /// Marks the files as live, up to the log with this number.
    pub(crate) fn mark_live(&self, log: u64) {
        let mut newest_log = self.newest_log.lock();
        self.write_live_mark(*newest_log.insert(log));
    }

    /// Marks the files as ones that the node runs on without.
    pub(crate) fn mark_turned_off(&self) {
        let mut newest_log = self.newest_log.lock();
        *newest_log = None;
        self.inventory.remove(Role::Mark, &self.files.path(&self.names.live_mark()));
        Mark::TurnedOff.write_or_log(&self.files, &self.names);
    }

    /// Records a new log, whose name and header are durable, in the mark.
    pub(super) fn note_log(&self, number: u64) {
        if let Some(newest_log) = &mut *self.newest_log.lock() {
            *newest_log = number;
            self.write_live_mark(number);
        }
    }

    /// Returns whether the mark exists afterwards.
    fn write_live_mark(&self, log: u64) -> bool {
        let path = self.files.path(&self.names.live_mark());
        self.inventory.remove(Role::Mark, &path);
        Mark::Live { newest_log: Some(log) }.write_or_log(&self.files, &self.names);
        File::open(&path).and_then(|file| self.inventory.add(Role::Mark, &path, &file)).is_ok()
    }

    /// Makes the directory ready for the log with this number.
    pub(super) fn prepare_log(&self, number: u64) -> io::Result<()> {
        self.claim()?;
        if !self.inventory.has_displaced(Role::Records) {
            return Ok(());
        }
        let mut files = self.files.clone();
        if files.list()?.iter().any(|name| self.is_foreign(name)) {
            self.inventory.inspect(Role::Segment, None);
            let is_ours = |name: &str| {
                self.inventory
                    .get(Role::Segment, &self.files.path(name))
                    .is_some_and(|item| !item.is_displaced())
            };
            let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
            set_aside(&mut files, &self.names, is_ours, UnixMillis(now.as_millis() as u64))?;
        }
        // Until the next base, a start must not take what is left for the whole AOF.
        files.create(&self.names.marker(Marker::Incomplete, number)).map(drop)
    }

    /// Whether this is a base or a log with records that another program has put here. A rewrite would delete it, or a
    /// start would prefer it for its higher number.
    fn is_foreign(&self, name: &str) -> bool {
        let path = self.files.path(name);
        let item = self.inventory.get(Role::Records, &path);
        let is_ours = |found: &fs::Metadata| item.as_ref().is_some_and(|item| item.is_same_file(found));
        self.names.has_records_in(name)
            && name != self.names.rc1()
            && fs::metadata(&path).is_ok_and(|found| found.len() > HEADER_LEN as u64 && !is_ours(&found))
    }

    /// Creates the directory and takes the lock again, if they are displaced.
    fn claim(&self) -> io::Result<()> {
        let _replacing = self.newest_log.lock();
        self.inventory.inspect(Role::Lock, None);
        if !self.inventory.has_displaced(Role::Lock) {
            return Ok(());
        }
        let (dir, path) = (self.files.dir(), self.files.path(&self.names.lock()));
        if !dir.exists() {
            DirBuilder::new().recursive(true).mode(self.mode).create(dir)?;
            dir.parent().map_or(Ok(()), |parent| sync_directory(&File::open(parent)?))?;
        }
        match Lock::take(&path) {
            Ok(lock) => {
                self.inventory.add(Role::Lock, &path, lock.file())?;
                let _old = self.lock.lock().as_mut().map(|held| std::mem::replace(held, Arc::new(lock)));
                Ok(())
            }
            Err(LockError::Io(_, error)) => Err(error),
            Err(held @ LockError::Held(_)) => {
                // The other process writes to these files too.
                if !self.inventory.has_displaced(Role::Records) {
                    self.inventory.give_up_records();
                }
                Err(io::Error::other(held))
            }
        }
    }

    /// Restores the directory, the lock, the mark, and the deleted segments that are still open. After an error, a later
    /// call may succeed.
    pub(crate) fn repair(&self) -> io::Result<()> {
        let _copying = self.copying.lock();
        if self.lock().is_none() {
            return Ok(());
        }
        self.claim()?;
        if self.newest_log.lock().is_some_and(|log| !self.write_live_mark(log)) {
            return Err(io::Error::other("the mark cannot be written"));
        }
        self.inventory.inspect(Role::Segment, None);
        let segments = self.inventory.items(Role::Segment);
        let copied =
            segments.iter().filter(|item| item.is_displaced()).try_for_each(|item| self.copy_segment(item));
        self.inventory.inspect(Role::Segment, None);
        copied
    }

    /// Writes a displaced segment again from its open file, unless that has lost its contents too.
    fn copy_segment(&self, item: &Item) -> io::Result<()> {
        let (fingerprint, name) =
            (item.fingerprint(), item.path.file_name().unwrap_or_default().to_string_lossy());
        let Some(mut source) = item.kept.get().map(|file| &**file) else { return Ok(()) };
        if !fingerprint.matches(source)? {
            return Ok(());
        }
        // A foreign AOF may be in the directory, which the rewrite sets aside together with its segments.
        if self.inventory.has_displaced(Role::Records) {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        if self.files.capacity().is_some_and(|capacity| capacity.free < 2 * fingerprint.len) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        let mut files = self.files.clone();
        let _ = files.remove(&name);
        let copied = files.create(&name).and_then(|file| {
            source.rewind()?;
            io::copy(&mut source.take(fingerprint.len), &mut &*file)?;
            file.sync_data().and_then(|()| files.sync_dir())?;
            // Its last job may have ended meanwhile.
            if self.inventory.get(Role::Segment, &item.path).is_none() {
                return files.remove(&name);
            }
            let copy = Arc::new(File::open(&item.path)?);
            self.inventory.add(Role::Segment, &item.path, &copy).map(|item| _ = item.kept.set(copy))
        });
        copied.inspect_err(|_| _ = files.remove(&name))
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        self.close();
    }
}

/// Renames the files of an AOF that this process has not loaded, except those that stay in use.
pub(crate) fn set_aside(
    files: &mut OsFiles,
    names: &Names,
    stays: impl Fn(&str) -> bool,
    now: UnixMillis,
) -> io::Result<()> {
    let kept = Names::new(&format!("{}.kept-{}", names.rc1(), now.0));
    // The mark names a log that is about to go.
    let _ = files.remove(&names.live_mark());
    for name in names.all(&files.list()?).into_iter().filter(|name| !stays(name)) {
        files.rename(&name, &names.renamed(&name, &kept))?;
    }
    files.sync_dir()?;
    tracing::warn!(
        "the append-only file {0} held jobs that this process has not loaded; it is now called {1}. To have these jobs \
         back, start a server with appendfilename {1} and appendonly yes",
        names.rc1(),
        kept.rc1()
    );
    Ok(())
}
