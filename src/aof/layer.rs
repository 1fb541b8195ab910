//! The file system interface of the append-only file. It is a trait so that tests can substitute a simulated
//! disk.

use std::io;

/// Access to one directory. Each method blocks, and corresponds roughly to one system call.
///
/// Names are plain file names inside the directory. After an error, a call may have taken partial effect, as
/// on a real disk. Only [`FileLayer::sync`] and [`FileLayer::sync_dir`] guarantee anything about a power
/// loss.
pub trait FileLayer {
    /// An open file. Clones refer to the same file.
    type File: Clone;

    /// Creates an empty file, replacing any file with that name.
    fn create(&mut self, name: &str) -> io::Result<Self::File>;

    /// Opens a file for reading and writing.
    fn open(&mut self, name: &str) -> io::Result<Self::File>;

    /// Reads into `room` from the offset `at`. Returns the number of bytes read, which is 0 at the end of the
    /// file.
    fn read(&mut self, file: &Self::File, at: u64, room: &mut [u8]) -> io::Result<usize>;

    /// Writes at least one byte at the offset `at`, and returns the number of bytes written.
    fn write(&mut self, file: &Self::File, at: u64, bytes: &[u8]) -> io::Result<usize>;

    /// Returns the size of the file in bytes.
    fn size(&mut self, file: &Self::File) -> io::Result<u64>;

    /// Truncates the file to this length.
    fn truncate(&mut self, file: &Self::File, len: u64) -> io::Result<()>;

    /// Makes everything that was written to the file durable. After an error, the data written since the last
    /// successful sync must be considered lost, whatever later calls return.
    fn sync(&mut self, file: &Self::File) -> io::Result<()>;

    /// Renames a file, replacing any file with the new name.
    fn rename(&mut self, from: &str, to: &str) -> io::Result<()>;

    /// Removes a file.
    fn remove(&mut self, name: &str) -> io::Result<()>;

    /// Returns the names in the directory, in any order.
    fn list(&mut self) -> io::Result<Vec<String>>;

    /// Makes the directory's entries durable.
    fn sync_dir(&mut self) -> io::Result<()>;

    /// Whether it is known that a restart would not load this file, because another program has deleted, replaced or
    /// truncated it or one before it. This method does not block.
    fn is_displaced(&self, _file: &Self::File) -> bool {
        false
    }

    /// Called before the log with this number is created.
    fn prepare_log(&mut self, _number: u64) -> io::Result<()> {
        Ok(())
    }

    /// Called when the log with this number is durable, and before it gets a record.
    fn note_log(&mut self, _number: u64) {}
}

/// Writes all bytes at the offset `at`, continuing after short writes and interruptions.
pub(super) fn write_all<L: FileLayer>(
    layer: &mut L,
    file: &L::File,
    mut at: u64,
    mut bytes: &[u8],
) -> io::Result<()> {
    while !bytes.is_empty() {
        match layer.write(file, at, bytes) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(written) => {
                at += written as u64;
                bytes = &bytes[written..];
            }
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Repeats a call that a signal interrupted. Other errors are returned, because a sync that is retried after
/// a failure can falsely report success.
pub(super) fn uninterrupted<T>(mut call: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    loop {
        match call() {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            result => return result,
        }
    }
}
