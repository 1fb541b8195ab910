//! Finds out whether a path could be written, without creating or changing anything.

use std::fs::{self, OpenOptions};
use std::io;
use std::path::Path;

/// Accepts a file that can be written, and a missing one whose directory exists.
pub(super) fn check_writable(path: &Path) -> io::Result<()> {
    match OpenOptions::new().append(true).open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => check_directory_of(path),
        opened => opened.map(drop),
    }
}

/// Accepts a path whose directory exists.
pub(super) fn check_directory_of(path: &Path) -> io::Result<()> {
    fs::metadata(path.parent().unwrap_or(path)).map(drop)
}
