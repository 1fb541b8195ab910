//! All nodes know what queues are told.
//!
//! A change goes to all nodes at once. What gets lost, and what happened while a node was away or no member yet, is found
//! out with the pings: whoever is answered says what it knows as one number. If that differs from what the other knows,
//! the other names the numbers of its parts, and gets the values of those that differ. Each node finds out what it
//! lacks itself, so a pair knows the same after each has pinged the other once.
//!
//! Nodes that do not know such messages are told of pauses of single queues with PAUSE, as by RC1.

use super::super::Engine;
use super::super::effect::{Effects, Outgoing};
use super::super::request::PauseState;
use super::map::PARTS;
use super::{PolicyField, is_of_schedule};
use crate::bus::{Features, Message};
use crate::types::{Millis, NodeIndex, NodeSet, PolicyRow};

/// Most values in one message.
pub(super) const ROWS: usize = 200;
/// How often old deletions are looked for.
const TIDY_EVERY: Millis = Millis(3_600_000);

impl Engine {
    /// Tells all nodes what has just been set for a name.
    pub(super) fn tell_policies(&mut self, name: &[u8], rows: Vec<PolicyRow>, out: &mut Effects) {
        let able = self.nodes.those_with(Features::SKIPS);
        let pauses = rows.iter().any(|row| *row.field == *PolicyField::Pause.name().as_bytes());
        self.send_all(able, &Message::Policies { rows }, out);
        if pauses && !name.ends_with(b"*") {
            let PauseState { input, output } = self.queues.policies.told(name).pause;
            let message = Message::Pause { queue: name.to_vec().into(), input, output };
            self.send_all(self.nodes.members().without(able), &message, out);
        }
    }

    /// A node has answered: tells it what this one knows. Says nothing if it knows nothing.
    pub(in crate::engine) fn compare_policies(&mut self, node: NodeIndex, out: &mut Effects) {
        let knows_nothing = self.queues.policies.is_empty() && self.users.shared().is_none();
        if knows_nothing || !self.nodes.those_with(Features::SKIPS).contains(node) {
            return;
        }
        if self.storing_policies.tidy_at <= self.now {
            self.queues.policies.drop_old_deletions(self.now);
            self.storing_policies.tidy_at = self.now + TIDY_EVERY;
        }
        let digests = vec![sum(&self.own_digests())];
        self.send(node, Outgoing::Other(Box::new(Message::PolicyDigests { digests })), out);
    }

    /// POLICYDIGESTS: another node tells what it knows, in one number or in one for each part.
    pub(in crate::engine) fn policy_digests(&mut self, sender: NodeIndex, theirs: &[u64], out: &mut Effects) {
        let ours = self.own_digests();
        if let [all] = theirs {
            if *all != sum(&ours) {
                let digests = ours.to_vec();
                self.send(sender, Outgoing::Other(Box::new(Message::PolicyDigests { digests })), out);
            }
            return;
        }
        // Another version may divide its map otherwise; then it gets everything.
        let theirs = theirs.try_into().unwrap_or(ours.map(|digest| !digest));
        let differs = std::array::from_fn(|part| ours[part] != theirs[part]);
        let mut rows = self.queues.policies.differing_rows(differs);
        rows.extend(self.users.shared().into_iter().flat_map(|users| users.differing_rows(differs)));
        for rows in rows.chunks(ROWS) {
            self.send_all(NodeSet::only(sender), &Message::Policies { rows: rows.to_vec() }, out);
        }
    }

    /// What this node knows of queues and may tell of users, in one number for each part.
    fn own_digests(&self) -> [u64; PARTS] {
        let of_users = self.users.shared().map_or([0; PARTS], |users| *users.digests());
        std::array::from_fn(|part| self.queues.policies.digests()[part].wrapping_add(of_users[part]))
    }

    /// POLICIES: takes over what is later than what this node knows.
    pub(in crate::engine) fn policies_message(&mut self, rows: &[PolicyRow], out: &mut Effects) {
        let mut changed: Vec<(&[u8], bool)> = Vec::new();
        for row in rows.iter().filter(|row| row.stamp.is_some()) {
            if row.is_of_user() {
                if self.users.are_shared {
                    self.take_user(row);
                }
                continue;
            }
            let name = (&*row.queue, is_of_schedule(&row.field));
            if self.queues.policies.insert(row) && changed.last() != Some(&name) {
                changed.push(name);
            }
        }
        for (name, is_schedule) in changed {
            if is_schedule {
                self.schedule_was_told(name);
            } else {
                self.policy_changed(name);
            }
        }
        self.purge_what_was_told(rows, out);
    }
}

fn sum(digests: &[u64]) -> u64 {
    digests.iter().fold(0, |sum, digest| sum.wrapping_add(*digest))
}
