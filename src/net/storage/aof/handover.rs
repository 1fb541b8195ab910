//! Lets the writer thread send the replies that wait for its records, while the event loop sleeps. On a lightly loaded
//! node, waking the loop only for that would cost more than the write.
//!
//! The loop hands over copies just before it sleeps, and takes them back as the first thing after it wakes. So the two
//! threads never use a socket at the same time, and each connection keeps its order. The lock covers no disk call,
//! only sends that do not block.

use std::io;
use std::sync::Arc;

use parking_lot::Mutex;
use socket2::Socket;

use crate::aof::{Seq, SyncPolicy};
use crate::disk::Wake;
use crate::net::storage::Storage;
use crate::net::storage::hold::{OutputHold, Progress};

/// A copy of all output of one client, which waits for the AOF.
#[derive(Debug)]
pub(in crate::net) struct HeldReply {
    pub(in crate::net) slot: u32,
    pub(in crate::net) socket: Socket,
    pub(in crate::net) bytes: Vec<u8>,
    pub(in crate::net) hold: OutputHold,
    /// The result of sending it, once that was tried.
    pub(in crate::net) sent: Option<io::Result<usize>>,
}

/// The replies that the writer thread may send, with the policy that was in force when they were handed over.
pub(super) struct Handover {
    replies: Mutex<Option<(Vec<HeldReply>, SyncPolicy)>>,
    wake: Wake,
}

impl Handover {
    pub(super) fn new(wake: Wake) -> Arc<Handover> {
        Arc::new(Handover { replies: Mutex::new(None), wake })
    }

    /// Sends the replies that these positions allow. Wakes the loop if a socket has not taken all of one.
    pub(super) fn send_allowed(&self, written: Seq, durable: Seq) {
        let mut guard = self.replies.lock();
        let Some((replies, policy)) = &mut *guard else { return };
        let progress = Progress { policy: *policy, written, durable, is_failing: false };
        for reply in replies.iter_mut().filter(|reply| reply.sent.is_none() && progress.allows(reply.hold)) {
            let sent = reply.sent.insert(reply.socket.send(&reply.bytes));
            if !matches!(sent, Ok(len) if *len == reply.bytes.len()) {
                (self.wake)();
            }
        }
    }
}

impl Storage {
    /// Whether the writer thread can send replies: the disk works, and no message needs the loop to wake anyway.
    pub(in crate::net) fn takes_replies(&self) -> bool {
        self.aof.file.as_ref().is_some_and(|file| file.failure.is_none()) && !self.holds_messages()
    }

    /// Hands replies to the writer thread. No client may be written to or closed before [`Storage::take_replies_back`].
    pub(in crate::net) fn hand_over(&self, replies: Vec<HeldReply>) {
        let Some(file) = &self.aof.file else { return };
        *file.handover.replies.lock() = Some((replies, file.policy));
        // The writer may have finished before it could see them.
        file.handover.send_allowed(file.disk.written(), file.disk.durable());
    }

    /// Takes back the replies that were handed over, whether or not they have been sent.
    pub(in crate::net) fn take_replies_back(&self) -> Vec<HeldReply> {
        let replies = self.aof.file.as_ref().and_then(|file| file.handover.replies.lock().take());
        replies.map_or_else(Vec::new, |(replies, _)| replies)
    }
}
