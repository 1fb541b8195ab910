//! ENQUEUE IN and CANCEL IN select jobs by exception, filter, whole body, and the ID of a dead letter's job.

use disque::types::Millis;

use crate::net::{Net, NodeNumber};

/// Adds a job at a node, dead-letters it there, and returns the ID that its worker saw.
fn fail(net: &mut Net, place: NodeNumber, body_and_options: &str, reason: &str) -> String {
    net.add_job(place, &format!("ADDJOB q {body_and_options}"));
    let id = net.take(place, "q").expect("it was added there");
    assert_eq!(net.call(place, &format!("NACK {id} DEAD REASON {reason}")), ":1");
    net.run(Millis(20));
    id
}

#[test]
fn an_error_selects_the_jobs_that_failed_alike_on_all_nodes() {
    let mut net = Net::cluster(3);
    for (place, reason) in [(0, "Timeout:17"), (1, "Timeout:4"), (2, "Timeout:17:retry"), (2, "Refused")] {
        fail(&mut net, place, "Timeout:17 0", reason);
    }
    assert_eq!(net.call(0, "ENQUEUE IN q STATE dead ERROR Timeout:99"), ":2");
    assert_eq!(net.call(0, "CANCEL IN q STATE dead ERROR Refuse"), ":0");
    assert_eq!(net.call(0, "CANCEL IN q STATE dead"), ":2");
}

#[test]
fn a_number_in_an_example_stands_for_any_number_unless_it_is_named_as_a_code() {
    let mut net = Net::cluster(3);
    for reason in ["order=404", "order=503", "order=500", "order=17", "status=503", "status=401"] {
        fail(&mut net, 1, "x 0", reason);
    }
    assert_eq!(net.call(0, "CANCEL IN q STATE dead ERROR order=503 FIND order=503"), ":1");
    assert_eq!(net.call(0, "CANCEL IN q STATE dead ERROR order=404"), ":3");
    assert_eq!(net.call(0, "CANCEL IN q STATE dead ERROR status=503"), ":1");
}

#[test]
fn an_example_leaves_the_status_codes_that_are_other_groups() {
    let mut net = Net::cluster(3);
    for (place, reason) in [503, 401, 503, 401, 401, 503].into_iter().enumerate() {
        fail(&mut net, place % 3, "x 0", &format!("answered={reason}"));
    }
    for order in 400..420 {
        fail(&mut net, order % 3, "x 0", &format!("order={order}"));
    }
    assert_eq!(net.call(0, "ENQUEUE IN q STATE dead ERROR answered=503"), ":3");
    assert_eq!(net.call(0, "CANCEL IN q STATE dead ERROR order=404"), ":20");
    assert_eq!(net.call(0, "CANCEL IN q STATE dead ERROR answered=*"), ":3");
}

#[test]
fn contains_and_where_read_the_whole_body_and_find_only_its_start() {
    let mut net = Net::cluster(3);
    let padding = "x".repeat(1000);
    for (place, name, total) in [(0, "M\\u00fcller", 5), (1, "M\\u00fcller", 500), (2, "Meier", 500)] {
        let body = format!(r#"{{"pad":"{padding}","name":"{name}","total":{total}}}"#);
        net.add_job(place, &format!("ADDJOB q {body} 0 DELAY 1h ATTR region eu"));
    }
    assert_eq!(net.call(0, "CANCEL IN q STATE delayed FIND Meier"), ":0");
    assert_eq!(net.call(0, "CANCEL IN q STATE delayed WHERE region=us"), ":0");
    assert_eq!(net.call(0, "CANCEL IN q STATE delayed CONTAINS MÜLLER WHERE BODY(total)>100"), ":1");
    assert_eq!(net.call(0, "CANCEL IN q STATE delayed CONTAINS meier"), ":1");
}

#[test]
fn the_id_in_a_workers_log_selects_the_dead_letter_also_after_a_redrive() {
    let mut net = Net::cluster(3);
    let id = fail(&mut net, 1, "x 0", "no");
    assert_eq!(net.call(0, &format!("ENQUEUE IN q STATE dead FIND {id}")), ":1");
    net.run(Millis(50));
    let again = net.take(1, "q").expect("it was redriven");
    net.call(1, &format!("NACK {again} DEAD"));
    net.run(Millis(50));
    assert_eq!(net.call(0, &format!("CANCEL IN other STATE dead FIND {id}")), ":0");
    assert_eq!(net.call(0, &format!("CANCEL IN q STATE dead FIND {id}")), ":1");
}

#[test]
fn the_new_conditions_are_refused_while_an_rc1_node_is_a_member() {
    let mut net = Net::cluster(3);
    fail(&mut net, 0, "x 0", "no");
    net.turn_rc1(2, true);
    net.run(Millis(3000));
    assert!(
        net.call(0, "CANCEL IN q STATE dead ERROR no").starts_with("-ERR A node of the cluster is too old")
    );
    assert!(net.call(0, "CANCEL IN q STATE dead FIND no").starts_with("-PARTIAL 1 job handled"));
}
