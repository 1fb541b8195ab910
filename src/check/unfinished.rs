//! Removes the files of a command that has failed. The cause is often a full disk, which they would keep full.

use std::fs::{self, File, Permissions};
use std::io::{self, Read as _};
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

/// The files that a command has created so far. Dropping this removes them, unless `keep` was called.
#[derive(Debug, Default)]
pub(super) struct Unfinished {
    files: Vec<PathBuf>,
    /// The directory of the files, if it was created for them.
    dir: Option<PathBuf>,
}

impl Unfinished {
    /// Creates the directory for the files unless it exists. Other users cannot read a new one.
    pub(super) fn create_dir(&mut self, dir: &Path) -> io::Result<()> {
        self.dir = (!dir.exists()).then(|| dir.to_owned());
        super::files::create_dir_durably(dir, 0o700)
    }

    /// Adds a file that the caller is about to create.
    pub(super) fn add(&mut self, path: PathBuf) {
        self.files.push(path);
    }

    /// Copies up to `size` bytes into a new file, which has the permissions of the old one and is writable by its owner.
    pub(super) fn copy(&mut self, from: &File, size: u64, to: &Path) -> io::Result<u64> {
        let mut file = File::options().write(true).create_new(true).mode(0o600).open(to)?;
        self.add(to.to_owned());
        crate::disk::set_mode(&file, Permissions::from_mode(from.metadata()?.permissions().mode() | 0o200))?;
        let copied = io::copy(&mut from.take(size), &mut file)?;
        file.sync_all()?;
        Ok(copied)
    }

    /// Keeps the files.
    pub(super) fn keep(mut self) {
        (self.files, self.dir) = (Vec::new(), None);
    }
}

impl Drop for Unfinished {
    fn drop(&mut self) {
        // The command reports its own error, which matters more than one of these.
        self.files.iter().for_each(|path| _ = fs::remove_file(path));
        self.dir.iter().for_each(|dir| _ = fs::remove_dir(dir));
    }
}
