//! Discards the rest of a request that is too large to hold, so that the connection stays usable.

use super::ProtocolError;
use crate::types::limits::MAX_BULK_LEN;

/// The position within a request whose bytes are discarded as they arrive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Skip {
    /// The bytes left of the current argument, including its line end.
    bytes: u32,
    /// How many arguments follow it.
    arguments: u32,
    /// The digits read so far of the next argument's length.
    next_len: u32,
}

impl Skip {
    /// Starts within an argument that lacks `bytes`, and that `arguments` more follow.
    pub(super) fn new(bytes: usize, arguments: usize) -> Skip {
        // The limits on an argument's length and on their number are far below 2³².
        Skip { bytes: bytes as u32, arguments: arguments as u32, next_len: 0 }
    }

    /// Discards input. Returns the offset at which the request ends, or `None` if it needs more.
    pub(super) fn advance(&mut self, input: &[u8]) -> Result<Option<usize>, ProtocolError> {
        let mut at = 0;
        loop {
            let count = (self.bytes as usize).min(input.len() - at);
            at += count;
            self.bytes -= count as u32;
            if self.bytes == 0 && self.arguments == 0 {
                return Ok(Some(at));
            }
            let Some(byte) = input.get(at) else { return Ok(None) };
            at += 1;
            match byte {
                b'$' | b'\r' => {}
                b'0'..=b'9' if self.next_len as usize <= MAX_BULK_LEN / 10 => {
                    self.next_len = self.next_len * 10 + u32::from(byte - b'0');
                }
                b'\n' => {
                    *self = Skip { bytes: self.next_len + 2, arguments: self.arguments - 1, next_len: 0 }
                }
                _ => return Err(ProtocolError::InvalidLength),
            }
        }
    }
}
