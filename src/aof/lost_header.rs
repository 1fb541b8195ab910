//! Recovers the salt of a file that has lost both copies of its header, which lie in one sector.
//!
//! A CRC can be run backwards, so the two checksums of one frame leave 256 possible salts (`frame.rs`), and the next
//! frame selects among them. A job's body can hold frames too, with another salt. The search therefore skips the frames
//! that it has confirmed, and gives up if it finds two salts.

use std::io;

use super::frame::{FRAME_HEADER_LEN, FileHeader, FileKind, FrameHeader};
use super::group::Frames;
use super::layer::{FileLayer, uninterrupted};
use crate::types::{NodeId, UnixMillis};

/// How much is searched at each end of a file. Damage may cover one end, and one large record may fill it.
const SAMPLE_BYTES: u64 = 8 << 20;
/// The most bytes over which checksums are run backwards, which bounds the time of a search.
const MAX_WORK: usize = 128 << 20;
/// The work of trying one frame, apart from its payload.
const WORK_PER_FRAME: usize = 256 * FRAME_HEADER_LEN;

/// Returns a header under which the frames of `file` are valid, if two adjacent ones are intact. `kind` and `number` come
/// from the file's name. The creation time and the node are lost, and zero.
pub(crate) fn recover_header<L: FileLayer>(
    layer: &mut L,
    file: &L::File,
    kind: FileKind,
    number: u64,
) -> io::Result<Option<FileHeader>> {
    let size = uninterrupted(|| layer.size(file))?;
    let samples = match size > 2 * SAMPLE_BYTES {
        true => vec![(0, SAMPLE_BYTES), (size - SAMPLE_BYTES, SAMPLE_BYTES)],
        false => vec![(0, size)],
    };
    let mut search = Search { salt: None, work_left: MAX_WORK };
    for (at, len) in samples {
        let (mut bytes, mut filled) = (vec![0; len as usize], 0);
        while filled < bytes.len()
            && let read @ 1.. = uninterrupted(|| layer.read(file, at + filled as u64, &mut bytes[filled..]))?
        {
            filled += read;
        }
        if search.scan(at, &bytes[..filled]).is_none() {
            return Ok(None);
        }
    }
    Ok(search
        .salt
        .map(|salt| FileHeader::new(kind, number, UnixMillis(0), salt, NodeId::from_bytes([0; 20]))))
}

struct Search {
    salt: Option<u64>,
    work_left: usize,
}

impl Search {
    /// Looks for frames in the bytes from the offset `at`. Returns `None` if no salt can be trusted.
    fn scan(&mut self, at: u64, bytes: &[u8]) -> Option<()> {
        let mut next = 0;
        while next < bytes.len() {
            if let Some(header) = self.salt.and_then(|salt| Frames { salt, at, bytes }.valid(next)) {
                next += FRAME_HEADER_LEN + header.len as usize;
                continue;
            }
            if let Some((header, payload)) = FrameHeader::split_unchecked(&bytes[next..])
                && let second = next + FRAME_HEADER_LEN + payload.len()
                && FrameHeader::split_unchecked(&bytes[second..]).is_some()
            {
                self.work_left = self.work_left.checked_sub(payload.len() + WORK_PER_FRAME)?;
                let mut salts = FrameHeader::possible_salts(at + next as u64, header, payload);
                if let Some(salt) = salts.find(|&salt| Frames { salt, at, bytes }.valid(second).is_some()) {
                    if self.salt.replace(salt).is_some() {
                        return None;
                    }
                    next = second;
                    continue;
                }
            }
            next += 1;
        }
        Some(())
    }
}
