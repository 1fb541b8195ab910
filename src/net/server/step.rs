//! Steps the engine with inputs from peer links and the disk, and performs the resulting effects.
//!
//! A step gives the engine one input. The engine does no I/O, and returns effects: replies, messages to other
//! nodes and records for the append-only file (AOF). An `OutputHold` names the AOF position or the save of the node
//! table that must be reached before a reply or message may be sent. Segments are the files that hold spilled
//! job bodies, which do not fit into memory.

use super::Server;
use super::diagnosis::explain;
use crate::acl::Right;
use crate::bus::level::Level;
use crate::bus::{Durability, Header, Message, Notice};
use crate::config::Setting;
use crate::engine::{
    ClientId, Control, Effect, HandedJob, Input, Outgoing, Persistence, Reply, Request, SpillInput, Via,
};
use crate::net::connections::{Cause, slot_of};
use crate::net::peers::LinkContext;
use crate::net::peers::Rejected;
use crate::net::security::{BUS_UNPROTECTED, filter};
use crate::net::storage::AofError;
use crate::net::storage::{OutputHold, Stall};
use crate::types::JobId;
use crate::types::JobImage;
use crate::types::QueueFigures;
use crate::types::UnixMillis;
use crate::types::job_view::JobStatus;
use crate::types::pages::Report;
use std::time::Duration;

/// How many messages one replicated policy row counts as in a link's budget.
const CHANGE_COST: usize = 8;
/// The most notices that are passed to the engine in one step, so that their jobs and effects fit in the L1 cache.
const NOTICES_AT_ONCE: usize = 64;

/// The errors that replace replies whose records are overdue. `MISCONF` would wrongly imply that nothing was done.
const DISK_HANGS: &str = "IOERR The disk of this node does not answer. The unanswered commands may have taken effect; repeat them at another node";
const DISK_FAILS: &str = "IOERR This node cannot write to its disk. The unanswered commands may have taken effect; repeat them at another node";

/// The client whose request a step runs.
#[derive(Clone, Copy)]
pub(super) struct Requester {
    pub(super) slot: u32,
    /// For a command that lists all queues: the permission by which the rows of its reply are filtered.
    pub(super) listing: Option<Right>,
}

impl Server {
    /// Passes an input that is not a connected client's request to the engine, and performs the effects.
    pub(super) fn step(&mut self, input: Input<'_>) {
        self.effects.clear();
        self.engine.step(self.reactor.now(), input, &mut self.effects);
        self.perform(None);
    }

    /// Runs an internal engine request and returns its immediate reply. It appears in neither MONITOR nor the
    /// statistics.
    pub(super) fn query(&mut self, request: Request<'_>) -> Option<&Reply> {
        self.step(Input::Request { client: ClientId::NOBODY, request });
        self.effects.iter().find_map(|effect| match effect {
            Effect::Reply { client: ClientId::NOBODY, reply } => Some(reply),
            _ => None,
        })
    }

    /// Performs the effects of the last step, in order.
    #[inline]
    pub(super) fn perform(&mut self, requester: Option<Requester>) {
        let Self { reactor, engine, effects, config, connections, storage, .. } = self;
        if effects.needs_reads() {
            storage.begin_reads(effects);
        }
        let hold = storage.append(effects);
        storage.measure_disk_after_records(engine, reactor.now());
        let cause = Cause { requester: requester.map(|requester| requester.slot), hold };
        match (effects.iter().as_slice(), requester.and_then(|requester| requester.listing)) {
            // No effect, and a single reply that needs no filtering, are the common cases.
            ([], _) => {}
            (
                [
                    Effect::Reply {
                        client,
                        reply: reply @ (Reply::JobId(_) | Reply::Jobs { .. } | Reply::Int(_)),
                    },
                ],
                None,
            ) => connections.reply_from_engine(*client, reply, effects, cause, config.client_port()),
            (_, listing) => self.perform_each(cause, listing),
        }
    }

    /// Performs effects of any kind. This is separate from `perform`, so that the common cases do not pay for
    /// its setup.
    ///
    /// `table` is the hold for saving the node table, once an effect has changed that table. `defer_message`
    /// keeps a message that has to wait for a spilled body.
    #[inline(never)]
    fn perform_each(&mut self, cause: Cause, listing: Option<Right>) {
        let Self { reactor, engine, effects, config, connections, peers, storage, security, http, .. } = self;
        let (now, port, hold) = (reactor.now(), config.client_port(), cause.hold);
        let (mut header, mut table, cx) = (None, OutputHold::NONE, LinkContext::new(reactor, config));
        for effect in effects.iter() {
            match effect {
                // Delay OK until the node table is saved, so that a restart cannot lose a confirmed change.
                Effect::Reply { client, reply: Reply::Ok } if !table.is_none() => {
                    connections.reply_when_saved(slot_of(*client), table, |connections| {
                        connections.reply_from_engine(*client, &Reply::Ok, effects, cause, port)
                    });
                }
                // Likewise, delay a message that tells another node that tombstones are stored.
                Effect::Send { to, message: Outgoing::Other(message) }
                    if !table.is_none() && message.durability() == Durability::AfterLogAndNodeTable =>
                {
                    storage.hold_message(hold.and(table), *to, message);
                }
                Effect::Reply { reply: Reply::Pages(answers), .. } => {
                    http.iter_mut().for_each(|mailbox| mailbox.pages_arrived(answers.ticket, &answers.pages));
                }
                Effect::Reply { client, reply: Reply::PurgeChecked { name, is_allowed } } => {
                    connections.purge_checked(*client, name, *is_allowed)
                }
                Effect::Reply { client, reply: Reply::FoundQueues(found) } => {
                    security.queues_found(*client, found)
                }
                Effect::Reply { client, reply: Reply::Refused(refusal) }
                    if let user = connections.user(*client).unwrap_or(security.users().default_user())
                        && let Some(text) =
                            explain(*refusal, engine, storage, config, user, &mut self.large_queues) =>
                {
                    connections.reply_failure(*client, text.as_bytes(), cause);
                }
                Effect::Reply { client, reply: Reply::Hello { me, nodes } } => {
                    connections.reply_hello(*client, me, nodes, peers.members(), config, cause);
                }
                Effect::Reply { client, reply } if listing.is_some() || filter::may_reveal_queues(reply) => {
                    let filtered = security.filter_reply(reply, connections.user(*client), listing, engine);
                    let reply = filtered.as_ref().unwrap_or(reply);
                    connections.reply_from_engine(*client, reply, effects, cause, port);
                }
                Effect::Reply { client, reply } => {
                    connections.reply_from_engine(*client, reply, effects, cause, port);
                }
                Effect::Send { to, message } if storage.defer_message(*to, message, effects, hold, now) => {}
                Effect::Send { to, message } => {
                    let (needs_aof, message) = (message.is_promise(), effects.message(message));
                    let header = header.get_or_insert_with(|| engine.header());
                    if needs_aof && !hold.is_none() {
                        storage.hold_message(hold, *to, &message);
                    } else if matches!(message, Message::WantJobs { .. }) && storage.has_just_held(*to) {
                        // The pull of an offered job leaves with the confirmation of its replica, which the job waits for.
                        peers.send_with_next(*to, header, &message, cx);
                    } else {
                        peers.send(*to, header, &message, cx);
                    }
                }
                Effect::OpenLink { link, address } => peers.open_link(*link, *address, cx),
                Effect::CloseLink { link } => peers.close_link(*link, cx),
                Effect::PeerFeatures { link, features } => peers.set_features(*link, *features),
                Effect::WriteSegment(segment) => storage.add_segment(segment),
                Effect::CorruptBodyDropped => storage.count_corrupt_body(),
                Effect::SaveNodes(conf) => {
                    table = storage.store_nodes(conf, engine);
                    cause.requester.into_iter().for_each(|slot| connections.hold_output(slot, table));
                    if !conf.nodes.is_empty() {
                        peers.update_members(conf);
                    }
                }
            }
        }
    }

    /// Handles progress or failure of the AOF writer, and progress of a rewrite.
    pub(super) fn disk_event(&mut self) {
        if !self.storage.has_aof() {
            return;
        }
        self.check_writer();

        // This is true when an AOF that was turned on for a single rewrite is complete.
        if self.storage.take_rewrite_events(&self.engine, self.reactor.now()) {
            self.turn_off_aof();
        }
        self.storage.consider_rewrite(&self.engine, &self.config, self.reactor.now());
        self.release_held();
    }

    /// Notifies the engine when AOF writes start or stop failing.
    #[inline]
    pub(super) fn check_writer(&mut self) {
        let Some(is_failing) = self.storage.update_health(self.reactor.now()) else { return };
        self.step(Input::Control(Control::DiskFailing(is_failing)));
        self.update_conditions();
    }

    /// Sends an error to the clients whose replies wait for the AOF, while its records are overdue.
    #[cold]
    fn fail_held_replies(&mut self) {
        let text = if self.storage.stall() == Some(Stall::Writes) { DISK_HANGS } else { DISK_FAILS };
        let requests = self.connections.fail_held(&self.storage, text);
        self.cancel(requests);
        self.flush_dirty();
    }

    /// Continues saving the node table, blocking on the disk for at most `timeout`.
    #[inline]
    pub(super) fn save_nodes(&mut self, timeout: Duration) {
        match self.storage.save_nodes(&self.engine, timeout, self.reactor.now()) {
            None => {}
            Some(Ok(())) => self.connections.confirm_saved(&self.storage),
            Some(Err(why)) => self.connections.fail_unsaved(&why),
        }
    }

    /// Waits until the node table is saved, or until that has failed or timed out. True if it is saved.
    pub(in crate::net) fn finish_saving_nodes(&mut self) -> bool {
        while self.storage.is_saving_nodes() {
            self.save_nodes(Duration::from_millis(100));
            self.reactor.tick();
            // Stop once the failure has been reported for all changes, although the save will be retried.
            if self.storage.nodes_file_failure().is_some() && self.storage.nodes_hold().is_none() {
                break;
            }
        }
        self.storage.nodes_file_failure().is_none()
    }

    /// Sends the replies and messages that waited for AOF records which are now stored.
    pub(in crate::net) fn release_held(&mut self) {
        if self.holds_any_output() {
            self.release_stored_output();
        }
    }

    /// Arranges for the output that still waits for the AOF to be sent when its records are stored, or fails the replies whose
    /// records are overdue. Returns true if the writer thread has got the replies, and [`Server::take_replies_back`] must
    /// follow the sleep.
    pub(super) fn await_records(&mut self) -> bool {
        if !self.holds_any_output() {
            return false;
        }
        if self.storage.takes_replies()
            && self.reactor.ending().is_none()
            && !self.has_work()
            && let Some(replies) = self.connections.copy_held()
        {
            self.storage.hand_over(replies);
            return true;
        }
        // Ask for a wake-up, and then check again, since the writer may just have advanced.
        self.storage.await_progress();
        self.release_stored_output();
        if self.storage.has_overdue_records() {
            self.fail_held_replies();
        }
        false
    }

    pub(super) fn take_replies_back(&mut self) {
        for reply in self.storage.take_replies_back() {
            self.connections.take_back(reply, &self.config, self.telemetry.traffic());
        }
    }

    fn holds_any_output(&self) -> bool {
        self.connections.holds_output() || self.storage.holds_messages()
    }

    fn release_stored_output(&mut self) {
        self.storage.release_messages(
            &mut self.peers,
            &self.engine,
            LinkContext::new(&self.reactor, &self.config),
        );
        self.connections.release_held(&self.storage);
        self.flush_dirty();
    }

    /// Reports written segments to the engine, and lets it build new ones. A `result` of `None` tells the
    /// engine that the segment cannot be used.
    pub(super) fn write_segments(&mut self) {
        let now = self.reactor.now();
        for number in
            self.storage.take_segment_reports(&mut self.engine, &self.config, &mut self.trimmer, now)
        {
            self.step(Input::Spill(SpillInput::Written { number, result: None }));
        }
        self.storage.set_spill_limits(&mut self.engine, &self.config);
        for (number, result) in self.storage.take_durable_segments(now) {
            let is_unused = result.is_none();
            self.step(Input::Spill(SpillInput::Written { number, result }));
            if is_unused {
                self.storage.discard_segment(number, &mut self.engine);
            }
        }
        if self.engine.segments().next_work().is_some_and(|at| at <= now) {
            self.step(Input::Spill(SpillInput::Work));
            for number in self.storage.write_segments(&self.reactor) {
                self.step(Input::Spill(SpillInput::Written { number, result: None }));
            }
        }
        if self.storage.update_throttle(&self.engine) {
            self.connections.resume_held_clients();
        }
    }

    /// Resumes the work that waited for spilled bodies to be read.
    pub(super) fn finish_reads(&mut self) {
        let finished = self.storage.take_finished_reads(&mut self.engine);
        // Close the links first, so that the engine's messages about a corrupt body are not sent on them and lost.
        let cx = LinkContext::new(&self.reactor, &self.config);
        for link in self.storage.release_spilled_messages(&mut self.peers, &self.engine, cx) {
            self.step(Input::LinkDown { link });
        }
        for body in finished.iter().filter(|body| body.failure().is_some()) {
            self.storage.count_failed_read(body, self.reactor.now());
            self.step(Input::Spill(SpillInput::ReadFailed(body)));
        }
        // A job's lease must not run out while its reply still waits for a body.
        if let Some(jobs) = self.connections.leases_to_renew() {
            self.step(Input::Spill(SpillInput::RenewLeases(&jobs)));
        }
        if !finished.is_empty() {
            self.connections.bodies_arrived();
        }
        for fetch in self.storage.take_complete_fetches() {
            self.step(Input::Spill(SpillInput::Resume(Box::new(fetch))));
        }
    }

    /// Loads the next slice of the AOF. After the last one, starts normal operation.
    pub(super) fn continue_loading(&mut self) -> Result<(), AofError> {
        if !self.storage.load_slice(&mut self.engine, self.reactor.waker())? {
            return Ok(());
        }
        let has_lost_records =
            self.storage.finish_loading(&mut self.engine, &self.config, &mut self.reactor)?;
        self.connections.set_time(self.reactor.now());
        self.peers.listen(self.reactor.registry()).map_err(AofError::Io)?;
        if self.config.appendonly {
            self.step(Input::Control(Control::Persist(Persistence::On)));
        }
        // Do this only after the AOF is on: if it cannot be written, the next start must enqueue everything again.
        self.end_of_enqueue_once();
        if has_lost_records {
            self.step(Input::Control(Control::RecordsLost));
        }
        self.follow_barrier();
        self.announce();
        Ok(())
    }

    /// Turns `aof-enqueue-jobs-once` off after it has taken effect, in the configuration file too.
    fn end_of_enqueue_once(&mut self) {
        if !self.config.aof_enqueue_jobs_once {
            return;
        }
        self.config.aof_enqueue_jobs_once = false;
        self.config_file.note_change(Setting::AofEnqueueJobsOnce);
        if let Err(error) = self.config_file.keep_changes(&self.config) {
            tracing::error!(error, "aof-enqueue-jobs-once could not be turned off in the configuration file");
        }
    }

    /// Has the engine's calendar times follow the wall clock, if that has moved noticeably.
    #[inline]
    pub(super) fn follow_calendar(&mut self) {
        if !self.storage.is_loading()
            && let Some(ahead) = self.reactor.take_wall_clock_change()
        {
            self.step(Input::Control(Control::Calendar { ahead }));
        }
    }

    /// Notifies the engine if the wall clock was set. Returns true if the AOF must therefore be rewritten.
    pub(super) fn follow_wall_clock(&mut self) -> bool {
        let ahead = self.reactor.clock().wall_ahead();
        let was_set = self.storage.follow_wall_clock(ahead);
        if was_set {
            self.step(Input::Control(Control::WallClock { ahead }));
        }
        was_set && self.storage.has_aof()
    }

    /// Tells the engine that nobody waits for these requests any more.
    pub(super) fn cancel(&mut self, requests: Vec<ClientId>) {
        requests.into_iter().for_each(|client| self.step(Input::ClientGone { client }));
    }

    /// Handles a readiness event of a link to another node.
    pub(super) fn link_event(&mut self, slot: u32, event: &mio::event::Event) {
        if self.peers.is_connecting(slot) {
            let Some(link) = self.peers.finish_connecting(slot, self.reactor.registry()) else { return };
            self.step(Input::LinkUp { link });
        }
        if self.peers.take_event(slot, event) {
            self.serve_link(slot);
        }
    }

    /// Passes a link's incoming frames to the engine, until there are no more or the link's budget is used up.
    pub(super) fn serve_link(&mut self, slot: u32) {
        let Some(mut reading) = self.peers.begin_reading(slot) else { return };
        loop {
            while let Some((via, frame)) =
                self.peers.next_frame(&mut reading, LinkContext::new(&self.reactor, &self.config))
            {
                let before = self.engine.effort();
                let is_admitted =
                    self.peers.admit_frame(slot, frame, LinkContext::new(&self.reactor, &self.config));
                let messages = if is_admitted { self.deliver_frame(slot, via, frame) } else { 0 };
                self.peers.charge(&mut reading, messages + self.engine.effort().since(before));
            }
            if !self.peers.read_more(&mut reading, LinkContext::new(&self.reactor, &self.config)) {
                break;
            }
        }
        if self.security.has_stale_users(&self.engine) {
            self.adopt_users();
        }
        self.peers.end_reading(reading, LinkContext::new(&self.reactor, &self.config));
    }

    /// Passes the messages of one frame to the engine. Returns their cost against the link's budget.
    fn deliver_frame(&mut self, slot: u32, via: Via, frame: &[u8]) -> usize {
        let cx = LinkContext::new(&self.reactor, &self.config);
        let (header, sent_at, messages) = match self.peers.decode_frame(slot, via, frame, &self.engine, cx) {
            Ok(decoded) => decoded,
            Err(rejected) => return self.reject_frame(rejected),
        };
        if self.security.refuses_all_nodes() {
            self.peers.refuse_unchecked(slot, BUS_UNPROTECTED, &self.engine, cx);
            return 0;
        }
        // Notices are short messages about one job. They are collected and passed on in batches, but always
        // before the next other message, which keeps the order.
        let (mut count, mut notices) = (0, self.peers.take_notice_buffer());
        for message in messages {
            match message {
                Ok(Message::Notice { job, notice }) => {
                    self.peers.count_message();
                    notices.push((job, notice));
                    if notices.len() >= NOTICES_AT_ONCE {
                        self.deliver_notices(&header, &mut notices);
                    }
                }
                Ok(Message::About { level, .. }) if level < Level::OLDEST => {
                    self.peers.refuse_old_level(slot, LinkContext::new(&self.reactor, &self.config));
                    self.reject_frame(Rejected::OldRelease(header.sender));
                }
                Ok(message) => {
                    self.deliver_notices(&header, &mut notices);
                    self.peers.count_message();
                    let cx = LinkContext::new(&self.reactor, &self.config);
                    if self.connections.is_protected(&self.config)
                        && self.peers.refuse_uninvited(slot, via, &header, &message, &self.engine, cx)
                    {
                        break;
                    }
                    if let (Via::Own(link), Message::Pong { .. }) = (via, &message) {
                        if !self.peers.take_pong(slot, &header, frame, cx) {
                            break;
                        }
                        if header.sender == self.engine.header().sender
                            && self.peers.is_from_other_process(frame)
                        {
                            self.step(Input::Control(Control::DuplicateId(link)));
                            break;
                        }
                    }
                    if let Message::Policies { rows } = &message {
                        count += rows.len() * CHANGE_COST;
                    }
                    self.deliver_message(via, &header, message, sent_at);
                }
                Err(error) => {
                    self.peers.drop_frame(slot, error, LinkContext::new(&self.reactor, &self.config))
                }
            }
            count += 1;
            // Discard the rest of the frame if the engine has just closed the link.
            if !self.peers.has_link(slot) {
                break;
            }
        }
        self.deliver_notices(&header, &mut notices);
        self.peers.return_notice_buffer(notices);
        count
    }

    /// Passes one message to the engine, with what only this layer knows if the message asks for that.
    #[inline]
    fn deliver_message(&mut self, via: Via, header: &Header, message: Message<'_>, sent_at: UnixMillis) {
        if let Some((report, request_id)) = Report::requested_by(&message) {
            self.send_report(report, request_id, Input::Message { via, header, message });
        } else if let Message::AskShow { .. } = message {
            self.answer_with_workers(Input::Message { via, header, message });
        } else if let Message::AskFigures { queue: Some(queue), count: 1, .. } = &message {
            let queue = Box::from(&**queue);
            self.answer_with_number_of_workers(queue, Input::Message { via, header, message });
        } else {
            self.step(Input::of_message(via, header, message, sent_at, self.reactor.now()));
        }
    }

    /// Tells the engine if a frame was rejected for its sender's release. Returns the frame's cost.
    #[cold]
    fn reject_frame(&mut self, rejected: Rejected) -> usize {
        if let Rejected::OldRelease(node) = rejected {
            self.step(Input::Control(Control::OldRelease(node)));
        }
        0
    }

    #[inline]
    fn deliver_notices(&mut self, header: &Header, notices: &mut Vec<(JobId, Notice)>) {
        if !notices.is_empty() {
            self.step(Input::Notices { sender: &header.sender, notices });
            notices.clear();
        }
    }

    /// Closes links that have timed out, accepts or rejects those whose claim is pending, and reports lost links to the
    /// engine.
    pub(super) fn watch_links(&mut self) {
        self.peers.check_links(LinkContext::new(&self.reactor, &self.config));
        for slot in self.peers.take_held_links(self.reactor.now()) {
            if let Some((via, frame)) =
                self.peers.review_claim(slot, &self.engine, LinkContext::new(&self.reactor, &self.config))
            {
                self.deliver_frame(slot, via, &frame);
            }
        }
        // Links that are lost during this loop are reported in the next iteration.
        for _ in 0..self.peers.lost_links() {
            let Some(input) = self.peers.take_lost_link() else { return };
            self.step(input);
        }
    }

    /// Passes ASKSHOW to the engine, and adds the worker of a running job to its answer.
    #[cold]
    fn answer_with_workers(&mut self, input: Input<'_>) {
        self.effects.clear();
        self.engine.step(self.reactor.now(), input, &mut self.effects);
        for view in self.effects.job_views_mut().filter(|view| view.status == JobStatus::Running) {
            let JobImage { id, nacks, additional_deliveries, .. } = view.job;
            view.worker = self.connections.worker_with(HandedJob { id, nacks, additional_deliveries });
        }
        self.perform(None);
    }

    /// Answers another node's request for the statistics of one queue, with the number of its workers at this node.
    #[cold]
    fn answer_with_number_of_workers(&mut self, name: Box<[u8]>, input: Input<'_>) {
        self.effects.clear();
        self.engine.step(self.reactor.now(), input, &mut self.effects);
        let workers = self.connections.workers_of(&name);
        match self.effects.queue_statistics_mut().filter(|_| workers > 0) {
            Some(queues) if queues.is_empty() => {
                queues.push(QueueFigures { name, workers, ..QueueFigures::default() })
            }
            Some(queues) => queues[0].workers = workers,
            None => {}
        }
        self.perform(None);
    }

    /// Answers another node's request for a report.
    ///
    /// The engine decides whether the sender gets an answer, on which link and in which form: it replies with an empty
    /// page. The report is sent ahead of that page, which the sender then ignores.
    #[cold]
    fn send_report(&mut self, report: Report, request_id: u64, input: Input<'_>) {
        self.effects.clear();
        self.engine.step(self.reactor.now(), input, &mut self.effects);
        let empty_page = self.effects.iter().find_map(|effect| match effect {
            Effect::Send { to, message } => match self.effects.message(message) {
                Message::Page { .. } => Some((*to, false)),
                Message::Piece { .. } => Some((*to, true)),
                _ => None,
            },
            _ => None,
        });
        if let Some((to, is_packed)) = empty_page {
            let answer = Report::answer(&self.report(report));
            let message = if is_packed {
                answer.packed(request_id)
            } else {
                Message::Page { request_id, answer: Box::new(answer) }
            };
            self.peers.send(
                to,
                &self.engine.header(),
                &message,
                LinkContext::new(&self.reactor, &self.config),
            );
        }
        self.perform(None);
    }
}
