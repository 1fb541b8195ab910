//! Clients that close half of their connection, vanish, or do not read.

use std::io::{Read as _, Write as _};
use std::net::Shutdown;
use std::time::{Duration, Instant};

use disque::resp::Value;
use socket2::SockRef;

use crate::support::{Connection, Server, request, varied_bytes};
use crate::tools::{
    addr_of, alone, bodies, client_line, freeze, let_pass, peak_rss_kib, rss_kib, wait_blocked, wait_until,
};

/// Ends the connection with a reset instead of a regular close.
fn reset(connection: Connection) {
    SockRef::from(&connection.stream).set_linger(Some(Duration::ZERO)).expect("an option can be set");
}

/// Closes the connection now. A drop alone does not while a child that another test is starting has a copy of the socket.
fn vanish(connection: Connection) {
    connection.stream.shutdown(Shutdown::Both).expect("it is connected");
}

fn half_close(connection: &Connection) {
    connection.stream.shutdown(Shutdown::Write).expect("it is connected");
}

#[test]
fn a_half_closed_client_gets_all_its_replies() {
    let server = Server::start(&[]);
    let mut client = server.connect();
    let pings = 20_000;
    client.send_raw(&b"PING\r\n".repeat(pings));
    half_close(&client);
    assert!(client.rest() == b"+PONG\r\n".repeat(pings), "every reply, then the end");
}

#[test]
fn a_half_closed_client_gets_the_replies_before_a_blocking_command() {
    let server = Server::start(&[]);
    let mut client = server.connect();
    // In one turn, so that the end of the stream is known when GETJOB blocks.
    let frozen = freeze(&server);
    client.send_raw(
        &[request(&["QLEN", "q"]), request(&["GETJOB", "FROM", "q"]), b"PING\r\n".to_vec()].concat(),
    );
    half_close(&client);
    drop(frozen);
    assert_eq!(client.rest(), b":0\r\n");
    let mut other = server.connect();
    wait_blocked(&mut other, 0);
    other.run("ADDJOB q x 0");
    assert_eq!(other.run("QLEN q"), Value::Int(1));
}

#[test]
fn blocked_clients_that_end_in_any_way_get_no_job() {
    let server = Server::start(&[]);
    let mut other = server.connect();
    let ends: [fn(Connection) -> Option<Connection>; 3] = [
        |client| {
            half_close(&client);
            Some(client)
        },
        |client| {
            drop(client);
            None
        },
        |client| {
            reset(client);
            None
        },
    ];
    for (queue, end) in ["a", "b", "c"].into_iter().zip(ends) {
        let mut client = server.connect();
        client.send(&["GETJOB", "FROM", queue]);
        wait_blocked(&mut other, 1);
        let left = end(client);
        wait_blocked(&mut other, 0);
        other.run(&format!("ADDJOB {queue} x 0 RETRY 0"));
        assert_eq!(other.run(&format!("QLEN {queue}")), Value::Int(1));
        left.into_iter().for_each(|mut client| assert_eq!(client.rest(), b""));
    }
}

#[test]
fn a_client_that_disconnects_as_a_job_arrives_does_not_get_it() {
    let server = Server::start(&[]);
    let mut other = server.connect();
    let mut client = server.connect();
    client.send(&["GETJOB", "FROM", "q"]);
    wait_blocked(&mut other, 1);
    let frozen = freeze(&server);
    other.send(&["ADDJOB", "q", "x", "0", "RETRY", "0"]);
    vanish(client);
    drop(frozen);
    other.reply();
    assert_eq!(other.run("QLEN q"), Value::Int(1));
}

#[test]
fn a_client_that_vanishes_before_a_timer_is_run_does_not_get_its_job() {
    let server = Server::start(&[]);
    let mut other = server.connect();
    let mut client = server.connect();
    client.send(&["GETJOB", "FROM", "q"]);
    wait_blocked(&mut other, 1);
    // The server must be stopped before the delay is over.
    other.run("ADDJOB q x 0 RETRY 0 DELAY 3s");
    let frozen = freeze(&server);
    vanish(client);
    let_pass(Duration::from_millis(3050));
    drop(frozen);
    // After such a pause the server takes in what has arrived before it runs its timers, so the first answers may come
    // before the job's time. A job that went to the client that vanished would never be in the queue again (RETRY 0).
    wait_until("the job is in its queue", || other.run("QLEN q") == Value::Int(1));
}

#[test]
fn a_new_client_is_not_taken_for_the_one_that_vanished() {
    let server = Server::start(&[]);
    let mut other = server.connect();
    let mut client = server.connect();
    client.send(&["GETJOB", "FROM", "q"]);
    wait_blocked(&mut other, 1);
    let frozen = freeze(&server);
    // The system reports the new connection before the end of the old one.
    let mut new = server.connect();
    new.send(&["PING"]);
    drop(client);
    drop(frozen);
    for _ in 0..3 {
        assert_eq!(new.reply(), Value::status("PONG"));
        new.send(&["PING"]);
    }
}

#[test]
fn a_killed_client_gets_no_job_added_right_after() {
    let server = Server::start(&[]);
    let mut other = server.connect();
    let mut client = server.connect();
    client.send(&["GETJOB", "FROM", "q"]);
    wait_blocked(&mut other, 1);
    let kill = request(&["CLIENT", "KILL", &addr_of(&client)]);
    let add = request(&["ADDJOB", "q", "x", "0", "RETRY", "0"]);
    other.send_raw(&[kill, add, request(&["QLEN", "q"])].concat());
    assert_eq!(other.reply(), Value::ok());
    assert!(matches!(other.reply(), Value::Status(_)));
    assert_eq!(other.reply(), Value::Int(1));
    assert_eq!(client.rest(), b"");
}

#[test]
fn clients_that_vanish_in_the_middle_of_a_request_leave_nothing() {
    let server = Server::start(&[]);
    let mut other = server.connect();
    for (turn, bytes) in [
        b"*3\r\n$6\r\nADDJOB\r\n$1\r\nq\r\n$100\r\nhalf".as_slice(),
        b"ADDJOB q x",
        b"*1000000\r\n$1\r\nx\r\n",
        b"*2\r\n$4\r\nECHO\r\n$536870912\r\nhalf",
    ]
    .into_iter()
    .cycle()
    .take(200)
    .enumerate()
    {
        let mut client = server.connect();
        client.send_raw(bytes);
        if turn % 2 == 0 { reset(client) } else { drop(client) }
    }
    wait_until("all are gone", || crate::tools::info(&mut other, "connected_clients") == "1");
    assert_eq!(crate::tools::info(&mut other, "registered_jobs"), "0");
    assert_eq!(other.run("DEBUG AUDIT"), Value::ok());
}

/// Adds jobs of a mebibyte each.
fn add_mebibytes(connection: &mut Connection, queue: &str, count: usize) {
    for _ in 0..count {
        connection.send(&[b"ADDJOB".as_slice(), queue.as_bytes(), &vec![b'm'; 1 << 20], b"0"]);
        assert!(matches!(connection.reply(), Value::Status(_)));
    }
}

#[test]
fn a_client_that_does_not_read_is_closed_at_the_hard_limit() {
    let server = Server::start(&["--client-output-buffer-limit", "normal", "1mb", "0", "0"]);
    let mut other = server.connect();
    add_mebibytes(&mut other, "q", 20);
    let mut client = server.connect();
    client.send(&["QPEEK", "q", "20"]);
    wait_until("it is closed", || client_line(&mut other, &client).is_none());
    assert!(client.rest().len() < 20 << 20);
    assert_eq!(other.run("QLEN q"), Value::Int(20));
    // Who reads is not closed, however much it is in all.
    for _ in 0..20 {
        assert_eq!(bodies(&other.run("QPEEK q 1")).len(), 1);
    }
}

#[test]
fn a_client_that_does_not_read_for_long_is_closed_at_the_soft_limit() {
    let server = Server::start(&["--client-output-buffer-limit", "normal", "0", "1mb", "1"]);
    let mut other = server.connect();
    add_mebibytes(&mut other, "q", 20);
    let mut client = server.connect();
    let begin = Instant::now();
    client.send(&["QPEEK", "q", "20"]);
    assert_eq!(client.stream.peek(&mut [0]).ok(), Some(1), "the reply begins");
    wait_until("it is closed", || client_line(&mut other, &client).is_none());
    assert!(begin.elapsed() > Duration::from_millis(990), "not before its second is over");
    assert!(client.rest().len() < 20 << 20);
}

#[test]
fn the_soft_limit_timer_resets_when_the_output_is_read() {
    let server = Server::start(&["--client-output-buffer-limit", "normal", "0", "1", "3"]);
    let mut client = server.connect();
    add_mebibytes(&mut client, "q", 8);
    let all = client.run("QPEEK q 8");
    // Three seconds of the server's time later the limit is passed for the second time, for the first moment.
    client.run("DEBUG SLEEP 3.1");
    assert!(client.run("QPEEK q 8") == all);
}

#[test]
fn without_a_limit_a_slow_reader_gets_everything() {
    let server = Server::start(&[]);
    let mut other = server.connect();
    let body = varied_bytes(64 << 20);
    other.send(&[b"ADDJOB".as_slice(), b"q", &body, b"0", b"RETRY", b"0"]);
    assert!(matches!(other.reply(), Value::Status(_)));
    let mut client = server.connect();
    client.send(&["GETJOB", "FROM", "q"]);
    let mut reply = vec![0; body.len()];
    // A first look at little, then ever larger chunks; others are served in between.
    let (mut read, mut chunk) = (0, 1);
    while read < reply.len() {
        let end = reply.len().min(read + chunk);
        client.stream.read_exact(&mut reply[read..end]).expect("the body comes");
        (read, chunk) = (end, chunk * 2);
        assert_eq!(other.run("PING"), Value::status("PONG"));
    }
    let head = reply.windows(2).position(|pair| pair == b"\r\n").expect("there is a header");
    assert_eq!(&reply[..head], b"*1");
    let mut tail = vec![0; 1024];
    client.send(&["PING"]);
    while !reply.ends_with(b"\r\n+PONG\r\n") {
        let n = client.stream.read(&mut tail).expect("the end comes");
        reply.extend_from_slice(&tail[..n]);
    }
    let end = reply.len() - b"\r\n+PONG\r\n".len();
    assert!(reply[end - body.len()..end] == body, "byte by byte the same");
}

/// Too much, as it is: a client runs up to 512 requests when it is served, and is served twice in a turn if it has
/// more, but its limit is looked at when the turn ends. So the bound is not the limit, but what 1024 requests answer.
#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "reads /proc")]
fn unread_replies_take_bounded_memory() {
    let _turn = alone();
    let server = Server::start(&["--client-output-buffer-limit", "normal", "1mb", "0", "0"]);
    let mut other = server.connect();
    for _ in 0..200 {
        other.send(&[b"ADDJOB".as_slice(), b"q", &[b'x'; 1000], b"0"]);
        other.reply();
    }
    let before = rss_kib(&server);
    let mut client = server.connect();
    let frozen = freeze(&server);
    client.stream.write_all(&b"QPEEK q 200\r\n".repeat(4000)).expect("it fits into the system's buffers");
    drop(frozen);
    wait_until("it is closed", || client_line(&mut other, &client).is_none());
    let grown = peak_rss_kib(&server) - before;
    println!(
        "4000 answers of 210 KB to a client that does not read, limit 1 MiB: {} MiB at most",
        grown / 1024
    );
    assert!(grown < 1024 * 256, "{grown} KiB");
}
