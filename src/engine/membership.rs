//! Where the two halves of the engine meet: the cluster half (`cluster/`) gets what happened to links and what operators want,
//! and the job half acts on what the cluster half tells it about nodes.

use rand::Rng as _;
use std::net::SocketAddr;

use super::Engine;
use super::cluster::{Cluster, Event, Heartbeat, Turn};
use super::effect::{Effect, Effects};
use super::input::{ClientId, LinkId, Via};
use super::reply::{ClusterInfo, Refusal, Reply};
use super::request::ClusterRequest;
use super::sweep::Sweep;
use crate::bus::{Features, Gossip, Header, NodesConf};
use crate::types::{NodeId, NodeIndex, UnixMillis};

impl Engine {
    /// Lets the cluster half take in something, and acts on what came of it.
    fn in_cluster<T>(&mut self, out: &mut Effects, act: impl FnOnce(&mut Cluster, &mut Turn<'_>) -> T) -> T {
        let Engine { now, settings, chance, nodes, .. } = self;
        let result = act(nodes, &mut Turn { now: *now, settings, chance, out });
        self.note_able_nodes();
        for event in self.nodes.take_events() {
            match event {
                Event::Back(node) => self.peer_is_back(node),
                Event::Answers(node) => self.link_can_be_used(node, out),
                Event::MeetsAgain(node) => self.member_meets_again(node),
                Event::Failed(node) => self.peer_has_failed(node),
                Event::Forgotten(node) => self.peer_is_forgotten(node),
            }
        }
        self.work_by(self.nodes.next_deadline().unwrap_or(UnixMillis::NEVER));
        result
    }

    pub(super) fn link_up(&mut self, link: LinkId, out: &mut Effects) {
        self.in_cluster(out, |nodes, turn| nodes.link_opened(link, turn));
    }

    pub(super) fn link_down(&mut self, link: LinkId, out: &mut Effects) {
        self.in_cluster(out, |nodes, turn| nodes.link_closed(link, turn));
    }

    pub(super) fn meet_seeds(&mut self, seeds: Vec<SocketAddr>, out: &mut Effects) {
        self.in_cluster(out, |nodes, turn| nodes.meet_seeds(seeds, turn));
    }

    /// A PING, PONG or MEET.
    pub(super) fn heartbeat(
        &mut self,
        via: Via,
        header: &Header,
        heartbeat: Heartbeat,
        gossip: &[Gossip],
        out: &mut Effects,
    ) {
        self.in_cluster(out, |nodes, turn| nodes.heartbeat(via, header, heartbeat, gossip, turn));
    }

    /// FAIL.
    pub(super) fn fail_message(&mut self, sender: NodeIndex, failing: NodeId, out: &mut Effects) {
        self.in_cluster(out, |nodes, turn| nodes.fail_message(sender, failing, turn));
    }

    /// Lets the cluster half do what is due.
    pub(super) fn tick_nodes(&mut self, out: &mut Effects) {
        if self.nodes.next_deadline().is_some_and(|at| at <= self.now) {
            self.in_cluster(out, |nodes, turn| nodes.tick(turn));
        }
    }

    /// The commands of the family CLUSTER.
    pub(super) fn cluster(&mut self, client: ClientId, request: ClusterRequest, out: &mut Effects) {
        let done = |result: Result<(), Refusal>| result.map_or_else(Reply::Refused, |()| Reply::Ok);
        let reply = match request {
            ClusterRequest::Nodes => Reply::Nodes(Box::new(self.nodes_shown())),
            ClusterRequest::Meet { ip, port, bus_port } => {
                done(self.in_cluster(out, |nodes, turn| nodes.meet(ip, port, bus_port, turn)))
            }
            ClusterRequest::MyId => Reply::NodeId(self.nodes.me()),
            ClusterRequest::Info => Reply::ClusterInfo(Box::new(self.cluster_info())),
            ClusterRequest::SaveConfig => {
                self.nodes.must_be_saved();
                Reply::Ok
            }
            ClusterRequest::Forget { id } => done(self.in_cluster(out, |nodes, turn| nodes.forget(id, turn))),
            ClusterRequest::Reset { hard } => {
                self.reset(hard, out);
                Reply::Ok
            }
            ClusterRequest::IsLeaving => Reply::Leaving(self.nodes.is_leaving()),
            ClusterRequest::SetLeaving(leaving) => {
                self.in_cluster(out, |nodes, turn| nodes.set_leaving(leaving, turn));
                if leaving {
                    tracing::info!(
                        "this node is leaving: it gives its {} jobs to the others",
                        self.job_count()
                    );
                    self.begin_evacuation();
                    self.send_waiters_away(out);
                } else {
                    self.evacuation.stop();
                }
                Reply::Ok
            }
        };
        // Nobody is told OK about a change that a restart would forget, so the table goes to disk first.
        self.save_changed_nodes(out);
        out.reply(client, reply);
    }

    /// Removes all other nodes and all jobs.
    fn reset(&mut self, hard: bool, out: &mut Effects) {
        self.flush(out);
        let me = hard.then(|| self.new_node_id());
        self.in_cluster(out, |nodes, turn| nodes.reset(me, turn));
        self.sweep = Sweep::default();
    }

    fn new_node_id(&mut self) -> NodeId {
        let mut bytes = [0; 20];
        self.ids.fill_bytes(&mut bytes);
        NodeId::from_bytes(bytes)
    }

    /// The row of a node that a job names as a holder; that of a stranger is kept as long as jobs refer to it. `None` for a
    /// node that was forgotten, and for strangers that there is no room for.
    pub(super) fn holder_row(&mut self, id: NodeId) -> Option<NodeIndex> {
        let row = self.nodes.row_of(id, self.now)?;
        if self.nodes.is_stranger(row) {
            let look_at = self.sweep.refer_to_stranger(row, self.now);
            self.work_by(look_at);
        }
        Some(row)
    }

    /// Has the node table, with the policies of queues in it, stored if it changed since it was stored last.
    #[inline]
    pub(super) fn save_changed_nodes(&mut self, out: &mut Effects) {
        if self.nodes.is_unsaved() || self.storing_policies.due().is_some_and(|due| due <= self.now) {
            self.save_nodes(out);
        }
    }

    #[cold]
    fn save_nodes(&mut self, out: &mut Effects) {
        self.nodes.saved();
        self.queues.policies.drop_old_deletions(self.now);
        self.storing_policies.stored(self.now);
        out.push(Effect::SaveNodes(Box::new(self.nodes_conf())));
    }

    /// What the driver writes into the header of every frame that it sends.
    pub fn header(&self) -> Header {
        let features = if self.has_file() { Features::ALL } else { Features::OURS };
        self.nodes.header(&self.settings, features)
    }

    /// The node table as it is stored.
    pub fn nodes_conf(&self) -> NodesConf {
        NodesConf {
            policies: self.queues.policies.rows().into_iter().chain(self.users.rows()).collect(),
            keeps_pauses: self.storing_policies.keeps_pauses(),
            ..self.nodes.nodes_conf(&self.settings, self.now)
        }
    }

    /// The node table as CLUSTER NODES shows it.
    pub(super) fn nodes_shown(&self) -> NodesConf {
        self.nodes.nodes_shown(&self.settings)
    }

    /// What CLUSTER INFO tells.
    pub fn cluster_info(&self) -> ClusterInfo {
        let moves = self.meeting_points.totals;
        ClusterInfo {
            matching_sent: moves.messages,
            jobs_came: moves.came,
            jobs_went: moves.went,
            ..self.nodes.info()
        }
    }

    pub(super) fn hello(&self) -> Reply {
        Reply::Hello { me: self.nodes.me(), nodes: self.nodes.hello(&self.settings) }
    }
}
