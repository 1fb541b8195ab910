//! Nodes that start from copies of one data directory, and so have the same ID.

use std::fs;

use crate::cli::cluster::{address, cluster};
use crate::clusters::wait_until_joined;
use crate::support::{Connection, Scratch, Server, free_port};
use crate::tools::{bodies, info_number, launch, launch_at, text, wait_until, words};

fn is_ready(http_port: u16) -> bool {
    let mut probe = Connection::open(http_port);
    probe.send_raw(b"GET /health/ready HTTP/1.0\r\n\r\n");
    String::from_utf8_lossy(&probe.rest()).split(' ').nth(1) == Some("200")
}

#[test]
fn copies_of_one_node_confirm_no_job_until_they_have_ids_of_their_own() {
    let dirs = [(); 3].map(|()| Scratch::new());
    let table = |at: usize| dirs[at].path().join("nodes.conf");
    let mut image = launch(dirs[0].path(), |port| words(&format!("--port {port} --bind 127.0.0.1")));
    image.connect().send(&["SHUTDOWN"]);
    image.wait();
    (1..3).for_each(|at| _ = fs::copy(table(0), table(at)).unwrap());
    let (ports, http_ports) = ([(); 3].map(|()| free_port()), [(); 3].map(|()| free_port()));
    let seeds = ports.map(|port| format!("127.0.0.1:{port}")).join(" ");
    let start = |at: usize| -> Server {
        let (port, http) = (ports[at], http_ports[at]);
        let options = "--bind 127.0.0.1 --appendonly yes --appendfsync always --logfile log";
        let args = format!("--port {port} --http-port {http} {options} --cluster-seeds {seeds}");
        launch_at(port, dirs[at].path(), &words(&args), b"").unwrap()
    };
    let mut nodes = Vec::from_iter((0..3).map(start));
    for (node, http_port) in nodes.iter().zip(http_ports) {
        let mut client = node.connect();
        wait_until("it has found a copy", || {
            text(&client.run("INFO health")).contains("condition_duplicate_id")
        });
        assert!(text(&client.run("ADDJOB q x 0")).starts_with("NOREPL"));
        assert!(!is_ready(http_port));
        assert!(text(&client.run("ADDJOB q kept 0 REPLICATE 1")).starts_with("D-"));
    }
    let (code, report) = cluster(&["check", &address(&nodes[0])]);
    assert!(code == Some(1) && report.contains("delete their nodes.conf"), "{report}");

    nodes.truncate(1);
    (1..3).for_each(|at| fs::remove_file(table(at)).unwrap());
    nodes.extend((1..3).map(start));
    wait_until_joined(&nodes);
    for (node, http_port) in nodes.iter().zip(http_ports) {
        let mut client = node.connect();
        wait_until("it is ready", || {
            is_ready(http_port) && info_number(&mut client, "cluster_unmet_seeds") == 0
        });
        wait_until("the condition has ended", || {
            !text(&client.run("INFO health")).contains("condition_duplicate_id")
        });
        assert_eq!(bodies(&client.run("GETJOB FROM q")), ["kept"]);
        assert!(text(&client.run("ADDJOB other x 0 REPLICATE 3")).starts_with("D-"));
    }
}
