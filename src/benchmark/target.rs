//! The server or cluster under test: its addresses, processes and queues, and the parameters of the load.

use std::time::Duration;

use nix::sys::resource::{Resource, getrlimit, setrlimit};
use redis_protocol::resp2::types::OwnedFrame;

use super::adapter::Adapter;
use super::admin::AdminConnection;
use super::bodies::Bodies;
use super::control::Control;
use super::endpoint::Endpoint;
use super::fault::Fault;
use super::job_options::JobOptions;
use super::options::{Options, Workload};
use super::peer::Peer;
use super::process::Process;
use super::progress::Display;

/// How many consecutive rounds must find no job on any node before a cluster counts as drained.
const EMPTY_ROUNDS: usize = 5;

/// The server that is measured, ready to be loaded.
pub(super) struct Target {
    /// Never empty. Administrative requests go to the first address.
    pub(super) addresses: Vec<Endpoint>,
    /// The server processes. Empty unless all of them are known.
    pub(super) processes: Vec<Process>,
    pub(super) adapter: Adapter,
    pub(super) admin: AdminConnection,
    pub(super) workload: Workload,
    pub(super) connections: u32,
    /// Whether jobs are added at the first address and fetched at the others.
    pub(super) apart: bool,
    pub(super) pipeline_depth: u32,
    /// The number of jobs or pings to measure. If set, it replaces `duration`.
    pub(super) count: Option<u64>,
    pub(super) duration: Duration,
    /// The backlog (`--waiting`): how many jobs stay queued while the `cycle` and `queues` workloads add, fetch and
    /// acknowledge jobs.
    pub(super) waiting: u64,
    pub(super) display: Display,
}

impl Target {
    /// Finds the server and makes sure that the queues exist and are empty.
    pub(super) fn open(options: &Options, workload: Workload) -> Result<Target, Fault> {
        let addresses = Endpoint::all(options)?;
        raise_descriptor_limit();
        let processes = match options.pid.as_slice() {
            [] => addresses.iter().map(|server| Process::listening_on(server.address)).collect(),
            pids => Some(pids.iter().map(|pid| Process { pid: *pid }).collect()),
        };
        let bodies = Bodies::new(options.body.clone());
        let mut adapter = Adapter::new(options.peer, &options.queue, options.queues(), bodies);
        adapter.replicate = options.replicate;
        adapter.job_options = JobOptions::parse(options.job_options.as_deref().unwrap_or_default())
            .expect("the options were validated");
        adapter.file_store = options.file_store;
        (adapter.get_batch, adapter.ack_batch) = (options.get_batch, options.ack_batch);
        // Latency is measured from a timestamp in each body.
        adapter.stamped = matches!(workload, Workload::Latency { .. });
        let mut target = Target {
            admin: AdminConnection::open(&addresses[0], options.peer)?,
            addresses,
            processes: processes.unwrap_or_default(),
            adapter,
            workload,
            connections: options.connections,
            apart: options.apart,
            pipeline_depth: options.window,
            count: options.count,
            duration: options.duration(),
            waiting: options.waiting,
            display: Display::choose(options.progress),
        };
        target.admin.prepare(&target.adapter)?;
        Ok(target)
    }

    /// Returns the address that consumer `number` connects to.
    pub(super) fn consumer_address(&self, number: u32) -> &Endpoint {
        // With `--apart`, the first address is for producers only.
        let first = usize::from(self.apart);
        &self.addresses[first + number as usize % (self.addresses.len() - first)]
    }

    /// Removes what is left of the queues after a run.
    pub(super) fn remove_queues(&mut self) -> Result<(), Fault> {
        self.admin.remove(&self.adapter)?;
        if self.addresses.len() > 1 && self.adapter.peer == Peer::Disque {
            self.drain_nodes()?;
        }
        Ok(())
    }

    /// Drains the jobs that are left on any node. A cluster moves jobs to a node whose queue has run empty,
    /// where the load may not have fetched them. Fetching makes jobs move again, so this repeats until none
    /// are found.
    fn drain_nodes(&mut self) -> Result<(), Fault> {
        let mut controls: Vec<Control> = Vec::new();
        for address in &self.addresses {
            controls.push(Control::open(address)?);
        }
        let mut empty_rounds = 0;
        while empty_rounds < EMPTY_ROUNDS {
            let mut found = 0;
            for control in &mut controls {
                for queue in &self.adapter.queues {
                    found += drain(control, queue)?;
                }
            }
            empty_rounds = if found == 0 { empty_rounds + 1 } else { 0 };
        }
        Ok(())
    }

    /// Returns the resident memory of all server processes, in bytes.
    pub(super) fn resident(&self) -> Option<u64> {
        self.sum(Process::resident)
    }

    /// Returns the CPU time of all server processes, in ticks.
    pub(super) fn ticks(&self) -> Option<u64> {
        self.sum(Process::ticks)
    }

    /// Adds up a statistic of all server processes. Returns `None` if none is known, or one cannot be read.
    fn sum(&self, of: fn(Process) -> Option<u64>) -> Option<u64> {
        let numbers = self.processes.iter().map(|process| of(*process)).collect::<Option<Vec<u64>>>()?;
        (!numbers.is_empty()).then(|| numbers.iter().sum())
    }
}

/// Fetches and acknowledges all jobs of a queue, and returns their number.
fn drain(control: &mut Control, queue: &[u8]) -> Result<usize, Fault> {
    let mut found = 0;
    while let OwnedFrame::Array(jobs) =
        control.ask([b"GETJOB", b"NOHANG", b"COUNT", b"1000", b"FROM", queue])?
    {
        found += jobs.len();
        for job in jobs {
            let OwnedFrame::Array(fields) = job else { continue };
            if let Some(OwnedFrame::BulkString(id)) = fields.get(1) {
                control.ask([b"ACKJOB", id])?;
            }
        }
    }
    Ok(found)
}

/// Raises the limit on open files, since there may be thousands of connections. A failure shows later, when
/// connecting.
fn raise_descriptor_limit() {
    if let Ok((_, hard)) = getrlimit(Resource::RLIMIT_NOFILE) {
        let _ = setrlimit(Resource::RLIMIT_NOFILE, hard, hard);
    }
}
