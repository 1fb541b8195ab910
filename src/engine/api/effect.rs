//! The engine's output. The engine performs no I/O, so each step fills an [`Effects`] list with the replies,
//! messages and AOF records that its driver must send or write.
//!
//! The driver reads the effects, and then calls `Effects::clear`. To avoid allocations, an effect refers to
//! its jobs by handles into the buffers of `Effects`: a row is a job in a reply, and an image is a job in a
//! message to another node. A spilled body is read before the reply or message is sent.

mod appended;
mod limit;
mod spilled;

pub(crate) use appended::Appended;

use std::borrow::Cow;
use std::net::SocketAddr;
use std::sync::Arc;

use super::body::BodyView;
use super::input::{ClientId, LinkId, PeerLinkId};
use super::reply::Reply;
use crate::aof::NewSegment;
use crate::bus::{Durability, End, Features, Message, NodesConf, Notice, Sibling};
use crate::types::job_view::JobView;
use crate::types::{BodyArg, Ctime, Extras, JobId, JobImage, NodeId, QueueFigures, Span32, UnixMillis};

/// One action for the driver to perform. Effects must be performed in the order of their list.
#[derive(Clone, Debug)]
pub enum Effect {
    /// Answer a client's request.
    Reply {
        /// The client that sent the request.
        client: ClientId,
        /// The reply. Its job rows are stored in the enclosing [`Effects`].
        reply: Reply,
    },
    /// Durably store these changed policy rows, and the node table if it is included. If
    /// `Stored::replacements` has changed, rewrite all rows.
    SaveNodes(Box<NodesConf>),
    /// Connect to another node, and report the result with [`Input::LinkUp`](crate::engine::Input::LinkUp) or
    /// [`Input::LinkDown`](crate::engine::Input::LinkDown).
    OpenLink {
        /// The ID of the new link.
        link: LinkId,
        /// The peer's address.
        address: SocketAddr,
    },
    /// Close a link that this node opened, at once. The driver reports nothing more about it.
    CloseLink {
        /// The link.
        link: LinkId,
    },
    /// Set the protocol extensions that the peer supports on a link that this node opened. A link starts with
    /// `None`. Only messages that are sent after this effect may use the extensions.
    PeerFeatures {
        /// The link.
        link: LinkId,
        /// `None` for a Disque 1.0-rc1 node, or one from which nothing has been received yet.
        features: Option<Features>,
    },
    /// Send a message to another node. If the link is down, the message is dropped.
    Send {
        /// The link.
        to: SendTo,
        /// The message.
        message: Outgoing,
    },
    /// Write a segment, and report the result as `SpillInput::Written`.
    WriteSegment(Arc<NewSegment>),
    /// Count a spilled body that was corrupt.
    CorruptBodyDropped,
}

/// The link that a message goes out on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SendTo {
    /// A link that this node opened.
    Own(LinkId),
    /// A link that a peer opened. Only PONG is sent on it.
    Peer(PeerLinkId),
}

/// An outgoing message, which may refer to data in its [`Effects`]. [`Effects::message`] builds the full
/// message.
#[derive(Clone, Debug)]
pub enum Outgoing {
    /// A short message about one job.
    Notice {
        /// The job.
        job: JobId,
        /// The kind of notice.
        notice: Notice,
    },
    /// END.
    End {
        /// The job.
        job: JobId,
        /// How the job ended.
        end: End,
    },
    /// REPLJOB.
    ReplJob {
        /// The job.
        image: Image,
        /// Whether the receiver should skip the confirmation.
        no_reply: bool,
        /// Whether the receiver was added as a holder after the job's creation, which only this node knows so
        /// far.
        late_holder: bool,
    },
    /// REPLJOBS: the jobs of one batch.
    ReplJobs {
        /// The first job. The others are replicated to the same nodes.
        image: Image,
        /// The other jobs.
        siblings: Siblings,
    },
    /// SYNCJOB.
    SyncJob {
        /// The job.
        image: Image,
        /// As for REPLJOB.
        late_holder: bool,
    },
    /// YOURJOBS.
    YourJobs {
        /// The jobs.
        images: Images,
    },
    /// Any other message. These are infrequent, so they are boxed.
    Other(Box<Message<'static>>),
}

impl Outgoing {
    /// Returns what must be stored before the message may be sent.
    #[inline]
    pub fn durability(&self) -> Durability {
        match self {
            Outgoing::Notice { job, notice } => notice.durability(job),
            // This node must still know the new holder after a restart.
            Outgoing::ReplJob { late_holder: true, .. } | Outgoing::SyncJob { late_holder: true, .. } => {
                Durability::AfterLog
            }
            Outgoing::End { .. }
            | Outgoing::ReplJob { .. }
            | Outgoing::SyncJob { .. }
            | Outgoing::ReplJobs { .. } => Durability::Immediate,
            // The rule depends only on the kind of message, so an empty one will do.
            Outgoing::YourJobs { .. } => Message::YourJobs { jobs: Vec::new() }.durability(),
            Outgoing::Other(message) => message.durability(),
        }
    }

    /// Whether the message must wait until the step's AOF records are as durable as the configuration
    /// requires.
    #[inline]
    pub fn is_promise(&self) -> bool {
        self.durability() != Durability::Immediate
    }
}

/// A handle to a job image that is stored in the step's effects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Image(u32);

/// A handle to consecutive job images that are stored in the step's effects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Images {
    first: u32,
    len: u32,
}

/// A handle to the jobs of a batch after its first, which are stored in the step's effects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Siblings {
    first: u32,
    len: u32,
}

/// The fixed-size fields of an outgoing job image.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ImageFields {
    pub(crate) id: JobId,
    pub(crate) state: u8,
    pub(crate) flags: u8,
    pub(crate) replicate: u16,
    pub(crate) expires_at: UnixMillis,
    pub(crate) ctime: Ctime,
    pub(crate) delay: Span32,
    pub(crate) retry: Span32,
    pub(crate) nacks: u16,
    pub(crate) additional_deliveries: u16,
}

/// A job image whose variable-size fields are in the buffers of `Effects`.
#[derive(Debug)]
struct StoredImage {
    fields: ImageFields,
    queue: Range,
    body: RowBody,
    nodes: Range,
    extras: Extras<'static>,
}

/// The effects of one step, in order, with one buffer for all their variable-size data.
///
/// Reused from step to step, so that the steady state does not allocate.
#[derive(Debug, Default)]
pub struct Effects {
    list: Vec<Effect>,
    rows: Vec<JobRow>,
    images: Vec<StoredImage>,
    siblings: Vec<(JobId, Ctime, RowBody)>,
    /// The nodes that hold a replica, for all images.
    nodes: Vec<NodeId>,
    /// The queue names, short bodies and extras (optional fields) that rows and images refer to.
    bytes: Vec<u8>,
    /// The AOF records of the step.
    appended: Appended,
    /// See `Effects::with_whole_tables`.
    has_whole_tables: bool,
    reply_size: limit::ReplySize,
    /// `None` unless the step needs to read spilled bodies.
    spilled: Option<Box<spilled::SpilledBodies>>,
}

/// A job in a reply to a client.
#[derive(Debug)]
pub struct JobRow {
    /// Its ID.
    pub id: JobId,
    /// The number of NACKs.
    pub nacks: u16,
    /// How often it was queued again for other reasons.
    pub additional_deliveries: u16,
    queue: Range,
    body: RowBody,
    extras: Range,
}

/// A part of one of the buffers of `Effects`.
#[derive(Clone, Copy, Debug)]
struct Range {
    start: u32,
    len: u32,
}

#[derive(Debug)]
enum RowBody {
    Inline(Range),
    Shared(Arc<Vec<u8>>),
    /// An index into [`Effects::pending_bodies`].
    Spilled(u32),
}

/// The job rows of one reply, as a range in the list of all rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rows {
    first: u32,
    len: u32,
}

impl Rows {
    /// No row.
    #[cfg(feature = "internals")]
    pub const EMPTY: Rows = Rows { first: 0, len: 0 };

    /// Number of rows.
    pub fn len(self) -> usize {
        self.len as usize
    }

    /// Whether there is no row.
    pub fn is_empty(self) -> bool {
        self.len == 0
    }
}

/// The body of a job in a reply.
#[derive(Clone, Copy, Debug)]
pub enum BodyRef<'a> {
    /// A short body, which should be copied into the output.
    Inline(&'a [u8]),
    /// A long body, which should be written without copying.
    Shared(&'a Arc<Vec<u8>>),
}

impl BodyRef<'_> {
    /// The bytes.
    #[cfg(feature = "internals")]
    pub fn bytes(&self) -> &[u8] {
        match self {
            BodyRef::Inline(bytes) => bytes,
            BodyRef::Shared(bytes) => bytes,
        }
    }
}

impl Effects {
    /// Returns the views in the SHOWN messages of this step, to which the driver adds the workers.
    pub(crate) fn job_views_mut(&mut self) -> impl Iterator<Item = &mut JobView<'static>> {
        self.list.iter_mut().flat_map(|effect| match effect {
            Effect::Send { message: Outgoing::Other(message), .. } => match &mut **message {
                Message::Shown { views, .. } => views.as_mut_slice(),
                _ => &mut [],
            },
            _ => &mut [],
        })
    }

    /// Returns the statistics in the FIGURES message of this step, to which the driver adds the number of workers.
    pub(crate) fn queue_statistics_mut(&mut self) -> Option<&mut Vec<QueueFigures>> {
        self.list.iter_mut().find_map(|effect| match effect {
            Effect::Send { message: Outgoing::Other(message), .. } => match &mut **message {
                Message::Figures { queues, .. } => Some(queues),
                _ => None,
            },
            _ => None,
        })
    }

    /// An empty list.
    pub fn new() -> Effects {
        Effects::default()
    }

    /// An empty list for a driver that rewrites the whole node table. Each [`Effect::SaveNodes`] then has all
    /// nodes and all policy rows.
    #[cfg(feature = "internals")]
    pub fn with_whole_tables() -> Effects {
        Effects { has_whole_tables: true, ..Effects::default() }
    }

    /// Whether `Effect::SaveNodes` may carry only the policy rows that have changed.
    pub(crate) fn appends_policies(&self) -> bool {
        !self.has_whole_tables
    }

    /// The effects in order.
    pub fn iter(&self) -> std::slice::Iter<'_, Effect> {
        self.list.iter()
    }

    /// Whether there is nothing to do.
    #[cfg_attr(not(feature = "internals"), allow(dead_code, reason = "only tests ask"))]
    pub fn is_empty(&self) -> bool {
        self.list.is_empty()
    }

    /// Removes all effects, and frees the buffers if they have grown unusually large.
    pub fn clear(&mut self) {
        const KEEP_BYTES: usize = 1 << 20;
        self.list.clear();
        self.rows.clear();
        self.images.clear();
        self.siblings.clear();
        self.nodes.clear();
        self.bytes.clear();
        self.appended.clear();
        if self.needs_reads() {
            self.forget_reads();
        }
        if self.bytes.capacity() + self.appended.bytes.capacity() > KEEP_BYTES {
            self.appended = Appended::default();
            self.bytes = Vec::new();
            self.rows = Vec::new();
            self.images = Vec::new();
            self.siblings = Vec::new();
            self.nodes = Vec::new();
        }
    }

    /// The jobs of a reply.
    pub fn rows(&self, rows: Rows) -> &[JobRow] {
        &self.rows[rows.first as usize..][..rows.len as usize]
    }

    /// The queue name of a job.
    pub fn queue(&self, row: &JobRow) -> &[u8] {
        &self.bytes[row.queue.start as usize..][..row.queue.len as usize]
    }

    /// The body of a job. A spilled one is empty until its read has succeeded.
    pub fn body<'a>(&'a self, row: &'a JobRow) -> BodyRef<'a> {
        match &row.body {
            RowBody::Inline(at) => BodyRef::Inline(&self.bytes[at.start as usize..][..at.len as usize]),
            RowBody::Shared(bytes) => BodyRef::Shared(bytes),
            RowBody::Spilled(read) => BodyRef::Inline(self.spilled_bytes(*read)),
        }
    }

    /// The extras of a job.
    pub fn extras(&self, row: &JobRow) -> Extras<'_> {
        let bytes = &self.bytes[row.extras.start as usize..][..row.extras.len as usize];
        Extras::parse(bytes).expect("it was a list when the row was added")
    }

    /// Builds the full message for the bus codec.
    pub fn message<'a>(&'a self, outgoing: &Outgoing) -> Message<'a> {
        match outgoing {
            Outgoing::Notice { job, notice } => Message::Notice { job: *job, notice: *notice },
            Outgoing::End { job, end } => Message::End { job: *job, end: *end },
            Outgoing::ReplJob { image, no_reply, .. } => {
                Message::ReplJob { job: self.image(&self.images[image.0 as usize]), no_reply: *no_reply }
            }
            Outgoing::ReplJobs { image, siblings } => {
                let others = &self.siblings[siblings.first as usize..][..siblings.len as usize];
                let sibling = |(id, ctime, body): &'a (JobId, Ctime, RowBody)| Sibling {
                    id: *id,
                    ctime: *ctime,
                    body: BodyArg::Borrowed(self.body_bytes(body)),
                };
                let first = Box::new(self.image(&self.images[image.0 as usize]));
                Message::ReplJobs { first, others: others.iter().map(sibling).collect() }
            }
            Outgoing::SyncJob { image, .. } => {
                Message::SyncJob { job: self.image(&self.images[image.0 as usize]) }
            }
            Outgoing::YourJobs { images } => {
                let jobs = &self.images[images.first as usize..][..images.len as usize];
                Message::YourJobs { jobs: jobs.iter().map(|image| self.image(image)).collect() }
            }
            Outgoing::Other(message) => self.other_message(message),
        }
    }

    fn image<'a>(&'a self, stored: &'a StoredImage) -> JobImage<'a> {
        let StoredImage { fields, queue, body, nodes, extras } = stored;
        let body = self.body_bytes(body);
        JobImage {
            id: fields.id,
            state: fields.state,
            flags: fields.flags,
            replicate: fields.replicate,
            expires_at: fields.expires_at,
            ctime: fields.ctime,
            delay: fields.delay,
            retry: fields.retry,
            nacks: fields.nacks,
            additional_deliveries: fields.additional_deliveries,
            queue: Cow::Borrowed(&self.bytes[queue.start as usize..][..queue.len as usize]),
            body: BodyArg::Borrowed(body),
            nodes: Cow::Borrowed(&self.nodes[nodes.start as usize..][..nodes.len as usize]),
            extras: extras.borrowed(),
        }
    }

    fn body_bytes<'a>(&'a self, body: &'a RowBody) -> &'a [u8] {
        match body {
            RowBody::Inline(at) => &self.bytes[at.start as usize..][..at.len as usize],
            RowBody::Shared(bytes) => bytes,
            RowBody::Spilled(read) => self.spilled_bytes(*read),
        }
    }

    /// Returns how durable the AOF must be before this step's replies and confirming messages are sent.
    pub fn hold(&self) -> Hold {
        self.appended.hold
    }

    pub(crate) fn push(&mut self, effect: Effect) {
        self.list.push(effect);
    }

    #[inline]
    pub(crate) fn reply(&mut self, client: ClientId, reply: Reply) {
        // The rows that are added from now on belong to the next reply.
        self.reply_size.reset();
        self.list.push(Effect::Reply { client, reply });
    }

    /// Returns the index of the next row, to be passed to [`Effects::rows_since`].
    pub(crate) fn rows_mark(&self) -> u32 {
        self.rows.len() as u32
    }

    /// All rows added since the mark was taken.
    pub(crate) fn rows_since(&self, mark: u32) -> Rows {
        Rows { first: mark, len: self.rows.len() as u32 - mark }
    }

    /// Adds a job for the next reply, and counts it towards that reply's size.
    #[inline(always)]
    pub(crate) fn add_row(
        &mut self,
        id: JobId,
        queue: &[u8],
        body: BodyView<'_>,
        nacks: u16,
        additional_deliveries: u16,
        extras: &Extras<'_>,
    ) {
        self.reply_size.add_row(queue, body.len());
        let queue = self.add_bytes(queue);
        let body = self.add_body(&id, body);
        let extras = self.add_bytes(extras.bytes());
        self.rows.push(JobRow { id, nacks, additional_deliveries, queue, body, extras });
    }

    /// Sets an extra in the row that was added last, for a value that the job has from its queue.
    pub(crate) fn set_extra_of_last_row(&mut self, tag: crate::types::extras::Tag, value: &[u8]) {
        let Some(last) = self.rows.len().checked_sub(1) else { return };
        let extras = self.extras(&self.rows[last]).to_static().with(tag, value);
        self.rows[last].extras = self.add_bytes(extras.bytes());
    }

    /// Adds a job that is to be sent, or stored.
    pub(crate) fn add_image(
        &mut self,
        fields: ImageFields,
        queue: &[u8],
        body: BodyView<'_>,
        nodes: impl Iterator<Item = NodeId>,
        extras: &Extras<'static>,
    ) -> Image {
        let queue = self.add_bytes(queue);
        let body = self.add_body(&fields.id, body);
        let start = self.nodes.len() as u32;
        self.nodes.extend(nodes);
        let nodes = Range { start, len: self.nodes.len() as u32 - start };
        self.images.push(StoredImage { fields, queue, body, nodes, extras: extras.clone() });
        Image(self.images.len() as u32 - 1)
    }

    /// Adds the jobs of a batch after its first.
    pub(crate) fn add_siblings<'a>(
        &mut self,
        jobs: impl Iterator<Item = (JobId, Ctime, BodyView<'a>)>,
    ) -> Siblings {
        let first = self.siblings.len() as u32;
        for (id, ctime, body) in jobs {
            let body = self.add_body(&id, body);
            self.siblings.push((id, ctime, body));
        }
        Siblings { first, len: self.siblings.len() as u32 - first }
    }

    /// Returns the index of the next image, to be passed to [`Effects::images_since`].
    pub(crate) fn images_mark(&self) -> u32 {
        self.images.len() as u32
    }

    /// All images added since the mark was taken.
    pub(crate) fn images_since(&self, mark: u32) -> Images {
        Images { first: mark, len: self.images.len() as u32 - mark }
    }

    #[inline]
    fn add_body(&mut self, id: &JobId, body: BodyView<'_>) -> RowBody {
        match body {
            BodyView::Small(bytes) => RowBody::Inline(self.add_bytes(bytes)),
            BodyView::Shared(bytes) => RowBody::Shared(Arc::clone(bytes)),
            BodyView::Spilled(at) => RowBody::Spilled(self.add_read(id, at)),
        }
    }

    fn add_bytes(&mut self, bytes: &[u8]) -> Range {
        if bytes.is_empty() {
            return Range { start: 0, len: 0 };
        }
        let start = u32::try_from(self.bytes.len()).expect("one step yields less than 4 GiB of small bodies");
        self.bytes.extend_from_slice(bytes);
        Range { start, len: bytes.len() as u32 }
    }
}

/// How durable the AOF must be before a step's replies and confirming messages are sent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Hold {
    /// They need not wait.
    #[default]
    No,
    /// All records so far must be as durable as `appendfsync` requires.
    Policy,
    /// All records so far must be synced to disk, regardless of `appendfsync`.
    Disk,
}
