//! The lines in which queues wait for a budget, in the order of their places (`turns.rs`).
//!
//! A queue waits in the line of the budget that holds it back, in one of three *stances*:
//!
//! | Stance | Its workers | When its turn comes |
//! | --- | --- | --- |
//! | asking | wait for a permit | it is granted one |
//! | waiting | were busy, and skip the queue | its nodes are *invited* to ask again |
//! | invited | ask with their next fetch | it keeps its place until its *hold* ends |
//!
//! The last two are *busy*. Later queues may pass them, so that the budget is not wasted (`admission.rs`). A hold that ends unused
//! makes the next one longer, so one will outlast the gap between two fetches, at whichever node those come.
//!
//! Only the first queues of a line have a timer. They wake the next ones when they leave.

use std::collections::BTreeSet;

use super::bucket::NANOS_PER_MS;
use super::idle_slot::IdleSlot;
use super::pause::Pause;
use super::turns::{NextPlace, Place, Turn};
use super::{Budgets, Call, Terms};
use crate::engine::runtime::QueueId;
use crate::engine::store::queue::limits::Draw;
use crate::types::{Amount, Millis, UnixMillis};

/// The longest hold. It bounds for how long a slot can wait for workers that have left.
const MAX_HOLD: Millis = Millis(300_000);
/// The time between two invitations for one free slot of an `in-flight` limit.
const SLOT_PAUSE: Millis = Millis(20);
/// While at most so many queues ask, a permit that returns goes to the next one without a pause.
const SHORT_LINE: usize = 64;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Stance {
    #[default]
    Asking,
    Waiting,
    Invited,
}

/// Which of a budget's lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Main,
    /// For the calls that would add to an open debt (`debts.rs`).
    Costly,
}

impl Kind {
    const ALL: [Kind; 2] = [Kind::Main, Kind::Costly];

    /// Returns the bit of this line of a queue's draw in [`Seat::lines`].
    pub(super) fn bit(self, draw: usize) -> u32 {
        1 << (2 * draw + self as usize)
    }
}

/// What a queue is owed because a later one has passed it while it was busy (`admission.rs`). With a claim, it keeps its place even if
/// its customer is served.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Claim {
    #[default]
    None,
    Passed,
    /// It has asked since, and another queue had taken what was left for it.
    Overdue,
}

/// What one queue has in its budgets.
#[derive(Debug, Default)]
pub(crate) struct Seat {
    /// The jobs and calls that count against `in-flight`.
    pub(super) used: Amount,
    /// The priority of its next job.
    pub(crate) priority: i64,
    /// The lines that it is in, with this place and this stance.
    pub(super) lines: u32,
    pub(super) place: Option<Place>,
    pub(super) stance: Stance,
    pub(super) claim: Claim,
    pub(super) last_turn: Option<Turn>,
    pub(super) next_place: NextPlace,
    /// The priority of its last call, and its virtual time after it.
    pub(super) served: (i64, i128),
    /// When it was invited, unless it has asked since.
    invited_at: Option<UnixMillis>,
    hold: Millis,
}

impl Seat {
    pub(crate) fn is_in_line(&self) -> bool {
        self.lines != 0
    }

    pub(crate) fn is_vacant(&self) -> bool {
        self.lines == 0 && self.used == Amount::default()
    }

    /// Returns when its hold ends, if it is invited.
    pub(crate) fn invited_until(&self) -> Option<UnixMillis> {
        self.invited_at.filter(|_| self.lines != 0 && self.stance == Stance::Invited).map(|at| at + self.hold)
    }

    pub(super) fn served_at(&self, priority: i64) -> i128 {
        if self.served.0 == priority { self.served.1 } else { 0 }
    }
}

#[derive(Debug, Default)]
pub(super) struct Line {
    /// By stance.
    places: [BTreeSet<Place>; 3],
    /// The latest place from which a call has passed a busy queue, and the last such call.
    pub(super) last_pass: Option<(Place, Amount)>,
    /// The first of the invited queues that were overdue.
    pub(super) overdue: Option<Place>,
    /// Follows each invitation. If all queues were invited, the order of a fetch's sources would decide.
    pub(super) invitations: Pause,
    /// Follows each permit that returns unused.
    pub(super) returns: Pause,
    /// An invited queue that is about to ask, and until when no other queue passes under `in-flight`.
    pub(super) expected: Option<(QueueId, UnixMillis)>,
    pub(super) idle_slot: IdleSlot,
}

impl Line {
    /// Whether another queue with this stance comes before a place.
    pub(super) fn has_before(&self, stance: Stance, place: Place) -> bool {
        let mut others = self.places[stance as usize].iter().filter(|other| other.queue_id != place.queue_id);
        others.next().is_some_and(|other| *other < place)
    }

    pub(super) fn has_busy_before(&self, place: Place) -> bool {
        self.has_before(Stance::Waiting, place) || self.has_before(Stance::Invited, place)
    }

    pub(super) fn len(&self) -> u64 {
        self.places.iter().map(|places| places.len() as u64).sum()
    }

    /// Returns the first queue that waits, and the first that asks.
    fn heads(&self) -> [Option<Place>; 2] {
        [Stance::Waiting, Stance::Asking].map(|stance| self.places[stance as usize].first().copied())
    }

    /// Moves a queue. Returns whether the first ones may be able to go on.
    fn replace(
        &mut self,
        old: Option<(Stance, Place)>,
        new: Option<(Stance, Place)>,
        now: UnixMillis,
    ) -> bool {
        let was_first = old.is_some_and(|(stance, place)| {
            let places = &mut self.places[stance as usize];
            let was_first = places.first() == Some(&place);
            places.remove(&place);
            if places.is_empty() {
                // An emptied tree keeps a node.
                *places = BTreeSet::new();
            }
            was_first
        });
        new.into_iter().for_each(|(stance, place)| _ = self.places[stance as usize].insert(place));
        let was_invited = matches!(old, Some((Stance::Invited, _)));
        if was_invited {
            self.invitations.until = now;
            self.expected.take_if(|(expected, _)| old.is_some_and(|(_, place)| place.queue_id == *expected));
            self.overdue.take_if(|overdue| old == Some((Stance::Invited, *overdue)));
        }
        if was_invited && new.is_none() {
            self.idle_slot.end_wait(now);
        }
        if self.places[Stance::Waiting as usize].is_empty() {
            self.invitations.misses = 0;
        }
        was_first || was_invited
    }
}

impl Budgets {
    /// Invites a queue whose turn has come, and pauses the invitations for a moment.
    pub(crate) fn invite(&mut self, terms: Terms<'_>, seat: &mut Seat, call: Call, min_hold: Millis) {
        self.keep_place(terms, seat, min_hold);
        let (is_overdue, is_prompt) = (seat.claim == Claim::Overdue, seat.hold <= min_hold);
        for draw in terms.draws.list.iter().filter(|draw| draw.limits.exist()) {
            let budget = self.open(draw, terms.now);
            let slots =
                draw.limits.in_flight.map(|limit| (i64::from(limit) - budget.used).max(1).cast_unsigned());
            if let Some(line) = budget.line(Kind::Main) {
                let for_slot =
                    line.invitations.shorten(slots.map_or(0, |free| SLOT_PAUSE.0 * NANOS_PER_MS / free));
                line.invitations.begin(terms.nanos_of(draw, call.amount()).max(for_slot), terms.now);
                if is_prompt {
                    line.expected = Some((terms.queue_id, terms.now + line.invitations.longest()));
                }
                line.invitations.misses += 1;
                line.overdue = line.overdue.into_iter().chain(seat.place.filter(|_| is_overdue)).min();
            }
        }
    }

    /// Pauses the grants to a long line, because a permit for this call has returned unused.
    pub(super) fn note_return(&mut self, terms: Terms<'_>, call: Amount) {
        for draw in &terms.draws.list {
            let line = self.open(draw, terms.now).line(Kind::Main);
            if let Some(line) = line.filter(|line| line.places[Stance::Asking as usize].len() > SHORT_LINE) {
                line.returns.begin(terms.nanos_of(draw, call), terms.now);
                // Each grant takes one off, so the misses grow only while most permits return.
                line.returns.misses += 2;
            }
        }
    }

    /// Lets a queue whose nodes will ask with their next fetch keep its place, for a hold of at least `min_hold`.
    pub(crate) fn keep_place(&mut self, terms: Terms<'_>, seat: &mut Seat, min_hold: Millis) {
        let limited = terms.draws.list.iter().enumerate().filter(|(_, draw)| draw.limits.exist());
        let (lines, place) = (limited.map(|(at, _)| Kind::Main.bit(at)).sum(), self.place_for(terms, seat));
        self.set_lines(terms, seat, lines, Some((Stance::Invited, place)));
        (seat.invited_at, seat.hold) = (Some(terms.now), seat.hold.max(min_hold));
    }

    /// Records that a worker of a queue has fetched. If it has missed its hold, the next one is twice as long as it has taken.
    pub(super) fn note_fetch(&mut self, terms: Terms<'_>, seat: &mut Seat) {
        let Some(taken) = seat.invited_at.take().map(|at| terms.now.since(at)) else { return };
        if taken >= seat.hold {
            seat.hold = Millis(2 * taken.0).min(MAX_HOLD);
        }
        for draw in &terms.draws.list {
            if let Some(line) = self.open(draw, terms.now).line(Kind::Main) {
                line.invitations.misses = line.invitations.misses.saturating_sub(1);
            }
        }
    }

    /// Records whether a later queue has passed this one.
    pub(super) fn note_passing(&mut self, terms: Terms<'_>, seat: &mut Seat) {
        let is_busy = seat.stance != Stance::Asking && matches!(seat.next_place, NextPlace::Current);
        let Some(place) = seat.place.filter(|_| is_busy) else { return };
        if self.main_lines(terms).any(|line| line.last_pass.is_some_and(|(passer, _)| place < passer)) {
            seat.claim = seat.claim.max(Claim::Passed);
        }
    }

    fn main_lines(&self, terms: Terms<'_>) -> impl Iterator<Item = &Line> {
        let budgets = terms.draws.list.iter().filter_map(|draw| self.table.get(&draw.name));
        budgets.filter_map(|budget| budget.lines[Kind::Main as usize].as_deref())
    }

    /// Whether other queues are in the lines of a queue's budgets.
    pub(crate) fn is_contended(&self, terms: Terms<'_>) -> bool {
        let mut places =
            self.main_lines(terms).flat_map(|line| line.places[..Stance::Invited as usize].iter().flatten());
        places.any(|place| place.queue_id != terms.queue_id)
    }

    /// Whether any queue is in the lines of a queue's budgets, even an invited one.
    pub(crate) fn has_line(&self, terms: Terms<'_>) -> bool {
        self.main_lines(terms).next().is_some()
    }

    /// Takes a queue out of all lines.
    pub(crate) fn leave_lines(&mut self, terms: Terms<'_>, seat: &mut Seat) {
        seat.place.into_iter().for_each(|place| self.release_place(terms, place));
        self.set_lines(terms, seat, 0, None);
    }

    /// Takes a queue without jobs or workers out of all lines. Its next workers may have other gaps.
    pub(crate) fn give_up_place(&mut self, terms: Terms<'_>, seat: &mut Seat) {
        self.note_fetch(terms, seat);
        self.leave_lines(terms, seat);
        seat.hold = Millis(0);
    }

    /// Puts a queue into exactly these lines.
    pub(super) fn set_lines(
        &mut self,
        terms: Terms<'_>,
        seat: &mut Seat,
        lines: u32,
        new: Option<(Stance, Place)>,
    ) {
        let (old_lines, old) = (seat.lines, seat.place.map(|place| (seat.stance, place)));
        (seat.lines, seat.place) = (lines, new.map(|(_, place)| place));
        seat.next_place = NextPlace::Current;
        seat.stance = new.map_or(seat.stance, |(stance, _)| stance);
        seat.claim = new.map_or(Claim::None, |_| seat.claim);
        for (at, draw) in terms.draws.list.iter().enumerate() {
            for kind in Kind::ALL {
                let entry =
                    |lines: u32, entry: Option<(Stance, Place)>| entry.filter(|_| lines & kind.bit(at) != 0);
                let (old, new) = (entry(old_lines, old), entry(lines, new));
                if old == new {
                    continue;
                }
                let slot = &mut self.open(draw, terms.now).lines[kind as usize];
                let may_go_on = slot.get_or_insert_default().replace(old, new, terms.now);
                if slot.take_if(|line| line.len() == 0).is_some() {
                    self.watch_idle(draw, terms.now);
                } else if may_go_on {
                    self.wake_first(draw, terms.queue_id);
                }
            }
        }
    }

    /// Has the first queues in a budget's lines reviewed, except the one that is being reviewed.
    pub(super) fn wake_first(&mut self, draw: &Draw, reviewed: QueueId) {
        let lines = self.table.get(&draw.name).into_iter().flat_map(|budget| budget.lines.iter().flatten());
        for [waiting, asking] in lines.map(|line| line.heads()) {
            let waiting = waiting.filter(|waiting| asking.is_none_or(|asking| *waiting < asking));
            let heads = waiting.into_iter().chain(asking).map(|place| place.queue_id);
            self.woken.extend(heads.filter(|queue_id| *queue_id != reviewed));
        }
    }
}
