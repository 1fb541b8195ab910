//! Messages to the bytes of one link, in the dialect that the peer understands.

use super::batch;
use super::checksum;
use super::cluster_mark::ClusterMark;
use super::encode::{Reader, encode, encode_your_jobs};
use super::frame::MAX_FRAME_LEN;
use super::header::{Envelope, Features, HEADER_LEN, Header, set_len};
use super::instance::InstanceId;
use super::link_note::LinkNote;
use super::message::{MAX_JOBS, Message, kind};
use super::protection::Protection;
use super::session::{LinkNonce, Sealer};
use super::transit;
use crate::types::limits::MAX_BULK_LEN;
use crate::types::{Extras, JobImage, NodeId, UnixMillis};

/// Length from which a batch is closed: 64 KiB.
///
/// Long enough that header and checksum do not count, short enough that the peer need not wait for much before it
/// can begin, and that it copies little together.
const BATCH_BYTES: usize = 64 * 1024;

/// Room that an idle writer keeps.
const KEEP_BYTES: usize = 256 * 1024;

/// Most bytes that one YOURJOBS has as a frame, unless a single job has more.
const YOURJOBS_BYTES: usize = 16 * 1024 * 1024;

// A job that takes all that clients can give still fits, behind a batch that is almost full.
const _: () = assert!(
    BATCH_BYTES
        + HEADER_LEN
        + 8
        + JobImage::MIN_LEN
        + 2 * MAX_BULK_LEN
        + Extras::MAX_LEN
        + NodeId::TEXT_LEN * JobImage::MAX_NODES
        <= MAX_FRAME_LEN
);

/// What one link still has to carry.
///
/// To a peer that announced nothing each message becomes the frame that an RC1 node would send; so it does if the
/// header announces nothing. To others:
///
/// * with [`Features::BATCH`], all messages but PING, PONG and MEET go into batches, in order; a batch is closed when
///   bytes are taken, when one of those three comes in between, or when it is long enough;
/// * with [`Features::CHECKSUM`], every frame has a checksum.
///
/// Once the buffer has grown to what the link needs, nothing is allocated, unless that is much.
#[derive(Debug, Default)]
pub struct FrameWriter {
    buffer: Vec<u8>,
    /// Where what was not consumed yet begins.
    start: usize,
    /// The batch that is not closed yet; it ends with the buffer.
    batch: Option<Batch>,
    peer: Option<Features>,
    frames: u64,
    mark: Option<ClusterMark>,
    instance: Option<InstanceId>,
    /// What is done to frames before they leave; nothing without a secret.
    protection: Option<Box<Protection>>,
}

#[derive(Clone, Copy, Debug)]
struct Batch {
    /// Where it begins.
    start: usize,
    /// Whether it gets a checksum.
    sealed: bool,
}

impl FrameWriter {
    /// A writer for a new link, whose peer has announced nothing yet.
    pub fn new() -> FrameWriter {
        FrameWriter::default()
    }

    /// Sets the mark that PING, PONG and MEET bear from now on.
    pub fn set_mark(&mut self, mark: Option<ClusterMark>) {
        self.mark = mark;
    }

    /// Sets the instance ID that PING, PONG and MEET bear from now on.
    pub(crate) fn set_instance(&mut self, instance: InstanceId) {
        self.instance = Some(instance);
    }

    /// Puts a note behind the messages. False if the peer could not skip it, and nothing was done.
    pub(crate) fn push_note(&mut self, header: &Header, note: LinkNote<'_>) -> bool {
        let is_understood = self.speaks(header, Features::BATCH.and(Features::SKIPS));
        if is_understood {
            self.close_batch();
            self.open_batch(header, UnixMillis(0));
            note.encode(&mut self.buffer);
            self.close_batch();
        }
        is_understood
    }

    /// Sets what the peer announced on this link. What was pushed before stays as it is.
    pub fn set_features(&mut self, peer: Option<Features>) {
        if peer != self.peer {
            self.close_batch();
            self.peer = peer;
        }
    }

    /// Puts a message behind the others. False if the peer does not know such messages, and nothing was done.
    ///
    /// `now` is the time of sending, for what is told as time left. Jobs of a YOURJOBS that are too many or too long
    /// for one message go in several; there must be one.
    #[doc(hidden)]
    pub fn push_message(&mut self, header: &Header, message: &Message<'_>, now: UnixMillis) -> bool {
        // Most messages are of these kinds, and follow others of their turn.
        let is_frequent = match message {
            Message::Notice { .. } => true,
            Message::ReplJob { job, .. } => !job.body.bytes().is_empty(),
            Message::End { .. } => self.peer_has(Features::OWNERSHIP),
            _ => false,
        };
        if self.batch.is_some() && is_frequent {
            return self.push_to_batch(message, now);
        }
        self.push_any(header, message, now)
    }

    #[inline(always)]
    fn push_to_batch(&mut self, message: &Message<'_>, now: UnixMillis) -> bool {
        batch::encode(message, self.peer.unwrap_or_default(), now, &mut self.buffer);
        self.close_long_batch();
        true
    }

    #[inline(never)]
    fn push_any(&mut self, header: &Header, message: &Message<'_>, now: UnixMillis) -> bool {
        match message {
            Message::Ping { .. } | Message::Pong { .. } | Message::Meet { .. } => {
                self.close_batch();
                self.push_frame(header, message, now)
            }
            Message::YourJobs { jobs } => {
                self.push_jobs(header, jobs, now);
                true
            }
            Message::ReplJobs { first, others } if !self.peer_has(Features::BATCH.and(Features::SKIPS)) => {
                self.push_message(header, &Message::ReplJob { job: (**first).clone(), no_reply: false }, now);
                for job in others {
                    self.push_message(
                        header,
                        &Message::ReplJob { job: job.image(first), no_reply: false },
                        now,
                    );
                }
                true
            }
            _ if message.needs().is_some_and(|feature| !self.peer_has(feature)) => false,
            // The link may have been replaced since the replica was made, and this peer would take its body for empty.
            Message::ReplJob { job, .. } | Message::SyncJob { job }
                if job.extras.body_reference().is_some() && !self.peer_has(Features::BODY_REFERENCES) =>
            {
                false
            }
            _ if self.batch.is_some() || self.speaks(header, Features::BATCH) => {
                self.open_batch(header, now);
                self.push_to_batch(message, now)
            }
            _ => self.push_frame(header, message, now),
        }
    }

    /// All bytes that the link shall carry next, whole frames but for what was consumed of the first. None although some
    /// are pending, if they wait for the other side to agree on a seal.
    pub fn bytes(&mut self) -> &[u8] {
        self.close_batch();
        if let Some(protection) = &mut self.protection {
            let end = protection.prepare(&mut self.buffer, self.start);
            return &self.buffer[self.start..end];
        }
        &self.buffer[self.start..]
    }

    /// Forgets the first `len` bytes, which are on their way; at most as many as [`FrameWriter::bytes`] gave.
    pub fn consume(&mut self, len: usize) {
        let given_out = self.batch.map_or(self.buffer.len(), |batch| batch.start) - self.start;
        assert!(len <= given_out, "{len} bytes are consumed of {given_out}");
        self.start += len;
        // Moving fewer bytes than were sent since the last time keeps the cost of a slow link linear.
        if self.start * 2 >= self.buffer.len() {
            self.buffer.drain(..self.start);
            if let Some(batch) = &mut self.batch {
                batch.start -= self.start;
            }
            if let Some(protection) = &mut self.protection {
                protection.forget(self.start);
            }
            self.start = 0;
        }
        if self.buffer.capacity() > KEEP_BYTES && self.buffer.len() < KEEP_BYTES / 4 {
            self.buffer.shrink_to(KEEP_BYTES);
        }
    }

    /// How many bytes are not on their way yet.
    pub fn pending(&self) -> usize {
        self.buffer.len() - self.start
    }

    /// How many frames were begun since this was last asked.
    pub fn take_frames(&mut self) -> u64 {
        std::mem::take(&mut self.frames)
    }

    /// Bytes of memory held.
    pub fn heap_bytes(&self) -> usize {
        self.buffer.capacity()
    }

    /// The first frame says `nonce`, and what follows it waits until the other side has answered.
    pub(super) fn greet_with(&mut self, nonce: LinkNonce) {
        self.protection = Some(Box::new(Protection::Greeting { nonce }));
    }

    /// The other side has agreed: what waits is sealed, from the greeting on, which the other has not read yet.
    pub(super) fn seal_with(&mut self, sealer: Box<Sealer>) {
        self.close_batch();
        if let Some(protection) = &mut self.protection {
            protection.agree(sealer, &mut self.buffer);
        }
    }

    /// The other side has said its nonce: this one says its own, and seals all that follows.
    pub(super) fn answer_with(&mut self, nonce: &LinkNonce, sealer: Box<Sealer>) {
        self.close_batch();
        self.protection = Some(Box::new(Protection::answer(nonce, sealer, &mut self.buffer)));
        self.frames += 1;
    }

    /// The other side does not seal: what waits may leave.
    pub(super) fn stay_plain(&mut self) {
        self.protection = None;
    }

    /// Whether frames get a checksum. A seal is more than that.
    fn adds_checksum(&self, header: &Header) -> bool {
        self.protection.is_none() && self.speaks(header, Features::CHECKSUM)
    }

    /// Whether both sides announce a feature.
    fn speaks(&self, header: &Header, feature: Features) -> bool {
        self.peer_has(feature) && header.features.is_some_and(|features| features.contains(feature))
    }

    fn peer_has(&self, feature: Features) -> bool {
        self.peer.is_some_and(|features| features.contains(feature))
    }

    fn push_frame(&mut self, header: &Header, message: &Message<'_>, now: UnixMillis) -> bool {
        let start = self.buffer.len();
        let reader = if self.peer.is_some() { Reader::Capable } else { Reader::Anyone };
        let encoded = encode(header, message, reader, now, &mut self.buffer);
        if encoded {
            if let Some(mark) = self.mark {
                mark.put(&mut self.buffer[start..]);
            }
            if let Some(instance) = self.instance {
                instance.put(&mut self.buffer[start..]);
            }
            self.frames += 1;
            self.seal(header, start);
        }
        encoded
    }

    fn push_jobs(&mut self, header: &Header, jobs: &[JobImage<'_>], now: UnixMillis) {
        let mut rest = jobs;
        loop {
            let (fitting, others) = rest.split_at(fitting(rest));
            if self.speaks(header, Features::BATCH) {
                self.open_batch(header, now);
                batch::encode_your_jobs(fitting, self.peer.unwrap_or_default(), now, &mut self.buffer);
                self.close_long_batch();
            } else {
                let start = self.buffer.len();
                encode_your_jobs(header, fitting, now, &mut self.buffer);
                self.frames += 1;
                self.seal(header, start);
            }
            rest = others;
            if rest.is_empty() {
                return;
            }
        }
    }

    fn open_batch(&mut self, header: &Header, now: UnixMillis) {
        if self.batch.is_none() {
            let envelope = Envelope { message_type: kind::BATCH, count: 0, message_flags: 0 };
            let start = header.encode(envelope, &mut self.buffer);
            if self.speaks(header, Features::OWNERSHIP) {
                transit::stamp(&mut self.buffer[start..], now);
            }
            self.frames += 1;
            self.batch = Some(Batch { start, sealed: self.adds_checksum(header) });
        }
    }

    fn close_long_batch(&mut self) {
        let len = self.batch.map_or(0, |batch| self.buffer.len() - batch.start);
        if len >= BATCH_BYTES {
            self.close_batch();
        }
    }

    fn close_batch(&mut self) {
        if let Some(Batch { start, sealed }) = self.batch.take() {
            set_len(start, &mut self.buffer);
            if sealed {
                checksum::seal(&mut self.buffer[start..]);
            }
        }
    }

    /// Gives the frame at the end of the buffer a checksum, if both sides know what that is.
    fn seal(&mut self, header: &Header, start: usize) {
        if self.adds_checksum(header) {
            checksum::seal(&mut self.buffer[start..]);
        }
    }
}

/// How many of the jobs at the front go into one message; at least one, if there is one.
fn fitting(jobs: &[JobImage<'_>]) -> usize {
    let mut len = 0;
    let more = |job: &&JobImage<'_>| {
        len += job.encoded_len() + job.extras.bytes().len();
        len <= YOURJOBS_BYTES
    };
    let fitting = jobs.iter().take(MAX_JOBS as usize).take_while(more).count();
    fitting.max(1).min(jobs.len())
}
