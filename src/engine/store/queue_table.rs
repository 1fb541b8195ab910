//! The table of interned queue names, and of the queues that exist under them.
//!
//! A `QueueId` is the index of a name's slot in the table. Jobs refer to their queue by that ID. Sizes are
//! *accounted* bytes: what counts against `maxmemory`.
//!
//! A name lives as long as a job refers to it or its queue exists. A queue is created when a job is queued in it, a
//! client waits on it, or it is paused. It is removed after it has been idle for a long time.
//!
//! Invariants: every name is in the index exactly once; no name is without both a queue and jobs; a queue that is
//! empty, not paused and without waiting clients has an entry in `idle`.

pub(crate) mod ledger;
mod limits;
pub(crate) mod prefixes;
pub(crate) mod scan_order;

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher as _, Hasher as _};

use foldhash::fast::FixedState;

use super::budgets::Budgets;
use super::job::Job;
use super::job_table::JobTable;
use super::policy::map::{PolicyMap, QueuePolicy};
use super::policy::sweep::Sweep;
use super::queue::Queue;
use super::sharded::{Hashed, ShardedTable};
use crate::engine::runtime::{JobIndex, QueueId};
use crate::types::{Ctime, Millis, UnixMillis};
use ledger::Ledger;
use prefixes::Prefixes;
use scan_order::ScanOrder;

/// How long a queue must have been idle before it is removed.
pub(crate) const IDLE_TIME: Millis = Millis(300_000);

/// A name, its reference counts and its queue. It takes one cache line, which includes the name unless that is long.
#[repr(align(64))]
struct Entry {
    name: Name,
    /// How many jobs refer to the name.
    jobs: u32,
    /// How many of those jobs are in flight. The count is not in the queue, which may be removed while workers have its
    /// jobs.
    in_flight: u32,
    queue: Option<Box<Queue>>,
}

const _: () = assert!(size_of::<Option<Entry>>() == 64);

/// The text of a name. Short names are stored inline.
enum Name {
    Short { len: u8, bytes: [u8; Name::SHORT] },
    Long(Box<[u8]>),
}

impl Name {
    /// The maximum length of an inline name.
    const SHORT: usize = 46;

    fn new(name: &[u8]) -> Name {
        if name.len() > Name::SHORT {
            return Name::Long(name.into());
        }
        let mut bytes = [0; Name::SHORT];
        bytes[..name.len()].copy_from_slice(name);
        Name::Short { len: name.len() as u8, bytes }
    }

    fn bytes(&self) -> &[u8] {
        match self {
            Name::Short { len, bytes } => &bytes[..usize::from(*len)],
            Name::Long(bytes) => bytes,
        }
    }
}

/// A name in the index.
struct Indexed {
    hash: u32,
    id: QueueId,
}

impl Hashed for Indexed {
    fn hash(&self) -> u32 {
        self.hash
    }
}

/// On reaching this many names, the table reserves address space for [`RESERVED_NAMES`]. That takes no memory until it
/// is used, and avoids both copying the entries and an indirection through pages.
const MANY_NAMES: usize = 4096;
const RESERVED_NAMES: usize = 1 << 22;

/// All names and queues of a node.
pub(crate) struct QueueTable {
    entries: Vec<Option<Entry>>,
    /// The slots of removed names, for reuse.
    free: Vec<u32>,
    index: ShardedTable<Indexed>,
    hasher: FixedState,
    queues: usize,
    /// The accounted bytes, excluding the heap bytes of the queue `changing`.
    bytes: usize,
    /// The queue that was last borrowed mutably. Its size is added to `bytes` when another queue is borrowed.
    changing: QueueId,
    /// When each queue is next checked for removal.
    idle: BTreeSet<(UnixMillis, QueueId)>,
    /// The indexes for workers that fetch by pattern.
    prefixes: Prefixes,
    /// The index for QSCAN GLOBAL.
    scan_order: ScanOrder,
    /// How many names are partitions of each task, by the hash of the task's name.
    partition_counts: BTreeMap<u32, u32>,
    pub(crate) budgets: Budgets,
    /// The memory that each tenant's names take.
    pub(super) ledger: Ledger,
    #[cfg(test)]
    pub(crate) slots_visited: std::cell::Cell<usize>,
    /// The policies of all queues, including queues that do not exist.
    pub(crate) policies: PolicyMap,
    /// The background pass that applies a changed wildcard policy to the queues. While it runs, some queues have an
    /// outdated policy.
    pub(super) sweep: Option<Sweep>,
    /// The queues whose index for `overflow drop-expiring` is being built.
    pub(super) indexing_deadlines: BTreeSet<QueueId>,
}

/// The accounted size of a name, excluding its text. With a text of 20 bytes, the total equals an entry plus its index
/// entry. Longer inline names count more than they take.
const NAME_BYTES: usize = size_of::<Option<Entry>>() + size_of::<Indexed>() - 20;
/// The accounted size of a queue, excluding the entries for jobs: its record, its entry in `idle`, and the first
/// allocation of its ring.
const QUEUE_BYTES: usize = size_of::<Queue>() + size_of::<(UnixMillis, QueueId)>() + 40;

impl QueueTable {
    pub(crate) fn new(seed: u64) -> QueueTable {
        QueueTable {
            entries: Vec::new(),
            free: Vec::new(),
            index: ShardedTable::default(),
            hasher: FixedState::with_seed(seed),
            queues: 0,
            bytes: 0,
            changing: QueueId::NONE,
            idle: BTreeSet::new(),
            prefixes: Prefixes::default(),
            scan_order: ScanOrder::default(),
            partition_counts: BTreeMap::new(),
            budgets: Budgets::new(FixedState::with_seed(seed)),
            ledger: Ledger::default(),
            #[cfg(test)]
            slots_visited: Default::default(),
            policies: PolicyMap::default(),
            sweep: None,
            indexing_deadlines: BTreeSet::new(),
        }
    }

    /// How many queues exist.
    pub(crate) fn len(&self) -> usize {
        self.queues
    }

    /// Accounted bytes of all names and queues, without the entries for jobs.
    #[inline]
    pub(crate) fn bytes(&self) -> usize {
        self.bytes_without_changing() + self.heap_bytes_of(self.changing)
    }

    /// Like [`QueueTable::bytes`], but without the heap bytes of the queue that changed last.
    #[inline]
    pub(super) fn bytes_without_changing(&self) -> usize {
        self.bytes.wrapping_add(self.prefixes.bytes() + self.scan_order.bytes() + self.budgets.bytes())
    }

    #[inline]
    fn heap_bytes_of(&self, id: QueueId) -> usize {
        self.entries
            .get(id.0 as usize)
            .and_then(|entry| entry.as_ref()?.queue.as_deref())
            .map_or(0, Queue::heap_bytes)
    }

    /// Updates the memory accounting. Must be called before every change of a queue.
    #[inline]
    fn begin_change(&mut self, id: QueueId) {
        if self.changing != id {
            self.switch_changing(id);
        }
    }

    #[inline(never)]
    fn switch_changing(&mut self, id: QueueId) {
        self.bytes = self.bytes + self.heap_bytes_of(self.changing) - self.heap_bytes_of(id);
        self.changing = id;
    }

    /// One more than the highest ID ever in use, which is where a scan ends.
    pub(crate) fn slots(&self) -> usize {
        self.entries.len()
    }

    /// The queue in a slot, for scans.
    pub(crate) fn slot(&self, slot: usize) -> Option<(QueueId, &Queue)> {
        #[cfg(test)]
        self.slots_visited.update(|count| count + 1);
        let queue = self.entries.get(slot)?.as_ref()?.queue.as_deref()?;
        Some((QueueId(slot as u32), queue))
    }

    /// Returns the name in a slot if its queue was removed as idle ("retired") while workers still have its jobs.
    pub(crate) fn retired_with_jobs_in_flight(&self, slot: usize) -> Option<QueueId> {
        let entry = self.entries.get(slot)?.as_ref()?;
        (entry.queue.is_none() && entry.in_flight > 0).then_some(QueueId(slot as u32))
    }

    pub(crate) fn find(&self, name: &[u8]) -> Option<QueueId> {
        let entries = &self.entries;
        // The requests of a pipeline mostly name one queue.
        if let Some(Some(last)) = entries.get(self.changing.0 as usize)
            && *last.name.bytes() == *name
        {
            return Some(self.changing);
        }
        self.index
            .find(self.hash(name), |found| *entry(entries, found.id).name.bytes() == *name)
            .map(|found| found.id)
    }

    /// The name's ID and its queue, if it has one.
    pub(crate) fn find_queue(&self, name: &[u8]) -> Option<(QueueId, &Queue)> {
        let id = self.find(name)?;
        Some((id, self.queue(id)?))
    }

    pub(crate) fn name(&self, id: QueueId) -> &[u8] {
        entry(&self.entries, id).name.bytes()
    }

    pub(crate) fn queue(&self, id: QueueId) -> Option<&Queue> {
        entry(&self.entries, id).queue.as_deref()
    }

    pub(crate) fn queue_mut(&mut self, id: QueueId) -> Option<&mut Queue> {
        self.begin_change(id);
        self.entry_mut(id).queue.as_deref_mut()
    }

    /// Returns the ID of a name, adding the name if it is new. The caller must then attach a job or a queue to it.
    pub(crate) fn intern(&mut self, name: &[u8]) -> QueueId {
        if let Some(id) = self.find(name) {
            return id;
        }
        let entry = Entry { name: Name::new(name), jobs: 0, in_flight: 0, queue: None };
        let id = match self.free.pop() {
            Some(slot) => QueueId(slot),
            None => {
                if self.entries.len() == MANY_NAMES {
                    // If the system refuses, the table grows by doubling.
                    let _ = self.entries.try_reserve_exact(RESERVED_NAMES - MANY_NAMES);
                }
                self.entries.push(None);
                QueueId(self.entries.len() as u32 - 1)
            }
        };
        self.bytes += NAME_BYTES + entry.name.bytes().len();
        self.ledger.account_for_name(id, name, u64::strict_add);
        self.count_partition(name, u32::strict_add);
        self.entries[id.0 as usize] = Some(entry);
        self.index.insert(Indexed { hash: self.hash(name), id });
        id
    }

    /// Counts a job that refers to the name.
    #[inline]
    pub(crate) fn retain(&mut self, id: QueueId) {
        self.entry_mut(id).jobs += 1;
    }

    /// Uncounts a job that referred to the name, and removes the name if it is now unused.
    pub(crate) fn release(&mut self, id: QueueId) {
        let entry = self.entry_mut(id);
        entry.jobs -= 1;
        if entry.jobs == 0 && entry.queue.is_none() {
            self.remove_name(id);
        }
    }

    /// Whether any job refers to the name. False if the name was removed.
    pub(crate) fn has_jobs(&self, id: QueueId) -> bool {
        self.entries[id.0 as usize].as_ref().is_some_and(|entry| entry.jobs > 0)
    }

    /// Counts a job of this queue that was delivered to a worker.
    pub(super) fn begin_in_flight(&mut self, id: QueueId) {
        self.entry_mut(id).in_flight += 1;
    }

    /// Uncounts an in-flight job that was acknowledged, removed or requeued. Returns true if the queue has a limiter,
    /// which may now allow another delivery.
    #[inline]
    pub(super) fn end_in_flight(&mut self, id: QueueId, job: JobIndex) -> bool {
        let entry = self.entry_mut(id);
        entry.in_flight -= 1;
        entry
            .queue
            .as_mut()
            .and_then(|queue| queue.limiter_mut())
            .map(|limiter| limiter.requester.leases.end(job))
            .is_some()
    }

    /// How many jobs of this name workers have; see `Job::is_in_flight`.
    pub(crate) fn in_flight(&self, id: QueueId) -> u32 {
        entry(&self.entries, id).in_flight
    }

    /// Returns the name's queue, creating it if necessary.
    #[inline]
    pub(crate) fn open(&mut self, id: QueueId, now: UnixMillis) -> &mut Queue {
        self.begin_change(id);
        if self.entry_mut(id).queue.is_none() {
            self.create_queue(id, now);
        }
        self.entry_mut(id).queue.as_deref_mut().expect("the queue was made above if it was missing")
    }

    #[cold]
    fn create_queue(&mut self, id: QueueId, now: UnixMillis) {
        let name = entry(&self.entries, id).name.bytes();
        let policy = self.policies.policy_of(name);
        self.scan_order.insert(id, name);
        self.entry_mut(id).queue = Some(Box::new(Queue::new(policy, now)));
        self.queues += 1;
        self.bytes += QUEUE_BYTES;
        self.follow_limits(id, now);
        self.add_to_prefixes(id);
        self.watch_idle(id, now);
    }

    /// Returns the policy for this name, whether or not its queue exists.
    pub(crate) fn policy(&self, id: QueueId) -> QueuePolicy {
        match self.queue(id) {
            // The queue's own copy is current unless a sweep is running.
            Some(queue) if self.sweep.is_none() => queue.policy.clone(),
            _ => self.policies.policy_of(self.name(id)),
        }
    }

    /// Updates the queue's policy from the policy map. Returns the previous policy, or `None` if the queue does not
    /// exist.
    pub(super) fn follow_policy(
        &mut self,
        id: QueueId,
        jobs: &JobTable,
        now: UnixMillis,
    ) -> Option<QueuePolicy> {
        let policy = self.policies.policy_of(entry(&self.entries, id).name.bytes());
        // This comes first, so that a limiter leaves its budgets before it is dropped.
        self.follow_limits(id, now);
        let queue = self.queue_mut(id)?;
        let before = queue.policy.clone();
        queue.set_policy(policy, jobs);
        if before.takes_turns() && !queue.policy.takes_turns() {
            // Patterns serve the queue by the age of its jobs again.
            queue.note_turn(Ctime(0));
            self.update_prefixes(id, jobs);
        }
        if !before.is_limited() {
            self.follow_limits(id, now);
        }
        Some(before)
    }

    /// Schedules an idle check if the queue is unused. Call this whenever a queue may have become unused.
    pub(crate) fn watch_idle(&mut self, id: QueueId, now: UnixMillis) {
        let Some(queue) = self.queue_mut(id) else { return };
        if queue.idle_check.is_never() && queue.is_unused() {
            // The idle time counts from the last job, not from when the last waiting client left or the pause ended.
            let at = (queue.last_access + IDLE_TIME).max(now);
            queue.idle_check = at;
            self.idle.insert((at, id));
        }
    }

    /// Returns when the next idle check is due.
    pub(crate) fn next_idle_check(&self) -> Option<UnixMillis> {
        self.idle.first().map(|(at, _)| *at)
    }

    /// Runs one due idle check, which removes the queue if it has been idle for long enough. Returns false if no check
    /// is due.
    pub(super) fn consider_idle(&mut self, now: UnixMillis) -> bool {
        let Some(&(at, id)) = self.idle.first() else { return false };
        if at > now {
            return false;
        }
        self.idle.pop_first();
        let Some(queue) = self.queue_mut(id) else { return true };
        queue.idle_check = UnixMillis::NEVER;
        if !queue.is_unused() {
            return true;
        }
        let due = queue.removable_at(IDLE_TIME);
        if due <= now {
            self.remove_queue(id);
        } else {
            queue.idle_check = due;
            self.idle.insert((due, id));
        }
        true
    }

    /// Removes the queue in this slot if it is unused and was not accessed for `idle`; true if it was removed.
    pub(super) fn remove_if_idle(&mut self, slot: usize, now: UnixMillis, idle: Millis) -> bool {
        let Some((id, queue)) = self.slot(slot) else { return false };
        let remove = queue.is_unused() && queue.removable_at(idle) <= now;
        if remove {
            self.remove_queue(id);
        }
        remove
    }

    fn remove_queue(&mut self, id: QueueId) {
        self.begin_change(id);
        let Some(queue) = self.entry_mut(id).queue.take() else { return };
        debug_assert!(queue.is_unused());
        self.idle.remove(&(queue.idle_check, id));
        let name = entry(&self.entries, id).name.bytes();
        self.prefixes.remove(id, name);
        self.scan_order.remove(id, name);
        self.queues -= 1;
        self.bytes -= QUEUE_BYTES;
        if self.entry_mut(id).jobs == 0 {
            self.remove_name(id);
        }
    }

    fn remove_name(&mut self, id: QueueId) {
        let name = self.entries[id.0 as usize].take().expect("a name is removed once").name;
        self.bytes -= NAME_BYTES + name.bytes().len();
        self.ledger.account_for_name(id, name.bytes(), u64::strict_sub);
        self.count_partition(name.bytes(), u32::strict_sub);
        self.free.push(id.0);
        let hash = self.hash(name.bytes());
        self.index.remove(hash, |found| found.id == id).expect("every name is in the index");
    }

    /// Removes all names and queues, but keeps the policies.
    pub(crate) fn clear(&mut self) {
        self.entries.clear();
        self.free.clear();
        self.index = ShardedTable::default();
        self.idle.clear();
        self.partition_counts.clear();
        self.budgets.clear();
        self.ledger.forget_names();
        (self.prefixes, self.scan_order, self.sweep, self.indexing_deadlines) = Default::default();
        self.queues = 0;
        self.bytes = 0;
    }

    fn hash(&self, name: &[u8]) -> u32 {
        let mut hasher = self.hasher.build_hasher();
        hasher.write(name);
        hasher.finish() as u32
    }

    fn entry_mut(&mut self, id: QueueId) -> &mut Entry {
        self.entries[id.0 as usize].as_mut().expect("a name in use is in the table")
    }

    /// Checks the counts of names and queues, and the idle checks. `jobs_of` returns how many jobs refer to a name, and
    /// how many of them are in flight.
    pub(crate) fn audit(&self, jobs_of: impl Fn(QueueId) -> (u32, u32)) -> Result<(), String> {
        let (mut names, mut queues, mut bytes) = (0, 0, 0);
        for (slot, entry) in self.entries.iter().enumerate() {
            let Some(entry) = entry else { continue };
            let id = QueueId(slot as u32);
            names += 1;
            bytes += NAME_BYTES + entry.name.bytes().len();
            if self.find(entry.name.bytes()) != Some(id) {
                return Err(format!("name {slot} is not found by its text"));
            }
            let counted = (entry.jobs, entry.in_flight);
            if counted != jobs_of(id) {
                let exist = jobs_of(id);
                return Err(format!("name {slot}: jobs, in flight: {counted:?} counted, {exist:?} exist"));
            }
            match &entry.queue {
                None if entry.jobs == 0 => return Err(format!("name {slot} is not used")),
                None => {}
                Some(queue) => {
                    queues += 1;
                    bytes += QUEUE_BYTES + queue.heap_bytes();
                    // A queue is in `idle` exactly if it has a check time, and an unused queue must have one.
                    let watched = self.idle.contains(&(queue.idle_check, id));
                    if watched == queue.idle_check.is_never() || (queue.is_unused() && !watched) {
                        return Err(format!("queue {slot}: removal is not watched"));
                    }
                }
            }
        }
        let counted =
            (self.index.len(), self.queues, self.bytes + self.heap_bytes_of(self.changing), self.free.len());
        let exist = (names, queues, bytes, self.entries.len() - names);
        if counted == exist {
            Ok(())
        } else {
            Err(format!("names, queues, bytes, free: {counted:?}, {exist:?}"))
        }
    }

    /// Returns the existing queues that `name` matches: the queue of that name or, if it ends in `*`, all queues with
    /// that prefix.
    pub(crate) fn matching(&self, name: &[u8]) -> Vec<QueueId> {
        let Some(prefix) = name.strip_suffix(b"*") else {
            return self.find_queue(name).map(|(id, _)| id).into_iter().collect();
        };
        let all = (0..self.slots()).filter_map(|slot| Some(self.slot(slot)?.0));
        all.filter(|id| self.name(*id).starts_with(prefix)).collect()
    }

    /// Returns the name of a job's queue. Returns `None` for a placeholder, which records only the acknowledgement of
    /// a job that this node does not know.
    pub(crate) fn name_of(&self, job: &Job) -> Option<&[u8]> {
        (job.queue != QueueId::NONE).then(|| self.name(job.queue))
    }
}

fn entry(entries: &[Option<Entry>], id: QueueId) -> &Entry {
    entries[id.0 as usize].as_ref().expect("a name in use is in the table")
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    const NOW: UnixMillis = UnixMillis(1_000_000);

    #[test]
    fn a_large_table_grows_without_moving_its_entries() {
        let mut table = QueueTable::new(1);
        let mut addresses = BTreeSet::new();
        for number in 0..10 * MANY_NAMES {
            table.intern(&number.to_le_bytes());
            addresses.extend((number >= MANY_NAMES).then_some(table.entries.as_ptr()));
        }
        assert_eq!((addresses.len(), table.find(&7usize.to_le_bytes())), (1, Some(QueueId(7))));
    }

    #[derive(Clone, Debug)]
    enum Op {
        AddJob(Vec<u8>),
        /// Removes a job of the nth name that has any.
        RemoveJob(usize),
        OpenQueue(Vec<u8>),
        /// Removes all idle queues.
        Retire,
    }

    /// Short and long names, including those around the maximum inline length.
    fn name() -> impl Strategy<Value = Vec<u8>> {
        let len = prop_oneof![0..4usize, Name::SHORT - 1..Name::SHORT + 2, Just(300)];
        (len, prop::sample::select(vec![b'a', b'b'])).prop_map(|(len, byte)| vec![byte; len])
    }

    fn op() -> impl Strategy<Value = Op> {
        prop_oneof![
            4 => name().prop_map(Op::AddJob),
            4 => any::<usize>().prop_map(Op::RemoveJob),
            2 => name().prop_map(Op::OpenQueue),
            1 => Just(Op::Retire),
        ]
    }

    proptest! {
        #[test]
        fn names_live_as_long_as_a_job_or_a_queue_has_them(ops in prop::collection::vec(op(), 1..80)) {
            let mut table = QueueTable::new(7);
            // Jobs and whether there is a queue.
            let mut model: BTreeMap<Vec<u8>, (u32, bool)> = BTreeMap::new();
            for op in ops {
                match op {
                    Op::AddJob(name) => {
                        let id = table.intern(&name);
                        table.retain(id);
                        model.entry(name).or_default().0 += 1;
                    }
                    Op::RemoveJob(nth) => {
                        let mut names = model.iter_mut().filter(|(_, (jobs, _))| *jobs > 0).collect::<Vec<_>>();
                        if let Some(at) = nth.checked_rem(names.len()) {
                            let (name, (jobs, _)) = &mut names[at];
                            table.release(table.find(name).unwrap());
                            *jobs -= 1;
                        }
                    }
                    Op::OpenQueue(name) => {
                        let id = table.intern(&name);
                        table.open(id, NOW);
                        model.entry(name).or_default().1 = true;
                    }
                    Op::Retire => {
                        while table.consider_idle(NOW + IDLE_TIME) {}
                        model.values_mut().for_each(|(_, queue)| *queue = false);
                    }
                }
                model.retain(|_, (jobs, queue)| *jobs > 0 || *queue);
                let jobs_of = |id| (model[table.name(id)].0, 0);
                prop_assert_eq!(table.audit(jobs_of), Ok(()));
                prop_assert_eq!(table.len(), model.values().filter(|(_, queue)| *queue).count());
                for (name, (_, queue)) in &model {
                    prop_assert_eq!(table.find_queue(name).is_some(), *queue);
                }
                prop_assert_eq!(table.entries.iter().flatten().count(), model.len());
            }
        }
    }
}
