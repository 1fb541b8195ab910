//! Creating a job with its replicas, and reporting the result to whoever asked for the job.

use super::ends::collect;
use super::pending::{Then, Waiting};
use super::{Replicator, batch_parts, copy};
use crate::engine::api::effect::{Effects, Hold};
use crate::engine::api::reply::{Refusal, Reply};
use crate::engine::api::request::Replication;
use crate::engine::api::request::states::JobState;
use crate::engine::runtime::event::Event;
use crate::engine::runtime::handles::JobIndex;
use crate::engine::store::Store;
use crate::engine::store::lifecycle::create::Draft;
use crate::engine::store::memory::MemoryLevel;
use crate::types::extras::GROUP;
use crate::types::{EndReason, JobId};

impl Replicator {
    /// Makes a job, and has it copied. It can be delivered once it has its copies, or at once if nobody waits for them.
    ///
    /// Inlined, since a draft is large: ADDJOB fills it in, and moves nothing.
    #[inline(always)]
    pub(crate) fn create(&mut self, store: &mut Store, draft: Draft, then: Then, out: &mut Effects) -> JobId {
        let Draft { replicate, replication, kept_here, .. } = draft;
        let waiting = (needs_others(store, &draft) && replication != Replication::Async)
            .then(|| copy::wait_terms(store, then, &draft));
        let index = store.make(draft);
        let id = store.jobs[index].id;
        if let Some(waiting) = waiting {
            self.wait_for_copies(store, index, waiting, replication, out);
            return id;
        }
        if replication == Replication::OnDisk {
            store.hold_replies(Hold::Disk);
        }
        self.begin(store, index, replicate, kept_here, out);
        created(store, then, id, out);
        id
    }

    /// A new job whose producer waits for no copies can be delivered at once.
    #[inline(always)]
    pub(crate) fn begin(
        &mut self,
        store: &mut Store,
        index: JobIndex,
        replicate: u16,
        kept_here: bool,
        out: &mut Effects,
    ) {
        if kept_here {
            store.start(index);
            if replicate > 1 {
                self.copy_in_background(store, index, out);
            }
        } else {
            self.place_elsewhere(store, index, out);
        }
    }

    /// Tells who waits that there will be no job.
    pub(crate) fn not_created(&mut self, store: &mut Store, then: Then, why: Refusal, out: &mut Effects) {
        match then {
            Then::Reply(client) => out.reply(client, Reply::Refused(why)),
            Then::Nothing | Then::End(..) => {}
            Then::HasKey(key) => store.emit(Event::KeyedJobRefused { key, why }),
            Then::Batch(batch) => self.refuse_batch(store, batch, why, out),
        }
    }

    /// A job has its copies: it exists from now on, and this node holds one of them.
    pub(super) fn come_into_being(&mut self, store: &mut Store, index: JobIndex) {
        // Another node has created the same job, or has taken this one over meanwhile.
        let rival = store.jobs[index].is_contested().then(|| store.ownership_of(index));
        store.activate(index);
        if store.jobs[index].lacks_copies() {
            self.verify_copies_later(store, index);
        }
        match rival {
            None => store.start(index),
            Some(record) => {
                store.doubt_ownership(index, record.stage, record.due);
                self.watch(store, index);
            }
        }
    }

    /// A job has ended somewhere while its producer waits for its replicas. The producer hears first.
    ///
    /// If a worker has done the job, it needs no replicas. Otherwise it may live on as a dead letter or in another queue, with
    /// no more replicas than it has now: then the producer gets the ID only if those are enough.
    pub(super) fn ended_while_replicating(
        &mut self,
        store: &mut Store,
        index: JobIndex,
        is_done: bool,
        out: &mut Effects,
    ) {
        let waiting = self.pending.of(index);
        let is_enough = store.jobs[index].replicas().confirmed().len() >= waiting.fewest;
        match waiting.then {
            Then::Reply(_) | Then::HasKey(_) | Then::Batch(_) if !is_done && !is_enough => {
                self.pending.insert(index, &store.jobs[index], Waiting { then: Then::Nothing, ..waiting });
                if let Then::Reply(client) = waiting.then {
                    store.rt.blocked.remove(client);
                }
                batch_parts::unmark(store, index);
                self.replicated(store, index, out);
                self.not_created(store, waiting.then, Refusal::NotReplicated, out);
            }
            _ => self.exists_already(store, index, out),
        }
    }
}

/// Whether other nodes must keep copies of a new job, or have a say in its place in its group.
#[inline(always)]
pub(crate) fn needs_others(store: &Store, draft: &Draft) -> bool {
    draft.replicate > 1
        || !draft.kept_here
        || (!draft.extras.is_empty() && !store.nodes.is_alone() && draft.extras.get(GROUP).is_some())
}

/// Tells who waits that the job exists.
#[inline]
pub(crate) fn created(store: &mut Store, then: Then, id: JobId, out: &mut Effects) {
    match then {
        Then::Reply(client) => out.reply(client, Reply::JobId(id)),
        Then::Nothing | Then::Batch(_) => {}
        Then::End(parent, why) => end_parent(store, &parent, why, out),
        Then::HasKey(key) => store.emit(Event::KeyedJobCreated { key, job: id }),
    }
}

fn end_parent(store: &mut Store, parent: &JobId, why: EndReason, out: &mut Effects) {
    if let Some(index) = store.jobs.find(parent)
        && let JobState::Active | JobState::Queued = store.jobs[index].state()
    {
        store.acknowledge(index, why);
        collect::collect(store, index, out);
    }
}

/// Whether this node keeps no copy of a new job, only asks others to: when it leaves, and when it is short of memory
/// while there are enough others. Too few others do not make it refuse jobs for which it has room.
pub(crate) fn keeps_no_copies(store: &Store, replicate: u16) -> bool {
    let others = store.nodes.reachable();
    let enough_others = !others.is_empty() && u32::from(replicate) <= others.len();
    store.nodes.is_leaving() || (enough_others && store.memory_level() >= MemoryLevel::High)
}
