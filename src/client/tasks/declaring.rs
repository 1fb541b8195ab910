//! Tells the cluster what the worker's tasks state: their options with DECLARE, and their schedules with CRON DECLARE.
//!
//! The server applies both, and decides between the versions of an application. It takes a version for stopped once its
//! declarations are no longer repeated.

use std::time::Duration;

use super::error::{is_outage, is_ruled_out};
use super::periodic::Declaration;
use super::pipeline;
use super::run::{Run, Served};
use crate::client::{Client, Config, Error, Resend, words};

/// The time between two repetitions.
const INTERVAL: Duration = Duration::from_secs(5);

/// Declares the options of all tasks, so that they apply to the jobs that are fetched next. A refusal does not keep
/// the worker from its jobs; [`repeat`] reports it.
pub(super) fn before_fetch(run: &Run, client: &mut Client) -> Result<(), Error> {
    let mut errors = declare_options(run, client).into_iter();
    errors.find(|error| error.code().is_none()).map_or(Ok(()), Err)
}

/// Repeats all declarations until the worker stops.
pub(super) fn repeat(run: &Run, config: Config, declared: &[Declaration]) {
    let mut client = Client::new(config.rounds(1));
    let mut tasks = Vec::from_iter(run.tasks.iter().map(|task| Schedules::of(&task.queue, declared)));
    let mut has_warned = false;
    while !run.stop.is_stopped() {
        let mut errors = declare_options(run, &mut client);
        errors.extend(declare_schedules(run, &mut client, &mut tasks));
        // The fetching reports an outage.
        let refusal = errors.iter().find(|error| !is_outage(error));
        if let Some(error) = refusal.filter(|_| !has_warned) {
            tracing::warn!("the worker cannot declare its tasks and schedules, and keeps trying: {error}");
        }
        has_warned = refusal.is_some();
        client.while_idle(|| run.stop.sleep(INTERVAL));
    }
}

fn declare_options(run: &Run, client: &mut Client) -> Vec<Error> {
    let command = |task: &Served| {
        let mut command = task.declared.command(&task.queue);
        command.extend(task.final_hook.is_some().then(|| b"FAILUREHOOK".to_vec()));
        command
    };
    let commands = Vec::from_iter(run.tasks.iter().map(command));
    pipeline::run(client, &commands, Resend::Safe).into_iter().filter_map(Result::err).collect()
}

/// Returns the errors that a repetition may overcome. A schedule that is refused from the start stops the worker.
fn declare_schedules(run: &Run, client: &mut Client, tasks: &mut Vec<Schedules<'_>>) -> Vec<Error> {
    if tasks.is_empty() {
        return Vec::new();
    }
    let commands = Vec::from_iter(tasks.iter().map(Schedules::command));
    let mut errors = Vec::new();
    for (mut task, outcome) in
        std::mem::take(tasks).into_iter().zip(pipeline::run(client, &commands, Resend::Safe))
    {
        match outcome {
            Ok(_) => task.was_accepted = true,
            // A worker without periodic tasks needs no permission for CRON.
            Err(error) if is_ruled_out(&error) && task.declared.is_empty() => continue,
            Err(error) if is_ruled_out(&error) && !task.was_accepted => run.fail(task.with_names(error)),
            Err(error) => errors.push(error),
        }
        tasks.push(task);
    }
    errors
}

/// The schedules of one task. Declaring none removes those of an earlier version.
struct Schedules<'a> {
    queue: &'a str,
    declared: Vec<&'a Declaration>,
    was_accepted: bool,
}

impl<'a> Schedules<'a> {
    fn of(queue: &'a str, all: &'a [Declaration]) -> Schedules<'a> {
        let declared = all.iter().filter(|each| each.queue == queue).collect();
        Schedules { queue, declared, was_accepted: false }
    }

    fn command(&self) -> Vec<Vec<u8>> {
        let mut command = words(&[b"CRON", b"DECLARE", self.queue.as_bytes()]);
        command.extend(self.declared.iter().flat_map(|each| each.words.iter().cloned()));
        command
    }

    /// The server does not say which schedule it has refused.
    fn with_names(&self, mut error: Error) -> Error {
        if let Error::Refused { text, .. } = &mut error {
            let names = Vec::from_iter(self.declared.iter().map(|each| each.name.as_str()));
            *text = format!("{text} (in the schedule {})", names.join(" or "));
        }
        error
    }
}
