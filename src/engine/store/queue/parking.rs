//! The state machine of a limited queue on one node, which says whether the queue is *parked*: its jobs wait for a permit that
//! cannot come before a timer or a message.
//!
//! A parked queue costs nothing. Workers skip it, it is in no index of a pattern, and its jobs are not offered. If the
//! coordinator has refused a permit, the request *stands*: it belongs to the queue, and stays when the workers leave. The
//! permit then wakes the queue, and is refunded if no worker is free.
//!
//! Under `in-flight`, or a rate of at least one job per second, the request of a worker that has taken another job does not stand. It
//! would take the next permit to a node whose workers are busy, while a worker of another node asks for it. The coordinator only
//! notifies the node instead. This holds for the queue's own limits, and for an `in-flight` that few queues of a fetch share.

/// The state of a limited queue. `standing` permits stay requested without a worker. That number does not fall, so that workers
/// that come and go cause no messages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Parking {
    /// Workers request the permits that they need.
    #[default]
    Open,
    /// Parked: this node has used a permit, and the rate allows no other yet. A timer wakes the queue.
    Resting,
    /// Parked: the coordinator has no permit.
    Refused { standing: u32 },
    /// Parked: the coordinator has not answered in time.
    Unanswered { standing: u32 },
    /// Parked: the coordinator has no permit, and none is requested. It sends a notice when it has one.
    Withdrawn,
    /// The coordinator's refusal may be out of date, so workers wait for its next answer.
    Reopened { standing: u32 },
    /// A permit has come for a standing request, and the queue has yet to use or drop it.
    Woken,
    /// The coordinator has granted only some of the requested permits, and these are not used yet.
    Short,
}

/// What happens to a limited queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Event {
    /// The queue has jobs, and the rate allows no permit yet.
    RestBegins,
    RestEnds,
    /// The queue has this many jobs that could be delivered, and this many clients for them.
    Demand {
        jobs: u32,
        clients: u32,
    },
    /// The coordinator has refused the `requested` permits, or has left them unanswered.
    Refused {
        requested: u32,
    },
    Unanswered {
        requested: u32,
    },
    /// The coordinator has refused further permits, while this node still has some.
    PartlyRefused,
    /// A worker has used the last permit. `requested` more have not come.
    Spent {
        requested: u32,
    },
    /// The node reports that a job which counted against `in-flight` has ended.
    LeaseEnded,
    /// The refused worker has taken jobs of another queue.
    WorkerLeft,
    /// The coordinator has a permit that nobody wants, or its notice may have been lost.
    Notified,
    Granted,
    /// The node has used what it can of its permits.
    Served,
    LimitsChanged,
}

/// What the limiter must do after an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Nothing,
    /// Have this many permits, or request them.
    Request(u32),
    /// Ask for a refund of the unused permits, since they have only woken the queue.
    Refund,
}

impl Parking {
    /// Returns the state that follows an event, and what to do.
    pub(super) fn next(self, event: Event) -> (Parking, Action) {
        let state = match (self, event) {
            (_, Event::LimitsChanged) | (Parking::Resting, Event::RestEnds) => Parking::Open,
            (Parking::Refused { .. }, Event::WorkerLeft) | (Parking::Withdrawn, Event::Refused { .. }) => {
                Parking::Withdrawn
            }
            (Parking::Withdrawn, Event::Notified | Event::LeaseEnded) => Parking::Open,
            (_, Event::RestBegins) => Parking::Resting,
            (Parking::Resting, Event::Demand { jobs: 1.., .. }) => return (self, Action::Request(0)),
            (Parking::Short, Event::Demand { clients: 0, .. }) => return (Parking::Open, Action::Request(0)),
            (_, Event::Demand { jobs, clients }) => {
                let wanted = jobs.min(clients.max(self.standing()));
                return (self.with_demand(jobs, wanted), Action::Request(wanted));
            }
            (_, Event::Refused { requested })
            | (Parking::Short, Event::Spent { requested: requested @ 1.. }) => {
                Parking::Refused { standing: requested.max(1) }
            }
            (_, Event::PartlyRefused) => Parking::Short,
            (Parking::Refused { .. } | Parking::Resting | Parking::Withdrawn, Event::Unanswered { .. }) => {
                self
            }
            (_, Event::Unanswered { requested }) => Parking::Unanswered { standing: requested.max(1) },
            (Parking::Refused { standing }, Event::LeaseEnded) => Parking::Reopened { standing },
            (Parking::Open | Parking::Resting | Parking::Short, Event::Granted)
            | (Parking::Short, Event::Spent { .. } | Event::LeaseEnded) => Parking::Open,
            (_, Event::Granted) => Parking::Woken,
            (Parking::Woken, Event::Served) => return (Parking::Open, Action::Refund),
            (
                _,
                Event::RestEnds
                | Event::LeaseEnded
                | Event::Served
                | Event::Spent { .. }
                | Event::WorkerLeft
                | Event::Notified,
            ) => self,
        };
        (state, Action::Nothing)
    }

    /// Lets a standing request follow the demand. The last job ends the parking.
    fn with_demand(self, jobs: u32, standing: u32) -> Parking {
        match self {
            Parking::Woken => self,
            _ if jobs == 0 => Parking::Open,
            Parking::Withdrawn if standing == 0 => self,
            Parking::Refused { .. } | Parking::Withdrawn => Parking::Refused { standing },
            Parking::Unanswered { .. } => Parking::Unanswered { standing },
            Parking::Reopened { .. } => Parking::Reopened { standing },
            Parking::Open | Parking::Resting | Parking::Short => self,
        }
    }

    fn standing(self) -> u32 {
        match self {
            Parking::Refused { standing }
            | Parking::Unanswered { standing }
            | Parking::Reopened { standing } => standing,
            Parking::Open | Parking::Resting | Parking::Withdrawn | Parking::Woken | Parking::Short => 0,
        }
    }

    pub(super) fn is_parked(self) -> bool {
        matches!(
            self,
            Parking::Resting | Parking::Refused { .. } | Parking::Unanswered { .. } | Parking::Withdrawn
        )
    }

    /// Whether no other node could deliver the jobs now. If the coordinator is merely silent here, another node may.
    pub(super) fn keeps_jobs(self) -> bool {
        matches!(self, Parking::Resting | Parking::Refused { .. } | Parking::Withdrawn | Parking::Woken)
    }
}

#[cfg(test)]
mod tests {
    use super::Parking::{Open, Refused, Reopened, Resting, Short, Unanswered, Withdrawn, Woken};
    use super::*;

    const STATES: [Parking; 8] = [
        Open,
        Resting,
        Refused { standing: 2 },
        Unanswered { standing: 2 },
        Withdrawn,
        Reopened { standing: 2 },
        Woken,
        Short,
    ];

    #[test]
    fn each_event_leads_from_each_state_to_the_next() {
        let [open, rest, refused, unanswered, withdrawn, reopened, woken, short] = STATES;
        let silent = Unanswered { standing: 1 };
        let table = [
            (Event::RestBegins, [rest; 8]),
            (Event::RestEnds, [open, open, refused, unanswered, withdrawn, reopened, woken, short]),
            (Event::Demand { jobs: 0, clients: 3 }, [open, open, open, open, open, open, woken, open]),
            (
                Event::Demand { jobs: 9, clients: 0 },
                [open, rest, refused, unanswered, withdrawn, reopened, woken, open],
            ),
            (
                Event::Demand { jobs: 9, clients: 2 },
                [open, rest, refused, unanswered, refused, reopened, woken, short],
            ),
            (
                Event::Refused { requested: 2 },
                [refused, refused, refused, refused, withdrawn, refused, refused, refused],
            ),
            (
                Event::Unanswered { requested: 0 },
                [silent, rest, refused, silent, withdrawn, silent, silent, silent],
            ),
            (Event::PartlyRefused, [short; 8]),
            (
                Event::Spent { requested: 2 },
                [open, rest, refused, unanswered, withdrawn, reopened, woken, refused],
            ),
            (
                Event::Spent { requested: 0 },
                [open, rest, refused, unanswered, withdrawn, reopened, woken, open],
            ),
            (Event::LeaseEnded, [open, rest, reopened, unanswered, open, reopened, woken, open]),
            (Event::WorkerLeft, [open, rest, withdrawn, unanswered, withdrawn, reopened, woken, short]),
            (Event::Notified, [open, rest, refused, unanswered, open, reopened, woken, short]),
            (Event::Granted, [open, open, woken, woken, woken, woken, woken, open]),
            (Event::Served, [open, rest, refused, unanswered, withdrawn, reopened, open, short]),
            (Event::LimitsChanged, [open; 8]),
        ];
        for (event, expected) in table {
            assert_eq!(STATES.map(|state| state.next(event).0), expected, "{event:?}");
        }
    }

    #[test]
    fn a_standing_request_rises_with_the_clients_and_falls_only_with_the_jobs() {
        for (jobs, clients, expected) in [
            (9, 0, [0, 0, 2, 2, 0, 2, 0, 0]),
            (9, 5, [5, 0, 5, 5, 5, 5, 5, 5]),
            (1, 5, [1, 0, 1, 1, 1, 1, 1, 1]),
            (0, 5, [0; 8]),
        ] {
            let results = STATES.map(|state| state.next(Event::Demand { jobs, clients }));
            assert_eq!(results.map(|(_, action)| action), expected.map(Action::Request));
            assert_eq!(results[2].0.standing(), expected[2]);
        }
    }

    #[test]
    fn only_a_permit_that_has_woken_the_queue_is_refunded() {
        for state in STATES {
            assert_eq!(state.next(Event::Served).1 == Action::Refund, state == Woken);
        }
    }
}
