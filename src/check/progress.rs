//! Prints the progress of `disque-check-aof` while it reads a large file.

use std::io::Write;

/// Smaller files are read so quickly that they need no progress lines.
const LARGE: u64 = 64 << 20;

/// Prints a line for each tenth of a large file.
pub(super) struct Progress<'a> {
    output: &'a mut dyn Write,
    total: u64,
    printed_tenths: u64,
}

impl<'a> Progress<'a> {
    pub(super) fn new(output: &'a mut dyn Write, total: u64) -> Progress<'a> {
        Progress { output, total, printed_tenths: 0 }
    }

    /// Records that `bytes` bytes have been read in total.
    pub(super) fn at(&mut self, bytes: u64) {
        if self.total < LARGE {
            return;
        }
        let tenth = bytes * 10 / self.total;
        if tenth > self.printed_tenths {
            self.printed_tenths = tenth;
            // A failure to print the progress must not stop the check.
            let _ = writeln!(self.output, "{bytes} of {} bytes read ({} %)", self.total, tenth * 10);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_is_printed_in_tenths_for_large_files_only() {
        let mut text = Vec::new();
        let mut progress = Progress::new(&mut text, 1000 << 20);
        (0..=1000).for_each(|mib| progress.at(mib << 20));
        assert_eq!(String::from_utf8(text).expect("it is text").lines().count(), 10);
        let mut text = Vec::new();
        Progress::new(&mut text, LARGE - 1).at(LARGE - 1);
        assert!(text.is_empty());
    }
}
