//! What the server records for operators: counters, the slow log, latency samples, INFO and the log.

mod info;
mod log_queue;
mod logging;
mod loop_cpu;
pub(super) mod notify;

use std::time::{Duration, Instant};

use crate::admin::{CommandStats, Conditions, Histogram, KeptArgs, Latency, LatencyEvent, Slowlog, Traffic};
use crate::command::{COMMANDS, CommandSpec, Flags};
use crate::config::Configuration;
use crate::resp::Value;
use crate::types::{Args, Millis, UnixMillis};
use loop_cpu::LoopCpu;
use notify::KeepAlive;

pub(in crate::net) use info::OwnerStats;
pub(in crate::net) use logging::LogFile;

/// The owner of the statistics and of the log.
pub(crate) struct Telemetry {
    stats: CommandStats,
    traffic: Traffic,
    slowlog: Slowlog,
    latency: Latency,
    /// The durations of event-loop iterations, in microseconds.
    turns: Histogram,
    loop_cpu: LoopCpu,
    log: LogFile,
    keep_alive: Option<KeepAlive>,
    conditions: Conditions,
    run_id: String,
    started: UnixMillis,
    used_memory_peak: u64,
    next_memory_report: UnixMillis,
    /// Whether every command must be timed, because the thresholds are so low that even a fast command may exceed them.
    time_all: bool,
    /// How many fast commands have run since the last one that was timed.
    sample: u32,
}

/// Whether a command is timed.
pub(crate) enum Timing {
    /// Not timed: it is a fast command, and those are only sampled.
    Untimed,
    /// Timed as a sample that represents [`SAMPLE_PERIOD`] runs in the statistics.
    Sample(Instant),
    /// Timed individually, because it may be slow.
    Each(Instant),
}

/// One in this many fast commands is timed, and represents the others. Reading the clock twice takes 47 ns, a seventh
/// of one operation of the job cycle at a pipeline depth of 64, and a fast command cannot reach the usual thresholds.
const SAMPLE_PERIOD: u32 = 16;
/// With a slow log threshold below this many microseconds, every command is timed.
const SHORT_COMMAND_US: u64 = 1000;
/// How often memory in use is sampled.
const MEMORY_REPORT: Millis = Millis(100);
/// A command with more arguments than this is always timed, even if it is flagged as fast.
const SHORT_COMMAND_ARGS: usize = 16;

impl Telemetry {
    pub(in crate::net) fn new(
        config: &Configuration,
        now: UnixMillis,
        log: LogFile,
        run_id: String,
    ) -> Telemetry {
        let mut telemetry = Telemetry {
            stats: CommandStats::new(COMMANDS.len()),
            traffic: Traffic::new(now),
            slowlog: Slowlog::new(slowlog_threshold(config), config.slowlog_max_len as usize),
            latency: Latency::new(config.latency_monitor_threshold.0),
            turns: Histogram::new(),
            loop_cpu: LoopCpu::default(),
            log,
            keep_alive: KeepAlive::from_environment(),
            conditions: Conditions::default(),
            run_id,
            started: now,
            used_memory_peak: 0,
            next_memory_report: now,
            time_all: false,
            sample: 0,
        };
        telemetry.configure(config);
        telemetry
    }

    /// Applies the settings of the slow log and the latency monitor.
    pub(in crate::net) fn configure(&mut self, config: &Configuration) {
        self.slowlog.set_threshold(slowlog_threshold(config));
        self.slowlog.set_max_len(config.slowlog_max_len as usize);
        self.latency.set_threshold(config.latency_monitor_threshold.0);
        self.time_all = self.slowlog.is_slow(SHORT_COMMAND_US) || config.latency_monitor_threshold.0 > 0;
    }

    /// Counts a starting command with `args` arguments, and decides whether to time it.
    #[inline]
    pub(in crate::net) fn begin(&mut self, spec: &CommandSpec, args: usize) -> Timing {
        self.traffic.count_command();
        self.stats.count(usize::from(spec.index));
        let short = spec.flags.has(Flags::FAST) && args <= SHORT_COMMAND_ARGS && !self.time_all;
        if !short {
            return Timing::Each(Instant::now());
        }
        self.sample += 1;
        if self.sample < SAMPLE_PERIOD {
            return Timing::Untimed;
        }
        self.sample = 0;
        Timing::Sample(Instant::now())
    }

    /// Copies a command's arguments for the slow log. Call this before the command runs, because it may consume them.
    pub(in crate::net) fn keep_args(&self, spec: &CommandSpec, args: &Args<'_>) -> KeptArgs {
        KeptArgs::of(spec.name, args.iter())
    }

    /// Records the duration of a sampled command, in the statistics only.
    pub(in crate::net) fn sampled(&mut self, spec: &CommandSpec, took: Duration) {
        self.stats.add_time(usize::from(spec.index), took.as_nanos() as u64 * u64::from(SAMPLE_PERIOD));
    }

    /// Records the duration of a timed command in the statistics, the slow log and the latency monitor.
    pub(in crate::net) fn ended(
        &mut self,
        spec: &CommandSpec,
        took: Duration,
        args: KeptArgs,
        now: UnixMillis,
    ) {
        let nanos = took.as_nanos() as u64;
        self.stats.add_time(usize::from(spec.index), nanos);
        let micros = nanos / 1000;
        if self.slowlog.is_slow(micros) {
            self.slowlog.record(now, micros, args);
        }
        let event =
            if spec.flags.has(Flags::FAST) { LatencyEvent::FastCommand } else { LatencyEvent::Command };
        self.latency.record(event, now.secs(), micros / 1000);
    }

    /// Records how long the engine's timers took.
    pub(in crate::net) fn timers_ran(&mut self, now: UnixMillis, took: Duration) {
        self.latency.record(LatencyEvent::JobsProcessing, now.secs(), took.as_millis() as u64);
    }

    /// Records the duration of an event-loop iteration.
    pub(in crate::net) fn record_iteration(&mut self, took: Duration) {
        self.turns.record(took.as_micros() as u64);
        self.loop_cpu.iteration_ended();
    }

    /// Returns the time until the service manager's watchdog is due a message, or `None` without a watchdog.
    pub(in crate::net) fn time_to_keep_alive(&self) -> Option<Duration> {
        self.keep_alive.as_ref().map(KeepAlive::time_left)
    }

    pub(in crate::net) fn send_keep_alive_if_due(&mut self) {
        self.keep_alive.iter_mut().for_each(KeepAlive::send_if_due);
    }

    /// Updates the peak of memory use with a new sample.
    pub(in crate::net) fn saw_memory(&mut self, bytes: u64) {
        self.used_memory_peak = self.used_memory_peak.max(bytes);
    }

    /// Resets the statistics, for CONFIG RESETSTAT.
    pub(in crate::net) fn reset_stats(&mut self) {
        self.stats.reset();
        self.traffic.reset();
        self.turns.reset();
    }

    /// The counters of connections, commands and bytes.
    #[inline]
    pub(in crate::net) fn traffic(&mut self) -> &mut Traffic {
        &mut self.traffic
    }

    pub(in crate::net) fn started(&self) -> UnixMillis {
        self.started
    }

    pub(in crate::net) fn log(&self) -> &LogFile {
        &self.log
    }

    /// Returns this node's health conditions, as of the last update.
    pub(in crate::net) fn conditions(&self) -> &Conditions {
        &self.conditions
    }

    pub(in crate::net) fn conditions_mut(&mut self) -> &mut Conditions {
        &mut self.conditions
    }

    /// Returns true at most once per [`MEMORY_REPORT`].
    pub(in crate::net) fn is_memory_report_due(&mut self, now: UnixMillis) -> bool {
        let is_due = now >= self.next_memory_report;
        if is_due {
            self.next_memory_report = now + MEMORY_REPORT;
        }
        is_due
    }

    pub(in crate::net) fn slowlog_command(&mut self, args: &Args<'_>) -> Value {
        self.slowlog.answer(args)
    }

    pub(in crate::net) fn latency_command(&mut self, args: &Args<'_>, now: UnixMillis) -> Value {
        self.latency.answer(args, now)
    }

    /// Builds the reply to DEBUG LOOP-HISTOGRAM.
    pub(in crate::net) fn loop_histogram(&self) -> Value {
        self.turns.render()
    }

    /// Builds the reply to DEBUG LOOP-CPU, and resets the measurement.
    pub(in crate::net) fn take_loop_cpu(&mut self) -> Value {
        Value::Int(self.loop_cpu.take_longest().as_micros() as i64)
    }
}

/// The threshold of the slow log in microseconds, negative for none.
fn slowlog_threshold(config: &Configuration) -> i64 {
    config.slowlog_log_slower_than.0.map_or(-1, |micros| i64::try_from(micros).unwrap_or(i64::MAX))
}
