//! The jobs that [`Disque::capture`](super::Disque::capture) records instead of sending them.

use std::sync::Mutex;

use super::{State, lock};
use crate::client::JobId;
use crate::types::Millis;

#[derive(Default)]
pub(super) struct Capture(Mutex<Vec<Captured>>);

struct Captured {
    id: JobId,
    queue: String,
    json: String,
    state: State,
}

impl Capture {
    pub(super) fn add(&self, queue: &str, json: String, state: State) -> JobId {
        let mut jobs = lock(&self.0);
        let id = made_up_id(jobs.len() + 1);
        jobs.push(Captured { id, queue: queue.to_owned(), json, state });
        id
    }

    /// Returns the data of the jobs that a worker of this queue would get, oldest first.
    pub(super) fn waiting_in(&self, queue: &str) -> Vec<String> {
        let jobs = lock(&self.0);
        let waiting = jobs.iter().filter(|job| job.queue == queue && job.state == State::Waiting);
        waiting.map(|job| job.json.clone()).collect()
    }

    pub(super) fn state(&self, id: JobId) -> State {
        lock(&self.0).iter().find(|job| job.id == id).map_or(State::Unknown, |job| job.state)
    }

    /// Changes the state of a job, unless it has ended.
    pub(super) fn set_state(&self, id: JobId, state: State) {
        if let Some(job) = lock(&self.0).iter_mut().find(|job| job.id == id && !job.state.has_ended()) {
            job.state = state;
        }
    }
}

/// Returns an ID that no server has given out, and another one for each number.
pub(super) fn made_up_id(number: usize) -> JobId {
    let mut random = [0; 18];
    random[..size_of::<usize>()].copy_from_slice(&number.to_le_bytes());
    JobId::new([0; 4], random, Millis(0), true)
}
