//! The header of a bus frame, and the feature bits with which a node announces what it supports beyond the protocol of
//! RC1.
//!
//! The header is the first 144 bytes of every frame. Integers are big-endian.
//!
//! | offset | size | field                                                             |
//! |--------|------|-------------------------------------------------------------------|
//! | 0      | 4    | signature `DbuZ`                                                  |
//! | 4      | 4    | length of the frame, this header included                         |
//! | 8      | 2    | version, 1                                                        |
//! | 10     | 2    | [`checksum`](super::checksum), inverted                           |
//! | 12     | 2    | type of the message                                               |
//! | 14     | 2    | number of gossip entries                                          |
//! | 16     | 40   | node ID of the sender                                             |
//! | 56     | 46   | announced address: text, padded with at least one zero, else 0    |
//! | 87     | 8    | within those zeros: the instance ID (`instance.rs`) or the time (`transit.rs`), else 0 |
//! | 96     | 6    | within those zeros: [`ClusterMark`](super::ClusterMark), else 0   |
//! | 102    | 4    | marker of a feature announcement, else 0                          |
//! | 106    | 4    | the sender's [`Features`]                                         |
//! | 110    | 24   | encryption fields of [`Session`](super::Session), else 0          |
//! | 134    | 2    | checksum                                                          |
//! | 136    | 2    | client port of the sender                                         |
//! | 138    | 2    | flags of the sender; only LEAVING is read                         |
//! | 140    | 1    | marker that there is a checksum                                   |
//! | 141    | 1    | flags of the message                                              |
//! | 142    | 2    | announced bus port, else 0                                        |
//!
//! The announcement (address, marker, features, bus port) is sent to every peer in PING, PONG and MEET, where
//! RC1 ignores these bytes. Batches carry it too, and the marker distinguishes them from other frames with
//! the same type number. The other fields of the announcement are read only if the marker is present, so they
//! are ignored in RC1's frames.

use std::io::Write as _;
use std::net::IpAddr;

use super::error::BusError;
use super::frame::MAX_FRAME_LEN;
use super::message::{IP_LEN, LAST_TYPE, kind};
use super::nodes_conf::NodeFlags;
use crate::types::NodeId;

/// Length of the header.
pub(super) const HEADER_LEN: usize = 144;
/// The first bytes of every frame.
pub(super) const SIGNATURE: [u8; 4] = *b"DbuZ";
/// The only protocol version.
const VERSION: u16 = 1;
/// Precedes the feature bits, and marks a feature announcement. RC1 sends four zeros here.
pub(super) const MARKER: [u8; 4] = *b"DqF1";

/// The fields of a frame header that describe the sender.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Header {
    /// The node ID that the sender claims. It is not verified.
    pub sender: NodeId,
    /// The address at which the sender wants to be reached, if that differs from the source address of its
    /// links.
    ///
    /// The address, the bus port and the features are announced only in PING, PONG, MEET and batches, and
    /// only by a node that has features. In all other frames they are `None`.
    pub ip: Option<IpAddr>,
    /// The sender's client port.
    pub port: u16,
    /// The bus port, if it is not 10000 above the client port; not 0.
    pub bus_port: Option<u16>,
    /// Whether the sender is leaving the cluster. RC1 reads this only in PING, PONG and MEET.
    pub leaving: bool,
    /// The extensions that the sender supports. `None` if it announces nothing, as an RC1 node does.
    pub features: Option<Features>,
}

/// What a node announces beyond the protocol of RC1, as a bit set: [`Features::OURS`], and its state. Unknown bits are
/// preserved and ignored.
///
/// Only bits 8, 9 and 13 are free, and they are kept for state. A new capability gets a protocol level (`level.rs`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Features(u32);

impl Features {
    /// An announcement without any feature.
    pub const NONE: Features = Features(0);

    /// The twenty bits that every release since 0.9.0 announces. A peer that lacks one is refused.
    pub const OURS: Features = Features(0xf199_d4f7);

    // State, which changes while a node runs.

    /// Has an append-only file, and on request confirms a replica only once it is on disk
    /// ([`Message::SyncJob`](super::Message::SyncJob)). Announced only while the node has the file.
    pub const DISK: Features = Features(1 << 3);
    /// Knows that clients use this cluster in Sentinel mode. Members repeat that to each other.
    pub(crate) const SENTINEL_IN_USE: Features = Features(1 << 17);
    /// Accepts no client connections for now, because it has `maxclients` of them.
    pub(crate) const AT_MAXCLIENTS: Features = Features(1 << 18);
    /// Accepts no replicas for now, because it is short of memory or disk space.
    pub(crate) const FULL: Features = Features(1 << 21);
    /// Will soon be full, so that the tasks that have filled it should be refused.
    pub(crate) const NEARLY_FULL: Features = Features(1 << 27);
    /// Coordinates no queues for now, because it has crashed repeatedly.
    pub(crate) const UNSTABLE: Features = Features(1 << 25);
    /// Coordinates no queues for now, because it has restarted with many jobs and is learning which have ended.
    pub(crate) const CATCHING_UP: Features = Features(1 << 26);

    /// The features of a node that has an append-only file: [`Features::OURS`] and [`Features::DISK`].
    pub const ALL: Features = Features::OURS.union(Features::DISK);

    /// Creates a set from its wire representation.
    #[cfg(feature = "internals")]
    pub const fn from_bits(bits: u32) -> Features {
        Features(bits)
    }

    /// Returns the wire representation.
    #[cfg(feature = "internals")]
    pub const fn bits(self) -> u32 {
        self.0
    }

    /// Returns whether this set includes all of `features`.
    pub const fn contains(self, features: Features) -> bool {
        self.0 & features.0 == features.0
    }

    pub(crate) const fn union(self, features: Features) -> Features {
        Features(self.0 | features.0)
    }
}

/// The fields of a frame header that describe the message.
#[derive(Clone, Copy, Debug)]
pub(super) struct Envelope {
    pub(super) message_type: u16,
    /// The number of gossip entries in PING, PONG and MEET. Unused in other messages.
    pub(super) count: u16,
    pub(super) message_flags: u8,
}

impl Envelope {
    /// Returns whether frames of this type carry the feature announcement.
    fn announces(self) -> bool {
        matches!(self.message_type, kind::PING | kind::PONG | kind::MEET | kind::BATCH)
    }
}

impl Header {
    /// Appends the header, and returns its offset in `out`. Call [`set_len`] once the payload has been
    /// appended.
    pub(super) fn encode(&self, envelope: Envelope, out: &mut Vec<u8>) -> usize {
        let start = out.len();
        let mut bytes = [0; HEADER_LEN];
        let mut flags = NodeFlags::MYSELF;
        flags.set(NodeFlags::LEAVING, self.leaving);
        put(&mut bytes, 0, SIGNATURE);
        put(&mut bytes, 8, VERSION.to_be_bytes());
        put(&mut bytes, 12, envelope.message_type.to_be_bytes());
        put(&mut bytes, 14, envelope.count.to_be_bytes());
        put(&mut bytes, 16, self.sender.text());
        put(&mut bytes, 136, self.port.to_be_bytes());
        put(&mut bytes, 138, flags.bits().to_be_bytes());
        bytes[141] = envelope.message_flags;
        if let Some(features) = self.features
            && envelope.announces()
        {
            put(&mut bytes, 56, ip_field(self.ip));
            put(&mut bytes, 102, MARKER);
            put(&mut bytes, 106, features.0.to_be_bytes());
            put(&mut bytes, 142, self.bus_port.unwrap_or(0).to_be_bytes());
        }
        out.extend_from_slice(&bytes);
        start
    }

    /// Reads a header whose signature and length were checked.
    ///
    /// An unknown type is reported before an invalid sender ID, because a newer peer may legitimately send
    /// an unknown type.
    pub(super) fn decode(bytes: &[u8; HEADER_LEN]) -> Result<(Header, Envelope), BusError> {
        let word = |at: usize| u16::from_be_bytes([bytes[at], bytes[at + 1]]);
        let envelope = Envelope { message_type: word(12), count: word(14), message_flags: bytes[141] };
        if envelope.message_type > LAST_TYPE {
            return Err(BusError::UnknownType(envelope.message_type));
        }
        let features = read_features(&bytes[102..110]).filter(|_| envelope.announces());
        // Without the marker, the frame is not a batch but merely has the same type number.
        if envelope.message_type == kind::BATCH && features.is_none() {
            return Err(BusError::UnknownType(kind::BATCH));
        }
        let header = Header {
            sender: NodeId::parse(&bytes[16..56]).ok_or(BusError::NodeId)?,
            ip: features.and_then(|_| read_ip(&bytes[56..][..IP_LEN])),
            port: word(136),
            bus_port: features.and_then(|_| read_port(word(142))),
            leaving: NodeFlags::from_bits(word(138)).has(NodeFlags::LEAVING),
            features,
        };
        Ok((header, envelope))
    }
}

/// Appends a frame that has no payload and no sender, with a type that no message uses. Returns its offset in
/// `out`. The encryption handshake sends its answer in such a frame.
pub(super) fn blank(out: &mut Vec<u8>) -> usize {
    let start = out.len();
    let mut bytes = [0; HEADER_LEN];
    put(&mut bytes, 0, SIGNATURE);
    put(&mut bytes, 4, (HEADER_LEN as u32).to_be_bytes());
    put(&mut bytes, 8, VERSION.to_be_bytes());
    put(&mut bytes, 12, (LAST_TYPE + 1).to_be_bytes());
    out.extend_from_slice(&bytes);
    start
}

/// Returns the type of a frame, which must have a complete header.
pub(super) fn message_type(frame: &[u8]) -> u16 {
    u16::from_be_bytes([frame[12], frame[13]])
}

/// Returns whether a frame is a PING, PONG or MEET.
pub(super) fn is_heartbeat(frame: &[u8]) -> bool {
    frame.len() >= HEADER_LEN && matches!(message_type(frame), kind::PING | kind::PONG | kind::MEET)
}

/// Returns whether a frame is a PING, PONG or MEET with a feature announcement.
pub(super) fn is_announcing_heartbeat(frame: &[u8]) -> bool {
    is_heartbeat(frame) && frame[102..].starts_with(&MARKER)
}

/// Writes the length field of the frame that occupies `out[start..]`.
pub(super) fn set_len(start: usize, out: &mut [u8]) {
    let len = out.len() - start;
    assert!(len <= MAX_FRAME_LEN, "a frame of {len} bytes");
    out[start + 4..start + 8].copy_from_slice(&(len as u32).to_be_bytes());
}

/// Rejects any other protocol version. Check this first, because another version may have another layout.
pub(super) fn check_version(bytes: &[u8; HEADER_LEN]) -> Result<(), BusError> {
    match u16::from_be_bytes([bytes[8], bytes[9]]) {
        VERSION => Ok(()),
        other => Err(BusError::Version(other)),
    }
}

fn put<const N: usize>(bytes: &mut [u8; HEADER_LEN], at: usize, field: [u8; N]) {
    bytes[at..at + N].copy_from_slice(&field);
}

/// Parses the marker and the feature bits after it. Returns `None` if the marker is absent.
fn read_features(bytes: &[u8]) -> Option<Features> {
    let bits = bytes.strip_prefix(&MARKER)?.first_chunk()?;
    Some(Features(u32::from_be_bytes(*bits)))
}

/// Decodes an announced port, for which 0 means none.
pub(super) fn read_port(field: u16) -> Option<u16> {
    (field != 0).then_some(field)
}

/// Encodes an address as zero-padded text.
pub(super) fn ip_field(ip: Option<IpAddr>) -> [u8; IP_LEN] {
    let mut field = [0; IP_LEN];
    if let Some(address) = ip {
        write!(&mut field[..IP_LEN - 1], "{address}").expect("addresses have at most 45 characters");
    }
    field
}

/// Parses an address, which must end with a zero byte. The bytes after that are ignored.
pub(super) fn read_ip(field: &[u8]) -> Option<IpAddr> {
    // Most nodes announce no address, and the parser takes long to refuse an empty one.
    let end = field.iter().position(|byte| *byte == 0).filter(|end| *end > 0)?;
    std::str::from_utf8(&field[..end]).ok()?.parse().ok()
}
