//! `SHOW … GLOBAL`: the same answer at every node, its cost, and what it says beside silent and older nodes.

use disque::types::Millis;

use crate::net::{Net, NodeNumber};
use crate::support::{assert_error, cluster, each, field, pairs, values};

/// The steps of a job's life after its add, the status and the attempt that they lead to, and the error.
const STATES: &[(&str, &[&str], &str, &str, &str)] = &[
    ("PREPARED 60", &[], "prepared", "0", "nil"),
    ("PREPARED 60", &["ENQUEUE $"], "waiting", "0", "nil"),
    ("DELAY 60", &[], "delayed", "0", "nil"),
    ("AFTER 1 $other", &[], "delayed", "0", "nil"),
    ("", &[], "waiting", "0", "nil"),
    ("GROUP g", &["PAUSE q out bcast"], "waiting", "0", "nil"),
    ("", &["fetch"], "running", "1", "nil"),
    ("", &["fetch", "NACK $ DELAY 60 REASON refused"], "retrying", "1", "refused"),
    ("", &["fetch", "NACK $ REASON refused"], "waiting", "1", "refused"),
    ("", &["fetch", "NACK $ REASON refused", "fetch"], "running", "2", "refused"),
    ("", &["fetch", "NACK $ DELAY 60 NOCOUNT"], "delayed", "0", "nil"),
    ("RETRY 1", &["fetch", "wait"], "waiting", "1", "nil"),
    ("", &["fetch", "NACK $ DEAD REASON broken"], "failed", "1", "broken"),
    ("KEEP 60", &["fetch", "NACK $ DEAD REASON broken"], "failed", "1", "broken"),
    ("KEEP 60", &["fetch", "NACK $ DEAD", "QPURGE q.dead"], "failed", "0", "nil"),
    ("KEEP 60", &["fetch", "NACK $ DEAD", "ACKJOB $"], "succeeded", "0", "nil"),
    ("KEEP 60", &["fetch", "ACKJOB $ RESULT 42"], "succeeded", "0", "nil"),
    ("KEEP 60", &["CANCEL $"], "cancelled", "0", "nil"),
    ("KEEP 60 TTL 2", &["wait"], "expired", "0", "nil"),
    ("KEEP 60", &["QPURGE q"], "failed", "0", "nil"),
    ("", &["fetch", "NACK $ DEAD", "MOVE q.dead"], "waiting", "0", "nil"),
    (
        "",
        &["fetch", "NACK $ DEAD", "MOVE q.dead", "fetch", "NACK $ DEAD REASON again"],
        "failed",
        "1",
        "again",
    ),
    (
        "",
        &["fetch", "NACK $ DEAD", "MOVE q.dead", "fetch", "NACK $ DEAD", "MOVE q.dead", "fetch"],
        "running",
        "1",
        "nil",
    ),
];

/// Adds a job at node 0, and leads it through the steps, with a worker at another node each time. Returns its first and latest ID.
fn live(net: &mut Net, options: &str, steps: &[&str]) -> (String, String) {
    let other = net.add_job(0, "ADDJOB other x 0");
    let first =
        net.add_job(0, format!("ADDJOB q body 0 {}", options.trim().replace("$other", &other)).trim());
    let (mut latest, mut place) = (first.clone(), 0);
    for step in steps {
        match *step {
            "fetch" => {
                place = (place + 1) % net.nodes.len();
                latest = net.fetch(place, "FROM q").id;
            }
            "wait" => net.run(Millis(4000)),
            _ => {
                net.call_ok(place, &step.replace('$', &latest));
                net.run(Millis(if step.starts_with("MOVE") { 2000 } else { 200 }));
            }
        }
    }
    (first, latest)
}

fn status(net: &mut Net, place: NodeNumber, arguments: &str) -> Option<String> {
    net.field_of(place, &format!("SHOW {arguments}"), "status")
}

/// Returns the reply to SHOW … GLOBAL, how long it took, and how many messages it caused.
fn measured(net: &mut Net, place: NodeNumber, id: &str) -> (String, Millis, usize) {
    let messages =
        |net: &Net| ["ASKSHOW", "SHOWN"].iter().filter_map(|name| net.delivered.get(name)).sum::<usize>();
    let (start, before) = (net.now, messages(net));
    let reply = net.call(place, &format!("SHOW {id} GLOBAL FOLLOW"));
    let took = net.now.since(start);
    net.run(Millis(20));
    (reply, took, messages(net) - before)
}

fn places_with(net: &mut Net, id: &str, has_replica: bool) -> Vec<NodeNumber> {
    net.living().into_iter().filter(|place| net.show(*place, id, "state").is_some() == has_replica).collect()
}

#[test]
fn every_node_gives_the_same_answer_in_every_state() {
    each(
        pairs(STATES, &["REPLICATE 1", "REPLICATE 3"]),
        |((options, steps, status, attempt, error), replicas)| {
            let mut net = cluster(5);
            let (id, _) = live(&mut net, &format!("{options} {replicas}"), steps);
            for place in 0..5 {
                let reply = net.call(place, &format!("SHOW {id} GLOBAL FOLLOW"));
                let fields = ["status", "attempt", "error", "silent"]
                    .map(|name| field(&reply, name).unwrap_or_default());
                assert_eq!(fields, [status, attempt, error, "0"], "at {place}: {reply}");
            }
        },
    );
}

#[test]
fn the_reply_has_the_fields_of_the_node_that_knows_best() {
    let mut net = cluster(5);
    let (id, _) = live(
        &mut net,
        "KEEP 60 ATTR a b",
        &["fetch", "NACK $ REASON first", "fetch", "WORKING $ PROGRESS half"],
    );
    // The fields that count down, and their names.
    let steady = |reply: String| {
        Vec::from_iter(values(&reply).into_iter().filter(|value| value.parse::<u32>().is_err()))
    };
    let local = steady(net.call(2, &format!("SHOW {id} WORKER HISTORY")));
    assert!(local.contains(&"half".to_owned()) && local.contains(&"history".to_owned()));
    for place in 0..5 {
        let mut global = steady(net.call(place, &format!("SHOW {id} HISTORY GLOBAL WORKER")));
        let at = global.iter().position(|name| name == "status").unwrap();
        assert_eq!(
            Vec::from_iter(global.drain(at..at + 6)),
            ["status", "running", "attempt", "error", "first", "silent"]
        );
        assert!(global.drain(at..at + 8).skip(1).step_by(2).all(|reason| reason == "nil"));
        assert_eq!(global, local, "at {place}");
        assert_eq!(
            net.field_of(place, &format!("SHOW {id} GLOBAL WORKER"), "in-flight").as_deref(),
            Some("1")
        );
        assert!(!net.call(place, &format!("SHOW {id} GLOBAL")).contains("history"));
    }
    net.call_ok(2, &format!("ACKJOB {id} RESULT 42"));
    (0..5).for_each(|place| {
        assert_eq!(net.field_of(place, &format!("SHOW {id} GLOBAL"), "result").as_deref(), Some("42"))
    });
}

#[test]
fn a_long_body_is_not_sent_to_other_nodes_so_only_holders_show_it() {
    for (length, is_sent) in [(1, true), (16 << 10, true), ((16 << 10) + 1, false)] {
        let (mut net, body) = (cluster(3), "x".repeat(length));
        let id = net.add_job(0, &format!("ADDJOB q {body} 0 REPLICATE 2"));
        let holders = places_with(&mut net, &id, true);
        assert_eq!(holders.len(), 2);
        for place in 0..3 {
            let shown = net.field_of(place, &format!("SHOW {id} GLOBAL"), "body");
            let expected = if is_sent || holders.contains(&place) { &body } else { "nil" };
            assert!(shown.as_deref() == Some(expected), "{length} bytes at {place}");
        }
    }
}

#[test]
fn only_follow_goes_beyond_a_redrive_and_it_names_the_latest_job() {
    let mut net = cluster(5);
    let steps = [["fetch", "NACK $ DEAD", "MOVE q.dead"]; 7].concat();
    let (first, _) = live(&mut net, "KEEP 600", &steps);
    let latest = net.only_job("q").id;
    for place in 0..5 {
        assert_eq!(status(&mut net, place, &format!("{first} GLOBAL")).as_deref(), Some("failed"));
        assert_eq!(net.field_of(place, &format!("SHOW {first} GLOBAL FOLLOW"), "id"), Some(latest.clone()));
    }
    assert!(net.try_send(0, &format!("SHOW {first} FOLLOW")).is_err());
}

#[test]
fn a_dead_letter_comes_with_its_failed_job_until_it_is_moved_away() {
    let mut net = cluster(3);
    let (id, _) = live(&mut net, "KEEP 60", &["fetch", "NACK $ DEAD"]);
    let letter = net.only_job("q.dead").id;
    let reply = values(&net.call(0, &format!("SHOW {id} GLOBAL")));
    let nested = Vec::from_iter(reply.iter().skip_while(|name| *name != "letter").skip(1).take(4));
    assert_eq!(
        (&reply[1], nested),
        (&id, Vec::from_iter(&["id".to_owned(), letter, "queue".to_owned(), "q.dead".to_owned()]))
    );
    net.call_ok(0, "MOVE q.dead archive");
    net.run(Millis(200));
    net.only_job("archive");
    let reply = net.call(0, &format!("SHOW {id} GLOBAL FOLLOW"));
    assert_eq!(["status", "letter"].map(|name| field(&reply, name)), [Some("failed".to_owned()), None]);
}

#[test]
fn a_node_with_a_replica_asks_only_the_owner_and_the_former_one() {
    each(
        pairs(
            &[3, 9],
            &[&["fetch"][..], &["fetch", "NACK $ DEAD"], &["fetch", "NACK $ DEAD", "MOVE q.dead"]],
        ),
        |(nodes, steps)| {
            let mut net = cluster(nodes);
            let (id, _) = live(&mut net, "KEEP 60", steps);
            let costs = Vec::from_iter(
                places_with(&mut net, &id, true).into_iter().map(|place| measured(&mut net, place, &id).2),
            );
            assert!(costs.len() >= 3 && costs.iter().all(|messages| *messages <= 4), "{costs:?}");
        },
    );
}

#[test]
fn a_silent_node_without_a_replica_delays_only_the_reason_for_a_wait() {
    each([&[][..], &["fetch", "NACK $ DEAD"], &["fetch", "ACKJOB $"]], |steps| {
        let mut net = cluster(7);
        let (id, _) = live(&mut net, "KEEP 60", steps);
        net.call_ok(0, "QPURGE other");
        let silent = places_with(&mut net, &id, false)[0];
        net.freeze(silent);
        for place in (0..7).filter(|place| *place != silent) {
            let (reply, took, _) = measured(&mut net, place, &id);
            // The silent node may have a worker for a waiting job.
            let limit = if steps.is_empty() { Millis(270) } else { Millis(20) };
            assert!(field(&reply, "silent").as_deref() == Some("0") && took < limit, "{took:?}: {reply}");
        }
    });
}

#[test]
fn beside_a_silent_owner_a_replica_answers_and_says_so() {
    let mut net = cluster(5);
    let (id, _) = live(&mut net, "DELAY 60", &[]);
    let places = [places_with(&mut net, &id, true)[1], places_with(&mut net, &id, false)[0]];
    net.freeze(0);
    for place in places {
        let (reply, took, _) = measured(&mut net, place, &id);
        assert_eq!(["status", "silent"].map(|name| field(&reply, name).unwrap()), ["delayed", "1"]);
        assert!(took <= Millis(1010), "{took:?}");
    }
}

#[test]
fn an_unknown_job_differs_from_one_whose_node_may_be_silent() {
    let mut net = cluster(3);
    let (gone, _) = live(&mut net, "", &["fetch", "ACKJOB $"]);
    let alone = net.add_job(2, "ADDJOB q x 0 REPLICATE 1");
    assert_eq!(values(&measured(&mut net, 0, &gone).0), ["nil"]);
    net.freeze(2);
    for id in [&gone, &alone] {
        let (reply, took, _) = measured(&mut net, 0, id);
        assert_error(&reply, "PARTIAL");
        assert!(took <= Millis(1010), "{took:?}");
    }
    net.run(Millis(10_000));
    assert_eq!(
        values(&measured(&mut net, 0, &gone).0),
        ["nil"],
        "a failed node counts only for the jobs that it has added"
    );
    let (reply, took, _) = measured(&mut net, 0, &alone);
    assert!(reply.starts_with("-PARTIAL") && took < Millis(20), "{took:?}: {reply}");
    net.thaw(2);
    net.run(Millis(3000));
    assert_eq!(status(&mut net, 0, &format!("{alone} GLOBAL")).as_deref(), Some("waiting"));
}

#[test]
fn beside_an_rc1_node_the_answer_is_right_or_refused() {
    let mut net = cluster(3);
    net.turn_rc1(2, true);
    let [at_new, at_old] = [1, 2].map(|place| net.add_job(place, &format!("ADDJOB q{place} x 0")));
    let (gone, _) = live(&mut net, "", &["fetch", "ACKJOB $"]);
    assert_eq!(status(&mut net, 0, &format!("{at_new} GLOBAL")).as_deref(), Some("waiting"));
    for id in [at_old, gone] {
        assert_error(&net.call(0, &format!("SHOW {id} GLOBAL")), "ERR A node of the cluster is too old");
    }
}

#[test]
fn a_job_has_not_ended_while_deljob_leaves_it_on_other_nodes() {
    // DELJOB runs at the owner or at another holder. The job is asked for at once, or after repair has brought it back.
    each(pairs(&[0, 1], &[0, 20_000]), |(place, pause)| {
        let mut net = cluster(3);
        let id = net.add_job(0, "ADDJOB q body 0 REPLICATE 3 RETRY 2 KEEP 1h");
        let waiter = net.send(place, &format!("WAITJOB TIMEOUT 60000 {id}"));
        assert_eq!(net.call(place, &format!("DELJOB {id}")), ":1");
        net.run(Millis(pause));
        assert_eq!(status(&mut net, place, &format!("{id} GLOBAL")).as_deref(), Some("waiting"));
        assert_eq!(net.call(place, &format!("CANCEL BATCH {id}")), ":1");
        let end = net.await_answer(place, waiter, Millis(5000)).expect("the job has ended");
        assert!(end.contains("cancelled"), "{end}");
        assert_eq!(status(&mut net, place, &format!("{id} GLOBAL")).as_deref(), Some("cancelled"));
    });
}
