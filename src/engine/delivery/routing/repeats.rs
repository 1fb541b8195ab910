//! Batches the repeated reports of limited queues.
//!
//! A node without workers can hold the backlogs of thousands of limited queues for hours, and must keep repeating their
//! offers. The repetitions only repair losses, so they can wait for each other and share one REPORTS message.

use std::collections::{BTreeMap, BTreeSet};

use crate::bus::Message;
use crate::bus::words::QueueReport;
use crate::engine::api::Effects;
use crate::engine::delivery::Delivery;
use crate::engine::local::Local;
use crate::engine::runtime::QueueId;
use crate::types::{Millis, NodeId, NodeIndex, NodeSet, UnixMillis};

/// The longest time for which a repetition waits for others.
const DELAY: Millis = Millis(250);
/// The maximum number of queues in one message.
const QUEUES_PER_MESSAGE: usize = 256;

/// The queues whose reports have yet to be repeated, by recipient.
#[derive(Debug, Default)]
pub(super) struct Repeats {
    queues: BTreeMap<NodeId, BTreeSet<QueueId>>,
    pub(super) send_at: Option<UnixMillis>,
}

impl Repeats {
    /// Adds a queue to the next REPORTS for a node. Returns false if the report must be sent by itself.
    pub(super) fn defer(&mut self, local: &mut Local, to: NodeId, queue_id: QueueId) -> bool {
        let is_batched = local.store.queues.queue(queue_id).is_some_and(|queue| queue.limiter().is_some())
            && local.nodes.find_member(&to).is_some_and(|node| local.nodes.current_members().contains(node));
        if is_batched {
            self.queues.entry(to).or_default().insert(queue_id);
            local.store.agenda.work_by(*self.send_at.get_or_insert(local.store.now + DELAY));
        }
        is_batched
    }
}

impl Delivery {
    /// Sends one REPORTS, if any is due. It has the current numbers, so it cannot undo a report that has overtaken it.
    pub(in crate::engine::delivery) fn send_due_repeats(&mut self, local: &mut Local, out: &mut Effects) {
        let repeats = &mut self.routing.repeats;
        let is_due = repeats.send_at.is_some_and(|at| at <= local.store.now);
        let Some(mut entry) = repeats.queues.first_entry().filter(|_| is_due) else { return };
        let report_of = |queue_id: QueueId| {
            let (_, queue) = local.store.queues.slot(queue_id.0 as usize)?;
            let (sought, offered) = queue.traffic.as_ref()?.demand.reported();
            Some(QueueReport { queue: local.store.queues.name(queue_id).into(), sought, offered })
        };
        let queues = std::iter::from_fn(|| entry.get_mut().pop_first()).take(QUEUES_PER_MESSAGE);
        let reports = queues.filter_map(report_of).collect();
        if let Some(node) = local.nodes.find_member(entry.key()) {
            self.routing.totals.messages += 1;
            local.nodes.send_if_supported(NodeSet::only(node), &Message::Reports { reports }, out);
        }
        if entry.get().is_empty() {
            entry.remove();
        }
        repeats.send_at.take_if(|_| repeats.queues.is_empty());
    }

    /// Handles REPORTS.
    pub(crate) fn reports_message(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        reports: &[QueueReport],
        out: &mut Effects,
    ) {
        for report in reports {
            report
                .messages()
                .for_each(|message| self.match_message(local, sender, &report.queue, message, out));
        }
    }
}
