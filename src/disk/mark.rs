//! The marks that say whether the node has run on without its append-only file (AOF).
//!
//! Release 0.13.0 looks only at whether the mark of a live AOF exists, and leaves the other one alone. So that mark counts
//! if there are both.

use std::fs;
use std::io;
use std::os::unix::fs::FileExt as _;

use super::OsFiles;
use crate::aof::{FileLayer as _, Names};

const TURNED_OFF: &str = "The node has run on with these jobs, without logging.\n";
const BYPASSED: &str = "The node has run in its cluster without loading these jobs.\n";

/// How the files relate to the last run of their node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mark {
    /// The files have the last state of the jobs. A restore and release 0.13.0 do not record the number of the newest log.
    Live { newest_log: Option<u64> },
    /// The node may have delivered or finished any of the jobs since.
    TurnedOff,
    /// The node has run without the jobs, and other nodes may have finished those that have replicas.
    Bypassed,
}

impl Mark {
    /// Returns `None` if there is no mark, as in a partial copy or in the directory of an earlier release.
    pub(crate) fn read(files: &OsFiles, names: &Names) -> Option<Mark> {
        let text_of = |name: String| {
            let path = files.path(&name);
            path.exists().then(|| fs::read_to_string(path).unwrap_or_default())
        };
        if let Some(log) = text_of(names.live_mark()) {
            return Some(Mark::Live {
                newest_log: Names::kind_and_number(log.trim_end()).map(|(_, number)| number),
            });
        }
        text_of(names.off_mark()).map(|text| if text == BYPASSED { Mark::Bypassed } else { Mark::TurnedOff })
    }

    /// Replaces the current mark. Its existence is durable, and its text may be lost, as on a full disk.
    pub(crate) fn write(self, files: &OsFiles, names: &Names) -> io::Result<()> {
        let (live, off) = (names.live_mark(), names.off_mark());
        let (name, text, other) = match self {
            Mark::Live { newest_log } => {
                (live, newest_log.map(|number| names.log(number) + "\n").unwrap_or_default(), off)
            }
            Mark::TurnedOff => (off, TURNED_OFF.to_owned(), live),
            Mark::Bypassed => (off, BYPASSED.to_owned(), live),
        };
        let (mut files, is_new) = (files.clone(), !files.path(&name).exists());
        let written = files.create(&name).and_then(|file| {
            let _ = file.write_all_at(text.as_bytes(), 0);
            if is_new { files.sync_dir() } else { Ok(()) }
        });
        // The other mark is wrong even if this one cannot be written.
        if files.path(&other).exists() {
            files.remove(&other).and_then(|()| files.sync_dir())?;
        }
        written
    }

    /// Like `write`, but a failure is only logged: a node must start on a full disk, and a broken disk is a reason to turn
    /// the AOF off.
    pub(crate) fn write_or_log(self, files: &OsFiles, names: &Names) {
        if let Err(error) = self.write(files, names) {
            tracing::error!(%error, file = names.live_mark(), "cannot update the mark of the append-only file");
        }
    }
}
