//! Dispatches the messages about a job's owner and end. The most frequent ones, such as END, go from the router
//! straight to their handlers.

use super::Replicator;
use crate::bus::Message;
use crate::engine::api::Effects;
use crate::engine::local::Local;
use crate::engine::runtime::Event;
use crate::engine::store::Phase;
use crate::types::NodeIndex;

/// How many jobs of a message are looked up together. In a takeover, nearly every lookup misses the cache.
const PREFETCHED_JOBS: usize = 32;

impl Replicator {
    /// Handles a message of the replication protocol.
    pub(crate) fn message(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        message: Message<'_>,
        out: &mut Effects,
    ) {
        match message {
            Message::State { jobs } => {
                for reports in jobs.chunks(PREFETCHED_JOBS) {
                    local.store.jobs.prefetch(reports.iter().map(|report| &report.job));
                    self.state_message(local, sender, reports, out);
                }
            }
            Message::Bids { bids } => {
                for bids in bids.chunks(PREFETCHED_JOBS) {
                    local.store.jobs.prefetch(bids.iter().map(|bid| &bid.report.job));
                    bids.iter().for_each(|bid| self.bid_message(local, sender, bid, out));
                }
            }
            Message::Consent { bids } => {
                for bids in bids.chunks(PREFETCHED_JOBS) {
                    local.store.jobs.prefetch(bids.iter().map(|(id, _)| id));
                    self.consent_message(local, sender, bids);
                }
            }
            Message::LackJobs { jobs } => {
                jobs.into_iter().for_each(|job| self.lack_message(local, sender, job, out))
            }
            Message::YourJobs { jobs } => {
                for job in jobs {
                    let id = job.id;
                    self.import(local, sender, job, out);
                    // The job was sent for this node's workers. If it is not live here, routing must look for
                    // another.
                    if local
                        .store
                        .jobs
                        .find(&id)
                        .is_none_or(|index| local.store.jobs[index].phase == Phase::Ended)
                    {
                        local.store.emit(Event::TransferredJobEnded { job: id, from: sender });
                    }
                }
            }
            Message::Holders { job, nodes } => self.holders_message(local, sender, job, &nodes, out),
            Message::Stored { ends } => self.stored_message(local, sender, ends, out),
            Message::Settled { ends } => self.settled_message(local, sender, ends, out),
            Message::Cancelled { jobs } => jobs.iter().for_each(|job| self.note_cancelled(local, job, out)),
            Message::Replicas { status } => self.replicas_message(local, sender, *status),
            Message::Stopping => self.stopping_message(local, sender),
            other => self.rc1_message(local, sender, other, out),
        }
    }
}
