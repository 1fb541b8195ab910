//! Copies on other nodes: REPLJOB and GOTJOB until there are as many as were asked for, further nodes when some stay
//! silent, and giving up (docs/protocol/jobs.md, "Adding a job with copies").
//!
//! While a client waits for the copies of its job, the job is in state `WaitReplication`, and its requeue time is
//! when more is done about it: there is one clock per job.

use rand::Rng as _;

use super::Engine;
use super::effect::{Effects, Outgoing};
use super::job::{JobFlags, JobIndex};
use super::life::{Due, Then};
use super::pending::Waiting;
use super::persist::{Change, Hold};
use super::reply::Refusal;
use super::request::{JobState, Replication};
use crate::bus::{Features, Notice};
use crate::types::{JobId, Millis, NodeId, NodeIndex, NodeSet, Span32, UnixMillis};

/// RC1 checks timeouts on a tick of this length, so its clients got away with shorter ones.
const SHORTEST_TIMEOUT: Millis = Millis(100);

/// How long after the last try more nodes are asked, or the silent ones again.
const NEXT_TRY: Millis = Millis(50);
/// Longest time between two tries when there are no more nodes to ask. What a node that is up has not confirmed by
/// then it has refused, and its reason takes time to pass.
const SLOWEST_TRY: Millis = Millis(800);

/// What a node must be able to do to be asked for a copy on its disk.
pub(super) const DISKS: Features = Features::BATCH.and(Features::DISK);

/// How long a node that keeps no copies tries to place a job whose producer does not wait.
const PLACING: Millis = Millis(1000);

/// A job that lives no longer than this is not copied again.
const WORTH_COPYING: Millis = Millis(1000);

/// How long a job of ADDJOB without REPLICATE waits for a node that does not answer. Then fewer copies are enough.
const SETTLING: Millis = Millis(1000);

/// What a node that is asked to keep a copy is to tell.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Confirm {
    /// Nothing.
    No,
    /// That it keeps it.
    Kept,
    /// That it has it on its disk.
    OnDisk,
}

/// Who gets a copy when not everybody confirms.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Resend {
    /// Only those who are new, and, when somebody is new, all who should know it.
    No,
    /// Also those who have not confirmed.
    Unconfirmed,
    /// As before, but nobody is new who speaks only RC1's dialect.
    ToExtended,
}

impl Engine {
    /// The client waits until the job, which is new in the table, has its copies: `fewest` if there are no nodes for more.
    pub(super) fn wait_for_copies(
        &mut self,
        index: JobIndex,
        then: Then,
        timeout: Millis,
        replication: Replication,
        fewest: u16,
        out: &mut Effects,
    ) {
        let waiting = self.waiting(then, timeout, fewest);
        if replication == Replication::OnDisk {
            self.jobs[index].flags.insert(JobFlags::ON_DISK);
        }
        self.begin_copying(index, waiting, out);
    }

    /// What is known of a job that waits so long for its copies.
    pub(super) fn waiting(&self, then: Then, timeout: Millis, fewest: u16) -> Waiting {
        // A reachable holder gives up the source for its successor, so the successor must not do without that copy.
        let settles_at = if matches!(then, Then::End(..)) { UnixMillis::NEVER } else { self.now + SETTLING };
        Waiting { then, deadline: self.replication_deadline(timeout), fewest: u32::from(fewest), settles_at }
    }

    /// When a producer with this timeout gets NOREPL; never for 0.
    pub(super) fn replication_deadline(&self, timeout: Millis) -> UnixMillis {
        if timeout == Millis(0) { UnixMillis::NEVER } else { self.now + timeout.max(SHORTEST_TIMEOUT) }
    }

    /// Finds other nodes for a job that was added without waiting to a node that keeps no copies. The job stays here
    /// until they have confirmed, and for good if nobody takes it: its producer has the ID already.
    pub(super) fn place_elsewhere(&mut self, index: JobIndex, out: &mut Effects) {
        let (deadline, fewest) = (self.now + PLACING, u32::from(self.jobs[index].replicate));
        let waiting = Waiting { then: Then::Nothing, deadline, fewest, settles_at: deadline };
        self.begin_copying(index, waiting, out);
    }

    pub(super) fn begin_copying(&mut self, index: JobIndex, waiting: Waiting, out: &mut Effects) {
        self.await_copies(index);
        self.pending.insert(index, waiting);
        if self.lacks_place(index) {
            return self.wait_for_place(index, waiting);
        }
        let job = &self.jobs[index];
        let wanted = u32::from(job.replicate).saturating_sub(job.holders.len());
        // The holders of the job from which this one follows are the first to be asked.
        let resend = if job.is_shared() { Resend::Unconfirmed } else { Resend::No };
        if resend == Resend::No && !self.needs_able_holders(index) {
            self.offer_by_copy(index);
        }
        self.send_copies(index, wanted, resend, out);
        if self.has_copies(index) {
            self.replicated(index, out);
        } else {
            self.plan_next_try(index, waiting);
        }
    }

    /// The job waits for copies no longer: who is to hear of it.
    pub(super) fn end_waiting(&mut self, index: JobIndex) -> Then {
        self.settle_offer(index);
        self.pending.remove(index)
    }

    /// Whether a job that waits for copies has as many as its producer asked for, or all that can be made now, if that
    /// is enough for the producer.
    pub(super) fn has_copies(&self, index: JobIndex) -> bool {
        let job = &self.jobs[index];
        let copies = job.confirmed.len();
        if copies >= u32::from(job.replicate) {
            return true;
        }
        let silent = self.candidates(self.replication_of(index)).without(job.confirmed);
        // In the usual way others are about to confirm, and the producer's wishes need not be looked up.
        if !silent.is_empty() && job.flags.tries() <= 1 {
            return false;
        }
        let waiting = self.pending.of(index);
        // A node that keeps no copy of a successor cannot make up for it later, so it waits for nodes that restart.
        let is_last_chance = waiting.settles_at.is_never() && !job.holders.contains(NodeIndex::MYSELF);
        let silent = if is_last_chance { self.nodes.reachable().without(job.confirmed) } else { silent };
        copies >= waiting.fewest && (silent.is_empty() || waiting.settles_at <= self.now)
    }

    /// A node can be talked to again: jobs that wait for copies may get them there.
    pub(super) fn hurry_copies(&mut self) {
        for index in self.pending.jobs() {
            let job = &mut self.jobs[index];
            job.flags.set_tries(1);
            self.set_due(index, Due::Attempt(self.now));
        }
    }

    /// Copies for a job whose producer does not wait.
    pub(super) fn copy_in_background(&mut self, index: JobIndex, out: &mut Effects) {
        let wanted = u32::from(self.jobs[index].replicate).saturating_sub(self.jobs[index].holders.len());
        self.send_copies(index, wanted, Resend::No, out);
        self.verify_copies_later(index);
    }

    /// Copies that are missing, of a job that exists.
    ///
    /// Acknowledgements of RC1 compare how many holders there are and not who they are. New holders must therefore make
    /// themselves known to those that speak only its dialect, which one that speaks only that itself does not do.
    pub(super) fn copy_to_more(&mut self, index: JobIndex, missing: u32, out: &mut Effects) {
        let all_extended = self.old_holders(index).is_empty();
        self.send_copies(
            index,
            missing,
            if all_extended { Resend::Unconfirmed } else { Resend::ToExtended },
            out,
        );
    }

    /// Other holders that speak only RC1's dialect, as far as is known.
    pub(super) fn old_holders(&self, index: JobIndex) -> NodeSet {
        let extended = self.nodes.extended().union(NodeSet::only(NodeIndex::MYSELF));
        self.jobs[index].holders.without(extended)
    }

    /// Tells holders among these nodes that speak only RC1's dialect that this one is a holder: WILLQUEUE does so.
    pub(super) fn make_myself_known(&mut self, index: JobIndex, to: NodeSet, out: &mut Effects) {
        let (id, at_most_once) = (self.jobs[index].id, self.jobs[index].is_at_most_once());
        if !at_most_once {
            self.tell_all(self.old_holders(index).intersection(to), id, Notice::WillQueue, out);
        }
    }

    /// Asks so many more nodes to keep a copy, as far as there are any, and tells all holders about them. True if
    /// there were any.
    fn send_copies(&mut self, index: JobIndex, wanted: u32, resend: Resend, out: &mut Effects) -> bool {
        let replication = self.replication_of(index);
        let candidates = self.candidates(replication);
        let candidates = match resend {
            Resend::ToExtended => candidates.intersection(self.nodes.extended()),
            Resend::Unconfirmed | Resend::No => candidates,
        };
        let free = candidates.without(self.jobs[index].holders);
        let offered_to = self.told_by_copy(index).intersection(free);
        let chosen = match offered_to.is_empty() || wanted == 0 {
            true if self.needs_able_holders(index) => self.choose_holders(index, free, wanted),
            true if resend != Resend::No => self.choose_like_this_node(free, wanted),
            true => self.choose(free, wanted),
            false => offered_to.union(self.choose(free.without(offered_to), wanted - 1)),
        };
        if !chosen.is_empty() {
            self.mark_changed(index, Change::Holders);
        }
        let job = &mut self.jobs[index];
        job.holders = job.holders.union(chosen);
        let silent = job.holders.without(job.confirmed);
        let receivers = match (chosen.is_empty(), resend) {
            (false, _) => job.holders,
            (true, Resend::Unconfirmed | Resend::ToExtended) => silent,
            (true, Resend::No) => return false,
        };
        // A job that waits for its first copies has nothing to lose yet.
        let late_holder =
            !chosen.is_empty() && resend != Resend::No && job.state != JobState::WaitReplication;
        let (confirmed, delay) = (job.confirmed, self.delay_for_copies(index));
        if late_holder {
            self.hold_replies(Hold::Policy);
        }
        let moves_from_disk = resend != Resend::No && self.nodes.is_leaving() && self.has_file();
        let disks = if moves_from_disk { self.nodes.those_with(DISKS) } else { NodeSet::EMPTY };
        let receivers = receivers.intersection(self.takers_of(index));
        if !receivers.is_empty() {
            let image = self.image_of(index, delay, out);
            for node in receivers.iter() {
                let no_reply = confirmed.contains(node);
                let message = match replication {
                    Replication::OnDisk if !no_reply && candidates.contains(node) => {
                        Outgoing::SyncJob { image, late_holder }
                    }
                    // The copy on the disk of this node goes, and its producer may have been promised one on a disk.
                    Replication::Sync if !no_reply && disks.contains(node) => {
                        Outgoing::SyncJob { image, late_holder }
                    }
                    // It has turned its file off meanwhile: its confirmation would prove nothing.
                    Replication::OnDisk if !no_reply => continue,
                    _ => Outgoing::ReplJob { image, no_reply, late_holder },
                };
                self.send(node, message, out);
            }
        }
        !chosen.is_empty()
    }

    /// How the copies of a job are to be made. Whether its producer waits for them is another question.
    pub(super) fn replication_of(&self, index: JobIndex) -> Replication {
        if self.jobs[index].waits_for_disks() { Replication::OnDisk } else { Replication::Sync }
    }

    /// The other nodes that can be asked for a copy now.
    pub(super) fn candidates(&self, replication: Replication) -> NodeSet {
        let mut reachable = self.nodes.reachable().intersection(self.nodes.acquainted());
        let extended = self.nodes.extended();
        if !extended.contains_all(reachable) {
            // One that is just back has not said yet what it understands: the attributes of a job would not get there.
            let old = self.nodes.those_known_without(Features::BATCH);
            reachable = reachable.intersection(extended.union(old));
        }
        match replication {
            Replication::OnDisk => reachable.intersection(self.nodes.those_with(DISKS)),
            Replication::Sync | Replication::Async => reachable,
        }
    }

    /// So many of the nodes, by chance.
    pub(super) fn choose(&mut self, mut nodes: NodeSet, wanted: u32) -> NodeSet {
        while nodes.len() > wanted {
            let nth = self.chance.next_u64() % u64::from(nodes.len());
            let out = nodes.iter().nth(nth as usize).expect("it is below their number");
            nodes.remove(out);
        }
        nodes
    }

    /// So many of the nodes, for copies of a job that this node has. If it has them on its disk, nodes with a disk come first.
    fn choose_like_this_node(&mut self, nodes: NodeSet, wanted: u32) -> NodeSet {
        if !self.has_file() || nodes.len() <= wanted {
            return self.choose(nodes, wanted);
        }
        let with_disks = self.choose(nodes.intersection(self.nodes.those_with(DISKS)), wanted);
        let others = self.choose(nodes.without(with_disks), wanted - with_disks.len());
        with_disks.union(others)
    }

    /// What the holder of a new copy is told as DELAY: RC1's safety net is delay and retry after reception, so for a
    /// job that was queued already it is nothing, and else what is left.
    pub(super) fn delay_for_copies(&self, index: JobIndex) -> Span32 {
        let job = &self.jobs[index];
        if job.state == JobState::WaitReplication {
            return job.delay;
        }
        if job.state != JobState::Active {
            return Span32::ZERO;
        }
        // Who is not the first to queue it waits for its delay and a retry period.
        let beyond = if job.flags.contains(JobFlags::ANNOUNCED) { job.patience() } else { Millis(0) };
        Span32::new(Millis(job.requeue_at.since(self.now).0.saturating_sub(beyond.0)))
    }

    pub(super) fn plan_next_try(&mut self, index: JobIndex, waiting: Waiting) {
        let candidates = self.candidates(self.replication_of(index));
        let job = &mut self.jobs[index];
        let tries = job.flags.tries();
        job.flags.set_tries(tries + 1);
        let candidates = candidates.without(job.holders);
        let pause =
            if candidates.is_empty() { Millis((NEXT_TRY.0 << tries).min(SLOWEST_TRY.0)) } else { NEXT_TRY };
        let settles_at = Some(waiting.settles_at).filter(|at| *at > self.now);
        let at = (self.now + pause).min(waiting.deadline).min(settles_at.unwrap_or(waiting.deadline));
        self.set_due(index, Due::Attempt(at));
    }

    /// The time of a job whose client waits has come: more nodes, or the end.
    pub(super) fn go_on_copying(&mut self, index: JobIndex, out: &mut Effects) {
        if self.jobs[index].requeue_at > self.now {
            return;
        }
        let waiting = self.pending.of(index);
        if self.lacks_place(index) {
            return self.go_on_waiting_for_place(index, waiting, out);
        }
        if let Then::Batch(batch) = waiting.then {
            self.hurry_batch(batch);
        }
        self.keep_after_all(index, waiting);
        let is_late = waiting.deadline <= self.now;
        let is_enough = waiting.then == Then::Nothing || self.jobs[index].confirmed.len() >= waiting.fewest;
        if is_late && is_enough || self.has_copies(index) {
            return self.replicated(index, out);
        }
        if is_late && let Then::HasKey(key) = waiting.then {
            // Others may have been told of it. Whoever asks again gets it.
            self.key_refused(key, Refusal::NotReplicated, out);
            return self.replicated(index, out);
        }
        if is_late {
            return self.give_up(index, Refusal::NotReplicated, out);
        }
        let missing = u32::from(self.jobs[index].replicate).saturating_sub(self.jobs[index].holders.len());
        self.note_silence(index);
        self.send_copies(index, missing.max(1), Resend::Unconfirmed, out);
        self.plan_next_try(index, waiting);
    }

    /// Only jobs that follow from others, as dead letters do, wait for their copies without a deadline and without a client.
    /// A node that was leaving, or short of memory, when it made such a job keeps no copy. It keeps one after all when that is
    /// over, or if there is no other node: else the job would wait for ever.
    fn keep_after_all(&mut self, index: JobIndex, waiting: Waiting) {
        let job = &self.jobs[index];
        let may_wait_for_ever = waiting.deadline.is_never() && !matches!(waiting.then, Then::Reply(_));
        if !may_wait_for_ever || job.holders.contains(NodeIndex::MYSELF) {
            return;
        }
        if self.nodes.reachable().is_empty() || !self.keeps_no_copies(u16::from(job.replicate)) {
            let job = &mut self.jobs[index];
            job.holders.insert(NodeIndex::MYSELF);
            job.confirmed.insert(NodeIndex::MYSELF);
        }
    }

    /// The job will not come into being: its client is told, and those who may have a copy.
    pub(super) fn give_up(&mut self, index: JobIndex, why: Refusal, out: &mut Effects) {
        let then = self.end_waiting(index);
        self.not_created(then, why, out);
        self.delete_everywhere(index, out);
    }

    /// The client that waits for copies has gone: nobody learns the job's ID.
    pub(super) fn abandon(&mut self, index: JobIndex, out: &mut Effects) {
        self.end_waiting(index);
        self.delete_everywhere(index, out);
    }

    /// GOTJOB: a node keeps a copy.
    pub(super) fn got_job(&mut self, sender: NodeIndex, id: JobId, out: &mut Effects) {
        let Some(index) = self.jobs.find(&id) else { return self.answer_for_the_gone(sender, id, out) };
        let job = &mut self.jobs[index];
        if job.state == JobState::Acked {
            return self.tell_of_ack(sender, index, out);
        }
        job.holders.insert(sender);
        let on_disk = job.waits_for_disks();
        if on_disk && !self.nodes.those_with(DISKS).contains(sender) {
            return;
        }
        let job = &mut self.jobs[index];
        job.confirmed.insert(sender);
        if job.state == JobState::WaitReplication {
            if self.has_copies(index) {
                self.replicated(index, out);
            }
        } else if self.nodes.is_leaving() {
            self.copied_elsewhere(index, out);
        }
    }

    /// There are as many copies as were asked for: the job exists from now on. It may be gone afterwards, if this
    /// node keeps none.
    pub(super) fn replicated(&mut self, index: JobIndex, out: &mut Effects) {
        if self.replication_of(index) == Replication::OnDisk {
            if !self.has_file() {
                return self.give_up(index, Refusal::NoFile, out);
            }
            self.hold_replies(Hold::Disk);
        }
        let then = self.end_waiting(index);
        if let Then::Batch(batch) = then {
            return self.part_has_copies(batch, index, out);
        }
        let id = self.jobs[index].id;
        self.set_free(index, out);
        self.created(then, id, out);
    }

    /// The job can be delivered: here, or, if this node keeps no copy, elsewhere.
    #[inline]
    pub(super) fn set_free(&mut self, index: JobIndex, out: &mut Effects) {
        let keeps = self.jobs[index].holders.contains(NodeIndex::MYSELF);
        if !keeps && self.set_free_elsewhere(index, self.jobs[index].delay, out) {
            self.drop_record(index);
        } else {
            // If nobody can be told to queue it, it is better here than nowhere.
            self.come_into_being(index, out);
        }
    }

    /// Lets one of those who confirmed queue a job of which this node keeps no copy, after a delay. False if none of them
    /// can be told.
    pub(super) fn set_free_elsewhere(&mut self, index: JobIndex, delay: Span32, out: &mut Effects) -> bool {
        let linked = self.jobs[index].confirmed.intersection(self.candidates(Replication::Sync));
        let extended = linked.intersection(self.nodes.extended());
        let from = if extended.is_empty() { linked } else { extended };
        let Some(node) = self.choose(from, 1).iter().next() else { return false };
        let job = &self.jobs[index];
        let id = job.id;
        // The word about a queued job waits for the disk, and a receiver that leaves meanwhile drops its copy.
        if job.is_at_most_once() && (extended.is_empty() || job.state == JobState::Queued) {
            // RC1 refuses to queue a copy of an at-most-once job, but queues one that it imports, and that at once.
            if !delay.is_zero() {
                return false;
            }
            let mark = out.images_mark();
            self.image_of(index, Span32::ZERO, out);
            let images = out.images_since(mark);
            self.send(node, Outgoing::YourJobs { images }, out);
        } else {
            self.tell(node, id, Notice::Enqueue { delay }, out);
        }
        true
    }

    /// A node that was taken for a holder is none. This one, which has the job in its queue or with a worker, makes up
    /// for the copy. An at-most-once job has none.
    pub(super) fn is_no_holder(&mut self, node: NodeIndex, index: JobIndex, out: &mut Effects) {
        let job = &mut self.jobs[index];
        if job.state == JobState::WaitReplication {
            // A node that leaves has taken its confirmation back. The next try asks for another copy.
            job.confirmed.remove(node);
        }

        if !matches!(job.state, JobState::Active | JobState::Queued) {
            return;
        }
        // Its copy may be on the way: whoever has the job with a worker must go on telling it.
        if !job.confirmed.contains(node) {
            return;
        }
        job.confirmed.remove(node);
        let missing = u32::from(job.replicate).saturating_sub(job.confirmed.len());
        if missing > 0 && !job.is_at_most_once() && job.expires_at.since(self.now) > WORTH_COPYING {
            self.copy_to_more(index, missing, out);
        }
    }

    /// The rows of these nodes; those for whom there is none are left out.
    pub(super) fn rows_of(&mut self, nodes: &[NodeId]) -> NodeSet {
        let mut rows = NodeSet::EMPTY;
        for id in nodes {
            if let Some(node) = self.holder_row(*id) {
                rows.insert(node);
            }
        }
        rows
    }

    /// A job that is known here may be held by these nodes too.
    pub(super) fn learn_holders(&mut self, index: JobIndex, nodes: &[NodeId], out: &mut Effects) {
        let rows = self.rows_of(nodes);
        let job = &mut self.jobs[index];
        let news = rows.without(job.holders);
        if news.is_empty() {
            return;
        }
        let was_dummy = job.is_dummy();
        job.holders = job.holders.union(rows);
        self.mark_changed(index, Change::Holders);
        let job = &mut self.jobs[index];
        match job.state {
            JobState::WaitReplication => {}
            // They have not confirmed the acknowledgement.
            JobState::Acked => {
                if was_dummy {
                    job.holders.insert(NodeIndex::MYSELF);
                }
                self.ask_for_ack(index, news, out);
            }
            JobState::Active | JobState::Queued => job.confirmed = job.confirmed.union(news),
        }
    }
}
