//! Decides whether a queue's budgets allow its next call now, and counts the calls that are granted.
//!
//! A queue never passes one that is asking. It may pass a busy one (`lines.rs`), on terms that leave that queue its turn:
//!
//! * Under `in-flight`, it does not take the last free slot, and no slot for [`RESERVE`] after the invitation of a queue that has
//!   never missed its hold.
//! * Under a rate, it waits until the bucket has saved up [`RESERVE`]. The queues that it has passed may then overdraw the
//!   bucket by its call. So nothing is wasted, and the rate is exceeded by at most one call.
//!
//! That slot or call goes to the first passed queue whose worker comes. One that comes too late is *overdue*, and gets the next one
//! for itself: all later queues leave one more slot, and overdraw nothing.

use super::lines::{Claim, Kind, Line};
use super::turns::Place;
use super::{Budget, Budgets, Seat, Stance, Terms};
use crate::engine::api::policy::values::DEFAULT_BURST;
use crate::engine::store::queue::limits::Unit;
use crate::types::{Amount, Meter, Millis, UnixMillis};

/// Half of the least burst. The other half is left for late timers.
pub(super) const RESERVE: Millis = Millis(DEFAULT_BURST.0 / 2);

/// A call that a node wants to make.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Call {
    pub(crate) jobs: u32,
    pub(crate) cost_per_job: u32,
}

impl Call {
    pub(super) fn amount(self) -> Amount {
        Amount::call(self.jobs, self.cost_per_job)
    }
}

/// Why a call cannot be granted now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Hold {
    /// The position of the budget among the queue's draws, and its limit.
    pub(crate) draw: usize,
    pub(crate) meter: Meter,
    /// When the rate allows the call. `None` if it waits for a lease to end, or only for its turn.
    pub(crate) until: Option<UnixMillis>,
    /// Whether another queue is first in the line, which wakes this one.
    pub(crate) is_behind: bool,
}

/// The limit that allows no call, and until when.
type Shortfall = (Meter, Option<UnixMillis>);

/// How a place relates to the busy queues of a line.
#[derive(Clone, Copy, Debug, Default)]
struct Position {
    /// Whether it would pass one, without having been passed itself.
    is_passing: bool,
    is_behind_overdue: bool,
    /// Whether one that comes before it has yet to be invited.
    is_behind_waiting: bool,
    /// Until when it may not pass, because another queue is about to ask.
    passes_from: UnixMillis,
    /// The call that has passed it.
    passed_by: Option<Amount>,
}

impl Position {
    fn of(place: Place, seat: &Seat, line: &Line) -> Position {
        let pass = line.last_pass.filter(|(passer, _)| seat.claim != Claim::None && place < *passer);
        Position {
            is_passing: pass.is_none() && line.has_busy_before(place),
            is_behind_overdue: line.overdue.is_some_and(|it| it < place && it.queue_id != place.queue_id),
            is_behind_waiting: line.has_before(Stance::Waiting, place),
            passes_from: line.expected.filter(|(it, _)| *it != place.queue_id).map_or_default(|(_, at)| at),
            passed_by: pass.map(|(_, call)| call),
        }
    }
}

impl Budgets {
    /// Returns how many jobs of a call all budgets allow now. Otherwise puts the queue into the line of the first that does not.
    pub(crate) fn check(
        &mut self,
        terms: Terms<'_>,
        seat: &mut Seat,
        mut call: Call,
        stance: Stance,
    ) -> Result<u32, Hold> {
        if stance == Stance::Asking {
            self.note_fetch(terms, seat);
        }
        self.note_passing(terms, seat);
        let place = self.place_for(terms, seat);
        let is_behind =
            |line: &Line| line.has_before(Stance::Asking, place) || line.has_before(stance, place);
        for (at, draw) in terms.draws.list.iter().enumerate() {
            if let Some((kind, hold)) = self.debt_before(terms, at, call.amount(), is_behind) {
                self.set_lines(terms, seat, kind.bit(at), Some((stance, place)));
                return Err(hold);
            }
            let budget = self.open(draw, terms.now);
            let is_behind = budget.line(Kind::Main).is_some_and(|line| is_behind(line));
            let is_standing = seat.stance == Stance::Asking && seat.lines & Kind::Main.bit(at) != 0;
            let pause = budget.line(Kind::Main).and_then(|line| match stance {
                Stance::Asking => is_standing.then_some(line.returns.until),
                _ => Some(line.invitations.until),
            });
            let pause = pause.filter(|until| *until > terms.now);
            let position = budget.line(Kind::Main).map_or_default(|line| Position::of(place, seat, line));
            let (meter, until) = match allowed_jobs(budget, terms, at, call, position) {
                Ok(jobs) if !is_behind && pause.is_none() => {
                    call.jobs = jobs;
                    continue;
                }
                Ok(_) => (draw.limits.meters().next().unwrap_or(Meter::Rate), pause),
                Err(shortfall) => shortfall,
            };
            // A queue that waits for the root stays in its other lines. The queues behind it need the root too, and would otherwise
            // all move from line to line whenever another budget is the scarce one.
            let kept =
                if at + 1 == terms.draws.list.len() { seat.lines } else { seat.lines & Kind::Costly.bit(at) };
            self.set_lines(terms, seat, kept | Kind::Main.bit(at), Some((stance, place)));
            if stance == Stance::Asking && seat.claim == Claim::Passed {
                seat.claim = Claim::Overdue;
            }
            return Err(Hold { draw: at, meter, until, is_behind });
        }
        Ok(call.jobs)
    }

    /// Counts a call that [`Budgets::check`] has allowed. The queue must be given its next place afterwards, or leave the lines.
    pub(crate) fn grant(&mut self, terms: Terms<'_>, seat: &mut Seat, call: Amount) {
        let (place, mut rivals) = (self.place_for(terms, seat), 0);
        for (at, draw) in terms.draws.list.iter().enumerate() {
            let Some(line) = self.open(draw, terms.now).line(Kind::Main) else { continue };
            rivals += line.len() - u64::from(seat.lines & Kind::Main.bit(at) != 0);
            line.idle_slot.end_wait(terms.now);
            line.returns.misses = line.returns.misses.saturating_sub(1);
            let passer = line.last_pass.map_or(place, |(passer, _)| passer.max(place));
            let Position { is_passing, is_behind_overdue, .. } = Position::of(place, seat, line);
            if is_passing || is_behind_overdue {
                // Each pass allows another invitation, or the queues behind the first would never get theirs.
                (line.last_pass, line.invitations.until) =
                    (Some((passer, terms.without_debt(at, call))), terms.now);
                self.wake_first(draw, terms.queue_id);
            } else if place == passer {
                line.last_pass = None;
            }
        }
        self.charge(terms, call, rivals);
        self.take_turn(terms, seat, place, call, rivals);
    }
}

/// Returns how many jobs of a call one budget allows now.
fn allowed_jobs(
    budget: &mut Budget,
    terms: Terms<'_>,
    at: usize,
    call: Call,
    position: Position,
) -> Result<u32, Shortfall> {
    let draw = &terms.draws.list[at];
    let mut units = if draw.unit == Unit::Jobs { u64::from(call.jobs) } else { 1 };
    if let Some(limit) = draw.limits.in_flight {
        units = units.min(free_slots(budget, terms.share.in_flight(limit), position, terms.now)?);
    }
    // A bucket is asked as if it were a little earlier or later.
    let flow_of = |meter| {
        let earlier = if position.is_passing { RESERVE } else { Millis(0) };
        let overdraft = position.passed_by.filter(|_| !position.is_behind_overdue);
        let later = overdraft.map_or(Millis(0), |call| terms.time_under(draw, meter, call));
        terms.flow(draw, meter).map(|flow| flow.at(terms.now + later - earlier))
    };
    let reach = |ready_at: UnixMillis, asked_at: UnixMillis, meter| match ready_at.since(asked_at) {
        Millis(0) => Ok(()),
        wait => Err((meter, Some(terms.now + wait))),
    };
    if let Some(flow) = flow_of(Meter::Rate) {
        // A chunk waits until the bucket has saved up for it. Otherwise it would get each permit as soon as that is due.
        let bucket = budget.bucket(Meter::Rate);
        reach(bucket.ready_for_jobs_at(flow, units.min(flow.savings()) - 1, 1), flow.now, Meter::Rate)?;
        units = units.min(bucket.available(flow));
    }
    let jobs = if draw.unit == Unit::Jobs { units as u32 } else { call.jobs };
    if let Some(flow) = flow_of(Meter::CostRate) {
        let cost = terms.without_debt(at, Call { jobs, ..call }.amount()).cost.unsigned_abs();
        reach(budget.bucket(Meter::CostRate).ready_for_jobs_at(flow, 0, cost), flow.now, Meter::CostRate)?;
    }
    Ok(jobs)
}

/// Returns how many of a budget's `slots` a queue may take.
fn free_slots(
    budget: &mut Budget,
    slots: u32,
    position: Position,
    now: UnixMillis,
) -> Result<u64, Shortfall> {
    let free = u64::try_from(i64::from(slots) - budget.used).unwrap_or(0);
    let kept = u32::from(position.is_passing) + u32::from(position.is_behind_overdue);
    let is_expecting = position.is_passing && now < position.passes_from;
    let refuse = |until| Err((Meter::InFlight, until));
    let Some(line) = budget.line(Kind::Main).filter(|_| kept > 0 && free > 0) else {
        return if free > 0 { Ok(free) } else { refuse(None) };
    };
    if slots > 1 {
        return match free.saturating_sub(kept.min(slots - 1).into()) {
            0 => refuse(None),
            _ if is_expecting => refuse(Some(position.passes_from)),
            left => Ok(left),
        };
    }
    if line.idle_slot.may_wait(now) {
        line.idle_slot.wait(now);
        return refuse(None);
    }
    let may_come = is_expecting || (position.is_passing && position.is_behind_waiting);
    may_come.then(|| line.idle_slot.wait_briefly(now)).flatten().map_or(Ok(free), |until| refuse(Some(until)))
}
