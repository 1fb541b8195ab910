//! What other nodes say: who may say it, and which duty it is for.

use super::Engine;
use super::cluster::Heartbeat;
use super::effect::Effects;
use super::input::{ClientId, Via};
use super::replication::Confirm;
use super::reply::Reply;
use super::request::{Order, ReadKept};
use crate::bus::{Header, Message, Notice};
use crate::types::{Filter, FilterError, JobId, NodeIndex};

impl Engine {
    /// Takes in one message. What strangers say is ignored, but for the messages by which they become members.
    pub(super) fn message(&mut self, via: Via, header: &Header, message: Message<'_>, out: &mut Effects) {
        self.nodes.received();
        if let Message::Ping { .. } | Message::Pong { .. } | Message::Meet { .. } = message {
            return self.heartbeat_message(via, header, &message, out);
        }
        let Some(sender) = self.nodes.sender(&header.sender) else { return };
        match message {
            Message::Ping { .. } | Message::Pong { .. } | Message::Meet { .. } => {}
            Message::Fail { node } => self.fail_message(sender, node, out),
            Message::ReplJob { job, no_reply: false } => self.repl_job(sender, job, Confirm::Kept, out),
            Message::ReplJob { job, no_reply: true } => self.repl_job(sender, job, Confirm::No, out),
            Message::ReplJobs { first, others } => self.repl_jobs(sender, &first, &others, out),
            Message::AskKept { question, queue, from, to, count, filter } => {
                // A filter that only a later version can read lets nothing pass.
                if let Ok(filter) = read_filter(&filter) {
                    let request = ReadKept { queue: &queue, from, to, count, filter };
                    self.ask_kept(sender, question, &request, out);
                }
            }
            Message::AskNames { prefix } => self.ask_names(sender, &prefix, out),
            Message::Names { prefix, names } => self.names_message(&prefix, names),
            Message::Kept { question, whole, jobs } => self.kept_message(sender, question, whole, jobs, out),
            Message::GotJobs { jobs } => self.got_jobs(sender, &jobs, out),
            Message::SyncJob { job } => self.repl_job(sender, job, Confirm::OnDisk, out),
            Message::LostJobs => self.lost_jobs(sender),
            Message::Trace { job, left, extras } => self.trace_message(job, left, &extras),
            Message::AskEnd { job } => self.ask_end(sender, job, out),
            Message::AskKey { key, question, job, adds } => {
                self.ask_key(sender, key, question, (job, adds), out);
            }
            Message::KeyIs { key, question, answer, job } => {
                self.key_is(sender, key, question, answer, job.as_deref(), out);
            }
            Message::HeldBack { job, pause, totals } => {
                self.held_back_message(sender, job, pause, totals, out);
            }
            Message::Notice { job, notice } => self.notice(sender, job, notice, out),
            Message::NeedJobs { queue, count } => self.need_jobs(sender, &queue, count, out),
            Message::YourJobs { jobs } => self.your_jobs(sender, jobs, out),
            Message::TakeJobs { jobs } => self.take_jobs(sender, &jobs, out),
            Message::LackJobs { jobs } => self.lack_jobs(sender, &jobs, out),
            Message::Pause { queue, input, output } => self.pause_message(&queue, input, output),
            Message::Holders { job, nodes } => self.holders(sender, job, &nodes, out),
            Message::HaveJobs { queue } => self.have_jobs(sender, &queue, out),
            Message::PolicyDigests { digests } => self.policy_digests(sender, &digests, out),
            Message::Policies { rows } => self.policies_message(&rows, out),
            Message::AskFigures { question, queue, after, count } => {
                self.ask_figures(sender, question, queue.as_deref(), (after, count), out);
            }
            Message::Figures { question, whole, queues } => {
                self.figures_message(sender, question, whole, queues, out);
            }
            Message::AskPiece { question, cursor, search } => {
                self.ask_piece_message(sender, question, cursor, search.as_deref(), out);
            }
            Message::Piece { question, piece } => {
                out.reply(ClientId::NOBODY, Reply::Piece { question, piece: Box::new(piece.to_static()) });
            }
            Message::Order { number, ends, search } => {
                let order = if ends { Order::End } else { Order::Queue };
                self.take_order(sender, number, order, &search, out);
            }
            Message::OrderDone { number, jobs } => self.order_done(sender, number, jobs, out),
            Message::Group(word) => self.group_message(sender, *word, out),
            Message::NeedMatches { queue, filter } => self.need_matches(sender, &queue, &filter),
            Message::Cancelled { jobs } => self.jobs_were_cancelled(&jobs),
            Message::Commit { jobs } => self.commit_message(&jobs, out),
            Message::Match { queue, word } => self.match_message(sender, &queue, word, out),
        }
    }

    /// PING, PONG and MEET may come from strangers, too.
    fn heartbeat_message(&mut self, via: Via, header: &Header, message: &Message<'_>, out: &mut Effects) {
        match message {
            Message::Ping { gossip } => self.heartbeat(via, header, Heartbeat::Ping, gossip, out),
            Message::Meet { gossip } => self.heartbeat(via, header, Heartbeat::Meet, gossip, out),
            Message::Pong { gossip } => {
                self.heartbeat(via, header, Heartbeat::Pong, gossip, out);
                if let Some(sender) = self.nodes.sender(&header.sender) {
                    self.compare_policies(sender, out);
                }
            }
            _ => {}
        }
    }

    fn notice(&mut self, sender: NodeIndex, job: JobId, notice: Notice, out: &mut Effects) {
        match notice {
            Notice::GotJob => self.got_job(sender, job, out),
            Notice::Enqueue { delay } => self.enqueue_message(job, delay, out),
            Notice::Queued { counts, totals } => self.queued_message(sender, job, counts, totals, out),
            Notice::SetAck { nodes_known, digest, done } => {
                self.set_ack(sender, job, nodes_known, digest, done, out);
            }
            Notice::WillQueue => self.will_queue(sender, job, out),
            Notice::GotAck { known } => self.got_ack(sender, job, known, out),
            Notice::DelJob => self.del_job_message(job, out),
            Notice::Working => self.working_message(sender, job, out),
        }
    }
}

/// The filter of a message. An empty text is none.
fn read_filter(text: &[u8]) -> Result<Option<Filter>, FilterError> {
    if text.is_empty() { Ok(None) } else { Filter::parse(text).map(Some) }
}
