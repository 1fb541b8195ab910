//! Encodes messages into the output buffer of one bus link, in the format that the peer understands.
//!
//! The caller appends messages with `push_message`, sends what `bytes` returns, and reports the sent length
//! to `consume`.

use super::batch;
use super::checksum;
use super::cluster_mark::ClusterMark;
use super::encode::{Recipient, encode, encode_your_jobs};
use super::frame::MAX_FRAME_LEN;
use super::header::{Envelope, Features, HEADER_LEN, Header, set_len};
use super::instance::InstanceId;
use super::link_note::LinkNote;
use super::message::{MAX_JOBS, Message, kind};
use super::protection::Protection;
use super::session::{Encryptor, LinkNonce};
use super::transit;
use crate::types::limits::MAX_BULK_LEN;
use crate::types::{Extras, JobImage, NodeId, UnixMillis};

/// The length at which a batch is closed: 64 KiB.
///
/// It is long enough to amortize the header and the checksum. It is short enough that the peer can start
/// decoding early, and has little to buffer.
const BATCH_BYTES: usize = 64 * 1024;

/// The number of messages at which a batch is closed. The peer handles a whole frame in one event-loop iteration, and a
/// message of a few bytes can cost it several microseconds.
const BATCH_MESSAGES: u32 = 256;

/// The buffer capacity that an idle writer keeps.
const IDLE_CAPACITY: usize = 256 * 1024;

/// The most bytes of jobs in one YOURJOBS, unless a single job is larger.
const YOURJOBS_BYTES: usize = 16 * 1024 * 1024;

// The largest job that a client can create must fit in a frame, even after an almost full batch.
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

/// The output buffer of one link.
///
/// If either side has announced no features, each message becomes the frame that a Disque 1.0-rc1 (RC1) node
/// would send. Otherwise:
///
/// * all messages except PING, PONG and MEET go into batches, in order. A batch is
///   closed by [`FrameWriter::bytes`], by one of those three messages, or when it is long enough;
/// * every frame of an unencrypted link has a checksum.
///
/// Once the buffer has grown to what the link needs, the writer allocates no more. Only an unusually large
/// buffer is shrunk again.
#[derive(Debug, Default)]
pub struct FrameWriter {
    buffer: Vec<u8>,
    /// The offset in `buffer` of the first byte that has not been consumed.
    start: usize,
    /// The open batch, which extends to the end of the buffer.
    batch: Option<Batch>,
    /// The features that the peer has announced on this link, if any.
    peer: Option<Features>,
    /// The frames started since `take_frames` was last called.
    frames: u64,
    /// The hash of the cluster's name, for heartbeats.
    mark: Option<ClusterMark>,
    instance: Option<InstanceId>,
    /// The encryption state, or `None` if the link is not encrypted.
    protection: Option<Box<Protection>>,
}

#[derive(Clone, Copy, Debug)]
struct Batch {
    /// The offset of the batch's header in the buffer.
    start: usize,
    has_checksum: bool,
    messages: u32,
}

impl FrameWriter {
    /// Creates the writer of a new link, whose peer has announced nothing yet.
    pub fn new() -> FrameWriter {
        FrameWriter::default()
    }

    /// Sets the cluster mark that PING, PONG and MEET carry from now on.
    pub fn set_mark(&mut self, mark: Option<ClusterMark>) {
        self.mark = mark;
    }

    /// Sets the instance ID that PING, PONG and MEET carry from now on.
    pub(crate) fn set_instance(&mut self, instance: InstanceId) {
        self.instance = Some(instance);
    }

    /// Appends a note. Returns false, and appends nothing, if the peer has announced no features.
    pub(crate) fn push_note(&mut self, header: &Header, note: LinkNote<'_>) -> bool {
        let is_understood = self.is_extended(header);
        if is_understood {
            self.close_batch();
            // A note has no durations, so its batch needs no send time. 0 means none.
            self.open_batch(header, UnixMillis(0));
            note.encode(&mut self.buffer);
            self.close_batch();
        }
        is_understood
    }

    /// Sets the features that the peer announced on this link. Messages that are already buffered keep their
    /// format.
    pub fn set_features(&mut self, peer: Option<Features>) {
        if peer != self.peer {
            self.close_batch();
            self.peer = peer;
        }
    }

    /// Appends a message. Returns false, and appends nothing, if the peer does not support it.
    ///
    /// `now` is the send time, against which deadlines are converted to durations. A YOURJOBS must have at
    /// least one job, and is split if its jobs are too many or too large for one message.
    pub fn push_message(&mut self, header: &Header, message: &Message<'_>, now: UnixMillis) -> bool {
        // The fast path: most messages are of these kinds, and find a batch open from the same event-loop
        // iteration.
        let is_frequent =
            matches!(message, Message::Notice { .. } | Message::ReplJob { .. } | Message::End { .. });
        if self.batch.is_some() && is_frequent {
            return self.push_to_batch(message, now);
        }
        self.push_any(header, message, now)
    }

    /// Like `push_message`, for a message without durations that may be sent much later. It gets a frame of its own
    /// without a send time, so that neither the link nor the messages that follow seem slow.
    pub(crate) fn push_undated(&mut self, header: &Header, message: &Message<'_>) -> bool {
        self.close_batch();
        let is_supported = self.push_any(header, message, UnixMillis(0));
        self.close_batch();
        is_supported
    }

    /// Appends a message to the batch, which must be open. Always returns true.
    #[inline(always)]
    fn push_to_batch(&mut self, message: &Message<'_>, now: UnixMillis) -> bool {
        batch::encode(message, now, &mut self.buffer);
        self.close_long_batch();
        true
    }

    /// The general path of `push_message`, which chooses the format for any message and peer.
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
            // RC1 gets one REPLJOB for each job.
            Message::ReplJobs { first, others } if self.peer.is_none() => {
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
            _ if !message.audience().includes(self.peer) => false,
            // The link may have been replaced since the replica was built, and this peer would read the body
            // as empty.
            Message::ReplJob { job, .. } | Message::SyncJob { job }
                if job.extras.body_reference().is_some() && self.peer.is_none() =>
            {
                false
            }
            _ if self.batch.is_some() || self.is_extended(header) => {
                self.open_batch(header, now);
                self.push_to_batch(message, now)
            }
            _ => self.push_frame(header, message, now),
        }
    }

    /// Closes the open batch, and returns the bytes to send next. They are whole frames, except for the
    /// consumed part of the first. During the encryption handshake the result can be empty although bytes are
    /// pending.
    pub fn bytes(&mut self) -> &[u8] {
        self.close_batch();
        if let Some(protection) = &mut self.protection {
            let end = protection.prepare(&mut self.buffer, self.start);
            return &self.buffer[self.start..end];
        }
        &self.buffer[self.start..]
    }

    /// Discards the first `len` bytes after they have been sent. `len` must not exceed the length that
    /// [`FrameWriter::bytes`] returned.
    pub fn consume(&mut self, len: usize) {
        let available = self.batch.map_or(self.buffer.len(), |batch| batch.start) - self.start;
        assert!(len <= available, "{len} bytes are consumed of {available}");
        self.start += len;
        // Compacts only when that moves no more bytes than were sent, which keeps the cost of a slow link
        // linear.
        if self.start * 2 >= self.buffer.len() {
            self.buffer.drain(..self.start);
            if let Some(batch) = &mut self.batch {
                batch.start -= self.start;
            }
            if let Some(protection) = &mut self.protection {
                protection.shift_offsets(self.start);
            }
            self.start = 0;
        }
        if self.buffer.capacity() > IDLE_CAPACITY && self.buffer.len() < IDLE_CAPACITY / 4 {
            self.buffer.shrink_to(IDLE_CAPACITY);
        }
    }

    /// Returns the number of bytes that have not been consumed.
    pub fn pending(&self) -> usize {
        self.buffer.len() - self.start
    }

    /// Returns the number of frames that were started since the last call.
    pub fn take_frames(&mut self) -> u64 {
        std::mem::take(&mut self.frames)
    }

    /// Returns the capacity of the buffer in bytes.
    pub fn heap_bytes(&self) -> usize {
        self.buffer.capacity()
    }

    /// Starts the encryption handshake: the first frame will carry `nonce`, and later frames wait for the
    /// answer.
    pub(super) fn greet_with(&mut self, nonce: LinkNonce) {
        self.protection = Some(Box::new(Protection::Greeting { nonce }));
    }

    /// Encrypts all pending and future frames, after the peer has answered. The greeting is resent, because
    /// the peer has dropped it.
    pub(super) fn encrypt_with(&mut self, encryptor: Box<Encryptor>) {
        self.close_batch();
        if let Some(protection) = &mut self.protection {
            protection.agree(encryptor, &mut self.buffer);
        }
    }

    /// Answers the peer's greeting with `nonce`, and encrypts all later frames.
    pub(super) fn answer_with(&mut self, nonce: &LinkNonce, encryptor: Box<Encryptor>) {
        self.close_batch();
        self.protection = Some(Box::new(Protection::answer(nonce, encryptor, &mut self.buffer)));
        self.frames += 1;
    }

    /// Ends the handshake with a peer that does not encrypt, which releases the waiting frames.
    pub(super) fn stay_plain(&mut self) {
        self.protection = None;
    }

    /// Returns whether frames get a checksum. Encrypted frames need none, because they are authenticated.
    fn uses_checksums(&self, header: &Header) -> bool {
        self.protection.is_none() && self.is_extended(header)
    }

    /// Returns whether both sides announce features, so that the link has batches and checksums.
    fn is_extended(&self, header: &Header) -> bool {
        self.peer.is_some() && header.features.is_some()
    }

    /// Appends a message as a frame of its own. Returns false if it has no such form.
    fn push_frame(&mut self, header: &Header, message: &Message<'_>, now: UnixMillis) -> bool {
        let start = self.buffer.len();
        let recipient = if self.peer.is_some() { Recipient::HasFeatures } else { Recipient::MaybeRc1 };
        let encoded = encode(header, message, recipient, now, &mut self.buffer);
        if encoded {
            if let Some(mark) = self.mark {
                mark.put(&mut self.buffer[start..]);
            }
            if let Some(instance) = self.instance {
                instance.put(&mut self.buffer[start..]);
            }
            self.frames += 1;
            self.add_checksum(header, start);
        }
        encoded
    }

    /// Appends as many YOURJOBS messages as the jobs need.
    fn push_jobs(&mut self, header: &Header, jobs: &[JobImage<'_>], now: UnixMillis) {
        let mut rest = jobs;
        loop {
            let (part, others) = rest.split_at(fitting(rest));
            if self.is_extended(header) {
                self.open_batch(header, now);
                batch::encode_your_jobs(part, now, &mut self.buffer);
                self.close_long_batch();
            } else {
                let start = self.buffer.len();
                encode_your_jobs(header, part, now, &mut self.buffer);
                self.frames += 1;
                self.add_checksum(header, start);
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
            transit::stamp(&mut self.buffer[start..], now);
            self.frames += 1;
            self.batch = Some(Batch { start, has_checksum: self.uses_checksums(header), messages: 0 });
        }
    }

    /// Counts the message that was just appended to the batch, and closes the batch if it is full.
    fn close_long_batch(&mut self) {
        let Some(batch) = &mut self.batch else { return };
        batch.messages += 1;
        if batch.messages >= BATCH_MESSAGES || self.buffer.len() - batch.start >= BATCH_BYTES {
            self.close_batch();
        }
    }

    fn close_batch(&mut self) {
        if let Some(Batch { start, has_checksum, .. }) = self.batch.take() {
            set_len(start, &mut self.buffer);
            if has_checksum {
                checksum::write(&mut self.buffer[start..]);
            }
        }
    }

    /// Adds a checksum to the last frame in the buffer, if both sides support checksums.
    fn add_checksum(&mut self, header: &Header, start: usize) {
        if self.uses_checksums(header) {
            checksum::write(&mut self.buffer[start..]);
        }
    }
}

/// Returns how many of the leading jobs fit in one message: at least one, unless `jobs` is empty.
fn fitting(jobs: &[JobImage<'_>]) -> usize {
    let mut len = 0;
    let more = |job: &&JobImage<'_>| {
        len += job.encoded_len() + job.extras.bytes().len();
        len <= YOURJOBS_BYTES
    };
    let fitting = jobs.iter().take(MAX_JOBS as usize).take_while(more).count();
    fitting.max(1).min(jobs.len())
}
