//! The lines in which queues wait for a budget, ordered by weighted fair queuing.
//!
//! The root of a queue's budgets has a virtual clock, which counts the cost that each waiting customer should have received.
//! A queue draws a *ticket* with the virtual time up to which its customer was served, and keeps it until it gets a permit. So a
//! customer with one job waits for at most one turn of each other.
//!
//! Only the first queue of a line has a timer. It wakes the next one when it leaves.

use std::collections::BTreeSet;

use super::{Budgets, Terms};
use crate::engine::runtime::QueueId;
use crate::engine::store::queue::limits::{Amount, Draw};
use crate::types::{Meter, Millis, UnixMillis};

/// The units of virtual time per unit of cost. They let the clock advance by a cost divided among many queues.
const TICKS_PER_COST: u128 = 1 << 20;
/// If a permit for a line that is longer than this returns unused, the line wakes no queue for [`WAKE_PAUSE`]. Otherwise, a
/// moment in which all workers are busy would wake thousands of queues, and the next fetch would have to ask for each again.
const LONG_LINE: usize = 32;
const WAKE_PAUSE: Millis = Millis(20);

/// What a queue asks of its budgets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Waiting {
    /// A permit, when it is the queue's turn.
    ForPermit,
    /// A further permit in the turn that it has.
    InTurn,
    /// Only to learn when a permit is free. Such a queue delays no other.
    Passively,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Ticket {
    time: u128,
    number: u64,
}

/// A queue's position in a line.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Place {
    wants_only_notice: bool,
    ticket: Ticket,
    queue_id: QueueId,
}

/// What one queue has in its budgets.
#[derive(Debug, Default)]
pub(crate) struct Seat {
    /// The jobs and calls that count against `in-flight`.
    pub(super) used: Amount,
    ticket: Option<Ticket>,
    /// The ticket of its last grant.
    spent_ticket: Option<Ticket>,
    wants_only_notice: bool,
    /// A bit for each of its draws in whose line it waits.
    lines: u32,
}

impl Seat {
    pub(crate) fn is_waiting(&self) -> bool {
        self.lines != 0
    }

    pub(crate) fn is_vacant(&self) -> bool {
        !self.is_waiting() && self.used == Amount::default()
    }

    fn place(&self, queue_id: QueueId) -> Option<Place> {
        Some(Place { wants_only_notice: self.wants_only_notice, ticket: self.ticket?, queue_id })
    }
}

#[derive(Debug, Default)]
pub(super) struct Line {
    places: BTreeSet<Place>,
    wakes_none_until: UnixMillis,
    /// In a root: the virtual time.
    clock: u128,
    /// In the budget of a customer: the virtual time up to which it was served.
    served_until: u128,
}

/// When a line lets a queue have a permit.
pub(super) struct Turn {
    is_first: bool,
    pub(super) not_before: Option<UnixMillis>,
}

impl Turn {
    pub(super) fn is_now(&self) -> bool {
        self.is_first && self.not_before.is_none()
    }
}

impl Line {
    pub(super) fn is_empty(&self) -> bool {
        self.places.is_empty()
    }

    fn first(&self) -> Option<QueueId> {
        self.places.first().map(|place| place.queue_id)
    }

    /// Returns the turn of a queue that has this place, or would get it. While the line wakes none, a queue that has not waited
    /// goes first, since its worker is known to be free.
    pub(super) fn turn_of(&self, place: Place, has_waited: bool, now: UnixMillis) -> Turn {
        let pause = Some(self.wakes_none_until).filter(|until| *until > now);
        let mut others = self.places.iter().filter(|other| other.queue_id != place.queue_id);
        let is_first = (pause.is_some() && !has_waited) || others.next().is_none_or(|other| *other > place);
        Turn { is_first, not_before: pause.filter(|_| has_waited) }
    }
}

impl Budgets {
    /// Returns the place that a queue has in any line that it joins now.
    pub(super) fn place_for(&mut self, terms: Terms<'_>, seat: &mut Seat, waiting: Waiting) -> Place {
        let ticket = *seat.ticket.get_or_insert_with(|| {
            self.last_ticket += 1;
            let served_until = self.customer(terms).map_or(0, |line| line.served_until);
            Ticket {
                time: served_until.max(self.root(terms).map_or(0, |line| line.clock)),
                number: self.last_ticket,
            }
        });
        Place { wants_only_notice: waiting == Waiting::Passively, ticket, queue_id: terms.queue_id }
    }

    /// Has a queue wait for the budget at this position of its draws. Returns whether another queue is first there.
    ///
    /// A queue that waits for the root stays in its other lines. The queues behind it need the root too, and would otherwise
    /// all move from line to line whenever another budget is the scarce one.
    pub(super) fn wait_in_line(
        &mut self,
        terms: Terms<'_>,
        seat: &mut Seat,
        at: usize,
        place: Place,
    ) -> bool {
        let kept = if at + 1 == terms.draws.list.len() { seat.lines } else { 0 };
        self.set_lines(terms, seat, kept | 1 << at, place.wants_only_notice);
        self.open(&terms.draws.list[at], terms.now).line.first() != Some(terms.queue_id)
    }

    /// Takes a queue out of all lines. It keeps its ticket.
    pub(crate) fn leave_lines(&mut self, terms: Terms<'_>, seat: &mut Seat) {
        self.set_lines(terms, seat, 0, false);
    }

    fn set_lines(&mut self, terms: Terms<'_>, seat: &mut Seat, lines: u32, wants_only_notice: bool) {
        let (old_lines, old_place) = (seat.lines, seat.place(terms.queue_id));
        (seat.lines, seat.wants_only_notice) = (lines, wants_only_notice);
        let Some((old_place, place)) = old_place.zip(seat.place(terms.queue_id)) else { return };
        for (at, draw) in
            terms.draws.list.iter().enumerate().filter(|(at, _)| (old_lines | lines) >> at & 1 != 0)
        {
            let line = &mut self.open(draw, terms.now).line;
            let was_first = line.first() == Some(terms.queue_id);
            line.places.remove(&old_place);
            line.places.extend((lines >> at & 1 != 0).then_some(place));
            if line.places.is_empty() {
                // An emptied tree keeps a node.
                line.places = BTreeSet::new();
                self.watch_idle(draw, terms.now);
            } else if was_first {
                self.wake_first(draw, terms.queue_id);
            }
        }
    }

    /// Has the first queue in a budget's line reviewed, unless it is the one that is being reviewed.
    pub(super) fn wake_first(&mut self, draw: &Draw, reviewed: QueueId) {
        let first = self.table.get(&draw.name).and_then(|budget| budget.line.first());
        self.woken.extend(first.filter(|first| *first != reviewed));
    }

    /// Uses up a queue's ticket for a call, and advances the virtual times.
    pub(crate) fn take_turn(&mut self, terms: Terms<'_>, seat: &mut Seat, call: Amount) {
        self.leave_lines(terms, seat);
        let Some(ticket) = seat.ticket.take() else { return };
        seat.spent_ticket = Some(ticket);
        let ticks = u128::from(weight_of(terms, call).unsigned_abs().max(1)) * TICKS_PER_COST;
        if let Some(customer) = self.customer(terms) {
            customer.served_until = customer.served_until.max(ticket.time) + ticks;
        }
        let waiting: u128 =
            terms.draws.list.iter().map(|draw| self.open(draw, terms.now).line.places.len() as u128).sum();
        if let Some(root) = self.root(terms) {
            root.clock = (root.clock + ticks / (waiting + 1)).max(ticket.time);
        }
    }

    /// Counts a correction as cost that the queue's customer has received.
    pub(super) fn correct_turns(&mut self, terms: Terms<'_>, amount: Amount) {
        let ticks = i128::from(weight_of(terms, amount)) * TICKS_PER_COST.cast_signed();
        if let Some(customer) = self.customer(terms) {
            customer.served_until = customer.served_until.saturating_add_signed(ticks);
        }
    }

    /// Records that a node had no worker for the permits that it was granted. The queue gets its ticket back, since it was not served.
    pub(crate) fn note_unused_grant(&mut self, terms: Terms<'_>, seat: &mut Seat) {
        if let Some(ticket) = seat.spent_ticket.take() {
            let (lines, wants_only_notice) = (seat.lines, seat.wants_only_notice);
            self.leave_lines(terms, seat);
            seat.ticket = Some(ticket);
            self.set_lines(terms, seat, lines, wants_only_notice);
        }
        for draw in &terms.draws.list {
            let line = &mut self.open(draw, terms.now).line;
            if line.places.len() > LONG_LINE {
                line.wakes_none_until = terms.now + WAKE_PAUSE;
            }
        }
    }

    fn customer(&mut self, terms: Terms<'_>) -> Option<&mut Line> {
        Some(&mut self.open(terms.draws.list.get(terms.draws.customer)?, terms.now).line)
    }

    fn root(&mut self, terms: Terms<'_>) -> Option<&mut Line> {
        Some(&mut self.open(terms.draws.list.last()?, terms.now).line)
    }
}

/// Returns what counts as received: the cost if that is limited, and otherwise the calls.
fn weight_of(terms: Terms<'_>, amount: Amount) -> i64 {
    if terms.draws.have(Meter::CostRate) { amount.cost } else { amount.calls }
}
