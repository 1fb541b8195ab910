//! Damage to the policies in one node's `nodes.conf` does not spread.

use disque::bus::{CHANGES_FOLLOW, NodesConf, change_lines};
use disque::types::{Millis, PolicyRow};

use crate::net::{Net, ip};

/// Returns a cluster whose queue was purged and has got a job since. Its first node has stopped.
fn after_a_purge(nodes: usize) -> Net {
    let mut net = Net::cluster(nodes);
    net.call_ok(0, "QPURGE q");
    net.run(Millis(1000));
    net.add_job(0, "ADDJOB q x 0");
    net.stop(0);
    net
}

/// Returns the file with a purge that lies years ahead.
fn with_later_purge(conf: &NodesConf) -> String {
    let text = conf.to_string();
    assert!(text.contains("/18000"), "{text}");
    text.replace("/18000", "/19000")
}

#[test]
fn a_damaged_purge_deletes_no_job_and_the_peers_replace_it() {
    let mut net = after_a_purge(3);
    let conf = NodesConf::parse(with_later_purge(&net.nodes[0].disk).as_bytes()).expect("it has peers");
    let place = net.start(ip(1), net.nodes[0].settings.clone(), conf);
    net.run(Millis(10_000));
    assert_eq!(net.jobs(), 3);
    assert_eq!(net.nodes[place].disk.policies, net.nodes[0].disk.policies);
}

#[test]
fn no_damaged_byte_changes_a_row_of_the_table_or_an_appended_one() {
    let conf = after_a_purge(2).nodes.remove(0).disk;
    let text = format!("{conf}{CHANGES_FOLLOW}\n{}", change_lines(&conf.policies));
    for (at, byte) in (0..text.len()).flat_map(|at| b"7/ \n".map(|byte| (at, byte))) {
        let mut damaged = text.clone().into_bytes();
        damaged[at] = byte;
        let rows = NodesConf::parse(&damaged).map_or(Vec::new(), |read| read.policies);
        assert!(rows.iter().all(|row| conf.policies.contains(row)), "{}", damaged.escape_ascii());
    }
}

#[test]
fn a_row_that_no_peer_can_replace_stops_the_start_until_its_checksum_is_deleted() {
    let mut with_user = after_a_purge(2).nodes.remove(0).disk;
    with_user.policies[0].field = PolicyRow::USER.into();
    for conf in [after_a_purge(1).nodes.remove(0).disk, with_user] {
        let text = with_later_purge(&conf).replace("acl-user", "acl-usar").replace('\n', "\n\n");
        let error = NodesConf::parse(text.as_bytes()).expect_err("the row is damaged").to_string();
        let mut lines = Vec::from_iter(text.lines());
        let at = lines.iter().position(|line| line.contains("checksum")).expect("the row has one");
        assert!(error.starts_with(&format!("line {}: ", at + 1)), "{error}");
        lines.remove(at);
        assert_eq!(NodesConf::parse(lines.join("\r\n").as_bytes()).map(|read| read.policies.len()), Ok(1));
    }
}
