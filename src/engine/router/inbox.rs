//! Dispatches the messages from other nodes: checks that the sender is a member, and calls the component that
//! handles the message.
//!
//! `message` handles the frequent messages, and has a function for each other section of the message table. These match
//! without a wildcard, so a message without a handler does not compile.

use crate::bus::{Header, Matching, Message, Notice, extensions, frames, long_entries, short_entries};
use crate::engine::Engine;
use crate::engine::admission::unique::asking::{KeyQuestion, KeyReply};
use crate::engine::admission::unique::conflicts;
use crate::engine::api::Effects;
use crate::engine::api::input::Via;
use crate::engine::api::request::Order;
use crate::engine::api::request::topics::ReadKept;
use crate::engine::cluster::Heartbeat;
use crate::engine::features::history::read;
use crate::engine::features::job_commands::Context;
use crate::engine::features::qconf::gossip;
use crate::engine::features::query::{dashboard, status};
use crate::engine::features::topics::fan_out;
use crate::engine::features::why;
use crate::engine::local::Local;
use crate::engine::replication::add_variants::body_reference;
use crate::engine::replication::adding::late_replicas;
use crate::engine::replication::adding::replica_receiver::Confirm;
use crate::engine::replication::drain::outcome_transfer;
use crate::engine::replication::ends::{collect, outcome};
use crate::engine::replication::rc1;
use crate::engine::replication::repair::unreadable;
use crate::types::pages::PageRequest;
use crate::types::search::Search;
use crate::types::{EndReason, Filter, FilterError, JobId, NodeId, NodeIndex, NodeSet, UnixMillis};

impl Engine {
    /// Handles one message. Messages from non-members are ignored, except for those by which they become
    /// members.
    pub(crate) fn message(&mut self, via: Via, header: &Header, message: Message<'_>, out: &mut Effects) {
        let Engine { local, replicator, .. } = self;
        local.nodes.count_received();
        if let Message::Ping { .. } | Message::Pong { .. } | Message::Meet { .. } = message {
            return self.heartbeat_message(via, header, &message, out);
        }
        let Some(sender) = local.nodes.sender(&header.sender) else {
            if let Message::WantJobs { .. } = message {
                self.delivery.note_ignored_watch();
            }
            return;
        };
        match message {
            Message::Ping { .. } | Message::Pong { .. } | Message::Meet { .. } => {}
            Message::Fail { node } => {
                self.in_cluster(out, |nodes, step| nodes.fail_message(sender, node, step))
            }
            Message::ReplJob { ref job, .. } | Message::SyncJob { ref job }
                if conflicts::refuse_if_key_is_taken(local, sender, job, out) => {}
            Message::ReplJob { job, no_reply: false } => {
                replicator.repl_job(local, sender, job, Confirm::Stored, out)
            }
            Message::ReplJob { job, no_reply: true } => {
                replicator.repl_job(local, sender, job, Confirm::No, out)
            }
            Message::SyncJob { job } => replicator.repl_job(local, sender, job, Confirm::OnDisk, out),
            Message::LostJobs => replicator.lost_jobs(local, sender),
            Message::Notice { job, notice } => self.notice(sender, job, notice, out),
            Message::End { job, end } => {
                if end.reason == Some(EndReason::Distributed) {
                    return fan_out::take_end(local, replicator, sender, job, end, out);
                }
                replicator.end_message(local, sender, job, end, out)
            }
            Message::NeedJobs { .. } => self.delivery_message(sender, message, out),

            Message::YourJobs { .. } => {
                local.store.agenda.effort.add_routing(1);
                replicator.message(local, sender, message, out)
            }
            Message::Pause { .. } | Message::Holders { .. } => {
                replicator.message(local, sender, message, out)
            }
            long_entries::any!() => {
                if let Message::HaveJobs { .. } = message {
                    self.delivery.note_report_link(&mut local.store, sender, via);
                }
                self.long_entry(sender, message, out)
            }
            extensions::any!() => self.extension(sender, message, out),
        }
    }

    /// Handles a message that was under way for unusually long.
    #[cold]
    pub(super) fn late_message(
        &mut self,
        via: Via,
        header: &Header,
        message: Message<'_>,
        sent_at: UnixMillis,
        out: &mut Effects,
    ) {
        let message = match self.local.nodes.find_member(&header.sender) {
            Some(sender) => {
                late_replicas::without_late_replicas(&mut self.local, sender, message, sent_at, out)
            }
            None => Some(message),
        };
        message.into_iter().for_each(|message| self.message(via, header, message, out));
    }

    /// Dispatches the messages of the section `long_entries`.
    #[inline(never)]
    fn long_entry(&mut self, sender: NodeIndex, message: Message<'_>, out: &mut Effects) {
        let Engine { local, replicator, searches, features, .. } = self;
        match message {
            Message::ReplJobs { first, others } => replicator.repl_jobs(local, sender, &first, &others, out),
            Message::GotJobs { jobs } => replicator.got_jobs(local, sender, &jobs, out),
            Message::Trace { job, left, extras } => {
                outcome::outcome_message(&mut local.store, job, left, &extras)
            }
            Message::AskFates { .. }
            | Message::Fates { .. }
            | Message::AskBatch { .. }
            | Message::BatchIs { .. }
            | Message::AskEnd { .. }
            | Message::AskEnds { .. }
            | Message::OpenJobs { .. } => features.on_watch_message(local, replicator, sender, message, out),
            Message::AskKey { key, request_id, job, adds } => {
                searches.ask_key(local, replicator, sender, KeyQuestion { key, request_id, job, adds }, out);
            }
            Message::KeyIs { key, request_id, answer, job } => {
                let reply = KeyReply { key, request_id, answer, job: job.as_deref() };
                searches.key_is(local, replicator, sender, reply, out);
            }
            Message::Commit { jobs } => {
                features.commands.commit_message(&mut Context { local, replicator, searches, out }, &jobs)
            }
            Message::AskUnwritten { .. } | Message::Unwritten { .. } => {
                features.purge_guard.on_message(local, &mut features.purges, sender, message, out)
            }
            Message::Group { .. }
            | Message::Demands { .. }
            | Message::TryPermits { .. }
            | Message::WantJobs { .. }
            | Message::HaveJobs { .. }
            | Message::AskBudgets { .. }
            | Message::AskLimit { .. }
            | Message::Limited { .. }
            | Message::Grants { .. }
            | Message::Match { .. } => self.delivery_message(sender, message, out),
            Message::Stopping => {
                searches.stop_awaiting(local, sender);
                replicator.message(local, sender, message, out)
            }
            Message::State { .. }
            | Message::Bids { .. }
            | Message::Consent { .. }
            | Message::Stored { .. }
            | Message::Settled { .. }
            | Message::Cancelled { .. }
            | Message::LackJobs { .. } => replicator.message(local, sender, message, out),
            Message::AskKept { .. }
            | Message::Kept { .. }
            | Message::PolicyDigests { .. }
            | Message::Policies { .. }
            | Message::Order { .. }
            | Message::OrderDone { .. }
            | Message::NeedMatches { .. } => self.feature_message(sender, message, out),
            Message::AskFigures { .. }
            | Message::Figures { .. }
            | Message::AskShow { .. }
            | Message::AskShows { .. }
            | Message::Shown { .. }
            | Message::AskPage { .. }
            | Message::Page { .. }
            | Message::AskPiece { .. }
            | Message::Piece { .. } => self.query_message(sender, message, out),
            frames::any!() | short_entries::any!() | extensions::any!() => {
                unreachable!("it is of another section")
            }
        }
    }

    /// Handles PING, PONG and MEET, which non-members may send too.
    fn heartbeat_message(&mut self, via: Via, header: &Header, message: &Message<'_>, out: &mut Effects) {
        let (heartbeat, gossip) = match message {
            Message::Ping { gossip } => (Heartbeat::Ping, gossip),
            Message::Meet { gossip } => (Heartbeat::Meet, gossip),
            Message::Pong { gossip } => (Heartbeat::Pong, gossip),
            _ => return,
        };
        self.in_cluster(out, |nodes, step| nodes.heartbeat(via, header, heartbeat, gossip, step));
        if let Message::Pong { .. } = message
            && let Some(sender) = self.local.nodes.sender(&header.sender)
        {
            gossip::compare_policies(&mut self.local, sender, out);
        }
    }

    /// Handles consecutive notices of one frame, with the same effects as one step for each.
    #[inline(never)]
    pub(super) fn notices(&mut self, sender: &NodeId, notices: &[(JobId, Notice)], out: &mut Effects) {
        notices.iter().for_each(|_| self.local.nodes.count_received());
        let Some(sender) = self.local.nodes.sender(sender) else { return };
        // Prefetch the jobs. In a separate loop, the cache misses of the lookups overlap.
        for (job, _) in notices {
            std::hint::black_box(
                self.local.store.jobs.find(job).map(|index| self.local.store.jobs[index].queue),
            );
        }
        let mut rest = notices;
        while let Some((&(job, notice), others)) = rest.split_first() {
            self.notice(sender, job, notice, out);
            rest = others;
            // After the last notice, `end_step` does this.
            if !rest.is_empty() {
                self.settle(out);
                self.local.store.write_journal(&self.local.nodes, out);
            }
        }
    }

    /// Dispatches a notice. All but the first three kinds come from RC1 nodes.
    fn notice(&mut self, sender: NodeIndex, job: JobId, notice: Notice, out: &mut Effects) {
        match notice {
            Notice::GotJob => self.replicator.got_job(&mut self.local, sender, job, out),
            Notice::GotAck { known } => collect::got_ack(&mut self.local, sender, job, known, out),
            Notice::DelJob => self.replicator.del_job_message(&mut self.local, sender, job, out),
            _ => {
                // For a topic job, SETACK reports the fan-out. This node creates its replicas of the
                // resulting jobs before the topic job ends.
                if let Notice::SetAck { nodes_known, done: true, .. } = notice
                    && rc1::reason_of(&self.local.store, &job, nodes_known > 0, true)
                        == Some(EndReason::Distributed)
                {
                    let now = self.local.store.now;
                    fan_out::replicate_fan_out(&mut self.local, &mut self.replicator, sender, &job, now);
                }
                self.replicator.rc1_message(&mut self.local, sender, Message::Notice { job, notice }, out);
            }
        }
    }

    /// Handles the messages about retained jobs, policies and bulk commands.
    #[inline(never)]
    fn feature_message(&mut self, sender: NodeIndex, message: Message<'_>, out: &mut Effects) {
        let Engine { local, replicator, searches, features, .. } = self;
        match message {
            Message::AskKept { request_id, queue, from, to, count, filter } => {
                // Ignore a request whose filter only a later version can parse.
                if let Ok(filter) = read_filter(&filter) {
                    let request = ReadKept { queue: &queue, from, to, count, filter };
                    read::send_retained_jobs(local, sender, request_id, &request, out);
                }
            }
            Message::Kept { request_id, whole, jobs } => {
                if let Some(page) =
                    features.readings.on_retained_jobs(local, sender, request_id, whole, jobs, out)
                {
                    features.replays.replay_page(local, replicator, searches, page, out);
                }
            }
            Message::PolicyDigests { digests } => {
                gossip::policy_digests(local, &mut features.transfers, sender, &digests, out)
            }
            Message::Policies { rows } => gossip::policies_message(local, &features.deletions, &rows),
            Message::Order { number, ends, search } => {
                let order = if ends { Order::End } else { Order::Queue };
                let search = Search::from_wire(&search);
                features.bulk.bulk_message(local, replicator, sender, number, order, search, out);
            }
            Message::OrderDone { number, jobs } => {
                features.bulk.count_message(local, sender, number, jobs, out)
            }
            Message::NeedMatches { queue, filter } => {
                features.shipments.need_matches(local, sender, &queue, &filter)
            }
            _ => unreachable!("the caller has handled the others"),
        }
    }

    /// Dispatches the messages of the section `extensions`.
    #[inline(never)]
    fn extension(&mut self, sender: NodeIndex, message: Message<'_>, out: &mut Effects) {
        let Engine { local, replicator, searches, features, .. } = self;
        match message {
            Message::NeedBody { job, lacking: None } => unreadable::body_requested(local, sender, job, out),
            Message::NeedBody { job, lacking: Some(other) } => {
                body_reference::send_again(local, sender, job, other, out)
            }
            Message::AskForgotten { .. }
            | Message::Silent { .. }
            | Message::About { .. }
            | Message::AskHeard { .. }
            | Message::Heard { .. }
            | Message::Bans { .. }
            | Message::Forgotten { .. } => self.membership_message(sender, message, out),
            Message::Outcome { job, left, extras } => {
                outcome_transfer::outcome_offered(local, sender, job, left, &extras, out)
            }
            Message::OutcomeStored { job, is_new } => replicator.outcome_stored(sender, job, is_new),
            Message::Forward { job, request, command } => {
                let cx = &mut Context { local, replicator, searches, out };
                features.commands.forward_message(cx, sender, job, request, &command)
            }
            Message::Forwarded { request, result, .. } => {
                features.forwards.forwarded_message(local, sender, request, &result, out);
                features.continue_chains(local, replicator, searches, out);
            }
            Message::Probe { follows_policies } => {
                features.catch_ups.probed(local, sender, follows_policies, out)
            }
            Message::ProbeReply { follows_policies, reached } => {
                features.joining.probe_answered(local, sender, follows_policies, reached, out)
            }
            Message::Shipped { queue, is_partial } => {
                features.moves.shipment_ended(&mut local.store, sender, &queue, is_partial)
            }
            Message::OrderIncomplete { request, cause } => {
                features.bulk.incomplete_message(sender, request, cause)
            }
            Message::Withdrawn { job, others } => {
                replicator.batch_withdrawn(local, sender, job, &others, out)
            }
            Message::DeletionsStored { until, digest } => {
                features.deletions.confirmed_by(local, sender, (until, digest), out)
            }
            Message::AskPurged { digests } => {
                features.retirement.ask_purged_message(local, &features.purges, sender, digests, out)
            }
            Message::AskJobs { .. } | Message::JobStates { .. } | Message::JobLeft { .. } => {
                features.on_watch_message(local, replicator, sender, message, out)
            }
            Message::Purged { digests } => features.retirement.purged_message(local, sender, digests, out),
            Message::AskReplicas { round, has_lost_jobs } => {
                self.replica_request(sender, round, has_lost_jobs, out)
            }
            Message::PermitsExhausted { .. } | Message::PermitUnused { .. } => {
                self.delivery_message(sender, message, out)
            }
            Message::Replicas { .. } => replicator.message(local, sender, message, out),
            frames::any!() | short_entries::any!() | long_entries::any!() => {
                unreachable!("it is of another section")
            }
        }
    }

    /// Dispatches the extensions in which a member reports on itself or on other nodes.
    fn membership_message(&mut self, sender: NodeIndex, message: Message<'_>, out: &mut Effects) {
        self.in_cluster(out, |nodes, step| match message {
            Message::Silent { nodes: silent } => nodes.silent_message(sender, &silent, step),
            Message::About { zone, wall_time, level } => {
                nodes.about_message(sender, zone, wall_time, level, step.now)
            }
            Message::AskHeard { node } => nodes.ask_heard_message(sender, node, step),
            Message::Heard { node } => nodes.heard_message(sender, node),
            Message::AskForgotten { node } => nodes.ask_forgotten_message(sender, node, step.now, step.out),
            Message::Bans { bans } => nodes.bans_message(sender, &bans, step),
            Message::Forgotten { node } => nodes.forget_non_member(node, step),
            _ => unreachable!("the caller has handled the others"),
        })
    }

    /// Handles ASKREPLICAS.
    fn replica_request(&mut self, sender: NodeIndex, round: u32, has_lost_jobs: bool, out: &mut Effects) {
        if has_lost_jobs {
            self.local.nodes.note_empty_restart(sender);
        }
        // A bootstrapping node may have replaced a member, whose replicas count until it is suspected.
        let knows_members =
            round == 0 || self.in_cluster(out, |nodes, step| nodes.take_roll_call(sender, step));
        let mut status = Box::new(self.replicator.replica_status(&self.local, sender, round));
        status.is_counting |= !knows_members;
        self.local.nodes.send_if_supported(NodeSet::only(sender), &Message::Replicas { status }, out);
    }

    /// Handles the messages that route jobs to workers.
    pub(crate) fn delivery_message(&mut self, sender: NodeIndex, message: Message<'_>, out: &mut Effects) {
        let Engine { local, replicator, delivery, features, .. } = self;
        let queues = match &message {
            Message::WantJobs { rows, .. } => rows.len().max(1),
            Message::HaveJobs { rows, .. } => rows.len().max(1),
            Message::Demands { rows } => rows.len().max(1),
            Message::Grants { rows } => rows.len().max(1),
            _ => 1,
        };
        local.store.agenda.effort.add_routing(queues);
        match message {
            Message::NeedJobs { .. }
            | Message::Match { .. }
            | Message::Demands { .. }
            | Message::TryPermits { .. }
            | Message::AskBudgets { .. }
            | Message::AskLimit { .. }
            | Message::WantJobs { .. }
                if features.joining.holds_jobs() =>
            {
                features.joining.defer(local.nodes.id(sender), &message)
            }
            Message::WantJobs { request_id, rows } => {
                delivery.want_jobs(local, sender, request_id, rows, out)
            }
            Message::HaveJobs { request_id, follows_loss, rows } => {
                delivery.have_jobs(local, sender, request_id, follows_loss, rows)
            }
            Message::NeedJobs { queue, count } => delivery.need_jobs(local, sender, &queue, count, out),
            Message::Group(word) => delivery.group_message(local, replicator, sender, *word, out),
            Message::Match { queue, word: Matching::InUse } => {
                features.subscriptions.subscription_is_in_use(&mut local.store, &queue)
            }
            _ => delivery.limit_message(local, sender, message, out),
        }
    }

    /// Handles the messages that collect statistics and job lists from all nodes.
    fn query_message(&mut self, sender: NodeIndex, message: Message<'_>, out: &mut Effects) {
        let Engine { local, delivery, features, .. } = self;
        match message {
            Message::AskFigures { request_id, queue, after, count } => {
                features.global_queries.answer_statistics_request(
                    local,
                    sender,
                    request_id,
                    queue.as_deref(),
                    after,
                    count,
                    out,
                );
            }
            Message::Figures { request_id, whole, queues } => {
                features.global_queries.figures_message(local, sender, request_id, whole, queues, out);
            }
            Message::AskPage { request_id, request } => {
                dashboard::answer_page(local, sender, request_id, &request, &Default::default(), out);
            }
            Message::Page { request_id, answer } => {
                features.pages.page_arrived(local, sender, request_id, *answer, out);
            }
            Message::AskPiece { request_id, cursor, search } => {
                let request = PageRequest::from_wire(cursor, search.as_deref());
                dashboard::answer_page(local, sender, request_id, &request, &Default::default(), out);
            }
            Message::AskShow { request_id, job, follows, detail } => {
                let why =
                    |local: &Local, id: &JobId| why::of_job(&local.store, delivery, &features.batches, id);
                status::answer_show(local, sender, request_id, (job, follows, detail), why, out)
            }
            Message::AskShows { request_id, jobs } => {
                status::answer_shows(local, sender, request_id, &jobs, out)
            }
            Message::Shown { request_id, views } => {
                features.statuses.shown_message(local, sender, request_id, views, out)
            }
            Message::Piece { request_id, piece } => {
                features.pages.piece_arrived(local, sender, request_id, &piece, out);
            }
            _ => unreachable!("the caller has handled the others"),
        }
    }
}

/// Parses the filter of a message. An empty text means no filter.
fn read_filter(text: &[u8]) -> Result<Option<Filter>, FilterError> {
    if text.is_empty() { Ok(None) } else { Filter::parse(text).map(Some) }
}
