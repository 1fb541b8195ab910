//! Decides how many jobs of which tasks a worker may ask for, so that it leases no job that cannot start.
//!
//! An open GETJOB reserves its count in the worker, and in each task that it names. A task without a free slot is left
//! out. When one of its slots becomes free, another GETJOB is opened beside the first, which cannot be changed or
//! safely aborted. Tasks are known by their index in the worker.
//!
//! One count applies to all queues of a GETJOB, so the task with the fewest free slots limits it. If such a GETJOB
//! comes back full, the next one leaves out the tasks that have limited it. That one does not block, so they miss only
//! one turn.
//!
//! A rate saves up only its burst, so a partition cannot make up for time that it has lost behind long jobs. In a worker
//! with a partitioned task, a tenth of the slots is therefore kept for the recently active tasks that have fewer.
//!
//! docs/internals/workers.md has the rules for the order of the tasks, which all packages follow.

use std::sync::{Condvar, Mutex, PoisonError};
use std::time::{Duration, Instant};

use super::lock;
use super::options::Declared;

/// After a job that took longer than this, its task comes last for as long again, up to `LONGEST_REST`.
const LONG_JOB: Duration = Duration::from_millis(100);
const LONGEST_REST: Duration = Duration::from_secs(5);
/// How long after its turn slots are kept for a task.
const ACTIVE_FOR: Duration = Duration::from_secs(5);

/// The slot that a job has taken.
#[derive(Clone, Copy)]
pub(super) struct Slot {
    pub(super) task: usize,
    pub(super) taken_at: Instant,
}

pub(super) struct Capacity {
    total: usize,
    state: Mutex<State>,
    changed: Condvar,
}

struct State {
    free: usize,
    tasks: Vec<TaskSlots>,
    /// The task of each job in the last reply.
    last_served: Vec<usize>,
    /// A task that probably has more jobs than the last GETJOB could ask for.
    backlog: Option<usize>,
    /// How many of the kept slots open GETJOBs have reserved.
    kept_reserved: usize,
    is_paused: bool,
    is_closed: bool,
}

struct TaskSlots {
    free: usize,
    /// How many open GETJOBs name the task.
    fetches: usize,
    running: usize,
    /// How many slots are kept for it while it is active.
    share: usize,
    /// When its last job has begun, or its rest ends.
    turn_at: Option<Instant>,
}

/// The slots of one GETJOB.
pub(super) struct Reservation {
    /// In order of preference.
    pub(super) tasks: Vec<usize>,
    pub(super) count: usize,
    /// False if a task with a free slot is left out.
    pub(super) may_block: bool,
    /// Whether its slots are among the kept ones.
    is_kept: bool,
}

impl Capacity {
    pub(super) fn new(total: usize, tasks: &[Declared]) -> Capacity {
        let share = if tasks.iter().any(|task| task.is_partitioned) { total / 10 } else { 0 };
        let tasks = tasks.iter().map(|task| TaskSlots {
            free: task.concurrency.unwrap_or(total),
            fetches: 0,
            running: 0,
            share: share.min(task.concurrency.unwrap_or(total)),
            turn_at: None,
        });
        let state = State {
            free: total,
            tasks: tasks.collect(),
            last_served: Vec::new(),
            backlog: None,
            kept_reserved: 0,
            is_paused: false,
            is_closed: false,
        };
        Capacity { total, state: Mutex::new(state), changed: Condvar::new() }
    }

    /// Waits until a GETJOB is needed. Returns `None` once the worker stops.
    pub(super) fn reserve(&self) -> Option<Reservation> {
        let woken =
            self.changed.wait_while(lock(&self.state), |state| !state.is_closed && !state.needs_fetch());
        let state = &mut *woken.unwrap_or_else(PoisonError::into_inner);
        if state.is_closed {
            return None;
        }
        let (offered, is_kept) = state.offer();
        let mut tasks: Vec<_> =
            (0..state.tasks.len()).filter(|task| state.tasks[*task].may_take(is_kept)).collect();
        tasks.sort_by_key(|task| (state.tasks[*task].running, state.tasks[*task].turn_at));
        let wanted = if state.is_uneven() { 1 } else { offered };
        let common = tasks.iter().map(|task| state.tasks[*task].free).fold(wanted, usize::min);
        let backlog = state.backlog.take().filter(|task| tasks.contains(task));
        let count = backlog.map_or(common, |task| state.tasks[task].free.clamp(common, wanted));
        tasks.retain(|task| state.tasks[*task].free >= count);
        state.free -= count;
        state.kept_reserved += if is_kept { count } else { 0 };
        for task in &tasks {
            state.tasks[*task].free -= count;
            state.tasks[*task].fetches += 1;
        }
        Some(Reservation { tasks, count, may_block: count == common, is_kept })
    }

    /// Ends a reservation, and takes a slot for each job that its GETJOB has returned.
    pub(super) fn exchange(&self, reservation: Reservation, fetched: impl Iterator<Item = usize>) {
        self.change(|state| {
            state.free += reservation.count;
            state.kept_reserved -= if reservation.is_kept { reservation.count } else { 0 };
            for task in reservation.tasks {
                state.tasks[task].free += reservation.count;
                state.tasks[task].fetches -= 1;
            }
            state.last_served.clear();
            for (number, task) in (1..).zip(fetched) {
                if number == reservation.count && reservation.may_block {
                    state.backlog = Some(task);
                }
                state.last_served.push(task);
                state.free -= 1;
                let task = &mut state.tasks[task];
                task.free -= 1;
                task.running += 1;
                task.turn_at = task.turn_at.max(Some(Instant::now()));
            }
        });
    }

    pub(super) fn release(&self, slots: impl IntoIterator<Item = Slot>) {
        let now = Instant::now();
        self.change(|state| {
            for slot in slots {
                state.free += 1;
                let (task, took) = (&mut state.tasks[slot.task], now - slot.taken_at);
                task.free += 1;
                task.running -= 1;
                if took > LONG_JOB {
                    task.turn_at = task.turn_at.max(Some(now + took.min(LONGEST_REST)));
                }
            }
        });
    }

    pub(super) fn set_paused(&self, is_paused: bool) {
        self.change(|state| state.is_paused = is_paused);
    }

    pub(super) fn close(&self) {
        lock(&self.state).is_closed = true;
        self.changed.notify_all();
    }

    /// Whether no job and no GETJOB has a slot.
    pub(super) fn is_unused(&self) -> bool {
        lock(&self.state).free == self.total
    }

    fn change(&self, change: impl FnOnce(&mut State)) {
        let mut state = lock(&self.state);
        change(&mut state);
        let needs_fetch = state.needs_fetch();
        drop(state);
        if needs_fetch {
            self.changed.notify_one();
        }
    }
}

impl State {
    /// Whether a task holds as many slots as one of the last reply would with all the free ones.
    fn is_uneven(&self) -> bool {
        let most = self.last_served.iter().map(|task| self.tasks[*task].running + self.free).min();
        most.is_some_and(|most| self.tasks.iter().any(|task| task.running >= most))
    }

    /// Returns how many slots the next GETJOB may reserve, and whether those are kept ones.
    fn offer(&self) -> (usize, bool) {
        let is_active = |task: &&TaskSlots| task.turn_at.is_some_and(|at| at.elapsed() < ACTIVE_FOR);
        let lacking = self.tasks.iter().filter(|task| task.lack() > 0).filter(is_active);
        let kept = lacking.map(TaskSlots::lack).max().unwrap_or(0).saturating_sub(self.kept_reserved);
        if self.free > kept { (self.free - kept, false) } else { (self.free, true) }
    }

    fn needs_fetch(&self) -> bool {
        let (offered, is_kept) = self.offer();
        !self.is_paused
            && offered > 0
            && self.tasks.iter().any(|task| task.may_take(is_kept) && task.fetches == 0)
    }
}

impl TaskSlots {
    /// Returns how many more slots the task needs to have its share.
    fn lack(&self) -> usize {
        self.share.saturating_sub(self.running)
    }

    fn may_take(&self, is_kept: bool) -> bool {
        self.free > 0 && (!is_kept || self.lack() > 0)
    }
}
