//! `maxmemory` bounds the resident size of the server, whichever feature fills it.
#![cfg(all(target_os = "linux", target_env = "gnu"))]

use disque::resp::Value;
use nix::sys::resource::{RLIM_INFINITY, Resource, getrlimit};

use crate::limits::memory_relief::{ids_of, is_oom, parts_add_up, pipeline};
use crate::support::{Connection, Server, skip_without};
use crate::tools::{idle_second, info_number, launch_after, rss_kib, text, wait_until};

const LIMIT: u64 = 8 << 20;

/// A server whose memory is checked after every pipeline.
struct Node {
    server: Server,
    client: Connection,
    empty: u64,
}

impl Node {
    fn start() -> Node {
        let server = Server::start(&["--maxmemory", &LIMIT.to_string()]);
        let mut node = Node { client: server.connect(), server, empty: 0 };
        node.client.run("INFO");
        node.empty = node.resident();
        node
    }

    /// Without the pages of the program, which depend on the build.
    fn resident(&self) -> u64 {
        let status =
            std::fs::read_to_string(format!("/proc/{}/status", self.server.child.id())).expect("it runs");
        let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:")).expect("Linux tells it");
        1024 * line.trim().trim_end_matches(" kB").parse::<u64>().expect("KiB")
    }

    fn run(&mut self, commands: impl IntoIterator<Item = String>) -> Vec<Value> {
        let replies = pipeline(&mut self.client, commands);
        let share = self.resident().saturating_sub(self.empty) as f64 / LIMIT as f64;
        assert!(share <= 1.3, "{share:.2} times maxmemory:\n{}", text(&self.client.run("INFO memory")));
        replies
    }

    /// Runs numbered commands until one is refused. Returns the IDs of the jobs.
    fn fill(&mut self, depth: usize, command: impl Fn(usize) -> String) -> Vec<String> {
        let mut ids = Vec::new();
        for first in (0..).step_by(depth) {
            let replies = self.run((first..first + depth).map(&command));
            ids.extend(replies.iter().flat_map(ids_of));
            if let Some(error) = replies.iter().find(|reply| matches!(reply, Value::Error(_))) {
                assert!(is_oom(error), "{error:?}");
                break;
            }
        }
        ids
    }

    fn acknowledge(&mut self, ids: &[String]) {
        for ids in ids.chunks(100) {
            assert_eq!(self.run([format!("ACKJOB {}", ids.join(" "))]), [Value::Int(ids.len() as i64)]);
        }
    }

    fn bind(&mut self, queues: usize) {
        self.run((0..queues).map(|n| format!("QBIND topic sub{n}")));
    }

    /// The account must not err on the other side either.
    fn is_well_used(&mut self) {
        let share = (self.resident() - self.empty) as f64 / LIMIT as f64;
        println!("{share:.2} times maxmemory");
        assert!(share >= 0.55, "{share:.2} times maxmemory:\n{}", text(&self.client.run("INFO memory")));
        parts_add_up(&mut self.client);
        assert_eq!(self.client.run("DEBUG AUDIT"), Value::ok());
    }
}

fn batch(queue: &str, options: &str) -> String {
    format!("ADDJOBS {queue} 0 {options} BODIES{}", " x".repeat(100))
}

fn fills_with(command: impl Fn(usize) -> String) {
    let mut node = Node::start();
    node.fill(100, command);
    node.is_well_used();
}

#[test]
fn maxmemory_bounds_queues_with_priorities() {
    fills_with(|n| format!("ADDJOB q{n} x 0 PRIORITY 1"));
}

#[test]
fn maxmemory_bounds_queues_with_groups() {
    fills_with(|n| format!("ADDJOB q{n} x 0 GROUP g"));
}

#[test]
fn maxmemory_bounds_jobs_with_distinct_priorities() {
    fills_with(|n| format!("ADDJOB q x 0 PRIORITY {}", n as i64 % 60_000 - 30_000));
}

#[test]
fn maxmemory_bounds_jobs_with_distinct_groups_and_keys() {
    fills_with(|n| format!("ADDJOB q x 0 GROUP {n} DEDUP {n} ATTR trace {n}"));
}

#[test]
fn maxmemory_bounds_rate_limited_queues() {
    let mut node = Node::start();
    node.run(["QCONF SET q* rate 10/s".into()]);
    node.fill(100, |n| match n % 2 {
        0 => format!("ADDJOB q{} x 0", n / 2),
        _ => format!("GETJOB NOHANG FROM q{}", n / 2),
    });
    node.is_well_used();
}

#[test]
fn maxmemory_bounds_queues_with_different_policies() {
    let mut node = Node::start();
    node.run((0..400).map(|n| format!("QBIND t{}-* sub{n}", n % 20)));
    node.fill(20, |n| format!("ADDJOB t{}-{n} x 0 DELAY 1h", n % 20));
    assert_eq!(node.client.run("DEBUG AUDIT"), Value::ok());
}

#[test]
fn maxmemory_bounds_policies_and_jobs_together() {
    let mut node = Node::start();
    for first in (0..3000).step_by(100) {
        node.run((first..first + 100).map(|n| format!("QCONF SET q{n} ttl 1h")));
    }
    node.fill(100, |n| format!("ADDJOB q{} x 0", n % 3000));
    node.is_well_used();
}

#[test]
fn maxmemory_bounds_queues_that_workers_name() {
    let mut node = Node::start();
    node.fill(1, |n| {
        (0..2000).fold("GETJOB TIMEOUT 1 FROM".into(), |line, queue| format!("{line} {n}-{queue}"))
    });
}

#[test]
fn maxmemory_bounds_results() {
    let mut node = Node::start();
    let ids: Vec<String> = node.run((0..20).map(|_| batch("q", "KEEP 1h"))).iter().flat_map(ids_of).collect();
    let result = "r".repeat(10_000);
    for ids in ids.chunks(10) {
        let replies = node.run(ids.iter().map(|id| format!("ACKJOB {id} RESULT {result}")));
        assert!(replies.iter().all(|reply| *reply == Value::Int(1)), "acknowledgements always work");
    }
    node.is_well_used();
}

#[test]
fn maxmemory_bounds_failure_reasons() {
    let mut node = Node::start();
    let ids: Vec<String> = node.run((0..40).map(|_| batch("q", ""))).iter().flat_map(ids_of).collect();
    node.run((0..40).map(|_| "GETJOB COUNT 100 FROM q".into()));
    let error = "e".repeat(4000);
    for ids in ids.chunks(20) {
        node.run([format!("NACK {} REASON {error}", ids.join(" "))]);
    }
    node.is_well_used();
}

#[test]
fn maxmemory_bounds_small_retained_jobs() {
    let mut node = Node::start();
    node.run(["QCONF SET q keep 3d keep-body yes".into()]);
    let ids = node.fill(1, |_| batch("q", ""));
    node.acknowledge(&ids);
    node.is_well_used();
}

#[test]
fn maxmemory_bounds_jobs_requeued_out_of_order() {
    let mut node = Node::start();
    let ids = node.fill(1, |_| batch("q", ""));
    // The newest job stays, so all others come back late.
    for command in ["DEQUEUE", "ENQUEUE"] {
        for ids in ids[..ids.len() - 1].chunks(100) {
            node.run([format!("{command} {}", ids.join(" "))]);
        }
    }
    node.is_well_used();
}

#[test]
fn maxmemory_bounds_long_bodies_in_a_fragmented_heap() {
    let mut node = Node::start();
    for ids in node.fill(1, |_| batch("q", "")).chunks(1000) {
        node.acknowledge(&ids[1..]);
    }
    let body = "x".repeat(10_000);
    node.fill(10, |_| format!("ADDJOB q {body} 0"));
    node.is_well_used();
}

#[test]
fn maxmemory_bounds_prepared_topic_jobs() {
    let mut node = Node::start();
    node.bind(100);
    let ids = node.fill(10, |_| "ADDJOB topic x 0 PREPARED 1h".into());
    assert!(info_number(&mut node.client, "mem_reserved") > LIMIT / 2);
    for id in &ids {
        node.run([format!("CANCEL {id}")]);
    }
    assert_eq!(info_number(&mut node.client, "mem_reserved"), 0);
}

#[test]
fn maxmemory_bounds_delayed_topic_jobs() {
    let mut node = Node::start();
    node.bind(100);
    let body = "x".repeat(100);
    let ids = node.fill(100, |_| format!("ADDJOB topic {body} 0 DELAY 1"));
    wait_until("all have fanned out", || node.run(["QLEN sub99".into()]) == [Value::Int(ids.len() as i64)]);
    node.is_well_used();
}

#[test]
fn a_batch_that_would_overflow_the_node_is_refused() {
    let mut node = Node::start();
    node.bind(100);
    let bodies = " x".repeat(4000);
    let attribute = "a".repeat(4000);
    for command in
        [format!("ADDJOBS topic 0 BODIES{bodies}"), format!("ADDJOBS q 0 ATTR a {attribute} BODIES{bodies}")]
    {
        assert!(is_oom(&node.run([command])[0]));
    }
    assert_eq!(info_number(&mut node.client, "registered_jobs"), 0);
}

#[test]
fn a_shared_body_counts_once() {
    let mut node = Node::start();
    node.bind(100);
    let body = "x".repeat(10_000);
    assert!(node.fill(10, |_| format!("ADDJOB topic {body} 0")).len() > 300);
    node.is_well_used();
}

#[test]
fn maxmemory_bounds_retained_shared_bodies() {
    let mut node = Node::start();
    node.bind(10);
    node.run(["QCONF SET sub* keep 3d keep-body yes".into()]);
    let body = "x".repeat(10_000);
    let count = node.fill(10, |_| format!("ADDJOB topic {body} 0")).len();
    for queue in (0..10).cycle().take(10 * count) {
        let ids = ids_of(&node.client.run(&format!("GETJOB FROM sub{queue}")));
        node.acknowledge(&ids);
    }
    node.is_well_used();
}

#[test]
fn a_priority_takes_at_most_eight_bytes() {
    const JOBS: u64 = 20_000;
    let [plain, with_priorities] = [0, 1].map(|step| {
        let mut node = Node::start();
        node.run((0..JOBS / 100).map(|n| batch("q", &format!("PRIORITY {}", step * (n % 10 + 1)))));
        info_number(&mut node.client, "used_memory")
    });
    assert!(with_priorities - plain <= 8 * JOBS, "{plain} and {with_priorities} bytes");
}

/// Without a limit on the stack, Linux puts mappings below the heap, where other allocators have their blocks too.
#[test]
fn an_emptied_node_returns_its_memory_and_rests_if_blocks_are_mapped_below_the_heap() {
    if getrlimit(Resource::RLIMIT_STACK).expect("limits can be read").1 != RLIM_INFINITY {
        return skip_without("an unlimited stack");
    }
    // The limit on data ends a server that allocates without end.
    let server =
        launch_after("ulimit -s unlimited && ulimit -d 1000000 && export MALLOC_MMAP_THRESHOLD_=65536", "");
    let mut client = server.connect();
    // So few jobs are purged in one step, after which their memory is returned block by block.
    let add = format!("ADDJOB q {} 0", "x".repeat(60_000));
    (0..1000).for_each(|_| _ = client.run(&add));
    let full = rss_kib(&server);
    assert_eq!(client.run("QPURGE q"), Value::ok());
    wait_until("the jobs are gone", || info_number(&mut client, "registered_jobs") == 0);
    wait_until("the server rests", || idle_second(&server) <= 2);
    assert_eq!(client.run("PING"), Value::status("PONG"));
    wait_until("the process is small again", || rss_kib(&server) < full / 2);
}
