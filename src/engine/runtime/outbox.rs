//! Batches the messages of the ownership protocol. The router sends them at the end of the step.
//!
//! That protocol decides which node delivers a job (`replication/ownership/`).

use std::collections::BTreeMap;

use crate::bus::{Bid, JobReport, Message};
use crate::types::{JobId, NodeIndex};

/// The maximum number of jobs in one message.
const MAX_JOBS_PER_MESSAGE: usize = 1000;

/// The pending messages for each node, in order. Consecutive entries of the same kind share a message.
#[derive(Debug, Default)]
pub(crate) struct Outbox(BTreeMap<u16, Vec<Message<'static>>>);

impl Outbox {
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Adds this node's view of a job to a STATE message.
    pub(crate) fn report(&mut self, node: NodeIndex, report: JobReport) {
        let messages = self.0.entry(node.0).or_default();
        match messages.last_mut() {
            Some(Message::State { jobs }) if jobs.len() < MAX_JOBS_PER_MESSAGE => jobs.push(report),
            _ => messages.push(Message::State { jobs: vec![report] }),
        }
    }

    /// Adds a request for the ownership of a job to a BID message.
    pub(crate) fn bid(&mut self, node: NodeIndex, bid: Bid) {
        let messages = self.0.entry(node.0).or_default();
        match messages.last_mut() {
            Some(Message::Bids { bids }) if bids.len() < MAX_JOBS_PER_MESSAGE => bids.push(bid),
            _ => messages.push(Message::Bids { bids: vec![bid] }),
        }
    }

    /// Adds the approval of the bid `number` to a CONSENT message.
    pub(crate) fn consent(&mut self, node: NodeIndex, job: JobId, number: u32) {
        let messages = self.0.entry(node.0).or_default();
        match messages.last_mut() {
            Some(Message::Consent { bids }) if bids.len() < MAX_JOBS_PER_MESSAGE => bids.push((job, number)),
            _ => messages.push(Message::Consent { bids: vec![(job, number)] }),
        }
    }

    /// Adds a job of which this node has no replica to a LACKJOBS message.
    pub(crate) fn report_missing(&mut self, node: NodeIndex, job: JobId) {
        let messages = self.0.entry(node.0).or_default();
        match messages.last_mut() {
            Some(Message::LackJobs { jobs }) if jobs.len() < MAX_JOBS_PER_MESSAGE => jobs.push(job),
            _ => messages.push(Message::LackJobs { jobs: vec![job] }),
        }
    }

    /// Removes and returns all pending messages.
    pub(crate) fn take(&mut self) -> impl Iterator<Item = (NodeIndex, Vec<Message<'static>>)> + use<> {
        std::mem::take(&mut self.0).into_iter().map(|(node, messages)| (NodeIndex(node), messages))
    }
}
