//! Lowers the defaults of `maxmemory` and `spill-max-bytes` to what this machine has.

use std::path::Path;

use crate::aof::Names;
use crate::config::{Configuration, Setting, SettingSet};
use crate::disk::{OsFiles, memory_limit};
use crate::types::size_text;

/// Adjusts those of the two parameters that are not among the `named` ones.
pub(super) fn apply(config: &mut Configuration, named: SettingSet) {
    if !named.contains(Setting::MaxMemory)
        && let Some(limit) = memory_limit(Path::new("/"))
        && limit.bytes / 3 * 2 < config.maxmemory.0
    {
        config.maxmemory.0 = limit.bytes / 3 * 2;
        tracing::info!("maxmemory is {}, two thirds of what {} has", size_text(config.maxmemory.0), limit.of);
    }
    if !named.contains(Setting::SpillMaxBytes)
        && let Ok(files) = OsFiles::new(config.dir.path())
    {
        let names = Names::new(&config.appendfilename.path().to_string_lossy());
        config.spill_max_bytes.0 = config.spill_max_bytes.0.min(space_for_bodies(&files, &names));
    }
}

fn space_for_bodies(files: &OsFiles, names: &Names) -> u64 {
    // Bodies would stay in memory there, and no longer count against `maxmemory`.
    if files.is_in_memory() {
        return 0;
    }
    // The existing segments count as free, or each restart beside a backlog would lower the limit.
    let segments = files.allocated_bytes(|name| names.segment_number(name).is_some());
    files.capacity().map_or(u64::MAX, |capacity| capacity.free.saturating_add(segments) / 2)
}
