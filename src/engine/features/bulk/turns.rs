//! Limits each user's concurrent bulk operations, so that one user cannot occupy all task slots of the nodes.
//!
//! Other nodes do not know which user started an operation. The client's node therefore starts only a few at a time for
//! each user who is restricted to some queues. The rest wait here, and are charged to their tenant's memory.

use std::collections::{BTreeMap, VecDeque};

use crate::engine::api::ClientId;
use crate::engine::api::request::Order;
use crate::engine::store::{Charge, Cost, Reservation, Store};
use crate::types::UnixMillis;
use crate::types::search::Search;

/// How many operations of one user run at a time, and how much memory its waiting ones may take.
const MOST_RUNNING: usize = 10;
const MOST_WAITING_BYTES: usize = 4 << 20;

pub(super) type UserName = Box<[u8]>;

/// An ENQUEUE IN or a CANCEL IN.
#[derive(Clone, Debug)]
pub(crate) struct BulkCall {
    pub(crate) client: Option<ClientId>,
    pub(crate) order: Order,
    pub(crate) search: Box<Search>,
}

impl BulkCall {
    fn bytes(&self) -> usize {
        size_of::<Waiting>()
            + size_of::<Search>()
            + self.search.queue.as_deref().map_or(0, <[u8]>::len)
            + self.search.criteria.len()
    }
}

#[derive(Debug)]
struct Waiting {
    call: BulkCall,
    deadline: UnixMillis,
    reservation: Reservation,
}

#[derive(Debug, Default)]
struct OfUser {
    running: usize,
    waiting: VecDeque<Waiting>,
    waiting_bytes: usize,
}

/// Whether a new operation starts now, is queued, or is refused.
pub(crate) enum Turn {
    Now(BulkCall),
    Later,
    Refused,
}

/// The running and queued operations of each user.
#[derive(Debug, Default)]
pub(super) struct Turns {
    by_user: BTreeMap<UserName, OfUser>,
    /// One entry for each operation that has ended and whose slot has not been reassigned yet.
    ended: VecDeque<UserName>,
}

impl Turns {
    /// Decides whether a user's new operation starts now, and queues it otherwise, if there is memory for it.
    pub(super) fn ask(
        &mut self,
        store: &mut Store,
        user: &[u8],
        call: BulkCall,
        deadline: UnixMillis,
    ) -> Turn {
        let own = self.by_user.entry(user.into()).or_default();
        if own.running < MOST_RUNNING {
            own.running += 1;
            return Turn::Now(call);
        }
        if own.waiting_bytes + call.bytes() > MOST_WAITING_BYTES {
            return Turn::Refused;
        }
        let mut charge = Charge::default();
        charge.add(store, call.search.queue.as_deref(), Cost::wait(call.bytes()));
        let Ok(reservation) = store.reserve(charge) else { return Turn::Refused };
        own.waiting_bytes += call.bytes();
        own.waiting.push_back(Waiting { call, deadline, reservation });
        Turn::Later
    }

    /// Records that one of the user's operations has ended.
    pub(super) fn end(&mut self, store: &mut Store, user: UserName) {
        match self.by_user.get_mut(&user) {
            Some(own) if own.waiting.is_empty() => self.release_slot(&user),
            _ => {
                self.ended.push_back(user);
                store.agenda.work_by(store.now);
            }
        }
    }

    /// Lowers the user's count of running operations, and forgets a user who has none left.
    fn release_slot(&mut self, user: &[u8]) {
        let own = self.by_user.get_mut(user).expect("it has a running operation");
        own.running -= 1;
        if own.running == 0 {
            self.by_user.remove(user);
        }
    }

    /// Whether `next_call` has slots to reassign.
    pub(super) fn is_due(&self) -> bool {
        !self.ended.is_empty()
    }

    /// Returns the next queued operation that takes over the slot of an ended one, with its user and its deadline.
    pub(super) fn next_call(&mut self, store: &mut Store) -> Option<(BulkCall, UserName, UnixMillis)> {
        loop {
            let user = self.ended.pop_front()?;
            let own = self.by_user.get_mut(&user).expect("the ended operation still counts");
            if let Some(Waiting { call, deadline, reservation }) = own.waiting.pop_front() {
                own.waiting_bytes -= call.bytes();
                store.release(reservation);
                return Some((call, user, deadline));
            }
            self.release_slot(&user);
        }
    }

    /// Drops the reservations of queued operations, because flushing all jobs has reset the memory accounting.
    pub(super) fn jobs_were_flushed(&mut self) {
        let waiting = self.by_user.values_mut().flat_map(|own| &mut own.waiting);
        waiting.for_each(|waiting| waiting.reservation = Reservation::default());
    }
}
