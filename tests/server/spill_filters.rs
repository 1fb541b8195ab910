//! Filters with BODY see bodies that are on disk.

use std::collections::BTreeSet;

use disque::resp::Value;

use crate::memory_relief::{ids_of, pipeline};
use crate::spill::{push_out, start};
use crate::support::Scratch;
use crate::tools::{text, wait_until};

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
