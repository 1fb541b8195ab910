//! Checks the table of conditions and purposes in src/engine/cluster/purposes.md against a running cluster.

use disque::types::Millis;

use crate::net::{Net, NodeNumber, id};

const OBSERVER: NodeNumber = 0;
const MEMBER: NodeNumber = 2;

fn purposes(net: &Net) -> Vec<(&'static str, bool)> {
    net.nodes[OBSERVER].engine.monitoring().purposes_of(&id(MEMBER + 1)).to_vec()
}

/// Returns a cluster in which `MEMBER` is in the condition that heads a column.
fn cluster_with(condition: &str) -> Net {
    let mut net = Net::cluster(3);
    net.enable_aof(&[0, 1, 2]);
    net.add_job(OBSERVER, "ADDJOB q x 0");
    let mut time = Millis(500);
    match condition {
        "healthy" => {}
        "brief stall" => {
            net.stall(MEMBER);
            net.call_within(OBSERVER, "ADDJOB q x 0", Millis(100));
            time = Millis(0);
        }
        "stalled" => {
            net.stall(MEMBER);
            net.run_until(Millis(2200), |net| purposes(net).contains(&("unawaited_peers", true)));
        }
        "slow disk" => {
            net.nodes[MEMBER].syncs_always = true;
            net.let_disk_hang(MEMBER, true);
            net.call_within(OBSERVER, "ADDJOB q x 0", Millis(1100));
            time = Millis(1500);
        }
        "full memory" => net.set_short_of_memory(MEMBER, true),
        "full disk" => net.set_disk_failing(MEMBER, true),
        "at maxclients" => net.control(MEMBER, disque::engine::Control::AtMaxClients(true)),
        "drained" => _ = net.call(MEMBER, "CLUSTER LEAVING yes"),
        "restarted empty" => {
            net.kill(MEMBER);
            net.restart(MEMBER);
        }
        "broken link" => {
            net.cut(OBSERVER, MEMBER);
            net.cut(MEMBER, OBSERVER);
            time = Millis(4000);
        }
        "cut off" => {
            net.cut_off(MEMBER);
            time = Millis(4000);
        }
        "stopped" => net.stop(MEMBER),
        "failed" => {
            net.kill(MEMBER);
            time = Millis(20_000);
        }
        other => panic!("no script puts a member into the condition {other:?}"),
    }
    net.run(time);
    net
}

#[test]
fn each_purpose_includes_a_member_in_the_conditions_that_the_table_says() {
    let page = include_str!("../../../src/engine/cluster/purposes.md");
    let lines = page
        .lines()
        .skip_while(|line| !line.starts_with("| Purpose"))
        .take_while(|line| line.starts_with('|'));
    let table: Vec<Vec<&str>> =
        lines.map(|line| line[1..line.len() - 1].split('|').map(str::trim).collect()).collect();
    let mut wrong = Vec::new();
    for (column, condition) in table[0].iter().enumerate().skip(2) {
        let actual = purposes(&cluster_with(condition));
        assert_eq!(actual.len(), table[2..].len());
        for (row, (purpose, is_included)) in table[2..].iter().zip(actual) {
            assert_eq!(row[0].trim_matches('`'), purpose);
            if row[column] != if is_included { "x" } else { "" } {
                wrong.push(format!("{purpose}, {condition}: {is_included}"));
            }
        }
    }
    assert_eq!(wrong, [""; 0]);
}
