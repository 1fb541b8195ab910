//! Sends the replicas of a job, as REPLJOB or SYNCJOB, to new holders and to those that have not confirmed.
//!
//! Every replica lists all holders, so when one is added, the others are sent the job again. `placement.rs` chooses the
//! new holders, and `replica_receiver.rs` is the other side.
//!
//! A report in the job's image says who owns the job (`images.rs`).

use super::images::{Report, image_of, image_with_reference, needs_report, possible_receivers};
use super::placement;
use super::removed_bindings;
use crate::engine::api::{Effects, Hold, Outgoing, Replication};
use crate::engine::local::Local;
use crate::engine::replication::add_variants::{batch_parts, body_reference};
use crate::engine::replication::rc1;
use crate::engine::runtime::JobIndex;
use crate::engine::store::{Phase, Store};
use crate::types::ownership::Stage;
use crate::types::{Millis, NodeIndex, NodeSet, Span32};

/// Whether replicas are sent again to holders that have not confirmed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Resend {
    /// No: these are the job's first replicas. They are sent only if a holder is added.
    No,
    /// Yes.
    Unconfirmed,
    /// Yes, and no node that speaks only the protocol of Disque 1.0-rc1 (RC1) becomes a new holder.
    UnconfirmedAddingNoRc1,
}

/// Adds up to `missing` holders to an active job, and resends it to those that have not confirmed.
pub(in crate::engine::replication) fn add_replicas(
    local: &mut Local,
    index: JobIndex,
    missing: u32,
    out: &mut Effects,
) {
    send_replicas(
        local,
        index,
        Demand { wanted: missing, needed: missing },
        resend_of_existing(local, index),
        NodeSet::EMPTY,
        out,
    );
}

/// Sends a dead letter or a moved job to the holders that have not confirmed it, and adds those that it lacks.
pub(in crate::engine::replication) fn send_successor(local: &mut Local, index: JobIndex, out: &mut Effects) {
    let (demand, resend) = (Demand::in_background(local, index), resend_of_existing(local, index));
    send_replicas(local, index, demand, resend, NodeSet::EMPTY, out);
}

/// Like [`add_replicas`], but all other holders must also confirm their replicas again.
pub(in crate::engine::replication) fn verify_and_add_replicas(
    local: &mut Local,
    index: JobIndex,
    missing: u32,
    out: &mut Effects,
) {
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

/// Keeps a job that an RC1 node holds from gaining another RC1 holder.
///
/// RC1 compares only the number of holders when it collects acknowledgements, and not their IDs. A new holder must
/// therefore make itself known to the RC1 holders, which an RC1 node does not do.
fn resend_of_existing(local: &Local, index: JobIndex) -> Resend {
    if rc1::rc1_holders(local, index).is_empty() {
        Resend::Unconfirmed
    } else {
        Resend::UnconfirmedAddingNoRc1
    }
}

/// Sends an active job to the holders that have not confirmed it.
pub(crate) fn send_to_unconfirmed(local: &mut Local, index: JobIndex, out: &mut Effects) {
    add_replicas(local, index, 0, out);
}

/// Sends a job again to one holder, which could not use its replica.
pub(in crate::engine::replication) fn resend_replica(
    local: &mut Local,
    index: JobIndex,
    node: NodeIndex,
    out: &mut Effects,
) {
    let round = Round { is_first: false, has_late_holder: false, have_body: NodeSet::EMPTY };
    send_to(local, index, NodeSet::only(node), round, out);
}

/// How many holders to add to a job.
#[derive(Clone, Copy)]
pub(super) struct Demand {
    /// How many it should get.
    pub(in crate::engine::replication) wanted: u32,
    /// How many of those it cannot do without. Slow nodes are chosen only to reach this number.
    pub(super) needed: u32,
}

impl Demand {
    /// Returns the demand of a new job for whose replicas nobody waits. It cannot do without a second holder.
    ///
    /// A successor inherits the holders of its source. Those that are leaving do not count, since they will refuse it.
    pub(super) fn in_background(local: &Local, index: JobIndex) -> Demand {
        let job = &local.store.jobs[index];
        let staying = job.holders().without(local.nodes.departing_holders());
        let wanted = u32::from(job.replicate()).saturating_sub(staying.len());
        let others = job.holders().intersection(local.nodes.expected_targets());
        Demand { wanted, needed: wanted.min(others.is_empty().into()) }
    }
}

/// Adds holders to a job, as far as nodes are available, and sends the replicas. `confirmed_before` are the holders
/// whose confirmations the caller has just discarded.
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
        Resend::UnconfirmedAddingNoRc1 => candidates.intersection(local.nodes.current_members()),
        Resend::Unconfirmed | Resend::No => candidates,
    };
    let unasked = candidates.without(local.store.jobs[index].holders());
    let asked_before = local.store.jobs[index].holders();
    let chosen = match batch_parts::holders_of_first(&local.store, index) {
        // All jobs of a batch have the same holders.
        Some(holders) => holders.intersection(unasked),
        None => choose_new_holders(local, index, unasked, Demand { wanted, needed }, resend),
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
    // A job that still waits for its first replicas is not in the AOF yet, so a restart cannot lose a holder of it.
    let has_late_holder = !chosen.is_empty() && !is_first && job.phase != Phase::Replicating;
    if has_late_holder {
        local.store.journal.hold_replies(Hold::Policy);
    }
    // A link loses nothing, so a node that was sent the job probably has its body or is about to. If not, it asks.
    let job = &local.store.jobs[index];
    let is_repetition = match job.phase {
        Phase::Replicating => job.replication_attempts() > 0,
        _ => job.repair_attempts() > 1,
    };
    let have_body =
        if is_repetition && !is_first { confirmed_before.union(asked_before) } else { confirmed_before };
    send_to(local, index, receivers, Round { is_first, has_late_holder, have_body }, out);
}

/// Chooses the new holders of a job among the `unasked` nodes.
#[inline(always)]
fn choose_new_holders(
    local: &mut Local,
    index: JobIndex,
    unasked: NodeSet,
    Demand { wanted, needed }: Demand,
    resend: Resend,
) -> NodeSet {
    let job = &local.store.jobs[index];
    let (mut holders, mut useful) = (job.holders(), unasked);
    if local.nodes.has_zones() {
        holders = holders.intersection(local.nodes.counted_holders());
        holders.set(NodeIndex::MYSELF, holders.contains(NodeIndex::MYSELF) && !local.nodes.is_leaving());
        // A job that lacks only a second zone gains nothing from another replica in its first.
        let elsewhere = local.nodes.outside_only_zone(holders, local.nodes.members());
        if job.phase != Phase::Replicating && holders.len() >= job.replicate().into() && !elsewhere.is_empty()
        {
            useful = unasked.intersection(elsewhere);
        }
    }
    let eligible = placement::prefer_healthy(local, &[index], useful, wanted, needed);
    if resend == Resend::No {
        let chosen = placement::choose_first_holders(local, &[index], holders, eligible, wanted);
        return chosen.union(placement::trial_holders(local, index, unasked.without(chosen)));
    }
    placement::across_zones(local, holders, eligible, wanted, |local, nodes, wanted| {
        if placement::needs_capable_holders(&local.store, index) {
            placement::choose_holders(local, index, nodes, wanted)
        } else {
            placement::choose_preferring_disks(local, nodes, wanted)
        }
    })
}

/// The properties of one round of sending a job's replicas.
#[derive(Clone, Copy)]
struct Round {
    /// Whether no other node has been sent the job before.
    is_first: bool,
    /// Whether the replicas name a new holder of an active job. This node must log that holder before they leave.
    has_late_holder: bool,
    /// The holders that probably have the body, although they count as unconfirmed.
    have_body: NodeSet,
}

/// Sends each of `receivers` the job's image. The receivers that need the same image share one encoding of it.
#[inline(always)]
fn send_to(local: &mut Local, index: JobIndex, receivers: NodeSet, round: Round, out: &mut Effects) {
    let (replication, late_holder) = (replication_of(&local.store, index), round.has_late_holder);
    let (confirmed, delay) =
        (local.store.jobs[index].replicas().confirmed(), delay_for_replicas(&local.store, index));
    let moves_from_disk = !round.is_first && local.nodes.is_leaving() && local.store.journal.has_file();
    let disks = if moves_from_disk { local.nodes.members_with_aof() } else { NodeSet::EMPTY };
    let receivers = receivers.intersection(possible_receivers(local, index));
    removed_bindings::send_ahead(local, index, receivers, out);
    let report_receivers = if needs_report(local, index) {
        receivers.intersection(local.nodes.current_members())
    } else {
        NodeSet::EMPTY
    };
    // A receiver can have the body already only if it was sent the job before, or the job that this one
    // derives from. The image may then refer to that body instead of repeating it.
    let may_refer = !round.is_first || local.store.jobs[index].id.may_be_derived();
    for (receivers, report) in
        [(report_receivers, Report::Attached), (receivers.without(report_receivers), Report::Omitted)]
    {
        let mut full_image = None;
        for node in receivers.iter() {
            let no_reply = confirmed.contains(node);
            let is_for_disk = match replication {
                _ if no_reply => false,
                Replication::OnDisk if placement::candidates(local, replication).contains(node) => true,
                // The node has turned its AOF off meanwhile, so its confirmation would prove nothing.
                Replication::OnDisk => continue,
                // A leaving node takes its AOF along, and the producer may have been promised a replica on disk.
                _ => disks.contains(node),
            };
            let has_replica = no_reply || round.have_body.contains(node);
            let body_of =
                may_refer.then(|| body_reference::choose(local, index, node, has_replica)).flatten();
            let image = match body_of {
                Some(_) => image_with_reference(local, index, delay, report, body_of, out),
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

/// Returns whether a job's replicas must be on disk. The result does not say whether the producer waits for them.
pub(in crate::engine::replication) fn replication_of(store: &Store, index: JobIndex) -> Replication {
    if store.jobs[index].waits_for_disks() { Replication::OnDisk } else { Replication::Sync }
}

/// Returns the DELAY to send in a replica. An RC1 holder queues the job itself when that delay and the retry time have
/// passed since it received the replica. So this is zero for a job that is already queued, and otherwise the remaining
/// time.
pub(in crate::engine::replication) fn delay_for_replicas(store: &Store, index: JobIndex) -> Span32 {
    let job = &store.jobs[index];
    if job.phase == Phase::Replicating {
        return job.delay();
    }
    // A new job that waits for its commit or its fan-out has no due time yet.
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
