//! The command line of `disque-benchmark`. The doc comments of the clap types are its help text.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Parser, Subcommand};

use super::bodies::Lengths;
use super::latency::STAMP_LEN;
use super::peer::Peer;
use crate::client::url::{ServerUrl, UrlParser};

const AFTER_HELP: &str = "\
An operation is one ping, add, fetch or acknowledgement. CPU time has a resolution of 10 ms, so use long runs. \
Latency covers a whole pipeline; with 'latency' it runs from a job's scheduled start to its delivery. Measure memory \
on a freshly started server.

Exit code: 0 success, 1 the measurement failed, 2 wrong usage.";

/// What the program is to do.
#[derive(Clone, Debug, PartialEq, Eq, Subcommand)]
pub(super) enum Action {
    #[command(flatten)]
    Measure(Workload),
    /// Compare two --json result files
    Compare {
        /// The baseline results
        before: PathBuf,
        /// The new results
        after: PathBuf,
    },
    /// Summarize --json result files, relative to the first server
    Summary {
        /// Result files, which are merged
        #[arg(required = true)]
        files: Vec<PathBuf>,
        /// Write a chart per title into this directory
        #[arg(long, value_name = "DIR")]
        svg: Option<PathBuf>,
        /// With --svg: write one chart per statistic instead, with this name prefix
        #[arg(long, value_name = "NAME", requires = "svg")]
        across: Option<String>,
    },
}

/// What is done to the server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Subcommand)]
pub(super) enum Workload {
    /// PING only
    Ping,
    /// Add jobs
    Add,
    /// Fetch jobs from a prefilled queue
    Get,
    /// Acknowledge prefetched jobs
    Ack,
    /// Steady state: add, fetch and acknowledge
    Cycle,
    /// Fill the queue with N jobs, then drain it, measured in slices
    Backlog {
        /// How many jobs
        #[arg(value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
        jobs: u64,
    },
    /// The cycle spread over N queues
    Queues {
        /// How many queues
        #[arg(value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
        queues: u32,
    },
    /// Add, then fetch, then acknowledge, with the CPU time of each stage
    Stages,
    /// Open load of R jobs per second to blocked workers
    Latency {
        /// Jobs per second, or 'max' for saturation: each producer keeps up to a pipeline of jobs undelivered
        #[arg(value_name = "R", value_parser = parse_rate)]
        rate: Rate,
    },
    /// Cost of N clients blocked on Q empty queues
    Blocked {
        /// How many clients
        #[arg(value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
        clients: u32,
        /// On how many queues
        #[arg(value_name = "Q", value_parser = clap::value_parser!(u32).range(1..))]
        queues: u32,
    },
}

impl Workload {
    /// Returns the workload's name on the command line and in reports.
    pub(super) fn name(self) -> &'static str {
        match self {
            Workload::Ping => "ping",
            Workload::Add => "add",
            Workload::Get => "get",
            Workload::Ack => "ack",
            Workload::Cycle => "cycle",
            Workload::Backlog { .. } => "backlog",
            Workload::Queues { .. } => "queues",
            Workload::Stages => "stages",
            Workload::Latency { .. } => "latency",
            Workload::Blocked { .. } => "blocked",
        }
    }
}

/// How fast `latency` adds jobs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Rate {
    PerSecond(u32),
    Saturation,
}

fn parse_rate(text: &str) -> Result<Rate, String> {
    match text.parse() {
        Ok(rate @ 1..=10_000_000) => Ok(Rate::PerSecond(rate)),
        _ if text == "max" => Ok(Rate::Saturation),
        _ => Err("expected a number in 1..=10000000, or 'max'".to_string()),
    }
}

/// Measures the throughput and latency of disque and comparable servers.
#[derive(Debug, Parser)]
#[command(name = "disque-benchmark", version, after_help = AFTER_HELP, arg_required_else_help = true)]
pub(super) struct Options {
    #[command(subcommand)]
    pub(super) action: Option<Action>,

    /// Run a baseline server that replies +OK to everything
    #[arg(long, value_name = "PORT", exclusive = true)]
    pub(super) null: Option<u16>,

    /// Run a baseline server that only keeps bodies in a ring
    #[arg(long, value_name = "PORT", exclusive = true)]
    pub(super) fifo: Option<u16>,

    /// Server to measure
    #[arg(long, global = true, value_name = "HOST", default_value = "127.0.0.1")]
    pub(super) host: String,

    /// Server port
    #[arg(long, global = true, value_name = "PORT", default_value_t = 7711, value_parser = clap::value_parser!(u16).range(1..))]
    pub(super) port: u16,

    /// Server URL: disque://[user:password@]host[:port]; disques:// for TLS
    #[arg(long, short, global = true, value_name = "URL", value_parser = UrlParser, conflicts_with_all = ["host", "port"])]
    pub(super) url: Option<ServerUrl>,

    /// Use TLS with these CA certificates [default: the system's]
    #[arg(long, global = true, value_name = "FILE")]
    pub(super) cacert: Option<PathBuf>,

    /// Use TLS with this client certificate
    #[arg(long, global = true, value_name = "FILE", requires = "key")]
    pub(super) cert: Option<PathBuf>,

    /// Private key of the client certificate
    #[arg(long, global = true, value_name = "FILE", requires = "cert", allow_hyphen_values = true)]
    pub(super) key: Option<PathBuf>,

    /// Other nodes of the cluster; load, CPU time and memory cover all of them
    #[arg(long, global = true, value_name = "HOST:PORT", value_delimiter = ',')]
    pub(super) nodes: Vec<String>,

    /// Add on the first node and fetch on the others; needs --nodes
    #[arg(long, global = true)]
    pub(super) apart: bool,

    /// Processes to measure [default: local listeners on the ports]
    #[arg(long, global = true, value_name = "PID", value_delimiter = ',')]
    pub(super) pid: Vec<u32>,

    /// Replicas per job [default: the server's]
    #[arg(long, global = true, value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
    pub(super) replicate: Option<u16>,

    /// Further arguments of ADDJOB. A word that ends in # gets the job's number, and one that ends in #N that number modulo N
    #[arg(long, global = true, value_name = "WORDS", value_parser = job_options)]
    pub(super) job_options: Option<String>,

    /// Keep the stream of NATS in files
    #[arg(long, global = true)]
    pub(super) file_store: bool,

    /// Type of server
    #[arg(long, global = true, value_name = "PEER", value_enum, default_value = "disque")]
    pub(super) peer: Peer,

    /// Number of connections
    #[arg(long, global = true, value_name = "N", default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..=65_535))]
    pub(super) connections: u32,

    /// Pipeline depth
    #[arg(long, global = true, value_name = "W", default_value_t = 16, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    pub(super) window: u32,

    /// Jobs per fetch, where supported
    #[arg(long, global = true, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub(super) get_batch: u32,

    /// Jobs per acknowledgement, where supported
    #[arg(long, global = true, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub(super) ack_batch: u32,

    /// Body size: BYTES, FROM-TO or BYTES:WEIGHT,BYTES:WEIGHT,...
    #[arg(long, global = true, value_name = "BYTES", default_value = "100")]
    pub(super) body: Lengths,

    /// Backlog during cycle and queues
    #[arg(long, global = true, value_name = "N", default_value_t = 0)]
    pub(super) waiting: u64,

    /// Duration, except for backlog [default: 3]
    #[arg(long, global = true, value_name = "SECONDS", value_parser = seconds, conflicts_with = "count")]
    seconds: Option<Duration>,

    /// Number of jobs or pings, instead of a duration
    #[arg(long, global = true, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub(super) count: Option<u64>,

    /// Queue name, or prefix for several queues
    #[arg(long, global = true, value_name = "NAME", default_value = "disque-benchmark")]
    pub(super) queue: String,

    /// Number of queues
    #[arg(long, global = true, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    spread: u32,

    /// Number of runs
    #[arg(long, global = true, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    pub(super) repeat: u32,

    /// Name in summaries [default: derived from the workload and options]
    #[arg(long, global = true, value_name = "TEXT")]
    pub(super) title: Option<String>,

    /// Show progress even if standard error is not a terminal
    #[arg(long, global = true)]
    pub(super) progress: bool,

    /// One line of JSON per run
    #[arg(long, global = true)]
    pub(super) json: bool,

    /// A CSV header, then one line per run
    #[arg(long, global = true, conflicts_with = "json")]
    pub(super) csv: bool,
}

impl Options {
    /// How long to measure workloads without a count.
    pub(super) fn duration(&self) -> Duration {
        self.seconds.unwrap_or(Duration::from_secs(3))
    }

    /// How many queues the jobs go to.
    pub(super) fn queues(&self) -> u32 {
        match self.action {
            Some(Action::Measure(Workload::Queues { queues } | Workload::Blocked { queues, .. })) => queues,
            _ => self.spread,
        }
    }

    /// Returns an error message if the options conflict with each other, with the workload or with the kind of
    /// server.
    pub(super) fn conflict(&self, workload: Workload) -> Option<String> {
        let peer = self.peer.name();
        let batched = self.get_batch > 1 || self.ack_batch > 1;
        let needs_jobs = matches!(workload, Workload::Latency { .. } | Workload::Blocked { .. });
        let supports_apart =
            matches!(workload, Workload::Cycle | Workload::Queues { .. } | Workload::Latency { .. });
        if self.apart && self.nodes.is_empty() {
            Some("--apart needs further nodes: --nodes HOST:PORT,...".to_string())
        } else if self.apart && !supports_apart {
            Some("--apart is for cycle, queues and latency".to_string())
        } else if self.job_options.is_some() && self.peer != Peer::Disque {
            Some("--job-options is for --peer disque".to_string())
        } else if self.file_store && self.peer != Peer::Nats {
            Some("--file-store is for --peer nats".to_string())
        } else if batched && !self.peer.takes_batches() {
            Some(format!("{peer} has no requests for several jobs that could be told how many"))
        } else if batched && self.queues() > 1 {
            Some("batches are for a single queue".to_string())
        } else if self.queues() > 1 && !self.peer.takes_queues() {
            Some(format!("{peer} is measured with a single queue"))
        } else if needs_jobs && self.peer == Peer::Null {
            Some("the null server has no jobs to wait for".to_string())
        } else if needs_jobs && self.peer == Peer::Fifo {
            Some("the bare FIFO lets no worker wait".to_string())
        } else if matches!(workload, Workload::Latency { rate: Rate::Saturation }) && self.count.is_some() {
            Some("latency max runs for --seconds, not for a --count".to_string())
        } else if needs_jobs && batched {
            Some("consumers that wait take jobs one by one".to_string())
        } else if matches!(workload, Workload::Latency { .. })
            && self.queues() > self.connections.div_euclid(2)
        {
            Some("latency needs two connections for each queue".to_string())
        } else if matches!(workload, Workload::Latency { .. })
            && (!matches!(self.body, Lengths::Fixed(_)) || (self.body.shortest() as usize) < STAMP_LEN)
        {
            Some(format!("latency needs bodies of one length, at least {STAMP_LEN} bytes"))
        } else if self.waiting > 0 && !matches!(workload, Workload::Cycle | Workload::Queues { .. }) {
            Some("--waiting is for cycle and queues".to_string())
        } else if self.replicate.is_some() && !matches!(self.peer, Peer::Disque | Peer::Nats | Peer::Null) {
            Some(format!("{peer} does not support replicas"))
        } else {
            None
        }
    }
}

fn job_options(text: &str) -> Result<String, String> {
    super::job_options::JobOptions::parse(text).map(|_| text.to_string())
}

fn seconds(text: &str) -> Result<Duration, String> {
    let number = text.parse::<f64>().map_err(|_| "not a number of seconds".to_string())?;
    match Duration::try_from_secs_f64(number) {
        Ok(duration) if duration > Duration::ZERO => Ok(duration),
        _ => Err("not a number of seconds above 0".to_string()),
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;

    fn parsed(line: &str) -> Options {
        Options::try_parse_from(line.split(' ')).expect(line)
    }

    #[test]
    fn the_clap_definition_is_valid() {
        Options::command().debug_assert();
    }

    #[test]
    fn options_stand_before_or_after_the_workload() {
        for line in ["b --port 1 --peer redis-lists cycle", "b cycle --peer redis-lists --port 1"] {
            let options = parsed(line);
            assert_eq!((options.port, options.peer), (1, Peer::RedisLists));
            assert_eq!(options.action, Some(Action::Measure(Workload::Cycle)));
        }
    }

    #[test]
    fn queues_come_from_the_workload_or_from_spread() {
        assert_eq!(parsed("b cycle").queues(), 1);
        assert_eq!(parsed("b backlog 10 --spread 7").queues(), 7);
        assert_eq!(parsed("b queues 5").queues(), 5);
        assert_eq!(parsed("b blocked 9 3").queues(), 3);
    }

    #[test]
    fn contradictions_are_refused() {
        for line in [
            "b",
            "b cycle --seconds 1 --count 1",
            "b cycle --json --csv",
            "b --null 1 --port 2",
            "b queues 0",
            "b cycle --window 0",
            "b cycle --seconds 0",
        ] {
            assert!(Options::try_parse_from(line.split(' ')).is_err(), "{line}");
        }
    }

    #[test]
    fn unsupported_combinations_are_reported() {
        let conflict_of = |line: &str| {
            let options = parsed(line);
            let Some(Action::Measure(workload)) = options.action else { panic!("{line}") };
            options.conflict(workload)
        };
        for line in [
            "b cycle --peer nats --get-batch 2",
            "b cycle --peer redis-lists --ack-batch 2",
            "b cycle --spread 2 --ack-batch 2",
            "b queues 2 --peer beanstalkd",
            "b latency 100 --peer null",
            "b latency 100 --body 15",
            "b latency 100 --body 16-20",
            "b latency 100 --spread 26",
            "b add --waiting 1",
            "b cycle --apart",
            "b cycle --file-store",
            "b cycle --job-options ASYNC --peer nats",
            "b add --apart --nodes a:1",
            "b add --replicate 2 --peer redis-lists",
        ] {
            assert!(conflict_of(line).is_some(), "{line}");
        }
        for line in [
            "b latency 100 --body 16 --spread 25",
            "b cycle --get-batch 9 --waiting 7",
            "b cycle --peer nats",
            "b cycle --apart --nodes a:1",
        ] {
            assert_eq!(conflict_of(line), None, "{line}");
        }
    }
}
