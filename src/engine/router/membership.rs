//! Connects the membership layer (`cluster/`) to the rest of the engine. Link changes and CLUSTER commands go
//! into that layer, and its events about nodes are passed on to the components that handle jobs.

use std::net::IpAddr;

use rand::Rng as _;

use crate::bus::{Features, Header, Message};
use crate::engine::Engine;
use crate::engine::api::input::{Control, Input};
use crate::engine::api::reply::ClusterInfo;
use crate::engine::api::request::ClusterRequest;
use crate::engine::api::{ClientId, Effects, Refusal, Reply};
use crate::engine::cluster::{self, Cluster, Heartbeat, StepContext};
use crate::engine::replication::adding::replica_receiver::has_capacity_for_replicas;
use crate::engine::runtime::{Event, Lifecycle};
use crate::types::{NodeId, UnixMillis};

/// Whether an idle node gets this input too.
#[inline(always)]
pub(super) fn is_routine(input: &Input<'_>) -> bool {
    matches!(
        input,
        Input::Control(Control::ShellMemory(_) | Control::Fragmentation(_))
            | Input::Message {
                message: Message::Ping { .. }
                    | Message::Pong { .. }
                    | Message::About { .. }
                    | Message::Bans { .. }
                    | Message::PolicyDigests { .. },
                ..
            }
    )
}

impl Engine {
    /// Runs `act` on the cluster state, and broadcasts the resulting membership events.
    pub(super) fn in_cluster<T>(
        &mut self,
        out: &mut Effects,
        act: impl FnOnce(&mut Cluster, &mut StepContext<'_>) -> T,
    ) -> T {
        let was_alone = self.local.nodes.is_alone();
        let result = self.local.in_cluster(out, act);
        // If `act` has made this node join a cluster, it must catch up before it serves clients.
        if was_alone {
            self.features.joining.was_alone(&mut self.local);
        }
        // First the events that the engine has already queued, and then those of the membership layer.
        // `Lifecycle` in `runtime/event.rs` describes each of the latter.
        self.deliver_events(out);
        for event in self.local.nodes.take_events() {
            self.local.nodes.stay_awake(self.local.store.now);
            let event = match event {
                cluster::Event::Back(node) => Lifecycle::NodeBack(node),
                cluster::Event::Answers(node) => Lifecycle::NodeAnswers(node),
                cluster::Event::MeetsAgain(node) => Lifecycle::NodeMeetsAgain(node),
                cluster::Event::Suspected(node) => Lifecycle::NodeSuspected(node),
                cluster::Event::Failed(node) => Lifecycle::NodeFailed(node),
                cluster::Event::Forgotten(node) => Lifecycle::NodeForgotten(node),
                cluster::Event::Removed => Lifecycle::Removed,
                cluster::Event::WasSilent => {
                    self.local.store.emit(Event::WasSilent);
                    continue;
                }
            };
            self.broadcast(&event, out);
        }
        self.local.store.agenda.work_by(self.local.nodes.next_deadline().unwrap_or(UnixMillis::NEVER));
        result
    }

    /// Runs the timers of the membership layer, if any is due.
    pub(crate) fn tick_nodes(&mut self, out: &mut Effects) {
        if self.local.nodes.next_deadline().is_some_and(|at| at <= self.local.store.now) {
            self.local.nodes.set_fullness(self.fullness());
            self.in_cluster(out, |nodes, step| nodes.tick(step));
            self.replicator.nodes_were_checked(&mut self.local);
        }
    }

    /// Makes the next tick due at its usual time, if this node was resting (`cluster/rest.rs`).
    #[inline(always)]
    pub(super) fn end_rest(&mut self) {
        if let Some(tick_at) = self.local.nodes.end_rest(self.local.store.now) {
            self.local.store.agenda.work_by(tick_at);
        }
    }

    /// Lets an idle node sleep beyond its next tick.
    #[inline(never)]
    pub(super) fn begin_rest(&mut self) {
        let (now, fullness) = (self.local.store.now, self.fullness());
        let has_work = self.local.store.agenda.work_at <= now;
        if !has_work && self.local.nodes.begin_rest(fullness, self.local.rt.settings.node_timeout, now) {
            self.plan_work();
        }
    }

    /// Executes a CLUSTER subcommand.
    pub(crate) fn cluster(&mut self, client: ClientId, request: ClusterRequest, out: &mut Effects) {
        let done = |result: Result<(), Refusal>| result.map_or_else(Reply::Refused, |()| Reply::Ok);
        let reply = match request {
            ClusterRequest::Nodes => {
                Reply::Nodes(Box::new(self.local.nodes.nodes_shown(&self.local.rt.settings)))
            }
            ClusterRequest::Meet { ip, port, bus_port } => {
                done(self.in_cluster(out, |nodes, step| nodes.meet(ip, port, bus_port, step)))
            }
            ClusterRequest::MyId => Reply::NodeId(self.local.nodes.me()),
            ClusterRequest::Info => Reply::ClusterInfo(Box::new(self.cluster_info())),
            ClusterRequest::SaveConfig => {
                self.local.nodes.mark_unsaved();
                Reply::Ok
            }
            ClusterRequest::Forget { id } => done(self.in_cluster(out, |nodes, step| nodes.forget(id, step))),
            ClusterRequest::Reset { hard } => {
                self.reset(hard, out);
                Reply::Ok
            }
            ClusterRequest::IsLeaving => Reply::Leaving(self.local.nodes.is_leaving()),
            ClusterRequest::SetLeaving(leaving) => {
                self.in_cluster(out, |nodes, step| nodes.set_leaving(leaving, step));
                if leaving {
                    tracing::info!(
                        "this node is leaving: it gives its {} jobs to the others",
                        self.job_count()
                    );
                }
                self.broadcast(&Lifecycle::Leaving(leaving), out);
                Reply::Ok
            }
        };
        // Save the node table before replying OK, so that a restart cannot lose the change.
        self.local.save_changed_nodes(out);
        out.reply(client, reply);
    }

    /// Removes all other nodes and all jobs.
    fn reset(&mut self, hard: bool, out: &mut Effects) {
        self.flush(out);
        // A hard reset also gives this node a new ID.
        let me = hard.then(|| {
            let mut bytes = [0; 20];
            self.local.rt.ids.fill_bytes(&mut bytes);
            NodeId::from_bytes(bytes)
        });
        self.in_cluster(out, |nodes, step| nodes.reset(me, step));
        self.replicator.reset_repair(&mut self.local);
    }

    /// Returns the header for the frames that the driver sends.
    pub fn header(&self) -> Header {
        // `OURS` is what this version always supports. `ALL` adds that replicas can be confirmed on disk.
        let features = if self.local.store.journal.has_file() { Features::ALL } else { Features::OURS };
        let union = features.union(self.fullness()).union(self.local.nodes.reasons_not_to_coordinate());
        self.local.nodes.header(&self.local.rt.settings, union)
    }

    /// Returns the feature bits that say how much room this node has.
    fn fullness(&self) -> Features {
        match &self.local.store {
            store if !has_capacity_for_replicas(store) => Features::FULL.union(Features::NEARLY_FULL),
            store if store.is_nearly_full() => Features::NEARLY_FULL,
            _ => Features::NONE,
        }
    }

    /// Whether this is a PING or MEET from a node that is no member, and that this node was not told to meet. Other
    /// messages of non-members have no effect.
    pub(crate) fn is_uninvited(&self, from: IpAddr, header: &Header, message: &Message<'_>) -> bool {
        let heartbeat = match message {
            Message::Ping { .. } => Heartbeat::Ping,
            Message::Meet { .. } => Heartbeat::Meet,
            _ => return false,
        };
        !self.local.nodes.expects(header, heartbeat, from, self.local.store.now)
    }

    /// Returns the fields of CLUSTER INFO.
    pub fn cluster_info(&self) -> ClusterInfo {
        let totals = self.delivery.transfers();
        ClusterInfo {
            matching_sent: totals.messages,
            jobs_came: totals.imported,
            jobs_went: totals.exported,
            ..self.local.nodes.info()
        }
    }

    /// Whether the node has just started or joined, and has not caught up yet. The driver serves no client
    /// meanwhile.
    #[inline]
    pub fn is_starting(&self) -> bool {
        self.local.rt.is_joining
    }

    /// Returns how many seeds a new node has yet to meet, or 0 if it has enough nodes for the default number
    /// of replicas.
    pub(crate) fn unmet_seeds(&self) -> u16 {
        let nodes = &self.local.nodes;
        if u64::from(nodes.default_replicate()) > nodes.size() { nodes.unmet_seeds() } else { 0 }
    }
}
