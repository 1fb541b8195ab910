//! Files: the AOF, spilled bodies, backups, `disque-check-aof` and the data of releases.

pub mod aof;
pub mod aof_files;
#[cfg(all(target_os = "linux", target_arch = "x86_64"))]
pub mod aof_kill;
pub mod backup;
pub mod bad_backups;
pub mod check_aof;
pub mod check_aof_single;
pub mod damaged_files;
mod defaults;
mod displaced_files;
pub mod failed_writes;
pub mod full_disk;
#[cfg(target_os = "linux")]
mod held_replies;
pub mod incomplete_aof;
mod leftover_files;
pub mod policies;
pub mod releases;
pub mod spill;
pub mod spill_faults;
pub mod spill_files;
pub mod spill_filters;
pub mod spill_loading;
mod stalled_log;
pub mod stored_files;
