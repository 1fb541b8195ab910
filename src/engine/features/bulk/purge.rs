//! QPURGE: ends all jobs of a queue that exist now.
//!
//! It sets a time in the policy of the queue: jobs that were created until then are over. So it reaches all nodes, those too
//! that are away or join later, and a job cannot come back with any of them. Each node removes its own replicas: the queued ones
//! at once, the others in a pass over all jobs. With WHERE the time has a field of its own, whose name ends with the filter.

use crate::engine::api::effect::{Effects, Hold};
use crate::engine::api::policy::PolicyField;
use crate::engine::api::policy::purge::{PURGED_WHERE, PURGED_WHERE_TEXT, was_purged};
use crate::engine::api::reply::Reply;
use crate::engine::replication::Replicator;
use crate::engine::runtime::handles::QueueId;
use crate::engine::store::Store;
use crate::engine::store::job_scan::JobScan;
use crate::types::Filter;

/// How many jobs one piece of the pass ends.
const MOST_AT_ONCE: usize = 1024;

/// The pass that ends purged jobs which wait in no queue.
#[derive(Debug, Default)]
pub(crate) struct Purges {
    scan: JobScan,
}

impl Purges {
    pub(crate) fn has_work(&self) -> bool {
        self.scan.is_running()
    }
}

impl Purges {
    /// The queues that a name stands for were purged, here or elsewhere: ends their jobs.
    pub(crate) fn queues_were_purged(
        &mut self,
        store: &mut Store,
        replicator: &mut Replicator,
        name: &[u8],
        out: &mut Effects,
    ) {
        self.scan = JobScan::START;
        store.rt.work_by(store.rt.now);
        for queue in store.queues.matching(name) {
            purge_waiting(store, replicator, queue, out);
        }
    }

    /// Goes on with the pass over all jobs, if there is one.
    pub(crate) fn go_on_purging(
        &mut self,
        store: &mut Store,
        replicator: &mut Replicator,
        out: &mut Effects,
    ) {
        if !self.scan.is_running() {
            return;
        }
        let slots = store.scan_slots.take();
        let mut scan = self.scan;
        let purged = scan.next(&store.jobs, slots, MOST_AT_ONCE, |job| store.is_purged(job));
        self.scan = scan;
        for index in purged {
            // Jobs that wait for their copies together end together.
            if store.jobs.get(index).is_some() {
                replicator.end_purged(store, index, out);
            }
        }
    }
}

/// QPURGE: ends all jobs of a queue, or of all whose names begin so, that exist now.
pub(crate) fn purge(store: &mut Store, queue: &[u8], filter: Option<&Filter>, out: &mut Effects) -> Reply {
    let until = store.close_generation().millis();
    let value: Box<[u8]> = until.0.to_string().into_bytes().into();
    let field: Box<[u8]> = match filter {
        Some(filter) if *filter != filter.clone().with_numbers_unquoted() => {
            [PURGED_WHERE_TEXT, filter.text()].concat().into()
        }
        Some(filter) => [PURGED_WHERE, filter.text()].concat().into(),
        None => PolicyField::PurgedUntil.name().as_bytes().into(),
    };
    // A purge of all jobs makes the earlier ones with a filter redundant.
    let redundant = if filter.is_none() { store.queues.policies.purge_fields_of(queue) } else { Vec::new() };
    let values = [(field, Some(value))].into_iter().chain(redundant.into_iter().map(|field| (field, None)));
    store.hold_replies(Hold::Policy);
    store.change_policy(queue, values.collect(), out);
    store.store_policies(out);
    Reply::Ok
}

/// Ends the jobs that wait in a queue and were purged. They are among the oldest ones.
fn purge_waiting(store: &mut Store, replicator: &mut Replicator, name: QueueId, out: &mut Effects) {
    let Some(queue) = store.queues.queue(name) else { return };
    let until = queue.policy.last_purge();
    for index in queue.oldest_while(&store.jobs, |job| was_purged(job.ctime, until)) {
        if store.is_purged(&store.jobs[index]) {
            replicator.end_purged(store, index, out);
        }
    }
}
