//! The long-running modes: `--stat`, `--top`, `--watch`, `--latency`, `--monitor` and `--pipe`. They run until they are
//! stopped or standard input ends.
//!
//! * `view` polls all nodes of a cluster, and `queues` sums their queue statistics.
//! * `stat`, `watch` and `top` display those statistics. `latency`, `pipe` and `monitor` use one connection.
//! * `pace`, in the parent module, times the polls and handles Ctrl-C.

mod latency;
mod monitor;
mod pipe;
mod queues;
mod stat;
mod top;
mod view;
mod watch;

use std::io;
use std::time::Duration;

use super::Exit;
use super::cluster::{Cluster, Fault};
use super::pace::Pace;

/// The default polling interval.
const PERIOD: Duration = Duration::from_secs(1);

/// A long-running mode.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Mode {
    Stat,
    Top,
    Latency,
    Watch(Vec<u8>),
    Monitor,
    Pipe {
        /// How long to wait for the last replies; `None` waits forever.
        timeout: Option<Duration>,
    },
}

/// The number, interval and format of a mode's reports.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct ReportOptions {
    /// `None` repeats forever.
    pub(super) times: Option<u64>,
    pub(super) interval: Option<Duration>,
    pub(super) json: bool,
}

/// Runs a mode to its end.
pub(super) fn run(cluster: Cluster, mode: &Mode, reports: ReportOptions) -> io::Result<Exit> {
    // Only the modes that check the timer catch signals, so that one Ctrl-C ends the others.
    let pace = || Pace::start(reports.interval.unwrap_or(PERIOD), reports.times);
    let outcome = match mode {
        Mode::Stat => stat::run(cluster, &mut pace()?, reports.json),
        Mode::Top => top::run(cluster, &pace()?),
        Mode::Watch(queue) => watch::run(cluster, queue, &mut pace()?, reports.json),
        Mode::Latency => latency::run(cluster.target, &mut pace()?, reports.json),
        Mode::Monitor => monitor::run(cluster.target, &pace()?),
        Mode::Pipe { timeout } => pipe::run(cluster.target, *timeout),
    };
    match outcome {
        Ok(exit) => Ok(exit),
        Err(Fault::Output(error)) => Err(error),
        Err(fault) => Ok(fault.report()),
    }
}
