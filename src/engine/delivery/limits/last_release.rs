//! Translates demands and grants to and from the six messages of 0.13.0, so that limits hold during a rolling upgrade.
//!
//! | Message | Is |
//! | --- | --- |
//! | ASKBUDGETS | a demand without a priority |
//! | ASKPERMITS, TRYPERMITS | the same without costs and calls. Each permit counts as spent, unless PERMITUNUSED follows |
//! | PERMITS | a grant without its shortage |
//! | PERMITSEXHAUSTED | that shortage |

use crate::bus::{Demand, Grant, Interest, Matching, Message, Shortage};
use crate::engine::api::Effects;
use crate::engine::delivery::Delivery;
use crate::engine::local::Local;
use crate::engine::store::Queue;
use crate::types::{Amount, NodeIndex, extras};

pub(super) fn demand_message((queue, demand): (Box<[u8]>, Demand)) -> Message<'static> {
    Message::AskBudgets { queue: queue.into_vec().into(), demand: Box::new(demand) }
}

pub(super) fn grant_messages((queue, grant): (Box<[u8]>, Grant)) -> impl Iterator<Item = Message<'static>> {
    let Grant { round, total, shortage, .. } = grant;
    let permits = Message::Match { queue: queue.to_vec().into(), word: Matching::Permits { round, total } };
    // A longer name does not fit into the message.
    let exhausted =
        shortage.filter(|_| queue.len() <= extras::MAX_ENDED_IN).map(|Shortage { finished, limit }| {
            Message::PermitsExhausted {
                queue: queue.into_vec().into(),
                request: finished.saturating_add(1),
                limit,
            }
        });
    [permits].into_iter().chain(exhausted)
}

impl Delivery {
    /// Handles a message about permits from a node of 0.13.0.
    pub(super) fn last_release_message(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        message: Message<'_>,
        out: &mut Effects,
    ) {
        let counted = |round, received: u64, used, wanted, is_try| {
            let spent = Amount::default().map(|_| received.cast_signed());
            Demand { round, received, spent, used, calls: used, wanted, is_try, ..Demand::default() }
        };
        let (queue, demand) = match message {
            Message::AskBudgets { queue, demand } => (queue, *demand),
            Message::Match { queue, word: Matching::AskPermits { round, received, used, wanted } } => {
                (queue, counted(round, received, used, wanted, false))
            }
            Message::TryPermits { queue, round, received, used, wanted } => {
                (queue, counted(round, received, used, wanted, true))
            }
            Message::Match { queue, word: Matching::Permits { round, total } } => {
                return self.grant_row(local, sender, &queue, Grant { round, total, ..Grant::default() });
            }
            Message::PermitsExhausted { queue, request, limit } => {
                let Some((queue_id, queue)) = local.store.queues.find_queue(&queue) else { return };
                let Some(round) = queue.requester().map(|requester| requester.demand().round) else { return };
                let shortage = Some(Shortage { finished: request.saturating_sub(1), limit });
                return self.on_grant(local, sender, queue_id, Grant { round, shortage, ..Grant::default() });
            }
            Message::PermitUnused { queue } => {
                let Some(queue_id) = local.store.queues.find(&queue) else { return };
                if let Some(limiter) = local.store.queues.queue_mut(queue_id).and_then(Queue::limiter_mut) {
                    limiter.ledger.refund(local.nodes.id(sender));
                    local.store.agenda.mark_ready(queue_id);
                }
                return;
            }
            _ => unreachable!("{} is not about permits", message.name()),
        };
        // Such a node does not say when it has no more jobs.
        self.demand_row(local, sender, &queue, Demand { interest: Interest::Open, ..demand }, out);
    }
}
