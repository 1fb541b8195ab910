//! The released types for the engine's output, as a facade over the core (see `compat/mod.rs`).
//!
//! Released enums cannot gain variants, so they are frozen copies, which `released_enum!` declares together
//! with their conversions. A `from_core` block converts the variants that only the core has. `Effects` keeps
//! the core's effects, and beside them a converted list for the driver to read.

use std::borrow::Cow;
use std::net::SocketAddr;

use super::Reply;
use crate::bus::internal::Message as CoreMessage;
use crate::bus::{Features, NodesConf, Notice};
use crate::compat::bus::Message;
use crate::compat::{Convert, released_enum};
use crate::engine::internal::{self, Effect as CoreEffect, Fetch, Outgoing as CoreOutgoing};
use crate::engine::{BodyRef, ClientId, Hold, Image, Images, JobRow, LinkId, Rows, SendTo, Siblings};
use crate::types::{Extras, JobId, PendingBody};

released_enum! {
    /// An action that the driver must perform. Effects must be performed in order.
    #[derive(Debug)]
    pub enum Effect = CoreEffect {
        /// Answer a client's request.
        Reply { client: ClientId, reply: Reply },
        /// Write the node table to disk, durably.
        SaveNodes(value: Box<NodesConf>),
        /// Connect to another node, and report the result with
        /// [`Input::LinkUp`](crate::engine::Input::LinkUp) or
        /// [`Input::LinkDown`](crate::engine::Input::LinkDown).
        OpenLink { link: LinkId, address: SocketAddr },
        /// Close a link that this node opened, at once. No further input is reported for it.
        CloseLink { link: LinkId },
        /// Set the features of the peer on a link that this node opened. A link begins with `None`. Only
        /// messages that are sent after this effect may use the features.
        PeerFeatures { link: LinkId, features: Option<Features> },
        /// Send a message to another node. Nothing is done if the link is not up.
        Send { to: SendTo, message: Outgoing },
    }
    from_core -> Option<Effect> {
        CoreEffect::WriteSegment(_) | CoreEffect::CorruptBodyDropped => None,
    }
}

released_enum! {
    /// An outgoing message in compact form. [`Effects::message`] expands it.
    #[derive(Clone, Debug)]
    pub enum Outgoing = CoreOutgoing {
        /// About one job, by its ID.
        Notice { job: JobId, notice: Notice },
        /// REPLJOB.
        ReplJob { image: Image, no_reply: bool, late_holder: bool },
        /// REPLJOBS: a job, and those that were added with it.
        ReplJobs { image: Image, siblings: Siblings },
        /// SYNCJOB.
        SyncJob { image: Image, late_holder: bool },
        /// YOURJOBS.
        YourJobs { images: Images },
        /// Any other message. These are infrequent.
        Other(value: Box<Message<'static>>),
    }
    from_core -> Outgoing {
        CoreOutgoing::End { job, end } => Outgoing::Other(Box::new(CoreMessage::End { job, end }.convert())),
    }
}

impl Convert<Box<CoreMessage<'static>>> for Box<Message<'static>> {
    fn convert(self) -> Box<CoreMessage<'static>> {
        Box::new(self.into_wire())
    }
}

impl Convert<Box<Message<'static>>> for Box<CoreMessage<'static>> {
    fn convert(self) -> Box<Message<'static>> {
        Box::new((*self).convert())
    }
}

impl Outgoing {
    /// Returns whether the message must wait until the step's records are as durable as the configuration
    /// requires. That applies to a message that:
    ///
    /// * confirms that something is stored here;
    /// * lets the receiver forget something that is stored here;
    /// * hands over something that must no longer be here; or
    /// * gives the receiver a replica, which this node must remember.
    pub fn is_promise(&self) -> bool {
        match self {
            Outgoing::Other(message) => matches!(
                **message,
                Message::KeyIs { .. }
                    | Message::GotJobs { .. }
                    | Message::Group(_)
                    // A carrier of a later message that must wait (see `compat/bus.rs`).
                    | Message::Kept { question: 0, whole: true, .. }
            ),
            _ => self.to_core().is_promise(),
        }
    }

    fn to_core(&self) -> CoreOutgoing {
        self.clone().convert()
    }
}

/// The effects of one step, in order, with one buffer for all their variable-size data.
///
/// It can be reused from step to step.
#[derive(Debug)]
pub struct Effects {
    core: internal::Effects,
    list: Vec<Effect>,
    /// The index among the core's effects of each entry of `list`.
    core_indexes: Vec<usize>,
}

impl Default for Effects {
    fn default() -> Effects {
        Effects { core: internal::Effects::with_whole_tables(), list: Vec::new(), core_indexes: Vec::new() }
    }
}

impl Effects {
    /// Creates an empty list.
    pub fn new() -> Effects {
        Effects::default()
    }

    /// Runs `step` on the core's effects, and converts the effects that it adds. Returns the added core
    /// effects.
    pub(in crate::compat) fn record(&mut self, step: impl FnOnce(&mut internal::Effects)) -> &[CoreEffect] {
        let before = self.core.iter().len();
        step(&mut self.core);
        let added = &self.core.iter().as_slice()[before..];
        for (index, effect) in (before..).zip(added) {
            if let Some(effect) = Convert::<Option<Effect>>::convert(effect.clone()) {
                self.list.push(effect);
                self.core_indexes.push(index);
            }
        }
        added
    }

    pub(in crate::compat) fn core(&self) -> &internal::Effects {
        &self.core
    }

    /// Returns the core's form of a reply. A released reply lacks the fields that the core has added, so a
    /// reply inside `list` is recognized by its address, and its original is returned.
    pub(in crate::compat) fn core_reply(&self, reply: &Reply) -> Cow<'_, internal::Reply> {
        // For a reply outside `list`, this yields an index that is out of range, and the reply is converted.
        let offset = std::ptr::from_ref(reply).addr().wrapping_sub(self.list.as_ptr().addr());
        match self
            .core_indexes
            .get(offset / size_of::<Effect>())
            .and_then(|index| self.core.iter().nth(*index))
        {
            Some(CoreEffect::Reply { reply, .. }) => Cow::Borrowed(reply),
            _ => Cow::Owned(reply.clone().convert()),
        }
    }

    /// The effects in order.
    pub fn iter(&self) -> std::slice::Iter<'_, Effect> {
        self.list.iter()
    }

    /// Whether there is nothing to do.
    pub fn is_empty(&self) -> bool {
        self.list.is_empty()
    }

    /// Removes all effects, and frees buffers that have grown unusually large.
    pub fn clear(&mut self) {
        self.core.clear();
        self.list.clear();
        self.core_indexes.clear();
    }

    /// Expands an outgoing message into the form that the bus codec encodes.
    pub fn message<'a>(&'a self, outgoing: &'a Outgoing) -> Message<'a> {
        self.core.message(&outgoing.to_core()).convert()
    }

    /// The reads for the bodies that [`Effects::message`] leaves empty for now, in the order of the message.
    pub fn missing_bodies(&self, outgoing: &Outgoing) -> Vec<PendingBody> {
        self.core.missing_bodies(&outgoing.to_core())
    }

    /// The jobs of a reply.
    pub fn rows(&self, rows: Rows) -> &[JobRow] {
        self.core.rows(rows)
    }

    /// The queue name of a job.
    pub fn queue(&self, row: &JobRow) -> &[u8] {
        self.core.queue(row)
    }

    /// The body of a job. A spilled one is empty until its read has succeeded.
    pub fn body<'a>(&'a self, row: &'a JobRow) -> BodyRef<'a> {
        self.core.body(row)
    }

    /// Returns the optional attributes (extras) of a job.
    pub fn extras(&self, row: &JobRow) -> Extras<'_> {
        self.core.extras(row)
    }

    /// Returns the kinds and payloads of the records for the append-only file. They must be appended before
    /// any other effect is performed.
    pub fn appended(&self) -> impl Iterator<Item = (u8, &[u8])> {
        self.core.appended()
    }

    /// Returns how durable the records must be before replies and confirming messages are sent.
    pub fn hold(&self) -> Hold {
        self.core.hold()
    }

    /// Returns the bytes held for job rows, which the driver accounts for while it writes a large reply.
    pub fn scratch_len(&self) -> usize {
        self.core.scratch_len()
    }

    /// Returns whether the step needs spilled bodies to be read.
    pub fn needs_reads(&self) -> bool {
        self.core.needs_reads()
    }

    /// The reads that replies and messages wait for.
    pub fn pending_bodies(&self) -> &[PendingBody] {
        self.core.pending_bodies()
    }

    /// Takes the reads that the engine itself waits for.
    pub fn take_fetches(&mut self) -> Vec<Fetch> {
        self.core.take_fetches()
    }

    /// Returns the pending read for a job whose details lack their body.
    pub fn shown_body(&self, id: &JobId) -> Option<&PendingBody> {
        self.core.shown_body(id)
    }
}
