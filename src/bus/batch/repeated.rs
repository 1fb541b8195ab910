//! Replicas with equal bodies, as a drain or repair sends them for the queues of a topic. A batch holds such a body once.
//!
//! A REPLJOB or SYNCJOB with flag 2 has a job with an empty body, and then a number. After 0, the body follows as a name. Any other
//! number says how many bytes before itself that name begins. Only peers with [`Features::REPEATED_BODIES`] get the flag.

use super::super::error::BatchFault;
use super::super::header::Features;
use super::super::message::{Message, flag as frame_flag, kind};
use super::decode::{Input, Taken};
use super::encode::{encode_job_with, head, put_name, put_number};
use super::flag;
use crate::types::{BodyArg, JobImage, UnixMillis};

/// How many bodies a replica is compared with. The jobs of one fan-out lie close together.
const COMPARED: usize = 16;

/// A replica whose body others may have too.
#[derive(Clone, Copy)]
pub(in crate::bus) struct Replica<'a> {
    head: u8,
    job: &'a JobImage<'a>,
}

impl<'a> Replica<'a> {
    /// The longest body that is sent once.
    pub(in crate::bus) const MAX_BODY: usize = 8 << 20;

    #[inline]
    pub(in crate::bus) fn of(message: &'a Message<'a>) -> Option<Replica<'a>> {
        let (kind, flags, job) = match message {
            Message::ReplJob { job, no_reply } => {
                (kind::REPLJOB, u8::from(*no_reply) * frame_flag::NOREPLY, job)
            }
            Message::SyncJob { job } => (kind::SYNCJOB, 0, job),
            _ => return None,
        };
        let may_repeat = job.id.may_be_derived() && (64..=Replica::MAX_BODY).contains(&job.body.len());
        may_repeat.then(|| Replica { head: head(kind, flags | flag::BODY_APART), job })
    }
}

/// The bodies in the open batch. Offsets count from its start.
#[derive(Debug, Default)]
pub(in crate::bus) struct BatchBodies {
    bodies: Vec<Written>,
}

#[derive(Clone, Copy, Debug)]
struct Written {
    name_at: usize,
    len: usize,
    end: usize,
}

impl BatchBodies {
    pub(in crate::bus) fn clear(&mut self) {
        self.bodies.clear();
    }

    /// The length of the last body. The batch stays open beyond its usual length by so much, for the replicas that follow.
    #[inline]
    pub(in crate::bus) fn last_len(&self) -> usize {
        self.bodies.last().map_or(0, |body| body.len)
    }

    /// Where the batch has the body of this replica.
    pub(in crate::bus) fn find(&self, replica: Replica<'_>, batch: &[u8]) -> Option<usize> {
        let is_equal = |body: &&Written| batch[body.end - body.len..body.end] == *replica.job.body.bytes();
        self.bodies.iter().rev().take(COMPARED).find(is_equal).map(|body| body.name_at)
    }

    /// Appends a replica to the batch that begins at `start`. `found` is the result of [`BatchBodies::find`].
    pub(in crate::bus) fn encode(
        &mut self,
        (replica, found): (Replica<'_>, Option<usize>),
        peer: Features,
        now: UnixMillis,
        (out, start): (&mut Vec<u8>, usize),
    ) {
        out.push(replica.head);
        encode_job_with(replica.job, b"", peer, now, out);
        put_number(found.map_or(0, |name_at| out.len() - start - name_at) as u64, out);
        if found.is_none() {
            let (name_at, body) = (out.len() - start, replica.job.body.bytes());
            put_name(body, out);
            self.bodies.push(Written { name_at, len: body.len(), end: out.len() - start });
        }
    }
}

impl<'a> Input<'a> {
    /// A REPLJOB or SYNCJOB with flag 2. What is left of the input is the end of `batch`.
    pub(super) fn replica(&mut self, message_kind: u16, flags: u8, batch: &'a [u8]) -> Taken<Message<'a>> {
        let mut job = self.job()?;
        let before = &batch[..batch.len() - self.rest.len()];
        job.body = BodyArg::Borrowed(match self.number(u64::MAX)? {
            0 => self.name("body")?,
            distance => {
                let at = (before.len() as u64).checked_sub(distance).ok_or(BatchFault::Number)?;
                Input { rest: &before[at as usize..], now: self.now }.name("body")?
            }
        });
        Ok(match message_kind {
            kind::SYNCJOB => Message::SyncJob { job },
            _ => Message::ReplJob { job, no_reply: flags & frame_flag::NOREPLY != 0 },
        })
    }
}

#[cfg(test)]
mod tests {
    use std::borrow::Cow;

    use super::*;
    use crate::bus::internal::decode;
    use crate::bus::{FrameWriter, Header};
    use crate::types::{Ctime, Derivation, Extras, JobId, Millis, NodeId, Span32};

    const NOW: UnixMillis = UnixMillis(1_800_000_000_000);

    /// The replicas of a job of this topic in a hundred queues.
    fn fan_out(body: &[u8]) -> impl Iterator<Item = Message<'_>> {
        (0..100_u8).map(move |queue| {
            let job = JobImage {
                id: JobId::new([1; 4], [body[0]; 18], Millis(60_000), true)
                    .derive(Derivation::Topic, &[queue]),
                state: 1,
                flags: 0,
                replicate: 3,
                expires_at: NOW + Millis(60_000),
                ctime: Ctime::at(NOW),
                delay: Span32::ZERO,
                retry: Span32::new(Millis(1000)),
                nacks: 0,
                additional_deliveries: 0,
                queue: Cow::Owned(vec![queue]),
                body: BodyArg::Borrowed(body),
                nodes: Cow::Owned(Vec::new()),
                extras: Extras::NONE,
            };
            if queue % 3 == 0 {
                Message::SyncJob { job }
            } else {
                Message::ReplJob { job, no_reply: queue % 3 == 1 }
            }
        })
    }

    fn written(peer: Features, messages: &[Message<'_>]) -> Vec<u8> {
        let (sender, features) = (NodeId::from_bytes([1; 20]), Some(Features::ALL));
        let header = Header { sender, ip: None, port: 7711, bus_port: None, leaving: false, features };
        let mut writer = FrameWriter::new();
        writer.set_features(Some(peer));
        messages.iter().for_each(|message| assert!(writer.push_message(&header, message, NOW)));
        writer.bytes().to_vec()
    }

    fn read(mut bytes: &[u8]) -> Vec<Message<'_>> {
        let mut messages = Vec::new();
        while !bytes.is_empty() {
            let len = u32::from_be_bytes(bytes[4..8].try_into().unwrap());
            let frame = bytes.split_off(..len as usize).unwrap();
            messages.extend(decode(frame, NOW).unwrap().1.map(Result::unwrap));
        }
        messages
    }

    #[test]
    fn a_body_travels_once_for_all_queues_of_a_topic_unless_the_peer_is_older() {
        let older = Features::from_bits(Features::ALL.bits() & !Features::REPEATED_BODIES.bits());
        for len in [64, 20_000, 100_000] {
            let bodies = [1, 2, 3].map(|byte| vec![byte; len]);
            let messages: Vec<Message<'_>> = bodies.iter().flat_map(|body| fan_out(body)).collect();
            let (short, long) = (written(Features::ALL, &messages), written(older, &messages));
            assert!(short.len() < 4 * len + 300 * 60 && long.len() > 300 * len, "{len}: {}", short.len());
            assert!(read(&short) == messages && read(&long) == messages, "{len}");
        }
    }

    #[test]
    fn a_reference_to_bytes_outside_the_batch_is_an_error() {
        let messages: Vec<Message<'_>> = fan_out(&[1; 64]).take(2).collect();
        let mut frame =
            written(Features::BATCH.and(Features::DISK).and(Features::REPEATED_BODIES), &messages);
        assert!(frame.pop().is_some_and(|distance| distance < 0x80));
        frame.extend([0xff, 0x7f]);
        let len = frame.len() as u32;
        frame[4..8].copy_from_slice(&len.to_be_bytes());
        let read: Vec<bool> = decode(&frame, NOW).unwrap().1.map(|message| message.is_ok()).collect();
        assert_eq!(read, [true, false]);
    }
}
