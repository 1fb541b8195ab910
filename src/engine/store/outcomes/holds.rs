//! Keeps the outcomes that batches need. Such an outcome is *held*: it neither expires nor is evicted.
//!
//! A batch *pins* its members, and the outcome of a pinned job is held until the last pin is gone. The hold is stored with the
//! outcome, and the pins are not. So an outcome may be held without a pin: after a restart, after a drain has brought it, or for
//! the batch of another node. It is then released after a grace period, unless a batch pins it meanwhile.

use super::Outcome;
use crate::engine::store::Store;
use crate::types::extras::{ENDED_AT, HELD};
use crate::types::{Extras, JobId, Millis, UnixMillis};

/// How long an outcome is held without a pin.
pub(crate) const HOLD_GRACE: Millis = Millis(60_000);
/// The time between two checks of a pinned outcome. They only repair a pin that was lost.
const PINNED_PERIOD: Millis = Millis(86_400_000);
/// For so long after a job's end, its outcome stays held while a node is silent, whose batch may not have got it.
const MAX_HOLD_FOR_SILENT: Millis = Millis(3_600_000);

/// Whether all members that may hold jobs answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Peers {
    AllPresent,
    SomeSilent,
}

impl Store {
    /// Holds the outcome that a job has or will have, until [`Store::unpin`].
    pub(crate) fn pin(&mut self, id: JobId) {
        *self.outcomes.dependencies.pins.entry(id).or_default() += 1;
        if let Some(known) = self.outcomes.get(&id).filter(|known| known.extras.get(HELD).is_none()) {
            self.replace_outcome(id, known.until, known.extras.clone());
        }
    }

    pub(crate) fn unpin(&mut self, id: JobId) {
        let pins = &mut self.outcomes.dependencies.pins;
        match pins.get_mut(&id) {
            Some(count @ 2..) => *count -= 1,
            _ => {
                pins.remove(&id);
                if self.outcomes.get(&id).is_some_and(|known| known.extras.get(HELD).is_some()) {
                    let outcome = self.remove_outcome(&id).expect("it was just found");
                    self.release_hold(id, outcome);
                }
            }
        }
    }

    /// Sets the hold of an outcome that is about to be stored, if it has or needs one.
    pub(super) fn note_hold(&self, id: &JobId, extras: &mut Extras<'static>) {
        if self.outcomes.dependencies.is_needed(id) || extras.get(HELD).is_some() {
            extras.set(HELD, &(self.now + HOLD_GRACE).0.to_le_bytes());
        }
    }

    /// Stores a held outcome again whose check is due, or releases it.
    pub(super) fn review_hold(&mut self, id: JobId, mut outcome: Outcome, peers: Peers) {
        let dependencies = &self.outcomes.dependencies;
        let age = self.now.since(UnixMillis(outcome.extras.number(ENDED_AT).unwrap_or(0)));
        let period = if dependencies.pins.contains_key(&id) {
            PINNED_PERIOD
        } else if dependencies.lacks_pins
            || dependencies.is_loading
            || peers == Peers::SomeSilent && age < MAX_HOLD_FOR_SILENT
        {
            HOLD_GRACE
        } else {
            return self.release_hold(id, outcome);
        };
        // The AOF needs no record, because loading begins the grace period anew.
        outcome.extras.set(HELD, &(self.now + period).0.to_le_bytes());
        self.insert_outcome(id, outcome);
    }

    /// Stores an outcome that was taken out of the table without its hold, unless it has expired meanwhile.
    fn release_hold(&mut self, id: JobId, Outcome { until, mut extras }: Outcome) {
        if until <= self.now {
            return self.journal.log_outcome_removal(id);
        }
        extras.remove(HELD);
        self.journal.log_outcome(id, until, &extras);
        self.insert_outcome(id, Outcome { until, extras }.without_spent_key(self.now));
    }
}
