//! Lists dead letters and sends them back to their original queue.
//!
//! A *dead letter* is a job that was moved to a dead-letter queue after failing.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::{Duration, SystemTime};

use super::error::unless_denied;
use super::jobs::{job_id, jobs, unexpected};
use super::partitions::{covers, key_in};
use super::peers::Peer;
use super::{Client, Error, Fields, JobId, Reply, Resend, words};

/// A job that has failed permanently.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct DeadLetter {
    /// Its ID in the dead-letter queue.
    pub id: JobId,
    /// The queue in which the job failed.
    pub queue: Vec<u8>,
    /// Its body.
    pub body: Vec<u8>,
    /// Its attributes.
    pub attributes: Vec<(Vec<u8>, Vec<u8>)>,
    /// `max-deliveries`, `kept-failing`, `rejected`, `expired`, `no-room`, `uncommitted` or `unmatched`.
    pub reason: String,
    /// How often it was delivered.
    pub deliveries: u64,
    /// The reason of its last NACK.
    pub last_error: Option<String>,
    /// When it was dead-lettered.
    pub failed_at: SystemTime,
}

impl DeadLetter {
    /// Parses a reply to SHOW. Returns `None` if the job is gone or is not a dead letter.
    fn from_reply(reply: &Reply) -> Option<DeadLetter> {
        let shown = Fields::from_reply(reply)?;
        let origin = Fields::from_reply(shown.get("dead-letter")?)?;
        let attributes = shown.get("attributes").and_then(Reply::pairs).unwrap_or_default().into_iter();
        Some(DeadLetter {
            id: job_id(shown.get("id")?)?,
            queue: origin.get("from")?.bytes()?.to_vec(),
            body: shown.get("body")?.bytes()?.to_vec(),
            attributes: attributes
                .map(|(name, value)| Some((name.bytes()?.to_vec(), value.bytes()?.to_vec())))
                .collect::<Option<_>>()?,
            reason: origin.text("reason")?,
            deliveries: origin.text("deliveries")?.parse().ok()?,
            last_error: shown.text("last-error"),
            failed_at: SystemTime::UNIX_EPOCH + Duration::from_nanos(shown.number("ctime")?.unsigned_abs()),
        })
    }
}

impl Client {
    /// Returns the newest `count` dead letters that came from `queue` or its partitions, from all reachable nodes.
    pub fn dead_letters(&mut self, queue: impl AsRef<[u8]>, count: usize) -> Result<Vec<DeadLetter>, Error> {
        let queue = queue.as_ref();
        let dead_queue = match self.policy(queue)?.remove("dead-queue") {
            Some(name) if name != "default" => name.into_bytes(),
            _ => [queue, b".dead"].concat(),
        };
        let mut dead_queues = unless_denied(self.named_dead_queues(queue))?;
        dead_queues.insert(dead_queue);
        // Connects, which also discovers the other nodes.
        self.session()?;
        let own = self.current.as_ref().expect("`session` has connected").peer();
        let mut letters = Vec::new();
        for node in self.config.topology.nodes_from(&own) {
            match self.all_dead_letters_at(&node, queue, dead_queues.clone(), count) {
                Ok(found) => letters.extend(found),
                // Skips another node that is temporarily unavailable.
                Err(error) if error.is_passing() && node.id != own.id => {}
                Err(error) => return Err(error),
            }
        }
        letters.sort_by_key(|letter| (Reverse(letter.failed_at), letter.id.text()));
        letters.dedup_by_key(|letter| letter.id);
        letters.truncate(count);
        Ok(letters)
    }

    /// Returns the dead-letter queues that the policies of a task's partitions name.
    fn named_dead_queues(&mut self, task: &[u8]) -> Result<BTreeSet<Vec<u8>>, Error> {
        let named = |row: &Reply| {
            let [name, field, value, ..] = row.elements()? else { return None };
            let is_wanted = key_in(task, name.bytes()?).is_some() && field.bytes()? == b"dead-queue";
            Some(value.bytes().filter(|value| is_wanted && value != b"default").map(<[u8]>::to_vec))
        };
        let rows: Vec<_> = self.rows(&words(&[b"QCONF", b"LIST"]), named)?;
        Ok(rows.into_iter().flatten().collect())
    }

    /// Returns the default dead-letter queues of a task's partitions that have jobs on one node.
    fn default_dead_queues_at(&mut self, node: &Peer, task: &[u8]) -> Result<Vec<Vec<u8>>, Error> {
        let (mut found, mut scan) =
            (Vec::new(), words(&[b"QSCAN", b"0", b"COUNT", b"1000", b"MINLEN", b"1"]));
        loop {
            let reply = self.run_at(node, &scan)?;
            let Some([cursor, names]) = reply.elements() else { return Err(unexpected(&scan, &reply)) };
            let names = names.elements().unwrap_or_default().iter().filter_map(Reply::bytes);
            let is_wanted = |name: &&[u8]| key_in(task, name).is_some_and(|key| key.ends_with(b".dead"));
            found.extend(names.filter(is_wanted).map(<[u8]>::to_vec));
            match cursor.bytes() {
                Some(b"0") | None => return Ok(found),
                Some(cursor) => scan[1] = cursor.to_vec(),
            }
        }
    }

    /// Collects the dead letters of `queue` and its partitions on one node.
    fn all_dead_letters_at(
        &mut self,
        node: &Peer,
        queue: &[u8],
        mut dead_queues: BTreeSet<Vec<u8>>,
        count: usize,
    ) -> Result<Vec<DeadLetter>, Error> {
        dead_queues.extend(unless_denied(self.default_dead_queues_at(node, queue))?);
        let mut letters = Vec::new();
        for dead_queue in dead_queues {
            letters.extend(self.dead_letters_at(node, queue, &dead_queue, count)?);
        }
        Ok(letters)
    }

    /// Collects those in one dead-letter queue. Several queues can share it, so this peeks deeper until it has found
    /// `count` or reached the end.
    fn dead_letters_at(
        &mut self,
        node: &Peer,
        queue: &[u8],
        dead_queue: &[u8],
        count: usize,
    ) -> Result<Vec<DeadLetter>, Error> {
        let (mut found, mut seen, mut depth) = (Vec::new(), 0, count.min(100));
        while found.len() < count {
            // A negative count peeks at the newest jobs.
            let peek = words(&[b"QPEEK", dead_queue, format!("-{depth}").as_bytes()]);
            let reply = self.run_at(node, &peek)?;
            let newest = jobs(&reply).ok_or_else(|| unexpected(&peek, &reply))?;
            for job in newest.iter().skip(seen) {
                let shown = self.run_at(node, &words(&[b"SHOW", &job.id.text()]))?;
                found.extend(DeadLetter::from_reply(&shown).filter(|letter| covers(queue, &letter.queue)));
            }
            if newest.len() < depth {
                break;
            }
            (seen, depth) = (depth, depth * 4);
        }
        Ok(found)
    }

    /// Sends the dead letters of `queue` and its partitions back, and returns their number. `find` selects by ID, or by
    /// text in the attributes, the last error or the start of the body.
    pub fn redrive(&mut self, queue: impl AsRef<[u8]>, find: Option<&str>) -> Result<u64, Error> {
        self.sum_with_partitions(queue.as_ref(), |client, name| {
            let mut command = words(&[b"ENQUEUE", b"IN", name, b"STATE", b"dead"]);
            command.extend(find.into_iter().flat_map(|text| ["FIND".into(), text.into()]));
            client.number(&command, Resend::Unsafe)
        })
    }
}
