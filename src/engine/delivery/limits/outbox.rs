//! Collects the demands and grants of one step, and sends them in one message to each node.

use std::collections::BTreeMap;

use super::last_release;
use crate::bus::{Demand, Grant, Message};
use crate::engine::api::Effects;
use crate::engine::delivery::Delivery;
use crate::engine::local::Local;
use crate::types::{NodeIndex, NodeSet};

/// The most rows in one message. Handling them takes about as long as a link may in one iteration of the event loop.
const ROWS_PER_MESSAGE: usize = 256;

type Rows<T> = BTreeMap<NodeIndex, Vec<(Box<[u8]>, T)>>;

#[derive(Debug, Default)]
pub(in crate::engine::delivery) struct Outbox {
    demands: Rows<Demand>,
    grants: Rows<Grant>,
}

impl Outbox {
    pub(super) fn add_demand(&mut self, node: NodeIndex, queue: &[u8], demand: Demand) {
        self.demands.entry(node).or_default().push((queue.into(), demand));
    }

    pub(super) fn add_grant(&mut self, node: NodeIndex, queue: &[u8], grant: Grant) {
        self.grants.entry(node).or_default().push((queue.into(), grant));
    }

    #[inline]
    pub(in crate::engine::delivery) fn is_empty(&self) -> bool {
        self.demands.is_empty() && self.grants.is_empty()
    }
}

impl Delivery {
    #[inline(never)]
    pub(in crate::engine::delivery) fn send_permit_messages(&mut self, local: &mut Local, out: &mut Effects) {
        let Outbox { demands, grants } = std::mem::take(&mut self.permit_outbox);
        let nodes = &local.nodes;
        let demands = demands.into_iter().flat_map(|(node, rows)| {
            let messages = match nodes.runs_last_release(node) {
                true => Vec::from_iter(rows.into_iter().map(last_release::demand_message)),
                false => {
                    rows.chunks(ROWS_PER_MESSAGE).map(|rows| Message::Demands { rows: rows.into() }).collect()
                }
            };
            messages.into_iter().map(move |message| (node, message))
        });
        let grants = grants.into_iter().flat_map(|(node, rows)| {
            let messages = match nodes.runs_last_release(node) {
                true => Vec::from_iter(rows.into_iter().flat_map(last_release::grant_messages)),
                false => {
                    rows.chunks(ROWS_PER_MESSAGE).map(|rows| Message::Grants { rows: rows.into() }).collect()
                }
            };
            messages.into_iter().map(move |message| (node, message))
        });
        for (node, message) in Vec::from_iter(grants.chain(demands)) {
            self.routing.totals.messages += 1;
            local.nodes.send_if_supported(NodeSet::only(node), &message, out);
        }
    }
}
