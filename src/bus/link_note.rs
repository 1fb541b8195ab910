//! Messages between the two ends of a link that do not concern the engine.
//!
//! The node that accepted the link sends them. Each note is a batch of its own with one length-prefixed
//! entry, which the decoder of messages skips.
//!
//! | Kind | Message | Meaning |
//! | --- | --- | --- |
//! | 120 | HOSTNAME | precedes a PONG: the sender's `cluster-announce-hostname` |
//! | 121 | DUPLICATEID | another process has the receiver's node ID |
//! | 122 | TLSPORT | precedes a PONG: the sender's port for TLS clients, 16 bits little-endian |
//! | 123 | UNCONFIRMED | the process that had the receiver's node ID may be alive |
//! | 124 | UNINVITED | the sender is in protected mode and was not told to meet the receiver, or requires a login and cannot authenticate nodes |

use super::batch::put_with_length;
use super::header::{HEADER_LEN, message_type};
use super::message::kind;

/// A message that the network layer handles itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LinkNote<'a> {
    /// The sender's `cluster-announce-hostname`; empty if it was removed.
    Hostname(&'a [u8]),
    /// The sender closes the link because another process has the receiver's node ID.
    DuplicateId,
    /// The port that the sender's TLS clients use; 0 if it is the client port again.
    TlsPort(u16),
    /// The sender closes the link because the process that had the receiver's node ID may still be alive.
    Unconfirmed,
    /// The sender closes the link because it is in protected mode, and was not told to meet the receiver.
    Uninvited,
}

impl<'a> LinkNote<'a> {
    /// Returns the note in a frame, if it holds one. The frame must have been decoded without an error.
    pub(crate) fn of(frame: &'a [u8]) -> Option<LinkNote<'a>> {
        // The entry is the byte `WITH_LENGTH`, the kind, the payload's length in four bytes, and the payload.
        let [head, note_kind, a, b, c, d, rest @ ..] = frame.get(HEADER_LEN..)? else { return None };
        if message_type(frame) != kind::BATCH || u16::from(*head) != kind::WITH_LENGTH {
            return None;
        }
        let payload = rest.get(..u32::from_le_bytes([*a, *b, *c, *d]) as usize)?;
        match u16::from(*note_kind) {
            kind::HOSTNAME => Some(LinkNote::Hostname(payload)),
            kind::DUPLICATEID => Some(LinkNote::DuplicateId),
            kind::TLSPORT => Some(LinkNote::TlsPort(u16::from_le_bytes(*payload.first_chunk()?))),
            kind::UNCONFIRMED => Some(LinkNote::Unconfirmed),
            kind::UNINVITED => Some(LinkNote::Uninvited),
            _ => None,
        }
    }

    /// Appends the note as an entry of the open batch.
    pub(super) fn encode(self, out: &mut Vec<u8>) {
        match self {
            LinkNote::Hostname(name) => {
                put_with_length(kind::HOSTNAME, out, |out| out.extend_from_slice(name))
            }
            LinkNote::DuplicateId => put_with_length(kind::DUPLICATEID, out, |_| {}),
            LinkNote::TlsPort(port) => {
                put_with_length(kind::TLSPORT, out, |out| out.extend_from_slice(&port.to_le_bytes()))
            }
            LinkNote::Unconfirmed => put_with_length(kind::UNCONFIRMED, out, |_| {}),
            LinkNote::Uninvited => put_with_length(kind::UNINVITED, out, |_| {}),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bus::{Features, FrameWriter, Header, decode};
    use crate::types::{NodeId, UnixMillis};

    #[test]
    fn notes_go_only_to_peers_that_have_announced_features() {
        let (sender, features) = (NodeId::from_bytes([1; 20]), Some(Features::OURS));
        let header = Header { sender, ip: None, port: 1, bus_port: None, leaving: false, features };
        for note in [
            LinkNote::Hostname(b"a.example"),
            LinkNote::DuplicateId,
            LinkNote::TlsPort(7712),
            LinkNote::Unconfirmed,
            LinkNote::Uninvited,
        ] {
            let mut writer = FrameWriter::new();
            assert!(!writer.push_note(&header, note) && writer.bytes().is_empty());
            writer.set_features(features);
            assert!(writer.push_note(&header, note));
            assert_eq!(LinkNote::of(writer.bytes()), Some(note));
            assert_eq!(decode(writer.bytes(), UnixMillis(0)).unwrap().1.count(), 0);
        }
    }
}
