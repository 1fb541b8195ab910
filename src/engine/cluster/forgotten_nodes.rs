//! The ban list of nodes removed by CLUSTER FORGET, which keeps gossip from adding them again.

use crate::types::{Millis, NodeId, UnixMillis};

/// How long a forgotten node stays forgotten: seven days.
///
/// Disque 1.0-rc1 bans a node for one minute, so a member that was away for longer gossips the forgotten node back
/// into the cluster. The ban must outlast the longest absence from which a member may return.
pub(super) const BAN_DURATION: Millis = Millis(7 * 86_400_000);

/// The maximum length of the list. When it is full, the ban that expires first is dropped.
const MAX_FORGOTTEN: usize = 256;

/// The forgotten nodes, each with the time at which its ban expires.
#[derive(Debug, Default)]
pub(super) struct Forgotten {
    nodes: Vec<(NodeId, UnixMillis)>,
    /// Those of them whose bans came from other members in this run.
    adopted: Vec<NodeId>,
}

impl Forgotten {
    /// Restores the list from `nodes.conf`.
    pub(super) fn new(nodes: &[(NodeId, UnixMillis)], now: UnixMillis) -> Forgotten {
        let mut forgotten = Forgotten::default();
        for (id, until) in nodes {
            // Cap the expiry, in case the clock was wrong when the file was written.
            forgotten.add(*id, (*until).min(now + BAN_DURATION), now);
        }
        forgotten
    }

    /// Bans a node for [`BAN_DURATION`], starting now.
    pub(super) fn remember(&mut self, id: NodeId, now: UnixMillis) {
        self.add(id, now + BAN_DURATION, now);
    }

    /// Adds another member's ban. Returns false if the node is banned already, or the list is full of later bans.
    pub(super) fn adopt(&mut self, id: NodeId, until: UnixMillis, now: UnixMillis) -> bool {
        let has_capacity =
            self.nodes.len() < MAX_FORGOTTEN || self.nodes.iter().any(|(_, other)| *other < until);
        if until <= now || !has_capacity || self.contains(&id, now) {
            return false;
        }
        self.adopted.retain(|adopted| self.nodes.iter().any(|(other, _)| other == adopted));
        self.add(id, until, now);
        self.adopted.push(id);
        true
    }

    /// Returns whether a node's ban came from another member, and from now on treats it as this node's own.
    pub(super) fn take_adopted(&mut self, id: &NodeId) -> bool {
        self.adopted.extract_if(.., |other| other == id).count() > 0
    }

    /// Bans a node until `until`, replacing its earlier ban. Also drops the bans that have expired.
    fn add(&mut self, id: NodeId, until: UnixMillis, now: UnixMillis) {
        self.nodes.retain(|(other, until)| *other != id && *until > now);
        if until <= now {
            return;
        }
        if self.nodes.len() == MAX_FORGOTTEN {
            let first = (0..self.nodes.len()).min_by_key(|at| self.nodes[*at].1).expect("it is full");
            self.nodes.remove(first);
        }
        self.nodes.push((id, until));
    }

    /// Lifts a node's ban. Returns true if the node was on the list.
    pub(super) fn unban(&mut self, id: &NodeId) -> bool {
        self.take_adopted(id);
        let before = self.nodes.len();
        self.nodes.retain(|(other, _)| other != id);
        self.nodes.len() < before
    }

    pub(super) fn clear(&mut self) {
        *self = Forgotten::default();
    }

    /// Whether the node is banned, so that gossip about it must be ignored.
    pub(super) fn contains(&self, id: &NodeId, now: UnixMillis) -> bool {
        self.nodes.iter().any(|(other, until)| other == id && *until > now)
    }

    /// Returns the bans that have not expired, for `nodes.conf`.
    pub(super) fn list(&self, now: UnixMillis) -> Vec<(NodeId, UnixMillis)> {
        self.nodes.iter().copied().filter(|(_, until)| *until > now).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: UnixMillis = UnixMillis(1_800_000_000_000);

    fn id(n: u16) -> NodeId {
        let mut bytes = [0; 20];
        bytes[..2].copy_from_slice(&n.to_be_bytes());
        NodeId::from_bytes(bytes)
    }

    #[test]
    fn a_node_stays_forgotten_for_a_week_unless_it_is_unbanned() {
        let mut forgotten = Forgotten::default();
        forgotten.remember(id(1), NOW);
        let last = UnixMillis((NOW + BAN_DURATION).0 - 1);
        assert!(forgotten.contains(&id(1), last) && !forgotten.contains(&id(1), NOW + BAN_DURATION));
        assert!(forgotten.unban(&id(1)) && !forgotten.unban(&id(1)));
        assert!(!forgotten.contains(&id(1), NOW));
    }

    #[test]
    fn a_full_list_drops_the_ban_that_expires_first() {
        let mut forgotten = Forgotten::default();
        for n in 0..=MAX_FORGOTTEN as u16 {
            forgotten.remember(id(n), NOW + Millis(u64::from(n)));
        }
        assert_eq!(forgotten.list(NOW).len(), MAX_FORGOTTEN);
        assert!(!forgotten.contains(&id(0), NOW) && forgotten.contains(&id(1), NOW));
    }

    #[test]
    fn a_stored_expiry_is_capped_at_the_ban_duration() {
        let forgotten = Forgotten::new(&[(id(1), UnixMillis::NEVER), (id(2), NOW)], NOW);
        assert!(forgotten.contains(&id(1), NOW) && !forgotten.contains(&id(1), NOW + BAN_DURATION));
        assert_eq!(forgotten.list(NOW), [(id(1), NOW + BAN_DURATION)]);
    }
}
