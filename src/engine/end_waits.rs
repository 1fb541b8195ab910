//! WAITJOB: clients that wait for the end of jobs.
//!
//! A node that holds the job, or its trace, answers at once when the job ends. Other nodes ask all members, soon and then
//! every second, so their clients hear of it a second later at the worst. A job that no node knows is told as unknown.

use std::collections::{BTreeMap, BTreeSet};

use super::Engine;
use super::effect::Effects;
use super::input::ClientId;
use super::reply::{JobEnd, Reply};
use super::request::WaitJob;
use crate::types::{JobId, Millis, UnixMillis};

/// The first pause between two looks at jobs that this node does not hold; it doubles.
const FIRST_PAUSE: Millis = Millis(50);
/// The longest.
const LONGEST_PAUSE: Millis = Millis(1000);
/// After so many questions that nobody answered, nobody knows the job: 0.75 seconds.
const QUESTIONS: u8 = 4;

/// A client that waits.
#[derive(Debug)]
struct Wait {
    jobs: Vec<(JobId, JobEnd)>,
    /// One end is enough.
    any: bool,
    deadline: UnixMillis,
    look_at: UnixMillis,
    pause: Millis,
    /// How often the others were asked in vain, by job.
    silent: Vec<u8>,
}

impl Wait {
    fn is_over(&self) -> bool {
        let open = self.jobs.iter().filter(|(_, end)| *end == JobEnd::Open).count();
        open == 0 || (self.any && self.jobs.iter().any(|(_, end)| matches!(end, JobEnd::Ended(_))))
    }
}

/// All of them.
#[derive(Debug, Default)]
pub(super) struct EndWaits {
    by_client: BTreeMap<ClientId, Wait>,
    by_job: BTreeSet<(JobId, ClientId)>,
    times: BTreeSet<(UnixMillis, ClientId)>,
    /// Clients whose jobs ended in the step at hand.
    ready: Vec<ClientId>,
}

impl EndWaits {
    pub(super) fn is_empty(&self) -> bool {
        self.by_job.is_empty()
    }

    pub(super) fn len(&self) -> usize {
        self.by_client.len()
    }

    pub(super) fn contains(&self, client: ClientId) -> bool {
        self.by_client.contains_key(&client)
    }

    pub(super) fn is_waited_for(&self, id: &JobId) -> bool {
        !self.by_job.is_empty() && self.clients_of(*id).next().is_some()
    }

    /// Whether jobs that clients wait for have ended in the step at hand.
    pub(super) fn has_news(&self) -> bool {
        !self.ready.is_empty()
    }

    fn clients_of(&self, id: JobId) -> impl Iterator<Item = ClientId> {
        self.by_job.range((id, ClientId(0))..=(id, ClientId(u64::MAX))).map(|(_, client)| *client)
    }

    /// Notes that there is news for those who wait for a job.
    pub(super) fn has_ended(&mut self, id: JobId) {
        if !self.by_job.is_empty() {
            let clients: Vec<ClientId> = self.clients_of(id).collect();
            self.ready.extend(clients);
        }
    }

    /// Another node knows the job, which is not over.
    pub(super) fn is_open(&mut self, id: JobId) {
        let clients: Vec<ClientId> = self.clients_of(id).collect();
        for client in clients {
            let Some(wait) = self.by_client.get_mut(&client) else { continue };
            let places = wait.jobs.iter().zip(&mut wait.silent);
            places.filter(|((known, _), _)| *known == id).for_each(|(_, silent)| *silent = 0);
        }
    }

    pub(super) fn next_deadline(&self) -> Option<UnixMillis> {
        self.times.first().map(|(at, _)| *at)
    }

    fn insert(&mut self, client: ClientId, wait: Wait) {
        self.by_job.extend(wait.jobs.iter().map(|(id, _)| (*id, client)));
        self.times.insert((wait.look_at, client));
        self.by_client.insert(client, wait);
    }

    /// The client waits no longer.
    pub(super) fn remove(&mut self, client: ClientId) {
        if let Some(wait) = self.by_client.remove(&client) {
            self.times.remove(&(wait.look_at, client));
            wait.jobs.iter().for_each(|(id, _)| _ = self.by_job.remove(&(*id, client)));
        }
    }

    /// Bytes of memory that those who wait take.
    pub(super) fn bytes(&self) -> usize {
        self.by_job.len() * 2 * (size_of::<(JobId, JobEnd)>() + size_of::<(JobId, ClientId)>())
    }
}

impl Engine {
    /// WAITJOB: answers when all jobs have ended, or any, or the time is over.
    pub(super) fn wait_job(&mut self, client: ClientId, request: &WaitJob<'_>, out: &mut Effects) {
        let jobs: Vec<(JobId, JobEnd)> = request
            .ids
            .iter()
            .filter_map(|text| JobId::parse(text).ok())
            .map(|id| (id, JobEnd::Open))
            .collect();
        let deadline = request.timeout.map_or(UnixMillis::NEVER, |timeout| self.now + timeout);
        let silent = vec![0; jobs.len()];
        let wait = Wait { jobs, any: request.any, deadline, look_at: self.now, pause: FIRST_PAUSE, silent };
        self.end_waits.insert(client, wait);
        self.look_for_ends(client, out);
    }

    /// Looks at the jobs that a client waits for, and asks others about those that are not known here.
    fn look_for_ends(&mut self, client: ClientId, out: &mut Effects) {
        let Some(mut wait) = self.end_waits.by_client.remove(&client) else { return };
        self.end_waits.times.remove(&(wait.look_at, client));
        let is_time = wait.look_at <= self.now;
        for ((id, end), silent) in wait.jobs.iter_mut().zip(&mut wait.silent) {
            if *end != JobEnd::Open {
                continue;
            }
            *end = self.end_of(*id);
            if *end == JobEnd::Unknown && !self.nodes.is_alone() && *silent < QUESTIONS {
                *end = JobEnd::Open;
                if is_time {
                    *silent += 1;
                    self.ask_for_end(*id, out);
                }
            }
        }
        if wait.is_over() || wait.deadline <= self.now {
            wait.jobs.iter().for_each(|(id, _)| _ = self.end_waits.by_job.remove(&(*id, client)));
            return out.reply(client, Reply::Ends(wait.jobs));
        }
        if is_time {
            wait.look_at = (self.now + wait.pause).min(wait.deadline);
            wait.pause = Millis((2 * wait.pause.0).min(LONGEST_PAUSE.0));
        }
        self.work_by(wait.look_at);
        self.end_waits.insert(client, wait);
    }

    /// What this node knows about the end of a job.
    fn end_of(&self, id: JobId) -> JobEnd {
        if let Some(trace) = self.traces.get(&id) {
            return JobEnd::Ended(trace.extras.clone());
        }
        let Some(index) = self.jobs.find(&id) else { return JobEnd::Unknown };
        self.ended_unseen(index).map_or(JobEnd::Open, JobEnd::Ended)
    }

    /// Answers the clients whose jobs ended in this step.
    pub(super) fn tell_of_ends(&mut self, out: &mut Effects) {
        while let Some(client) = self.end_waits.ready.pop() {
            self.look_for_ends(client, out);
        }
    }

    /// Looks again at the jobs of the clients whose time has come.
    pub(super) fn look_for_ends_again(&mut self, out: &mut Effects) {
        const CLIENTS_PER_ADVANCE: usize = 1000;
        for _ in 0..CLIENTS_PER_ADVANCE {
            match self.end_waits.times.first() {
                Some((at, client)) if *at <= self.now => {
                    let client = *client;
                    self.look_for_ends(client, out);
                }
                _ => return,
            }
        }
    }
}
