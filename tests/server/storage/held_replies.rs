//! Replies that wait for the AOF, which its writer thread sends while the event loop sleeps.

use std::fs;

use disque::resp::Value;

use crate::limits::memory_relief::ids_of;
use crate::storage::aof::start;
use crate::support::{Scratch, Server};
use crate::tools::info_number;

/// Counts the writer thread's writes to the log and to the event loop's waker. Sends to sockets are not among them.
fn writes_of_writer(server: &Server) -> u64 {
    let threads = fs::read_dir(format!("/proc/{}/task", server.child.id())).expect("it runs");
    let mut paths = threads.flatten().map(|thread| thread.path());
    let writer =
        paths.find(|path| fs::read_to_string(path.join("comm")).is_ok_and(|name| name == "aof-writer\n"));
    let counters = fs::read_to_string(writer.expect("the AOF is on").join("io")).expect("it is our process");
    let count = counters.lines().find_map(|line| line.strip_prefix("syscw: "));
    count.expect("Linux counts them").parse().expect("it is a number")
}

#[test]
fn a_reply_that_waits_for_the_disk_does_not_wake_the_event_loop() {
    const JOBS: u64 = 200;
    let dir = Scratch::new();
    let server = start(dir.path(), "--appendfsync always");
    let mut client = server.connect();
    client.run("ADDJOB q first 0");
    let (writes, output) = (writes_of_writer(&server), info_number(&mut client, "total_net_output_bytes"));
    for _ in 0..JOBS {
        assert_eq!(ids_of(&client.run("ADDJOB q job 0")).len(), 1);
    }
    let wake_ups = writes_of_writer(&server) - writes - JOBS;
    assert!(wake_ups <= JOBS / 10, "{wake_ups} wake-ups for {JOBS} jobs");
    assert!(
        info_number(&mut client, "total_net_output_bytes") >= output + 43 * JOBS,
        "the replies are counted"
    );
}

/// Each request is written by itself, so that some arrive while the writer thread has an earlier reply.
#[test]
fn replies_arrive_once_and_in_order_whichever_thread_sends_them() {
    for policy in ["always", "everysec"] {
        let dir = Scratch::new();
        let server = start(dir.path(), &format!("--appendfsync {policy}"));
        let run_client = |queue: usize| {
            let (mut client, queue, mut added) = (server.connect(), format!("q{queue}"), 0);
            for round in 0..300 {
                for _ in 0..=round % 3 {
                    client.send(&["ADDJOB", &queue, "job", "0"]);
                    client.send(&["QLEN", &queue]);
                }
                for _ in 0..=round % 3 {
                    added += 1;
                    assert_eq!(ids_of(&client.reply()).len(), 1);
                    assert_eq!(client.reply(), Value::Int(added));
                }
            }
        };
        std::thread::scope(|scope| (0..3).for_each(|queue| _ = scope.spawn(move || run_client(queue))));
    }
}
