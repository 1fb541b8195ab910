//! The mark of a cluster's name in PING, PONG and MEET, by which nodes of two clusters stay apart.
//!
//! It lies in the last six bytes of the announced address. No address that a node writes has more than 39 characters, and
//! readers stop at the first zero, so nodes that know no marks read these frames as ever. It guards against mistakes, not attacks.

use sha2::{Digest as _, Sha256};

use super::header::{HEADER_LEN, MARKER};

const MARK_AT: usize = 96;
const MARK_LEN: usize = 6;

/// The first bytes of the SHA-256 of a name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClusterMark([u8; MARK_LEN]);

impl ClusterMark {
    /// The mark of a name; the empty name has none.
    pub fn of(name: &[u8]) -> Option<ClusterMark> {
        let mark = *Sha256::digest(name).first_chunk()?;
        (!name.is_empty()).then_some(ClusterMark(mark))
    }

    /// Whether a frame has a mark, and another one.
    pub fn differs_in(self, frame: &[u8]) -> bool {
        has_place(frame) && ![self.0, [0; MARK_LEN]].iter().any(|mark| frame[MARK_AT..].starts_with(mark))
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
