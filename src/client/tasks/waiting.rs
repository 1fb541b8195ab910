//! Waits for the ends of any number of jobs with a few threads. Each WAITJOB names all jobs that no other one names.

use std::time::Duration;

use tokio::sync::oneshot;

use super::threads::{Duty, Threads};
use crate::client::jobs::end;
use crate::client::{Client, Config, End, JobId, Resend, words};

/// The timeout of one WAITJOB. While all threads are busy, a new job joins after this time at the latest.
pub(super) const TURN: Duration = Duration::from_millis(100);

pub(super) struct Waiters(Threads<Waiter>);

struct Waiter {
    id: JobId,
    sender: oneshot::Sender<End>,
}

impl Waiters {
    pub(super) fn new(config: &Config) -> Waiters {
        Waiters(Threads::new(
            config,
            Duty { name: "disque-wait", threads_max: 8, batch_max: 500, work: wait_once },
        ))
    }

    /// Waits until the job has ended, or is known to be forgotten. Returns `None` if a WAITJOB fails.
    pub(super) async fn wait(&self, id: JobId) -> Option<End> {
        let (sender, receiver) = oneshot::channel();
        self.0.push(Waiter { id, sender }).ok()?;
        receiver.await.ok()
    }
}

/// Returns the waiters whose jobs are still open.
fn wait_once(client: &mut Client, mut waiters: Vec<Waiter>) -> Vec<Waiter> {
    waiters.retain(|waiter| !waiter.sender.is_closed());
    if waiters.is_empty() {
        return waiters;
    }
    let mut command = words(&[b"WAITJOB", b"TIMEOUT", TURN.as_millis().to_string().as_bytes(), b"ANY"]);
    command.extend(waiters.iter().map(|waiter| waiter.id.text().to_vec()));
    let Ok(reply) = client.run(&command, Resend::Safe, TURN) else { return Vec::new() };
    let mut open = Vec::new();
    for (waiter, row) in waiters.into_iter().zip(reply.elements().unwrap_or_default()) {
        match end(row) {
            Some(End::Open) => open.push(waiter),
            Some(end) => drop(waiter.sender.send(end)),
            None => {}
        }
    }
    open
}
