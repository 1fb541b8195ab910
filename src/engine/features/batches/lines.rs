//! Follows each member of a batch to the job that now stands for it.
//!
//! A line watches one job at a time, and moves on when that has ended:
//!
//! | The job has | The line is | And watches |
//! | --- | --- | --- |
//! | a successor | open | the successor |
//! | become a dead letter | failed | the letter, and then the job that a redrive makes of it |
//! | ended in any other way | succeeded, cancelled or failed | nothing |
//! | left no trace | unknown | the IDs that its dead letters and redrives would have, and then the job again |
//!
//! A line that reaches the callback itself, or a job that another line has reached, has *merged*. It counts as succeeded, so no job
//! is counted twice and no loop is followed for ever.

use std::collections::BTreeMap;

use super::cycles::Way;
use super::record::{InnerNumber, InnerStage, LineNumber, List, Progress, Purpose, Record, Standing, Target};
use crate::engine::features::watch::{Fate, JobWatch, fate};
use crate::engine::store::{Store, successor_of};
use crate::types::batch::{Curiosity, MemberState, QueueTallies};
use crate::types::extras::{BARRIER, CREATED_AT, ENDED_IN, GROUP, HAS_MEMBERS, MEMBERS, PLACE, REDRIVEN};
use crate::types::{Derivation, EndReason, Extras, JobId, UnixMillis, after};

/// Identifies a record on this node.
pub(super) type Key = u64;

/// How many unknown IDs in a row a line looks past: the dead letters and jobs of three redrives.
const MAX_GAPS: u8 = 6;

/// Finds the records that a changed job concerns.
#[derive(Debug, Default)]
pub(super) struct Index {
    /// The jobs that lines watch or have passed, each with its record and whether the line is direct.
    visits: BTreeMap<(JobId, Key, bool), LineNumber>,
    /// The lists of members that other nodes have yet to send.
    lists: BTreeMap<(JobId, Key), Vec<List>>,
}

impl Index {
    /// The bytes that count against the memory limit. A tree is about half full.
    pub(super) fn bytes(&self) -> usize {
        2 * self.visits.len() * size_of::<((JobId, Key, bool), LineNumber)>()
    }

    pub(super) fn lines_at(&self, job: JobId) -> impl Iterator<Item = (Key, LineNumber)> {
        self.visits.range((job, 0, false)..=(job, Key::MAX, true)).map(|((_, key, _), line)| (*key, *line))
    }

    /// Takes the lists of this job that records wait for. Each of them has a watch of the job.
    pub(super) fn take_lists(&mut self, job: JobId) -> Vec<(Key, Vec<List>)> {
        let lists = self.lists.extract_if((job, 0)..=(job, Key::MAX), |_, _| true);
        lists.map(|((_, key), lists)| (key, lists)).collect()
    }

    pub(super) fn take_lists_of(&mut self, job: JobId, key: Key) -> Vec<List> {
        self.lists.remove(&(job, key)).unwrap_or_default()
    }
}

/// A record, and what its lines need in order to move.
pub(super) struct Walk<'a> {
    pub(super) store: &'a mut Store,
    pub(super) watch: &'a mut JobWatch,
    pub(super) index: &'a mut Index,
    pub(super) key: Key,
    pub(super) record: &'a mut Record,
    /// Whether inner batches are expanded even if memory is short.
    pub(super) is_urgent: bool,
    /// How many more jobs may be looked at in this step.
    pub(super) budget: &'a mut usize,
}

/// Whether a line has moved to a job that is yet to be looked at.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Step {
    Moved,
    Stays,
}

/// Where a descendant stands relative to its callback's place in a group.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Place {
    Ahead,
    /// It waits for the callback.
    Behind,
    Elsewhere,
}

// The lists of members.
impl Walk<'_> {
    /// Works on the record's stale lines and new members, as far as the budget allows.
    pub(super) fn run(&mut self) {
        while *self.budget > 0 {
            if let Some(number) = self.record.stale.pop_front() {
                self.record.lines[number as usize].is_stale = false;
                self.advance(number);
            } else if let Some(list) = self.record.lists.pop_front() {
                self.continue_list(list);
            } else {
                return;
            }
        }
    }

    fn continue_list(&mut self, mut list: List) {
        if list.members.is_none() {
            self.watch.watch(self.store, list.job);
            if !self.look_up(&mut list) {
                self.record.awaited_lists += 1;
                return self.index.lists.entry((list.job, self.key)).or_default().push(list);
            }
            self.watch.unwatch(self.store, list.job);
        }
        let members = list.members.get_or_insert_default();
        if self.record.lines.is_empty() {
            self.record.lines.reserve_exact(members.len());
            self.record.passed.reserve_exact(members.len());
        }
        while *self.budget > 0 {
            let Some(member) = members.next() else { return };
            *self.budget -= 1;
            self.add_line(member, list.inner);
        }
        self.record.lists.push_front(list);
    }

    /// Fills in the members of a list whose job is watched. Returns false while other nodes have yet to answer.
    fn look_up(&mut self, list: &mut List) -> bool {
        let Some(members) = self.watch.members(self.store, list.job) else { return false };
        // A copy of an outcome is part of the record, which must open whole after a restart.
        let copy = self.store.outcomes.get(&list.job).filter(|outcome| outcome.extras.get(MEMBERS).is_none());
        if let Some(copy) = copy.filter(|_| self.has_passed_directly(list.job) && !members.is_empty()) {
            let ids = Vec::from_iter(members.iter().flat_map(|id| *id.bytes()));
            self.store.put_outcome(list.job, copy.until, copy.extras.with(MEMBERS, &ids));
        }
        list.members = Some(members.into_iter());
        true
    }

    /// Continues the lists that have waited for other nodes, after their job has changed.
    pub(super) fn resume_lists(&mut self, lists: Vec<List>) {
        for mut list in lists {
            if self.look_up(&mut list) {
                self.watch.unwatch(self.store, list.job);
                self.record.awaited_lists -= 1;
                self.record.lists.push_back(list);
            } else {
                self.index.lists.entry((list.job, self.key)).or_default().push(list);
            }
        }
    }

    fn add_line(&mut self, member: JobId, parent: Option<InnerNumber>) {
        if self.is_reached(member, parent.is_none()) {
            return parent.into_iter().for_each(|inner| self.note_way(Way::Inner(inner), member));
        }
        let number = self.record.push_line(member, parent);
        self.enter(number, member, Target::Job);
        self.advance(number);
    }

    /// Notes another way to the callback, or to a job that a line has reached.
    fn note_way(&mut self, way: Way, job: JobId) {
        let line_of = |is_direct| self.index.visits.get(&(job, self.key, is_direct)).copied();
        self.record.ways.note(way, line_of(true).or(line_of(false)));
    }

    /// Gives the members of all unfinished inner batches lines too.
    pub(super) fn deepen(&mut self) {
        if !std::mem::replace(&mut self.record.is_deep, true) || std::mem::take(&mut self.record.has_skipped)
        {
            (0..self.record.inners.len()).for_each(|number| self.expand_if_needed(number as InnerNumber));
        }
    }

    fn expand_if_needed(&mut self, number: InnerNumber) {
        let inner = &mut self.record.inners[number as usize];
        let is_wanted = match inner.stage {
            InnerStage::Waiting | InnerStage::Released => self.record.is_deep,
            InnerStage::Finished => false,
            InnerStage::Abandoned => true,
        };
        if inner.is_expanded || !is_wanted {
            return;
        }
        let limit = self.store.memory.limit;
        if limit > 0
            && self.store.used_memory() > limit
            && inner.stage != InnerStage::Abandoned
            && !self.is_urgent
        {
            self.record.has_skipped = true;
            return;
        }
        inner.is_expanded = true;
        self.record.lists.push_back(List { job: inner.job, inner: Some(number), members: None });
        self.record.set_inner_counts(number, None);
    }
}

// The jobs that lines watch.
impl Walk<'_> {
    fn pins(&self, is_direct: bool) -> bool {
        is_direct && self.record.purpose == Purpose::Callback
    }

    fn has_passed_directly(&self, job: JobId) -> bool {
        self.pins(self.index.visits.contains_key(&(job, self.key, true)))
    }

    /// Whether a line that reaches this job merges. Only a direct line can stand for another, since it decides about success.
    fn is_reached(&self, job: JobId, is_direct: bool) -> bool {
        let by = |is_direct| self.index.visits.contains_key(&(job, self.key, is_direct));
        job == self.record.job || by(true) || !is_direct && by(false)
    }

    /// Makes a line watch a job that no line has reached.
    fn enter(&mut self, number: LineNumber, job: JobId, target: Target) {
        let is_direct = self.record.lines[number as usize].is_direct();
        self.index.visits.insert((job, self.key, is_direct), number);
        if self.pins(is_direct) {
            self.store.pin(job);
        }
        self.watch_instead(number, job, target);
        self.record.lines[number as usize].is_visiting = true;
    }

    /// Undoes what [`Walk::enter`] has stored about a job.
    fn forget_visit(&mut self, job: JobId, is_direct: bool) {
        self.index.visits.remove(&(job, self.key, is_direct));
        if self.pins(is_direct) {
            self.store.unpin(job);
        }
    }

    /// Ends a line's watch, and begins one of `job` unless the target is `Nothing`.
    fn watch_instead(&mut self, number: LineNumber, job: JobId, target: Target) {
        let line = &mut self.record.lines[number as usize];
        let (old, had_watch) = (line.at, line.target != Target::Nothing);
        (line.at, line.target) = (job, target);
        if std::mem::take(&mut line.is_visiting) {
            self.record.passed.push((old, line.is_direct()));
        }
        if had_watch {
            self.watch.unwatch(self.store, old);
        }
        if target != Target::Nothing {
            self.watch.watch(self.store, job);
        }
    }

    /// Undoes a bounded part of the record's watches and pins. Returns whether none is left.
    pub(super) fn dismantle(&mut self) -> bool {
        while *self.budget > 0 {
            *self.budget -= 1;
            if let Some(line) = self.record.lines.pop() {
                if line.target != Target::Nothing {
                    self.watch.unwatch(self.store, line.at);
                }
                if line.is_visiting {
                    self.forget_visit(line.at, line.is_direct());
                }
            } else if let Some((job, is_direct)) = self.record.passed.pop() {
                self.forget_visit(job, is_direct);
            } else {
                let job = self.record.inners.pop().map(|inner| inner.job);
                for list in self.index.take_lists_of(job.unwrap_or(self.record.job), self.key) {
                    self.watch.unwatch(self.store, list.job);
                }
                if job.is_none() {
                    return true;
                }
            }
        }
        false
    }
}

// What a fate means for a line.
impl Walk<'_> {
    /// Moves a line as far as the known fates allow, or until the budget is spent.
    fn advance(&mut self, number: LineNumber) {
        while self.step(number) == Step::Moved {
            if *self.budget == 0 {
                self.record.lines[number as usize].is_stale = true;
                return self.record.stale.push_back(number);
            }
        }
    }

    fn step(&mut self, number: LineNumber) -> Step {
        *self.budget = self.budget.saturating_sub(1);
        let line = &self.record.lines[number as usize];
        let (at, target, state) = (line.at, line.target, line.standing().state);
        let curiosity = if self.pins(line.is_direct()) { Curiosity::EndOfMember } else { Curiosity::End };
        let fate = match target {
            Target::Nothing => return Step::Stays,
            Target::Revised => self.watch.best_end(self.store, at),
            _ => self.watch.fate(self.store, at, curiosity),
        };
        match fate {
            Fate::Pending => self.stay(number, state, Progress::Pending, None),
            Fate::Unknown => self.look_past(number),
            Fate::Open(fate) if is_letter(target, &fate) => {
                let died_at = fate.number(CREATED_AT).map(UnixMillis);
                let awaits_redrive = self.record.lines[number as usize].is_direct()
                    && self.record.redriven_at.is_some_and(|redriven_at| died_at <= Some(redriven_at));
                self.record.lines[number as usize].why = Some(EndReason::Dead);
                let progress = if awaits_redrive { Progress::Blocking } else { Progress::Settled };
                self.stay(
                    number,
                    MemberState::Failed,
                    progress,
                    fate.get(ENDED_IN).filter(|_| target == Target::Letter),
                )
            }
            Fate::Open(fate) => {
                self.note_job(number, &fate);
                if self.place_in_group(&fate) == Some(Place::Behind) {
                    self.record.blocked_in_group = Some(at);
                }
                self.stay(number, MemberState::Open, Progress::Blocking, fate.get(ENDED_IN))
            }
            Fate::Ended(end) => {
                self.keep_copy(number, &end);
                if is_letter(target, &end) {
                    self.letter_has_ended(number, &end)
                } else {
                    self.job_has_ended(number, &end)
                }
            }
        }
    }

    fn stay(
        &mut self,
        number: LineNumber,
        state: MemberState,
        progress: Progress,
        queue: Option<&[u8]>,
    ) -> Step {
        self.record.set(number, Standing { state, progress }, queue);
        Step::Stays
    }

    fn finish(&mut self, number: LineNumber, state: MemberState, queue: Option<&[u8]>) -> Step {
        self.watch_instead(number, self.record.lines[number as usize].at, Target::Nothing);
        self.stay(number, state, Progress::Settled, queue)
    }

    /// Moves a line on to the job `next`, unless it merges there.
    fn move_to(&mut self, number: LineNumber, next: JobId, target: Target) -> Step {
        let line = &self.record.lines[number as usize];
        if !self.is_reached(next, line.is_direct()) {
            self.enter(number, next, target);
            return Step::Moved;
        }
        self.note_way(Way::Line(number), next);
        let is_dead = target == Target::Letter && next != self.record.job;
        self.finish(number, if is_dead { MemberState::Failed } else { MemberState::Succeeded }, None)
    }

    /// Stores the outcome of a direct line's job on this node, unless it is here already.
    fn keep_copy(&mut self, number: LineNumber, end: &Extras<'static>) {
        let line = &self.record.lines[number as usize];
        if !self.pins(line.is_direct()) || !fate::is_outcome(end) {
            return;
        }
        let known = self.store.outcomes.get(&line.at).map(|outcome| fate::end_reason(&outcome.extras));
        if let Some(why) = fate::end_reason(end).filter(|why| known.is_some_and(|known| known != Some(*why)))
        {
            self.store.revise_end(line.at, why);
        }
        if known.is_none() || line.target == Target::Revised {
            // The copy lasts only as long as its hold.
            self.store.keep_admitted_outcome(line.at, self.store.now, end.clone());
        }
    }

    /// Returns where an unfinished job stands, if the callback holds back the later jobs of a group.
    fn place_in_group(&self, fate: &Extras<'_>) -> Option<Place> {
        let store = &*self.store;
        let index = store.jobs.find_live(&self.record.job).filter(|_| self.record.has_group)?;
        let (own, queue) = (store.jobs.extras_at(index), store.queues.name_of(&store.jobs[index]));
        let is_near = fate.get(GROUP) == own.get(GROUP) && fate.get(ENDED_IN) == queue;
        let is_barrier = |extras: &Extras<'_>| extras.get(BARRIER).is_some();
        let waits = is_barrier(fate) || !is_barrier(own) && store.policy_of(index).group_in_flight == 1;
        // A job that has yet to get its place will get one behind all others.
        let place = |extras: &Extras<'_>| extras.number(PLACE).unwrap_or(u64::MAX);
        match is_near {
            true if waits && place(fate) > place(own) => Some(Place::Behind),
            true => Some(Place::Ahead),
            false => waits.then_some(Place::Elsewhere),
        }
    }

    /// Notes that the watched job stands for the member now, and whether it is a callback.
    fn note_job(&mut self, number: LineNumber, fate: &Extras<'_>) {
        let line = &mut self.record.lines[number as usize];
        line.is_cancelled &= line.job == line.at;
        (line.job, line.gaps, line.why) = (line.at, 0, fate::end_reason(fate));
        if matches!(line.target, Target::Moved | Target::Lost) {
            line.target = Target::Job;
        }
        if self.record.purpose == Purpose::Follower || line.inner.is_none() && !after::is_callback(fate) {
            return;
        }
        let (job, why, has_moved) = (line.job, line.why, line.job != line.member);
        let known = line.inner;
        let inner = known.unwrap_or_else(|| self.record.push_inner(job, number));
        self.record.lines[number as usize].inner = Some(inner);
        let counts = QueueTallies::stored_in(fate);
        let stage = match (why, &counts) {
            (None, _) if fate.get(HAS_MEMBERS) == Some(&[1]) => InnerStage::Waiting,
            (None, _) | (Some(EndReason::Dead), Some(_)) => InnerStage::Released,
            (Some(_), Some(_)) => InnerStage::Finished,
            (Some(_), None) => InnerStage::Abandoned,
        };
        // An inner callback ahead in the same group finds the jobs behind both of them by itself.
        self.record.may_have_cycle |= stage == InnerStage::Waiting
            && (has_moved || self.place_in_group(fate) == Some(Place::Elsewhere));
        let entry = &mut self.record.inners[inner as usize];
        entry.stage = stage;
        // A list that is awaited is found by this ID.
        if !entry.is_expanded {
            entry.job = job;
            self.record.set_inner_counts(inner, counts);
        }
        self.expand_if_needed(inner);
    }

    fn job_has_ended(&mut self, number: LineNumber, end: &Extras<'_>) -> Step {
        self.note_job(number, end);
        let line = &mut self.record.lines[number as usize];
        let (job, why, queue) = (line.job, line.why, end.get(ENDED_IN));
        self.record.has_removal |= matches!(why, Some(EndReason::Cancelled | EndReason::Purged));
        let pending = |state| Standing { state, progress: Progress::Pending };
        match after::successor_in(end) {
            _ if self.record.purpose == Purpose::Follower => {
                self.finish(number, MemberState::after_end(why), queue)
            }
            Some(successor) => {
                (line.inner, line.why) = (None, None);
                self.record.set(number, pending(MemberState::Open), queue);
                let step = self.move_to(number, successor, Target::Job);
                if step == Step::Moved {
                    let line = &mut self.record.lines[number as usize];
                    (line.job, line.is_cancelled) = (successor, false);
                }
                step
            }
            None if why == Some(EndReason::Dead) && line.target != Target::Revised => {
                self.record.set(number, pending(MemberState::Failed), queue);
                self.move_to(number, successor_of(&job, Derivation::DeadLetter), Target::Letter)
            }
            None => self.finish(number, MemberState::after_end(why), queue),
        }
    }

    fn letter_has_ended(&mut self, number: LineNumber, end: &Extras<'_>) -> Step {
        let line = &mut self.record.lines[number as usize];
        (line.why, line.gaps) = (Some(EndReason::Dead), 0);
        let (job, letter) = (line.job, line.at);
        self.record.set(number, Standing { state: MemberState::Failed, progress: Progress::Pending }, None);
        match fate::end_reason(end) {
            Some(EndReason::Moved) => {
                self.move_to(number, successor_of(&letter, Derivation::Move), Target::Moved)
            }
            // A worker that completes the job after all withdraws its letter.
            Some(EndReason::Acknowledged) => {
                self.watch_instead(number, job, Target::Revised);
                Step::Moved
            }
            _ => self.finish(number, MemberState::Failed, None),
        }
    }

    /// Moves a line past an ID that no node knows. Its job may have left no outcome, and yet a dead letter or a redriven job.
    fn look_past(&mut self, number: LineNumber) -> Step {
        let line = &mut self.record.lines[number as usize];
        let (at, job, is_direct, is_dead) =
            (line.at, line.job, line.is_direct(), line.why == Some(EndReason::Dead));
        let (derivation, target) = match line.target {
            Target::Lost => return self.stay(number, MemberState::Unknown, Progress::Settled, None),
            Target::Revised => return self.finish(number, MemberState::Failed, None),
            _ if self.record.purpose == Purpose::Follower => {
                return self.finish(number, MemberState::Unknown, None);
            }
            Target::Letter => (Derivation::Move, Target::Moved),
            Target::Job | Target::Moved | Target::Nothing => (Derivation::DeadLetter, Target::Letter),
        };
        line.gaps += 1;
        let (next, is_last) = (successor_of(&at, derivation), line.gaps > MAX_GAPS);
        // An ID that only might have existed takes no memory.
        if at != job && std::mem::take(&mut line.is_visiting) {
            self.forget_visit(at, is_direct);
        }
        if !is_last && !self.is_reached(next, is_direct) {
            self.enter(number, next, target);
            Step::Moved
        } else if is_dead {
            // The letter may have been withdrawn.
            self.watch_instead(number, job, Target::Revised);
            Step::Moved
        } else {
            // A node that has failed may return with the job.
            self.watch_instead(number, job, Target::Lost);
            Step::Moved
        }
    }
}

/// Whether the job that a line has found is a dead letter. One that was moved to another queue has the ID that a redrive would
/// give it, but not its mark. An end without an outcome has lost its marks, and may have had it.
fn is_letter(target: Target, fate: &Extras<'_>) -> bool {
    let may_be_redriven =
        fate.get(REDRIVEN).is_some() || fate::end_reason(fate).is_some() && !fate::is_outcome(fate);
    target == Target::Letter || target == Target::Moved && !may_be_redriven
}
