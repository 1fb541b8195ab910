//! Whether a limited queue is *parked*: its jobs wait for a permit that cannot come before a timer or a message.
//!
//! A parked queue costs nothing. Workers skip it, it is in no index of a pattern, and its jobs are not offered. If the
//! coordinator has refused a permit, the request *stands*: it belongs to the queue, and stays when the workers leave. The
//! permit then wakes the queue, and is refunded if no worker is free.

/// Why a queue is parked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reason {
    /// This node has used a permit, and the rate allows no other yet. A timer wakes the queue.
    Resting,
    /// The coordinator has no permit.
    Refused,
    /// The coordinator has not answered in time.
    Unanswered,
}

/// The parking state of one queue on one node.
#[derive(Debug, Default)]
pub(super) struct Parking {
    reason: Option<Reason>,
    /// How many permits stay requested without a worker. It does not fall, so that workers that come and go cause no messages.
    standing: u32,
    /// Whether a permit has come for a standing request, and the queue has yet to use or drop it.
    is_woken: bool,
}

impl Parking {
    pub(super) fn is_parked(&self) -> bool {
        self.reason.is_some()
    }

    pub(super) fn is_woken(&self) -> bool {
        self.is_woken
    }

    /// Whether no other node could deliver the jobs now. If the coordinator is merely silent here, another node may.
    pub(super) fn keeps_jobs(&self) -> bool {
        self.is_woken || matches!(self.reason, Some(Reason::Resting | Reason::Refused))
    }

    /// Parks the queue until a permit comes. `requested` permits are outstanding.
    pub(super) fn await_permit(&mut self, reason: Reason, requested: u32) {
        debug_assert_ne!(reason, Reason::Resting, "a resting queue requests nothing");
        (self.reason, self.standing) = (Some(reason), requested.max(1));
    }

    /// Begins or ends the rest after a permit.
    pub(super) fn set_resting(&mut self, is_resting: bool) {
        if is_resting {
            (self.reason, self.standing) = (Some(Reason::Resting), 0);
        } else if self.reason == Some(Reason::Resting) {
            self.reason = None;
        }
    }

    /// Returns how many permits to request for `jobs` jobs and `clients` clients. The last job ends the parking.
    pub(super) fn wanted(&mut self, jobs: u32, clients: u32) -> u32 {
        if jobs == 0 {
            (self.reason, self.standing) = (None, 0);
        } else if self.standing > 0 {
            self.standing = self.standing.max(clients).min(jobs);
        }
        jobs.min(clients.max(self.standing))
    }

    /// Lets workers wait for the coordinator's next answer, because its last refusal may be out of date.
    pub(super) fn forget_refusal(&mut self) {
        self.reason.take_if(|reason| *reason == Reason::Refused);
    }

    /// Ends the parking, because a permit has come.
    pub(super) fn wake(&mut self) {
        *self = Parking { is_woken: self.is_woken || self.standing > 0, ..Parking::default() };
    }

    /// Takes the flag that a permit has come for a standing request.
    pub(super) fn take_woken(&mut self) -> bool {
        std::mem::take(&mut self.is_woken)
    }
}
