//! The jobs that [`Disque::capture`](super::Disque::capture) records instead of sending them.

use std::collections::HashSet;
use std::sync::Mutex;

use super::{BatchMember, BatchProgress, MemberState, State, lock};
use crate::client::JobId;
use crate::client::partitions::covers;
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

    /// Returns the members of a callback, each once.
    pub(super) fn members(&self, id: JobId) -> Vec<BatchMember> {
        let (jobs, mut seen) = (lock(&self.0), HashSet::new());
        let find = |id| jobs.iter().find(|job| job.id == id);
        let member = |&id: &JobId| {
            // No job runs here, so none succeeds or fails.
            let state = match find(id).map(|job| job.state) {
                Some(State::Cancelled) => MemberState::Cancelled,
                Some(_) => MemberState::Open,
                None => MemberState::Unknown,
            };
            BatchMember { id, state, latest: id, queue: find(id).map(|job| job.queue.clone()) }
        };
        find(id).into_iter().flat_map(|job| &job.members).filter(|id| seen.insert(**id)).map(member).collect()
    }

    /// Returns the members of a callback at all levels, each once.
    fn descendants(&self, id: JobId) -> Vec<BatchMember> {
        let (mut found, mut seen, mut pending) = (Vec::new(), HashSet::new(), self.members(id));
        while let Some(member) = pending.pop() {
            if seen.insert(member.id) {
                pending.extend(self.members(member.id));
                found.push(member);
            }
        }
        found
    }

    pub(super) fn progress(&self, id: JobId) -> Option<BatchProgress> {
        let counts = |jobs: &[BatchMember]| {
            MemberState::ALL.map(|state| jobs.iter().filter(|job| job.state == state).count() as u64)
        };
        let members = Some(self.members(id)).filter(|members| !members.is_empty())?;
        Some(BatchProgress::new(counts(&members), counts(&self.descendants(id)), false))
    }

    pub(super) fn cancel_descendants(&self, id: JobId) {
        self.descendants(id).into_iter().for_each(|member| self.set_state(member.id, State::Cancelled));
    }

    /// Returns the data of the jobs that a worker of this queue would get, oldest first.
    pub(super) fn waiting_in(&self, queue: &str, is_partitioned: bool) -> Vec<String> {
        let is_served =
            |name: &str| name == queue || (is_partitioned && covers(queue.as_bytes(), name.as_bytes()));
        let jobs = lock(&self.0);
        let waiting = jobs.iter().filter(|job| is_served(&job.queue) && job.state == State::Waiting);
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
