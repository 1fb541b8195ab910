//! The state of this node that all higher layers share, and the few operations that need several of its parts.

pub(crate) mod acl_file;
pub(crate) mod coordinators;
mod details;
pub(crate) mod policies;
mod records;
pub(crate) mod users;

use crate::bus::NodesConf;
use crate::engine::api::Effects;
use crate::engine::cluster::{Cluster, StepContext};
use crate::engine::runtime::{Event, JobIndex, Lifecycle, Runtime};
use crate::engine::store::membership::Membership;
use crate::engine::store::outcomes::holds::Peers;
use crate::engine::store::restore::Restoring;
use crate::engine::store::spill::Spiller;
use crate::engine::store::{Draft, Job, JobFlags, Phase, Store};
use crate::types::ownership::{Ownership, Version};
use crate::types::{NodeId, NodeIndex, NodeSet, UnixMillis};
use coordinators::Coordinators;
use policies::Policies;

/// This node's state. No part refers to another, and code that needs only one part should take only that
/// part.
pub(crate) struct Local {
    /// The jobs, queues and timers.
    pub(crate) store: Store,
    /// The members of the cluster, and the links to them.
    pub(crate) nodes: Cluster,
    /// The settings, the random number generator, the blocked clients and other state that is not stored.
    pub(crate) rt: Runtime,
    pub(crate) policies: Policies,
    pub(crate) coordinators: Coordinators,
    pub(crate) spiller: Spiller,
    restoring: Restoring,
}

fn membership_in(nodes: &Cluster) -> Membership {
    Membership { me: nodes.me(), is_alone: nodes.is_alone(), is_leaving: nodes.is_leaving() }
}

impl Local {
    /// Creates a node without jobs, with the members and policies that the last run stored.
    pub(crate) fn new(rt: Runtime, conf: &NodesConf, seed: u64, now: UnixMillis) -> Local {
        let nodes = Cluster::new(conf, seed, now);
        let mut store = Store::new(membership_in(&nodes), &rt.settings, seed, now);
        let policies = Policies::load(&mut store, conf);
        let (coordinators, spiller, restoring) = Default::default();
        let mut local = Local { store, nodes, rt, policies, coordinators, spiller, restoring };
        local.update_coordinators();
        local.store.emit(Event::Lifecycle(Lifecycle::Restored));
        local
    }

    /// Runs `act` on the cluster state, then updates what depends on the membership. All membership changes
    /// must go through here.
    pub(crate) fn in_cluster<T>(
        &mut self,
        out: &mut Effects,
        act: impl FnOnce(&mut Cluster, &mut StepContext<'_>) -> T,
    ) -> T {
        let Runtime { settings, rng, .. } = &mut self.rt;
        let result = act(&mut self.nodes, &mut StepContext { now: self.store.now, settings, rng, out });
        self.store.membership = membership_in(&self.nodes);
        self.update_coordinators();
        result
    }

    /// Calls [`Store::make`] with this node's ID generator. A derived job comes with its ID, and keeps only the holders
    /// that it may inherit.
    #[inline(always)]
    pub(crate) fn make(&mut self, mut draft: Draft) -> JobIndex {
        if draft.id.is_some() {
            draft.holders = self.nodes.references.inherit(draft.holders);
        }
        self.store.make(draft, &mut self.rt.ids)
    }

    /// Returns how many replicas a job should have now. A default number follows the size of the cluster upwards.
    #[inline]
    pub(crate) fn replicas_wanted(&self, job: &Job) -> u8 {
        if job.flags.contains(JobFlags::GROWS) {
            job.replicate().max(self.nodes.default_replicate_of_members())
        } else {
            job.replicate()
        }
    }

    /// Whether fewer nodes have confirmed their replica than a job should have. Always false for an at-most-once job,
    /// which is never replicated again.
    #[inline]
    pub(crate) fn lacks_replicas(&self, index: JobIndex) -> bool {
        let job = &self.store.jobs[index];
        job.phase != Phase::Ended
            && !job.is_at_most_once()
            && self.nodes.missing_replicas(
                self.replicas_wanted(job).into(),
                job.replicas().confirmed(),
                self.nodes.members(),
            ) > 0
    }

    /// Calls [`Store::follow`] with the owner's row in the node table.
    pub(crate) fn follow(&mut self, index: JobIndex, record: &Ownership) {
        let owner = Some(record.version.owner).filter(|id| *id != Version::UNKNOWN_OWNER);
        let owner = owner.and_then(|id| self.holder_row(id));
        self.store.follow(index, record, owner);
    }

    /// Calls [`Cluster::holder_row`], and schedules the check that a non-member's row needs.
    pub(crate) fn holder_row(&mut self, id: NodeId) -> Option<NodeIndex> {
        let row = self.nodes.holder_row(id, self.store.now)?;
        if self.nodes.is_non_member(row) {
            self.store.agenda.work_by(self.nodes.references.next_check().unwrap_or(UnixMillis::NEVER));
        }
        Some(row)
    }

    /// Returns the rows of these nodes, omitting nodes for which there is no row.
    pub(crate) fn rows_of(&mut self, nodes: &[NodeId]) -> NodeSet {
        let mut rows = NodeSet::EMPTY;
        for id in nodes {
            if let Some(node) = self.holder_row(*id) {
                rows.insert(node);
            }
        }
        rows
    }

    /// Checks the invariants of the cluster and the store, and that the two agree on the membership.
    pub(crate) fn audit(&self) -> Result<(), String> {
        self.nodes.audit()?;
        if self.store.membership != membership_in(&self.nodes) {
            return Err(format!("the store has an outdated {:?}", self.store.membership));
        }
        for (_, job) in self.store.jobs.iter() {
            if let Some(node) = job.named_nodes().iter().find(|node| !self.nodes.has_row(*node)) {
                return Err(format!("job {} names {node:?}, whose row is free", job.id));
            }
        }
        self.store.audit_store()
    }

    /// Does the due background work of the store and the policies.
    pub(crate) fn do_store_work(&mut self, out: &mut Effects) {
        self.store.report_losses();
        let is_any_silent = !self.nodes.absent_peers().intersection(self.nodes.possible_holders()).is_empty();
        self.store.expire_outcomes(if is_any_silent { Peers::SomeSilent } else { Peers::AllPresent });
        self.store.continue_purging_outcomes();
        self.store.continue_tenant_scan();
        self.store.continue_relisting();
        self.policies.end_timed_pauses(&mut self.store);
        self.store.continue_sweep();
        self.store.continue_indexing_deadlines();
        self.store.fetch_bodies_for_filters(out);
        self.save_changed_nodes(out);
    }
}
