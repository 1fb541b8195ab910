//! Chooses the nodes that store the replicas of a job.
//!
//! `replica_sender.rs` starts from `candidates`, narrows them with `prefer_healthy`, and then calls one of the `choose`
//! functions through `across_zones`.

use rand::Rng as _;

use super::images::payload_len;
use crate::engine::api::Replication;
use crate::engine::cluster::placement::RendezvousKey;
use crate::engine::local::Local;
use crate::engine::runtime::JobIndex;
use crate::engine::store::{Phase, Store};
use crate::types::extras::{KEY, KEY_MARK_LEN};
use crate::types::{JobImage, NodeSet};

/// Chooses `wanted` of `nodes` as the first holders of `jobs`, which are one new job or a batch.
#[inline]
pub(in crate::engine::replication) fn choose_first_holders(
    local: &mut Local,
    jobs: &[JobIndex],
    holders: NodeSet,
    mut nodes: NodeSet,
    wanted: u32,
) -> NodeSet {
    if needs_capable_holders(&local.store, jobs[0]) {
        // Two sendings of one key must meet at a node, so that it can refuse the second.
        if local.store.jobs.extras_at(jobs[0]).get(KEY).is_some() {
            return across_zones(local, holders, nodes, wanted, |local, nodes, wanted| {
                choose_holders(local, jobs[0], nodes, wanted)
            });
        }
        nodes = nodes.intersection(local.nodes.current_members());
    }
    if nodes.len() <= wanted {
        return nodes;
    }
    let bytes = jobs.iter().map(|index| replica_bytes(&local.store, *index)).sum();
    local.nodes.review_partners(bytes, local.store.now, &mut local.rt.rng);
    across_zones(local, holders, nodes, wanted, |local, nodes, wanted| {
        local.nodes.best_partners(nodes, wanted)
    })
}

/// Chooses `wanted` of `nodes` for a job that [`needs_capable_holders`]. A job with a deduplication key goes to the
/// nodes that rank highest for the key, which a lookup asks first.
pub(super) fn choose_holders(local: &mut Local, index: JobIndex, nodes: NodeSet, wanted: u32) -> NodeSet {
    debug_assert!(needs_capable_holders(&local.store, index));
    let job = &local.store.jobs[index];
    let capable = nodes.intersection(local.nodes.current_members());
    let Some(key) = local.store.jobs.extras(job).get(KEY) else { return choose(local, capable, wanted) };
    // The extra consists of the key's fixed-size mark, and then the key itself.
    let rendezvous_key =
        RendezvousKey::within_queue(local.store.queues.name(job.queue), &key[KEY_MARK_LEN.min(key.len())..]);
    local.nodes.top_ranked(rendezvous_key, capable, wanted as usize)
}

/// Whether a job needs holders that support deduplication keys. Jobs with a key do, and so do jobs of ordered
/// groups, prepared jobs and topic jobs.
pub(super) fn needs_capable_holders(store: &Store, index: JobIndex) -> bool {
    let job = &store.jobs[index];
    job.has_extras()
        && (store.jobs.extras(job).get(KEY).is_some()
            || store.jobs.group_entry(index).is_some()
            || store.jobs.is_parked_job(index))
}

/// Returns the other nodes that can be asked for a replica now.
pub(crate) fn candidates(local: &Local, replication: Replication) -> NodeSet {
    let mut reachable = local.nodes.replica_targets();
    let extended = local.nodes.current_members();
    if !extended.contains_all(reachable) {
        // Exclude a node that has just returned and has not announced its features, since it would not get the job's
        // attributes.
        let old = local.nodes.rc1_members();
        reachable = reachable.intersection(extended.union(old));
    }
    match replication {
        Replication::OnDisk => reachable.intersection(local.nodes.members_with_aof()),
        Replication::Sync | Replication::Async => reachable,
    }
}

/// Narrows `nodes` to those from which `wanted` new holders of `jobs` are chosen. If too few are healthy, nodes that are
/// full, overdue or in a crash loop fill the gap. Avoided nodes are used only for the `needed` replicas that the jobs
/// cannot do without.
#[inline]
pub(in crate::engine::replication) fn prefer_healthy(
    local: &mut Local,
    jobs: &[JobIndex],
    nodes: NodeSet,
    wanted: u32,
    needed: u32,
) -> NodeSet {
    let backlogged = match local.store.jobs[jobs[0]].phase {
        Phase::Replicating => NodeSet::EMPTY,
        _ => local.nodes.with_background_backlog(nodes, max_backlog(&local.store), local.store.now),
    };
    if nodes.intersection(local.nodes.unhealthy_targets()).union(backlogged).is_empty() {
        return nodes;
    }
    add_backlog(local, jobs, nodes);
    let avoided = nodes.intersection(local.nodes.avoided_targets()).union(backlogged);
    let unhealthy = nodes.intersection(local.nodes.unhealthy_targets()).without(avoided);
    let healthy = nodes.without(avoided).without(unhealthy);
    let chosen_avoided = choose(local, avoided, needed.saturating_sub(healthy.len()));
    let chosen_unhealthy =
        choose(local, unhealthy, wanted.saturating_sub(healthy.len() + chosen_avoided.len()));
    healthy.union(chosen_avoided).union(chosen_unhealthy)
}

/// Counts `jobs` against what may wait for each overdue one of `nodes`. No producer waits for such a node, so nothing else
/// keeps the buffer of its link from filling this node's memory.
#[cold]
fn add_backlog(local: &mut Local, jobs: &[JobIndex], nodes: NodeSet) {
    let bytes = jobs.iter().map(|index| replica_bytes(&local.store, *index)).sum();
    local.nodes.add_backlog(nodes, bytes, max_backlog(&local.store));
}

/// Returns about how many bytes a job's replica takes on a link.
pub(crate) fn replica_bytes(store: &Store, index: JobIndex) -> u64 {
    (JobImage::MIN_LEN + payload_len(store, index)) as u64
}

/// Returns how many bytes of replicas may wait for a member that does not answer.
pub(in crate::engine::replication) fn max_backlog(store: &Store) -> u64 {
    (store.memory.transfer_window() / 8).min(1 << 20)
}

/// Chooses `wanted` of `nodes` with `choose`, each from the zones that have the fewest of `holders` so far.
#[inline(always)]
pub(super) fn across_zones(
    local: &mut Local,
    holders: NodeSet,
    nodes: NodeSet,
    wanted: u32,
    choose: impl Fn(&mut Local, NodeSet, u32) -> NodeSet,
) -> NodeSet {
    if !local.nodes.has_zones() {
        return choose(local, nodes, wanted);
    }
    (0..wanted).fold(NodeSet::EMPTY, |chosen, _| {
        let emptiest = local.nodes.in_emptiest_zones(nodes.without(chosen), holders.union(chosen));
        chosen.union(choose(local, emptiest, 1))
    })
}

/// Returns those of `nodes` that are avoided as slow, and get a replica of this new job as a trial. The job does not
/// wait for them.
#[inline]
pub(in crate::engine::replication) fn trial_holders(
    local: &mut Local,
    index: JobIndex,
    nodes: NodeSet,
) -> NodeSet {
    let job = &local.store.jobs[index];
    if local.nodes.avoided_targets().is_empty() || job.replicate() < 2 || job.waits_for_disks() {
        return NodeSet::EMPTY;
    }
    local.nodes.begin_trials(nodes.intersection(local.nodes.current_members()), local.store.now)
}

/// Chooses `wanted` of `nodes` at random, or all of them if there are no more.
pub(crate) fn choose(local: &mut Local, mut nodes: NodeSet, wanted: u32) -> NodeSet {
    while nodes.len() > wanted {
        let nth = local.rt.rng.next_u64() % u64::from(nodes.len());
        let dropped = nodes.iter().nth(nth as usize).expect("it is below their number");
        nodes.remove(dropped);
    }
    nodes
}

/// Like [`choose`], but prefers nodes with an AOF if this node has one, so that new replicas are as durable as its own.
pub(super) fn choose_preferring_disks(local: &mut Local, nodes: NodeSet, wanted: u32) -> NodeSet {
    if !local.store.journal.has_file() || nodes.len() <= wanted {
        return choose(local, nodes, wanted);
    }
    let with_disks = choose(local, nodes.intersection(local.nodes.members_with_aof()), wanted);
    let others = choose(local, nodes.without(with_disks), wanted - with_disks.len());
    with_disks.union(others)
}
