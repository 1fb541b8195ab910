//! Records which process owns each node ID, and which processes owned it before. When a process connects and
//! claims an ID, `claims.rs` uses this record to accept or refuse it. A `Sender` is a node ID together with
//! the process that uses it.
//!
//! A node that moves is a new process, and the old process is normally gone. If the old one returns, it was
//! only partitioned away, and its successor is a copy. The original then gets its ID back, and the copy is
//! evicted.

use std::collections::{BTreeMap, VecDeque};
use std::path::PathBuf;
use std::{fs, io};

use mio::Registry;

use super::Peers;
use super::claims::Sender;
use crate::bus::restored_file;
use crate::config::Configuration;
use crate::types::NodeId;

/// How many replaced processes are remembered, and how many evicted ones.
const MAX_REMEMBERED: usize = 256;

/// The processes that this one has accepted since its start.
#[derive(Debug, Default)]
pub(super) struct Owners {
    current: BTreeMap<NodeId, Sender>,
    /// The processes that have lost their ID to a newer one, and get it back if they return.
    replaced: VecDeque<Sender>,
    /// The copies that had to give an ID back to its original process.
    evicted: VecDeque<Sender>,
    /// The file that marks this node as restored, until a member has connected.
    restored_file: Option<PathBuf>,
}

impl Owners {
    pub(super) fn has_owner(&self, node: &NodeId) -> bool {
        self.current.contains_key(node)
    }

    /// Whether the process owns its ID, or owned it earlier and is entitled to get it back. Only a unique
    /// sender can have that right: one with an instance ID, which tells it from other processes at its
    /// address.
    pub(super) fn has_right(&self, sender: &Sender) -> bool {
        sender.is_unique()
            && (self.current.get(&sender.node) == Some(sender) || self.replaced.contains(sender))
    }

    pub(super) fn is_evicted(&self, sender: &Sender) -> bool {
        self.evicted.contains(sender)
    }

    /// Removes the file that marks this node as restored, so that its next start is an ordinary one. Call this when
    /// a member has connected.
    pub(super) fn end_restore(&mut self) {
        let Some(path) = self.restored_file.take() else { return };
        match fs::remove_file(&path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                tracing::warn!(%error, path = %path.display(), "cannot remove the mark of a restored node");
            }
            _ => {}
        }
    }
}

impl Peers {
    /// Flags this process's instance ID as restored if it runs on a restored backup. Call this before any link is
    /// opened.
    pub(super) fn note_restore(&mut self, config: &Configuration) {
        let path = restored_file(&config.path_of(config.cluster_config_file.path()));
        if path.exists() {
            self.instance = self.instance.restored();
            self.owners.restored_file = Some(path);
        }
    }

    /// Makes `sender` the owner of its node ID, and closes the links of the previous owner.
    pub(super) fn set_owner(&mut self, sender: Sender, registry: &Registry) {
        let owners = &mut self.owners;
        let before = owners.current.insert(sender.node, sender);
        // Nothing more is to do for a first or unchanged owner, or if the previous one had no instance ID.
        let Some(before) = before.filter(|before| *before != sender && before.is_unique()) else { return };
        if owners.replaced.contains(&sender) {
            tracing::warn!(
                node = %sender.node,
                "the original process of a node is back; disconnecting the one that took its place"
            );
            owners.replaced.retain(|replaced| replaced.node != sender.node);
            remember(&mut owners.evicted, before);
        } else if sender.is_restored() {
            // An operator restored this node on purpose, so earlier processes lose their right to the ID.
            owners.replaced.retain(|replaced| replaced.node != sender.node);
        } else {
            remember(&mut owners.replaced, before);
        }
        let links = self.links.iter().filter(|(_, link)| link.identity.sender() == Some(before));
        for slot in links.map(|(slot, _)| slot).collect::<Vec<_>>() {
            self.drop_link(slot, registry, "another process has the node's ID");
        }
    }
}

fn remember(processes: &mut VecDeque<Sender>, process: Sender) {
    processes.push_front(process);
    processes.truncate(MAX_REMEMBERED);
}
