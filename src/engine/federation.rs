//! Jobs that change their node: YOURJOBS. And NEEDJOBS, by which nodes of Disque 1.0-rc1 ask for jobs and are asked, since
//! they know no meeting points (`matching.rs`): all of them rarely, those that lately had jobs often. Nodes of version
//! 0.1.0 ask in the same way. They are told by HAVEJOBS when there are jobs after all, and ask again at once.
//!
//! A node that gives a job away stays one of its holders, and the one that takes it becomes one. A node that has a copy
//! already gets only the job's ID: TAKEJOBS.

use super::Engine;
use super::demand::Demand;
use super::effect::{Effects, Outgoing};
use super::job::{Job, JobFlags, JobIndex, QueueId};
use super::life::{Cause, pause_left};
use super::queue::Taker;
use super::request::JobState;
use crate::bus::{Features, MAX_JOBS, Message, Notice};
use crate::types::{JobId, JobImage, Millis, NodeId, NodeIndex, NodeSet, UnixMillis};

/// How many jobs are asked for when it is not known how fast they are consumed, and at least.
const FEWEST_WANTED: u64 = 5;
/// How many are asked of everybody: the point is to find out who has any.
const WANTED_OF_ALL: u32 = 1;
/// First and longest pause between two questions to everybody.
const ALL_PAUSE: Backoff = Backoff { first: Millis(2_000), longest: Millis(30_000) };
/// First and longest pause between two questions to known providers.
const PROVIDERS_PAUSE: Backoff = Backoff { first: Millis(25), longest: Millis(2_000) };
/// How long a node counts as a provider after its last job, in whole seconds.
const PROVIDER_SECS: u64 = 5;
/// Imports are counted in two buckets of this length, and forgotten after this time.
const BUCKET: Millis = Millis(1000);
const RATE_WINDOW: Millis = Millis(5000);
/// An import rate is not measured over less.
const SHORTEST_MEASURE: Millis = Millis(50);
/// How long it is remembered that a node of version 0.1.0 asked in vain: longer than its questions lie apart.
const INTEREST: Millis = Millis(65_000);
/// How long after HAVEJOBS the next nodes are told, if jobs still wait: several round trips.
const NEXT_OFFER: Millis = Millis(50);
/// How many queues ask again in one call of `advance`.
pub(super) const ASKING_PER_ADVANCE: usize = 100;

#[derive(Clone, Copy, Debug)]
struct Backoff {
    first: Millis,
    longest: Millis,
}

impl Backoff {
    fn pause(self, attempt: u8) -> Millis {
        // Saturating: RC1's counter overflows after some minutes of waiting.
        let doubled = self.first.0.checked_shl(u32::from(attempt)).unwrap_or(u64::MAX);
        Millis(doubled.min(self.longest.0))
    }
}

/// When and how often one kind of question was asked.
#[derive(Clone, Copy, Debug, Default)]
struct Asked {
    last: UnixMillis,
    attempt: u8,
}

impl Asked {
    /// When the next question may be asked.
    fn next(&self, backoff: Backoff) -> UnixMillis {
        self.last + backoff.pause(self.attempt)
    }

    fn asked(&mut self, now: UnixMillis) {
        self.last = now;
        // Far above what any back-off tells apart.
        self.attempt = self.attempt.saturating_add(1).min(32);
    }
}

/// Jobs counted by time.
#[derive(Clone, Copy, Debug)]
struct Bucket {
    since: UnixMillis,
    count: u64,
}

/// What a node knows about the traffic of one queue between nodes.
#[derive(Clone, Debug)]
pub(super) struct Traffic {
    all: Asked,
    providers_asked: Asked,
    /// Nodes that sent jobs, or said that they have some, and when last.
    providers: Vec<(NodeIndex, UnixMillis)>,
    /// Nodes of version 0.1.0 that asked in vain, and until when they are told of jobs.
    askers: Vec<(NodeIndex, UnixMillis)>,
    current: Bucket,
    previous: Bucket,
    /// What the nodes that know meeting points are told.
    pub(super) demand: Demand,
    /// When it is looked again whether something is to be said about the queue, if it is.
    pub(super) ask_at: Option<UnixMillis>,
}

impl Traffic {
    pub(super) fn new(now: UnixMillis) -> Traffic {
        let bucket = Bucket { since: now, count: 0 };
        Traffic {
            all: Asked::default(),
            providers_asked: Asked::default(),
            providers: Vec::new(),
            askers: Vec::new(),
            current: bucket,
            previous: bucket,
            demand: Demand::new(now),
            ask_at: None,
        }
    }

    /// Jobs per second that other nodes send, rounded up.
    pub(super) fn import_rate(&self, now: UnixMillis) -> u64 {
        if now.since(self.current.since) > RATE_WINDOW {
            return 0;
        }
        let span = now.since(self.previous.since).max(SHORTEST_MEASURE);
        ((self.previous.count + self.current.count) * 1000).div_ceil(span.0)
    }

    fn count_import(&mut self, now: UnixMillis) {
        if now.since(self.current.since) > BUCKET {
            self.previous = self.current;
            self.current = Bucket { since: now, count: 0 };
        }
        self.current.count += 1;
        self.providers_asked.attempt = 0;
    }

    fn add_provider(&mut self, node: NodeIndex, now: UnixMillis) {
        match self.providers.iter_mut().find(|(provider, _)| *provider == node) {
            Some((_, last)) => *last = now,
            None => {
                self.providers.push((node, now));
                self.all.attempt = 0;
            }
        }
    }

    fn add_asker(&mut self, node: NodeIndex, until: UnixMillis) {
        self.askers.retain(|(asker, _)| *asker != node);
        self.askers.push((node, until));
    }

    /// Whether a node is to be told when there are jobs.
    pub(super) fn has_askers(&self) -> bool {
        !self.askers.is_empty()
    }

    fn purge_providers(&mut self, now: UnixMillis) {
        self.providers.retain(|(_, last)| now.secs().saturating_sub(last.secs()) <= PROVIDER_SECS);
    }

    /// The nodes that sent jobs lately.
    pub(super) fn provider_set(&self, now: UnixMillis) -> NodeSet {
        let fresh =
            |(_, last): &&(NodeIndex, UnixMillis)| now.secs().saturating_sub(last.secs()) <= PROVIDER_SECS;
        self.providers
            .iter()
            .filter(fresh)
            .fold(NodeSet::EMPTY, |set, (node, _)| set.union(NodeSet::only(*node)))
    }

    /// How many jobs to ask each provider for, when so many clients wait.
    fn wanted(&self, providers: u32, waiting: u32, now: UnixMillis) -> u32 {
        let by_rate =
            if providers == 0 { FEWEST_WANTED } else { self.import_rate(now) / u64::from(providers) };
        by_rate.max(u64::from(waiting)).clamp(FEWEST_WANTED, u64::from(MAX_JOBS)) as u32
    }
}

/// Why jobs are asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Need {
    /// A client found nothing, or waits.
    Clients,
    /// The last job was taken; more will soon be wanted if others send them.
    ReachedZero,
}

impl Engine {
    /// Asks other nodes for jobs of a queue that exists, if it is time to.
    pub(super) fn need(&mut self, name: QueueId, need: Need, out: &mut Effects) {
        if self.nodes.is_alone() || self.nodes.is_leaving() {
            return;
        }
        let (now, old) = (self.now, self.old_members());
        if old.is_empty() {
            return;
        }
        let Some(queue) = self.queues.queue_mut(name) else { return };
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
            self.ask(others, name, WANTED_OF_ALL, out);
        }
        if ask_providers {
            self.ask(providers, name, wanted, out);
        }
    }

    /// The members that know no meeting points.
    pub(super) fn old_members(&self) -> NodeSet {
        self.meeting_points.old
    }

    fn ask(&mut self, nodes: NodeSet, name: QueueId, count: u32, out: &mut Effects) {
        if nodes.intersection(self.nodes.linked()).is_empty() {
            return;
        }
        let queue = self.queues.name(name).to_vec().into();
        self.meeting_points.totals.messages += u64::from(nodes.intersection(self.nodes.linked()).len());
        self.send_all(nodes, &Message::NeedJobs { queue, count }, out);
    }

    /// Asks old nodes on behalf of a queue's waiting clients, and sees to it that it asks again while they wait.
    pub(super) fn keep_asking(&mut self, name: QueueId, out: &mut Effects) {
        if self.old_members().is_empty() {
            return;
        }
        self.need(name, Need::Clients, out);
        let now = self.now;
        let Some(traffic) = self.queues.queue_mut(name).and_then(|queue| queue.traffic.as_mut()) else {
            return;
        };
        let mut at = traffic.all.next(ALL_PAUSE);
        if !traffic.providers.is_empty() {
            at = at.min(traffic.providers_asked.next(PROVIDERS_PAUSE));
        }
        // Strictly later than the pause allows.
        self.look_by(name, at.max(now) + Millis(1));
    }

    /// It is looked at the queue, which has traffic, at this time at the latest.
    pub(super) fn look_by(&mut self, name: QueueId, at: UnixMillis) {
        let traffic = self.queues.queue_mut(name).and_then(|queue| queue.traffic.as_mut());
        let Some(traffic) = traffic.filter(|traffic| traffic.ask_at.is_none_or(|before| at < before)) else {
            return;
        };
        if let Some(before) = traffic.ask_at.replace(at) {
            self.asking.remove(&(before, name));
        }
        self.asking.insert((at, name));
        self.work_by(at);
    }

    /// Looks at the queues whose time has come.
    pub(super) fn ask_again(&mut self, out: &mut Effects) {
        for _ in 0..ASKING_PER_ADVANCE {
            let Some(&(at, name)) = self.asking.first() else { return };
            if at > self.now {
                return;
            }
            self.asking.pop_first();
            let queue = self.queues.queue_mut(name).expect("a queue that asks others stays");
            let traffic = queue.traffic.as_mut().expect("a queue that asks others has traffic");
            traffic.ask_at = None;
            if queue.line.waiting_for_long() > 0 {
                self.keep_asking(name, out);
            }
            self.balance(name, out);
            // Its limits may allow another job now.
            self.ready.push(name);
            self.queues.watch_idle(name, self.now);
        }
    }

    /// Members can be talked to, again or for the first time, and do not know who waits here: the queue in a slot asks
    /// them if it has waiting clients.
    pub(super) fn ask_the_returned(&mut self, slot: usize, nodes: NodeSet, out: &mut Effects) {
        self.remind_meeting_point(slot, nodes, out);
        let nodes = nodes.intersection(self.old_members());
        let Some((name, queue)) = self.queues.slot(slot) else { return };
        if !nodes.is_empty() && !self.nodes.is_leaving() && !queue.line.is_empty() {
            self.ask(nodes, name, WANTED_OF_ALL, out);
            self.keep_asking(name, out);
        }
    }

    /// NEEDJOBS: another node has waiting consumers.
    pub(super) fn need_jobs(&mut self, sender: NodeIndex, name: &[u8], count: u32, out: &mut Effects) {
        let now = self.now;
        let hears_offers = self.nodes.extended().intersection(self.old_members()).contains(sender);
        let found = self.queues.find_queue(name).map(|(id, _)| id);
        let Some(id) = found.or_else(|| hears_offers.then(|| self.queues.intern(name))) else { return };
        let queue = self.queues.open(id, now);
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
        self.give_away(id, sender, count, out);
    }

    /// If jobs wait here that nobody here takes, tells nodes that have asked for some: one node for each job.
    pub(super) fn tell_askers(&mut self, name: QueueId, out: &mut Effects) {
        let (now, linked) = (self.now, self.nodes.linked());
        let Some(queue) = self.queues.queue_mut(name) else { return };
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
            self.look_by(name, now + NEXT_OFFER);
        }
        let queue = self.queues.name(name).to_vec().into();
        self.send_all(told, &Message::HaveJobs { queue }, out);
    }

    /// Hands the first jobs of a queue to another node.
    pub(super) fn give_away(&mut self, name: QueueId, to: NodeIndex, count: usize, out: &mut Effects) {
        // RC1 takes them out first, and loses them if there is no link.
        let may_lose_extras = self.jobs.extras_bytes() > 0 && self.silent_nodes().contains(to);
        if self.nodes.link_up(to).is_none() || may_lose_extras {
            return;
        }
        let mark = out.images_mark();
        let (ids, images) = self.deliver_to_node(name, to, count, out);
        let (now, went) = (self.now, (ids.len() + images) as u64);
        self.queues.open(name, now).traffic_mut(now).demand.moved.went += went;
        self.meeting_points.totals.went += went;
        if !ids.is_empty() {
            self.meeting_points.totals.messages += 1;
            self.send(to, Outgoing::Other(Box::new(Message::TakeJobs { jobs: ids })), out);
        }
        if images > 0 {
            self.meeting_points.totals.messages += 1;
            self.send(to, Outgoing::YourJobs { images: out.images_since(mark) }, out);
        }
    }

    /// HAVEJOBS: jobs wait at another node that was asked in vain.
    pub(super) fn have_jobs(&mut self, sender: NodeIndex, name: &[u8], out: &mut Effects) {
        let now = self.now;
        let Some(id) = self.queues.find(name) else { return };
        let Some(queue) = self.queues.queue_mut(id) else { return };
        let waiting = queue.line.len();
        let traffic = queue.traffic_mut(now);
        traffic.add_provider(sender, now);
        if waiting > 0 && !self.nodes.is_leaving() {
            let wanted = traffic.wanted(1, waiting, now);
            traffic.providers_asked.asked(now);
            self.ask(NodeSet::only(sender), id, wanted, out);
        }
    }

    /// YOURJOBS: jobs for the consumers here.
    pub(super) fn your_jobs(&mut self, sender: NodeIndex, jobs: Vec<JobImage<'_>>, out: &mut Effects) {
        for image in jobs {
            self.import(sender, image, out);
        }
    }

    /// TAKEJOBS: jobs for the consumers here, of which this node has confirmed copies.
    pub(super) fn take_jobs(&mut self, sender: NodeIndex, jobs: &[JobId], out: &mut Effects) {
        let mut lacking = Vec::new();
        for id in jobs.iter().copied() {
            match self.jobs.find(&id) {
                Some(index) if self.is_purged(&self.jobs[index]) => self.refuse_purged(sender, id, out),
                Some(index) => _ = self.queue_import(sender, index, out),
                None if self.recently_removed.contains(&id, self.now) => {
                    self.answer_for_the_gone(sender, id, out)
                }
                None => lacking.push(id),
            }
        }
        if !lacking.is_empty() && self.nodes.those_with(Features::SKIPS).contains(sender) {
            self.send(sender, Outgoing::Other(Box::new(Message::LackJobs { jobs: lacking })), out);
        }
    }

    /// LACKJOBS: a node that was handed these jobs by their IDs has no copies of them.
    pub(super) fn lack_jobs(&mut self, sender: NodeIndex, jobs: &[JobId], out: &mut Effects) {
        for id in jobs {
            let Some(index) = self.jobs.find(id) else { continue };
            let job = &self.jobs[index];
            let is_busy = job.is_in_flight()
                || job.flags.contains(JobFlags::HELD)
                || job.flags.contains(JobFlags::PARKED);
            if job.state == JobState::Active
                && !is_busy
                && !job.is_at_most_once()
                && self.takers_of(index).contains(sender)
            {
                let mark = out.images_mark();
                self.deliver_out_of_turn(index, sender, out);
                self.send(sender, Outgoing::YourJobs { images: out.images_since(mark) }, out);
            }
        }
    }

    fn import(&mut self, sender: NodeIndex, image: JobImage<'_>, out: &mut Effects) {
        let id = image.id;
        if image.expires_at <= self.now {
            return;
        }
        let name = self.queues.find(&image.queue);
        if self.is_image_purged(&image, name) {
            return self.refuse_purged(sender, id, out);
        }
        let index = match self.jobs.find(&id) {
            None if self.recently_removed.contains(&id, self.now) => {
                return self.answer_for_the_gone(sender, id, out);
            }
            None => {
                let index = self.take_copy(image, None);
                self.recall_takers(index);
                self.wake_in_time(index);
                self.jobs[index].confirmed.insert(sender);
                tracing::debug!(job = %id, "imported");
                index
            }
            Some(index) => {
                self.learn_holders(index, &image.nodes, out);
                let job = &self.jobs[index];
                if image.nacks < job.nacks
                    && job.state == JobState::Active
                    && pause_left(job, self.now).is_some()
                {
                    // A late NACK has asked for a pause while this message waited for the sender's disk.
                    return;
                }
                index
            }
        };
        if self.queue_import(sender, index, out) {
            self.announce_holder(index, sender, out);
        }
    }

    /// Queues a job that another node has handed over. False if the job is queued, with a worker, or over.
    fn queue_import(&mut self, sender: NodeIndex, index: JobIndex, out: &mut Effects) -> bool {
        // Acknowledged is final.
        if self.jobs[index].state == JobState::Acked {
            self.tell_of_ack(sender, index, out);
            return false;
        }
        let job = &mut self.jobs[index];
        if job.is_at_most_once() {
            // It has forgotten it, and names itself still.
            job.holders.remove(sender);
            job.confirmed.remove(sender);
        } else {
            job.holders.insert(sender);
        }
        if job.state == JobState::WaitReplication || job.state == JobState::Queued {
            return false;
        }
        if job.is_leased(self.now) {
            // A worker here has it; the sender did not know.
            let id = job.id;
            self.tell(sender, id, Notice::Working, out);
            return false;
        }
        // It only changes its queue: nothing to announce.
        job.flags.remove(JobFlags::ANNOUNCED);
        if job.flags.contains(JobFlags::PARKED) {
            self.is_queued_elsewhere(index);
            self.jobs[index].flags.remove(JobFlags::PARKED);
        }
        if !self.queue(index, Cause::Moved, out) {
            return false;
        }
        let (name, created) = (self.jobs[index].queue, self.jobs[index].ctime.millis());
        let now = self.now;
        let traffic = self.queues.open(name, now).traffic_mut(now);
        traffic.add_provider(sender, now);
        traffic.count_import(now);
        if let Some(took) = traffic.demand.job_came(created, now) {
            self.meeting_points.note_fetch(took);
        }
        self.meeting_points.totals.came += 1;
        true
    }

    /// Tells the other holders that this node is one now, so that acknowledgements and warnings reach it too. RC1 understands
    /// WILLQUEUE as that; and only RC1 has not noted it when it sent the job.
    fn announce_holder(&mut self, index: JobIndex, sender: NodeIndex, out: &mut Effects) {
        let job: &Job = &self.jobs[index];
        let (id, mut others) = (job.id, job.holders.without(NodeSet::only(NodeIndex::MYSELF)));
        if job.is_at_most_once() {
            // There are no others.
            return;
        }
        let extended = self.nodes.extended();
        self.tell_all(others.without(extended), id, Notice::WillQueue, out);
        others.remove(sender);
        let me: Vec<NodeId> = vec![self.nodes.me()];
        let told = others.intersection(extended);
        if !told.is_empty() {
            self.send_all(told, &Message::Holders { job: id, nodes: me.into() }, out);
        }
    }
}
