//! A log that nobody reads, or that cannot be written.

use std::io::{BufRead as _, BufReader};

use disque::resp::Value;

use crate::support::{Connection, Scratch, Server};
use crate::tools::{bodies, info_number, launch_after, launch_piped, wait_until};

/// Makes the server log until it drops lines. Each change of the configuration is a line.
fn overflow(client: &mut Connection) {
    wait_until("lines are dropped", || {
        client.send_raw("CONFIG SET timeout 100\r\nCONFIG SET timeout 200\r\n".repeat(1000).as_bytes());
        (0..2000).for_each(|_| assert_eq!(client.reply(), Value::ok()));
        info_number(client, "log_dropped_lines") > 0
    });
}

fn start_unread() -> (Server, Connection) {
    let dir = Scratch::new();
    let (child, port) = launch_piped(dir.path(), "--appendonly yes");
    let mut client = Connection::open(port);
    let server = Server { port, child, dir };
    overflow(&mut client);
    (server, client)
}

#[test]
fn workers_go_on_while_nobody_reads_the_log_and_its_last_lines_follow_later() {
    let (mut server, mut client) = start_unread();
    client.run("ADDJOB q x 0");
    assert_eq!(bodies(&client.run("GETJOB FROM q")), ["x"]);
    let dropped = info_number(&mut client, "log_dropped_lines");
    let mut lines = BufReader::new(server.child.stdout.take().unwrap()).lines().map(Result::unwrap);
    let report = lines.find(|line| line.contains("were dropped")).expect("the gap is logged");
    assert!(report.ends_with(&format!("lines={dropped}")), "{report}");

    // The log is behind again when the server stops, but has room for its last lines.
    client.send_raw("CONFIG SET timeout 100\r\nCONFIG SET timeout 200\r\n".repeat(1000).as_bytes());
    client.send(&["SHUTDOWN"]);
    client.rest();
    assert!(lines.last().is_some_and(|line| line.contains("bye bye")));
    assert_eq!(server.wait(), Some(0));
}

#[test]
fn a_server_stops_although_nobody_reads_its_log() {
    let (mut server, mut client) = start_unread();
    client.send(&["SHUTDOWN"]);
    assert_eq!(server.wait(), Some(0));
}

#[test]
#[cfg(target_os = "linux")]
fn lines_that_a_full_disk_refuses_are_counted() {
    let server = launch_after("true", "--logfile /dev/full");
    wait_until("they are counted", || info_number(&mut server.connect(), "log_dropped_lines") > 0);
}
