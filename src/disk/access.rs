//! The Unix permissions of new files of the append-only file (AOF). A new file is no more accessible than the
//! files that it joins or replaces.

use std::fs::{self, File, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, fchown};
use std::path::Path;

use crate::aof::Names;

/// Mode, owner and group for a new file.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Access {
    mode: u32,
    owner: u32,
    group: u32,
}

impl Access {
    /// Returns the permissions that all bases and logs of an AOF have in common, with the owner and group of
    /// one of them. Returns `None` if there are no such files.
    pub(crate) fn of_log(dir: &Path, names: &Names) -> Option<Access> {
        let entries = fs::read_dir(dir).ok()?.flatten();
        let ours =
            entries.filter(|entry| entry.file_name().to_str().is_some_and(|name| names.has_records_in(name)));
        let files = ours.filter_map(|entry| fs::metadata(entry.path()).ok()).filter(|file| file.is_file());
        let files = Vec::from_iter(files);
        // A new file is private until it gets its permissions, and empty until then. It must not make later files private too.
        let has_content = files.iter().any(|file| file.len() > 0);
        files
            .iter()
            .filter(|file| file.len() > 0 || !has_content)
            .map(|file| Access { mode: file.mode() & 0o666, owner: file.uid(), group: file.gid() })
            .reduce(|first, next| Access { mode: first.mode & next.mode, ..first })
    }

    /// Replaces root as the owner by the owner and group of `dir`, whose user runs the server.
    pub(crate) fn in_directory(self, dir: &Path) -> Access {
        match fs::metadata(dir) {
            Ok(dir) if self.owner == 0 && dir.uid() != 0 => {
                Access { owner: dir.uid(), group: dir.gid(), ..self }
            }
            _ => self,
        }
    }

    /// Applies the owner, group and mode to a file that only its owner can read so far. If the system refuses
    /// the group, the file's group gets only the permissions of other users. Errors are ignored.
    pub(super) fn grant(self, file: &File) {
        // Only root can change the owner, so the fallback changes only the group.
        let has_group = fchown(file, Some(self.owner), Some(self.group))
            .or_else(|_| fchown(file, None, Some(self.group)))
            .is_ok();
        let others_as_group = (self.mode & 0o006) << 3;
        let mode = if has_group { self.mode } else { (self.mode & !0o060) | others_as_group };
        // The owner can always read and write the file.
        let _ = file.set_permissions(Permissions::from_mode(mode | 0o600));
    }
}

/// Sets a file's permissions, unless the file system gives all files the same ones, as some network shares do.
pub(crate) fn set_mode(file: &File, permissions: Permissions) -> io::Result<()> {
    match file.set_permissions(permissions) {
        Err(error) if matches!(error.kind(), ErrorKind::PermissionDenied | ErrorKind::Unsupported) => Ok(()),
        set => set,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_that_is_being_created_does_not_make_later_files_private() {
        let dir = std::env::temp_dir().join(format!("disque-access-{}", std::process::id()));
        fs::create_dir_all(&dir).expect("it can be made");
        let mode_after = |name: &str, content: &str, mode: u32| {
            fs::write(dir.join(name), content).expect("it can be written");
            fs::set_permissions(dir.join(name), Permissions::from_mode(mode)).expect("it is ours");
            Access::of_log(&dir, &Names::new("q.aof")).map(|access| access.mode)
        };
        assert_eq!(mode_after("q.aof.2.log", "", 0o600), Some(0o600));
        assert_eq!(mode_after("q.aof.1.log", "records", 0o660), Some(0o660));
        assert_eq!(mode_after("q.aof.2.log", "records", 0o600), Some(0o600));
        fs::remove_dir_all(&dir).expect("it is ours");
    }
}
