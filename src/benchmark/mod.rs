//! The `disque-benchmark` program: generates load for this server and for comparable ones, and measures their cost.
//!
//! Most workloads are closed-loop: every connection sends a pipeline of requests, waits for all replies, and sends
//! the next. That measures throughput and CPU cost per request. Its latencies are those of a saturated server, and
//! include the wait for the whole pipeline. The `latency` workload is open-loop, and shows the latencies that users
//! would see.
//!
//! A *peer* is the kind of server that is measured; `peer.rs` has a table of their commands. A *step* is one kind of
//! request, such as add or get. In a *round*, a client (`Link`) takes one pipeline of jobs through all steps. A *tick*
//! is the kernel's unit of CPU time, 10 ms.
//!
//! * `options`, `bodies`, `job_options`: the command line.
//! * `peer`, `adapter`, `scan`: the kinds of server, encoding requests for each, and scanning their replies.
//! * `connection`, `link`, `load`: a socket, one closed-loop client, and the event loop that drives all clients.
//! * `workload`, `backlog`, `stages`, `blocked`, `latency`: the steps of each workload, and which of them are
//!   measured.
//! * `target`, `endpoint`, `admin`, `control`: the servers under test, and the commands before and after the load.
//! * `process`: CPU time and memory of the server process.
//! * `statistics`, `report`, `progress`: the results of a run.
//! * `results`, `summary`, `compare`, `chart`: result files, with their medians, differences and charts.
//! * `baseline`, `fifo`: a null server and a bare FIFO, which give lower bounds for the cost.
//!
//! The program has one thread. Invariants: a closed-loop load has at most connections × pipeline depth requests in
//! flight; an error reply ends the program with its text; a successful run leaves none of its jobs on the server.

mod adapter;
mod admin;
mod backlog;
mod baseline;
mod blocked;
mod bodies;
mod chart;
mod compare;
mod connection;
mod control;
mod endpoint;
mod fault;
mod fifo;
mod job_options;
mod latency;
mod link;
mod load;
mod options;
mod peer;
mod process;
mod progress;
mod report;
mod results;
mod scan;
mod stages;
mod statistics;
mod summary;
mod target;
mod workload;

use std::process::ExitCode;

use clap::error::ErrorKind;
use clap::{CommandFactory as _, Parser as _};

use fault::Fault;
use options::{Action, Options, Workload};
use report::Reporter;
use target::Target;

/// The exit code of a failed measurement. Wrong usage exits with clap's code, 2.
const FAILED: u8 = 1;

/// Runs the program with the arguments and streams of this process.
pub fn run() -> ExitCode {
    let options = Options::parse();
    let wrong = |kind, text: &str| Options::command().error(kind, text).exit();
    // `--null` and `--fifo` run a baseline server on their port, instead of a workload.
    let outcome = match (options.null.or(options.fifo), &options.action) {
        (Some(port), None) if options.fifo.is_some() => {
            baseline::serve(port, fifo::Fifo::default()).map_err(Fault::Io)
        }
        (Some(port), None) => baseline::serve(port, baseline::Null).map_err(Fault::Io),
        (None, Some(Action::Compare { before, after })) => compare::run(before, after),
        (None, Some(Action::Summary { files, svg, across })) => {
            summary::run(files, svg.as_deref(), across.as_deref())
        }
        (None, Some(Action::Measure(workload))) => match options.conflict(*workload) {
            None => measure(&options, *workload),
            Some(text) => wrong(ErrorKind::ArgumentConflict, &text),
        },
        _ => wrong(ErrorKind::MissingSubcommand, "either a workload or --null"),
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(fault) => {
            eprintln!("disque-benchmark: {fault}");
            ExitCode::from(FAILED)
        }
    }
}

fn measure(options: &Options, workload: Workload) -> Result<(), Fault> {
    let mut reporter = Reporter::new(options);
    for _ in 0..options.repeat {
        let mut target = Target::open(options, workload)?;
        let result = match workload {
            Workload::Backlog { jobs } => backlog::run(&mut target, jobs),
            Workload::Blocked { clients, .. } => blocked::run(&mut target, clients),
            Workload::Stages => stages::run(&mut target),
            Workload::Latency { rate } => latency::run(&mut target, rate),
            _ => workload::run(&mut target),
        };
        reporter.run(workload, &result?)?;
    }
    Ok(reporter.finish()?)
}
