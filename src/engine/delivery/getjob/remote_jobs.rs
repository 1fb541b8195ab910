//! Decides whether a share of a fetch needs jobs of other nodes, and pulls them. `gathering.rs` defines the terms.
//!
//! | A supplier has | The worker |
//! | --- | --- |
//! | jobs of a queue that the worker would otherwise pass over | waits for a pull |
//! | jobs of a higher priority than those here | waits for a pull |
//! | jobs that are only older than those which the worker can get here | may wait for a pull |
//!
//! The last kind of wait is *optional*. A node allows one per `Routing::pull_period`, so that quick workers lose little
//! time. Without the wait the pull is still sent, and a quick worker gets its jobs with one of its next fetches.

use std::cmp::Reverse;

use super::gathering::Choice;
use super::shares::{Share, suppliers};
use crate::bus::pulls::{Availability, Pull};
use crate::engine::api::Effects;
use crate::engine::delivery::Delivery;
use crate::engine::local::Local;
use crate::engine::store::queue::suppliers::Supplier;
use crate::engine::store::{Queue, Store};
use crate::types::{NodeSet, UnixMillis};

/// The jobs of other nodes that come before those of this node.
#[derive(Clone, Copy, Debug)]
struct Shortage {
    /// The nodes to pull from.
    nodes: NodeSet,
    /// The lowest priority that is worth pulling.
    min_priority: i64,
    /// How many local jobs have at least that priority.
    present: u32,
}

impl Delivery {
    /// Watches or pulls for a share if the nodes in `prompt` may have its jobs.
    pub(super) fn request_jobs(
        &mut self,
        local: &mut Local,
        share: &mut Share,
        choice: Choice,
        prompt: NodeSet,
        out: &mut Effects,
    ) {
        let (store, now, queue_id) = (&local.store, local.store.now, share.queue_id);
        let Some(queue) = store.queues.queue(queue_id) else { return };
        let Some(traffic) = queue.traffic.as_ref() else { return };
        if share.jobs == 0 {
            share.pulls_for = Some(i64::MIN);
            if !traffic.suppliers.is_watching(now) {
                self.watch(local, queue_id, prompt, out);
            }
            return;
        }
        let count =
            if choice == Choice::Single { share.jobs.min(queue.candidate_count()) } else { share.jobs };
        let Some(Shortage { nodes, min_priority, present }) =
            shortage(store, queue, count, share.is_behind, prompt)
        else {
            // The jobs of a periodic pull would arrive after a slow worker has left, and could be pulled away before it returns.
            let is_due = count > 0 && traffic.pulls.is_due_for_slow_workers(now);
            if is_due && suppliers(queue, prompt).next().is_some() && self.begin_optional_wait(now) {
                share.pulls_for = Some(i64::MAX);
                self.pull(local, queue_id, prompt, out);
            }
            return;
        };
        let needed = traffic.earmarks.saturating_sub(present.saturating_add(traffic.suppliers.requested()));
        let extra = match choice {
            // Imported jobs are never refused, so they must not overfill the queue.
            _ if queue.policy().has_length_limit() || traffic.suppliers.is_awaiting() => 0,
            Choice::Pattern { intake } => intake,
            Choice::Single | Choice::Named => traffic.demand.taken_within(self.routing.pull_period(), now),
        };
        // A worker that comes while others wait for the same pull waits with them.
        let is_optional = matches!(choice, Choice::Pattern { intake: 1.. })
            && min_priority == i64::MIN
            && traffic.earmarks == share.jobs;
        if !is_optional || self.begin_optional_wait(now) {
            share.pulls_for = Some(if share.is_behind { i64::MAX } else { min_priority });
        }
        if needed > 0 {
            self.send_pull(
                local,
                queue_id,
                nodes,
                Pull { needed, extra, min_priority, is_awaited: true, is_first: false },
                out,
            );
        }
    }

    /// Returns whether an optional wait is allowed now, and if so, records it.
    fn begin_optional_wait(&mut self, now: UnixMillis) -> bool {
        let is_allowed = now.since(self.gathering.optional_wait_at) >= self.routing.pull_period();
        if is_allowed {
            self.gathering.optional_wait_at = now;
        }
        is_allowed
    }
}

/// Returns what this node lacks of the next `count` jobs of a queue, if one of the nodes in `prompt` has it.
fn shortage(store: &Store, queue: &Queue, count: u32, is_behind: bool, prompt: NodeSet) -> Option<Shortage> {
    let takes_any = is_behind || queue.candidate_count() < count;
    // A supplier's *held* jobs wait for a limit or for their groups. They do not go before local jobs, or every fetch
    // after an acknowledgement would wait for a pull in vain.
    let comes_first = |supplier: &&Supplier| {
        takes_any
            || supplier.supply.availability == Availability::Ready
                && supplier.yields_until <= store.now
                && queue.candidates_from(supplier.supply.priority, count, &store.jobs) < count
    };
    let best = suppliers(queue, prompt).filter(comes_first).max_by_key(|Supplier { supply, .. }| {
        (supply.availability, if is_behind { 0 } else { supply.priority }, Reverse(supply.oldest))
    })?;
    let nodes = match best.supply.availability {
        Availability::Ready => NodeSet::only(best.node),
        // Nobody knows which of the held jobs an acknowledgement has released.
        _ => suppliers(queue, prompt)
            .filter(comes_first)
            .fold(NodeSet::EMPTY, |nodes, other| nodes.union(NodeSet::only(other.node))),
    };
    let min_priority = match takes_any {
        true => i64::MIN,
        false => best.supply.priority.min(queue.next_priority(&store.jobs).saturating_add(1)),
    };
    let present =
        if is_behind { 0 } else { queue.candidates_from(min_priority, queue.earmarks(), &store.jobs) };
    Some(Shortage { nodes, min_priority, present })
}
