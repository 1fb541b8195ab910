//! Filters with BODY see bodies that are on disk.

use std::collections::BTreeSet;
use std::fs;

use disque::resp::Value;

use crate::limits::memory_relief::{ids_of, pipeline};
use crate::storage::spill::{add, join, push_out, start};
use crate::storage::spill_faults::{cut_off, place_of};
use crate::support::{Connection, Scratch};
use crate::tools::{bodies, info_number, text, wait_until};

#[test]
fn a_scan_and_a_move_into_a_topic_find_spilled_bodies() {
    let dir = Scratch::new();
    let (_server, mut client) = start(dir.path(), "");
    let add = |n: usize| format!("ADDJOB q [{},{}] 0", n % 4, "1".repeat(1000));
    let ids: Vec<String> =
        (0..400).flat_map(|n| pipeline(&mut client, vec![add(n)])).flat_map(|id| ids_of(&id)).collect();
    push_out(&mut client, "filler");

    let (mut cursor, mut found) = ("0".to_owned(), BTreeSet::new());
    wait_until("the scan ends", || {
        let reply = client.run(&format!("JSCAN {cursor} BUSYLOOP QUEUE q WHERE BODY(0)=0"));
        let Value::Array(page) = &reply else { panic!("{reply:?}") };
        found.extend(ids_of(&page[1]));
        cursor = text(&page[0]);
        cursor == "0"
    });
    assert_eq!(found, ids.into_iter().step_by(4).collect());

    client.run("QBIND t ones WHERE BODY(0)=1");
    client.run("MOVE q t WHERE BODY(0)>0");
    let ended = Value::Array(vec![Value::bulk("state"), Value::bulk("ended")]);
    wait_until(
        "the move ends",
        || matches!(client.run("MOVE q STATE"), Value::Array(rows) if rows[0] == ended),
    );
    assert_eq!(["q", "ones"].map(|queue| client.run(&format!("QLEN {queue}"))), [100, 100].map(Value::Int));
}

#[test]
fn a_spilled_dead_letter_that_matches_no_binding_stays_in_the_topic() {
    let dir = Scratch::new();
    let (_server, mut client) = start(dir.path(), "");
    let body = format!("[1,{}]", "1".repeat(1000));
    let id = text(&client.run(&format!("ADDJOB q {body} 0")));
    push_out(&mut client, "filler");
    assert_eq!(client.run("QBIND q.dead other WHERE BODY(0)=2"), Value::ok());
    assert_eq!(client.run(&format!("NACK {id} DEAD")), Value::Int(1));
    wait_until("it is queued", || client.run("QLEN q.dead") == Value::Int(1));
    assert_eq!(bodies(&client.run("QPEEK q.dead 1")), [body]);
}

#[test]
fn spilled_dead_letters_and_status_checks_reach_only_the_queues_whose_filters_they_pass() {
    let dirs: [Scratch; 2] = std::array::from_fn(|_| Scratch::new());
    let (first, mut client) = join(dirs[0].path(), &[]);
    let (_second, mut other) = join(dirs[1].path(), &[&first]);
    let body = |n: usize| format!("[{n},{}]", "1".repeat(1000));
    let ids = [1, 2].map(|n| text(&client.run(&format!("ADDJOB q {} 0 REPLICATE {n}", body(n)))));
    let prepared = text(&client.run(&format!("ADDJOB p {} 0 REPLICATE 2 PREPARED 1s", body(3))));
    push_out(&mut client, "filler");
    client.run("QPURGE filler");
    for (topic, n) in [("q.dead", 1), ("q.dead", 2), ("p.check", 3), ("p.check", 4)] {
        assert_eq!(client.run(&format!("QBIND {topic} to{n} WHERE BODY(0)={n}")), Value::ok());
    }
    for id in ids {
        assert_eq!(client.run(&format!("NACK {id} DEAD")), Value::Int(1));
    }
    for n in 1..=3 {
        let jobs = client.run(&format!("GETJOB FROM to{n}"));
        assert_eq!(bodies(&jobs), [body(n)]);
        client.run(&format!("ACKJOB {}", ids_of(&jobs)[0]));
    }
    assert_eq!([1, 2, 4].map(|n| client.run(&format!("QLEN to{n}"))), [0; 3].map(Value::Int));
    client.run(&format!("CANCEL {prepared}"));
    wait_until("no replica is left", || {
        [&mut client, &mut other].into_iter().all(|node| info_number(node, "registered_jobs") == 0)
    });
}

/// Runs a MOVE of the queue `q`, and returns its last state.
fn move_to(client: &mut Connection, arguments: &[&str]) -> String {
    client.send(&[&["MOVE", "q"], arguments].concat());
    assert_eq!(client.reply(), Value::ok());
    let mut state = String::new();
    wait_until("the move ends", || {
        let Value::Array(rows) = client.run("MOVE q STATE") else { panic!("no rows") };
        let Value::Array(first) = &rows[0] else { panic!("{rows:?}") };
        state = text(&first[1]);
        state != "running"
    });
    state
}

#[test]
fn a_move_that_skips_an_unreadable_body_is_partial_and_can_be_repeated() {
    let dir = Scratch::new();
    let (_server, mut client) = start(dir.path(), "");
    add(&mut client, "q", 5000..5003, "");
    push_out(&mut client, "filler");
    let path = place_of(dir.path(), 5000).0;
    let whole = cut_off(&path);
    client.run("QBIND t bound WHERE BODY(a)=1");
    assert_eq!(move_to(&mut client, &["r", "WHERE", "BODY(a)=1"]), "partial");
    assert_eq!(move_to(&mut client, &["r", "WHERE", "BODY(a)=1 AND b=1"]), "ended");
    assert_eq!(move_to(&mut client, &["t"]), "partial");
    assert_eq!(client.run("QLEN q"), Value::Int(3));
    fs::write(&path, whole).expect("it is writable");
    assert_eq!(move_to(&mut client, &["t"]), "ended");
    assert_eq!(client.run("QLEN q"), Value::Int(0));
}
