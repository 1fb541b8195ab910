//! WAITJOB: clients that wait for the end of jobs.
//!
//! A node that holds the job or its outcome replies as soon as the job ends. Any other node polls all members, and a
//! holder that was polled notifies it of the end. Polls are repeated, quickly at first and then every second, because
//! messages and holders can be lost. The slow polls of all clients share their messages (`waitjob/batch.rs`), and a wait
//! for thousands of jobs polls less often. A job that no node knows is reported as unknown.
//!
//! A holder keeps a *subscription* for the nodes that have polled it.

mod batch;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use crate::bus::Message;
use crate::engine::api::reply::JobEnd;
use crate::engine::api::request::{WaitJob, WaitRestriction};
use crate::engine::api::{ClientId, Effects, Refusal, Reply};
use crate::engine::local::Local;
use crate::engine::replication::ends::outcome;
use crate::engine::runtime::WaitsFor;
use crate::engine::store::{Charge, Cost, Reservation, Store};
use crate::types::extras::{ENDED, ENDED_IN, RETAINED};
use crate::types::{ExpBackoff, Extras, JobId, Millis, NodeIndex, NodeSet, UnixMillis};
use batch::PollBatch;

/// The delay between two polls for jobs that this node does not hold.
const POLL_BACKOFF: ExpBackoff = ExpBackoff::new(Millis(50), Millis(1000));
/// A client's first polls are sent at once, because they follow each other sooner than a batch is sent.
const UNBATCHED_POLLS: u8 = 5;
/// After this many unanswered polls, which take 0.75 seconds, the job counts as unknown.
const MAX_UNANSWERED: u8 = 4;
/// How many jobs one step polls for.
const JOBS_PER_STEP: usize = 1024;
/// The delay before polling again for a client's jobs that other nodes are known to hold: this much per job, up to a
/// maximum.
const POLL_DELAY_PER_JOB: Millis = Millis(1);
const MAX_POLL_DELAY: Millis = Millis(10_000);
/// How long a holder remembers which nodes have polled for a job.
const SUBSCRIPTION_TTL: Millis = Millis(15_000);
/// What a job that a client waits for counts against the memory limit.
const JOB_BYTES: usize = 2 * (size_of::<(JobId, JobEnd)>() + size_of::<(JobId, ClientId)>());
/// What a job takes in the reply beside its outcome.
const ROW_BYTES: usize = size_of::<(JobId, JobEnd)>();

/// What the other nodes have answered about an unfinished job.
#[derive(Clone, Copy, Debug, Default)]
struct Answers {
    /// How many polls in a row no holder has answered.
    unanswered: u8,
    /// A holder has answered the last poll.
    is_held: bool,
    /// The client may not see the job. No node is polled, and the job is reported as unknown after the same delay as
    /// one that does not exist.
    is_hidden: bool,
}

/// A client that waits.
#[derive(Debug)]
struct Wait {
    /// The jobs in the order of the reply.
    ids: Vec<JobId>,
    /// The jobs that have not ended.
    open: BTreeMap<JobId, Answers>,
    /// The jobs whose outcomes are in [`Results`], and the size of those.
    ended: BTreeSet<JobId>,
    ended_bytes: usize,
    /// The jobs for which the client's permission can only be checked by the queue in their outcome.
    unchecked: BTreeSet<JobId>,
    /// Whether the end of any one job completes the wait.
    any: bool,
    with_successor: bool,
    poll_at: UnixMillis,
    polls: u8,
    /// The last job that an unfinished poll has reached.
    polled_to: Option<JobId>,
    /// When the current poll began, and from when on a poll asks about the jobs that other nodes are known to hold.
    polled_at: UnixMillis,

    asks_holders_at: UnixMillis,
    /// When the poll before the current one began.
    last_polled_at: UnixMillis,
    /// How many jobs the current poll has asked about.
    asked: u64,
    reservation: Reservation,
}

impl Wait {
    /// Whether the wait is complete. It also is when its reply has become too large.
    fn is_over(&self, out: &Effects) -> bool {
        self.open.is_empty() || (self.any && !self.ended.is_empty()) || self.ended_bytes > out.reply_limit()
    }

    /// Moves a job from `open` to `ended` and copies its outcome into `results`. Does nothing if it has not ended.
    fn note_end(&mut self, store: &mut Store, results: &mut Results, id: JobId) {
        let Some(outcome) = outcome_of(store, id) else { return };
        self.open.remove(&id);
        if self.ended.insert(id) {
            self.ended_bytes += outcome.bytes().len();
            results.entry(id).or_default().clients += 1;
        }
        let entry = results.get_mut(&id).expect("every ended job has an entry");
        store.memory.shrink(&mut entry.reservation, entry.outcome.bytes().len());
        store.memory.extend(&mut entry.reservation, outcome.bytes().len());
        entry.outcome = outcome;
    }
}

/// An outcome that waiting clients have not received yet. It is copied, because the store may drop it meanwhile.
#[derive(Debug, Default)]
struct PendingOutcome {
    outcome: Extras<'static>,
    clients: usize,
    reservation: Reservation,
}

type Results = BTreeMap<JobId, PendingOutcome>;

/// All clients that wait for the end of jobs.
#[derive(Debug, Default)]
pub(crate) struct EndWaits {
    by_client: BTreeMap<ClientId, Wait>,
    results: Results,
    polls: BTreeSet<(UnixMillis, ClientId)>,
    batch: PollBatch,
    /// The local jobs for which other nodes have polled: the nodes to notify of the end, and when the subscription
    /// expires.
    subscriptions: BTreeMap<JobId, (NodeSet, UnixMillis)>,
    expiries: BTreeSet<(UnixMillis, JobId)>,
    for_subscriptions: Reservation,
}

impl EndWaits {
    pub(crate) fn next_deadline(&self) -> Option<UnixMillis> {
        let (poll, expiry) =
            (self.polls.first().map(|(at, _)| *at), self.expiries.first().map(|(at, _)| *at));
        poll.into_iter().chain(expiry).chain(self.batch.send_at()).min()
    }
}

impl EndWaits {
    /// Handles WAITJOB, which replies when all jobs or any job has ended, or on timeout.
    pub(crate) fn wait_job(
        &mut self,
        local: &mut Local,
        client: ClientId,
        request: &WaitJob<'_>,
        WaitRestriction { hidden, unchecked, payer }: &WaitRestriction,
        out: &mut Effects,
    ) {
        let reservation = match local.store.reserve(charge_for(&local.store, request, payer.as_deref())) {
            Ok(reservation) => reservation,
            Err(refusal) => return out.reply(client, Reply::Refused(refusal)),
        };
        let ids: Vec<JobId> = request.ids.iter().filter_map(|text| JobId::parse(text).ok()).collect();
        let deadline = request.timeout.map_or(UnixMillis::NEVER, |timeout| local.store.now + timeout);
        local.rt.blocked.insert_until(client, WaitsFor::Outcomes, deadline);
        local.store.agenda.work_by(deadline);
        for id in ids.iter().filter(|id| !hidden.contains(id)) {
            local.store.outcomes.watch(*id, client);
        }
        let answers = |id| Answers { is_hidden: hidden.contains(id), ..Answers::default() };
        let (open, now) = (ids.iter().map(|id| (*id, answers(id))).collect(), local.store.now);
        let wait = Wait {
            ids,
            open,
            ended: BTreeSet::new(),
            ended_bytes: 0,
            unchecked: unchecked.clone(),
            any: request.any,
            with_successor: request.with_successor,
            poll_at: now,
            polls: 0,
            polled_to: None,
            polled_at: now,
            last_polled_at: now,
            asks_holders_at: now,
            asked: 0,
            reservation,
        };
        self.by_client.insert(client, wait);
        // A node without peers needs no messages, so it checks all jobs at once and can reply immediately.
        let most = if local.nodes.is_alone() { usize::MAX } else { JOBS_PER_STEP };
        self.poll_for_ends(local, client, most, out);
    }

    /// Checks up to `most` of a client's unfinished jobs, and polls the other nodes for those that are unknown here.
    /// Returns how many were checked.
    fn poll_for_ends(
        &mut self,
        local: &mut Local,
        client: ClientId,
        most: usize,
        out: &mut Effects,
    ) -> usize {
        let Some(wait) = self.by_client.get_mut(&client) else { return 0 };
        self.polls.remove(&(wait.poll_at, client));
        if wait.polled_to.is_none() {
            (wait.last_polled_at, wait.polled_at, wait.asked) = (wait.polled_at, local.store.now, 0);
        }
        let asks_holders = wait.polled_at >= wait.asks_holders_at;
        let rest = (wait.polled_to.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded);
        // Neither a node that does not know a job nor a frozen holder answers a poll. A PONG tells them apart.
        let members = local.nodes.members().intersection(local.nodes.possible_holders());
        let have_all_answered_ping = local.nodes.answered_since(wait.last_polled_at).contains_all(members);
        let (mut polled, mut ended, mut closed) = (0, Vec::new(), Vec::new());
        for (id, answers) in wait.open.range_mut(rest).take(most) {
            (polled, wait.polled_to) = (polled + 1, Some(*id));
            let end = if answers.is_hidden { JobEnd::Unknown } else { end_of(&local.store, *id) };
            match end {
                JobEnd::Open => {}
                JobEnd::Ended(_) => ended.push(*id),
                JobEnd::Unknown
                    if local.nodes.is_alone()
                        || answers.unanswered >= MAX_UNANSWERED && have_all_answered_ping =>
                {
                    closed.push(*id)
                }
                JobEnd::Unknown if answers.is_held && !asks_holders => {}
                JobEnd::Unknown => {
                    let unanswered = if may_have_unreachable_holder(local, id) {
                        0
                    } else {
                        answers.unanswered.saturating_add(1)
                    };
                    if unanswered >= MAX_UNANSWERED {
                        local.nodes.ping_soon(members);
                    }
                    *answers = Answers { unanswered, is_held: false, ..*answers };
                    if !answers.is_hidden {
                        wait.asked += 1;
                        self.batch.ask(local, *id, wait.polls, out);
                    }
                }
            }
        }
        ended.into_iter().for_each(|id| wait.note_end(&mut local.store, &mut self.results, id));
        closed.iter().for_each(|id| _ = wait.open.remove(id));
        // With fewer jobs than the limit, this poll has reached the last one. Schedule the next poll.
        if polled < most {
            (wait.poll_at, wait.polled_to) = (local.store.now + POLL_BACKOFF.delay(wait.polls), None);
            wait.polls = wait.polls.saturating_add(1);
            if asks_holders {
                wait.asks_holders_at =
                    local.store.now + Millis(POLL_DELAY_PER_JOB.0 * wait.asked).min(MAX_POLL_DELAY);
            }
        } else {
            // Pause briefly, so that the answers can be processed.
            wait.poll_at = local.store.now + Millis(1);
        }
        local.store.agenda.work_by(wait.poll_at);
        self.polls.insert((wait.poll_at, client));
        if wait.is_over(out) {
            self.answer_wait(local, client, out);
        }
        polled
    }

    /// Handles the ASKEND message: another node has clients that wait for the end of a job.
    pub(crate) fn ask_end(&mut self, local: &mut Local, sender: NodeIndex, id: JobId, out: &mut Effects) {
        outcome::ask_end(local, sender, id, out);
        if matches!(end_of(&local.store, id), JobEnd::Open) {
            self.subscribe(&mut local.store, sender, id);
        }
    }

    /// Handles ASKENDS, and answers for all unfinished jobs in one message.
    pub(crate) fn ask_ends(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        jobs: Vec<JobId>,
        out: &mut Effects,
    ) {
        let (open, others): (Vec<_>, Vec<_>) =
            jobs.into_iter().partition(|id| matches!(end_of(&local.store, *id), JobEnd::Open));
        others.into_iter().for_each(|id| outcome::ask_end(local, sender, id, out));
        open.iter().for_each(|id| self.subscribe(&mut local.store, sender, *id));
        if !open.is_empty() {
            local.nodes.send_if_supported(NodeSet::only(sender), &Message::OpenJobs { jobs: open }, out);
        }
    }

    /// Adds `node` to the subscription to an unfinished job, and renews it.
    fn subscribe(&mut self, store: &mut Store, node: NodeIndex, id: JobId) {
        let (nodes, until) = (self.unsubscribe(store, id), store.now + SUBSCRIPTION_TTL);
        self.subscriptions.insert(id, (nodes.union(NodeSet::only(node)), until));
        self.expiries.insert((until, id));
        // A watched job leaves an outcome when it ends. No local client stands behind this watch.
        store.outcomes.watch(id, ClientId::NOBODY);
        store.memory.extend(&mut self.for_subscriptions, JOB_BYTES);
        store.agenda.work_by(until);
    }

    /// Removes the subscription to a job, and returns the nodes that had subscribed.
    fn unsubscribe(&mut self, store: &mut Store, id: JobId) -> NodeSet {
        let Some((nodes, until)) = self.subscriptions.remove(&id) else { return NodeSet::EMPTY };
        self.expiries.remove(&(until, id));
        store.unwatch_end(id, ClientId::NOBODY);
        store.memory.shrink(&mut self.for_subscriptions, JOB_BYTES);
        nodes
    }

    /// Removes all subscriptions.
    pub(super) fn forget_subscriptions(&mut self, store: &mut Store) {
        for (id, _) in std::mem::take(&mut self.subscriptions) {
            store.unwatch_end(id, ClientId::NOBODY);
        }
        self.expiries.clear();
        self.for_subscriptions = Reservation::default();
    }

    /// Notifies the clients and nodes that wait for a job whose outcome was just recorded.
    pub(crate) fn job_has_ended(&mut self, local: &mut Local, id: JobId, out: &mut Effects) {
        let JobEnd::Ended(_) = end_of(&local.store, id) else { return };
        for node in self.unsubscribe(&mut local.store, id).intersection(local.nodes.members()).iter() {
            outcome::ask_end(local, node, id, out);
        }
        for client in local.store.outcomes.watchers_of(id).collect::<Vec<_>>() {
            let Some(wait) = self.by_client.get_mut(&client) else { continue };
            wait.note_end(&mut local.store, &mut self.results, id);
            if wait.is_over(out) {
                self.answer_wait(local, client, out);
            }
        }
    }

    /// Records that another node holds the job, which has not ended.
    pub(crate) fn job_is_open(&mut self, store: &mut Store, id: JobId) {
        for client in store.outcomes.watchers_of(id) {
            if let Some(answers) = self.by_client.get_mut(&client).and_then(|wait| wait.open.get_mut(&id)) {
                *answers = Answers { unanswered: 0, is_held: true, ..*answers };
            }
        }
    }

    /// Replies with what is known of the client's jobs.
    pub(crate) fn answer_wait(&mut self, local: &mut Local, client: ClientId, out: &mut Effects) {
        let Some(wait) = self.by_client.get_mut(&client) else { return };
        // Jobs that have ended in this step may not have been reported yet.
        let visible = wait.open.iter().filter(|(_, answers)| !answers.is_hidden);
        for id in visible.map(|(id, _)| *id).collect::<Vec<_>>() {
            wait.note_end(&mut local.store, &mut self.results, id);
        }
        let outcome = |id: &JobId| wait.ended.contains(id).then(|| &self.results[id].outcome);
        let end = |id: &JobId| match outcome(id) {
            // Without its queue, the job may or may not be the user's own. Reveal only why it ended.
            Some(outcome) if wait.unchecked.contains(id) && outcome.get(ENDED_IN).is_none() => {
                JobEnd::Ended(Extras::of(&[(ENDED, outcome.get(ENDED).unwrap_or_default())]))
            }
            Some(outcome) => JobEnd::Ended(outcome.clone()),
            None if wait.open.contains_key(id) => JobEnd::Open,
            None => JobEnd::Unknown,
        };
        // A job may be named many times.
        let sizes =
            wait.ids.iter().map(|id| ROW_BYTES + outcome(id).map_or(0, |outcome| outcome.bytes().len()));
        let reply = match wait.ended_bytes <= out.reply_limit() && out.fits_reply(sizes) {
            true => Reply::Ends {
                ends: wait.ids.iter().map(|id| (*id, end(id))).collect(),
                with_successor: wait.with_successor,
            },
            false => Reply::Refused(Refusal::ReplyTooLarge),
        };
        out.reply(client, reply);
        self.drop_wait(local, client);
    }

    /// Removes the wait of a client that was answered or has disconnected.
    pub(crate) fn drop_wait(&mut self, local: &mut Local, client: ClientId) {
        let Some(wait) = self.by_client.remove(&client) else { return };
        self.polls.remove(&(wait.poll_at, client));
        local.rt.blocked.remove(client);
        local.store.release(wait.reservation);
        for id in &wait.ids {
            local.store.unwatch_end(*id, client);
        }
        for id in &wait.ended {
            let pending = self.results.get_mut(id).expect("every ended job has an entry");
            pending.clients -= 1;
            if pending.clients == 0 {
                local.store.release(std::mem::take(&mut pending.reservation));
                self.results.remove(id);
            }
        }
    }

    /// Runs the polls that are due, and drops expired subscriptions.
    pub(super) fn poll_for_due_ends(&mut self, local: &mut Local, out: &mut Effects) {
        for _ in 0..JOBS_PER_STEP {
            let Some(&(_, id)) = self.expiries.first().filter(|(at, _)| *at <= local.store.now) else {
                break;
            };
            self.unsubscribe(&mut local.store, id);
        }
        self.batch.send_if_due(local, out);
        let mut polled = 0;
        while polled < JOBS_PER_STEP
            && let Some(&(_, client)) = self.polls.first().filter(|(at, _)| *at <= local.store.now)
        {
            polled += self.poll_for_ends(local, client, JOBS_PER_STEP, out).max(1);
        }
    }
}

/// Builds the memory charge of a wait. Each job is charged to the tenants of its queue. A job that is unknown here is
/// charged to `payer`, or else like the nearest known job.
fn charge_for(store: &Store, request: &WaitJob<'_>, payer: Option<&[u8]>) -> Charge {
    let (mut charge, mut last, mut jobs) = (Charge::default(), None, 0);
    for id in request.ids.iter().filter_map(|text| JobId::parse(text).ok()) {
        let queue = store.queue_of(&id).or(payer).or(last);
        // Charge each run of jobs from the same queue at once.
        if last.is_some() && queue != last {
            charge.add(store, last, Cost::wait(std::mem::take(&mut jobs) * JOB_BYTES));
        }
        (last, jobs) = (queue, jobs + 1);
    }
    charge.add(store, last, Cost::wait(jobs * JOB_BYTES));
    charge
}

/// Whether a node that may hold the job is unreachable: one that has not been declared failed yet, or the one that
/// added the job.
fn may_have_unreachable_holder(local: &Local, id: &JobId) -> bool {
    let away = local.nodes.unpollable_peers();
    away.iter().any(|node| local.nodes.possible_holders().contains(node) || id.is_from(&local.nodes.id(node)))
}

/// The outcome of a job without its retained body, which WAITJOB does not return.
fn outcome_of(store: &Store, id: JobId) -> Option<Extras<'static>> {
    let JobEnd::Ended(outcome) = end_of(store, id) else { return None };
    Some(outcome.without(RETAINED).to_static())
}

/// What this node knows about the end of a job.
fn end_of(store: &Store, id: JobId) -> JobEnd {
    if let Some(outcome) = store.outcomes.get(&id) {
        return JobEnd::Ended(outcome.extras.clone());
    }
    let Some(index) = store.jobs.find(&id) else { return JobEnd::Unknown };
    store.jobs.implied_outcome(index).map_or(JobEnd::Open, JobEnd::Ended)
}
