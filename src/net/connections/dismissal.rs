//! Disconnects the clients of a node that can no longer be the master, so that libraries in Sentinel mode ask for the new
//! one. `Demotion` in the engine decides when. Also disconnects the clients that a stopping node no longer serves.

use super::client::Closing;
use super::{Client, Connections};
use crate::engine::{ClientId, Demotion, Engine, SentinelView};

#[derive(Debug, Default)]
pub(super) struct Dismissal {
    demotion: Demotion,
    /// The slots and serial numbers of the clients that have yet to be disconnected.
    remaining: Vec<(u32, u64)>,
}

impl Client {
    /// Records that the client has sent CLUSTER, as the tools of operators do.
    pub(in crate::net) fn note_cluster_command(&mut self) {
        self.details.has_sent_cluster = true;
    }

    /// Whether the client may be a library's connection to the master. Subscribers need their events, an operator's tool
    /// must be able to finish the drain that it has begun, and a client that knows the nodes moves by itself.
    fn may_follow_master(&self) -> bool {
        let handles_jobs = self.last_command.is_some_and(|spec| {
            matches!(spec.name, "addjob" | "addjobs" | "getjob" | "ackjob" | "fastack" | "nack" | "working")
        });
        !self.is_subscriber()
            && !self.is_monitor
            && !self.details.knows_nodes
            && self.details.relayed.is_none()
            && (handles_jobs || !self.details.has_sent_cluster)
    }

    /// Whether the client is a worker with unfinished jobs, whose commands this node still serves.
    fn is_finishing_jobs(&self, engine: &Engine) -> bool {
        !self.details.was_refused
            && self.delivered.latest_first().any(|(job, _)| engine.monitoring().is_leased(&job))
    }

    /// Whether the client waits for something that may never come, or for replicas that a cut-off node cannot get.
    fn waits_in_vain(&self, is_cut_off: bool) -> bool {
        let waits_in = |names: &[&str]| {
            self.is_blocked() && self.last_command.is_some_and(|spec| names.contains(&spec.name))
        };
        waits_in(&["getjob", "waitjob"])
            || is_cut_off && (waits_in(&["addjobs", "ackjob"]) || !self.awaiting.is_empty())
    }
}

impl Connections {
    /// Records that a command has got an error, after which a worker is better off at the new master.
    #[cold]
    pub(super) fn note_refusal(&mut self, slot: u32) {
        if let Some(client) = self.get_mut(slot) {
            client.details.was_refused = true;
        }
    }

    /// Disconnects the clients of a stopping node that await no reply but a job or its end, so that they go to another node at
    /// once, and stops listening. Keeps `requester`. Returns the requests that nobody waits for any more.
    pub(in crate::net) fn dismiss_unserved(&mut self, requester: Option<u32>) -> Vec<ClientId> {
        self.listeners.close();
        let is_unserved = |client: &Client| {
            client.closing < Closing::AfterReply
                && client.details.executing.is_empty()
                && client.awaiting.is_empty()
                && (!client.is_blocked() || client.waits_in_vain(false))
        };
        let unserved = self.iter().filter(|(slot, client)| Some(*slot) != requester && is_unserved(client));
        let slots = Vec::from_iter(unserved.map(|(slot, _)| slot));
        slots.iter().for_each(|slot| self.client_mut(*slot).details.is_dismissed = true);
        slots.into_iter().flat_map(|slot| self.revoke(slot)).collect()
    }

    /// Disconnects the clients if that is due, each after its replies. Returns the requests that nobody waits for any more.
    pub(in crate::net) fn dismiss_clients(&mut self, view: &SentinelView, engine: &Engine) -> Vec<ClientId> {
        if self.dismissal.demotion.update(view, self.now) {
            let clients = self.iter().filter(|(_, client)| client.may_follow_master());
            self.dismissal.remaining = clients.map(|(slot, client)| (slot, client.details.serial)).collect();
            for (slot, _) in self.dismissal.remaining.clone() {
                self.client_mut(slot).details.was_refused = false;
            }
            let clients = self.dismissal.remaining.len();
            tracing::info!(
                clients,
                "this node can no longer be the master; its clients are disconnected once"
            );
        }
        if self.dismissal.demotion.is_over() {
            self.dismissal.remaining.clear();
        }
        let mut withdrawn = Vec::new();
        for (slot, serial) in std::mem::take(&mut self.dismissal.remaining) {
            let Some(client) = self.get(slot).filter(|client| client.details.serial == serial) else {
                continue;
            };
            // A transaction must run to its end.
            let is_in_exec = !client.details.executing.is_empty();
            if !is_in_exec && client.waits_in_vain(view.is_cut_off) {
                withdrawn.extend(self.withdraw(slot));
                self.close(slot, Closing::Now);
            } else if is_in_exec
                || client.is_blocked()
                || !view.is_cut_off && client.is_finishing_jobs(engine)
            {
                self.dismissal.remaining.push((slot, serial));
            } else {
                self.client_mut(slot).details.is_dismissed = true;
                self.close(slot, Closing::AfterReply);
            }
        }
        withdrawn
    }
}
