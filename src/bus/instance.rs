//! The instance ID in PING, PONG and MEET, which tells two processes with the same node ID apart.
//!
//! The ID occupies unused bytes of the header's address field, before the cluster mark. Readers stop at the
//! first zero byte of the address, so RC1 ignores it. It is omitted if an announced IPv6 address has
//! more than 30 characters.

use std::num::NonZeroU64;
use std::path::{Path, PathBuf};

use super::header::is_announcing_heartbeat;

/// The offset of the instance ID in the frame header.
const INSTANCE_AT: usize = 87;

/// The first 32 bits of the ID of a process that runs on a restored backup.
const RESTORED: u64 = 0xfffe_fdfc << 32;

/// Returns the path of the file that marks a node table as restored. The file exists until the cluster has
/// accepted the node.
pub(crate) fn restored_file(nodes_file: &Path) -> PathBuf {
    nodes_file.with_added_extension("restored")
}

/// A random number that a process generates when it starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct InstanceId(pub(crate) NonZeroU64);

impl InstanceId {
    /// Returns the instance ID in a frame, if it has one.
    pub(crate) fn of(frame: &[u8]) -> Option<InstanceId> {
        let bytes = has_instance_field(frame).then(|| frame[INSTANCE_AT..].first_chunk())??;
        NonZeroU64::new(u64::from_be_bytes(*bytes)).map(InstanceId)
    }

    /// Marks the ID as that of a process that runs on a restored backup, by replacing its first 32 bits.
    pub(crate) fn restored(self) -> InstanceId {
        // `NonZeroU64::MIN` sets the lowest bit, which makes the result a `NonZeroU64`.
        InstanceId(NonZeroU64::MIN | RESTORED | (self.0.get() & u64::from(u32::MAX)))
    }

    pub(crate) fn is_restored(self) -> bool {
        self.0.get() >> 32 == RESTORED >> 32
    }

    /// Writes the ID into a frame. Does nothing if the frame has no field for it.
    pub(super) fn put(self, frame: &mut [u8]) {
        if has_instance_field(frame) {
            frame[INSTANCE_AT..][..8].copy_from_slice(&self.0.get().to_be_bytes());
        }
    }
}

/// Returns whether the frame is a heartbeat with an announcement, and its address ends before the instance
/// ID.
fn has_instance_field(frame: &[u8]) -> bool {
    is_announcing_heartbeat(frame) && frame[INSTANCE_AT - 1] == 0
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bus::{ClusterMark, Features, FrameWriter, Header, Message, decode};
    use crate::types::{NodeId, UnixMillis};

    #[test]
    fn the_instance_shares_the_address_field_with_the_address_and_the_mark() {
        let instance = InstanceId(NonZeroU64::MAX);
        for (ip, fits) in [
            ("255.255.255.255", true),
            ("1111:2222:3333:4444:5555::6666", true),
            ("1111:2222:3333:4444:5555:6::777", false),
        ] {
            let (sender, ip) = (NodeId::from_bytes([1; 20]), ip.parse().ok());
            let header = Header {
                sender,
                ip,
                port: 1,
                bus_port: None,
                leaving: false,
                features: Some(Features::OURS),
            };
            let mut writer = FrameWriter::new();
            writer.set_features(header.features);
            writer.set_instance(instance);
            writer.set_mark(ClusterMark::of(b"a"));
            writer.push_message(&header, &Message::Ping { gossip: Vec::new() }, UnixMillis(0));
            let frame = writer.bytes();
            assert_eq!(decode(frame, UnixMillis(0)).unwrap().0, header);
            assert_eq!(InstanceId::of(frame), fits.then_some(instance), "{ip:?}");
            assert!(ClusterMark::of(b"b").unwrap().differs_in(frame));
        }
    }
}
