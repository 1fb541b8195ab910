//! Sends the replicas of a job: REPLJOB and SYNCJOB, to its new holders and to those that have not confirmed.

use super::images::{Report, image_of, image_with_reference, needs_report, possible_receivers};
use super::placement::{self, DISK_FEATURES};
use super::{batch_parts, body_reference, legacy, offers};
use crate::engine::api::{Effects, Hold, Outgoing, Replication};
use crate::engine::local::Local;
use crate::engine::runtime::JobIndex;
use crate::engine::store::{Phase, Store};
use crate::types::ownership::Stage;
use crate::types::{Millis, NodeIndex, NodeSet, Span32};

/// Who gets a copy when not everybody confirms.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Resend {
    /// Only those who are new, and, when somebody is new, all who should know it.
    No,
    /// Also those who have not confirmed.
    Unconfirmed,
    /// As before, but nobody is new who speaks only RC1's dialect.
    UnconfirmedAddingNoRc1,
}

/// Copies that are missing, of a job that exists.
///
/// Acknowledgements of RC1 compare how many holders there are and not who they are. New holders must therefore make
/// themselves known to those that speak only its dialect, which one that speaks only that itself does not do.
pub(super) fn add_replicas(local: &mut Local, index: JobIndex, missing: u32, out: &mut Effects) {
    send_replicas(
        local,
        index,
        Demand { wanted: missing, needed: missing },
        resend_of_existing(local, index),
        NodeSet::EMPTY,
        out,
    );
}

/// The same, and all other holders must confirm their copies again.
pub(super) fn verify_and_add_replicas(local: &mut Local, index: JobIndex, missing: u32, out: &mut Effects) {
    let confirmed_before = local.store.jobs.reset_confirmations(index);
    send_replicas(
        local,
        index,
        Demand { wanted: missing, needed: missing },
        resend_of_existing(local, index),
        confirmed_before,
        out,
    );
}

fn resend_of_existing(local: &Local, index: JobIndex) -> Resend {
    if legacy::rc1_holders(local, index).is_empty() {
        Resend::Unconfirmed
    } else {
        Resend::UnconfirmedAddingNoRc1
    }
}

/// Sends a job that exists to the holders that have not confirmed it.
pub(crate) fn send_to_unconfirmed(local: &mut Local, index: JobIndex, out: &mut Effects) {
    add_replicas(local, index, 0, out);
}

/// A holder could not use its copy.
pub(super) fn resend_replica(local: &mut Local, index: JobIndex, node: NodeIndex, out: &mut Effects) {
    let round = Round { is_first: false, has_late_holder: false, confirmed_before: NodeSet::EMPTY };
    send_to(local, index, NodeSet::only(node), round, out);
}

/// How many more holders a job should get, and how many of them it cannot do without.
#[derive(Clone, Copy)]
pub(super) struct Demand {
    pub(super) wanted: u32,
    pub(super) needed: u32,
}

/// Asks so many more nodes to keep a copy, as far as there are any, and tells all holders about them. `doubted` are as in
/// [`Round`].
pub(super) fn send_replicas(
    local: &mut Local,
    index: JobIndex,
    Demand { wanted, needed }: Demand,
    resend: Resend,
    confirmed_before: NodeSet,
    out: &mut Effects,
) {
    let replication = replication_of(&local.store, index);
    let candidates = placement::candidates(local, replication);
    let candidates = match resend {
        Resend::UnconfirmedAddingNoRc1 => candidates.intersection(local.nodes.extended()),
        Resend::Unconfirmed | Resend::No => candidates,
    };
    let unasked = candidates.without(local.store.jobs[index].holders());
    let eligible = placement::prefer_healthy(local, unasked, wanted, needed);
    let offered_to = offers::notified_by_replica(local, index).intersection(eligible);
    let chosen = match offered_to.is_empty() || wanted == 0 {
        _ if let Some(holders) = batch_parts::holders_of_first(&local.store, index) => {
            holders.intersection(unasked)
        }
        true if placement::needs_capable_holders(&local.store, index) => {
            placement::choose_holders(local, index, eligible, wanted)
        }
        true if resend != Resend::No => placement::choose_preferring_disks(local, eligible, wanted),
        true => placement::choose(local, eligible, wanted),
        false => offered_to.union(placement::choose(local, eligible.without(offered_to), wanted - 1)),
    };
    local.store.add_holders(index, chosen);
    let job = &local.store.jobs[index];
    let silent = job.holders().without(job.replicas().confirmed());
    let receivers = match (chosen.is_empty(), resend) {
        (false, _) => job.holders(),
        (true, Resend::Unconfirmed | Resend::UnconfirmedAddingNoRc1) => silent,
        (true, Resend::No) => return,
    };
    let is_first = resend == Resend::No;
    // A job that waits for its first copies has nothing to lose yet.
    let has_late_holder = !chosen.is_empty() && !is_first && job.phase != Phase::Replicating;
    if has_late_holder {
        local.store.journal.hold_replies(Hold::Policy);
    }
    send_to(local, index, receivers, Round { is_first, has_late_holder, confirmed_before }, out);
}

/// One sending of a job's copies.
#[derive(Clone, Copy)]
struct Round {
    /// No other node has got the job yet.
    is_first: bool,
    /// The copies name a new holder, which this node must have logged before they leave.
    has_late_holder: bool,
    /// The holders that had confirmed their copies before this round.
    confirmed_before: NodeSet,
}

#[inline(always)]
fn send_to(local: &mut Local, index: JobIndex, receivers: NodeSet, round: Round, out: &mut Effects) {
    let (replication, late_holder) = (replication_of(&local.store, index), round.has_late_holder);
    let (confirmed, delay) =
        (local.store.jobs[index].replicas().confirmed(), delay_for_replicas(&local.store, index));
    let moves_from_disk = !round.is_first && local.nodes.is_leaving() && local.store.journal.has_file();
    let disks = if moves_from_disk { local.nodes.members_with(DISK_FEATURES) } else { NodeSet::EMPTY };
    let receivers = receivers.intersection(possible_receivers(local, index));
    let get_report = if needs_report(local, index) {
        receivers.intersection(local.nodes.current())
    } else {
        NodeSet::EMPTY
    };
    let may_refer = !round.is_first || local.store.jobs[index].id.may_be_derived();
    for (receivers, report) in
        [(get_report, Report::Attached), (receivers.without(get_report), Report::Omitted)]
    {
        let mut full_image = None;
        for node in receivers.iter() {
            let no_reply = confirmed.contains(node);
            let is_for_disk = match replication {
                _ if no_reply => false,
                Replication::OnDisk if placement::candidates(local, replication).contains(node) => true,
                // It has turned its file off meanwhile: its confirmation would prove nothing.
                Replication::OnDisk => continue,
                // The copy on the disk of this node goes, and its producer may have been promised one on a disk.
                _ => disks.contains(node),
            };
            let has_replica = no_reply || round.confirmed_before.contains(node);
            let named = may_refer.then(|| body_reference::choose(local, index, node, has_replica)).flatten();
            let image = match named {
                Some(_) => image_with_reference(local, index, delay, report, named, out),
                None => *full_image.get_or_insert_with(|| image_of(local, index, delay, report, out)),
            };
            let message = if is_for_disk {
                Outgoing::SyncJob { image, late_holder }
            } else {
                Outgoing::ReplJob { image, no_reply, late_holder }
            };
            local.nodes.send(node, message, out);
        }
    }
}

/// How the copies of a job are to be made. Whether its producer waits for them is another question.
pub(super) fn replication_of(store: &Store, index: JobIndex) -> Replication {
    if store.jobs[index].waits_for_disks() { Replication::OnDisk } else { Replication::Sync }
}

/// What the holder of a new copy is told as DELAY: RC1's safety net is delay and retry after reception, so for a
/// job that was queued already it is nothing, and else what is left.
pub(super) fn delay_for_replicas(store: &Store, index: JobIndex) -> Span32 {
    let job = &store.jobs[index];
    if job.phase == Phase::Replicating {
        return job.delay();
    }
    // A parked job that is new has no time yet.
    if job.phase == Phase::Ended
        || job.stage() == Stage::Waiting
        || job.requeue_at().is_never() && job.phase.is_parked()
    {
        return Span32::ZERO;
    }
    let is_first = matches!(job.stage(), Stage::Delayed | Stage::Prepared);
    let retry_time = if is_first { Millis(0) } else { job.holder_timeout() };
    Span32::new(Millis(job.requeue_at().since(store.now).0.saturating_sub(retry_time.0)))
}
