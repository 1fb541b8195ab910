//! [`Engine`], which dispatches each input to the component that handles it, and finishes each step.
//!
//! The driver calls `step` for each input and `advance` when `next_deadline` has come, and performs the
//! resulting effects.

mod events;
mod inbox;
mod membership;
mod memory_check;

use crate::bus::NodesConf;
use crate::engine::Seed;
use crate::engine::admission::add;
use crate::engine::admission::unique::KeyLookups;
use crate::engine::api::input::{Control, Input};
use crate::engine::api::request::nested::AddRequest;
use crate::engine::api::request::{KeyRequest, QConf, Query, QueueRequest};
use crate::engine::api::{ClientId, Effects, EngineSettings, PolicyField, Refusal, Reply, Request};
use crate::engine::delivery::Delivery;
use crate::engine::delivery::limits::list_limits;
use crate::engine::features::bulk::purge;
use crate::engine::features::bulk::purge_guard::{Guard, Purge};
use crate::engine::features::bulk::turns::BulkCall;
use crate::engine::features::history::replay::ReplayCommand;
use crate::engine::features::job_commands::Context;
use crate::engine::features::qconf::publish;
use crate::engine::features::query::{inspect, scan};
use crate::engine::features::schedules::declared::may_set_undeclared;
use crate::engine::features::{
    FeatureSet, declarations, partition_names, qconf, timers, topics, versions, worker,
};
use crate::engine::local::Local;
use crate::engine::local::users::Source;
use crate::engine::replication::{Replicator, ownership};
use crate::engine::runtime::{Runtime, WaitsFor};
use crate::engine::store::Phase;
use crate::engine::store::restore::Requeueing;
use crate::engine::store::schedule_record::task_of_record;
use crate::types::{NodeId, UnixMillis};

/// One node's jobs, queues and knowledge of the cluster.
pub struct Engine {
    /// The state that all components share: the store, the node table, the policies and the runtime.
    pub(super) local: Local,
    pub(super) replicator: Replicator,
    /// Serves waiting workers, and routes jobs between nodes.
    pub(super) delivery: Delivery,
    /// The running lookups of deduplication keys.
    pub(super) searches: KeyLookups,
    pub(super) features: FeatureSet,
}

/// The maximum number of timers that one [`Engine::advance`] fires, so that a burst of them cannot stall
/// clients.
const TIMERS_PER_ADVANCE: usize = 1000;
/// [`Engine::advance`] stops firing timers at this many pending events, because one fan-out creates a job for
/// every bound queue.
const EVENTS_PER_ADVANCE: usize = 32;

impl Engine {
    /// Creates an engine without jobs. `nodes` is the node table of the last run, or [`NodesConf::alone`].
    pub fn new(settings: EngineSettings, nodes: &NodesConf, seed: Seed, now: UnixMillis) -> Engine {
        let (rt, table_seed) = Runtime::new(settings, seed.0);
        let mut engine = Engine {
            local: Local::new(rt, nodes, table_seed, now),
            replicator: Replicator::default(),
            delivery: Delivery::default(),
            searches: KeyLookups::default(),
            features: FeatureSet::default(),
        };
        engine.deliver_events(&mut Effects::new());
        engine.features.joining.node_started(&mut engine.local);
        engine.plan_work();
        engine
    }

    /// Processes one input, and appends its effects to `out`.
    pub fn step(&mut self, now: UnixMillis, input: Input<'_>, out: &mut Effects) {
        self.begin_step(now);
        if !membership::is_routine(&input) {
            self.local.nodes.stay_awake(self.local.store.now);
        }
        match input {
            // Fast paths for the requests that every job needs. GETJOB and ADDJOB check memory themselves.
            Input::Request { client, request: Request::GetJob(request) } => {
                self.delivery.get_job(&mut self.local, client, &request, out);
            }

            Input::Request { client, request: Request::AddJob(request) }
                if !self.features.joining.is_waiting() =>
            {
                add::add_job(&mut self.local, &mut self.replicator, client, request, out);
            }
            Input::Request { client, ref request }
                if let Some(refusal) = memory_check::refusal_of(&mut self.local, request) =>
            {
                out.reply(client, Reply::Refused(refusal));
            }
            Input::Request { client, request: Request::AckJob { ids, result } } => {
                let reply = self.replicator.ack_jobs(&mut self.local, ids, result, out);
                out.reply(client, reply);
            }
            Input::Notices { sender, notices } => self.notices(sender, notices, out),
            input => self.dispatch_other_input(input, out),
        }
        self.end_step(out);
    }

    #[inline(always)]
    fn begin_step(&mut self, now: UnixMillis) {
        self.local.store.now = self.local.store.now.max(now);
        self.end_rest();
    }

    /// Does the step's deferred work, and emits the effects that store its changes.
    #[inline(always)]
    fn end_step(&mut self, out: &mut Effects) {
        self.settle(out);
        self.local.save_changed_nodes(out);
        self.local.store.write_journal(&self.local.nodes, out);
        if self.local.nodes.may_rest(self.local.store.now) {
            self.begin_rest();
        }
    }

    /// Does a bounded amount of due work. If more is due, [`Engine::next_deadline`] says so.
    pub fn advance(&mut self, now: UnixMillis, out: &mut Effects) {
        self.begin_step(now);
        let (began, earlier_effects) = (self.local.store.agenda.effort, out.iter().len());
        // A node that has just started fires no timers, since its jobs may have ended while it was down.
        let timers = if self.features.joining.holds_jobs() { 0 } else { TIMERS_PER_ADVANCE };
        for _ in 0..timers {
            let Some(job) = self.local.store.wheel.pop_due(&mut self.local.store.jobs, self.local.store.now)
            else {
                break;
            };
            timers::on_timer(&mut self.local, &mut self.replicator, job, out);
            if self.local.store.agenda.events.len() >= EVENTS_PER_ADVANCE
                || self.local.store.agenda.effort.is_spent_since(began)
            {
                break;
            }
        }
        if self.local.store.agenda.work_at <= self.local.store.now {
            self.work_in_background(out);
        }
        self.local.store.reclaim_memory_and_jobs();
        // Settle first, so that a queue that waits to be served is not retired as idle.
        self.settle(out);
        self.local.store.retire_idle_queues();
        self.local
            .policies
            .defer_second_save(&mut self.local.store, &out.iter().as_slice()[earlier_effects..]);
        self.end_step(out);
    }

    /// When [`Engine::advance`] must be called at the latest; exact or early, never late.
    pub fn next_deadline(&self) -> Option<UnixMillis> {
        let work = (!self.local.store.agenda.work_at.is_never()).then_some(self.local.store.agenda.work_at);
        let timer = self.local.store.wheel.next_deadline().filter(|_| !self.features.joining.holds_jobs());
        let reclaim = self.local.store.has_memory_to_reclaim().then_some(self.local.store.now);
        [timer, work, reclaim, self.local.store.next_idle_check()].into_iter().flatten().min()
    }

    /// How many jobs this node knows, in any state. A leaving node also counts the outcomes that it has yet
    /// to hand over, and its running replays, so it can be stopped at zero.
    pub fn job_count(&self) -> usize {
        self.local.store.jobs.len()
            + self.replicator.outcomes_to_hand_over(&self.local)
            + self.features.replays.holding_up_drain(&self.local)
    }

    /// How many jobs are in each state, in the order of [`JobState::ALL`](crate::engine::JobState::ALL).
    pub fn job_counts(&self) -> [u64; 4] {
        let mut counts = [0; 4];
        for phase in Phase::ALL {
            counts[phase.state() as usize] += self.local.store.jobs.count_in(phase);
        }
        counts
    }

    /// How many queues exist, empty ones included.
    pub fn queue_count(&self) -> usize {
        self.local.store.queues.len()
    }

    /// How many clients are blocked, for example waiting for a job or for replication.
    pub fn blocked_count(&self) -> usize {
        self.local.rt.blocked.len()
    }

    /// Whether this client waits for an answer.
    #[cfg(feature = "internals")]
    pub fn is_blocked(&self, client: ClientId) -> bool {
        self.local.rt.blocked.waits_for(client).is_some()
    }

    /// Whether no other node is a member.
    pub fn is_alone(&self) -> bool {
        self.local.nodes.is_alone()
    }

    /// Whether the driver should look up `cluster-seeds`, because this node is alone, misses members, or has
    /// seeds left to meet. A seed that does not complete its handshake may have a new address too.
    pub fn looks_for_nodes(&self) -> bool {
        self.local.nodes.is_alone()
            || self.local.nodes.misses_members()
            || self.unmet_seeds() > 0
            || self.local.nodes.has_unsettled_seeds(self.local.store.now)
    }

    /// How many kinds of bulk work wait for `Control::LinksWritten`.
    #[inline]
    pub(crate) fn full_send_windows(&self) -> usize {
        self.local.rt.windows.full()
    }

    /// This node's identity.
    pub fn me(&self) -> NodeId {
        self.local.nodes.me()
    }

    /// Completes the restore after the last record: queues the jobs that are due, and sets the timers.
    /// Returns how many jobs were queued.
    pub fn finish_restore(&mut self, now: UnixMillis, requeueing: Requeueing) -> u64 {
        let queued = self.local.finish_restore(now, requeueing);
        self.replicator.bootstrap.set_has_aof(&mut self.local, true);
        // Restart the joining phase, because loading has taken time.
        self.features.joining.node_started(&mut self.local);
        // Nobody is connected yet, so there are no effects.
        self.deliver_events(&mut Effects::new());
        queued
    }

    /// Records that the restore which has just finished found no files, so that this node may have lost its jobs.
    pub(crate) fn note_missing_aof(&mut self) {
        self.replicator.bootstrap.set_has_aof(&mut self.local, false);
    }

    /// Whether the driver should call [`Engine::note_written`] when it can.
    #[inline]
    pub fn awaits_writes(&self) -> bool {
        let journal = &self.local.store.journal;
        journal.has_file() && journal.unwritten.awaits_writes()
    }

    /// Records that the records of all steps before `time` are as durable as `appendfsync` requires.
    pub fn note_written(&mut self, time: UnixMillis) {
        self.local.store.journal.unwritten.note_written(time);
    }

    /// Handles the inputs for which `step` has no fast path.
    fn dispatch_other_input(&mut self, input: Input<'_>, out: &mut Effects) {
        match input {
            Input::Request { client, request } => self.request(client, request, out),
            Input::ClientGone { client } => self.client_gone(client, out),
            Input::NotReached { jobs } => jobs.iter().for_each(|job| self.local.store.take_back(job)),
            Input::WorkerLeft { jobs } => self.local.store.note_worker_left(jobs),
            Input::LinkUp { link } => self.in_cluster(out, |nodes, step| nodes.link_opened(link, step)),
            Input::LinkDown { link } => self.in_cluster(out, |nodes, step| nodes.link_closed(link, step)),
            Input::LinkRefused { link } => self.in_cluster(out, |nodes, step| nodes.link_refused(link, step)),
            Input::Message { via, header, message } => self.message(via, header, message, out),
            Input::LateMessage { via, header, message, sent_at } => {
                self.late_message(via, header, message, sent_at, out)
            }
            Input::Notices { .. } => unreachable!("a step sees to them itself"),
            Input::Spill(input) => self.spill_input(input, out),
            Input::Control(control) => self.control(control, out),
        }
    }

    fn control(&mut self, control: Control, out: &mut Effects) {
        match control {
            Control::Seeds(seeds) => self.in_cluster(out, |nodes, step| nodes.meet_seeds(seeds, step)),
            Control::OldRelease(node) => self.local.nodes.note_old_release(&node),
            Control::DuplicateId(link) => {
                self.in_cluster(out, |nodes, step| nodes.on_duplicate_id(link, step))
            }
            Control::UnresolvedSeeds(unresolved) => {
                self.local.nodes.set_unresolved_seeds(unresolved);
                if self.is_alone() {
                    self.features.joining.was_alone(&mut self.local);
                }
            }
            Control::Shutdown => {
                self.local.save_policies(out);
                self.replicator.refuse_open_adds(&mut self.local, out);
                ownership::announce_stop(&mut self.local, out)
            }
            Control::Stalled(time) => {
                self.searches.note_stall(self.local.store.now, time);
                self.features.joining.node_stalled(&mut self.local, time)
            }
            Control::FastTakeover(is_fast) => {
                self.replicator.set_fast_takeover(&mut self.local.store, is_fast)
            }
            Control::TakeoverTimeout(timeout) => self.local.nodes.set_takeover_timeout(timeout),
            Control::SkipBootstrap => {
                self.local.nodes.stay_alone();
                self.replicator.bootstrap.skip(&mut self.local)
            }
            Control::Disconnected(client) => self.delivery.connection_closed(&mut self.local.store, client),
            Control::SentinelUsed => self.local.nodes.note_sentinel_use(),
            Control::AtMaxClients(is_at_limit) => self.local.nodes.set_at_maxclients(is_at_limit),
            Control::CrashLoop => self.in_cluster(out, |nodes, _| nodes.begin_probation()),
            Control::RestartHold(longest) => self.local.nodes.set_restart_hold(longest),
            Control::Settings(settings) => {
                self.local.store.memory.set_limit(&settings);
                self.local.rt.windows.set_maxmemory(settings.maxmemory);
                self.local.rt.settings = settings;
                self.local.store.evict_jobs();
                self.plan_work();
            }
            Control::LinksWritten => {
                self.local.rt.windows.empty_full();
                self.plan_work();
            }
            Control::ShellMemory(bytes) => self.local.store.memory.set_bus_bytes(bytes),
            Control::Fragmentation(bytes) => self.local.store.memory.set_fragmentation(bytes),
            Control::Persist(persistence) => {
                self.local.store.journal.set_persistent(&self.local.store.jobs, persistence)
            }
            Control::Users(change) => publish::change_users(&mut self.local, *change, Source::Command, out),
            Control::UserEdits(change) => publish::change_users(&mut self.local, *change, Source::Edit, out),
            Control::UsersInFile(users) => self.local.policies.note_users_in_file(users),
            Control::BusClosed(is_closed) => self.local.policies.users.are_shared = is_closed,
            Control::RecordsLost => self.replicator.records_were_lost(&mut self.local, out),
            Control::DiskFailing(fails) => {
                self.local.store.disk.fails = fails;
                self.features.resumption.scan_for_suspended_jobs(&mut self.local.store);
            }
            Control::Calendar { ahead } => {
                self.local.store.set_wall_clock(ahead);
                self.local.nodes.set_wall_clock(ahead);
                self.features.schedules.load_schedules(&mut self.local.store);
            }
            Control::Zone(zone) => self.in_cluster(out, |nodes, _| nodes.set_zone(zone)),
            Control::WallClock { ahead } => self.local.store.journal.set_wall_clock(ahead),
        }
    }

    /// Handles a request that has passed the memory check. An arm that returns early replies by itself, now
    /// or later.
    fn request(&mut self, client: ClientId, request: Request<'_>, out: &mut Effects) {
        let reply = match request {
            Request::GetJob(_) | Request::AckJob { .. } => unreachable!("a step sees to them itself"),
            Request::AddJob(job) => return self.add(client, AddRequest::Job(job), out),
            Request::AddJobs(jobs) => return self.add(client, AddRequest::Batch(*jobs), out),
            Request::AddUnique(job) => return self.add(client, AddRequest::Unique(*job), out),
            Request::Key(KeyRequest::Show { queue, key })
                if let Some(task) = task_of_record(queue, key)
                    && !may_set_undeclared(&mut self.local, task, out) =>
            {
                Reply::Refused(Refusal::SchedulesDeclared)
            }
            Request::Key(request) => return self.searches.ask_about_key(&mut self.local, client, &request),
            Request::WaitJob(request, restriction) => {
                let Engine { local, features: FeatureSet { end_waits, watch, .. }, .. } = self;
                return end_waits.wait_job(local, watch, client, &request, *restriction, out);
            }
            Request::FastAck { ids } => self.replicator.fast_ack_jobs(&mut self.local, ids, out),
            Request::DelJob { ids } => self.replicator.delete_jobs(&mut self.local, ids, out),
            Request::Worker(request) => {
                let Engine { local, replicator, searches, features, .. } = self;
                return features.job_command(
                    &mut Context { local, replicator, searches, out },
                    client,
                    request,
                );
            }
            Request::Dequeue { ids } => worker::dequeue_jobs(&mut self.local.store, ids),
            Request::GetFromSources(request) => {
                return self.delivery.get_from_sources(&mut self.local, client, &request, out);
            }
            Request::Cancel { ids } => self.replicator.cancel_jobs(&mut self.local, ids, out),
            Request::Hello => {
                Reply::Hello { me: self.me(), nodes: self.local.nodes.hello(&self.local.rt.settings) }
            }
            Request::Cluster(request) => return self.cluster(client, request, out),
            Request::FlushAll => {
                self.flush(out);
                Reply::Ok
            }
            Request::Queue(request) => {
                return self.prepare_queue_request(client, request, Guard::Pending, out);
            }
            Request::Query(request) => {
                let reply = self.query(request, out);
                self.local.store.jobs.request_bodies_for_reply(&reply, out);
                reply
            }
        };
        out.reply(client, reply);
    }

    fn add(&mut self, client: ClientId, request: AddRequest<'_>, out: &mut Effects) {
        let Engine { local, replicator, searches, features, .. } = self;
        features.add(local, replicator, searches, client, request, out);
    }

    fn prepare_queue_request(
        &mut self,
        client: ClientId,
        request: QueueRequest<'_>,
        guard: Guard,
        out: &mut Effects,
    ) {
        if let Some(name) = partition_names::meant_name(&self.local.store, &request) {
            return out.reply(client, Reply::NamesPartition(name));
        }
        let request = qconf::resuming::prepare(&mut self.local, request, out);
        match topics::pauses::prepare(&mut self.local, request, out) {
            Ok(request) if versions::is_too_new(&self.local, &request) => {
                out.reply(client, Reply::Refused(Refusal::MemberTooOld));
            }
            Ok(request) => self.queue_request(client, request, guard, out),
            Err(refusal) => out.reply(client, refusal),
        }
    }

    /// Handles the requests about whole queues, their policies and schedules.
    fn queue_request(
        &mut self,
        client: ClientId,
        request: QueueRequest<'_>,
        guard: Guard,
        out: &mut Effects,
    ) {
        let Engine { local, replicator, searches, features, .. } = self;
        let reply = match request {
            QueueRequest::SparingBoundQueues(_) | QueueRequest::ResumingWithin { .. } => {
                unreachable!("the caller has unwrapped it")
            }
            QueueRequest::Cron(request) => {
                return features.schedules.cron(local, replicator, searches, client, &request, out);
            }
            QueueRequest::Pause { queue, change, broadcast } => {
                qconf::pause(local, queue, change, broadcast, out)
            }
            QueueRequest::PauseFor { queue, state, span } => qconf::pause_for(local, queue, state, span, out),
            QueueRequest::QConf(QConf::Set { queue, values })
                if values.iter().any(|(field, _)| *field == PolicyField::PurgedUntil) =>
            {
                return features.purge(local, client, queue, Purge::SetPolicy(values), guard, out);
            }
            QueueRequest::Declare { queue, options } => declarations::declare(local, queue, &options, out),
            QueueRequest::ListLimits => list_limits(&local.store),
            QueueRequest::Limit(request) => return self.delivery.limit_command(local, client, request, out),
            QueueRequest::QConf(request) => qconf::qconf(local, request, out),
            QueueRequest::Global(request) => {
                return features.global_queries.ask_all_nodes(local, client, request, out);
            }
            QueueRequest::ShowGlobal(show) if show.key.is_some() => {
                return searches.find_for_show(local, client, show);
            }
            QueueRequest::ShowGlobal(show) => {
                return features.statuses.show_global(local, client, *show, out);
            }
            QueueRequest::ReadKept(request) => {
                return features.readings.read_retained(local, client, &request, out);
            }
            QueueRequest::Replay { queue, what, restriction } => {
                let command = ReplayCommand { queue, what: *what, restriction };
                let readings = &mut features.readings;
                return features.replays.replay(local, replicator, searches, readings, client, command, out);
            }
            QueueRequest::Topic(request, binder) => topics::topic(local, request, binder, out),
            QueueRequest::AskPages(asked) => return features.pages.ask_pages(local, &asked, out),
            QueueRequest::FindQueues(ids) => {
                return features.pages.find_queues(local, client, ids, out);
            }
            QueueRequest::Order { order, search, restriction } => {
                let call = BulkCall { client: Some(client), order, search };
                let user = restriction.map(|restriction| restriction.user);
                return features.bulk.begin_bulk(local, replicator, call, user, out);
            }
            QueueRequest::Move { from, what, restriction } => {
                features.moves.move_jobs(local, replicator, from, &what, restriction, out)
            }
            QueueRequest::ReleaseKeys { queue } => {
                local.rt.blocked.insert(client, WaitsFor::Nodes);
                purge::release_keys(local, queue, out);
                return features.purges.reply_when_purged(client, None);
            }
            QueueRequest::QPurge { queue, filter } => {
                return features.purge_jobs(local, client, queue, filter, guard, out);
            }
            QueueRequest::CheckPurge(queue) => {
                return features.purge(local, client, queue, Purge::CheckOnly, guard, out);
            }
            QueueRequest::CheckedPurge(purge) => return self.checked_purge(client, *purge, out),
        };
        out.reply(client, reply);
    }

    fn checked_purge(&mut self, client: ClientId, purge: Request<'_>, out: &mut Effects) {
        let Request::Queue(request) = purge else { unreachable!("only requests about queues purge") };
        self.prepare_queue_request(client, request, Guard::Passed, out);
    }

    /// Handles the requests that only read this node's state.
    fn query(&mut self, request: Query<'_>, out: &mut Effects) -> Reply {
        match request {
            Query::Show { id, worker, history } => {
                let shown =
                    if history { inspect::show_with_history(&self.local, id) } else { self.local.show(id) };
                if worker { inspect::with_worker(shown) } else { shown }
            }
            Query::QLen { queue } => inspect::queue_len(&self.local.store, queue),
            Query::QPeek { queue, count } => inspect::peek(&self.local.store, queue, count, out),
            Query::QStat { queue } => inspect::queue_stat(&self.local, queue),
            Query::QScan(request) => scan::scan_queues(&self.local.store, &request, out),
            Query::JScan(request) => scan::scan_jobs(&mut self.local, &request, out),
        }
    }
}
