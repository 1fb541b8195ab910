//! The released effects.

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
    /// One thing to do. Effects stand in one list, and their order is part of the promise.
    #[derive(Debug)]
    pub enum Effect = CoreEffect {
        /// Answer a client's request.
        Reply { client: ClientId, reply: Reply },
        /// Write the node table to disk, durably.
        SaveNodes(value: Box<NodesConf>),
        /// Connect to another node, and tell with [`Input::LinkUp`](crate::engine::Input::LinkUp) or
        /// [`Input::LinkDown`](crate::engine::Input::LinkDown) how it went.
        OpenLink { link: LinkId, address: SocketAddr },
        /// Give up a link that this node opened, at once. Nothing more is heard of it.
        CloseLink { link: LinkId },
        /// What the node at the other end of a link that this node opened understands beyond RC1's protocol. A link
        /// begins with `None`; what is sent after this effect may use the features, what was sent before may not.
        PeerFeatures { link: LinkId, features: Option<Features> },
        /// Say something to another node. If the link is not up (any more), nothing is done.
        Send { to: SendTo, message: Outgoing },
    }
    from_core -> Option<Effect> {
        CoreEffect::WriteSegment(_) | CoreEffect::CorruptBodyDropped => None,
    }
}

released_enum! {
    /// A message on its way out; [`Effects::message`] shows it whole.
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
        /// Anything else; none of it is frequent.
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
    /// Whether it tells another node that something is stored here, lets it forget what is stored here, hands it what must
    /// not be here any more, or makes a holder of it that this node must go on knowing: then it must not leave before what
    /// the step appends is as safe as the operator wants it.
    pub fn is_promise(&self) -> bool {
        match self {
            Outgoing::Other(message) => matches!(
                **message,
                Message::KeyIs { .. }
                    | Message::GotJobs { .. }
                    | Message::Group(_)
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
    /// For each of the list, its place among the core's effects.
    places: Vec<usize>,
}

impl Default for Effects {
    fn default() -> Effects {
        Effects { core: internal::Effects::with_whole_tables(), list: Vec::new(), places: Vec::new() }
    }
}

impl Effects {
    /// An empty list.
    pub fn new() -> Effects {
        Effects::default()
    }

    /// Lets the core add effects, and returns them.
    pub(in crate::compat) fn record(&mut self, step: impl FnOnce(&mut internal::Effects)) -> &[CoreEffect] {
        let before = self.core.iter().len();
        step(&mut self.core);
        let added = &self.core.iter().as_slice()[before..];
        for (place, effect) in (before..).zip(added) {
            if let Some(effect) = Convert::<Option<Effect>>::convert(effect.clone()) {
                self.list.push(effect);
                self.places.push(place);
            }
        }
        added
    }

    pub(in crate::compat) fn core(&self) -> &internal::Effects {
        &self.core
    }

    /// The core's form of a reply. A released reply has no room for what the core has added, so one that stands among these
    /// effects is recognized by its address.
    pub(in crate::compat) fn core_reply(&self, reply: &Reply) -> Cow<'_, internal::Reply> {
        let offset = std::ptr::from_ref(reply).addr().wrapping_sub(self.list.as_ptr().addr());
        match self.places.get(offset / size_of::<Effect>()).and_then(|place| self.core.iter().nth(*place)) {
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

    /// Forgets everything; buffers that grew far beyond the usual are given back.
    pub fn clear(&mut self) {
        self.core.clear();
        self.list.clear();
        self.places.clear();
    }

    /// A message as the codec takes it.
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

    /// What only some jobs have.
    pub fn extras(&self, row: &JobRow) -> Extras<'_> {
        self.core.extras(row)
    }

    /// What is to be appended to the append-only file: kinds and payloads of records. It must be appended before any
    /// other effect is performed.
    pub fn appended(&self) -> impl Iterator<Item = (u8, &[u8])> {
        self.core.appended()
    }

    /// What replies, and messages that confirm something, must wait for.
    pub fn hold(&self) -> Hold {
        self.core.hold()
    }

    /// Bytes held for rows: what the shell counts while a large reply is being written.
    pub fn scratch_len(&self) -> usize {
        self.core.scratch_len()
    }

    /// Whether the step has left something to read.
    pub fn needs_reads(&self) -> bool {
        self.core.needs_reads()
    }

    /// The reads that replies and messages wait for.
    pub fn pending_bodies(&self) -> &[PendingBody] {
        self.core.pending_bodies()
    }

    /// Takes out the reads that the engine itself waits for.
    pub fn take_fetches(&mut self) -> Vec<Fetch> {
        self.core.take_fetches()
    }

    /// The read for a job whose details lack their body.
    pub fn shown_body(&self, id: &JobId) -> Option<&PendingBody> {
        self.core.shown_body(id)
    }
}
