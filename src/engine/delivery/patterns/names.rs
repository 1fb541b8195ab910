//! Finds the queues on other nodes that match the prefix of a `GETJOB … FROM PATTERN` (`patterns.rs`).
//!
//! While workers use a prefix, their node sends ASKNAMES to the other nodes once a second. Each answers with up to two
//! pages (NAMES) of its matching queues that have jobs. The first page lists the queues with the oldest jobs. The second
//! rotates through the other queues, which would otherwise starve while rate limits keep the same queues on the first.
//!
//! Routing fetches jobs for a queue that has workers in its line.

use super::prefixes::{Indexing, Pattern};
use super::{MAX_QUEUES, open_queue};
use crate::bus::Features;
use crate::bus::internal::Message;
use crate::engine::api::{Effects, Outgoing};
use crate::engine::delivery::Delivery;
use crate::engine::local::Local;
use crate::engine::store::queue::line::WaiterKey;
use crate::engine::store::queue_table::prefixes::Position;
use crate::types::{Millis, NodeIndex};

/// The minimum time between two ASKNAMES for a prefix. The names in the answers are kept until the next request.
pub(super) const NAMES_INTERVAL: Millis = Millis(1000);
/// The maximum number of times that workers join a line because of one NAMES message.
const JOINS_PER_MESSAGE: usize = 2048;

impl Pattern {
    /// Sends ASKNAMES to the other nodes, unless the last request is too recent.
    pub(super) fn ask_for_names(&mut self, local: &mut Local, prefix: &[u8], out: &mut Effects) {
        if self.asked_at + NAMES_INTERVAL <= local.store.now {
            self.asked_at = local.store.now;
            self.remote_names.clear();
            let supporting = local.nodes.members_with(Features::KEYS);
            local.nodes.send_all(supporting, &Message::AskNames { prefix: prefix.to_vec().into() }, out);
        }
    }

    /// Answers ASKNAMES with the page of the oldest queues and, if there are more queues, with the next rotating page.
    pub(super) fn send_names(&mut self, local: &mut Local, to: NodeIndex, prefix: &[u8], out: &mut Effects) {
        debug_assert!(self.is_indexed, "an incomplete index would omit queues");
        let node = local.nodes.id(to);
        let cursor = self.page_cursors.remove(&node);
        if let Some(first_page_end) = send_page(local, to, prefix, None, out) {
            let next_cursor = send_page(local, to, prefix, cursor.max(Some(first_page_end)), out);
            self.page_cursors.extend(next_cursor.map(|cursor| (node, cursor)));
        }
    }
}

impl Delivery {
    /// Handles ASKNAMES: a client of another node wants jobs from the queues with this prefix.
    pub(crate) fn ask_names(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        prefix: &[u8],
        out: &mut Effects,
    ) {
        let pattern = self.patterns.touch(&mut local.store, prefix, Indexing::Incremental);
        if pattern.is_indexed {
            pattern.send_names(local, sender, prefix, out);
        } else {
            pattern.pending_requesters.insert(local.nodes.id(sender));
        }
    }

    /// Handles NAMES: another node has jobs in these queues. Spreads the blocked workers over the queues' lines, which
    /// makes routing fetch the jobs. If no worker is blocked, pulls the jobs instead (`routing/pulling.rs`).
    pub(crate) fn names_message(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        prefix: &[u8],
        mut names: Vec<Box<[u8]>>,
        out: &mut Effects,
    ) {
        let Some(pattern) = self.patterns.by_prefix.get_mut(prefix) else { return };
        names.retain(|name| name.starts_with(prefix));
        names.truncate(MAX_QUEUES);
        let capacity = MAX_QUEUES.saturating_sub(pattern.remote_names.len());
        let overflow = names.split_off(capacity.min(names.len()));
        pattern.remote_names.extend(names.iter().cloned());
        let workers: Vec<WaiterKey> = pattern.waiters.values().take(JOINS_PER_MESSAGE).copied().collect();
        // A worker leaves all lines when it gets a job, and then rejoins only those in `remote_names`. So the queues that
        // do not fit there are pulled.
        self.pull_from(local, sender, &overflow, out);
        if workers.is_empty() {
            return self.pull_from(local, sender, &names, out);
        }
        let workers_per_queue = (JOINS_PER_MESSAGE / names.len().max(1)).min(workers.len());
        let mut workers = workers.iter().cycle();
        for name in names.iter().filter(|_| workers_per_queue > 0) {
            let queue_id = open_queue(&mut local.store, name);
            for key in workers.by_ref().take(workers_per_queue) {
                if !self.waiters.is_in_line(*key, queue_id) {
                    self.join_another_line(local, *key, queue_id, out);
                }
            }
        }
    }
}

/// Sends one NAMES message with the queues that follow `position` in the order of their oldest jobs. Returns the position
/// of the last one if more follow.
fn send_page(
    local: &mut Local,
    to: NodeIndex,
    prefix: &[u8],
    mut position: Option<Position>,
    out: &mut Effects,
) -> Option<Position> {
    let mut names = Vec::<Box<[u8]>>::new();
    while names.len() < MAX_QUEUES
        && let Some((age, queue_id)) = local.store.queues.next_by_age(prefix, position, &local.store.jobs)
    {
        position = Some((age, queue_id));
        names.push(local.store.queues.name(queue_id).into());
    }
    if !names.is_empty() {
        let prefix = prefix.to_vec().into();
        local.nodes.send(to, Outgoing::Other(Box::new(Message::Names { prefix, names })), out);
    }
    position.filter(|_| local.store.queues.next_by_age(prefix, position, &local.store.jobs).is_some())
}
