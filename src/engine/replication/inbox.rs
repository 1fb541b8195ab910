//! The messages about the owner and the end of a job, but for those that every job needs.

use super::Replicator;
use crate::bus::internal::Message;
use crate::engine::api::effect::Effects;
use crate::engine::runtime::event::Event;
use crate::engine::store::Store;
use crate::engine::store::phase::Phase;
use crate::types::NodeIndex;

impl Replicator {
    /// Takes in such a message. Returns any other.
    pub(crate) fn message<'a>(
        &mut self,
        store: &mut Store,
        sender: NodeIndex,
        message: Message<'a>,
        out: &mut Effects,
    ) -> Option<Message<'a>> {
        match message {
            Message::State { jobs } => self.state_message(store, sender, &jobs, out),
            Message::Bids { bids } => bids.iter().for_each(|bid| self.bid_message(store, sender, bid, out)),
            Message::Consent { bids } => self.consent_message(store, sender, &bids),
            Message::LackJobs { jobs } => {
                jobs.into_iter().for_each(|job| self.lack_message(store, sender, job, out))
            }
            Message::YourJobs { jobs } => {
                for job in jobs {
                    let id = job.id;
                    self.import(store, sender, job, out);
                    if store.jobs.find(&id).is_none_or(|index| store.jobs[index].phase == Phase::Ended) {
                        store.emit(Event::TransferVoid(id));
                    }
                }
            }
            Message::Holders { job, nodes } => self.holders_message(store, sender, job, &nodes, out),
            Message::Stored { ends } => self.stored_message(store, sender, ends, out),
            Message::Settled { ends } => self.settled_message(store, sender, ends, out),
            Message::Cancelled { jobs } => jobs.iter().for_each(|job| self.note_cancelled(store, job, out)),
            Message::Stopping => self.stopping_message(store, sender),
            other => return self.legacy_message(store, sender, other, out),
        }
        None
    }
}
