//! Walks the AFTER lists of the waiting jobs that this node owns.
//!
//! A job watches one *window* of its list at a time: the awaited jobs that this node does not know, up to the first awaited job
//! that it knows to be unfinished. Where every node holds every job, that is a single awaited job.
//!
//! If an awaited job runs at most once, the window grows to the whole list, because only a watch keeps such a job from being
//! evicted while it runs.
//!
//! The successors of ended jobs are walked before the rest of the list.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::inquiries::Inquiries;
use crate::engine::runtime::JobIndex;
use crate::engine::store::Store;
use crate::engine::store::dependencies::AwaitedState;
use crate::types::extras::FOLLOWS;
use crate::types::{Extras, JobId, after};

/// How many awaited jobs one step checks. A window grows by at most so many.
const BATCH: usize = 1024;
/// How many jobs one step wakes, and how many it releases.
const RELEASES_PER_STEP: usize = 256;
/// Beyond this many watches, windows are small. That bounds the memory of many jobs with long lists.
const MANY_WATCHES: usize = 200_000;
const SMALL_WINDOW: usize = 16;

const FIRST_ID: JobId = JobId::from_bytes([0; 24]);
const LAST_ID: JobId = JobId::from_bytes([u8::MAX; 24]);

/// How far one waiting job has come.
#[derive(Debug, Default)]
struct Waiter {
    /// The position in its list of the first awaited job after the window.
    next: usize,
    window: Vec<JobId>,
    /// How many awaited jobs of the window have not ended.
    unfinished: usize,
    /// Whether the window is to cover the whole list.
    watches_all: bool,
    /// The jobs that replace ended awaited jobs, and have yet to be checked.
    successors: Vec<JobId>,
}

impl Waiter {
    /// Makes the job `own`, which has these extras, wait for a successor too. A job that only follows another with
    /// its key does not, and a successor may have its predecessor as a member.
    fn follow(&mut self, own: JobId, extras: &Extras<'_>, successor: Option<JobId>) {
        let successor = successor.filter(|id| *id != own && extras.get(FOLLOWS).is_none());
        self.successors.extend(successor.into_iter().flat_map(|id| after::awaited_for(extras, id)));
    }
}

#[derive(Debug, Default)]
pub(super) struct Waiters {
    by_job: BTreeMap<JobId, Waiter>,
    /// Pairs of an awaited job and a job that waits for it.
    watches: BTreeSet<(JobId, JobId)>,
    /// The awaited jobs that have ended, and whose waiting jobs are yet to be woken.
    ended: VecDeque<JobId>,
    /// The successors that other nodes have reported for watched jobs.
    successors: BTreeMap<JobId, JobId>,
    /// The jobs that are ready for their next window. Some may no longer wait.
    ready: VecDeque<JobId>,
}

impl Waiters {
    pub(super) fn has_work(&self) -> bool {
        !self.ready.is_empty() || !self.ended.is_empty()
    }

    /// The bytes that count against the memory limit. A tree is about half full.
    pub(super) fn bytes(&self) -> usize {
        let watch = 2 * size_of::<(JobId, JobId)>() + size_of::<JobId>();
        2 * self.by_job.len() * size_of::<(JobId, Waiter)>() + self.watches.len() * watch
    }

    pub(super) fn add(&mut self, job: JobId) {
        self.by_job.entry(job).or_default();
        self.ready.push_back(job);
    }

    pub(super) fn remove(&mut self, store: &mut Store, inquiries: &mut Inquiries, job: &JobId) {
        for awaited in self.by_job.remove(job).map_or(Vec::new(), |waiter| waiter.window) {
            if self.watches.remove(&(awaited, *job)) && !self.is_awaited(&awaited) {
                self.unwatch(store, inquiries, &awaited);
            }
        }
    }

    fn unwatch(&mut self, store: &mut Store, inquiries: &mut Inquiries, awaited: &JobId) {
        store.outcomes.dependencies.unwatch(awaited);
        inquiries.forget(awaited);
        self.successors.remove(awaited);
    }

    pub(super) fn note_successor(&mut self, awaited: JobId, successor: JobId) {
        if self.is_awaited(&awaited) {
            self.successors.insert(awaited, successor);
        }
    }

    /// Whether any job waits for this awaited job.
    pub(super) fn is_awaited(&self, awaited: &JobId) -> bool {
        self.first_waiter_of(*awaited).is_some()
    }

    fn first_waiter_of(&self, awaited: JobId) -> Option<JobId> {
        self.watches.range((awaited, FIRST_ID)..=(awaited, LAST_ID)).next().map(|(_, job)| *job)
    }

    pub(super) fn awaited_has_ended(&mut self, awaited: JobId) {
        if self.is_awaited(&awaited) {
            self.ended.push_back(awaited);
        }
    }

    /// Runs one bounded batch of the work. Returns the jobs whose awaited jobs have all ended.
    pub(super) fn advance(&mut self, store: &mut Store, inquiries: &mut Inquiries) -> Vec<JobId> {
        self.wake(store, inquiries);
        let (mut checked, mut complete) = (0, Vec::new());
        while checked < BATCH
            && complete.len() < RELEASES_PER_STEP
            && let Some(job) = self.ready.pop_front()
        {
            checked += 1;
            // The event that says that a job no longer waits may still be on its way.
            let Some(index) = store.jobs.find_waiting(&job) else { continue };
            let Some(waiter) = self.by_job.get(&job) else { continue };
            let is_at_end = waiter.successors.is_empty()
                && after::awaited(store.jobs.extras_at(index), waiter.next).next().is_none();
            if is_at_end && waiter.unfinished == 0 {
                self.by_job.remove(&job);
                complete.push(job);
            } else if !is_at_end && (waiter.unfinished == 0 || waiter.watches_all) {
                checked += self.open_window(store, inquiries, index);
            }
        }
        complete
    }

    /// Removes the watches of awaited jobs that have ended.
    fn wake(&mut self, store: &mut Store, inquiries: &mut Inquiries) {
        for _ in 0..RELEASES_PER_STEP {
            let Some(awaited) = self.ended.pop_front() else { return };
            let Some(job) = self.first_waiter_of(awaited) else { continue };
            self.watches.remove(&(awaited, job));
            let successor =
                self.successors.get(&awaited).copied().or_else(|| store.successor_after(&awaited));
            if self.is_awaited(&awaited) {
                // Awaited jobs take turns, so that one with thousands of waiting jobs delays no other.
                self.ended.push_back(awaited);
            } else {
                self.unwatch(store, inquiries, &awaited);
            }
            let waiter = self.by_job.get_mut(&job).expect("a job's watches are removed with it");
            if let Some(index) = store.jobs.find(&job) {
                waiter.follow(job, store.jobs.extras_at(index), successor);
            }
            waiter.unfinished -= 1;
            if waiter.unfinished == 0 || waiter.watches_all && successor.is_some() {
                self.ready.push_back(job);
            }
        }
    }

    /// Starts to watch a job's next window, or more of the present one. Returns how many awaited jobs it has checked.
    fn open_window(&mut self, store: &mut Store, inquiries: &mut Inquiries, index: JobIndex) -> usize {
        let job = store.jobs[index].id;
        let waiter = self.by_job.get_mut(&job).expect("the caller has found it");
        let size = if self.watches.len() < MANY_WATCHES { BATCH } else { SMALL_WINDOW };
        let (extras, mut checked, mut listed, mut window) = (store.jobs.extras_at(index), 0, 0, Vec::new());
        if waiter.next == 0 {
            waiter.watches_all = after::members(extras, 0).any(|awaited| !awaited.is_at_least_once());
        }
        waiter.watches_all &= self.watches.len() < MANY_WATCHES;
        let mut list = after::awaited(extras, waiter.next).inspect(|_| listed += 1);
        while checked < size
            && let Some(awaited) = waiter.successors.pop().or_else(|| list.next())
        {
            checked += 1;
            let is_unfinished = match store.awaited_state(&awaited) {
                AwaitedState::Ended => {
                    waiter.follow(job, extras, store.successor_after(&awaited));
                    continue;
                }
                AwaitedState::Unknown | AwaitedState::Removed if store.membership.is_alone => continue,
                AwaitedState::Removed => {
                    inquiries.confirm_end(awaited);
                    false
                }
                AwaitedState::Unknown => inquiries.ask(awaited),
                AwaitedState::Unfinished => true,
            };
            // A list may name an awaited job twice.
            if self.watches.insert((awaited, job)) {
                window.push(awaited);
            }
            if is_unfinished && !waiter.watches_all {
                break;
            }
        }
        drop(list);
        window.iter().for_each(|awaited| store.outcomes.dependencies.watch(*awaited));
        if window.is_empty() || waiter.watches_all {
            self.ready.push_back(job);
        }
        if waiter.unfinished == 0 {
            waiter.window.clear();
        }
        (waiter.next, waiter.unfinished) = (waiter.next + listed, waiter.unfinished + window.len());
        waiter.window.extend(window);
        waiter.window.shrink_to_fit();
        checked
    }
}
