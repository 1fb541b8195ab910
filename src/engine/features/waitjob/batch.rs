//! Collects the repeated polls of all WAITJOB clients, and sends them as one ASKENDS to each member.

use super::{JOBS_PER_STEP, UNBATCHED_POLLS};
use crate::bus::Message;
use crate::engine::api::Effects;
use crate::engine::local::Local;
use crate::engine::replication::ends::outcome;
use crate::types::{JobId, Millis, UnixMillis};

/// The longest time for which a poll waits for others.
const DELAY: Millis = Millis(100);

/// The jobs that the next ASKENDS asks about.
#[derive(Debug, Default)]
pub(super) struct PollBatch {
    jobs: Vec<JobId>,
    send_at: Option<UnixMillis>,
}

impl PollBatch {
    pub(super) fn send_at(&self) -> Option<UnixMillis> {
        self.send_at
    }

    /// Asks the other nodes about a job, for a client that has polled `polls` times before.
    pub(super) fn ask(&mut self, local: &mut Local, id: JobId, polls: u8, out: &mut Effects) {
        if polls < UNBATCHED_POLLS {
            return outcome::ask_for_end(local, local.nodes.members(), id, out);
        }
        self.jobs.push(id);
        local.store.agenda.work_by(*self.send_at.get_or_insert(local.store.now + DELAY));
        if self.jobs.len() == JOBS_PER_STEP {
            self.send(local, out);
        }
    }

    pub(super) fn send_if_due(&mut self, local: &mut Local, out: &mut Effects) {
        if self.send_at.is_some_and(|at| at <= local.store.now) {
            self.send(local, out);
        }
    }

    /// Sends the batch.
    fn send(&mut self, local: &mut Local, out: &mut Effects) {
        let PollBatch { jobs, .. } = std::mem::take(self);
        local.nodes.send_if_supported(local.nodes.members(), &Message::AskEnds { jobs }, out);
    }
}
