//! Jobs find their workers: each queue has a meeting point, where nodes with jobs and no workers find those with workers
//! and no jobs. The job then goes directly (docs/protocol/jobs.md).
//!
//! The meeting point is the first node in an order that all nodes compute alike, of those that can be reached: nobody is
//! elected, and while the network is cut each side has its own. What it knows is told again when another node takes its
//! place, and now and then in any case. Nodes of Disque 1.0-rc1 do not take part; they are asked as they ask (`federation.rs`).

use super::Engine;
use super::blocking::WaiterKey;
use super::demand::{Owed, Say, Stand};
use super::effect::{Effects, Outgoing};
use super::job::{JobFlags, JobIndex, QueueId};
use super::permits::Limiter;
use super::placement::PlaceName;
use super::queue::Queue;
use super::request::PauseState;
use crate::bus::{Features, Matching, Message};
use crate::types::{Millis, NodeId, NodeIndex, NodeSet, UnixMillis};

/// How many queues are looked at in one call after the reachable nodes have changed.
const QUEUE_SLOTS: usize = 256;

/// How long jobs are not offered by their copies after one was not confirmed at once.
const SHYNESS: Millis = Millis(10_000);

/// How long a client may wait that asked for an answer at once, if none comes from other nodes.
pub(super) const POLL: Millis = Millis(250);

/// What the nodes of a cluster say to each other about queues, as far as this node must remember it between two steps.
#[derive(Debug, Default)]
pub(super) struct MeetingPoints {
    /// The other nodes that can take part, and whether this node can.
    able: (NodeSet, bool),
    /// Of which nodes that was found out.
    seen: (NodeSet, bool),
    /// The members that know no meeting points.
    pub(super) old: NodeSet,
    /// Until when jobs are not offered by their copies.
    shy_until: UnixMillis,
    /// How long jobs take to come from other nodes, of late.
    fetch_time: Millis,
    /// What this node says to itself.
    own: Vec<(QueueId, Matching)>,
    /// Jobs that came from other nodes and went there, and messages that were sent for it.
    pub(super) totals: Moves,
    /// Where among the queues it is looked for those whose meeting point is another one now.
    moved: Option<usize>,
    /// Who could take part before, the latest last.
    former_sides: Vec<Side>,
}

/// The other nodes that could be reached until some time.
#[derive(Clone, Copy, Debug)]
pub(super) struct Side {
    pub(super) nodes: NodeSet,
    pub(super) until: UnixMillis,
}

/// Totals since the start.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Moves {
    pub(super) came: u64,
    pub(super) went: u64,
    pub(super) messages: u64,
}

impl MeetingPoints {
    /// There are no queues any more.
    pub(super) fn forget_queues(&mut self) {
        self.own.clear();
        self.moved = None;
    }

    /// All nodes that can take part, this one included.
    pub(super) fn side(&self) -> NodeSet {
        self.able.0.union(NodeSet::only(NodeIndex::MYSELF))
    }

    /// Who could be reached lately, before the nodes that can be reached now.
    pub(super) fn former_sides(&self) -> &[Side] {
        &self.former_sides
    }

    pub(super) fn has_work(&self) -> bool {
        self.moved.is_some()
    }

    /// A job that was asked for came after this time.
    pub(super) fn note_fetch(&mut self, took: Millis) {
        self.fetch_time = Millis((3 * self.fetch_time.0 + took.0) / 4);
    }

    /// Whether this node has said something to itself.
    pub(super) fn has_own_words(&self) -> bool {
        !self.own.is_empty()
    }
}

impl Engine {
    /// Looks whether a queue has jobs for others, or needs some, and says so.
    pub(super) fn balance(&mut self, name: QueueId, out: &mut Effects) {
        if self.nodes.is_alone() || self.nodes.is_leaving() {
            return;
        }
        let now = self.now;
        let Some(queue) = self.queues.queue_mut(name) else { return };
        if queue.traffic.as_ref().is_some_and(|traffic| traffic.has_askers()) {
            self.tell_askers(name, out);
        }
        let Some(queue) = self.queues.queue_mut(name) else { return };
        let waiting = queue.line.waiting_for_long().saturating_sub(queue.open_votes());
        let mut stand = Stand { jobs: queue.may_go() as u32, waiting };
        if queue.policy.pause.output {
            stand = Stand { jobs: 0, waiting: 0 };
        }
        let demand = &mut queue.traffic_mut(now).demand;
        demand.fetch_time = self.meeting_points.fetch_time;
        if let Some(Owed { from, node, jobs, is_poll }) = demand.next_owed(stand) {
            // It comes back here, for the next one or the rest.
            return self.called_for_jobs(from, name, node, jobs, is_poll, out);
        }
        let rank = if demand.is_repeat_due(now) { demand.repeat() } else { 0 };
        let look = loop {
            let demand =
                &mut self.queues.queue_mut(name).expect("it was found above").traffic_mut(now).demand;
            let (say, look) = demand.look(stand, now);
            let Some(say) = say else { break look };
            self.tell_meeting_point(name, say, rank, out);
        };
        if let Some(at) = look {
            self.look_by(name, at);
        }
    }

    /// Says something to the meeting point of a queue; if it was said before in vain, to one of the next nodes as well.
    fn tell_meeting_point(&mut self, name: QueueId, say: Say, rank: usize, out: &mut Effects) {
        let word = match say {
            Say::Seek { jobs, in_all } => Matching::Seek { jobs, in_all },
            Say::Withdraw(jobs) => Matching::Withdraw { jobs },
            Say::Offer(jobs) => Matching::Offer { jobs },
        };
        let home = self.meeting_point(name);
        for place in home.into_iter().chain(self.further_place(name, rank)) {
            self.say_about(place, name, word, out);
        }
        let now = self.now;
        if let Some(queue) = self.queues.queue_mut(name) {
            queue.traffic_mut(now).demand.told = home;
        }
    }

    /// The nodes that can be meeting points.
    fn possible_places(&self) -> NodeSet {
        let (others, myself) = self.meeting_points.able;
        if myself { self.meeting_points.side() } else { others }
    }

    /// The home of a queue's name. A leaving node that reaches nobody knows none.
    pub(super) fn meeting_point(&self, name: QueueId) -> Option<NodeId> {
        let name = PlaceName::of_queue(self.queues.name(name));
        self.home_of(name, self.possible_places()).map(|node| self.nodes.id(node))
    }

    /// The node that hears a word too when it is repeated for the nth time: all others in turn, in the order of the name.
    fn further_place(&self, name: QueueId, nth: usize) -> Option<NodeId> {
        let nodes = Some(self.possible_places()).filter(|nodes| nth > 0 && nodes.len() > 1)?;
        let order = self.homes_of(PlaceName::of_queue(self.queues.name(name)), nodes);
        Some(self.nodes.id(order[1 + (nth - 1) % (order.len() - 1)]))
    }

    /// Says something about a queue to a node, which may be this one. False if it cannot be reached.
    pub(super) fn say_about(&mut self, to: NodeId, name: QueueId, word: Matching, out: &mut Effects) -> bool {
        if to == self.nodes.me() {
            self.meeting_points.own.push((name, word));
            return true;
        }
        let Some(node) = self.nodes.find_member(&to) else { return false };
        let queue = self.queues.name(name).to_vec().into();
        self.meeting_points.totals.messages += 1;
        self.send(node, Outgoing::Other(Box::new(Message::Match { queue, word })), out)
    }

    /// MATCH: another node says something about a queue.
    pub(super) fn match_message(
        &mut self,
        sender: NodeIndex,
        queue: &[u8],
        word: Matching,
        out: &mut Effects,
    ) {
        let name = self.queues.intern(queue);
        self.queues.open(name, self.now);
        self.hear(self.nodes.id(sender), name, word, out);
    }

    /// Takes in what this node has said to itself. False if that was nothing.
    pub(super) fn hear_myself(&mut self, out: &mut Effects) -> bool {
        if self.meeting_points.own.is_empty() {
            return false;
        }
        let me = self.nodes.me();
        for (name, word) in std::mem::take(&mut self.meeting_points.own) {
            self.hear(me, name, word, out);
        }
        true
    }

    fn hear(&mut self, from: NodeId, name: QueueId, word: Matching, out: &mut Effects) {
        let now = self.now;
        let Some(queue) = self.queues.queue_mut(name) else { return };
        queue.last_access = now;
        if let Matching::AskPermits { .. } | Matching::Permits { .. } = word {
            return self.hear_of_permits(from, name, word, out);
        }
        let desk = &mut queue.traffic_mut(now).demand.desk;
        match word {
            Matching::Seek { jobs, in_all } => desk.seek(from, jobs, in_all, now),
            Matching::Withdraw { jobs } => desk.withdraw(from, jobs, now),
            Matching::Offer { jobs } => desk.offer(from, jobs, now),
            Matching::Poll => return self.call_for_poll(from, name, out),
            Matching::Call { node, jobs, is_poll } => {
                return self.called_for_jobs(from, name, node, jobs, is_poll, out);
            }
            Matching::Missing { node, jobs, is_poll } => {
                desk.offer(from, 0, now);
                if is_poll {
                    return self.call_for_poll(node, name, out);
                }
                desk.seek(node, jobs, false, now);
            }
            Matching::InUse => return self.subscription_is_in_use(name),
            Matching::Nothing => return self.nothing_for_poll(name, out),
            Matching::AskPermits { .. } | Matching::Permits { .. } => unreachable!("they were heard above"),
        }
        self.bring_together(name, out);
    }

    /// Calls for the jobs that workers elsewhere wait for.
    fn bring_together(&mut self, name: QueueId, out: &mut Effects) {
        let now = self.now;
        while let Some(queue) = self.queues.queue_mut(name)
            && let Some(pair) = queue.traffic_mut(now).demand.desk.next_pair(now)
        {
            let call = Matching::Call { node: pair.seeker, jobs: pair.jobs, is_poll: false };
            if !self.say_about(pair.holder, name, call, out) {
                let queue = self.queues.queue_mut(name).expect("it was there a moment ago");
                let desk = &mut queue.traffic_mut(now).demand.desk;
                // It says again what it has when it can be reached.
                desk.offer(pair.holder, 0, now);
                desk.seek(pair.seeker, pair.jobs, false, now);
            }
        }
    }

    /// A client at a node wants a job now or none.
    fn call_for_poll(&mut self, node: NodeId, name: QueueId, out: &mut Effects) {
        let now = self.now;
        while let Some(queue) = self.queues.queue_mut(name)
            && let Some(holder) = queue.traffic_mut(now).demand.desk.take_for_poll(node, now)
        {
            if self.say_about(holder, name, Matching::Call { node, jobs: 1, is_poll: true }, out) {
                return;
            }
            let queue = self.queues.queue_mut(name).expect("it was there a moment ago");
            queue.traffic_mut(now).demand.desk.offer(holder, 0, now);
        }
        self.say_about(node, name, Matching::Nothing, out);
    }

    /// The meeting point calls for jobs that this node has offered.
    fn called_for_jobs(
        &mut self,
        from: NodeId,
        name: QueueId,
        node: NodeId,
        jobs: u32,
        is_poll: bool,
        out: &mut Effects,
    ) {
        let now = self.now;
        let Some(queue) = self.queues.queue_mut(name) else { return };
        let len = queue.may_go() as u32;
        if len == 0 && queue.traffic_mut(now).demand.owe(Owed { from, node, jobs, is_poll }) {
            return;
        }
        // One that is just back may not have said yet that it understands all that comes with a job.
        let able = self.meeting_points.able.0;
        let receiver = self.nodes.find_member(&node).filter(|node| able.contains(*node));
        let mut going = 0;
        if let Some(receiver) = receiver {
            let queue = self.queues.queue_mut(name).expect("it was found above");
            going = queue.traffic_mut(now).demand.called(jobs, len, is_poll, now);
            if going > 0 {
                self.give_away(name, receiver, going as usize, out);
            }
        }
        if going < jobs && node != self.nodes.me() {
            self.say_about(from, name, Matching::Missing { node, jobs: jobs - going, is_poll }, out);
        }
        self.ready.push(name);
    }

    /// A new job waits for its copies. If nobody here waits for it, one of them goes to the meeting point of its queue,
    /// which then knows about the job without a further message.
    pub(super) fn offer_by_copy(&mut self, index: JobIndex) {
        let (now, job) = (self.now, &self.jobs[index]);
        if !self.can_poll()
            || self.meeting_points.shy_until > now
            || job.is_at_most_once()
            || !job.delay.is_zero()
            || !job.holders.contains(NodeIndex::MYSELF)
        {
            return;
        }
        let name = job.queue;
        let place = self.meeting_point(name);
        let queue = self.queues.open(name, now);
        let waiting = queue.len() as u32;
        if place != Some(self.nodes.me())
            && queue.line.is_empty()
            && queue.policy.pause == PauseState::NONE
            && queue.traffic_mut(now).demand.promise(waiting, now)
        {
            queue.traffic_mut(now).demand.told = place;
            self.jobs[index].flags.insert(JobFlags::OFFERED);
        }
    }

    /// The node that learns by its copy that the job waits for a worker.
    pub(super) fn told_by_copy(&self, index: JobIndex) -> NodeSet {
        let job = &self.jobs[index];
        if !job.flags.contains(JobFlags::OFFERED) {
            return NodeSet::EMPTY;
        }
        let place = self.meeting_point(job.queue).and_then(|id| self.nodes.find_member(&id));
        place.map_or(NodeSet::EMPTY, NodeSet::only)
    }

    /// The job has its copies, or will never have them.
    pub(super) fn settle_offer(&mut self, index: JobIndex) {
        let job = &mut self.jobs[index];
        if job.flags.contains(JobFlags::OFFERED) {
            job.flags.remove(JobFlags::OFFERED);
            let name = job.queue;
            let now = self.now;
            self.queues.open(name, now).traffic_mut(now).demand.settle_promise();
            self.ready.push(name);
        }
    }

    /// Not all copies of a job are confirmed yet. The meeting point may be short of memory, and must not hold up all jobs of
    /// its queues.
    pub(super) fn note_silence(&mut self, index: JobIndex) {
        if self.jobs[index].flags.contains(JobFlags::OFFERED) {
            self.meeting_points.shy_until = self.now + SHYNESS;
        }
    }

    /// Whether a job comes with the word that nobody waits for it at the sender. To old nodes the flag means nothing.
    pub(super) fn can_offer(&self, sender: NodeIndex, flags: u8) -> bool {
        self.meeting_points.able.0.contains(sender) && JobFlags::from_wire(flags).contains(JobFlags::OFFERED)
    }

    /// A copy has come that says that nobody waits for the job where it was added.
    pub(super) fn copy_is_offer(&mut self, sender: NodeIndex, index: JobIndex, out: &mut Effects) {
        let (me, job) = (self.nodes.me(), &mut self.jobs[index]);
        job.flags.remove(JobFlags::OFFERED);
        let name = job.queue;
        if self.meeting_point(name) == Some(me) {
            let (now, sender) = (self.now, self.nodes.id(sender));
            self.queues.open(name, now).traffic_mut(now).demand.desk.offer_more(sender, now);
            self.bring_together(name, out);
        }
    }

    /// Whether there are other nodes that can be asked for a job.
    pub(super) fn can_poll(&self) -> bool {
        !self.meeting_points.able.0.is_empty() && !self.nodes.is_leaving()
    }

    /// Asks for a job on behalf of a client that wants an answer at once: the queues one after the other, as in the
    /// request, so that no job travels in vain.
    pub(super) fn poll_next(&mut self, key: WaiterKey, out: &mut Effects) {
        while let Some(name) = self.waiters.next_poll(key) {
            let now = self.now;
            let Some(place) = self.meeting_point(name) else { continue };
            let queue = self.queues.queue_mut(name).expect("a queue with waiting clients stays");
            if queue.open_votes() > 0 {
                // A job of this node may be the client's in a moment.
                return;
            }
            let polls = &mut queue.traffic_mut(now).demand.polls;
            while polls.front().is_some_and(|key| !self.waiters.is_live(*key)) {
                polls.pop_front();
            }
            polls.push_back(key);
            if self.say_about(place, name, Matching::Poll, out) {
                return;
            }
        }
        self.answer_poll(key, out);
    }

    /// Nobody has a job for the client that asked first.
    fn nothing_for_poll(&mut self, name: QueueId, out: &mut Effects) {
        let now = self.now;
        while let Some(queue) = self.queues.queue_mut(name)
            && let Some(key) = queue.traffic_mut(now).demand.polls.pop_front()
        {
            if self.waiters.is_live(key) {
                return self.poll_next(key, out);
            }
        }
    }

    /// Something has happened to nodes. Notes which can take part; if they are others than before, queues may have another
    /// meeting point.
    pub(super) fn note_able_nodes(&mut self) {
        let others = self.nodes.acquainted().intersection(self.nodes.reachable());
        self.meeting_points.old = self.nodes.those_known_without(Features::MATCHES);
        // What a node can do changes with its link only.
        let seen = (others.intersection(self.nodes.extended()), !self.nodes.is_leaving());
        if seen != self.meeting_points.seen {
            self.meeting_points.seen = seen;
            self.note_former_side();
            self.meeting_points.able =
                (seen.0.intersection(self.nodes.those_with(Features::MATCHES)), seen.1);
            self.meeting_points.moved = (!self.nodes.is_alone()).then_some(0);
            self.work_by(self.now);
        }
        // A forgotten node has no share of any limit, and its row will be freed.
        for side in &mut self.meeting_points.former_sides {
            side.nodes = side.nodes.intersection(self.nodes.members());
        }
    }

    fn note_former_side(&mut self) {
        let (now, kept) = (self.now, self.settings.node_timeout);
        let former = Side { nodes: self.meeting_points.able.0, until: now };
        let sides = &mut self.meeting_points.former_sides;
        sides.retain(|side| now.since(side.until) < kept);
        sides.push(former);
    }

    /// Whether this node was the home of a queue when these others could be reached.
    pub(super) fn is_home_among(&self, name: QueueId, others: NodeSet) -> bool {
        let name = PlaceName::of_queue(self.queues.name(name));
        self.home_of(name, others.union(NodeSet::only(NodeIndex::MYSELF))) == Some(NodeIndex::MYSELF)
    }

    /// These members may have taken this node for a stranger, and ignored its words. If one of them is the meeting point of the
    /// queue in a slot, the queue does not wait for its next repetition.
    pub(super) fn remind_meeting_point(&mut self, slot: usize, nodes: NodeSet, out: &mut Effects) {
        let Some((name, _)) = self.queues.slot(slot) else { return };
        let Some(traffic) = self.queues.queue_mut(name).and_then(|queue| queue.traffic.as_mut()) else {
            return;
        };
        let told = traffic.demand.told.and_then(|id| self.nodes.find_member(&id));
        if told.is_some_and(|node| nodes.contains(node)) && traffic.demand.repeats_late(self.now) {
            traffic.demand.begin_anew();
            self.balance(name, out);
        }
    }

    /// Tells the new meeting points of queues what the old ones knew.
    pub(super) fn move_meeting_points(&mut self, out: &mut Effects) {
        let Some(from) = self.meeting_points.moved else { return };
        let end = (from + QUEUE_SLOTS).min(self.queues.slots());
        for slot in from..end {
            let Some((name, queue)) = self.queues.slot(slot) else { continue };
            if queue.limiter().is_some() {
                self.queues
                    .queue_mut(name)
                    .and_then(Queue::limiter_mut)
                    .into_iter()
                    .for_each(Limiter::doubt_home);
                self.ready.push(name);
            }
            let queue = self.queues.queue(name).expect("it was found above");
            let known = queue.traffic.as_ref().is_some_and(|traffic| traffic.demand.is_known());
            if !known && queue.is_empty() && queue.line.is_empty() {
                continue;
            }
            let told = queue.traffic.as_ref().and_then(|traffic| traffic.demand.told);
            if told.is_none() || told != self.meeting_point(name) {
                let now = self.now;
                let queue = self.queues.queue_mut(name).expect("it was found above");
                queue.traffic_mut(now).demand.begin_anew();
            }
            // Also if the meeting point is the same: a node that was alone meanwhile has stopped repeating its words.
            self.balance(name, out);
        }
        self.meeting_points.moved = (end < self.queues.slots()).then_some(end);
    }
}
