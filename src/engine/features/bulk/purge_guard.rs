//! Holds a purge back until all holders have written their fan-outs, dead letters and moves from its queues.
//!
//! A purge is stored in `nodes.conf`, and these hand-offs in the AOF. If only the purge survived a restart, it would
//! remove jobs that had left the queue before it.
//!
//! In a round, the node asks itself and all members with an AOF, by ASKUNWRITTEN. It repeats the round while one of
//! them is still writing, and refuses the purge if one cannot write. A member that does not answer is passed over.
//!
//! A transaction must not wait between its commands, so the rounds for its purges run before it begins.

use std::collections::VecDeque;

use super::purge::{self, Purges};
use crate::bus::Message;
use crate::engine::api::request::QConf;
use crate::engine::api::{ClientId, Effects, PolicyField, Refusal, Reply};
use crate::engine::features::qconf;
use crate::engine::local::Local;
use crate::engine::runtime::WaitsFor;
use crate::engine::runtime::gather::{Gather, Gathered};
use crate::engine::store::Store;
use crate::types::value::Value as _;
use crate::types::{Filter, Millis, NodeIndex, NodeSet, UnixMillis};

/// How long a round waits for a member.
const ANSWER_TIMEOUT: Millis = Millis(500);
/// The time between two rounds.
const RETRY_DELAY: Millis = Millis(5);
/// How long a purge waits for a slow disk. A node usually declares its disk as failing well before that.
const WRITE_TIMEOUT: Millis = Millis(10_000);

/// A command that purges a queue.
#[derive(Debug)]
pub(crate) enum Purge {
    /// QPURGE, with its filter.
    Jobs(Option<Box<Filter>>),
    /// QCONF SET, with `purged-until` among its values.
    SetPolicy(Vec<(PolicyField, Box<[u8]>)>),
    /// The rounds for a purge in a transaction. It purges nothing, and its client is not registered as blocked.
    CheckOnly,
}

/// Whether the rounds for a purge have run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Guard {
    Pending,
    Passed,
}

/// What a node says about its earlier hand-offs from the queues of a purge. The greatest answer of a round decides.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum HandOffs {
    Written,
    BeingWritten,
    Unwritable,
}

#[derive(Debug)]
struct HeldPurge {
    client: ClientId,
    /// The queue or the pattern.
    name: Box<[u8]>,
    purge: Purge,
    began: UnixMillis,
    /// The latest creation time of the jobs that existed at `began`. Jobs that are added while the purge waits stay.
    until: UnixMillis,
    /// The answers of the current round.
    hand_offs: HandOffs,
}

/// The purges that are held back.
#[derive(Debug, Default)]
pub(crate) struct PurgeGuard {
    rounds: Gather<HeldPurge>,
    /// The purges between two rounds, with the time of the next one.
    delayed: VecDeque<(UnixMillis, HeldPurge)>,
}

impl PurgeGuard {
    pub(crate) fn next_deadline(&self) -> Option<UnixMillis> {
        self.rounds.next_deadline().into_iter().chain(self.delayed.front().map(|(at, _)| *at)).min()
    }

    pub(crate) fn forget_node(&mut self, node: NodeIndex, now: UnixMillis) {
        self.rounds.forget_node(node, now);
    }

    /// Blocks the client, and runs its purge as soon as that is safe, even if the client has disconnected by then.
    pub(crate) fn begin(
        &mut self,
        local: &mut Local,
        purges: &mut Purges,
        client: ClientId,
        name: &[u8],
        purge: Purge,
        guard: Guard,
        out: &mut Effects,
    ) {
        if !matches!(purge, Purge::CheckOnly) {
            local.rt.blocked.insert(client, WaitsFor::Nodes);
        }
        let (began, until) = (local.store.now, local.store.close_generation(name).millis());
        let held = HeldPurge { client, name: name.into(), purge, began, until, hand_offs: HandOffs::Written };
        // This node's disk may have failed since the rounds.
        if guard == Guard::Passed && hand_offs(&local.store, name, began) != HandOffs::Unwritable {
            run(local, purges, held, out);
        } else {
            self.ask(local, purges, held, out);
        }
    }

    /// Begins a round.
    fn ask(&mut self, local: &mut Local, purges: &mut Purges, mut held: HeldPurge, out: &mut Effects) {
        let now = local.store.now;
        held.hand_offs = hand_offs(&local.store, &held.name, held.began);
        let able = local.nodes.members_with_aof();
        let asked = able.intersection(local.nodes.recipients()).without(local.nodes.unanswering_peers(now));
        if asked.is_empty() || held.hand_offs != HandOffs::Written {
            return self.finish_round(local, purges, held, out);
        }
        let (queue, age) = (held.name.to_vec().into(), now.since(held.began));
        let request_id = self.rounds.begin(held, asked, asked, now + ANSWER_TIMEOUT);
        self.rounds.reply(request_id, NodeIndex::MYSELF, |_| {});
        local.nodes.send_all(asked, &Message::AskUnwritten { request_id, queue, age }, out);
        local.store.agenda.work_by(now + ANSWER_TIMEOUT);
    }

    /// Handles ASKUNWRITTEN and UNWRITTEN.
    pub(crate) fn on_message(
        &mut self,
        local: &mut Local,
        purges: &mut Purges,
        sender: NodeIndex,
        message: Message<'_>,
        out: &mut Effects,
    ) {
        match message {
            Message::AskUnwritten { request_id, queue, age } => {
                let state = hand_offs(&local.store, &queue, local.store.now - age);
                let (is_writing, is_failing) =
                    (state == HandOffs::BeingWritten, state == HandOffs::Unwritable);
                let answer = Message::Unwritten { request_id, is_writing, is_failing };
                local.nodes.send_all(NodeSet::only(sender), &answer, out);
            }
            Message::Unwritten { request_id, is_writing, is_failing } => {
                local.nodes.note_answer(sender);
                let state = match (is_failing, is_writing) {
                    (true, _) => HandOffs::Unwritable,
                    (false, true) => HandOffs::BeingWritten,
                    (false, false) => HandOffs::Written,
                };
                let merge = |held: &mut HeldPurge| held.hand_offs = held.hand_offs.max(state);
                if let Some(Gathered::Complete(held) | Gathered::Partial(held, _)) =
                    self.rounds.reply(request_id, sender, merge)
                {
                    self.finish_round(local, purges, held, out);
                }
            }
            _ => unreachable!("the caller has handled the others"),
        }
    }

    /// Continues one purge whose time has come. `Purges` takes only one in each step.
    pub(crate) fn continue_due(&mut self, local: &mut Local, purges: &mut Purges, out: &mut Effects) {
        let now = local.store.now;
        if let Some(round) = self.rounds.pop_overdue(now) {
            if let Gathered::Partial(_, silent) = round {
                local.nodes.note_timeout(silent, now - ANSWER_TIMEOUT, now);
            }
            let (Gathered::Complete(held) | Gathered::Partial(held, _)) = round;
            self.finish_round(local, purges, held, out);
        } else if let Some((_, held)) = self.delayed.pop_front_if(|(at, _)| *at <= now) {
            self.ask(local, purges, held, out);
        }
    }

    fn finish_round(&mut self, local: &mut Local, purges: &mut Purges, held: HeldPurge, out: &mut Effects) {
        let now = local.store.now;
        match held.hand_offs {
            HandOffs::Written => run(local, purges, held, out),
            HandOffs::BeingWritten if now < held.began + WRITE_TIMEOUT => {
                self.delayed.push_back((now + RETRY_DELAY, held));
                local.store.agenda.work_by(now + RETRY_DELAY);
            }
            _ if matches!(held.purge, Purge::CheckOnly) => {
                out.reply(held.client, Reply::PurgeChecked { name: held.name, is_allowed: false })
            }
            HandOffs::BeingWritten | HandOffs::Unwritable => {
                local.rt.blocked.answer(held.client, Reply::Refused(Refusal::HandOffsUnwritten), out)
            }
        }
    }
}

/// Returns the state of this node's hand-offs from the queues that match `name`. Those after `began` are concurrent with
/// the purge. They are not waited for, or a busy queue could never be purged.
fn hand_offs(store: &Store, name: &[u8], began: UnixMillis) -> HandOffs {
    match store.journal.unwritten.oldest_from(name) {
        Some(_) if store.disk.fails => HandOffs::Unwritable,
        Some(oldest) if oldest <= began => HandOffs::BeingWritten,
        Some(_) | None => HandOffs::Written,
    }
}

fn run(local: &mut Local, purges: &mut Purges, held: HeldPurge, out: &mut Effects) {
    match held.purge {
        Purge::CheckOnly => out.reply(held.client, Reply::PurgeChecked { name: held.name, is_allowed: true }),
        Purge::Jobs(filter) => {
            purge::purge(local, &held.name, filter.as_deref(), held.until, out);
            purges.reply_when_purged(held.client, filter);
        }
        Purge::SetPolicy(mut values) => {
            // A purge ends only existing jobs, so a future time means the same as QPURGE.
            for (_, time) in values.iter_mut().filter(|(field, _)| *field == PolicyField::PurgedUntil) {
                if UnixMillis::parse(&[time]).is_ok_and(|time| time > held.until) {
                    *time = held.until.show().into();
                }
            }
            let reply = qconf::qconf(local, QConf::Set { queue: &held.name, values }, out);
            local.rt.blocked.answer(held.client, reply, out);
        }
    }
}
