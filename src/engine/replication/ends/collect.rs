//! Telling the holders of a job that it is over, until each has confirmed that.

use rand::Rng as _;

use super::super::{handoff, legacy, outcome, resync};
use crate::bus::internal::End;
use crate::bus::{Notice, holders_digest};
use crate::engine::api::effect::{Effects, Outgoing};
use crate::engine::replication::send;
use crate::engine::runtime::event::Event;
use crate::engine::runtime::handles::JobIndex;
use crate::engine::store::Store;
use crate::engine::store::job::JobFlags;
use crate::engine::store::lifecycle::due::Due;
use crate::engine::store::phase::Phase;
use crate::types::{EndReason, ExpBackoff, JobId, Millis, NodeIndex, NodeSet};

/// The delay between two attempts to collect.
const COLLECT: ExpBackoff = ExpBackoff::new(Millis(1000), Millis(180_000));

/// Widest addition to a pause, so that many jobs do not come at once.
const PAUSE_JITTER: u64 = 500;

/// Forgets a job here, and tells the nodes that may hold a copy to do so too.
pub(in crate::engine::replication) fn delete_everywhere(
    store: &mut Store,
    index: JobIndex,
    out: &mut Effects,
) {
    let job = &store.jobs[index];
    let (id, holders, is_known_elsewhere) = (job.id, job.holders(), job.is_shared() || job.is_dummy());
    if job.phase != Phase::Ended {
        // Nobody confirms this, so a link that breaks may take it along.
        store.references.note_unanswered(holders);
    }
    send::tell_all(store, holders, id, Notice::DelJob, out);
    if is_known_elsewhere { store.bury(index) } else { store.drop_record(index) }
}

/// An ended job's next attempt to collect, unless something happens before.
pub(in crate::engine::replication) fn collect_later(store: &mut Store, index: JobIndex) {
    let jitter = store.rt.rng.next_u64() % PAUSE_JITTER;
    let pause = COLLECT.delay(store.jobs[index].flags.tries()).0;
    store.set_due(index, Due::Attempt(store.rt.now + Millis(pause + jitter)));
}

/// The time of an ended job has come: another attempt.
pub(crate) fn on_timer(store: &mut Store, index: JobIndex, out: &mut Effects) {
    let job = &mut store.jobs[index];
    if job.requeue_at() <= store.rt.now {
        let tries = job.flags.tries();
        job.flags.set_tries(tries + 1);
        collect(store, index, out);
    }
}

/// Forgets an ended job once every node that may hold a copy has confirmed, else asks those that have not.
pub(crate) fn collect(store: &mut Store, index: JobIndex, out: &mut Effects) {
    if is_collected(store, index) {
        return delete_everywhere(store, index, out);
    }
    let job = &store.jobs[index];
    if store.disk_fails && job.is_dummy() && job.id.is_from(&store.nodes.me()) {
        // The file may still have the job as active. Other nodes would take it for gone, and confirm that to its worker.
        return collect_later(store, index);
    }
    let asked = if job.is_dummy() { store.nodes.members() } else { job.holders() };
    ask(store, index, asked.without(job.replicas().acknowledged()), out);
    collect_later(store, index);
}

/// Tells some nodes that the job is over, and wants to hear that they know. A node on a new link is told when it has said which
/// protocol it speaks.
pub(crate) fn ask(store: &mut Store, index: JobIndex, nodes: NodeSet, out: &mut Effects) {
    let (keepers, unserved) = handoff::send_successor_ahead(store, index, nodes, out);
    let (nodes, job) = (nodes.without(unserved), &store.jobs[index]);
    let (id, reason) = (job.id, job.end_reason());
    let digest = digest_of(store, job.holders());
    let end = End {
        reason,
        digest,
        number: None,
        has_successor: false,
        is_uncounted: job.is_dummy(),
        age: job.age_of_fan_out(store.rt.now),
        sent_at: None,
    };
    // First, on the same link: who confirms the end knows the result.
    outcome::tell_outcome(store, nodes, id, out);
    for node in nodes.intersection(store.nodes.current()).iter() {
        let end = End { has_successor: keepers.contains(node), ..end };
        store.nodes.send(node, Outgoing::End { job: id, end }, out);
    }
    legacy::tell_end(store, nodes.intersection(store.nodes.legacy()), index, digest, out);
}

/// Tells those of these nodes that speak the protocol that a job is over, which this node does not hold.
pub(in crate::engine::replication) fn notify(
    store: &mut Store,
    nodes: NodeSet,
    id: JobId,
    reason: Option<EndReason>,
    out: &mut Effects,
) {
    let end = End {
        reason,
        digest: 0,
        number: None,
        has_successor: false,
        is_uncounted: false,
        age: 0,
        sent_at: None,
    };
    for node in nodes.intersection(store.nodes.current()).iter() {
        store.nodes.send(node, Outgoing::End { job: id, end }, out);
    }
}

/// Tells all nodes once that a worker has done an at-most-once job. Its dead letter may be at any of them.
pub(super) fn tell_once(store: &mut Store, id: JobId, out: &mut Effects) {
    let reason = Some(EndReason::Acknowledged);
    let end = End {
        reason,
        digest: 0,
        number: None,
        has_successor: false,
        is_uncounted: true,
        age: 0,
        sent_at: None,
    };
    outcome::tell_outcome(store, store.nodes.members(), id, out);
    for node in store.nodes.current().iter() {
        store.nodes.send(node, Outgoing::End { job: id, end }, out);
    }
    legacy::tell_done_once(store, store.nodes.members().without(store.nodes.current()), id, out);
}

pub(super) fn is_collected(store: &Store, index: JobIndex) -> bool {
    let job = &store.jobs[index];
    // A job that nobody knows is not looked for any more when everybody has said so. A failing node may know it.
    if job.is_dummy() {
        return !store.rt.is_joining && job.replicas().acknowledged().contains_all(store.nodes.members());
    }
    job.replicas().acknowledged().contains_all(job.holders())
}

/// The digest of a set of holders; 0 for none, which stands for "does not know the job".
pub(in crate::engine::replication) fn digest_of(store: &Store, nodes: NodeSet) -> u32 {
    if nodes.is_empty() { 0 } else { holders_digest(nodes.iter().map(|node| store.nodes.id(node))) }
}

/// GOTACK: another node knows that the job is over, or does not know the job.
pub(crate) fn got_ack(store: &mut Store, sender: NodeIndex, id: JobId, known: bool, out: &mut Effects) {
    let Some(index) = store.jobs.find(&id).filter(|index| store.jobs[*index].phase == Phase::Ended) else {
        return;
    };
    let job = &store.jobs[index];
    if job.is_dummy() && known {
        return store.bury(index);
    }
    if job.end_reason() == Some(EndReason::Distributed)
        && !job.is_dummy()
        && store.nodes.current().contains(sender)
    {
        // A holder that has made its replicas of the bound jobs usually confirms with STORED.
        store.emit(Event::FanOutUnconfirmed { node: sender, created: job.ctime });
    }
    let job = &store.jobs[index];
    if known {
        store.add_holders(index, NodeSet::only(sender));
    } else if !job.is_dummy() && !job.replicas().acknowledged().contains(sender) {
        resync::suspect_unknown_holders(store, index);
    }
    store.confirm_end(index, NodeSet::only(sender));
    if is_collected(store, index) {
        delete_everywhere(store, index, out);
    }
}

/// Tells one node, which does not seem to know, that the job is over.
pub(crate) fn tell_of_end(store: &mut Store, node: NodeIndex, index: JobIndex, out: &mut Effects) {
    if !store.jobs[index].is_dummy() {
        store.add_holders(index, NodeSet::only(node));
    }
    store.jobs[index].flags.remove(JobFlags::NUMBERED);
    let is_repeated = store.jobs[index].flags.tries() > 0;
    let again = if is_repeated { store.doubt_end(index, NodeSet::only(node)) } else { NodeSet::EMPTY };
    ask(store, index, again.union(NodeSet::only(node)), out);
}

/// A node talks about a job that is unknown here; if it was forgotten a moment ago, it is over.
pub(crate) fn answer_for_the_gone(store: &mut Store, sender: NodeIndex, id: JobId, out: &mut Effects) {
    if !store.recently_removed.contains(&id, store.rt.now) {
        return;
    }
    store.references.note_unanswered(NodeSet::only(sender));
    if store.nodes.current().contains(sender) {
        notify(store, NodeSet::only(sender), id, store.known_end(&id), out);
    } else {
        legacy::tell_gone(store, sender, id, out);
    }
}
