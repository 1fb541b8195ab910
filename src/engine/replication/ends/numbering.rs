//! Confirms and removes many ended jobs with one message each.
//!
//! Each END gets a number that counts the ENDs to its receiver. The receiver confirms a range of numbers with STORED.
//! When all holders have confirmed, the sender *settles* the ends: SETTLED lets the receiver delete the jobs of a
//! range. An end that is irregular, or whose confirmation is late, is left out of the ranges, and `collect.rs` handles
//! it singly.
//!
//! END tells a job's other holders that the job has ended. The sender runs `broadcast_end`, and later `stored_message`.
//! The receiver runs `note_stored`, and later `settled_message`. A job has the flag `NUMBERED` while a range may
//! confirm its end.

use std::collections::{BTreeMap, VecDeque};

use rand::Rng as _;

use super::super::{Replicator, handoff};
use super::{bare_end, collect, outcome};
use crate::bus::{End, EndRange, Message, Notice};
use crate::engine::api::{Effects, Hold, Outgoing};
use crate::engine::local::Local;
use crate::engine::replication::send;
use crate::engine::runtime::JobIndex;
use crate::engine::store::{JobFlags, Phase, Store};
use crate::engine::timeouts::{NUMBER_RETENTION, RANGE_INTERVAL, STORED_TIMEOUT};
use crate::types::{JobId, NodeIndex, NodeSet, UnixMillis};

/// A range with this many ends is sent without waiting for the next round.
const MAX_RANGE_LEN: u32 = 1000;

/// A numbered END that this node has sent to the nodes `to`.
#[derive(Clone, Copy, Debug)]
struct SentEnd {
    job: JobIndex,
    id: JobId,
    to: NodeSet,
    at: UnixMillis,
}

/// A job whose END a peer has yet to confirm. The ID reveals whether the slot was reused.
#[derive(Clone, Copy, Debug)]
struct UnconfirmedEnd {
    index: JobIndex,
    id: JobId,
}

/// A numbered END that this node has received.
#[derive(Clone, Copy, Debug)]
struct ReceivedEnd {
    number: u32,
    id: JobId,
    at: UnixMillis,
}

/// The numbered ends between this node and one other.
#[derive(Debug, Default)]
struct Peer {
    /// The numbers of the ends sent to the peer that are neither settled nor left out. They count from a random start.
    open: Option<EndRange>,
    /// The newest of those ends, which the peer has not confirmed yet.
    unconfirmed: VecDeque<UnconfirmedEnd>,
    /// The range for the next SETTLED to the peer.
    to_settle: Option<EndRange>,
    /// The ends received from the peer that it has not settled yet.
    received: VecDeque<ReceivedEnd>,
    /// The range for the next STORED to the peer.
    to_confirm: Option<EndRange>,
}

/// Schedules one kind of message, at most once per [`RANGE_INTERVAL`].
#[derive(Debug, Default)]
struct Throttle {
    due: Option<UnixMillis>,
    not_before: UnixMillis,
}

impl Throttle {
    /// Schedules a round for `at`, or as soon after it as the interval allows.
    #[inline]
    fn request(&mut self, local: &mut Local, at: UnixMillis) {
        let at = at.max(self.not_before);
        if self.due.is_none_or(|due| at < due) {
            self.due = Some(at);
            local.store.agenda.work_by(at);
        }
    }

    /// Whether a round is due. If so, starts the next interval.
    fn take_if_due(&mut self, now: UnixMillis) -> bool {
        let is_due = self.due.take_if(|due| *due <= now).is_some();
        if is_due {
            self.not_before = now + RANGE_INTERVAL;
        }
        is_due
    }
}

/// The numbered ends of all links.
#[derive(Debug, Default)]
pub(crate) struct Numbering {
    /// The open ends, oldest first.
    sent: VecDeque<SentEnd>,
    /// Keyed by the peer's row in the node table.
    peers: BTreeMap<u16, Peer>,
    confirming: Throttle,
    settling: Throttle,
}

/// Adds a number to a range. If it does not fit, starts a new range and returns the old one, which must be sent now.
#[inline]
fn extend(range: &mut Option<EndRange>, number: u32) -> Option<EndRange> {
    match range {
        Some(range) if range.next() == number && range.len < MAX_RANGE_LEN => {
            range.len += 1;
            None
        }
        _ => range.replace(EndRange { first: number, len: 1 }),
    }
}

/// Sends STORED or SETTLED, once the AOF is as durable as its policy requires.
fn send_range(local: &mut Local, node: u16, message: Message<'static>, out: &mut Effects) {
    local.store.journal.hold_replies(Hold::Policy);
    local.nodes.send_if_supported(NodeSet::only(NodeIndex(node)), &message, out);
}

/// Whether the slot `index` still holds the ended job `id`.
#[inline]
fn is_still_ended(store: &Store, index: JobIndex, id: &JobId) -> bool {
    store.jobs.get(index).is_some_and(|job| job.id == *id && job.phase == Phase::Ended)
}

impl Numbering {
    pub(in crate::engine::replication) fn next_deadline(&self) -> Option<UnixMillis> {
        self.confirming.due.into_iter().chain(self.settling.due).min()
    }

    /// Discards all numbers. The timers of the ended jobs then repeat their ENDs singly.
    pub(in crate::engine::replication) fn reset(&mut self, store: &mut Store) {
        for sent in std::mem::take(self).sent {
            if is_still_ended(store, sent.job, &sent.id) {
                store.jobs.marks(sent.job).flags_mut().remove(JobFlags::NUMBERED);
            }
        }
    }

    /// Adds a numbered END that this node has stored to the next STORED for its sender.
    #[inline]
    pub(super) fn note_stored(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        number: u32,
        id: JobId,
        out: &mut Effects,
    ) {
        let (peer, now) = (self.peers.entry(sender.0).or_default(), local.store.now);
        peer.received.push_back(ReceivedEnd { number, id, at: now });
        if let Some(ends) = extend(&mut peer.to_confirm, number) {
            send_range(local, sender.0, Message::Stored { ends }, out);
        }
        self.confirming.request(local, now);
    }

    /// Sends the rounds of STORED and SETTLED that are due.
    pub(in crate::engine::replication) fn advance(&mut self, local: &mut Local, out: &mut Effects) {
        let now = local.store.now;
        if self.confirming.take_if_due(now) {
            for (node, peer) in &mut self.peers {
                while peer.received.pop_front_if(|end| now.since(end.at) > NUMBER_RETENTION).is_some() {}
                if let Some(ends) = peer.to_confirm.take() {
                    send_range(local, *node, Message::Stored { ends }, out);
                }
            }
        }
        if self.settling.take_if_due(now) {
            self.settle(local, out);
            for (node, peer) in &mut self.peers {
                if let Some(ends) = peer.to_settle.take() {
                    send_range(local, *node, Message::Settled { ends }, out);
                }
            }
            if let Some(oldest) = self.sent.front() {
                self.settling.request(local, oldest.at + STORED_TIMEOUT);
            }
        }
    }

    /// Closes the open ends, oldest first, until one still awaits a confirmation. Removes the jobs that all holders
    /// have confirmed, and leaves the others to their timers.
    fn settle(&mut self, local: &mut Local, out: &mut Effects) {
        while let Some(&SentEnd { job: index, id, to, at }) = self.sent.front() {
            let is_here = is_still_ended(&local.store, index, &id);
            let is_settled = is_here && collect::is_collected(local, index);
            let is_awaited =
                is_here && !is_settled && local.store.jobs[index].flags.contains(JobFlags::NUMBERED);
            if is_awaited && local.store.now < at + STORED_TIMEOUT {
                return;
            }
            self.sent.pop_front();
            for node in to.iter() {
                let peer = self.peers.get_mut(&node.0).expect("an end was sent to it");
                let open = peer.open.as_mut().expect("an end was sent to it");
                let number = open.first;
                *open = EndRange { first: number.wrapping_add(1), len: open.len - 1 };
                // The peer may still confirm an end that was left out, and that must be ignored.
                if peer.unconfirmed.len() > open.len as usize {
                    peer.unconfirmed.pop_front();
                }
                if let Some(ends) = is_settled.then(|| extend(&mut peer.to_settle, number)).flatten() {
                    send_range(local, node.0, Message::Settled { ends }, out);
                }
            }
            if is_settled {
                // Holders that became known after the END was sent have no number for it.
                send::send_notice_to_all(
                    local,
                    local.store.jobs[index].holders().without(to),
                    id,
                    Notice::DelJob,
                    out,
                );
                local.store.remove_with_tombstone(index);
            } else if is_here {
                local.store.jobs.marks(index).flags_mut().remove(JobFlags::NUMBERED);
            }
        }
    }
}

impl Replicator {
    /// Sends a numbered END to the other holders of a job that has just ended here. Falls back to single confirmations
    /// if a holder does not support numbers, or if the job has a successor.
    #[inline]
    pub(super) fn broadcast_end(&mut self, local: &mut Local, index: JobIndex, out: &mut Effects) {
        debug_assert_eq!(local.store.jobs[index].phase, Phase::Ended);
        debug_assert!(local.store.jobs[index].is_shared());
        let mut job = local.store.jobs.marks(index);
        let (id, reason, holders) = (job.id, job.end_reason(), job.holders());
        let to = holders.without(NodeSet::only(NodeIndex::MYSELF));
        if !local.nodes.current_members().contains_all(to) || reason.is_some_and(handoff::has_successor) {
            return collect::collect(local, index, out);
        }
        job.flags_mut().insert(JobFlags::NUMBERED);
        // The outcome goes first on the same link, so a node that confirms the end has the result.
        outcome::announce_outcome(local, to, id, out);
        let digest = collect::digest_of(local, holders);
        for node in to.iter() {
            let peer = self.numbering.peers.entry(node.0).or_default();
            let open = peer.open.get_or_insert_with(|| EndRange { first: local.rt.rng.next_u32(), len: 0 });
            let end = End { digest, number: Some(open.next()), ..bare_end(reason) };
            open.len += 1;
            peer.unconfirmed.push_back(UnconfirmedEnd { index, id });
            local.nodes.send(node, Outgoing::End { job: id, end }, out);
        }
        local.nodes.note_end_sent(to, local.store.now);
        self.numbering.sent.push_back(SentEnd { job: index, id, to, at: local.store.now });
        self.numbering.settling.request(local, local.store.now + STORED_TIMEOUT);
        collect::collect_later(local, index);
    }

    /// Handles STORED: the sender confirms a range of ends.
    pub(crate) fn stored_message(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        ends: EndRange,
        out: &mut Effects,
    ) {
        let Some(Peer { open: Some(open), unconfirmed, .. }) = self.numbering.peers.get_mut(&sender.0) else {
            return;
        };
        // `unconfirmed` has the last numbers of `open`. This many of them follow the confirmed range, and stay.
        let behind = open.next().wrapping_sub(ends.next()) as usize;
        while unconfirmed.len() > behind {
            let number = open.next().wrapping_sub(unconfirmed.len() as u32);
            let UnconfirmedEnd { index, id } = unconfirmed.pop_front().expect("it is not empty");
            if ends.contains(number)
                && is_still_ended(&local.store, index, &id)
                && local.store.jobs[index].flags.contains(JobFlags::NUMBERED)
            {
                local.store.jobs.confirm_end(index, NodeSet::only(sender));
            }
        }
        self.numbering.settle(local, out);
        if self.numbering.peers.values().any(|peer| peer.to_settle.is_some()) {
            self.numbering.settling.request(local, local.store.now);
        }
    }

    /// Handles SETTLED, which has the effect of DELJOB for each job of a range.
    pub(crate) fn settled_message(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        ends: EndRange,
        out: &mut Effects,
    ) {
        let Some(peer) = self.numbering.peers.get_mut(&sender.0) else { return };
        // Forget all ends up to the last one in the range. The sender has left out those that are not in it.
        let count =
            peer.received.iter().rposition(|end| ends.contains(end.number)).map_or(0, |last| last + 1);
        let settled = peer.received.drain(..count).filter(|end| ends.contains(end.number));
        for id in settled.map(|end| end.id).collect::<Vec<_>>() {
            self.del_job_message(local, sender, id, out);
        }
    }
}
