//! Jobs that change their node: YOURJOBS. And NEEDJOBS, by which nodes of Disque 1.0-rc1 ask for jobs and are asked, since
//! they know no coordinators (`matching.rs`): all of them rarely, those that lately had jobs often. Nodes of version
//! 0.1.0 ask in the same way. They are told by HAVEJOBS when there are jobs after all, and ask again at once.
//!
//! A node that gives a job away stays one of its holders, and the one that takes it becomes one. A node that has a copy
//! already gets only the job's ID: TAKEJOBS.

use crate::bus::internal::Message;
use crate::bus::{Features, MAX_JOBS, Notice};
use crate::engine::api::effect::{Effects, Outgoing};
use crate::engine::api::request::states::JobState;
use crate::engine::delivery::Delivery;
use crate::engine::replication::{Replicator, ack, arbitration, cancel, copy, release};
use crate::engine::runtime::event::Event;
use crate::engine::runtime::handles::{JobIndex, QueueId};
use crate::engine::store::Store;
use crate::engine::store::job::{Job, JobFlags};
use crate::engine::store::lifecycle::Cause;
use crate::engine::store::lifecycle::due::pause_left;
use crate::engine::store::phase::Phase;
use crate::engine::store::queue::discipline::Taker;
use crate::types::{ExpBackoff, JobId, JobImage, Millis, NodeId, NodeIndex, NodeSet, Span32, UnixMillis};

/// How many are asked of everybody: the point is to find out who has any.
const WANTED_OF_ALL: u32 = 1;
/// First and longest pause between two questions to everybody.
const ALL_PAUSE: ExpBackoff = ExpBackoff::new(Millis(2_000), Millis(30_000));
/// First and longest pause between two questions to known providers.
const PROVIDERS_PAUSE: ExpBackoff = ExpBackoff::new(Millis(25), Millis(2_000));
/// How long it is remembered that a node of version 0.1.0 asked in vain: longer than its questions lie apart.
const INTEREST: Millis = Millis(65_000);
/// How long after HAVEJOBS the next nodes are told, if jobs still wait: several round trips.
const NEXT_OFFER: Millis = Millis(50);
/// How many queues ask again in one call of `advance`.
pub(crate) const ASKING_PER_ADVANCE: usize = 100;

/// Why jobs are asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Need {
    /// A client found nothing, or waits.
    Clients,
    /// The last job was taken; more will soon be wanted if others send them.
    ReachedZero,
}

impl Delivery {
    /// Asks other nodes for jobs of a queue that exists, if it is time to.
    pub(crate) fn need(&mut self, store: &mut Store, name: QueueId, need: Need, out: &mut Effects) {
        if store.nodes.is_alone() || store.nodes.is_leaving() {
            return;
        }
        let (now, old) = (store.rt.now, store.old_members());
        if old.is_empty() {
            return;
        }
        let Some(queue) = store.queues.queue_mut(name) else { return };
        if need == Need::ReachedZero
            && queue.traffic.as_ref().is_none_or(|traffic| traffic.import_rate(now) == 0)
        {
            return;
        }
        let waiting = queue.line.len();
        let traffic = queue.traffic_mut(now);
        traffic.purge_providers(now);
        let providers = traffic.provider_set(now).intersection(old);
        let wanted = traffic.wanted(providers.len(), waiting, now);
        let ask_all = now > traffic.all.next(ALL_PAUSE);
        if ask_all {
            traffic.all.asked(now);
        }
        let ask_providers = !providers.is_empty()
            && (need == Need::ReachedZero || now > traffic.providers_asked.next(PROVIDERS_PAUSE));
        if ask_providers {
            traffic.providers_asked.asked(now);
        }
        if ask_all {
            let others = if ask_providers { old.without(providers) } else { old };
            self.ask(store, others, name, WANTED_OF_ALL, out);
        }
        if ask_providers {
            self.ask(store, providers, name, wanted, out);
        }
    }

    fn ask(&mut self, store: &mut Store, nodes: NodeSet, name: QueueId, count: u32, out: &mut Effects) {
        if nodes.intersection(store.nodes.linked()).is_empty() {
            return;
        }
        let queue = store.queues.name(name).to_vec().into();
        self.routing.totals.messages += u64::from(nodes.intersection(store.nodes.linked()).len());
        store.nodes.send_all(nodes, &Message::NeedJobs { queue, count }, out);
    }

    /// Asks old nodes on behalf of a queue's waiting clients, and sees to it that it asks again while they wait.
    pub(crate) fn keep_asking(&mut self, store: &mut Store, name: QueueId, out: &mut Effects) {
        if store.old_members().is_empty() {
            return;
        }
        self.need(store, name, Need::Clients, out);
        let now = store.rt.now;
        let Some(traffic) = store.queues.queue_mut(name).and_then(|queue| queue.traffic.as_mut()) else {
            return;
        };
        let mut at = traffic.all.next(ALL_PAUSE);
        if !traffic.providers.is_empty() {
            at = at.min(traffic.providers_asked.next(PROVIDERS_PAUSE));
        }
        // Strictly later than the pause allows.
        self.look_by(store, name, at.max(now) + Millis(1));
    }

    /// It is looked at the queue, which has traffic, at this time at the latest.
    pub(crate) fn look_by(&mut self, store: &mut Store, name: QueueId, at: UnixMillis) {
        let traffic = store.queues.queue_mut(name).and_then(|queue| queue.traffic.as_mut());
        let Some(traffic) = traffic.filter(|traffic| traffic.ask_at.is_none_or(|before| at < before)) else {
            return;
        };
        if let Some(before) = traffic.ask_at.replace(at) {
            self.asking.remove(&(before, name));
        }
        self.asking.insert((at, name));
        store.rt.work_by(at);
    }

    /// Looks at the queues whose time has come.
    pub(crate) fn ask_again(&mut self, store: &mut Store, out: &mut Effects) {
        for _ in 0..ASKING_PER_ADVANCE {
            let Some(&(at, name)) = self.asking.first() else { return };
            if at > store.rt.now {
                return;
            }
            self.asking.pop_first();
            let queue = store.queues.queue_mut(name).expect("a queue that asks others stays");
            let traffic = queue.traffic.as_mut().expect("a queue that asks others has traffic");
            traffic.ask_at = None;
            if queue.line.waiting_for_long() > 0 {
                self.keep_asking(store, name, out);
            }
            self.balance(store, name, out);
            // Its limits may allow another job now.
            store.ready.push(name);
            store.queues.watch_idle(name, store.rt.now);
        }
    }

    /// Members can be talked to, again or for the first time, and do not know who waits here: the queue in a slot asks
    /// them if it has waiting clients.
    pub(super) fn ask_the_returned(
        &mut self,
        store: &mut Store,
        slot: usize,
        nodes: NodeSet,
        out: &mut Effects,
    ) {
        self.remind_coordinator(store, slot, nodes, out);
        let nodes = nodes.intersection(store.old_members());
        let Some((name, queue)) = store.queues.slot(slot) else { return };
        if !nodes.is_empty() && !store.nodes.is_leaving() && !queue.line.is_empty() {
            self.ask(store, nodes, name, WANTED_OF_ALL, out);
            self.keep_asking(store, name, out);
        }
    }

    /// NEEDJOBS: another node has waiting consumers.
    pub(crate) fn need_jobs(
        &mut self,
        store: &mut Store,
        sender: NodeIndex,
        name: &[u8],
        count: u32,
        out: &mut Effects,
    ) {
        let now = store.rt.now;
        let hears_offers = store.nodes.extended().intersection(store.old_members()).contains(sender);
        let found = store.queues.find_queue(name).map(|(id, _)| id);
        let Some(id) = found.or_else(|| hears_offers.then(|| store.queues.intern(name))) else { return };
        let queue = store.queues.open(id, now);
        let len = queue.may_go();
        // RC1 asks for clients that may be gone. What was imported is not passed on to it, or jobs would be passed around
        // among nodes that all ask.
        let imports = queue.traffic.as_ref().is_some_and(|traffic| traffic.import_rate(now) > 0);
        if !queue.has_next_for(Taker::Node) || (imports && !hears_offers) {
            if hears_offers {
                queue.traffic_mut(now).add_asker(sender, now + INTEREST);
            }
            return;
        }
        let count = count.clamp(1, MAX_JOBS) as usize;
        // One question must not empty the queue.
        let count = if len >= 2 * count { count } else { (len / 2).max(1) };
        self.give_away(store, id, sender, count, out);
    }

    /// If jobs wait here that nobody here takes, tells nodes that have asked for some: one node for each job.
    pub(super) fn tell_askers(&mut self, store: &mut Store, name: QueueId, out: &mut Effects) {
        let (now, linked) = (store.rt.now, store.nodes.linked());
        let Some(queue) = store.queues.queue_mut(name) else { return };
        if !queue.has_next_for(Taker::Node) || !queue.line.is_empty() {
            return;
        }
        let (jobs, mut told) = (queue.len(), NodeSet::EMPTY);
        let traffic = queue.traffic_mut(now);
        traffic.askers.retain(|(node, until)| {
            let tell = (told.len() as usize) < jobs && linked.contains(*node) && *until > now;
            if tell {
                told.insert(*node);
            }
            !tell && *until > now
        });
        if traffic.has_askers() {
            // Those who are told may need it no more.
            self.look_by(store, name, now + NEXT_OFFER);
        }
        let queue = store.queues.name(name).to_vec().into();
        store.nodes.send_all(told, &Message::HaveJobs { queue }, out);
    }

    /// Hands the first jobs of a queue to another node.
    pub(super) fn give_away(
        &mut self,
        store: &mut Store,
        name: QueueId,
        to: NodeIndex,
        count: usize,
        out: &mut Effects,
    ) {
        // RC1 takes them out first, and loses them if there is no link.
        let may_lose_extras = store.jobs.extras_bytes() > 0 && store.nodes.silent_nodes().contains(to);
        if store.nodes.link_up(to).is_none() || may_lose_extras {
            return;
        }
        let mark = out.images_mark();
        let (ids, images, went) = store.deliver_to_node(name, to, count, out);
        let (now, went) = (store.rt.now, went as u64);
        store.queues.open(name, now).traffic_mut(now).demand.moved.went += went;
        self.routing.totals.went += went;
        if !ids.is_empty() {
            self.routing.totals.messages += 1;
            store.nodes.send(to, Outgoing::Other(Box::new(Message::TakeJobs { jobs: ids })), out);
        }
        if images > 0 {
            self.routing.totals.messages += 1;
            store.nodes.send(to, Outgoing::YourJobs { images: out.images_since(mark) }, out);
        }
    }

    /// HAVEJOBS: jobs wait at another node that was asked in vain.
    pub(crate) fn have_jobs(&mut self, store: &mut Store, sender: NodeIndex, name: &[u8], out: &mut Effects) {
        let now = store.rt.now;
        let Some(id) = store.queues.find(name) else { return };
        let Some(queue) = store.queues.queue_mut(id) else { return };
        let waiting = queue.line.len();
        let traffic = queue.traffic_mut(now);
        traffic.add_provider(sender, now);
        if waiting > 0 && !store.nodes.is_leaving() {
            let wanted = traffic.wanted(1, waiting, now);
            traffic.providers_asked.asked(now);
            self.ask(store, NodeSet::only(sender), id, wanted, out);
        }
    }

    /// YOURJOBS: jobs for the consumers here.
    pub(crate) fn your_jobs(
        &mut self,
        store: &mut Store,
        replicator: &mut Replicator,
        sender: NodeIndex,
        jobs: Vec<JobImage<'_>>,
        out: &mut Effects,
    ) {
        for image in jobs {
            self.import(store, replicator, sender, image, out);
        }
    }

    /// TAKEJOBS: jobs for the consumers here, of which this node has confirmed copies.
    pub(crate) fn take_jobs(
        &mut self,
        store: &mut Store,
        sender: NodeIndex,
        jobs: &[JobId],
        out: &mut Effects,
    ) {
        let mut lacking = Vec::new();
        for id in jobs.iter().copied() {
            match store.jobs.find(&id) {
                Some(index) if store.is_purged(&store.jobs[index]) => {
                    cancel::refuse_purged(store, sender, id, out)
                }
                Some(index) => _ = self.queue_import(store, sender, index, out),
                None if store.recently_removed.contains(&id, store.rt.now) => {
                    ack::answer_for_the_gone(store, sender, id, out)
                }
                None => lacking.push(id),
            }
        }
        if !lacking.is_empty() && store.nodes.those_with(Features::SKIPS).contains(sender) {
            store.nodes.send(sender, Outgoing::Other(Box::new(Message::LackJobs { jobs: lacking })), out);
        }
    }

    /// Another node has given up an at-most-once job, of which this node keeps a reserved replica.
    pub(crate) fn job_released(
        &mut self,
        store: &mut Store,
        sender: NodeIndex,
        id: JobId,
        delay: Millis,
        out: &mut Effects,
    ) {
        let Some(index) = release::take_release(store, sender, id, out) else { return };
        if delay == Millis(0) && !store.stands_apart(index) {
            self.queue_import(store, sender, index, out);
        } else {
            arbitration::enqueue_message(store, sender, id, Span32::new(delay), out);
        }
    }

    fn import(
        &mut self,
        store: &mut Store,
        replicator: &mut Replicator,
        sender: NodeIndex,
        image: JobImage<'_>,
        out: &mut Effects,
    ) {
        let id = image.id;
        if image.expires_at <= store.rt.now {
            return;
        }
        let name = store.queues.find(&image.queue);
        if store.is_image_purged(&image, name) {
            return cancel::refuse_purged(store, sender, id, out);
        }
        let index = match store.jobs.find(&id) {
            None if store.recently_removed.contains(&id, store.rt.now) => {
                return ack::answer_for_the_gone(store, sender, id, out);
            }
            None => {
                let index = store.take_copy(image, None);
                replicator.recall_takers(store, index);
                store.wake_in_time(index);
                store.confirm_replicas(index, NodeSet::only(sender));
                tracing::debug!(job = %id, "imported");
                index
            }
            Some(index) => {
                copy::learn_holders(store, index, &image.nodes, out);
                store.merge_failures(index, &image.extras);
                let job = &store.jobs[index];
                if image.nacks < job.nacks
                    && job.state() == JobState::Active
                    && pause_left(job, store.rt.now).is_some()
                {
                    // A late NACK has asked for a pause while this message waited for the sender's disk.
                    return;
                }
                index
            }
        };
        if self.queue_import(store, sender, index, out) {
            announce_holder(store, index, sender, out);
        }
    }

    /// Queues a job that another node has handed over. False if the job is queued, with a worker, or over.
    fn queue_import(
        &mut self,
        store: &mut Store,
        sender: NodeIndex,
        index: JobIndex,
        out: &mut Effects,
    ) -> bool {
        // Acknowledged is final.
        if store.jobs[index].phase == Phase::Ended {
            ack::tell_of_ack(store, sender, index, out);
            return false;
        }
        if store.jobs[index].is_at_most_once() {
            // It has forgotten it, and names itself still.
            store.remove_holders(index, NodeSet::only(sender));
        } else {
            store.add_holders(index, NodeSet::only(sender));
        }
        let job = &mut store.jobs[index];
        if job.phase == Phase::Replicating || job.phase == Phase::Queued {
            return false;
        }
        if job.is_leased(store.rt.now) {
            // A worker here has it; the sender did not know.
            store.tell_leased(NodeSet::only(sender), index, out);
            return false;
        }
        // It only changes its queue: nothing to announce.
        job.flags.remove(JobFlags::ANNOUNCED);
        if job.phase.is_parked() {
            store.is_queued_elsewhere(index);
            store.release_reserved(index);
        }
        if !store.queue(index, Cause::Moved, out) {
            return false;
        }
        let (name, created) = (store.jobs[index].queue, store.jobs[index].ctime.millis());
        if store.policy(name).is_topic() {
            store.emit(Event::ImportedIntoTopic(store.jobs[index].id));
        }
        let now = store.rt.now;
        let traffic = store.queues.open(name, now).traffic_mut(now);
        traffic.add_provider(sender, now);
        traffic.count_import(now);
        if let Some(took) = traffic.demand.job_came(created, now) {
            self.routing.note_fetch(took);
        }
        self.routing.totals.came += 1;
        true
    }
}

/// LACKJOBS: a node that was handed these jobs by their IDs has no copies of them.
pub(crate) fn lack_jobs(store: &mut Store, sender: NodeIndex, jobs: &[JobId], out: &mut Effects) {
    for id in jobs {
        let Some(index) = store.jobs.find(id) else { continue };
        let job = &store.jobs[index];
        let is_busy = job.is_in_flight() || job.phase.is_held() || job.phase.is_parked();
        if job.state() == JobState::Active
            && !is_busy
            && !job.is_at_most_once()
            && store.takers_of(index).contains(sender)
        {
            let mark = out.images_mark();
            store.deliver_out_of_turn(index, sender, out);
            store.nodes.send(sender, Outgoing::YourJobs { images: out.images_since(mark) }, out);
        }
    }
}

/// Tells the other holders that this node is one now, so that acknowledgements and warnings reach it too. RC1 understands
/// WILLQUEUE as that; and only RC1 has not noted it when it sent the job.
fn announce_holder(store: &mut Store, index: JobIndex, sender: NodeIndex, out: &mut Effects) {
    let job: &Job = &store.jobs[index];
    let (id, mut others) = (job.id, job.holders().without(NodeSet::only(NodeIndex::MYSELF)));
    if job.is_at_most_once() {
        // There are no others.
        return;
    }
    let extended = store.nodes.extended();
    store.tell_all(others.without(extended), id, Notice::WillQueue, out);
    others.remove(sender);
    let me: Vec<NodeId> = vec![store.nodes.me()];
    let told = others.intersection(extended);
    if !told.is_empty() {
        store.nodes.send_all(told, &Message::Holders { job: id, nodes: me.into() }, out);
    }
}
