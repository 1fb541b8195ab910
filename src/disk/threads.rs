//! The thread that writes the append-only file (AOF), and the event loop's handle to it and its helper
//! threads.
//!
//! The event loop puts the records of each iteration into a shared inbox, and continues. The writer thread
//! takes everything that has accumulated since it last looked, so its batches grow with the load (group
//! commit).
//!
//! A position (`Seq`) counts the bytes appended to all logs.
//!
//! For a rewrite, the event loop calls `begin_rewrite`, and on `Event::Begun` it *switches* to the new log.
//! It then passes the snapshot to `write_base`, and calls `finish_rewrite`.

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::mpsc::{Sender, channel};
use std::sync::{Arc, OnceLock};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};
use std::{io, mem, thread};

use parking_lot::{Condvar, Mutex};

use super::helper::{self, HelperTask};
use crate::aof::{
    Failure, FileLayer, Finished, Health, LogFile, Origin, Overlap, Rewriter, Seq, SyncPolicy, SyncTask,
    Writer,
};
use crate::types::Millis;

/// A callback that wakes the event loop.
pub type Wake = Box<dyn Fn() + Send + Sync>;

/// A callback that gets the positions up to which the log is written, and durable.
pub(crate) type OnProgress = Box<dyn Fn(Seq, Seq) + Send + Sync>;

/// A monotonic clock that counts milliseconds since the threads were started.
#[derive(Clone, Copy, Debug)]
pub struct Clock(Instant);

impl Clock {
    fn now(self) -> Millis {
        Millis(self.0.elapsed().as_millis() as u64)
    }
}

/// The progress of a rewrite, as reported to the event loop.
#[derive(Debug)]
pub enum Event<F> {
    /// The new log is ready to be switched to, and its base has been started.
    Begun(LogFile<F>),
    /// The base is complete and has its final name.
    Finished(Finished),
    /// The rewrite has failed and was abandoned.
    Failed(Failure),
}

/// The state of the writer thread, as published to the event loop.
#[derive(Clone, Debug, Default)]
pub struct DiskStatus {
    /// Whether the log can be written and trusted.
    pub health: Health,
    /// How far the log is durable.
    pub durable: Seq,
    /// The number of the current log.
    #[cfg_attr(not(feature = "internals"), expect(dead_code))]
    pub log_number: u64,
    /// Whether a sync is in progress.
    pub syncing: bool,
    /// How often a sync was due while the previous one was still in progress.
    pub delayed_syncs: u64,
}

/// The state that the event loop, the writer thread and its helpers share.
pub(super) struct Shared<L: FileLayer> {
    inbox: Mutex<Inbox<L>>,
    /// Wakes the writer thread when the inbox has work.
    filled: Condvar,
    /// The position up to which the log is written.
    written: AtomicU64,
    /// The position up to which the log is synced.
    durable: AtomicU64,
    /// Set if the event loop wants to be woken when `written` or `durable` next advances.
    awaited: AtomicBool,
    status: Mutex<DiskStatus>,
    status_changed: AtomicBool,
    /// The number of the last log for which a switch was requested.
    newest_log: AtomicU64,
    /// The number of the last log that is in use and whose predecessor needs no more syncs.
    settled_log: AtomicU64,
    events: Mutex<Vec<Event<L::File>>>,
    /// The bytes of the base that are queued for the rewrite thread.
    base_backlog: AtomicUsize,
    wake: Wake,
    on_progress: OnceLock<OnProgress>,
}

/// The work that is queued for the writer thread.
struct Inbox<L: FileLayer> {
    bytes: Vec<u8>,
    switch: Option<(LogFile<L::File>, Option<Overlap>)>,
    /// The frames for the log in `switch`. `bytes` holds those for the log before it.
    bytes_after_switch: Vec<u8>,
    /// The position up to which a sync was requested, or 0 if none was.
    want_sync: Seq,
    policy: Option<SyncPolicy>,
    /// The number of a base that has just been finished.
    anchored: Option<u64>,
    /// A sync that the sync thread has performed, with its result.
    synced: Option<(SyncTask<L::File>, io::Result<()>)>,
    /// Whether the writer must run, although there may be nothing to write.
    is_woken: bool,
    /// Whether the writer thread sleeps, and must be woken for new work.
    idle: bool,
    stop: bool,
}

impl<L: FileLayer> Default for Inbox<L> {
    fn default() -> Inbox<L> {
        Inbox {
            bytes: Vec::new(),
            switch: None,
            bytes_after_switch: Vec::new(),
            want_sync: Seq(0),
            policy: None,
            anchored: None,
            synced: None,
            is_woken: false,
            idle: false,
            stop: false,
        }
    }
}

impl<L: FileLayer> Inbox<L> {
    fn has_work(&self) -> bool {
        !self.bytes.is_empty()
            || self.switch.is_some()
            || self.want_sync > Seq(0)
            || self.policy.is_some()
            || self.anchored.is_some()
            || self.synced.is_some()
            || self.is_woken
            || self.stop
    }
}

impl<L: FileLayer> Shared<L> {
    /// Changes the inbox, and wakes the writer thread if it is idle.
    fn update_inbox(&self, put: impl FnOnce(&mut Inbox<L>)) {
        let mut inbox = self.inbox.lock();
        put(&mut inbox);
        if mem::take(&mut inbox.idle) {
            drop(inbox);
            self.filled.notify_one();
        }
    }

    pub(super) fn synced(&self, task: SyncTask<L::File>, result: io::Result<()>) {
        self.update_inbox(|inbox| inbox.synced = Some((task, result)));
    }

    /// Tells the writer thread that the base with this number is finished, so that earlier logs are not
    /// needed.
    pub(super) fn anchored(&self, number: u64) {
        self.update_inbox(|inbox| inbox.anchored = Some(number));
    }

    pub(super) fn base_written(&self, len: usize) {
        self.base_backlog.fetch_sub(len, Ordering::Relaxed);
        (self.wake)();
    }

    pub(super) fn report(&self, event: Event<L::File>) {
        self.events.lock().push(event);
        (self.wake)();
    }
}

/// The event loop's handle to the AOF threads. Dropping it without [`Disk::stop`] loses the records that are
/// not written yet.
pub struct Disk<L: FileLayer> {
    shared: Arc<Shared<L>>,
    helper_tasks: Sender<HelperTask>,
    writer: JoinHandle<()>,
    syncer: JoinHandle<()>,
    helper: JoinHandle<()>,
}

impl<L> Disk<L>
where
    L: FileLayer + Clone + Send + 'static,
    L::File: Send + Sync,
{
    /// Starts the threads for a loaded log. They call `wake` when there is a result for the event loop.
    pub fn start(
        layer: L,
        log: LogFile<L::File>,
        rewriter: Rewriter<L>,
        policy: SyncPolicy,
        wake: Wake,
    ) -> io::Result<Disk<L>> {
        let shared = Arc::new(Shared {
            inbox: Mutex::new(Inbox::default()),
            filled: Condvar::new(),
            written: AtomicU64::new(0),
            durable: AtomicU64::new(0),
            awaited: AtomicBool::new(false),
            status: Mutex::new(DiskStatus { log_number: log.number, ..DiskStatus::default() }),
            status_changed: AtomicBool::new(false),
            newest_log: AtomicU64::new(log.number),
            settled_log: AtomicU64::new(log.number),
            events: Mutex::new(Vec::new()),
            base_backlog: AtomicUsize::new(0),
            wake,
            on_progress: OnceLock::new(),
        });
        let (helper_tasks, receiver) = channel();
        let helper_shared = Arc::clone(&shared);
        let helper = thread::Builder::new()
            .name("aof-helper".to_owned())
            .spawn(move || helper::run(rewriter, &receiver, &helper_shared))?;
        let (syncs, tasks) = channel();
        let (syncer_layer, syncer_shared) = (layer.clone(), Arc::clone(&shared));
        let syncer = thread::Builder::new()
            .name("aof-sync".to_owned())
            .spawn(move || helper::run_syncs(syncer_layer, &tasks, &syncer_shared))?;
        let clock = Clock(Instant::now());
        let writer = Writer::new(layer, log, policy, clock.now());
        let mut driver = Driver {
            writer,
            policy,
            clock,
            shared: Arc::clone(&shared),
            syncs,
            helper_tasks: helper_tasks.clone(),
        };
        let writer = thread::Builder::new().name("aof-writer".to_owned()).spawn(move || driver.run())?;
        Ok(Disk { shared, helper_tasks, writer, syncer, helper })
    }

    /// Queues framed records for writing. Leaves `bytes` empty, often with a recycled allocation.
    pub fn write(&self, bytes: &mut Vec<u8>) {
        self.shared.update_inbox(|inbox| {
            let into = if inbox.switch.is_some() { &mut inbox.bytes_after_switch } else { &mut inbox.bytes };
            if into.is_empty() { mem::swap(into, bytes) } else { into.append(bytes) }
        });
    }

    /// Directs later writes to this log. All frames for the old log must have been passed to `write`, and the
    /// previous switch must be complete.
    pub fn switch(&self, log: LogFile<L::File>) {
        self.switch_with(log, None);
    }

    /// Like `switch`. With an `overlap`, writes to the new log do not wait until the old one is synced (see
    /// `aof/overlap.rs`).
    #[doc(hidden)]
    pub fn switch_with(&self, log: LogFile<L::File>, overlap: Option<Overlap>) {
        self.shared.newest_log.store(log.number, Ordering::Relaxed);
        self.shared.update_inbox(|inbox| {
            assert!(inbox.switch.is_none(), "one log after the other");
            inbox.switch = Some((log, overlap));
        });
    }

    /// Returns whether a switch is pending, or the previous log is still being synced. No rewrite may begin
    /// meanwhile.
    pub fn is_switching(&self) -> bool {
        self.shared.newest_log.load(Ordering::Relaxed) != self.shared.settled_log.load(Ordering::Acquire)
    }

    /// Requests that everything up to this position be synced, whatever the policy.
    pub fn want_sync(&self, up_to: Seq) {
        self.shared.update_inbox(|inbox| inbox.want_sync = inbox.want_sync.max(up_to));
    }

    /// Makes an idle writer look whether its log is displaced.
    pub(crate) fn wake_writer(&self) {
        self.shared.update_inbox(|inbox| inbox.is_woken = true);
    }

    /// Changes when written records are synced.
    pub fn set_policy(&self, policy: SyncPolicy) {
        self.shared.update_inbox(|inbox| inbox.policy = Some(policy));
    }

    /// Returns the position up to which the log is written.
    pub fn written(&self) -> Seq {
        Seq(self.shared.written.load(Ordering::Acquire))
    }

    /// Returns the position up to which the log is durable.
    pub fn durable(&self) -> Seq {
        Seq(self.shared.durable.load(Ordering::Acquire))
    }

    /// Requests a wake-up at the next progress. Call this before reading the positions, so that no progress
    /// is missed.
    pub fn await_progress(&self) {
        self.shared.awaited.store(true, Ordering::SeqCst);
    }

    /// Has the writer thread call `callback` whenever a position has advanced. It must not block.
    pub(crate) fn on_progress(&self, callback: OnProgress) {
        assert!(self.shared.on_progress.set(callback).is_ok(), "there is only one callback");
    }

    /// Returns the writer's status if its health has changed since the last call.
    pub fn changed_status(&self) -> Option<DiskStatus> {
        self.shared.status_changed.swap(false, Ordering::AcqRel).then(|| self.shared.status.lock().clone())
    }

    /// Returns the writer's status.
    pub fn status(&self) -> DiskStatus {
        self.shared.status.lock().clone()
    }

    /// Takes the pending events of a rewrite.
    pub fn events(&self) -> Vec<Event<L::File>> {
        mem::take(&mut self.shared.events.lock())
    }

    /// Starts a rewrite by creating the log and the base with this number. An [`Event`] reports the result.
    pub fn begin_rewrite(&self, number: u64, log: Origin, base: Origin, incremental_sync: bool) {
        self.send_to_helper(HelperTask::Begin { number, log, base, incremental_sync });
    }

    /// Starts another base for the newest log. Its frames may follow at once.
    pub(crate) fn begin_base_again(&self, number: u64, base: Origin) {
        self.send_to_helper(HelperTask::BeginAgain { number, base });
    }

    /// Sets whether the files of the next rewrite have the format in which records share bodies.
    pub(crate) fn share_bodies(&self, shares: bool) {
        self.send_to_helper(HelperTask::ShareBodies(shares));
    }

    /// Appends frames to the base.
    pub fn write_base(&self, bytes: Vec<u8>) {
        self.shared.base_backlog.fetch_add(bytes.len(), Ordering::Relaxed);
        self.send_to_helper(HelperTask::Base(bytes));
    }

    /// Returns the number of base bytes that are queued for writing.
    pub fn base_backlog(&self) -> usize {
        self.shared.base_backlog.load(Ordering::Relaxed)
    }

    /// Finishes the base after its last frames. An [`Event`] reports when it has replaced the old files.
    pub fn finish_rewrite(&self) {
        self.send_to_helper(HelperTask::Finish);
    }

    fn send_to_helper(&self, task: HelperTask) {
        self.helper_tasks.send(task).expect("the helper runs until its errands end");
    }

    /// Writes and syncs everything, stops the threads, and returns the final status. Blocks until the disk is
    /// done.
    pub fn stop(self) -> DiskStatus {
        self.shared.update_inbox(|inbox| inbox.stop = true);
        self.writer.join().expect("a panic of a thread ends the process");
        self.syncer.join().expect("a panic of a thread ends the process");
        drop(self.helper_tasks);
        self.helper.join().expect("a panic of a thread ends the process");
        self.shared.status.lock().clone()
    }
}

/// The state of the writer thread, which drives the [`Writer`] state machine.
struct Driver<L: FileLayer> {
    writer: Writer<L>,
    policy: SyncPolicy,
    clock: Clock,
    shared: Arc<Shared<L>>,
    syncs: Sender<SyncTask<L::File>>,
    helper_tasks: Sender<HelperTask>,
}

impl<L> Driver<L>
where
    L: FileLayer + Send + 'static,
    L::File: Send + Sync,
{
    fn run(&mut self) {
        let mut taken = Inbox::default();
        loop {
            self.wait(&mut taken);
            let stop = taken.stop;
            self.take(&mut taken);
            if stop {
                return self.end(&mut taken);
            }
            self.work();
        }
    }

    /// Writes and syncs everything at shutdown. It first waits for a sync in progress, because if that one
    /// fails, the system may falsely report success for the next.
    fn end(&mut self, taken: &mut Inbox<L>) {
        while self.writer.is_syncing() {
            self.wait(taken);
            self.take(taken);
            self.work();
        }
        self.writer.sync_now(self.clock.now());
        self.publish();
    }

    /// Waits for work or for the writer's next deadline, and swaps the inbox with the emptied `taken`.
    fn wait(&mut self, taken: &mut Inbox<L>) {
        let mut inbox = self.shared.inbox.lock();
        let deadline = self.writer.next_time().map(|at| self.clock.0 + Duration::from_millis(at.0));
        while !inbox.has_work() {
            inbox.idle = true;
            let timed_out = match deadline {
                Some(at) => self.shared.filled.wait_until(&mut inbox, at).timed_out(),
                None => {
                    self.shared.filled.wait(&mut inbox);
                    false
                }
            };
            if timed_out {
                break;
            }
        }
        inbox.idle = false;
        mem::swap(&mut *inbox, taken);
        inbox.idle = false;
    }

    /// Passes the contents of the inbox to the writer.
    fn take(&mut self, taken: &mut Inbox<L>) {
        let synced = taken.synced.take().map(|(task, result)| {
            self.writer.synced(&task, result);
            task
        });
        self.writer.feed(&mut taken.bytes);
        if let Some((log, overlap)) = taken.switch.take() {
            self.writer.switch_with(log, overlap);
            self.writer.feed(&mut taken.bytes_after_switch);
        }
        if let Some(number) = taken.anchored.take() {
            self.writer.anchored(number);
        }
        // The task may hold the last handle of an old log. Closing that can take long, so the helper does it.
        if let Some(task) = synced.filter(|task| task.number() != self.writer.log().number) {
            let _ = self.helper_tasks.send(HelperTask::Close(Box::new(task)));
        }
        self.writer.want_sync(mem::take(&mut taken.want_sync));
        // Changes the policy last, because some of the bytes were queued earlier and must keep the old
        // guarantee.
        if let Some(policy) = taken.policy.take() {
            self.policy = policy;
            self.writer.set_policy(policy);
        }
        (taken.is_woken, taken.stop) = (false, false);
    }

    /// Writes the pending bytes, performs or delegates the due syncs, and publishes the progress.
    fn work(&mut self) {
        while let Some(task) = self.writer.run(self.clock.now()) {
            // Under `always` or during a switch, clients wait for this sync anyway, and concurrent writes
            // would only prolong it. Other syncs run on the sync thread, so that one client's request delays
            // no other client.
            if self.policy == SyncPolicy::Always || self.writer.is_switching() {
                self.writer.perform(&task);
            } else if self.syncs.send(task).is_err() {
                unreachable!("the thread for syncs runs until its tasks end");
            }
        }
        self.publish();
    }

    /// Shares the writer's progress with the event loop. Wakes the event loop if the health has changed, or
    /// if a position has advanced while it awaits that.
    fn publish(&mut self) {
        let progress = self.writer.progress();
        let shared = &self.shared;
        let advanced = shared.written.swap(progress.written.0, Ordering::SeqCst) != progress.written.0
            || shared.durable.load(Ordering::SeqCst) != progress.durable.0;
        shared.durable.store(progress.durable.0, Ordering::SeqCst);
        if !self.writer.is_overlapping() {
            shared.settled_log.store(self.writer.log().number, Ordering::Release);
        }
        let mut status = shared.status.lock();
        let changed = status.health != progress.health;
        *status = DiskStatus {
            health: progress.health,
            durable: progress.durable,
            log_number: self.writer.log().number,
            syncing: self.writer.is_syncing(),
            delayed_syncs: self.writer.delayed_syncs(),
        };
        drop(status);
        if changed {
            shared.status_changed.store(true, Ordering::Release);
        }
        if changed || (advanced && shared.awaited.swap(false, Ordering::SeqCst)) {
            (shared.wake)();
        }
        if advanced && let Some(callback) = shared.on_progress.get() {
            callback(progress.written, progress.durable);
        }
    }
}
