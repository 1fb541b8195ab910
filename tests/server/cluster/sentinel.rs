//! The events and permissions of libraries in Sentinel mode, and the limits on subscribers.

use std::io::Read as _;

use disque::resp::Value;

use crate::cli::cluster;
use crate::cli::stuck_and_failed::disque;
use crate::clusters::start_cluster;
use crate::process::shutdown::confirmed_to_late_reader;
use crate::security::acl::{all_text, is_denied, log_in};
use crate::support::{Connection, Server, request};
use crate::tools::{client_line, freeze, info_number, text, wait_until};

const ADDRESS: &str = "SENTINEL GET-MASTER-ADDR-BY-NAME disque";

fn address(server: &Server) -> String {
    format!("localhost {}", server.port)
}

/// A cluster that announces host names, in the order in which they become the master. A busy machine causes no failover.
fn cluster<const SIZE: usize>() -> [Server; SIZE] {
    let options = ["--cluster-announce-hostname", "localhost", "--cluster-takeover-timeout", "15000"];
    let mut nodes: [Server; SIZE] = start_cluster(&options);
    for mut node in nodes.iter().map(Server::connect) {
        wait_until("the names have spread", || {
            all_text(&node.run("SENTINEL SENTINELS disque")).matches("ip localhost").count() == SIZE - 1
        });
    }
    let master = all_text(&nodes[0].connect().run(ADDRESS));
    nodes.sort_by_key(|node| address(node) != master);
    let others = all_text(&nodes[0].connect().run("SENTINEL SENTINELS disque"));
    nodes.sort_by_key(|node| others.find(&format!("port {} ", node.port)));
    nodes
}

fn subscriber(server: &Server, command: &str) -> Connection {
    let mut connection = server.connect();
    assert!(matches!(connection.run(command), Value::Array(_)));
    connection
}

/// Reads raw bytes up to and including `end`.
fn read_through(connection: &mut Connection, end: &str) -> String {
    let (mut bytes, mut byte) = (Vec::new(), [0]);
    while !bytes.ends_with(end.as_bytes()) {
        connection.stream.read_exact(&mut byte).expect("the server sends more");
        bytes.extend(byte);
    }
    String::from_utf8(bytes).expect("it is text")
}

/// Jedis and go-redis subscribe to the channel, Lettuce to all, and node-redis to the last pattern.
#[test]
fn subscribers_get_the_old_and_the_new_address() {
    let [master, other] = cluster();
    let (old, new) = (address(&master), address(&other));
    let [mut channel, mut all, mut pattern] =
        ["SUBSCRIBE +switch-master", "PSUBSCRIBE *", "PSUBSCRIBE [-+]sdown"]
            .map(|line| subscriber(&other, line));
    drop(master);
    assert_eq!(all_text(&channel.reply()), format!("message +switch-master disque {old} {new}"));
    assert_eq!(all_text(&all.reply()), format!("pmessage * +sdown master disque {old}"));
    assert_eq!(all_text(&all.reply()), format!("pmessage * +switch-master disque {old} {new}"));
    assert_eq!(all_text(&pattern.reply()), format!("pmessage [-+]sdown +sdown master disque {old}"));
    assert_eq!(all_text(&pattern.run("PING x")), "pong x");
    assert_eq!(all_text(&other.connect().run(ADDRESS)), new);
}

#[test]
fn a_node_that_is_cut_off_names_another_as_the_master_and_still_serves() {
    let [master, second, third] = cluster();
    let (mut events, mut client) = (subscriber(&master, "PSUBSCRIBE *"), master.connect());
    client.run("HELLO");
    let _frozen = [freeze(&second), freeze(&third)];
    assert_eq!(client.run("CONFIG SET cluster-takeover-timeout 1000"), Value::ok());
    assert_eq!(all_text(&events.reply()), format!("pmessage * +sdown master disque {}", address(&master)));
    assert_eq!(all_text(&events.run("PING x")), "pong x");
    assert!(text(&client.run("SENTINEL MASTER disque")).starts_with("IDONTKNOW "));
    assert!([address(&second), address(&third)].contains(&all_text(&client.run(ADDRESS))));
    assert!(all_text(&client.run("SENTINEL MASTERS")).contains("flags s_down,master"));
    assert!(text(&client.run("ADDJOB q x 0 REPLICATE 1")).starts_with("D-"));
}

#[test]
fn a_resp3_push_waits_for_the_end_of_a_transaction() {
    let [master, other] = cluster();
    let (mut client, mut witness) = (master.connect(), subscriber(&master, "SUBSCRIBE +sdown"));
    client.run("HELLO 3");
    client.send(&["SUBSCRIBE", "+sdown"]);
    assert_eq!(read_through(&mut client, ":1\r\n"), ">3\r\n$9\r\nsubscribe\r\n$6\r\n+sdown\r\n:1\r\n");
    let frozen = freeze(&other);
    client.send_raw(b"MULTI\r\nADDJOB q x 0 REPLICATE 2\r\nPING\r\nEXEC\r\n");
    read_through(&mut client, "*2\r\n");
    master.connect().run("CLUSTER LEAVING yes");
    witness.reply();
    drop(frozen);
    let replies = read_through(&mut client, ">3\r\n$7\r\nmessage");
    assert!(replies.starts_with("+D-") && replies.contains("+PONG"), "{replies}");
}

#[test]
fn events_count_towards_the_output_limit_of_a_subscriber_that_does_not_read() {
    let [master, other] = cluster();
    let [mut deaf, mut reading] = [(); 2].map(|()| subscriber(&other, "SUBSCRIBE +sdown"));
    let mut operator = other.connect();
    // This reply fills the socket's buffers.
    deaf.send_raw(&request(&["PING", &"x".repeat(32 << 20)]));
    wait_until("the reply waits", || {
        client_line(&mut operator, &deaf).is_some_and(|line| line.contains("events=rw"))
    });
    operator.send(&["CONFIG", "SET", "client-output-buffer-limit", "normal 1mb 0 0"]);
    assert_eq!(operator.reply(), Value::ok());
    drop(master);
    assert!(all_text(&reading.reply()).starts_with("message +sdown"));
    wait_until("it is closed", || client_line(&mut operator, &deaf).is_none());
}

#[test]
fn a_subscriber_is_never_idle() {
    let server = Server::start(&[]);
    let (mut events, mut idle) = (subscriber(&server, "SUBSCRIBE x"), server.connect());
    assert_eq!(idle.run("CONFIG SET timeout 1"), Value::ok());
    assert_eq!(idle.rest(), b"");
    assert_eq!(all_text(&events.run("PING x")), "pong x");
}

#[test]
fn sentinel_mode_needs_the_permission_for_hello() {
    let server = Server::start(&[]);
    let mut operator = server.connect();
    // Earlier releases accept the last two rules, which must not take HELLO away.
    assert_eq!(operator.run("ACL SETUSER ann on >secret +hello -subscribe -role"), Value::ok());
    assert!(all_text(&operator.run("ACL LIST")).contains("-@all +hello"));
    assert!(text(&operator.run("ACL SETUSER ann -sentinel|masters")).contains("follows the rule for hello"));
    let of_redis = "+auth +client|getname +client|id +client|setname +command +hello +ping +role \
        +sentinel|get-master-addr-by-name +sentinel|master +sentinel|myid +sentinel|replicas +sentinel|sentinels +sentinel|masters";
    for rules in [of_redis, "+SENTINEL"] {
        assert_eq!(operator.run(&format!("ACL SETUSER bob reset on >pw -@all {rules}")), Value::ok());
        let mut bob = server.connect();
        bob.run("AUTH bob pw");
        assert!(
            matches!(bob.run("SENTINEL MASTERS"), Value::Array(_)) && is_denied(&bob.run("QLEN q")),
            "{rules}"
        );
    }
    let (mut ann, requests) = (log_in(&server, "ann"), ["HELLO", ADDRESS, "ROLE", "SUBSCRIBE x"]);
    requests.iter().for_each(|request| assert!(matches!(ann.run(request), Value::Array(_)), "{request}"));
    operator.run("ACL SETUSER ann -hello");
    wait_until("the subscriber is closed", || client_line(&mut operator, &ann).is_none());
    requests.iter().for_each(|request| assert!(is_denied(&log_in(&server, "ann").run(request)), "{request}"));
}

#[test]
fn only_the_user_named_sentinel_gets_that_role() {
    let server = Server::start(&[]);
    for (user, role) in [("sentinel", "sentinel disque"), ("ann", "master Int(0) ")] {
        server.connect().run(&format!("ACL SETUSER {user} on >secret +@connection"));
        assert_eq!(all_text(&log_in(&server, user).run("ROLE")), role);
    }
}

#[test]
fn the_command_line_client_refuses_to_subscribe() {
    let (code, said) = disque(&["SUBSCRIBE", "+sdown"], &Server::start(&[]));
    assert!(code == Some(1) && said.contains("use redis-cli"), "{said}");
}

#[test]
fn a_drained_node_disconnects_its_clients_once_and_lets_the_drain_finish() {
    let [master, second, _third] = cluster();
    let mut listener = subscriber(&master, "SUBSCRIBE +switch-master");
    let job = text(&master.connect().run("ADDJOB q x 0 KEEP 60"));
    let (mut idle, mut waiting, mut operator) = (master.connect(), master.connect(), master.connect());
    idle.run("INFO");
    waiting.send(&["WAITJOB", &job]);
    operator.run("CLUSTER NODES");
    let mut package = master.connect();
    package.run("HELLO");
    package.run("ADDJOB q x 0");
    let (code, output) = cluster::cluster(&["drain", &cluster::address(&master)]);
    assert_eq!(code, Some(0), "{output}");
    assert_eq!((idle.rest(), waiting.rest()), (Vec::new(), Vec::new()));
    assert_eq!(all_text(&second.connect().run(ADDRESS)), address(&second));
    assert!(all_text(&listener.reply()).ends_with(&address(&second)));
    assert_eq!(text(&operator.run("CLUSTER LEAVING")), "yes");
    assert_eq!(text(&package.run("PING")), "PONG");
}

#[test]
fn a_drained_node_confirms_every_stored_job_to_a_producer_that_reads_late() {
    let [master, other] = cluster();
    let confirmed = confirmed_to_late_reader(&master, || _ = master.connect().run("CLUSTER LEAVING yes"));
    let mut operator = master.connect();
    operator.run("CLUSTER NODES");
    wait_until("the node is drained", || info_number(&mut operator, "registered_jobs") == 0);
    assert_eq!(other.connect().run("QLEN q"), Value::Int(confirmed as i64));
}

#[test]
fn a_worker_may_acknowledge_its_job_before_a_drained_node_disconnects_it() {
    let [master, _second, _third] = cluster();
    let jobs = [(); 2].map(|()| text(&master.connect().run("ADDJOB q x 0")));
    let [mut worker, mut fetching, mut idle] = [(); 3].map(|()| master.connect());
    worker.run("GETJOB FROM q");
    fetching.run("GETJOB FROM q");
    worker.run("NOSUCHCOMMAND");
    idle.run("PING");
    master.connect().run("CLUSTER LEAVING yes");
    assert_eq!(idle.rest(), b"");
    assert!(text(&fetching.run("GETJOB FROM q")).starts_with("LEAVING"));
    assert_eq!(fetching.rest(), b"", "a library that runs several jobs must not wait for the longest");
    assert!(text(&worker.run("ADDJOB children x 0")).starts_with("D-"));
    assert!(matches!(worker.run(&format!("WORKING {}", jobs[0])), Value::Int(_)));
    assert_eq!(worker.run(&format!("ACKJOB {}", jobs[0])), Value::Int(1));
    assert_eq!(worker.rest(), b"");
}

#[test]
fn a_transaction_runs_to_its_end_before_its_client_is_disconnected() {
    let [master, other] = cluster();
    let (mut client, mut idle) = (master.connect(), master.connect());
    idle.run("PING");
    let frozen = freeze(&other);
    client.send_raw(b"MULTI\r\nADDJOB q x 0 REPLICATE 2\r\nPING\r\nEXEC\r\n");
    read_through(&mut client, "*2\r\n");
    master.connect().run("CLUSTER LEAVING yes");
    assert_eq!(idle.rest(), b"");
    drop(frozen);
    let replies = String::from_utf8(client.rest()).expect("it is text");
    assert!(replies.starts_with("+D-") && replies.ends_with("+PONG\r\n"), "{replies}");
}

#[test]
fn a_master_at_maxclients_is_passed_over_until_it_has_a_free_connection() {
    let [master, second, third] = cluster();
    let (mut operator, mut client) = (master.connect(), third.connect());
    operator.run("CONFIG SET maxclients 1");
    wait_until("the next node is named", || all_text(&client.run(ADDRESS)) == address(&second));
    assert_eq!(all_text(&operator.run(ADDRESS)), address(&second));
    operator.run("CONFIG SET maxclients 100");
    wait_until("the first is named again", || all_text(&client.run(ADDRESS)) == address(&master));
}

#[test]
fn a_member_that_restarts_with_an_empty_directory_names_no_master_until_it_is_added() {
    let [lost, second, _third] = cluster();
    let port = lost.port.to_string();
    drop(lost);
    let empty = Server::start(&["--port", &port]);
    let connect = || Connection::open(port.parse().expect("a port"));
    let mut operator = connect();
    operator.run("CLUSTER MYID");
    wait_until("it names no master", || !matches!(operator.run("SENTINEL MASTER disque"), Value::Array(_)));
    let mut misled = connect();
    assert!(text(&misled.run(ADDRESS)).starts_with("IDONTKNOW"));
    assert_eq!(misled.rest(), b"");
    let own = format!("127.0.0.1:{port}");
    let offer = format!("disque --cluster add {own} 127.0.0.1:");
    for node in [own.clone(), cluster::address(&second)] {
        wait_until("check offers to add it", || cluster::cluster(&["check", &node]).1.contains(&offer));
    }
    assert_eq!(cluster::cluster(&["add", &own, &cluster::address(&second)]).0, Some(0));
    wait_until("it names a master", || matches!(connect().run("SENTINEL MASTER disque"), Value::Array(_)));
    drop(empty);
}
