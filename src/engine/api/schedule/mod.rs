//! Schedules of recurring jobs: the CRON requests, the stored definition, and the computation of run times.

pub(crate) mod definition;
pub(crate) mod timing;

use std::collections::BTreeMap;

use definition::Schedule;

/// How the names of the schedules of tasks begin. The task's queue follows.
pub(crate) const TASK_SCHEDULE_PREFIX: &[u8] = b"disque-task:";

/// All schedules of a task, as its workers declare them.
#[derive(Debug)]
pub struct TaskSchedules {
    /// The task's queue.
    pub queue: Box<[u8]>,
    /// A name with `*` that covers all schedules which the task can have.
    pub wildcard: Box<[u8]>,
    /// The definitions, by their full names.
    pub schedules: BTreeMap<Box<[u8]>, Schedule>,
}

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
    /// CRON DECLARE.
    Declare(TaskSchedules),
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
