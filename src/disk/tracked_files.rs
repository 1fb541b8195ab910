//! The [`FileLayer`] of a running node. It keeps the bases and logs in the inventory (`inventory.rs`), and fails a sync
//! if a restart would not find one of them.

use std::fs::File;
use std::io;
use std::sync::Arc;

use super::inventory::Item;
use super::{Folder, OsFiles, Role};
use crate::aof::{Failure, FileLayer, HEADER_LEN, LogFile, Names};

/// The files of a [`Folder`].
#[derive(Clone)]
pub(crate) struct TrackedFiles {
    files: OsFiles,
    folder: Arc<Folder>,
}

/// An open file, with its item if it is tracked.
#[derive(Clone, Debug)]
pub(crate) struct TrackedFile {
    pub(crate) file: Arc<File>,
    item: Option<Arc<Item>>,
}

fn role_of(name: &str) -> Role {
    if name.ends_with(".base.tmp") { Role::UnfinishedBase } else { Role::Records }
}

fn displaced() -> io::Error {
    io::Error::other(Failure::displaced().reason)
}

impl TrackedFiles {
    pub(crate) fn new(folder: &Arc<Folder>) -> TrackedFiles {
        TrackedFiles { files: folder.files.clone(), folder: Arc::clone(folder) }
    }

    /// Tracks the files that are in the directory, of which `log` is about to be continued.
    pub(crate) fn track_existing(&mut self, log: &mut LogFile<TrackedFile>) -> io::Result<()> {
        let Folder { names, inventory, .. } = &*self.folder;
        let (chain, current) =
            (names.chain(&self.files.list()?).map_err(io::Error::other)?, names.log(log.number));
        for name in names.files(&chain).iter().filter(|name| **name != current) {
            let path = self.files.path(name);
            inventory.add(Role::Records, &path, &File::open(&path)?)?;
        }
        log.file.item = Some(inventory.add(Role::Records, &self.files.path(&current), &log.file.file)?);
        Ok(())
    }

    /// Renames a finished base, and stops tracking the files that it replaces.
    fn install_base(&mut self, from: &str, to: &str, number: u64) -> io::Result<()> {
        let inventory = &self.folder.inventory;
        let unfinished = inventory.remove(Role::UnfinishedBase, &self.files.path(from));
        if unfinished.is_some_and(|item| item.is_displaced()) {
            return Err(displaced());
        }
        let (file, path) = (File::open(self.files.path(from))?, self.files.path(to));
        inventory.remove(Role::Records, &path);
        self.files.rename(from, to)?;
        inventory.add(Role::Records, &path, &file)?;
        for item in inventory.items(Role::Records) {
            let name = item.path.file_name().unwrap_or_default().to_string_lossy();
            // The file of Disque 1.0-rc1 has no number.
            if Names::kind_and_number(&name).is_none_or(|(_, older)| older < number) {
                inventory.remove(Role::Records, &item.path);
            }
        }
        Ok(())
    }
}

impl FileLayer for TrackedFiles {
    type File = TrackedFile;

    fn create(&mut self, name: &str) -> io::Result<TrackedFile> {
        let (inventory, path) = (&self.folder.inventory, self.files.path(name));
        inventory.remove(role_of(name), &path);
        let file = self.files.create(name)?;
        Ok(TrackedFile { item: Some(inventory.add(role_of(name), &path, &file)?), file })
    }

    fn open(&mut self, name: &str) -> io::Result<TrackedFile> {
        Ok(TrackedFile { file: self.files.open(name)?, item: None })
    }

    fn read(&mut self, file: &TrackedFile, at: u64, room: &mut [u8]) -> io::Result<usize> {
        self.files.read(&file.file, at, room)
    }

    fn write(&mut self, file: &TrackedFile, at: u64, bytes: &[u8]) -> io::Result<usize> {
        let Some(item) = &file.item else { return self.files.write(&file.file, at, bytes) };
        let len = item.fingerprint().len;
        if at != len {
            item.expect_change(len);
        }
        let written = self.files.write(&file.file, at, bytes)?;
        if at == len {
            item.append(&bytes[..written]);
        }
        Ok(written)
    }

    fn size(&mut self, file: &TrackedFile) -> io::Result<u64> {
        self.files.size(&file.file)
    }

    fn truncate(&mut self, file: &TrackedFile, len: u64) -> io::Result<()> {
        file.item.iter().for_each(|item| item.expect_change(len));
        self.files.truncate(&file.file, len)
    }

    fn sync(&mut self, file: &TrackedFile) -> io::Result<()> {
        self.files.sync(&file.file)?;
        // A new log has no record that this could confirm, and is needed to replace displaced files.
        let Some(item) = file.item.as_ref().filter(|item| item.fingerprint().len > HEADER_LEN as u64) else {
            return Ok(());
        };
        let inventory = &self.folder.inventory;
        inventory.inspect(Role::Records, Some((&**item, &*file.file)));
        inventory.inspect(Role::UnfinishedBase, Some((&**item, &*file.file)));
        if item.is_displaced() { Err(displaced()) } else { Ok(()) }
    }

    fn rename(&mut self, from: &str, to: &str) -> io::Result<()> {
        match Names::kind_and_number(to).filter(|_| role_of(from) == Role::UnfinishedBase) {
            Some((_, number)) => self.install_base(from, to, number),
            None => self.files.rename(from, to),
        }
    }

    fn remove(&mut self, name: &str) -> io::Result<()> {
        self.folder.inventory.remove(role_of(name), &self.files.path(name));
        self.files.remove(name)
    }

    fn list(&mut self) -> io::Result<Vec<String>> {
        self.files.list()
    }

    fn sync_dir(&mut self) -> io::Result<()> {
        self.files.sync_dir()
    }

    fn is_displaced(&self, file: &TrackedFile) -> bool {
        file.item.as_ref().is_some_and(|item| item.is_displaced())
    }

    fn prepare_log(&mut self, number: u64) -> io::Result<()> {
        self.folder.prepare_log(number)
    }

    fn note_log(&mut self, number: u64) {
        self.folder.note_log(number);
    }
}
