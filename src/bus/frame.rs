//! Splits the byte stream of a bus link into frames, however the reads divide it. See
//! docs/internals/protocol/bus.md, "Frames".

use super::error::BusError;
use super::header::{HEADER_LEN, SIGNATURE};
use crate::types::JobImage;
use crate::types::limits::MAX_BULK_LEN;

/// The longest frame that this server sends, and by default the longest that it accepts: 1040 MiB.
///
/// Disque 1.0-rc1 (RC1) has no limit. This one admits any single job, even with the longest queue name and
/// body. [`FrameWriter`](super::FrameWriter) spreads several large jobs over several frames. A peer cannot
/// make the server reserve this much by announcing it, because the buffer grows only as bytes arrive.
pub const MAX_FRAME_LEN: usize = 2 * MAX_BULK_LEN + 16 * 1024 * 1024;

// The length must fit its 32-bit field, and the largest job must fit in a frame. That frame has 8 bytes for
// the count and length of its jobs, and 40 per node ID.
const _: () = assert!(MAX_FRAME_LEN < u32::MAX as usize);
const _: () = assert!(
    HEADER_LEN + 8 + JobImage::MIN_LEN + 2 * MAX_BULK_LEN + 40 * JobImage::MAX_NODES <= MAX_FRAME_LEN
);

/// The length of the signature and the length field, which suffice to validate the framing.
const PREAMBLE_LEN: usize = 8;

/// The buffer capacity that an idle reader keeps.
const IDLE_CAPACITY: usize = 64 * 1024;

/// Splits the bytes of one link into frames. Bytes are buffered until their frame has been returned.
#[derive(Debug)]
pub struct FrameReader {
    buffer: Vec<u8>,
    /// The offset in `buffer` of the first frame that has not been returned.
    start: usize,
    limit: usize,
}

impl FrameReader {
    /// Creates a reader that accepts frames of up to `limit` bytes.
    pub fn new(limit: usize) -> FrameReader {
        FrameReader { buffer: Vec::new(), start: 0, limit }
    }

    /// Appends bytes that were read from the link.
    pub fn feed(&mut self, bytes: &[u8]) {
        self.discard_consumed();
        self.buffer.extend_from_slice(bytes);
    }

    /// Returns the next frame once it is complete. Only its signature and length are checked here, and
    /// [`decode`](super::decode) checks the rest.
    ///
    /// After an error the link must be closed. Further calls return the same error.
    #[cfg(feature = "internals")]
    pub fn next_frame(&mut self) -> Result<Option<&[u8]>, BusError> {
        Ok(self.next_frame_mut()?.map(|frame| &*frame))
    }

    /// Like [`FrameReader::next_frame`], but lets a [`Session`](super::Session) decrypt the frame in place.
    pub fn next_frame_mut(&mut self) -> Result<Option<&mut [u8]>, BusError> {
        let pending = &self.buffer[self.start..];
        let Some(preamble) = pending.first_chunk::<PREAMBLE_LEN>() else {
            return Ok(None);
        };
        let len = frame_len(preamble, self.limit)?;
        if pending.len() < len {
            return Ok(None);
        }
        let start = self.start;
        self.start += len;
        Ok(Some(&mut self.buffer[start..self.start]))
    }

    /// Returns the number of buffered bytes that have not been returned in a frame.
    pub fn pending(&self) -> usize {
        self.buffer.len() - self.start
    }

    /// Returns the capacity of the buffer in bytes.
    pub fn heap_bytes(&self) -> usize {
        self.buffer.capacity()
    }

    /// Drops the frames that were returned, and shrinks a buffer that a large frame has grown.
    fn discard_consumed(&mut self) {
        // The remaining bytes move at most once per frame, because `start` is 0 afterwards.
        self.buffer.drain(..self.start);
        self.start = 0;
        if self.buffer.capacity() > IDLE_CAPACITY && self.buffer.len() < IDLE_CAPACITY / 2 {
            self.buffer.shrink_to(IDLE_CAPACITY);
        }
    }
}

/// Checks the signature and returns the frame's length. RC1 accepts an eight-byte frame without checking its
/// signature. Here such a frame closes the link, like every other frame that is too short.
pub(super) fn frame_len(preamble: &[u8; PREAMBLE_LEN], limit: usize) -> Result<usize, BusError> {
    let [s0, s1, s2, s3, l0, l1, l2, l3] = *preamble;
    let len = u32::from_be_bytes([l0, l1, l2, l3]);
    if [s0, s1, s2, s3] != SIGNATURE {
        return Err(BusError::Signature);
    }
    match len as usize {
        ..HEADER_LEN => Err(BusError::FrameTooShort { len }),
        wanted if wanted > limit => Err(BusError::FrameTooLong { len, limit }),
        wanted => Ok(wanted),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds a frame of `len` bytes in which only the signature and the length are valid.
    fn frame(len: u32) -> Vec<u8> {
        let mut frame = SIGNATURE.to_vec();
        frame.extend_from_slice(&len.to_be_bytes());
        frame.resize(len as usize, 0xaa);
        frame
    }

    #[test]
    fn a_frame_is_returned_once_its_last_byte_arrives() {
        let mut reader = FrameReader::new(MAX_FRAME_LEN);
        let frame = frame(200);
        for byte in &frame[..199] {
            reader.feed(&[*byte]);
            assert_eq!(reader.next_frame(), Ok(None));
        }
        reader.feed(&frame[199..]);
        assert_eq!(reader.next_frame(), Ok(Some(&frame[..])));
        assert_eq!(reader.next_frame(), Ok(None));
        assert_eq!(reader.pending(), 0);
    }

    #[test]
    fn the_length_is_validated_from_the_first_eight_bytes() {
        let limit = 1000;
        for (len, outcome) in [
            (8, Err(BusError::FrameTooShort { len: 8 })),
            (143, Err(BusError::FrameTooShort { len: 143 })),
            (144, Ok(None)),
            (1000, Ok(None)),
            (1001, Err(BusError::FrameTooLong { len: 1001, limit })),
            (u32::MAX, Err(BusError::FrameTooLong { len: u32::MAX, limit })),
        ] {
            let mut reader = FrameReader::new(limit);
            let mut preamble = SIGNATURE.to_vec();
            preamble.extend_from_slice(&len.to_be_bytes());
            reader.feed(&preamble[..7]);
            assert_eq!(reader.next_frame(), Ok(None));
            reader.feed(&preamble[7..]);
            assert_eq!(reader.next_frame(), outcome, "{len}");
            assert_eq!(reader.next_frame(), outcome, "{len}: again");
        }
        let mut reader = FrameReader::new(limit);
        reader.feed(b"DbuY\0\0\0\x90");
        assert_eq!(reader.next_frame(), Err(BusError::Signature));
    }

    #[test]
    fn memory_grows_with_received_bytes_not_with_the_announced_length() {
        let mut reader = FrameReader::new(MAX_FRAME_LEN);
        let mut announced = SIGNATURE.to_vec();
        announced.extend_from_slice(&(MAX_FRAME_LEN as u32).to_be_bytes());
        reader.feed(&announced);
        assert_eq!(reader.next_frame(), Ok(None));
        assert!(reader.heap_bytes() < 100);
        reader.feed(&[0; 1 << 20]);
        assert_eq!(reader.next_frame(), Ok(None));
        assert!(reader.heap_bytes() < 3 << 20);
    }

    #[test]
    fn the_buffer_shrinks_after_a_large_frame() {
        let mut reader = FrameReader::new(MAX_FRAME_LEN);
        reader.feed(&frame(1 << 20));
        assert!(matches!(reader.next_frame(), Ok(Some(_))));
        reader.feed(&frame(144));
        assert!(matches!(reader.next_frame(), Ok(Some(_))));
        assert!(reader.heap_bytes() <= IDLE_CAPACITY);
    }
}
