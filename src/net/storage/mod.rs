//! Everything that the server keeps on disk, and the messages that wait for it.
//!
//! * `aof/`: the append-only file (AOF), its loading and its rewrites;
//! * `hold.rs`: the rule for when a reply or message may be sent;
//! * `reserve.rs`: how much of the disk must stay free;
//! * `spill/`: segments with the bodies that do not fit into memory;
//! * `nodes_file.rs` and `nodes_saver.rs`: the node table with policies and users;
//! * `repairs.rs`: writing files again that another program has deleted or damaged;
//! * `start_marker.rs`: the file by which a node notices that it is in a crash loop;
//! * `worker.rs` and `watchdog.rs`: the threads that make blocking disk calls for the event loop, and the detection of
//!   stalls.
//!
//! Methods never run an engine step. They return what the engine must learn, and the event loop runs the step.

mod aof;
mod hold;
mod nodes_file;
mod nodes_saver;
mod repairs;
mod reserve;
mod spill;
mod start_marker;
mod watchdog;
mod worker;

use std::sync::Arc;

use crate::config::{Configuration, Setting, SettingSet};
use crate::disk::Inventory;
use crate::engine::Engine;
use crate::net::reactor::Reactor;
use crate::types::UnixMillis;
use aof::{Aof, Load};
use spill::Spill;

pub use aof::{AofError, WRITE_TIMEOUT};
pub(in crate::net) use aof::{HeldReply, Purpose, Stall};
pub use hold::{OutputHold, Progress, WriteClock};
pub use nodes_file::NodesFileError;
pub(in crate::net) use nodes_file::{NodesFile, read_nodes_file, take_cluster_name};
pub use start_marker::CRASH_LOOP_WINDOW;
pub(in crate::net) use start_marker::StartMarker;
pub use watchdog::Watchdog;

/// The owner of the AOF, the segments and the node table.
pub(in crate::net) struct Storage {
    aof: Aof,
    spill: Spill,
    nodes: nodes_saver::NodesSaver,
    inventory: Arc<Inventory>,
    repairs: repairs::Repairs,
}

impl Storage {
    /// Finds the AOF that is to be loaded, if there is one. Nothing is written before it is loaded.
    pub(in crate::net) fn open(
        nodes_file: NodesFile,
        config: &Configuration,
        named: SettingSet,
        reactor: &Reactor,
    ) -> Result<Storage, AofError> {
        let (now, waker) = (reactor.now(), reactor.waker());
        let inventory = Inventory::start(aof::wake(waker));
        aof::mark_if_bypassed(config, nodes_file.has_peers());
        let nodes = nodes_saver::NodesSaver::start(nodes_file, Arc::clone(&inventory), aof::wake(waker), now)
            .map_err(AofError::Io)?;
        let load = Load::open(config, None, named.contains(Setting::AppendOnly), &inventory, now)?;
        let (spill, repairs) = (Spill::new(&inventory), repairs::Repairs::new(waker));
        Ok(Storage { aof: Aof::loading(load), spill, nodes, inventory, repairs })
    }

    /// Unlocks the files at the end of the process. After SHUTDOWN NOSAVE, the AOF is still open.
    pub(in crate::net) fn release_locks(self) {
        let Storage { aof, nodes, .. } = self;
        nodes.release_lock();
        aof.file.into_iter().for_each(|file| file.release_lock());
    }

    /// Returns the next deadline for work that no thread will wake the loop for.
    pub(in crate::net) fn next_deadline(&self, engine: &Engine) -> Option<UnixMillis> {
        [
            self.next_rewrite(),
            self.next_measurement(),
            self.next_writer_check(),
            self.next_submission(),
            self.nodes.next_deadline(),
            self.next_repair(),
            self.next_spill_deadline(engine),
        ]
        .into_iter()
        .flatten()
        .min()
    }
}
