//! The sending side of link encryption, used by `FrameWriter` if the cluster has a secret.
//!
//! It holds frames back during the handshake, and afterwards encrypts them in place in the writer's buffer.
//! `session.rs` describes the handshake and handles received frames.

use super::frame::{MAX_FRAME_LEN, frame_len};
use super::header::blank;
use super::session::{self, Encryptor, LinkNonce};

/// The state of the handshake, as the writer sees it. Offsets refer to the writer's buffer.
#[derive(Debug)]
pub(super) enum Protection {
    /// Nothing has been sent yet. The first frame will carry the nonce.
    Greeting { nonce: LinkNonce },
    /// The first frame, which ends at `end`, may be sent, and later frames wait for the peer's answer.
    /// `greeting` is a copy of that frame, to be resent encrypted if the peer agrees to encrypt.
    Waiting { greeting: Vec<u8>, end: usize },
    /// The handshake is complete, and the bytes before `encrypted_until` are ready to be sent.
    Agreed { encryptor: Box<Encryptor>, encrypted_until: usize },
}

impl Protection {
    /// Appends the answer with this node's nonce. The peer must have opened the link, and nothing may have
    /// been sent on it yet.
    pub(super) fn answer(nonce: &LinkNonce, encryptor: Box<Encryptor>, buffer: &mut Vec<u8>) -> Protection {
        // Appends a frame without a payload, whose header will carry the nonce.
        let start = blank(buffer);
        session::answer(&mut buffer[start..], nonce);
        Protection::Agreed { encryptor, encrypted_until: buffer.len() }
    }

    /// Prepares the frames from `start` on for sending, and returns the offset up to which they may be sent.
    pub(super) fn prepare(&mut self, buffer: &mut [u8], start: usize) -> usize {
        match self {
            Protection::Greeting { .. } if start == buffer.len() => start,
            Protection::Greeting { nonce } => {
                let end = start + len_at(buffer, start);
                let greeting = buffer[start..end].to_vec();
                session::greet(&mut buffer[start..end], nonce);
                *self = Protection::Waiting { greeting, end };
                end
            }
            Protection::Waiting { end, .. } => *end,
            Protection::Agreed { encryptor, encrypted_until } => {
                while *encrypted_until < buffer.len() {
                    let end = *encrypted_until + len_at(buffer, *encrypted_until);
                    encryptor.encrypt(&mut buffer[*encrypted_until..end]);
                    *encrypted_until = end;
                }
                buffer.len()
            }
        }
    }

    /// Starts encrypting after the peer has answered. The greeting is queued again, because the peer has
    /// dropped the unauthenticated original.
    pub(super) fn agree(&mut self, encryptor: Box<Encryptor>, buffer: &mut Vec<u8>) {
        let encrypted_until = match self {
            Protection::Waiting { greeting, end } => {
                buffer.splice(*end..*end, greeting.drain(..));
                *end
            }
            // The peer has answered a greeting that was never sent, so the whole buffer is still unsent.
            Protection::Greeting { .. } => 0,
            Protection::Agreed { .. } => unreachable!("two sides agree once"),
        };
        *self = Protection::Agreed { encryptor, encrypted_until };
    }

    /// Adjusts the offsets after the first `len` bytes were removed from the buffer.
    pub(super) fn shift_offsets(&mut self, len: usize) {
        match self {
            Protection::Greeting { .. } => {}
            Protection::Waiting { end, .. } => *end -= len,
            Protection::Agreed { encrypted_until, .. } => *encrypted_until -= len,
        }
    }
}

/// Returns the length of the frame that begins at `start`.
fn len_at(buffer: &[u8], start: usize) -> usize {
    let preamble = buffer[start..].first_chunk().expect("the writer writes whole frames");
    frame_len(preamble, MAX_FRAME_LEN).expect("the writer writes good frames")
}
