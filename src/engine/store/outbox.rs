//! Messages to other nodes: which nodes get one, and how a job is written into it.

use super::Store;
use super::lifecycle::due::long_lease_left;
use crate::bus::internal::Message;
use crate::bus::{Counts, Notice, Totals};
use crate::engine::api::effect::{Effects, Image, ImageFields, Outgoing};
use crate::engine::runtime::handles::JobIndex;
use crate::types::extras::FIRST_DELAY;
use crate::types::{JobId, Millis, NodeIndex, NodeSet, Span32};

impl Store {
    /// Tells one node something about a job.
    pub(crate) fn tell(&mut self, node: NodeIndex, job: JobId, notice: Notice, out: &mut Effects) {
        self.nodes.send(node, Outgoing::Notice { job, notice }, out);
    }

    /// Tells several nodes something about a job; this node is not among them even if it is in the set.
    pub(crate) fn tell_all(&mut self, nodes: NodeSet, job: JobId, notice: Notice, out: &mut Effects) {
        for node in nodes.intersection(self.nodes.linked()).iter() {
            self.tell(node, job, notice, out);
        }
    }

    /// The nodes that a job can be sent to now, with everything that it has. On a new link a node is spoken to as one of RC1
    /// until it says what it knows, and would get the job without its extras: it is asked a moment later.
    pub(crate) fn takers_of(&self, index: JobIndex) -> NodeSet {
        let linked = self.nodes.linked();
        if self.jobs.extras(&self.jobs[index]).is_empty() {
            linked
        } else {
            linked.without(self.nodes.silent_nodes())
        }
    }

    /// Writes a job down as it is sent, with the nodes that may hold it. `delay` is how long the receiver must wait
    /// before it may queue the job at all.
    pub(crate) fn image_of(&self, index: JobIndex, delay: Span32, out: &mut Effects) -> Image {
        let job = &self.jobs[index];
        let fields = ImageFields {
            id: job.id,
            state: job.state() as u8,
            flags: job.flags.to_wire(),
            replicate: u16::from(job.replicate),
            expires_at: job.expires_at,
            ctime: job.ctime,
            delay,
            retry: job.retry,
            nacks: job.nacks,
            additional_deliveries: job.additional_deliveries,
        };
        let nodes = job.holders().iter().map(|node| self.nodes.id(node));
        let (queue, extras) = (self.queue_name_of(job).unwrap_or_default(), self.jobs.extras(job));
        // The receiver sees only what is left of the delay, but needs all of it to tell when half of the job's life is over.
        let is_long = job.delay.millis().0 > job.expires_at.since(job.ctime.millis()).0 / 100;
        if delay != job.delay && is_long && extras.get(FIRST_DELAY).is_none() {
            let extras = extras.with(FIRST_DELAY, &job.delay.millis().0.to_le_bytes());
            return out.add_image(fields, queue, &job.body, nodes, &extras);
        }
        out.add_image(fields, queue, &job.body, nodes, extras)
    }

    /// Tells all other holders that this node has the job in its queue: they wait another retry period, and the one
    /// that has it queued too, and loses the comparison, gives it up.
    pub(crate) fn tell_that_queued(&mut self, index: JobIndex, counts: Counts, out: &mut Effects) {
        self.tell_that_queued_to(self.jobs[index].holders(), index, counts, out);
    }

    /// Tells some nodes so.
    pub(crate) fn tell_that_queued_to(
        &mut self,
        nodes: NodeSet,
        index: JobIndex,
        counts: Counts,
        out: &mut Effects,
    ) {
        let job = &self.jobs[index];
        let totals = Some(Totals { nacks: job.nacks, additional_deliveries: job.additional_deliveries });
        self.tell_all(nodes, job.id, Notice::Queued { counts, totals }, out);
    }

    /// Tells some nodes that a job is held back here, and for how long: none of them queues it before. Nodes that do not
    /// know the message wait for a retry period, and ask again.
    pub(crate) fn tell_that_held_to(
        &mut self,
        nodes: NodeSet,
        index: JobIndex,
        pause: Millis,
        counts: Counts,
        out: &mut Effects,
    ) {
        let job = &self.jobs[index];
        if !job.is_shared() {
            return;
        }
        let able = nodes.intersection(self.nodes.those_with_backoff());
        let (id, others) = (job.id, nodes.without(able));
        let totals = Totals { nacks: job.nacks, additional_deliveries: job.additional_deliveries };
        let message = Message::HeldBack { job: id, pause, totals };
        self.nodes.send_all(able, &message, out);
        if counts == Counts::NONE {
            self.tell_all(others, id, Notice::Working, out);
        } else {
            self.tell_all(others, id, Notice::Queued { counts, totals: Some(totals) }, out);
        }
    }

    /// Sends a message to those of these nodes that have the features that it needs.
    pub(crate) fn send_if_supported(
        &mut self,
        nodes: NodeSet,
        message: &Message<'static>,
        out: &mut Effects,
    ) {
        let able =
            message.needs().map_or(nodes, |features| nodes.intersection(self.nodes.those_with(features)));
        self.nodes.send_all(able, message, out);
    }

    /// Tells some nodes that a worker of this node has the job.
    pub(crate) fn tell_leased(&mut self, nodes: NodeSet, index: JobIndex, out: &mut Effects) {
        self.tell_all(nodes, self.jobs[index].id, Notice::Working, out);
        self.tell_long_lease(nodes, index, out);
    }

    /// Tells some nodes of a lease that outlasts the retry time, so that they honour it even if this node fails.
    #[cold]
    pub(super) fn tell_long_lease(&mut self, nodes: NodeSet, index: JobIndex, out: &mut Effects) {
        let job = &self.jobs[index];
        if job.is_shared()
            && let Some(left) = long_lease_left(job, self.rt.now)
        {
            self.send_if_supported(nodes, &Message::Lease { job: job.id, left }, out);
        }
    }
}
