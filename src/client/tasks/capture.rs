//! The jobs that [`Disque::capture`](super::Disque::capture) records instead of sending them.

use std::sync::Mutex;

use super::{BatchProgress, State, lock};
use crate::client::JobId;
use crate::types::Millis;

#[derive(Default)]
pub(super) struct Capture(Mutex<Vec<Captured>>);

struct Captured {
    id: JobId,
    queue: String,
    json: String,
    state: State,
    members: Vec<JobId>,
    /// Its key, if it was added in a batch with keys.
    key: Option<String>,
}

impl Capture {
    pub(super) fn add(&self, queue: &str, json: String, state: State, members: Vec<JobId>) -> JobId {
        let mut jobs = lock(&self.0);
        let id = made_up_id(jobs.len() + 1);
        jobs.push(Captured { id, queue: queue.to_owned(), json, state, members, key: None });
        id
    }

    /// Adds a job of a batch, unless one has its key.
    pub(super) fn add_once(&self, queue: &str, json: String, key: Option<String>) -> JobId {
        let mut jobs = lock(&self.0);
        if let Some(known) = jobs.iter().find(|job| key.is_some() && job.key == key && job.queue == queue) {
            return known.id;
        }
        let id = made_up_id(jobs.len() + 1);
        jobs.push(Captured {
            id,
            queue: queue.to_owned(),
            json,
            state: State::Waiting,
            members: Vec::new(),
            key,
        });
        id
    }

    /// Returns the members of a callback that has not ended.
    fn members_of(&self, id: JobId) -> Vec<JobId> {
        let jobs = lock(&self.0);
        jobs.iter()
            .find(|job| job.id == id && !job.state.has_ended())
            .map_or(Vec::new(), |job| job.members.clone())
    }

    pub(super) fn progress(&self, id: JobId) -> Option<BatchProgress> {
        let states = Vec::from_iter(self.members_of(id).into_iter().map(|member| self.state(member)));
        let count = |state| states.iter().filter(|known| **known == state).count() as u64;
        // No job runs here, so none succeeds.
        let (failed, unknown) = (count(State::Cancelled), count(State::Unknown));
        let open = states.len() as u64 - failed - unknown;
        (!states.is_empty()).then_some(BatchProgress {
            open,
            succeeded: 0,
            failed,
            unknown,
            is_partial: false,
        })
    }

    pub(super) fn cancel_members(&self, id: JobId) {
        self.members_of(id).into_iter().for_each(|member| self.set_state(member, State::Cancelled));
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
