//! The lock file that keeps two processes from using the same append-only file (AOF).

use std::fmt;
use std::fs::{File, OpenOptions, TryLockError};
use std::io;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};

use super::Access;

/// An exclusive lock on an AOF. It is released when it is dropped, or when the process ends for any reason.
#[derive(Debug)]
pub struct Lock {
    file: File,
}

/// Why the lock cannot be taken.
#[derive(Debug)]
pub enum LockError {
    /// Another process holds the lock file with this path.
    Held(PathBuf),
    /// The lock file cannot be used.
    Io(PathBuf, io::Error),
}

impl fmt::Display for LockError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            LockError::Held(path) => write!(
                f,
                "the append-only file is used by another process, which holds {}; \
                 give each node its own directory with --dir",
                path.display()
            ),
            LockError::Io(path, error) => {
                write!(f, "cannot lock the append-only file with {}: {error}", path.display())
            }
        }
    }
}

impl std::error::Error for LockError {}

/// Reserves disk space in a file whose contents do not matter. Returns false if there is no room.
pub(super) fn allocate(file: &File, bytes: u64) -> bool {
    #[cfg(target_os = "linux")]
    {
        use rustix::io::Errno;
        let allocated = rustix::fs::fallocate(file, rustix::fs::FallocateFlags::KEEP_SIZE, 0, bytes);
        if matches!(allocated, Err(Errno::NOSPC | Errno::DQUOT | Errno::FBIG)) {
            return false;
        }
    }
    // Some file systems lack the call, and others accept it without reserving anything.
    file.metadata().is_ok_and(|file| file.blocks() * 512 >= bytes)
        || fill(file, bytes).inspect_err(|_| _ = file.set_len(0)).is_ok()
}

/// Writes random bytes, which a file system cannot compress. A network share reports a quota only at the sync.
fn fill(file: &File, bytes: u64) -> io::Result<()> {
    let (mut rng, mut chunk) = (StdRng::seed_from_u64(bytes), vec![0; 256 << 10]);
    for at in (0..bytes).step_by(chunk.len()) {
        rng.fill_bytes(&mut chunk);
        file.write_all_at(&chunk[..chunk.len().min((bytes - at) as usize)], at)?;
    }
    file.sync_data()
}

impl Lock {
    /// Locks the file, and creates it if necessary. The file is never removed, because two processes could
    /// then lock different files with the same name.
    pub fn take(path: &Path) -> Result<Lock, LockError> {
        let io = |error| LockError::Io(path.to_owned(), error);
        let file = OpenOptions::new().write(true).create(true).truncate(false).open(path).map_err(io)?;
        match file.try_lock() {
            Ok(()) => Ok(Lock { file }),
            Err(TryLockError::WouldBlock) => Err(LockError::Held(path.to_owned())),
            Err(TryLockError::Error(error)) => Err(io(error)),
        }
    }

    /// Like `take`, but a new file gets these permissions. A server cannot open a lock file that root has created for itself.
    pub(crate) fn take_with_access(path: &Path, access: Option<Access>) -> Result<Lock, LockError> {
        if let Some(access) = access
            && let Ok(file) = File::create_new(path)
        {
            access.grant(&file);
        }
        Lock::take(path)
    }

    pub(super) fn file(&self) -> &File {
        &self.file
    }

    /// Reserves disk space in the lock file. Returns false if there is no room.
    ///
    /// The server frees this space with `deallocate` when the disk is nearly full, so that it can still
    /// write.
    pub(crate) fn allocate(&self, bytes: u64) -> bool {
        allocate(&self.file, bytes)
    }

    /// Frees the reserved space, even if an earlier process reserved it. Returns false if that has failed, as it can under a
    /// quota.
    pub(crate) fn deallocate(&self) -> bool {
        self.file.set_len(0).is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lock_is_held_once_until_it_is_dropped() {
        let path = std::env::temp_dir().join(format!("disque-lock-{}", std::process::id()));
        let lock = Lock::take(&path).expect("nobody holds it");
        assert!(matches!(Lock::take(&path), Err(LockError::Held(held)) if held == path));
        drop(lock);
        Lock::take(&path).expect("nobody holds it any more");
        std::fs::remove_file(&path).expect("it is there");
        let nowhere = Path::new("/nowhere/at/all");
        assert!(matches!(Lock::take(nowhere), Err(LockError::Io(..))));
    }
}
