//! Schedules of recurring jobs: the CRON requests, the stored definition, and the computation of run times.

pub(crate) mod definition;
pub(crate) mod timing;

use definition::Schedule;

/// CRON's subcommands. `name` is that of a schedule.
#[derive(Debug)]
pub enum CronRequest<'a> {
    /// CRON SET.
    Set {
        /// Its name.
        name: &'a [u8],
        /// Its definition.
        schedule: Schedule,
    },
    /// CRON DEL.
    Del {
        /// Its name.
        name: &'a [u8],
    },
    /// CRON GET.
    Get {
        /// Its name.
        name: &'a [u8],
    },
    /// CRON LIST.
    List,
    /// CRON PAUSE.
    Pause {
        /// Its name.
        name: &'a [u8],
    },
    /// CRON RESUME.
    Resume {
        /// Its name.
        name: &'a [u8],
    },
    /// CRON RUN: adds a job now, whatever the time.
    Run {
        /// Its name.
        name: &'a [u8],
    },
}
