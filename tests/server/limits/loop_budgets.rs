//! Expensive requests and background work are spread over iterations of the event loop.

use disque::resp::Value;

use crate::storage::policies::all_succeed;
use crate::support::{Connection, Server};
use crate::tools::{info_number, text};

/// So many jobs use up the budget of an iteration.
const MANY: usize = 2100;
const TIMES: usize = 30;

/// A node with the topic `news`, whose jobs reach the queue `s.0` among many.
fn with_topic() -> (Server, Connection) {
    let server = Server::start(&[]);
    let mut client = server.connect();
    all_succeed(&mut client, 0..MANY, "QBIND news s.#");
    (server, client)
}

/// How many iterations begin while a command is sent several times at once.
fn iterations(client: &mut Connection, times: usize, command: &str) -> usize {
    let before = info_number(client, "loop_turns");
    all_succeed(client, 0..times, command);
    (info_number(client, "loop_turns") - before) as usize
}

/// How many jobs have reached `s.0` when a worker has got the second of them.
fn arrived_at_once(client: &mut Connection, command: &str) -> i64 {
    client.send_raw(format!("{command}\r\nGETJOB FROM s.0\r\nGETJOB FROM s.0\r\nQLEN s.0\r\n").as_bytes());
    let first = client.reply();
    assert!(!matches!(first, Value::Error(_)), "{}", text(&first));
    let [_, _, Value::Int(waiting)] = [(); 3].map(|()| client.reply()) else { panic!("QLEN gives a number") };
    2 + waiting
}

#[test]
fn a_pipeline_of_expensive_requests_takes_many_iterations() {
    let (_server, mut client) = with_topic();
    assert!(iterations(&mut client, TIMES, "ADDJOB news x 0") >= TIMES);
    assert!(iterations(&mut client, TIMES, &format!("ADDJOBS q 0 BODIES{}", " x".repeat(MANY))) >= TIMES);
    assert!(iterations(&mut client, 64 * TIMES, "QCONF SET q# retry 5") >= TIMES);
}

#[test]
fn delayed_jobs_of_a_large_topic_fan_out_one_by_one() {
    let (_server, mut client) = with_topic();
    let command = format!("ADDJOBS news 0 DELAY 50ms BODIES{}", " x".repeat(TIMES));
    assert!(arrived_at_once(&mut client, &command) <= 8);
}

#[test]
fn a_move_into_a_large_topic_takes_jobs_one_by_one() {
    let (_server, mut client) = with_topic();
    all_succeed(&mut client, 0..TIMES, "ADDJOB q x 0");
    assert!(arrived_at_once(&mut client, "MOVE q news RATE 1000000") <= 8);
}

#[test]
fn a_replay_into_a_large_topic_adds_jobs_one_by_one() {
    let (_server, mut client) = with_topic();
    assert_eq!(client.run("QCONF SET q keep 1h keep-body yes"), Value::ok());
    for _ in 0..TIMES {
        let id = text(&client.run("ADDJOB q x 0"));
        assert_eq!(client.run(&format!("ACKJOB {id}")), Value::Int(1));
    }
    assert!(arrived_at_once(&mut client, "REPLAY q INTO news") <= 8);
}

#[test]
fn schedules_for_a_large_topic_add_their_jobs_one_by_one() {
    let (_server, mut client) = with_topic();
    all_succeed(&mut client, 0..TIMES, "CRON SET c# EVERY 1s QUEUE news BODY x");
    assert!(arrived_at_once(&mut client, "PING") <= 8);
}
