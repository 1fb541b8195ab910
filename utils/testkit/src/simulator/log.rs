//! A node's append-only file (AOF), with the server's own journal, writer and rewriter, but without threads. This file repeats
//! what the event loop, the writer thread and the helper thread do in `src/net/storage/aof` and `src/disk`. `aof_scheduler.rs` schedules
//! when each of them runs.
//!
//! The *journal* encodes records, and a `Seq` is a byte position in its output. A *hold* (`OutputHold`) names the
//! position that must be written or synced before a reply or message may be sent. A *rewrite* switches the writer to
//! a new *log* file, and then *walks* over all jobs to write a new *base* file, which replaces the older files.

use std::collections::VecDeque;

use disque::aof::{
    BaseFrames, Failure, Finished, HEADER_LEN, Health, Journal, LoadError, Loader, LogFile, Names, Origin,
    Overlap, Progress, Ready, Rewriter, Seq, Step, Summary, SyncPolicy, SyncTask, Writer,
};
use disque::bus::Message;
use disque::engine::{Effects, Engine, SendTo, Walk};
use disque::net::{AofProgress, OutputHold, WRITE_TIMEOUT, Watchdog, WriteClock};
use disque::types::{Millis, NodeId, UnixMillis};

use super::checker::Id;
use super::rng::Rng;
use super::sim_disk::SimDisk;

pub const NAME: &str = "disque.aof";
/// How much is read of a file at once.
const READ: usize = 1 << 16;
/// Job slots that a rewrite visits at once.
const SLOTS: usize = 200;
/// The first and the longest backoff after a failed rewrite, in simulated microseconds.
const FIRST_PAUSE: u64 = 1_000_000;
const LONGEST_PAUSE: u64 = 60_000_000;

/// A message to another node that waits for a record.
#[derive(Debug)]
pub struct HeldMessage {
    pub hold: OutputHold,
    pub to: SendTo,
    pub message: Message<'static>,
    /// The at-most-once jobs that are lost if this message is.
    pub only_here: Vec<Id>,
}

/// What the event loop and the helper thread have sent to the writer since it last ran.
#[derive(Debug, Default)]
struct Inbox {
    bytes: Vec<u8>,
    /// The new log that the writer is to continue with, after it has taken `bytes`.
    switch: Option<(LogFile<usize>, Option<Overlap>)>,
    /// The records that follow the switch, and belong in the new log.
    behind: Vec<u8>,
    /// The number of a rewrite that has finished.
    anchored: Option<u64>,
    /// A sync that the helper thread has performed, with its result.
    synced: Option<(SyncTask<usize>, std::io::Result<()>)>,
    want_sync: Seq,
}

impl Inbox {
    fn has_work(&self) -> bool {
        !self.bytes.is_empty()
            || self.switch.is_some()
            || self.anchored.is_some()
            || self.synced.is_some()
            || self.want_sync > Seq(0)
    }
}

#[derive(Debug)]
enum BackgroundTask {
    Sync(SyncTask<usize>),
    Begin { number: u64, log: Origin, base: Origin },
    Base(Vec<u8>),
    Finish,
}

/// The progress of a rewrite, which the helper thread reports to the event loop.
#[derive(Debug)]
pub enum RewriteEvent {
    Begun(LogFile<usize>),
    Finished(Finished),
    Failed,
}

/// A running rewrite. `walk` is `None` until its log exists, and again once all jobs are visited.
#[derive(Debug)]
struct Rewrite {
    log_salt: u64,
    base_salt: u64,
    walk: Option<(Walk, BaseFrames)>,
}

/// An AOF that is open for writing.
#[derive(Debug)]
pub struct Log {
    pub policy: SyncPolicy,
    journal: Journal,
    /// The position up to which SYNC was requested in this iteration of the event loop.
    sync_wanted: Seq,
    write_clock: WriteClock,
    writer: Writer<SimDisk>,
    rewriter: Rewriter<SimDisk>,
    inbox: Inbox,
    /// The sync that the writer thread performs itself.
    syncing: Option<SyncTask<usize>>,
    pub writer_busy: bool,
    background_tasks: VecDeque<BackgroundTask>,
    pub helper_busy: bool,
    /// The running rewrite has failed, so the helper thread skips its remaining tasks.
    helper_failed: bool,
    /// What the writer has published.
    progress: Progress,
    seen_health: Health,
    /// Times the writes while the disk hangs.
    watchdog: Watchdog,
    /// The error of the writer, or a write that is overdue.
    pub failure: Option<Failure>,
    /// The messages that wait for a write (index 0), and for a sync (index 1).
    held: [VecDeque<HeldMessage>; 2],
    /// Connections of clients whose output waits.
    pub held_conns: Vec<u64>,
    /// The jobs that other nodes have transferred here, each with the position of its record.
    arrivals: Vec<(Id, Seq)>,
    rewrite: Option<Rewrite>,
    /// Whether a rewrite is wanted.
    asked: bool,
    /// The earliest time of the next rewrite.
    not_before: u64,
    /// The backoff after the next failed rewrite.
    pause: u64,
    next_number: u64,
    /// The AOF's size after the last rewrite or the start. A rewrite is due once that has doubled.
    base_size: u64,
    /// The size of the AOF's files other than the present log.
    earlier_bytes: u64,
    salts: Rng,
}

/// Loads the AOF on a disk into an engine, and prepares it for writing.
pub fn load(
    disk: &SimDisk,
    engine: &mut Engine,
    now: UnixMillis,
    salt: u64,
) -> Result<(Ready<SimDisk>, Summary), LoadError> {
    let mut loader = Loader::new(disk.clone(), Names::new(NAME))?;
    while loader.step_entries(READ, &mut |entry| engine.restore_entry(entry))? == Step::More {}
    engine.finish_restore(now, disque::engine::Requeueing::Own);
    let ready = loader.finish(true, origin(engine.me(), now, salt))?;
    let summary = ready.summary.clone();
    Ok((ready, summary))
}

/// The queue in which a message waits. Those that need a sync have their own, so that SYNC delays no other message.
fn queue_for(hold: OutputHold) -> usize {
    usize::from(hold.needs_sync())
}

fn origin(node: NodeId, created: UnixMillis, salt: u64) -> Origin {
    Origin { created, node, salt }
}

impl Log {
    pub fn start(disk: &SimDisk, ready: Ready<SimDisk>, policy: SyncPolicy, now: Millis, salts: Rng) -> Log {
        let tails: u64 = ready.summary.tails.iter().map(|tail| tail.len).sum();
        let total = ready.summary.bytes - tails;
        let (number, size) = (ready.log.number, ready.log.size);
        Log {
            policy,
            journal: Journal::new(ready.salt, size),
            sync_wanted: Seq(0),
            write_clock: WriteClock::default(),
            writer: Writer::new(disk.clone(), ready.log, policy, now),
            rewriter: ready.rewriter,
            inbox: Inbox::default(),
            syncing: None,
            writer_busy: false,
            background_tasks: VecDeque::new(),
            helper_busy: false,
            helper_failed: false,
            progress: Progress::default(),
            seen_health: Health::Good,
            watchdog: Watchdog::default(),
            failure: None,
            held: Default::default(),
            held_conns: Vec::new(),
            arrivals: Vec::new(),
            rewrite: None,
            asked: false,
            not_before: 0,
            pause: FIRST_PAUSE,
            next_number: number + 1,
            base_size: total.max(1),
            earlier_bytes: total.saturating_sub(size),
            salts,
        }
    }

    /// Appends the records of a step. Returns what its replies and confirmations must wait for, if anything.
    pub fn append(&mut self, effects: &Effects) -> Option<OutputHold> {
        for (kind, payload) in effects.appended() {
            self.journal.append(kind, payload);
        }
        let position = self.journal.seq();
        let hold = OutputHold::of_step(effects.hold(), position, self.policy, self.failure.is_some());
        if hold.needs_sync() {
            self.sync_wanted = position;
        }
        let hold = if effects.only_ends_jobs() { hold.of_ends() } else { hold };
        // A message must not overtake those that are held already.
        let must_wait = !self.held[queue_for(hold)].is_empty() || !self.allows(hold);
        (must_wait && !hold.is_none()).then_some(hold)
    }

    /// Passes the records of this iteration to the writer.
    pub fn submit(&mut self) {
        let inbox = &mut self.inbox;
        let into = if inbox.switch.is_some() { &mut inbox.behind } else { &mut inbox.bytes };
        into.append(self.journal.buffer());
        let wanted = std::mem::take(&mut self.sync_wanted);
        if wanted > self.progress.durable && self.policy != SyncPolicy::Always {
            inbox.want_sync = inbox.want_sync.max(wanted);
        }
    }

    /// Keeps a message until its hold allows it.
    pub fn hold(&mut self, held: HeldMessage) {
        self.held[queue_for(held.hold)].push_back(held);
    }

    /// Moves held job transfers to the front and relaxes their holds, as the server does when its disk begins to fail.
    fn release_transfers(&mut self) {
        let (transfers, others): (Vec<_>, Vec<_>) =
            self.held[0].drain(..).partition(|held| OutputHold::is_lifted_by_failure(&held.message));
        let released = transfers.into_iter().map(|held| HeldMessage { hold: held.hold.of_ends(), ..held });
        self.held[0] = released.chain(others).collect();
    }

    /// Removes and returns the next held message that may be sent.
    pub fn released(&mut self) -> Option<HeldMessage> {
        let goes =
            |log: &Log, queue: usize| log.held[queue].front().is_some_and(|held| log.allows(held.hold));
        let queue = (0..self.held.len()).find(|queue| goes(self, *queue))?;
        self.held[queue].pop_front()
    }

    /// Notes that the next step receives this job from another node.
    pub fn arrives(&mut self, job: Id) {
        let arrivals = std::mem::take(&mut self.arrivals);
        self.arrivals = arrivals.into_iter().filter(|(_, seq)| !self.is_safe(*seq)).collect();
        // Its record is not appended yet, so any position after the present one stands for it.
        self.arrivals.push((job, Seq(self.journal.seq().0 + 1)));
    }

    /// The transferred jobs whose records are not yet as safe as `appendfsync` says.
    pub fn arriving(&self) -> impl Iterator<Item = Id> {
        self.arrivals.iter().filter(|(_, seq)| !self.is_safe(*seq)).map(|(job, _)| *job)
    }

    fn is_safe(&self, written: Seq) -> bool {
        written <= self.aof_progress().safe()
    }

    /// All messages that still wait.
    pub fn into_held(self) -> impl Iterator<Item = HeldMessage> {
        self.held.into_iter().flatten()
    }

    pub fn writer_has_work(&self) -> bool {
        self.inbox.has_work()
    }

    pub fn helper_has_work(&self) -> bool {
        !self.background_tasks.is_empty()
    }

    /// When the writer's timer fires.
    pub fn next_time(&self) -> Option<Millis> {
        self.writer.next_time()
    }

    /// Continues the writer thread after a disk call. Returns true if it makes another call.
    pub fn continue_writing(&mut self, now: Millis) -> bool {
        match self.syncing.take() {
            Some(task) => self.writer.perform(&task),
            None => self.take_inbox(),
        }
        while let Some(task) = self.writer.run(now) {
            if self.policy == SyncPolicy::Always || self.writer.is_switching() {
                self.syncing = Some(task);
                return true;
            }
            self.background_tasks.push_back(BackgroundTask::Sync(task));
        }
        self.progress = self.writer.progress();
        false
    }

    fn take_inbox(&mut self) {
        let mut taken = std::mem::take(&mut self.inbox);
        if let Some((task, result)) = taken.synced.take() {
            self.writer.synced(&task, result);
        }
        self.writer.feed(&mut taken.bytes);
        if let Some((log, overlap)) = taken.switch.take() {
            self.writer.switch_with(log, overlap);
            self.writer.feed(&mut taken.behind);
        }
        if let Some(number) = taken.anchored.take() {
            self.writer.anchored(number);
        }
        self.writer.want_sync(taken.want_sync);
    }

    /// Runs the helper thread's next background task.
    pub fn run_background_task(&mut self, layer: &mut SimDisk) -> Option<RewriteEvent> {
        match self.background_tasks.pop_front()? {
            BackgroundTask::Sync(task) => {
                let result = task.perform(layer);
                self.inbox.synced = Some((task, result));
                None
            }
            BackgroundTask::Begin { number, log, base } => {
                let rewriter = &mut self.rewriter;
                let begun = rewriter
                    .make_log(number, log)
                    .and_then(|file| rewriter.begin(number, base).map(|()| file));
                self.helper_failed = begun.is_err();
                Some(begun.map_or(RewriteEvent::Failed, RewriteEvent::Begun))
            }
            BackgroundTask::Base(_) | BackgroundTask::Finish if self.helper_failed => None,
            BackgroundTask::Base(bytes) => {
                let written = self.rewriter.write(&bytes);
                self.helper_failed = written.is_err();
                written.is_err().then(|| {
                    self.rewriter.give_up();
                    RewriteEvent::Failed
                })
            }
            BackgroundTask::Finish => Some(self.rewriter.finish().map_or(RewriteEvent::Failed, |finished| {
                self.inbox.anchored = Some(finished.number);
                RewriteEvent::Finished(finished)
            })),
        }
    }

    /// Checks the writes of a disk that hangs, or has hung, as `src/net/storage/aof/health.rs` does. Returns when to check again.
    pub fn watch_writes(&mut self, is_hung: bool, now: UnixMillis) -> Option<UnixMillis> {
        if is_hung || self.watchdog.is_overdue() {
            self.watchdog.check(self.journal.seq().0, self.aof_progress().safe().0, WRITE_TIMEOUT, now);
        } else {
            self.watchdog = Watchdog::default();
        }
        self.watchdog.next_check()
    }

    /// Whether a write counts as failed because it takes too long.
    pub fn is_overdue(&self) -> bool {
        self.watchdog.is_overdue() && self.seen_health.failure().is_none()
    }

    /// Reads the writer's health. Returns true if the AOF has started or stopped failing.
    pub fn update(&mut self) -> bool {
        if self.progress.health != self.seen_health {
            self.seen_health = self.progress.health.clone();
            self.asked |= self.seen_health.needs_rewrite(self.rewrite.is_some());
        }
        let timed_out =
            || Failure { call: "write", reason: "the disk does not answer".to_owned(), code: None };
        let failure = self.seen_health.failure().cloned().or_else(|| self.is_overdue().then(timed_out));
        let changed = self.failure.is_some() != failure.is_some();
        self.failure = failure;
        if changed && self.failure.is_some() {
            self.release_transfers();
        }
        changed
    }

    /// Whether the writer no longer trusts the file's contents.
    pub fn is_lost(&self) -> bool {
        matches!(self.seen_health, Health::Lost(_))
    }

    /// Whether output with this hold may be sent.
    pub fn allows(&self, hold: OutputHold) -> bool {
        self.aof_progress().allows(hold)
    }

    fn aof_progress(&self) -> AofProgress {
        let Progress { written, durable, .. } = self.progress;
        AofProgress { policy: self.policy, written, durable, is_failing: self.failure.is_some() }
    }

    /// Tells the engine how far the writer has got, if the engine waits for that.
    pub fn report_writes(&mut self, engine: &mut Engine, now: UnixMillis) {
        if engine.awaits_writes()
            && let Some(time) = self.write_clock.advance(self.aof_progress(), self.journal.seq(), now)
        {
            engine.note_written(time);
        }
    }

    /// Returns the position after the last record.
    pub fn position(&self) -> Seq {
        self.journal.seq()
    }

    /// Whether the AOF is durable up to `position`. Requests a sync if the policy would never cause one.
    pub fn await_durable(&mut self, position: Seq) -> bool {
        if self.policy == SyncPolicy::No {
            self.sync_wanted = self.sync_wanted.max(position);
        }
        self.failure.is_none() && self.progress.durable >= position
    }

    /// Requests a rewrite, as BGREWRITEAOF does.
    pub fn ask_rewrite(&mut self) {
        self.asked = true;
        self.not_before = 0;
    }

    pub fn is_rewriting(&self) -> bool {
        self.rewrite.is_some()
    }

    /// When to retry a requested rewrite that could not begin yet.
    pub fn next_rewrite(&self) -> Option<u64> {
        (self.asked && self.rewrite.is_none()).then_some(self.not_before)
    }

    /// Begins a rewrite if one is wanted or due, and possible.
    /// `axis` is the server time, and `now` the simulation's.
    pub fn consider_rewrite(&mut self, node: NodeId, min_size: u64, axis: UnixMillis, now: u64) {
        let size = self.earlier_bytes + self.writer.log().size;
        if self.rewrite.is_some() {
            return;
        }
        self.asked |= size > min_size && size >= self.base_size.saturating_mul(2);
        if !self.asked || now < self.not_before {
            return;
        }
        if self.writer.is_switching() || self.writer.is_overlapping() || self.inbox.switch.is_some() {
            self.not_before = now + 50_000;
            return;
        }
        let number = self.next_number;
        let (log_salt, base_salt) = (self.salts.next(), self.salts.next());
        self.asked = false;
        self.rewrite = Some(Rewrite { log_salt, base_salt, walk: None });
        self.background_tasks.push_back(BackgroundTask::Begin {
            number,
            log: origin(node, axis, log_salt),
            base: origin(node, axis, base_salt),
        });
    }

    /// Handles the progress of a rewrite. Returns true if the walk over all jobs begins.
    pub fn on_rewrite_event(&mut self, event: &RewriteEvent, now: u64) -> bool {
        match event {
            RewriteEvent::Begun(log) => {
                self.switch(log.clone());
                return true;
            }
            RewriteEvent::Finished(finished) => {
                self.rewrite = None;
                self.earlier_bytes = finished.size;
                self.base_size = finished.size + self.writer.log().size;
                self.pause = FIRST_PAUSE;
            }
            RewriteEvent::Failed => {
                self.rewrite = None;
                self.not_before = now + self.pause;
                self.pause = (self.pause * 2).min(LONGEST_PAUSE);
                self.asked |= self.failure.is_some();
            }
        }
        false
    }

    /// Directs further records to the new log of a rewrite, and prepares the walk.
    fn switch(&mut self, log: LogFile<usize>) {
        let Some(rewrite) = &mut self.rewrite else { return };
        self.next_number = log.number + 1;
        let old_size = self.writer.log().size + self.journal.buffer().len() as u64;
        rewrite.walk = Some((Walk::Start, BaseFrames::new(rewrite.base_salt)));
        let salt = rewrite.log_salt;
        self.submit();
        if self.policy == SyncPolicy::Always || self.progress.durable >= self.journal.seq() {
            self.inbox.switch = Some((log, None));
            self.journal.switch(salt, HEADER_LEN as u64);
        } else {
            self.inbox.switch = Some((log, Some(self.journal.switch_with_overlap(salt))));
        }
        self.earlier_bytes += old_size;
    }

    /// Writes the next batch of jobs for a rewrite. Returns true if more remain.
    pub fn walk(&mut self, engine: &Engine) -> bool {
        let Some((walk, mut frames)) = self.rewrite.as_mut().and_then(|rewrite| rewrite.walk.take()) else {
            return false;
        };
        let mut bytes = Vec::new();
        let walk = engine.walk_entries(walk, SLOTS, |entry| frames.add_entry(entry, &mut bytes));
        let done = walk == Walk::Done;
        if done {
            frames.end(&mut bytes);
        } else if let Some(rewrite) = &mut self.rewrite {
            rewrite.walk = Some((walk, frames));
        }
        self.background_tasks.push_back(BackgroundTask::Base(bytes));
        if done {
            self.background_tasks.push_back(BackgroundTask::Finish);
        }
        !done
    }
}
