//! Atomic file replacement: a crash at any moment leaves either the old file or the new one.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::{FileExt as _, MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _, fchown};
use std::path::{Path, PathBuf};

use crate::disk::{set_mode, sync_directory};

/// Atomically replaces `path`: `write` fills a temporary file next to it, which is synced and renamed over `path`, and
/// then the directory is synced. Returns the new file. It is locked before the rename, so that a lock on the old file
/// carries over without a gap.
///
/// If `path` is a symbolic link, its target is replaced. The mode is preserved, and so are the owner and group if this
/// process may set them. On failure, the temporary file is removed.
pub(crate) fn replace(path: &Path, write: impl FnOnce(&mut File) -> io::Result<()>) -> io::Result<File> {
    replace_with(path, write, Owner::KeptIfPossible)
}

/// Whether failing to preserve the owner and group of a replaced file is an error.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Owner {
    Kept,
    KeptIfPossible,
}

fn replace_with(
    path: &Path,
    write: impl FnOnce(&mut File) -> io::Result<()>,
    owner: Owner,
) -> io::Result<File> {
    let path = fs::canonicalize(path).unwrap_or_else(|_| path.to_owned());
    let temporary = temp_path(&path);
    let file = replace_by(&temporary, &path, write, owner);
    if file.is_err() {
        let _ = fs::remove_file(&temporary);
    }
    file
}

/// Writes `temp_path` and renames it to `path`. The caller removes the temporary file after an error.
fn replace_by(
    temp_path: &Path,
    path: &Path,
    write: impl FnOnce(&mut File) -> io::Result<()>,
    owner: Owner,
) -> io::Result<File> {
    let old = fs::metadata(path).ok();
    // The file may hold a password, so it is private unless it gets the permissions of the old file.
    let mut file =
        File::options().read(true).write(true).create(true).truncate(true).mode(0o600).open(temp_path)?;
    if let Some(old) = old {
        let new = file.metadata()?;
        if (old.uid(), old.gid()) != (new.uid(), new.gid()) {
            let given = fchown(&file, Some(old.uid()), Some(old.gid()));
            given.or_else(|error| if owner == Owner::Kept { Err(error) } else { Ok(()) })?;
        }
        set_mode(&file, old.permissions())?;
    }
    write(&mut file)?;
    file.sync_all()?;
    file.try_lock()?;
    fs::rename(temp_path, path)?;
    sync_parent(path)?;
    Ok(file)
}

/// Like [`replace`], for a file that operators created. If the file cannot be replaced, it is overwritten in place: it
/// may be bind-mounted into a container, lie in a read-only directory, or have an owner that only root can set. A crash
/// during that write may leave a partial file.
pub(crate) fn update(path: &Path, bytes: &[u8]) -> io::Result<()> {
    match replace_with(path, |file| file.write_all(bytes), Owner::Kept) {
        // On a full disk, writing in place could destroy the old contents.
        Err(error) if !is_full(&error) && path.exists() => write_in_place(path, bytes),
        replaced => replaced.map(drop),
    }
}

/// Restricts a file to its owner before a secret is written to it, or creates it that way. A file that only its owner
/// and group can access was already set up for secrets, and is left unchanged.
pub(crate) fn make_private(path: &Path) {
    let changed = match fs::metadata(path) {
        // The lowest three bits are the permissions of other users.
        Ok(file) if file.mode() & 0o007 == 0 => Ok(()),
        Ok(file) => fs::set_permissions(path, fs::Permissions::from_mode(file.mode() & 0o700)),
        // Errors are ignored here, because writing the file reports them.
        Err(_) => File::options().write(true).create_new(true).mode(0o600).open(path).map(drop).or(Ok(())),
    };
    if let Err(error) = changed {
        tracing::warn!(%error, path = %path.display(), "a file with secrets stays readable for all users");
    }
}

pub(crate) fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Overwrites a file. If that fails, tries to put the old contents back.
fn write_in_place(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let old = fs::read(path)?;
    let file = File::options().write(true).open(path)?;
    let write = |bytes: &[u8]| {
        file.write_all_at(bytes, 0)?;
        file.set_len(bytes.len() as u64)?;
        file.sync_all()
    };
    write(bytes).inspect_err(|_| {
        let _ = write(&old);
    })
}

fn temp_path(path: &Path) -> PathBuf {
    let mut name = OsString::from(path.file_name().unwrap_or_default());
    name.push(".new");
    path.with_file_name(name)
}

fn sync_parent(path: &Path) -> io::Result<()> {
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    sync_directory(&File::open(parent.unwrap_or(Path::new(".")))?)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    fn scratch(name: &str) -> PathBuf {
        let dir = std::env::temp_dir().join(format!("disque-durable-{}-{name}", std::process::id()));
        let _ = fs::remove_dir_all(&dir);
        fs::create_dir_all(&dir).expect("there is room for a directory");
        dir
    }

    fn names(dir: &Path) -> usize {
        fs::read_dir(dir).expect("it is there").count()
    }

    #[test]
    fn an_update_keeps_symlink_mode_and_owner() {
        let dir = scratch("link");
        let (target, link) = (dir.join("real"), dir.join("link"));
        fs::write(&target, "old").expect("it can be written");
        fs::set_permissions(&target, fs::Permissions::from_mode(0o640)).expect("it is ours");
        // Only root can change a file's owner, and must then preserve it.
        let is_root = fs::metadata(&dir).expect("it is there").uid() == 0;
        if is_root {
            std::os::unix::fs::chown(&target, Some(1234), Some(4321)).expect("root may");
        }
        let owner =
            |path: &Path| fs::metadata(path).map(|file| (file.uid(), file.gid(), file.mode() & 0o777));
        let before = owner(&target).expect("it is there");
        symlink("real", &link).expect("a link can be made");
        update(&link, b"new").expect("it is written");
        assert!(fs::symlink_metadata(&link).expect("it is there").is_symlink());
        assert_eq!(fs::read(&target).expect("it is there"), b"new");
        assert_eq!((owner(&target).expect("it is there"), names(&dir)), (before, 2));
        fs::remove_dir_all(&dir).expect("it is ours");
    }

    #[test]
    fn a_file_that_cannot_be_replaced_is_written_in_place() {
        let dir = scratch("place");
        let path = dir.join("conf");
        fs::write(&path, "a longer text").expect("it can be written");
        let number = fs::metadata(&path).expect("it is there").ino();
        // A directory with the temporary file's name makes the replacement fail, as a read-only directory would.
        fs::create_dir(dir.join("conf.new")).expect("it can be made");
        assert!(replace(&path, |file| file.write_all(b"short")).is_err());
        update(&path, b"short").expect("it is written");
        assert_eq!(fs::read(&path).expect("it is there"), b"short");
        assert_eq!(fs::metadata(&path).expect("it is there").ino(), number);
        fs::remove_dir_all(&dir).expect("it is ours");
    }
}
