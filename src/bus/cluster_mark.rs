//! The mark of a cluster's name in PING, PONG and MEET, by which nodes of two clusters stay apart.
//!
//! It lies in the last six bytes of the announced address. No address that a node writes has more than 39 characters, and
//! readers stop at the first zero, so nodes that know no marks read these frames as ever. It guards against mistakes, not attacks.
//!
//! A node without a name hears nodes of any name, unless that name is exclusive. A cluster that was restored beside its
//! original has such a name, since the original may have none.

use std::path::{Path, PathBuf};

use sha2::{Digest as _, Sha256};

use super::header::{HEADER_LEN, MARKER, is_heartbeat};

const MARK_AT: usize = 96;
const MARK_LEN: usize = 6;

/// What exclusive names begin with, and what their marks begin with.
pub(crate) const EXCLUSIVE_NAME_PREFIX: &str = "restored:";
const EXCLUSIVE: [u8; 3] = [0xff, 0xfe, 0xfd];

/// The file beside a node table that holds the name of a restored cluster. It overrides `cluster-name`.
pub(crate) fn cluster_name_file(nodes_file: &Path) -> PathBuf {
    nodes_file.with_added_extension("cluster-name")
}

/// The first bytes of the SHA-256 of a name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClusterMark([u8; MARK_LEN]);

impl ClusterMark {
    /// The mark of a name; the empty name has none.
    pub fn of(name: &[u8]) -> Option<ClusterMark> {
        let mut mark: [u8; MARK_LEN] = *Sha256::digest(name).first_chunk()?;
        if name.starts_with(EXCLUSIVE_NAME_PREFIX.as_bytes()) {
            mark[..EXCLUSIVE.len()].copy_from_slice(&EXCLUSIVE);
        }
        (!name.is_empty()).then_some(ClusterMark(mark))
    }

    /// Whether a frame has a mark, and another one.
    pub fn differs_in(self, frame: &[u8]) -> bool {
        has_place(frame) && ![self.0, [0; MARK_LEN]].iter().any(|mark| frame[MARK_AT..].starts_with(mark))
    }

    /// Whether a node with the mark `own` must not hear the sender of a frame.
    pub(crate) fn excludes(own: Option<ClusterMark>, frame: &[u8]) -> bool {
        if !is_heartbeat(frame) {
            return false;
        }
        let theirs = if has_place(frame) { &frame[MARK_AT..][..MARK_LEN] } else { &[0; MARK_LEN] };
        match own {
            Some(own) if own.0.starts_with(&EXCLUSIVE) => own.0 != theirs,
            Some(own) => own.differs_in(frame),
            None => theirs.starts_with(&EXCLUSIVE),
        }
    }

    /// Marks a frame, if it announces its sender.
    pub(super) fn put(self, frame: &mut [u8]) {
        if has_place(frame) {
            frame[MARK_AT..][..MARK_LEN].copy_from_slice(&self.0);
        }
    }
}

fn has_place(frame: &[u8]) -> bool {
    frame.len() >= HEADER_LEN && frame[MARK_AT - 1] == 0 && frame[MARK_AT + MARK_LEN..].starts_with(&MARKER)
}
