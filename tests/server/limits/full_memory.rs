//! What jobs leave behind gives way to new jobs, and workers can always empty a full node.

use disque::resp::Value;

use crate::budget::tries;
use crate::clusters::join;
use crate::limits::memory_relief::{ids_of, is_oom, parts_add_up, pipeline};
use crate::storage::aof::{self, kill};
use crate::support::{Connection, Scratch, Server};
use crate::tools::{info_number, text, wait_until};

const MAXMEMORY: u64 = 2 << 20;

/// Nodes with a small `maxmemory`, and a client of the first one.
struct Nodes {
    servers: Vec<Server>,
    client: Connection,
}

impl Nodes {
    fn start(count: usize) -> Nodes {
        let servers: Vec<_> =
            (0..count).map(|_| Server::start(&["--maxmemory", &MAXMEMORY.to_string()])).collect();
        join(&servers);
        Nodes { client: servers[0].connect(), servers }
    }

    /// Adds jobs that must all be accepted.
    fn add(&mut self, count: usize, arguments: &str) -> Vec<String> {
        let replies = pipeline(&mut self.client, (0..count).map(|_| format!("ADDJOB {arguments}")));
        assert_eq!(replies.iter().find(|reply| matches!(reply, Value::Error(_))).map(text), None);
        replies.iter().flat_map(ids_of).collect()
    }

    /// Adds jobs until one is refused. Returns how many were accepted, and the error.
    fn fill(&mut self, queue: &str) -> (usize, String) {
        let batch = format!("ADDJOBS {queue} 1000 BODIES{}", format!(" {:0200}", 0).repeat(50));
        let mut count = 0;
        loop {
            match self.client.run(&batch) {
                error @ Value::Error(_) => return (count, text(&error)),
                ids => count += ids_of(&ids).len(),
            }
        }
    }

    /// Fetches `count` jobs, and answers each with a command in which `ID` stands for the job. None may be refused.
    fn work(&mut self, queue: &str, mut count: usize, command: &str) {
        while count > 0 {
            let ids = ids_of(&self.client.run(&format!("GETJOB COUNT {} FROM {queue}", count.min(50))));
            let replies = pipeline(&mut self.client, ids.iter().map(|id| command.replace("ID", id)));
            assert_eq!(replies.iter().find(|reply| matches!(reply, Value::Error(_))).map(text), None);
            count -= ids.len();
        }
    }

    fn audit(&self) {
        for mut client in self.servers.iter().map(Server::connect) {
            parts_add_up(&mut client);
            assert_eq!(client.run("DEBUG AUDIT"), Value::ok());
        }
    }
}

/// A field of SHOW.
fn shown(client: &mut Connection, id: &str, field: &str) -> Option<String> {
    let Value::Array(fields) = client.run(&format!("SHOW {id}")) else { return None };
    fields.chunks(2).find(|pair| text(&pair[0]) == field).map(|pair| text(&pair[1]))
}

#[test]
fn results_of_ten_times_the_memory_refuse_no_job() {
    for count in [1, 3] {
        let mut nodes = Nodes::start(count);
        let (ack, mut last) = (format!("ACKJOB ID RESULT {}", "r".repeat(50_000)), Vec::new());
        let first = nodes.add(1, "q x 2000 KEEP 1h").remove(0);
        nodes.work("q", 1, &ack);
        for _ in 0..10 * MAXMEMORY / 200_000 {
            last = nodes.add(4, "q x 2000 KEEP 1h");
            nodes.work("q", 4, &ack);
        }
        assert_eq!(shown(&mut nodes.client, &first, "result-dropped").as_deref(), Some("maxmemory"));
        assert!(shown(&mut nodes.client, &last[3], "result").is_some());
        nodes.audit();
    }
}

#[test]
fn results_that_must_not_be_evicted_are_named_by_the_refusal() {
    let mut nodes = Nodes::start(1);
    nodes.client.run("CONFIG SET maxmemory-policy noeviction");
    nodes.add(40, "q x 0 KEEP 1h");
    nodes.work("q", 40, &format!("ACKJOB ID RESULT {}", "r".repeat(50_000)));
    let refusal = text(&nodes.client.run("ADDJOB q x 0"));
    assert!(refusal.starts_with("OOM") && refusal.ends_with("mem_results"), "{refusal}");
}

#[test]
fn the_refusal_names_the_largest_queues_that_its_user_may_read() {
    for count in [1, 3] {
        let mut nodes = Nodes::start(count);
        nodes.client.run("CONFIG SET cluster-auth off");
        assert_eq!(nodes.client.run("ACL SETUSER tenant on >secret ~own* +@all"), Value::ok());
        nodes.add(5, "small x 2000");
        let (_, refusal) = nodes.fill("abandoned");
        assert!(refusal.ends_with(". The largest queues are: abandoned"), "{refusal}");
        assert_eq!(nodes.client.run("AUTH tenant secret"), Value::ok());
        let (_, refusal) = nodes.fill("own");
        assert!(!refusal.contains("abandoned"), "{refusal}");
    }
}

#[test]
fn the_refusal_names_many_small_partitions_by_their_prefix() {
    let mut nodes = Nodes::start(1);
    let adds = (0..50_000).map(|number| format!("ADDJOB sync/{} x 0", number % 64));
    let refusal = text(pipeline(&mut nodes.client, adds).last().expect("a reply"));
    assert!(refusal.ends_with(". The largest queues are: 'sync/*'"), "{refusal}");
}

#[test]
fn the_oldest_outcomes_are_evicted_but_keys_stay_reserved() {
    let mut nodes = Nodes::start(1);
    let keyed = nodes.add(1, "q x 0 KEEP 1h DEDUP key WINDOW 1h");
    let first = nodes.add(1, "q x 0 KEEP 1h").remove(0);
    nodes.work("q", 2, "ACKJOB ID RESULT null");
    let young = |nodes: &mut Nodes| {
        let id = nodes.add(1, "rpc x 0").remove(0);
        nodes.work("rpc", 1, "ACKJOB ID RESULT answer");
        id
    };
    let mut answered = young(&mut nodes);
    for _ in 0..30 {
        answered = young(&mut nodes);
        nodes.add(1000, "q x 0 KEEP 1h");
        nodes.work("q", 1000, "ACKJOB ID RESULT null");
    }
    assert_eq!(shown(&mut nodes.client, &first, "ended"), None);
    assert!(
        shown(&mut nodes.client, &answered, "result").is_some(),
        "it expires first, but is not the oldest"
    );
    assert_eq!(nodes.add(1, "q x 0 DEDUP key"), keyed);
    assert!(info_number(&mut nodes.client, "evicted_outcomes") > 10_000);
    nodes.audit();
}

const EXCEPTION: &str = "ConnectionError: the payment service is down";

/// Fails each job in `q` until it is a dead letter, with a traceback of 2.8 kB.
fn fail_all(client: &mut Connection, jobs: usize, attempts: usize) {
    let frames = "  File \"tasks.py\", line 1, in charge\n    call()\n".repeat(56);
    let traceback = format!("Traceback (most recent call last):\n{frames}{EXCEPTION}");
    let mut left = jobs * attempts;
    while left > 0 {
        let ids = ids_of(&client.run("GETJOB COUNT 20 FROM q"));
        ids.iter().for_each(|id| client.send(&["NACK", id, "DELAY", "0", "REASON", &traceback]));
        ids.iter().for_each(|_| assert_eq!(client.reply(), Value::Int(1)));
        left -= ids.len();
    }
}

fn assert_exceptions_are_readable(client: &mut Connection, jobs: usize) {
    let letters = ids_of(&client.run(&format!("QPEEK q.dead {jobs}")));
    let errors: Vec<_> = letters.iter().filter_map(|id| shown(client, id, "last-error")).collect();
    assert_eq!(errors.iter().filter(|error| error.contains(EXCEPTION)).count(), jobs);
    assert!(errors[jobs - 1].starts_with("Traceback"), "the latest traces are whole");
}

#[test]
fn a_backlog_of_a_fifth_of_the_memory_can_fail_and_be_redriven() {
    for count in [1, 3] {
        let (mut nodes, mut jobs) = (Nodes::start(count), 0);
        while info_number(&mut nodes.client, "mem_jobs") < MAXMEMORY / 5 {
            jobs += nodes.add(100, &format!("q {:0100} 2000 MAXDELIVERIES 3", 0)).len();
        }
        fail_all(&mut nodes.client, jobs, 3);
        assert_exceptions_are_readable(&mut nodes.client, jobs);
        nodes.add(10, "other x 2000");
        nodes.audit();
        nodes.client.run("MOVE q.dead");
        nodes.work("q", jobs, "ACKJOB ID");
    }
}

#[test]
fn stack_traces_are_shortened_while_the_aof_is_loaded() {
    let (dir, jobs) = (Scratch::new(), 1500);
    let start = || {
        let server = aof::start(dir.path(), &format!("--maxmemory {MAXMEMORY} --spill-max-bytes 0"));
        let mut client = server.connect();
        wait_until("the file is loaded", || matches!(client.run("QLEN q"), Value::Int(_)));
        (server, client)
    };
    let (server, mut client) = start();
    pipeline(&mut client, (0..jobs).map(|_| "ADDJOB q x 0 MAXDELIVERIES 1".to_owned()));
    fail_all(&mut client, jobs, 1);
    kill(server);
    let (_server, mut client) = start();
    assert!(info_number(&mut client, "used_memory") < MAXMEMORY);
    assert_exceptions_are_readable(&mut client, jobs);
}

#[test]
fn workers_empty_a_node_that_is_full_of_chained_jobs() {
    for count in [1, 3] {
        let mut nodes = Nodes::start(count);
        let (mut left, error) = nodes.fill("first");
        let cause =
            if count == 1 { "OOM command not allowed: jobs and queues use" } else { "75% of maxmemory" };
        assert!(error.contains(cause), "{error}");
        while left > 0 {
            let jobs = left.min(200);
            nodes.work("first", jobs, &format!("ACKJOB ID THEN ADDJOB second {:0200} 2000", 0));
            nodes.work("second", jobs, "ACKJOB ID");
            left -= jobs;
        }
        wait_until("all jobs have ended", || info_number(&mut nodes.client, "registered_jobs") == 0);
        nodes.audit();
    }
}

#[test]
fn chains_that_workers_keep_up_with_refuse_no_job() {
    let mut nodes = Nodes::start(3);
    while info_number(&mut nodes.client, "evicted_outcomes") < 2000 {
        nodes.add(200, "first x 2000 KEEP 3600");
        nodes.work("first", 200, "ACKJOB ID THEN ADDJOB second x 2000");
        nodes.work("second", 200, "ACKJOB ID");
    }
    for _ in 0..tries(60) {
        nodes.add(200, "first x 2000");
        nodes.work("first", 200, "ACKJOB ID THEN ADDJOB second x 2000");
        nodes.work("second", 200, "ACKJOB ID");
    }
    nodes.audit();
}

#[test]
fn successors_that_nobody_fetches_stop_at_the_hard_limit() {
    let mut nodes = Nodes::start(1);
    nodes.fill("first");
    let is_refused = |id: &String, client: &mut Connection| {
        is_oom(&client.run(&format!("ACKJOB {id} THEN ADDJOB second {:020000} 0", 0)))
    };
    let ids = ids_of(&nodes.client.run("GETJOB COUNT 200 FROM first"));
    assert!(ids.iter().any(|id| is_refused(id, &mut nodes.client)));
    assert!(info_number(&mut nodes.client, "used_memory") < MAXMEMORY + (1 << 20) + 2000);
}

#[test]
fn dead_letters_can_be_redriven_at_a_full_node() {
    let mut nodes = Nodes::start(1);
    let (jobs, _) = nodes.fill("q");
    nodes.work("q", jobs, "NACK ID DEAD");
    assert!(is_oom(&nodes.client.run("ADDJOB other x 0")));
    nodes.client.run("MOVE q.dead");
    nodes.work("q", jobs, "ACKJOB ID");
}

#[test]
fn workers_empty_a_tenant_that_is_full_of_chained_jobs() {
    let mut nodes = Nodes::start(1);
    nodes.client.run("QCONF SET app:* tenant-max-jobs 50");
    assert_eq!(nodes.fill("app:first").0, 50);
    nodes.work("app:first", 50, "ACKJOB ID THEN ADDJOB app:second x 0");
    assert_eq!(nodes.client.run("QLEN app:second"), Value::Int(50));
}

#[test]
fn a_full_cluster_drains_while_keyed_jobs_keep_coming_at_every_node() {
    let nodes = Nodes::start(3);
    let mut clients: Vec<_> = nodes.servers.iter().map(Server::connect).collect();
    let mut keys = 0..;
    // Sends a burst to all nodes at once. Returns how many jobs each has confirmed.
    let mut produce = |clients: &mut [Connection]| {
        for client in &mut *clients {
            for key in keys.by_ref().take(40) {
                client.send(&["ADDJOB", "q", &format!("{key:08000}"), "100", "DEDUP", &key.to_string()]);
            }
        }
        Vec::from_iter(
            clients.iter_mut().map(|client| (0..40).map(|_| ids_of(&client.reply()).len()).sum::<usize>()),
        )
    };
    wait_until("the cluster is full", || produce(&mut clients) == [0; 3]);
    (0..3).for_each(|_| _ = produce(&mut clients));
    let mut accepted = [0; 3];
    wait_until("every node has accepted more jobs than fit into it", || {
        for client in &mut clients {
            let ids = ids_of(&client.run("GETJOB NOHANG COUNT 60 FROM q"));
            pipeline(client, ids.iter().map(|id| format!("ACKJOB {id}")));
        }
        accepted.iter_mut().zip(produce(&mut clients)).for_each(|(sum, jobs)| *sum += jobs);
        accepted.iter().all(|jobs| *jobs as u64 > MAXMEMORY / 8000)
    });
}
