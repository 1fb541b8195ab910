//! Everything that the server keeps on disk, and the messages that wait for it.
//!
//! * `aof/`: the append-only file (AOF), its loading and its rewrites;
//! * `hold.rs`: the rule that says when output may leave;
//! * `reserve.rs`: how much of the disk must stay free;
//! * `spill/`: segments with the bodies that do not fit into memory;
//! * `nodes_file.rs`: the node table with policies and users.
//!
//! Methods that have news for the engine return it, and the event loop makes the step.

mod aof;
mod hold;
mod nodes_file;
mod reserve;
mod spill;

use crate::config::Configuration;
use crate::engine::internal::Engine;
use crate::types::UnixMillis;
use aof::{Aof, Load};
use spill::Spill;

pub use aof::AofError;
pub(in crate::net) use aof::Purpose;
pub(in crate::net) use hold::Hold;
pub use nodes_file::NodesFileError;
pub(in crate::net) use nodes_file::{NodesFile, take_cluster_name};

/// The owner of the AOF, the segments and the node table.
pub(in crate::net) struct Storage {
    aof: Aof,
    spill: Spill,
    nodes_file: NodesFile,
}

impl Storage {
    /// Finds the AOF that is to be loaded, if there is one. Nothing is written before it is loaded.
    pub(in crate::net) fn open(
        nodes_file: NodesFile,
        config: &Configuration,
        now: UnixMillis,
    ) -> Result<Storage, AofError> {
        Ok(Storage { aof: Aof::loading(Load::open(config, None, now)?), spill: Spill::default(), nodes_file })
    }

    /// When there is work that no thread will report.
    pub(in crate::net) fn next_deadline(&self, engine: &Engine) -> Option<UnixMillis> {
        [
            self.next_rewrite(),
            self.next_measurement(),
            self.nodes_file.next_work(),
            self.next_spill_deadline(engine),
        ]
        .into_iter()
        .flatten()
        .min()
    }
}
