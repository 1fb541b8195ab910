//! The cluster mark: a hash of the cluster's name in PING, PONG and MEET, which keeps the nodes of different
//! clusters from joining each other. It guards against mistakes, not against attacks.
//!
//! The mark occupies the last six bytes of the header's address field. A node writes addresses of at most 39
//! characters, and readers stop at the first zero byte, so RC1 ignores the mark.
//!
//! A node without a cluster name accepts nodes of any name, unless that name is exclusive. A cluster that was
//! restored beside its original has an exclusive name, because the original may have no name.

use std::path::{Path, PathBuf};

use sha2::{Digest as _, Sha256};

use super::header::{HEADER_LEN, MARKER, is_heartbeat};

const MARK_AT: usize = 96;
const MARK_LEN: usize = 6;

/// The prefix of exclusive names. Their marks begin with `EXCLUSIVE`.
pub(crate) const EXCLUSIVE_NAME_PREFIX: &str = "restored:";
const EXCLUSIVE: [u8; 3] = [0xff, 0xfe, 0xfd];

/// Returns the path of the file beside the node table that holds the name of a restored cluster. That name
/// overrides `cluster-name`.
pub(crate) fn cluster_name_file(nodes_file: &Path) -> PathBuf {
    nodes_file.with_added_extension("cluster-name")
}

/// The first six bytes of the SHA-256 of a cluster name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClusterMark([u8; MARK_LEN]);

impl ClusterMark {
    /// Computes the mark of a name. The empty name has none.
    pub fn of(name: &[u8]) -> Option<ClusterMark> {
        let mut mark: [u8; MARK_LEN] = *Sha256::digest(name).first_chunk()?;
        if name.starts_with(EXCLUSIVE_NAME_PREFIX.as_bytes()) {
            mark[..EXCLUSIVE.len()].copy_from_slice(&EXCLUSIVE);
        }
        (!name.is_empty()).then_some(ClusterMark(mark))
    }

    /// Returns whether the frame carries a mark that differs from this one. Six zeros mean that the sender
    /// has no cluster name, which is no difference.
    pub fn differs_in(self, frame: &[u8]) -> bool {
        has_mark_field(frame)
            && ![self.0, [0; MARK_LEN]].iter().any(|mark| frame[MARK_AT..].starts_with(mark))
    }

    /// Returns whether a node with the mark `own` must reject the sender of a frame.
    pub(crate) fn excludes(own: Option<ClusterMark>, frame: &[u8]) -> bool {
        if !is_heartbeat(frame) {
            return false;
        }
        let theirs = if has_mark_field(frame) { &frame[MARK_AT..][..MARK_LEN] } else { &[0; MARK_LEN] };
        match own {
            // An exclusive name also rejects senders without a name.
            Some(own) if own.0.starts_with(&EXCLUSIVE) => own.0 != theirs,
            Some(own) => own.differs_in(frame),
            None => theirs.starts_with(&EXCLUSIVE),
        }
    }

    /// Writes the mark into a frame, if the frame has a feature announcement.
    pub(super) fn put(self, frame: &mut [u8]) {
        if has_mark_field(frame) {
            frame[MARK_AT..][..MARK_LEN].copy_from_slice(&self.0);
        }
    }
}

/// Returns whether the frame can hold a mark: its address ends before the mark, and it has a feature
/// announcement. That begins with `MARKER`, directly after the mark, and Disque 1.0-rc1 never sends it.
fn has_mark_field(frame: &[u8]) -> bool {
    frame.len() >= HEADER_LEN && frame[MARK_AT - 1] == 0 && frame[MARK_AT + MARK_LEN..].starts_with(&MARKER)
}
