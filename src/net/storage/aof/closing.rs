//! Closes the append-only file (AOF), and writes the files again that a restart would not find. Both block on the disk.

use std::sync::Arc;

use super::control::write_all_files;
use super::{AofError, OpenFile, origin};
use crate::aof::{Chain, LoadError, Rewriter};
use crate::disk::{Folder, Role, TrackedFiles};
use crate::engine::Engine;
use crate::net::storage::repairs;

impl OpenFile {
    /// Writes and syncs all submitted records and stops the threads. Returns whether all records are durable.
    pub(super) fn stop(self, engine: &Engine) -> bool {
        let (status, inventory) = (self.disk.stop(), self.folder.inventory());
        inventory.inspect_all();
        let is_durable = if inventory.has_displaced(Role::Records) {
            let rewritten = rewrite(&self.folder, engine, self.rewrites.next_number());
            rewritten
                .inspect_err(|error| tracing::error!(%error, "the append-only file could not be finished"))
                .is_ok()
        } else {
            if let Some(failure) = status.health.failure() {
                tracing::error!(
                    call = failure.call,
                    reason = failure.reason,
                    "the append-only file could not be written to its end"
                );
            }
            status.durable >= self.submitted
        };
        if [Role::Lock, Role::Mark, Role::Segment].into_iter().any(|role| inventory.has_displaced(role))
            && let Err(error) = self.folder.repair()
        {
            repairs::log_failure(&error);
        }
        self.space.stop();
        is_durable
    }
}

/// Writes a log and a base with this number, which replace the displaced files.
fn rewrite(folder: &Arc<Folder>, engine: &Engine, number: u64) -> Result<(), AofError> {
    let (names, now) = (folder.names(), engine.monitoring().wall_now());
    let mut rewriter = Rewriter::new(TrackedFiles::new(folder), names.clone(), &Chain::default());
    let (log, base) = (origin(engine.me(), now)?, origin(engine.me(), now)?);
    write_all_files(engine, &mut rewriter, number, log, base, &mut || {}).map_err(|failure| {
        rewriter.give_up();
        AofError::Load(LoadError::Io { file: names.base(number), failure })
    })?;
    tracing::info!("append-only file rewritten with all that this node holds");
    Ok(())
}
