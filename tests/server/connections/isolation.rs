//! One client must not harm the others: connections that take memory, workers that vanish, a process that was stopped.

use std::io::Write as _;
use std::time::{Duration, Instant};

use disque::resp::Value;

use crate::budget::tries;
use crate::support::{Connection, Server, request};
use crate::tools::{
    addr_of, alone, bodies, client_line, freeze, info_number, let_pass, peak_rss_kib, rss_kib, text,
    wait_blocked, wait_until,
};

/// Sends as long as the server takes it, or this much; it may close the connection meanwhile.
fn push(connection: &mut Connection, bytes: &[u8], total: usize) {
    let timeout = Some(Duration::from_millis(200));
    connection.stream.set_write_timeout(timeout).expect("an option can be set");
    let mut sent = 0;
    while sent < total && connection.stream.write_all(bytes).is_ok() {
        sent += bytes.len();
    }
}

/// `yes PING | head -c 15000000` on a connection that nobody reads once stopped all producers.
#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "reads /proc")]
fn connections_that_hold_memory_stop_no_producer() {
    const MB: usize = 1 << 20;
    let _alone = alone();
    let server = Server::start(&["--maxmemory", "100mb", "--maxmemory-clients", "20mb"]);
    let mut producer = server.connect();
    let large = vec![b'x'; MB];
    let unfinished = |len: usize| format!("*5\r\n$6\r\nADDJOB\r\n$1\r\nq\r\n${len}\r\n").into_bytes();
    type Sort<'a> = (&'a str, Box<dyn Fn(&mut Connection) + 'a>);
    let sorts: [Sort<'_>; 5] = [
        ("replies", Box::new(|it| push(it, &request(&["PING"]).repeat(10_000), 15_000_000))),
        ("monitors", Box::new(|it| it.send(&["MONITOR"]))),
        (
            "large jobs",
            Box::new(|it| {
                it.send_raw(&unfinished(19 * MB));
                push(it, &large, 18 * MB);
            }),
        ),
        (
            "unfinished requests",
            Box::new(|it| {
                it.send_raw(b"*1000000\r\n");
                push(it, &b"$1\r\nx\r\n".repeat(10_000), 7_000_000);
            }),
        ),
        (
            "transactions",
            Box::new(|it| {
                it.send(&["MULTI"]);
                push(it, &request(&["ADDJOB", "q", &"x".repeat(30_000), "0"]), 20 * MB);
            }),
        ),
    ];
    for (sort, harm) in sorts {
        let mut connections: Vec<Connection> = (0..10).map(|_| server.connect()).collect();
        connections.iter_mut().for_each(&*harm);
        for _ in 0..2000 {
            let reply = producer.run(&format!("ADDJOB q {} 0 TTL 1", "x".repeat(1000)));
            assert!(matches!(reply, Value::Status(_)), "{sort}: {reply:?}");
        }
        wait_until("connections hold what they may", || {
            info_number(&mut producer, "mem_clients_normal") <= 20 * MB as u64
        });
        println!("ten connections with {sort}: peak of {} KiB", peak_rss_kib(&server));
    }
    let peak = peak_rss_kib(&server) / 1024;
    assert!(peak < 100, "20 MB for connections, a few for jobs, and some for the allocator, not {peak} MB");
}

#[test]
fn a_large_unauthenticated_request_closes_the_connection() {
    let server = Server::start(&["--requirepass", "sekret"]);
    let mut operator = server.connect();
    assert_eq!(operator.run("AUTH sekret"), Value::ok());
    for begin in
        [&b"*3\r\n$6\r\nADDJOB\r\n$1\r\nq\r\n$50000000\r\n"[..], b"*1000\r\n$4\r\nAUTH\r\n$400000\r\n"]
    {
        let mut stranger = server.connect();
        stranger.send_raw(begin);
        push(&mut stranger, &[b'x'; 10_000], 10 << 20);
        wait_until("the stranger is closed", || client_line(&mut operator, &stranger).is_none());
    }
}

/// A worker that closed its connection right behind its GETJOB once kept the job for the retry time, in 156 of 1,000 tries.
#[test]
fn a_job_that_never_reached_its_worker_is_queued_again_at_once() {
    let server = Server::start(&[]);
    let (mut client, mut operator) = (server.connect(), server.connect());
    for n in 0..tries(1000) {
        let options = if n % 2 == 0 { "" } else { "WITHCOUNTERS " };
        let add = format!("ADDJOB q {n} 0");
        let added = (n % 4 < 2).then(|| client.run(&add));
        let mut hasty = server.connect();
        let (listed, begin) = (format!(" addr={} ", addr_of(&hasty)), Instant::now());
        hasty.send_raw(format!("GETJOB {options}FROM q\r\n").as_bytes());
        drop(hasty);
        let id = text(&added.unwrap_or_else(|| client.run(&add)));
        client.send(&["GETJOB", "TIMEOUT", "3000", "WITHCOUNTERS", "FROM", "q"]);
        wait_until("the worker is gone", || !text(&operator.run("CLIENT LIST")).contains(&listed));
        let stayed = begin.elapsed();
        let Value::Array(jobs) = client.reply() else {
            // The server takes a worker that stays for 100 ms for one that has read its job.
            assert!(stayed > Duration::from_millis(95), "job {n} waits for its retry time");
            assert_eq!(client.run(&format!("ACKJOB {id}")), Value::Int(1));
            continue;
        };
        let Value::Array(job) = &jobs[0] else { panic!("a job has fields") };
        assert_eq!(text(&job[2]), n.to_string());
        assert_eq!(job[6], Value::Int(0), "the lost delivery does not count");
        assert_eq!(client.run(&format!("ACKJOB {}", text(&job[1]))), Value::Int(1));
    }
    assert_eq!(client.run("DEBUG AUDIT"), Value::ok());
}

#[test]
fn jobs_in_the_servers_own_buffer_go_back_when_the_connection_ends() {
    const JOBS: usize = 64;
    let server = Server::start(&["--maxmemory", "500mb"]);
    let mut client = server.connect();
    let body = "x".repeat(500_000);
    // At most once: what was not read must be delivered all the same, and what may have been read never again.
    (0..JOBS).for_each(|_| drop(client.run(&format!("ADDJOB q {body} 0 RETRY 0"))));
    let mut slow = server.connect();
    slow.send_raw(&request(&["GETJOB", "FROM", "q"]).repeat(JOBS));
    wait_until("all are handed out", || client.run("QLEN q") == Value::Int(0));
    drop(slow);
    wait_until("most are back", || matches!(client.run("QLEN q"), Value::Int(len) if len > JOBS as i64 / 2));
    assert_eq!(client.run("DEBUG AUDIT"), Value::ok());
}

/// A worker that closes its side and goes on reading gets its jobs, and keeps them.
#[test]
fn a_worker_that_only_closed_its_side_keeps_its_job() {
    let server = Server::start(&[]);
    let mut client = server.connect();
    client.run("ADDJOB q x 0");
    let mut worker = server.connect();
    worker.send(&["GETJOB", "FROM", "q"]);
    worker.stream.shutdown(std::net::Shutdown::Write).expect("it is connected");
    assert!(String::from_utf8(worker.rest()).expect("replies are text").ends_with("$1\r\nx\r\n"));
    drop(worker);
    wait_until("the connection is gone", || info_number(&mut client, "connected_clients") == 1);
    assert_eq!(client.run("QLEN q"), Value::Int(0));
}

/// A process that was stopped once ran its timers before it read its sockets, and delivered the job again.
#[test]
fn acks_sent_to_a_frozen_server_prevent_redelivery() {
    const JOBS: usize = 100;
    let server = Server::start(&[]);
    let mut workers: Vec<Connection> = (0..JOBS).map(|_| server.connect()).collect();
    let jobs: Vec<String> = workers
        .iter_mut()
        .map(|worker| {
            let id = text(&worker.run("ADDJOB q x 0 RETRY 5"));
            assert_eq!(bodies(&worker.run("GETJOB FROM q")), ["x"]);
            id
        })
        .collect();
    // Without a worker that waits, a late acknowledgement would take the job out of its queue unnoticed.
    let (mut waiting, mut producer) = (server.connect(), server.connect());
    waiting.send(&["GETJOB", "FROM", "q"]);
    wait_blocked(&mut producer, 1);
    let frozen = freeze(&server);
    workers.iter_mut().zip(&jobs).for_each(|(worker, id)| worker.send(&["ACKJOB", id]));
    let_pass(Duration::from_secs(6));
    drop(frozen);
    workers.iter_mut().for_each(|worker| assert_eq!(worker.reply(), Value::Int(1)));
    producer.run("ADDJOB q new 0");
    assert_eq!(bodies(&waiting.reply()), ["new"], "none is delivered again");
}

/// 300,000 jobs of 1 KB that came and went once left 346 MB in the process.
#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "reads /proc")]
fn the_memory_of_a_drained_backlog_goes_back_to_the_system() {
    const JOBS: usize = 60_000;
    let server = Server::start(&[]);
    let mut client = server.connect();
    let add = request(&["ADDJOB", "q", &"x".repeat(1000), "0"]).repeat(1000);
    let mut ids = Vec::new();
    for _ in 0..JOBS / 1000 {
        client.send_raw(&add);
        ids.extend((0..1000).map(|_| text(&client.reply())));
    }
    let full = rss_kib(&server);
    assert!(full > JOBS as u64, "a KiB each: {full}");
    // In no order: the memory becomes free in small gaps, and most of it goes back in the end.
    let jump = 7919;
    let shuffled: Vec<&str> = (0..JOBS).map(|n| &*ids[n * jump % JOBS]).collect();
    for ids in shuffled.chunks(1000) {
        assert_eq!(client.run(&format!("ACKJOB {}", ids.join(" "))), Value::Int(1000));
    }
    wait_until("the process is small again", || rss_kib(&server) < full / 2);
    println!("{full} KiB with {JOBS} jobs, {} KiB without", rss_kib(&server));
}
