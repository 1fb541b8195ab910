//! Choosing the nodes that hold the replicas of a job.

use rand::Rng as _;

use crate::bus::Features;
use crate::engine::api::request::Replication;
use crate::engine::cluster::placement::PlaceName;
use crate::engine::runtime::handles::JobIndex;
use crate::engine::store::Store;
use crate::types::NodeSet;
use crate::types::extras::{KEY, KEY_MARK_LEN};

/// So many of the nodes for copies of a job that needs able ones. Of a job with a key those that are nearest to it.
pub(super) fn choose_holders(store: &mut Store, index: JobIndex, nodes: NodeSet, wanted: u32) -> NodeSet {
    let job = &store.jobs[index];
    let able = nodes.intersection(store.nodes.holders_of_keys());
    let Some(key) = store.jobs.extras(job).get(KEY) else { return choose(store, able, wanted) };
    let place = PlaceName::within_queue(store.queues.name(job.queue), &key[KEY_MARK_LEN.min(key.len())..]);
    store.nodes.nearest_to(place, able, wanted as usize)
}

/// Whether only nodes can hold the job that know what its key is for, or what else it has.
pub(super) fn needs_able_holders(store: &Store, index: JobIndex) -> bool {
    let job = &store.jobs[index];
    job.has_extras()
        && (store.jobs.extras(job).get(KEY).is_some()
            || store.jobs.member(index).is_some()
            || store.stands_apart(index))
}

/// The other nodes that can be asked for a copy now.
pub(crate) fn candidates(store: &Store, replication: Replication) -> NodeSet {
    let mut reachable = store.nodes.reachable().intersection(store.nodes.acquainted());
    let extended = store.nodes.extended();
    if !extended.contains_all(reachable) {
        // One that is just back has not said yet what it understands: the attributes of a job would not get there.
        let old = store.nodes.those_known_without(Features::BATCH);
        reachable = reachable.intersection(extended.union(old));
    }
    match replication {
        Replication::OnDisk => reachable.intersection(store.nodes.those_with(DISKS)),
        Replication::Sync | Replication::Async => reachable,
    }
}

/// So many of the nodes, by chance.
pub(crate) fn choose(store: &mut Store, mut nodes: NodeSet, wanted: u32) -> NodeSet {
    while nodes.len() > wanted {
        let nth = store.rt.rng.next_u64() % u64::from(nodes.len());
        let out = nodes.iter().nth(nth as usize).expect("it is below their number");
        nodes.remove(out);
    }
    nodes
}

/// So many of the nodes, for copies of a job that this node has. If it has them on its disk, nodes with a disk come first.
pub(super) fn choose_like_this_node(store: &mut Store, nodes: NodeSet, wanted: u32) -> NodeSet {
    if !store.has_file() || nodes.len() <= wanted {
        return choose(store, nodes, wanted);
    }
    let with_disks = choose(store, nodes.intersection(store.nodes.those_with(DISKS)), wanted);
    let others = choose(store, nodes.without(with_disks), wanted - with_disks.len());
    with_disks.union(others)
}

/// What a node must be able to do to be asked for a copy on its disk.
pub(crate) const DISKS: Features = Features::BATCH.and(Features::DISK);
