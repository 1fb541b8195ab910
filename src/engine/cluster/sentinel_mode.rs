//! Holds what this node knows for Redis libraries in Sentinel mode, beyond the health of the members.

use super::Cluster;
use crate::bus::Features;

#[derive(Debug, Default)]
pub(super) struct SentinelMode {
    /// Whether a client has used any member in Sentinel mode. It stays true, because libraries ask only when they connect.
    is_in_use: bool,
    is_at_maxclients: bool,
}

impl Cluster {
    pub(in crate::engine) fn is_sentinel_in_use(&self) -> bool {
        self.sentinel.is_in_use
    }

    /// Records that a client uses this cluster in Sentinel mode, and lets the members know.
    pub(in crate::engine) fn note_sentinel_use(&mut self) {
        if !std::mem::replace(&mut self.sentinel.is_in_use, true) {
            self.ping_soon(self.members());
        }
    }

    pub(in crate::engine) fn is_at_maxclients(&self) -> bool {
        self.sentinel.is_at_maxclients
    }

    /// Sets whether this node refuses new connections, and lets the members know.
    pub(in crate::engine) fn set_at_maxclients(&mut self, is_at_maxclients: bool) {
        if std::mem::replace(&mut self.sentinel.is_at_maxclients, is_at_maxclients) != is_at_maxclients {
            self.ping_soon(self.members());
        }
    }

    /// Returns the feature bits that announce this state.
    pub(super) fn sentinel_features(&self) -> Features {
        let bit = |is_set, feature| if is_set { feature } else { Features::NONE };
        bit(self.sentinel.is_in_use, Features::SENTINEL_IN_USE)
            .union(bit(self.sentinel.is_at_maxclients, Features::AT_MAXCLIENTS))
    }
}
