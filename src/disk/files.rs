//! The [`FileLayer`] for a real directory, through which the append-only file (AOF) reaches the operating
//! system.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock};

use super::{Access, memory_limit};
use crate::aof::{FileLayer, Names};

/// The most that files on a tmpfs may take, since they count against the memory limit of the process. The disk reserve then
/// refuses jobs long before they fill the other half.
static MAX_BYTES_IN_MEMORY: LazyLock<u64> =
    LazyLock::new(|| memory_limit(Path::new("/")).map_or(u64::MAX, |limit| limit.bytes / 2));

/// The files of one directory. Its path is resolved once, so a later change of the working directory has no
/// effect.
#[derive(Clone, Debug)]
pub struct OsFiles {
    dir: PathBuf,
    is_read_only: bool,
    /// The permissions of new files. If `None`, they follow the other files of their AOF.
    access: Option<Access>,
}

/// The size and free space of a file system, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Capacity {
    pub(crate) total: u64,
    /// The space that is available to this process.
    pub(crate) free: u64,
}

impl Capacity {
    /// Returns the capacity of `disk` for files that may take `limit` bytes, and take `used`.
    pub(crate) fn within(disk: Option<Capacity>, limit: u64, used: u64) -> Capacity {
        let Capacity { total, free } = disk.unwrap_or(Capacity { total: u64::MAX, free: u64::MAX });
        Capacity { total: total.min(limit), free: free.min(limit.saturating_sub(used)) }
    }
}

impl OsFiles {
    /// Resolves `dir` to an absolute path. The directory must exist.
    pub fn new(dir: &Path) -> io::Result<OsFiles> {
        Ok(OsFiles { dir: dir.canonicalize()?, is_read_only: false, access: None })
    }

    /// Opens files only for reading, which works on a read-only mount too.
    pub(crate) fn read_only(self) -> OsFiles {
        OsFiles { is_read_only: true, ..self }
    }

    /// Sets the permissions of new files.
    pub(crate) fn with_access(self, access: Option<Access>) -> OsFiles {
        OsFiles { access, ..self }
    }

    pub(crate) fn dir(&self) -> &Path {
        &self.dir
    }

    /// Returns the full path of a file.
    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.join(name)
    }

    pub(super) fn open_directory(&self) -> io::Result<File> {
        File::open(&self.dir)
    }

    /// Returns the capacity that the directory has for this process, or `None` if there is no known limit.
    pub(crate) fn capacity(&self) -> Option<Capacity> {
        let (disk, limit) = (self.capacity_of_file_system(), *MAX_BYTES_IN_MEMORY);
        if disk.is_some_and(|disk| disk.total <= limit) || !self.is_in_memory() {
            return disk;
        }
        Some(Capacity::within(disk, limit, self.allocated_bytes(|_| true)))
    }

    fn capacity_of_file_system(&self) -> Option<Capacity> {
        let stats = rustix::fs::statvfs(&self.dir).ok().filter(|stats| stats.f_blocks > 0)?;
        let bytes = |blocks: u64| blocks.saturating_mul(stats.f_frsize);
        Some(Capacity { total: bytes(stats.f_blocks), free: bytes(stats.f_bavail) })
    }

    /// Whether the directory is on a tmpfs, which keeps its files in memory.
    pub(crate) fn is_in_memory(&self) -> bool {
        self.has_file_system(0x0102_1994)
    }

    /// Whether the directory is on btrfs.
    pub(crate) fn is_on_btrfs(&self) -> bool {
        self.has_file_system(0x9123_683e)
    }

    /// Whether the directory's file system has this magic number of Linux.
    fn has_file_system(&self, magic: u32) -> bool {
        cfg!(target_os = "linux")
            && rustix::fs::statfs(&self.dir).is_ok_and(|stats| i128::from(stats.f_type) == magic.into())
    }

    /// Reserves disk space in a file without a name, until that is dropped. Returns `None` if there is no room.
    pub(crate) fn reserve(&self, bytes: u64) -> Option<File> {
        let path = self.path("disque-space.tmp");
        let file = File::create(&path).ok()?;
        (fs::remove_file(&path).is_ok() && super::lock::allocate(&file, bytes)).then_some(file)
    }

    /// Returns the disk space that the files with the selected names take.
    pub(crate) fn allocated_bytes(&self, is_selected: impl Fn(&str) -> bool) -> u64 {
        let entries = fs::read_dir(&self.dir).into_iter().flatten().flatten();
        let selected = entries.filter(|entry| entry.file_name().to_str().is_some_and(&is_selected));
        selected.filter_map(|entry| entry.metadata().ok()).map(|file| file.blocks() * 512).sum()
    }
}

/// Makes the names in a directory durable. Some network shares cannot sync a directory, and write its changes at once.
pub(crate) fn sync_directory(directory: &File) -> io::Result<()> {
    match directory.sync_all() {
        Err(error) if matches!(error.kind(), io::ErrorKind::InvalidInput | io::ErrorKind::Unsupported) => {
            Ok(())
        }
        synced => synced,
    }
}

impl FileLayer for OsFiles {
    type File = Arc<File>;

    fn create(&mut self, name: &str) -> io::Result<Arc<File>> {
        let access = self.access.or_else(|| Access::of_log(&self.dir, &Names::of_file(name)?));
        // The file holds job bodies, so it is private unless `grant` copies the permissions of earlier files.
        let file = OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(true)
            .mode(0o600)
            .open(self.path(name))?;
        access.into_iter().for_each(|access| access.grant(&file));
        Ok(Arc::new(file))
    }

    fn open(&mut self, name: &str) -> io::Result<Arc<File>> {
        OpenOptions::new().read(true).write(!self.is_read_only).open(self.path(name)).map(Arc::new)
    }

    fn read(&mut self, file: &Arc<File>, at: u64, room: &mut [u8]) -> io::Result<usize> {
        file.read_at(room, at)
    }

    fn write(&mut self, file: &Arc<File>, at: u64, bytes: &[u8]) -> io::Result<usize> {
        file.write_at(bytes, at)
    }

    fn size(&mut self, file: &Arc<File>) -> io::Result<u64> {
        Ok(file.metadata()?.len())
    }

    fn truncate(&mut self, file: &Arc<File>, len: u64) -> io::Result<()> {
        file.set_len(len)
    }

    fn sync(&mut self, file: &Arc<File>) -> io::Result<()> {
        file.sync_data()
    }

    fn rename(&mut self, from: &str, to: &str) -> io::Result<()> {
        fs::rename(self.path(from), self.path(to))
    }

    fn remove(&mut self, name: &str) -> io::Result<()> {
        fs::remove_file(self.path(name))
    }

    fn list(&mut self) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(&self.dir)? {
            // A name that is not UTF-8 cannot belong to the AOF.
            names.extend(entry?.file_name().into_string().ok());
        }
        Ok(names)
    }

    fn sync_dir(&mut self) -> io::Result<()> {
        sync_directory(&self.open_directory()?)
    }
}
