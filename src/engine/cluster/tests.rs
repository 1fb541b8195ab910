//! Tests the node table's rows and the CLUSTER commands, through a whole engine.

use super::*;
use crate::bus::{Header, Message};
use crate::engine::api::request::ClusterRequest;
use crate::engine::api::{Reply, Request};
use crate::engine::{ClientId, Effect, Engine, Input, PeerLinkId, Seed, Via};

const NOW: UnixMillis = UnixMillis(1_800_000_000_000);

fn id(n: u8) -> NodeId {
    NodeId::from_bytes([n; 20])
}

fn engine(text: &str) -> Engine {
    let me = format!("{} 10.0.0.1:7711 myself 0 0 connected\n", id(1));
    let conf = NodesConf::parse(format!("{me}{text}").as_bytes()).expect("a node table");
    Engine::new(EngineSettings::default(), &conf, Seed([9; 32]), NOW)
}

fn ask(engine: &mut Engine, request: ClusterRequest) -> Effects {
    let mut out = Effects::new();
    engine.step(NOW, Input::Request { client: ClientId(1), request: Request::Cluster(request) }, &mut out);
    assert_eq!(engine.audit(), Ok(()));
    out
}

/// Makes node `n` a member: runs CLUSTER MEET for its address, and answers the handshake.
fn join(engine: &mut Engine, n: u8) {
    let ip = IpAddr::from([10, 0, 0, n]);
    ask(engine, ClusterRequest::Meet { ip, port: 7711, bus_port: 17_711 });
    let mut out = Effects::new();
    engine.advance(NOW, &mut out);
    let opened = |effect: &Effect| match effect {
        Effect::OpenLink { link, address } if address.ip() == ip => Some(*link),
        _ => None,
    };
    let link = out.iter().find_map(opened).expect("a link is opened");
    engine.step(NOW, Input::LinkUp { link }, &mut out);
    pong(engine, link, n);
}

fn pong(engine: &mut Engine, link: LinkId, n: u8) {
    let header = Header { sender: id(n), ..engine.header() };
    let message = Message::Pong { gossip: Vec::new() };
    let mut out = Effects::new();
    engine.step(NOW, Input::Message { via: Via::Own(link), header: &header, message }, &mut out);
    assert_eq!(engine.audit(), Ok(()));
}

/// Behind NAT, a node's source address accepts no connections. If that address were stored, a node that restarts
/// while trying it would never find the peer again.
#[test]
fn an_address_is_stored_when_the_node_has_answered_there() {
    let mut engine = engine(&format!("{} 10.0.0.2:7711 noflags 0 0 connected\n", id(2)));
    let seen = IpAddr::from([10, 0, 9, 2]);
    let header = Header { sender: id(2), ..engine.header() };
    let via = Via::Peer { link: PeerLinkId(1), from: seen, to: IpAddr::from([10, 0, 0, 1]) };
    let mut out = Effects::new();
    let message = Message::Ping { gossip: Vec::new() };
    engine.step(NOW, Input::Message { via, header: &header, message }, &mut out);
    engine.advance(NOW, &mut out);
    let opened = |effect: &Effect| match effect {
        Effect::OpenLink { link, address } if address.ip() == seen => Some(*link),
        _ => None,
    };
    let link = out.iter().find_map(opened).expect("it is looked for there");
    let stored = |engine: &Engine| engine.nodes_conf().nodes[1].ip;
    assert_eq!(stored(&engine), Some(IpAddr::from([10, 0, 0, 2])));
    engine.step(NOW, Input::LinkUp { link }, &mut out);
    pong(&mut engine, link, 2);
    assert_eq!(stored(&engine), Some(seen));
}

#[test]
fn a_table_comes_back_as_it_was_stored() {
    let text = format!(
        "{} 10.0.0.2:7711 noflags 0 1795314702439 connected\n\
         {} ::1:7712 fail,leaving 1795314703243 1795314702439 disconnected\n\
         {} :0 noaddr 1795314709558 1795314707555 disconnected\n\
         {} 10.0.0.9:7711 handshake 0 0 disconnected\n\
         vars bus-port {}@4000\nvars forgotten {}@{}\nvars currentEpoch 0\n",
        id(2),
        id(3),
        id(4),
        id(5),
        id(3),
        id(6),
        NOW.0 + 5000,
    );
    let engine = engine(&text);
    let table = &engine.local.nodes.table;
    let row = |n| &table[table.find_member(&id(n)).expect("a member")];
    assert_eq!(row(2).address, Address::new(IpAddr::from([10, 0, 0, 2]), 7711, None));
    assert!(row(3).fail && row(3).leaving && !row(3).pfail);
    assert_eq!(row(3).address.map(|address| address.bus_port), Some(4000));
    assert_eq!((row(3).ping_sent, row(3).pong_received), (Some(NOW), Some(NOW)), "times are of the last run");
    assert_eq!(row(4).address, None);
    assert_eq!(table.find(&id(5)), None, "a handshake was no member");
    assert_eq!(
        engine.local.nodes.ip, None,
        "the node may have another address now, and hears it from its peers"
    );
    let stored = engine.nodes_conf();
    assert_eq!(stored.forgotten, [(id(6), NOW + Millis(5000))]);
    let flags = |n| stored.nodes.iter().find(|line| line.id == id(n)).map(|line| line.flags.to_string());
    assert_eq!(
        [2, 3, 4].map(flags),
        ["noflags", "fail,leaving", "noaddr"].map(|words| Some(words.to_owned()))
    );
}

/// RC1 drops the names of nodes that it does not know from a job's list of holders.
#[test]
fn a_holder_that_is_no_member_keeps_its_row_when_it_becomes_one() {
    let mut engine = engine("");
    assert_eq!(engine.local.holder_row(id(1)), Some(NodeIndex::MYSELF));
    let row = engine.local.holder_row(id(2)).expect("a non-member gets a row");
    assert_eq!(engine.local.holder_row(id(2)), Some(row), "it has one row");
    assert!(engine.local.nodes.is_alone() && engine.local.nodes.known() == 1, "it is not shown");
    join(&mut engine, 2);
    assert_eq!(engine.local.nodes.table.find_member(&id(2)), Some(row));
    assert_eq!(engine.local.holder_row(id(2)), Some(row));
}

#[test]
fn non_member_rows_are_bounded_and_can_be_freed() {
    let mut engine = engine("");
    let rows: Vec<NodeIndex> =
        (10..10 + MAX_NON_MEMBERS as u8).filter_map(|n| engine.local.holder_row(id(n))).collect();
    assert_eq!(rows.len(), MAX_NON_MEMBERS);
    assert_eq!((engine.local.holder_row(id(99)), engine.local.nodes.non_members_refused), (None, 1));
    engine.local.nodes.release_row(rows[3]);
    assert_eq!(engine.local.holder_row(id(99)), Some(rows[3]));
    assert_eq!(engine.audit(), Ok(()));
}

/// Jobs keep referring to the row of a node that was forgotten, and it is
/// the same row when the node comes back.
#[test]
fn a_forgotten_node_keeps_its_row_until_it_is_released_or_returns() {
    let mut engine = engine("");
    join(&mut engine, 2);
    let row = engine.local.nodes.table.find_member(&id(2)).expect("a member");
    ask(&mut engine, ClusterRequest::Forget { id: id(2) });
    assert_eq!(engine.local.nodes.table[row].standing, Standing::Forgotten);
    assert_eq!(engine.local.holder_row(id(2)), None, "no job may name it again");
    join(&mut engine, 2);
    assert_eq!(engine.local.nodes.table.find_member(&id(2)), Some(row));
    engine.local.nodes.release_row(row);
    assert_eq!(engine.local.nodes.table.find_member(&id(2)), Some(row), "a member keeps its row");
    ask(&mut engine, ClusterRequest::Forget { id: id(2) });
    engine.local.nodes.release_row(row);
    assert_eq!(engine.local.nodes.table.find(&id(2)), None);
    assert_eq!(engine.local.holder_row(id(2)), None, "it is still forgotten");
}

/// A non-member that holds jobs and will never come back can be forgotten like a member.
#[test]
fn a_non_member_can_be_forgotten() {
    let mut engine = engine("");
    let row = engine.local.holder_row(id(2)).expect("a non-member gets a row");
    let out = ask(&mut engine, ClusterRequest::Forget { id: id(2) });
    assert!(matches!(out.iter().last(), Some(Effect::Reply { reply: Reply::Ok, .. })));
    assert_eq!(engine.local.nodes.table[row].standing, Standing::Forgotten);
}

/// OK must mean that the change is on disk.
#[test]
fn a_change_is_saved_once_before_the_reply() {
    let mut engine = engine(&format!("{} 10.0.0.2:7711 noflags 0 0 connected\n", id(2)));
    let changes = [
        ClusterRequest::SetLeaving(true),
        ClusterRequest::SaveConfig,
        ClusterRequest::Forget { id: id(2) },
        ClusterRequest::Reset { hard: false },
    ];
    for request in changes {
        let what = format!("{request:?}");
        let out = ask(&mut engine, request);
        let saves = out.iter().filter(|effect| matches!(effect, Effect::SaveNodes(_))).count();
        assert_eq!(saves, 1, "{what}");
        assert!(matches!(out.iter().last(), Some(Effect::Reply { reply: Reply::Ok, .. })), "{what}");
    }
    for request in
        [ClusterRequest::Nodes, ClusterRequest::MyId, ClusterRequest::Info, ClusterRequest::IsLeaving]
    {
        assert_eq!(ask(&mut engine, request).iter().count(), 1);
    }
}
