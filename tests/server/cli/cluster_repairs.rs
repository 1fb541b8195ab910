//! `disque --cluster` on clusters that were split, have lost nodes, or have a sick one.

use std::process::Command;

use crate::cli::cluster::{address, cluster, created, members, start};
use crate::clusters::meet;
use crate::support::{Server, lacks};
use crate::tools::{bodies, freeze, info, text, wait_until};

#[test]
fn a_node_that_was_split_off_can_be_added_again() {
    let servers: [Server; 3] = start();
    created(&servers);
    let (code, output) = cluster(&["split", &address(&servers[2])]);
    assert_eq!(code, Some(0), "{output}");
    let (code, output) = cluster(&["add", &address(&servers[2]), &address(&servers[0])]);
    assert_eq!(code, Some(0), "{output}");
    assert_eq!(servers.each_ref().map(members), [3, 3, 3]);
}

#[test]
fn two_lost_nodes_can_be_removed_one_after_the_other() {
    let servers: [Server; 4] = start();
    created(&servers);
    let [first, second, lost @ ..] = servers;
    let ids = lost.map(|server| text(&server.connect().run("CLUSTER MYID")));
    first.connect().run("CONFIG SET cluster-node-timeout 2000");
    wait_until("the nodes are seen to be down", || {
        let nodes = text(&first.connect().run("CLUSTER NODES"));
        ids.iter().all(|id| nodes.lines().any(|line| line.starts_with(id) && line.contains("fail")))
    });
    for id in &ids {
        let (code, output) = cluster(&["remove", "-p", &first.port.to_string(), id]);
        assert_eq!(code, Some(0), "{output}");
    }
    assert_eq!([&first, &second].map(members), [2, 2]);
}

#[test]
fn wait_does_not_approve_a_step_beside_a_node_that_takes_no_jobs() {
    let servers: [Server; 3] = start();
    created(&servers);
    let mut client = servers[2].connect();
    client.run(&format!("ADDJOB q {} 0 REPLICATE 1", "x".repeat(1 << 20)));
    client.run("CONFIG SET maxmemory 1mb");
    wait_until("it knows that it is full", || text(&client.run("INFO health")).contains("memory_full"));
    let (code, output) = cluster(&["wait", "--wait", "1", &address(&servers[0])]);
    assert!(code != Some(0) && output.contains(&address(&servers[2])), "{output}");
}

#[test]
fn wait_and_check_warn_of_nodes_that_went_down_together_until_they_are_removed() {
    let servers: [Server; 5] = std::array::from_fn(|_| Server::start(&["--cluster-node-timeout", "2000"]));
    created(&servers);
    let [first, _second, _third, lost @ ..] = servers;
    let wait = |seconds| cluster(&["wait", "--wait", seconds, &address(&first)]);
    assert_eq!(wait("60").0, Some(0));
    let ids = lost.each_ref().map(|server| text(&server.connect().run("CLUSTER MYID")));
    drop(lost);
    let warning = "jobs may exist only on the nodes that are down";
    wait_until("wait names the risk", || {
        let (code, output) = wait("1.5");
        assert_eq!(code, Some(1), "{output}");
        output.contains(warning)
    });
    assert!(cluster(&["check", &address(&first)]).1.contains(warning));
    let removals = ids.map(|id| cluster(&["remove", "-p", &first.port.to_string(), &id]));
    assert!(removals[0].1.contains(warning), "{removals:?}");
    assert_eq!(wait("60").0, Some(0), "{removals:?}");
}

#[test]
fn remove_refuses_a_running_node_that_it_cannot_drain() {
    let unreachable = format!("cluster-announce-port {}", crate::support::free_port());
    for setting in ["requirepass other cluster-auth off", &unreachable] {
        let servers: [Server; 2] = start();
        created(&servers);
        let mut client = servers[1].connect();
        let id = text(&client.run("CLUSTER MYID"));
        client.run(&format!("CONFIG SET cluster-announce-bus-port {} {setting}", servers[1].port + 10_000));
        wait_until("it is out of reach", || {
            cluster(&["check", &address(&servers[0])]).1.contains("cannot be reached")
        });
        let (code, output) = cluster(&["remove", "-p", &servers[0].port.to_string(), &id]);
        assert!(code == Some(1) && output.contains("is running, but cannot be drained"), "{output}");
        assert_eq!(members(&servers[0]), 2);
    }
}

#[test]
fn a_node_whose_announced_address_is_out_of_reach_is_called_down_only_if_it_stops_answering() {
    let servers: [Server; 3] = std::array::from_fn(|_| Server::start(&["--cluster-node-timeout", "600000"]));
    created(&servers);
    let announced = [&servers[1], &servers[2]].map(|server| {
        let (port, bus_port) = (crate::support::free_port(), server.port + 10_000);
        let settings = format!("cluster-announce-bus-port {bus_port} cluster-announce-port {port}");
        server.connect().run(&format!("CONFIG SET {settings} cluster-announce-hostname localhost"));
        format!("cannot reach it at its announced address, localhost:{port}")
    });
    let run = |action| cluster(&[action, &address(&servers[0])]);
    wait_until("check names both addresses", || {
        let (code, output) = run("check");
        let calls_them_down = output.contains("--cluster remove") || output.contains("are down");
        code == Some(1) && announced.iter().all(|text| output.contains(text)) && !calls_them_down
    });
    for action in ["split", "remove"] {
        wait_until(action, || run(action).1.contains("at its announced address"));
    }
    let _frozen = [&servers[1], &servers[2]].map(freeze);
    wait_until("check calls them down", || {
        let (_, output) = run("check");
        output.contains("are down") && !output.contains("announced address")
    });
}

#[test]
fn check_fails_on_a_lone_node_that_cannot_join() {
    let server = Server::start(&["--cluster-node-timeout", "600000"]);
    meet(&mut server.connect(), crate::support::free_port());
    let (code, output) = cluster(&["check", &address(&server)]);
    assert!(code == Some(1) && output.contains("unfinished handshake"), "{output}");
}

#[test]
fn check_only_notes_a_retired_seed() {
    let servers: [Server; 2] = start();
    created(&servers);
    let seeds = format!("{},127.0.0.1:{}", address(&servers[0]), crate::support::free_port());
    let third = Server::start(&["--cluster-seeds", &seeds]);
    wait_until("check passes during a handshake", || {
        let (code, output) = cluster(&["check", &address(&third)]);
        code == Some(0) && output.contains("unfinished handshake") && output.contains("3 nodes")
    });
}

#[test]
fn wait_and_check_count_only_the_nodes_that_stay() {
    let servers: [Server; 3] = start();
    created(&servers);
    servers[2].connect().run("ADDJOB q x 0");
    let last = address(&servers[2]);
    let undo = |server: &Server| format!("-p {} CLUSTER LEAVING no", server.port);
    let (_, output) = cluster(&["drain", &address(&servers[0])]);
    assert!(output.contains(&undo(&servers[0])), "{output}");
    for action in ["wait", "check"] {
        let (code, output) = cluster(&[action, &last]);
        assert!(
            code == Some(0) && output.contains(&undo(&servers[0])) && output.contains("2 nodes"),
            "{output}"
        );
        assert!(!output.contains("can be taken away"), "{output}");
    }
    cluster(&["drain", &address(&servers[1])]);
    for words in [&["wait", "--wait", "2", &last][..], &["check", &last]] {
        let (code, output) = cluster(words);
        assert!(
            code == Some(1) && servers[..2].iter().all(|server| output.contains(&undo(server))),
            "{output}"
        );
    }
    servers[..2].iter().for_each(|server| _ = server.connect().run("CLUSTER LEAVING no"));
    let (code, output) = cluster(&["wait", "--wait", "60", &last]);
    assert!(code == Some(0) && output.contains("One node can be taken away"), "{output}");
}

#[test]
fn wait_and_check_let_two_nodes_be_scaled_down_to_one() {
    let servers: [Server; 2] = start();
    created(&servers);
    servers[1].connect().run("ADDJOB q x 0");
    cluster(&["drain", &address(&servers[1])]);
    let (code, output) = cluster(&["wait", "--wait", "60", &address(&servers[0])]);
    assert!(code == Some(0) && output.contains("Do not take that node away"), "{output}");
    assert_eq!(cluster(&["check", &address(&servers[0])]).0, Some(0));
}

#[test]
fn check_names_both_ends_of_a_broken_link() {
    let servers: [Server; 2] = start();
    created(&servers);
    // With a secret that the other node lacks, this one closes its links and can open no new ones.
    servers[1]
        .connect()
        .run(&format!("CONFIG SET cluster-secret {} cluster-auth required", "0123".repeat(16)));
    servers[0].connect().run("CONFIG SET cluster-node-timeout 1000");
    let [near, far] = servers.each_ref().map(address);
    let names_link =
        |line: &str| line.contains(&near) && line.contains(&far) && line.contains("network between");
    wait_until("check names the link", || {
        let (code, output) = cluster(&["check", &near]);
        code == Some(1) && output.lines().any(names_link)
    });
}

#[test]
fn a_node_that_cannot_write_its_aof_is_drained_once_that_is_turned_off() {
    if lacks("prlimit") {
        return;
    }
    let servers = [Server::start(&["--appendonly", "yes"]), Server::start(&[])];
    created(&servers);
    let (mut operator, mut producer) = (servers[0].connect(), servers[0].connect());
    let body = "x".repeat(20_000);
    operator.run(&format!("ADDJOB q {body} 0 RETRY 0 REPLICATE 1"));
    let pid = servers[0].child.id().to_string();
    assert!(
        Command::new("prlimit").args(["--pid", &pid, "--fsize=10000"]).status().expect("it runs").success()
    );
    producer.send(&["ADDJOB", "unwritten", &body, "0"]);
    wait_until("the write fails", || info(&mut operator, "aof_last_write_status") == "err");
    let drain = |seconds| cluster(&["drain", &address(&servers[0]), "--wait", seconds]);
    assert_eq!(drain("0.5").0, Some(1));
    assert_eq!(text(&operator.run("CONFIG SET appendonly no")), "OK");
    assert_eq!(drain("60").0, Some(0));
    assert_eq!(bodies(&servers[1].connect().run("GETJOB TIMEOUT 20000 FROM q")), [body]);
}

#[test]
fn add_says_how_to_reset_a_node_that_was_removed() {
    let servers: [Server; 3] = start();
    created(&servers);
    let (removed, member) = (address(&servers[2]), address(&servers[0]));
    assert_eq!(cluster(&["remove", &removed]).0, Some(0));
    let (code, output) = cluster(&["add", &removed, &member]);
    assert!(code == Some(1) && output.contains("was removed from"), "{output}");
    let client = format!("disque -h 127.0.0.1 -p {} ", servers[2].port);
    for advice in output.trim_end().split(&client).skip(1) {
        assert_eq!(text(&servers[2].connect().run(advice.trim_end_matches("; "))), "OK", "{output}");
    }
    let (code, output) = cluster(&["add", &removed, &member]);
    assert_eq!(code, Some(0), "{output}");
    let (code, output) = cluster(&["wait", "--wait", "60", &member]);
    assert!(code == Some(0) && output.contains("3 nodes are up"), "{output}");
}

#[test]
fn wait_returns_for_a_single_node_unless_that_is_to_join_others() {
    let seed = format!("127.0.0.1:{}", crate::support::free_port());
    let (joining, single) = (Server::start(&["--cluster-seeds", &seed]), Server::start(&[]));
    single.connect().run("ADDJOB q x 0");
    let (code, output) = cluster(&["wait", "--wait", "30", &address(&single)]);
    assert!(code == Some(0) && output.contains("Do not take that node away"), "{output}");
    assert!(!output.contains("drain") && !output.contains("can be taken away"), "{output}");
    let (code, output) = cluster(&["wait", "--wait", "2", &address(&joining)]);
    assert!(code == Some(1) && output.contains("is alone"), "{output}");
}

#[test]
fn stuck_names_the_paused_topic_of_a_queue() {
    let server = Server::start(&[]);
    let mut client = server.connect();
    for command in ["QBIND orders invoices", "ADDJOB orders x 0", "PAUSE orders all bcast"] {
        client.run(command);
    }
    let (_, output) = cluster(&["stuck", &address(&server)]);
    assert!(
        output.starts_with("invoices: 1 job waits") && output.contains("PAUSE orders none BCAST"),
        "{output}"
    );
}
