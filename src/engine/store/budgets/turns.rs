//! Decides whose turn it is, by start-time fair queuing.
//!
//! A queue's *place* in line is its priority, then its customer's virtual time, and then its own. A virtual time counts the cost
//! that was received, divided by the `weight`, so whoever has received the least is next.
//!
//! Nobody saves up while idle: a place is never earlier than the *floor*, which follows the grants at a distance of one call. So a
//! new customer is in front of all that have had a turn. One new customer at a time also goes before those that have not.
//!
//! A queue that has received more than another one of its customer stands back by the difference. Otherwise the two would be next to
//! each other, and it would take their common turn whenever the other's workers are busy.
//!
//! Each priority has its own times. Urgent jobs therefore cost their customer none of its other turns.

use std::cmp::Reverse;

use super::lines::Claim;
use super::{Budgets, Seat, Terms};
use crate::engine::runtime::QueueId;
use crate::types::{Amount, Meter};

/// The units of virtual time per unit of cost. They allow dividing a cost by a weight, and among many queues.
const TICKS_PER_COST: i128 = 1 << 20;
/// For how many priorities a budget remembers the times. With aging, there is no end of them.
const MAX_PRIORITIES: usize = 8;

/// A queue's position in a line.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Place {
    priority: Reverse<i64>,
    is_in_front: Reverse<bool>,
    customer_time: i128,
    queue_time: i128,
    /// The order of arrival.
    number: u64,
    pub(super) queue_id: QueueId,
}

/// The place and the claim with which a queue was granted its last call.
#[derive(Clone, Copy, Debug)]
pub(super) struct Turn {
    place: Place,
    claim: Claim,
}

/// Which place a queue gets next.
#[derive(Clone, Copy, Debug, Default)]
pub(super) enum NextPlace {
    /// The one that it has, if any.
    #[default]
    Current,
    /// It was granted a call.
    New,
    /// That call was not made.
    Returned(Place),
}

/// The virtual times of one budget at one priority.
#[derive(Clone, Copy, Debug, Default)]
struct Times {
    priority: i64,
    /// In a root: the floor of its customers.
    floor: i128,
    /// In a root: whether a new customer was put in front, and no other has had a turn since.
    has_one_in_front: bool,
    /// In a customer: whether it was granted a call, its time, and the floor of its queues.
    is_known: bool,
    served: i128,
    queue_floor: i128,
    /// In a customer: its queue in line that has received the least, with that queue's time and weight.
    first_queue: Option<(QueueId, i128, u16)>,
}

impl Times {
    /// Returns how much of a customer's time passes before the turn of one of its queues.
    fn lead_of(&mut self, terms: Terms<'_>, queue_time: i128) -> i128 {
        match self.first_queue {
            Some((first, time, weight)) if first != terms.queue_id && time < queue_time => {
                let lead = (queue_time - time.max(self.queue_floor)).max(0);
                lead * i128::from(weight.max(1)) / i128::from(terms.draws.customer_weight().max(1))
            }
            _ => {
                self.first_queue = Some((terms.queue_id, queue_time, terms.draws.own.weight));
                0
            }
        }
    }
}

/// The virtual times of one budget.
#[derive(Debug, Default)]
pub(super) struct Clocks {
    /// The last used first.
    by_priority: Vec<Times>,
    /// In a root: the latest time of any customer. The floor of a priority starts here, so that forgotten times do not count.
    latest: i128,
}

impl Clocks {
    fn at(&mut self, priority: i64) -> &mut Times {
        let times = &mut self.by_priority;
        let position = times.iter().position(|times| times.priority == priority).unwrap_or_else(|| {
            times.truncate(MAX_PRIORITIES - 1);
            times.reserve_exact(1);
            times.push(Times { priority, floor: self.latest, ..Times::default() });
            times.len() - 1
        });
        times[..=position].rotate_right(1);
        &mut times[0]
    }
}

impl Budgets {
    /// Returns a queue's place. One that it already has moves back when its customer is served, and forward after a refund.
    pub(super) fn place_for(&mut self, terms: Terms<'_>, seat: &Seat) -> Place {
        let priority = seat.priority;
        let floor = self.root(terms).map_or(0, |root| root.at(priority).floor);
        let customer = self.customer(terms).map_or_default(|customer| *customer.at(priority));
        let kept = match seat.next_place {
            NextPlace::Current => seat.place,
            NextPlace::New => None,
            NextPlace::Returned(place) => Some(place),
        };
        let kept = kept.filter(|place| place.priority.0 == priority);
        if let Some(place) = kept.filter(|_| seat.claim != Claim::None) {
            return place;
        }
        self.last_number += 1;
        let is_new = kept.is_none() && !customer.is_known;
        let root = self.root(terms).filter(|_| is_new);
        let goes_in_front =
            root.is_some_and(|root| !std::mem::replace(&mut root.at(priority).has_one_in_front, true));
        let queue_floor =
            kept.map_or(customer.queue_floor, |place| customer.queue_floor.min(place.queue_time));
        let queue_time = seat.served_at(priority).max(queue_floor);
        let customer_time = self.customer(terms).map_or(0, |customer| {
            let times = customer.at(priority);
            if kept.is_none() || !times.is_known {
                times.served = times.served.max(kept.map_or(floor, |place| floor.min(place.customer_time)));
            }
            times.served + times.lead_of(terms, queue_time)
        });
        Place {
            priority: Reverse(priority),
            is_in_front: Reverse(goes_in_front || kept.is_some_and(|place| place.is_in_front.0)),
            customer_time,
            queue_time,
            number: kept.map_or(self.last_number, |place| place.number),
            queue_id: terms.queue_id,
        }
    }

    /// Advances the virtual times for a call from this place, beside so many `rivals`.
    pub(super) fn take_turn(
        &mut self,
        terms: Terms<'_>,
        seat: &mut Seat,
        place: Place,
        call: Amount,
        rivals: u64,
    ) {
        let (priority, cost) = (place.priority.0, cost_of(terms, call).max(1));
        let ticks = ticks_of(cost, terms.draws.customer_weight());
        seat.served = (priority, place.queue_time + ticks_of(cost, terms.draws.own.weight));
        let previous = seat.last_turn.replace(Turn { place, claim: std::mem::take(&mut seat.claim) });
        // This call's cost is only an estimate, and its permit may return. So the floor of the queues follows the call before.
        let queue_floor =
            previous.map(|it| it.place).filter(|it| it.priority.0 == priority).map_or(0, |it| it.queue_time);
        seat.next_place = NextPlace::New;
        let (mut is_new, mut start) = (false, place.customer_time);
        if let Some(customer) = self.customer(terms).map(|customer| customer.at(priority)) {
            is_new = !std::mem::replace(&mut customer.is_known, true);
            start = start.min(customer.served);
            customer.served += ticks;
            customer.queue_floor = customer.queue_floor.max(queue_floor);
        }
        let Some(root) = self.root(terms) else { return };
        root.at(priority).has_one_in_front &= place.is_in_front.0;
        let floor = &mut root.at(priority).floor;
        *floor = (*floor).max(start - ticks);
        if is_new && rivals > 0 {
            // Otherwise a stream of new customers would stay in front for ever.
            *floor += ticks / i128::from(rivals + 1);
        }
        root.latest = root.latest.max(start + ticks);
    }

    /// Records that a queue has left its place, so that no other queue of its customer stands back for it.
    pub(super) fn release_place(&mut self, terms: Terms<'_>, place: Place) {
        if let Some(customer) = self.customer(terms) {
            customer.at(place.priority.0).first_queue.take_if(|(first, ..)| *first == place.queue_id);
        }
    }

    /// Counts a correction as cost that a queue and its customer have received. A call that was not made returns its place.
    pub(crate) fn correct_turns(&mut self, terms: Terms<'_>, seat: &mut Seat, amount: Amount) {
        if let Some(Turn { place, claim }) = seat.last_turn.take_if(|_| amount.calls < 0) {
            (seat.next_place, seat.claim) = (NextPlace::Returned(place), claim);
            self.note_return(terms, amount);
        }
        seat.served.1 += ticks_of(cost_of(terms, amount), terms.draws.own.weight);
        self.add_to_customer(terms, seat.served.0, amount);
    }

    /// Counts an amount as cost that a customer has received without a job, at the priority of the last place in line.
    pub(super) fn charge_customer(&mut self, terms: Terms<'_>, amount: Amount) {
        let last = self.root(terms).and_then(|root| root.by_priority.first().copied()).unwrap_or_default();
        if let Some(customer) = self.customer(terms).map(|customer| customer.at(last.priority)) {
            customer.served = customer.served.max(last.floor);
        }
        self.add_to_customer(terms, last.priority, amount);
    }

    fn add_to_customer(&mut self, terms: Terms<'_>, priority: i64, amount: Amount) {
        if let Some(customer) = self.customer(terms) {
            customer.at(priority).served += ticks_of(cost_of(terms, amount), terms.draws.customer_weight());
        }
    }

    fn customer(&mut self, terms: Terms<'_>) -> Option<&mut Clocks> {
        Some(&mut self.open(terms.draws.list.get(terms.draws.customer)?, terms.now).clocks)
    }

    fn root(&mut self, terms: Terms<'_>) -> Option<&mut Clocks> {
        Some(&mut self.open(terms.draws.list.last()?, terms.now).clocks)
    }
}

/// Returns what counts as received: the cost if that is limited, and otherwise the calls.
fn cost_of(terms: Terms<'_>, amount: Amount) -> i64 {
    if terms.draws.have(Meter::CostRate) { amount.cost } else { amount.calls }
}

fn ticks_of(cost: i64, weight: u16) -> i128 {
    i128::from(cost) * TICKS_PER_COST / i128::from(weight.max(1))
}
