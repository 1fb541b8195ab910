//! The two helper threads of the AOF writer thread (`threads.rs`). They make slow calls that need no ordering
//! with the writes to the log.
//!
//! One thread performs the background syncs of the log, and the other writes the files of a rewrite. They are
//! separate so that a sync never waits until a large base is written or its predecessor is removed.
//!
//! A rewrite replaces the base and the logs with a new pair that has the next number: the event loop sends
//! `Begin`, then the frames of the snapshot as `Base`, and then `Finish`. An `Origin` holds the header fields
//! of a new file.

use std::sync::Arc;
use std::sync::mpsc::Receiver;

use super::threads::{Event, Shared};
use crate::aof::{FileLayer, LogFile, Origin, Rewriter, SyncTask};

/// A task for the rewrite thread.
pub(super) enum HelperTask {
    /// Create a log, start its base, and report the result to the event loop.
    Begin { number: u64, log: Origin, base: Origin, incremental_sync: bool },
    /// Start another base for an existing log.
    BeginAgain { number: u64, base: Origin },
    /// Set whether the records of the next files may share bodies.
    ShareBodies(bool),
    /// Append frames to the base.
    Base(Vec<u8>),
    /// Finish the base, whose frames have all been sent.
    Finish,
    /// Drop the handle of a log that may be removed. Closing the last one frees the file's blocks, which can take long.
    Close(Box<dyn Send>),
}

/// The rewrite thread. Runs tasks until all senders are dropped.
pub(super) fn run<L: FileLayer>(
    mut rewriter: Rewriter<L>,
    helper_tasks: &Receiver<HelperTask>,
    shared: &Arc<Shared<L>>,
) {
    // After a failure, the remaining frames of that base are dropped.
    let mut failed = false;
    while let Ok(task) = helper_tasks.recv() {
        match task {
            HelperTask::Begin { number, log, base, incremental_sync } => {
                rewriter.set_incremental_sync(incremental_sync);
                let begun = begin(&mut rewriter, number, log, base);
                failed = begun.is_err();
                shared.report(begun.map_or_else(Event::Failed, Event::Begun));
            }
            HelperTask::BeginAgain { number, base } => {
                let failure = rewriter.begin(number, base).err();
                failed = failure.is_some();
                failure.into_iter().for_each(|failure| shared.report(Event::Failed(failure)));
            }
            HelperTask::ShareBodies(shares) => rewriter.share_bodies(shares),
            HelperTask::Base(bytes) => {
                // Take the bytes off the backlog, whether or not they can be written.
                shared.base_written(bytes.len());
                if failed {
                    continue;
                }
                if let Err(failure) = rewriter.write(&bytes) {
                    failed = true;
                    rewriter.give_up();
                    shared.report(Event::Failed(failure));
                }
            }
            HelperTask::Close(file) => drop(file),
            HelperTask::Finish if failed => {}
            HelperTask::Finish => match rewriter.finish() {
                Ok(finished) => {
                    // Tell the writer thread that the log with this number now has its base.
                    shared.anchored(finished.number);
                    shared.report(Event::Finished(finished));
                }
                Err(failure) => shared.report(Event::Failed(failure)),
            },
        }
    }
    // Abandon a rewrite that is unfinished at shutdown.
    rewriter.give_up();
}

/// The sync thread. Performs syncs and reports them to the writer thread, until the sender is dropped.
pub(super) fn run_syncs<L: FileLayer>(
    mut layer: L,
    tasks: &Receiver<SyncTask<L::File>>,
    shared: &Arc<Shared<L>>,
) {
    while let Ok(task) = tasks.recv() {
        let result = task.perform(&mut layer);
        shared.synced(task, result);
    }
}

fn begin<L: FileLayer>(
    rewriter: &mut Rewriter<L>,
    number: u64,
    log: Origin,
    base: Origin,
) -> Result<LogFile<L::File>, crate::aof::Failure> {
    let file = rewriter.make_log(number, log)?;
    rewriter.begin(number, base)?;
    Ok(file)
}
