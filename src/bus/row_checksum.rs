//! Checksums for the rows of policies and users in `nodes.conf`.
//!
//! Rows spread to all nodes, so one damaged digit in a purge could delete a queue's jobs everywhere. Each row therefore follows
//! a line `vars checksum` with the CRC-32C of its word. The checksum has its own line, because earlier releases accept nothing
//! more in the line of an appended change. A row without a checksum is trusted, since those releases wrote none.
//! A checksum before a line that is not recognized shows a row whose keywords are damaged.

use std::fmt::Write as _;

use super::nodes_conf::NodesConfError;
use crate::types::PolicyRow;
use crate::types::policy::RowRef;

/// The names of a checksum. That of a user has its own, because a damaged row cannot be trusted to say what it is.
pub(super) const OF_POLICY: &str = "checksum";
pub(super) const OF_USER: &str = "user-checksum";

/// Appends the line of a row's checksum, and a line with the row between `before` and `after`.
pub(super) fn write_row(text: &mut String, before: &str, row: &RowRef<'_>, after: &str) {
    let mut word = String::with_capacity(128);
    row.write_word(&mut word);
    let checksum = crc32c::crc32c(word.as_bytes());
    let name = if row.field == PolicyRow::USER { OF_USER } else { OF_POLICY };
    writeln!(text, "vars {name} {checksum:08x}\n{before}{word}{after}").expect("a string takes any text");
}

/// Parses the rows of one file, and collects those that are damaged.
#[derive(Debug, Default)]
pub(super) struct RowReader<'a> {
    /// The checksum of the next row.
    checksum: Option<Checksum<'a>>,
    damaged: Vec<Checksum<'a>>,
}

#[derive(Debug)]
struct Checksum<'a> {
    digits: &'a str,
    line: usize,
    is_of_user: bool,
}

impl<'a> RowReader<'a> {
    pub(super) fn note_checksum(&mut self, name: &str, digits: &'a str, line: usize) {
        self.checksum = Some(Checksum { digits, line, is_of_user: name == OF_USER });
    }

    /// Drops a checksum whose row a crash has torn, or an operator has deleted.
    pub(super) fn expect_no_row(&mut self) {
        self.checksum = None;
    }

    /// Counts the line with this number as a damaged row, if it follows a checksum and no row was read from it.
    pub(super) fn end_line(&mut self, line: usize) {
        self.damaged.extend(self.checksum.take_if(|checksum| checksum.line < line));
    }

    /// Parses the next row. Returns `None` unless it is whole.
    pub(super) fn read(&mut self, word: &str) -> Option<PolicyRow> {
        match self.checksum.take() {
            Some(checksum)
                if u32::from_str_radix(checksum.digits, 16) != Ok(crc32c::crc32c(word.as_bytes())) =>
            {
                self.damaged.push(checksum);
                None
            }
            _ => PolicyRow::parse(word),
        }
    }

    /// Fails unless other nodes can replace the damaged rows, in a table of `nodes` nodes. A user is never skipped, since the
    /// node might then admit clients that it must refuse.
    pub(super) fn finish(self, nodes: usize) -> Result<(), NodesConfError> {
        if let Some(row) = self.damaged.iter().find(|row| row.is_of_user || nodes < 2) {
            let expected =
                "the checksum of the next line (to go on, correct or delete that line, and delete this one)";
            return Err(NodesConfError::BadWord { line: row.line, expected, word: row.digits.to_owned() });
        }
        for Checksum { line, .. } in self.damaged {
            tracing::warn!(line = line + 1, "a damaged row of the cluster configuration file is skipped");
        }
        Ok(())
    }
}
