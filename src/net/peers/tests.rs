//! Tests outgoing links against local sockets, without an engine.
//!
//! `Peers` lists failed links in `downs`, open outgoing links in `own`, and links with output to flush in
//! `dirty`.

use std::io::Read as _;
use std::net::{Ipv4Addr, TcpListener};
use std::time::{Duration, Instant};

use mio::{Events, Poll};

use super::*;
use crate::bus::internal::{Message, decode};
use crate::bus::{FrameReader, Header, MAX_FRAME_LEN};
use crate::config::{ByteSize, Configuration};
use crate::engine::SendTo;
use crate::net::reactor::tokens::{Source, source};
use crate::types::NodeId;

const NOW: UnixMillis = UnixMillis(1_795_314_519_500);
const TEST_TIMEOUT: Duration = Duration::from_secs(20);

struct Harness {
    bus: Peers,
    poll: Poll,
    config: Configuration,
}

impl Harness {
    fn new() -> Harness {
        Harness { bus: Peers::new(NOW), poll: Poll::new().unwrap(), config: Configuration::default() }
    }

    fn open(&mut self, id: u64, address: SocketAddr) {
        let cx = LinkContext { registry: self.poll.registry(), config: &self.config, now: NOW };
        self.bus.open_link(LinkId(id), address, cx);
    }

    fn close(&mut self, id: u64) {
        let cx = LinkContext { registry: self.poll.registry(), config: &self.config, now: NOW };
        self.bus.close_link(LinkId(id), cx);
    }

    fn send(&mut self, id: u64, message: &Message<'_>) {
        let cx = LinkContext { registry: self.poll.registry(), config: &self.config, now: NOW };
        self.bus.send(SendTo::Own(LinkId(id)), &header(), message, cx);
    }

    fn flush(&mut self) {
        for slot in std::mem::take(&mut self.bus.dirty) {
            self.bus.links.get_mut(slot).unwrap().dirty = false;
            self.bus.write(slot, self.poll.registry());
        }
    }

    /// Waits until a link is connected or lost.
    fn connect(&mut self) -> Option<LinkId> {
        let mut events = Events::with_capacity(8);
        let until = Instant::now() + TEST_TIMEOUT;
        while Instant::now() < until && self.bus.downs.is_empty() {
            self.poll.poll(&mut events, Some(Duration::from_millis(100))).unwrap();
            for event in &events {
                let Source::Link(slot) = source(event.token()) else { panic!("{event:?}") };
                let up = self.bus.finish_connecting(slot, self.poll.registry());
                if up.is_some() {
                    return up;
                }
            }
        }
        None
    }
}

fn header() -> Header {
    let sender = NodeId::from_bytes([7; 20]);
    Header { sender, ip: None, port: 7711, bus_port: None, leaving: false, features: None }
}

fn listen() -> (TcpListener, SocketAddr) {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let address = listener.local_addr().unwrap();
    (listener, address)
}

fn ping() -> Message<'static> {
    Message::Ping { gossip: Vec::new() }
}

#[test]
fn messages_arrive_in_order_after_one_flush() {
    let (listener, address) = listen();
    let mut harness = Harness::new();
    harness.open(1, address);
    harness.send(1, &ping());
    assert_eq!(harness.bus.stats().links_connecting, 1);
    assert_eq!(harness.connect(), Some(LinkId(1)));
    assert_eq!((harness.bus.stats().links_connecting, harness.bus.stats().links_own), (0, 1));
    assert_eq!(harness.bus.stats().output_bytes, 0, "what was said before it was up is not kept");
    for count in 1..=50 {
        harness.send(1, &Message::NeedJobs { queue: b"q".as_slice().into(), count });
    }
    harness.flush();
    let (mut peer, _) = listener.accept().unwrap();
    let mut reader = FrameReader::new(MAX_FRAME_LEN);
    let mut counts = Vec::new();
    while counts.len() < 50 {
        let mut bytes = [0; 4096];
        let n = peer.read(&mut bytes).unwrap();
        reader.feed(&bytes[..n]);
        while let Some(frame) = reader.next_frame().unwrap() {
            let (header, mut messages) = decode(frame, NOW).unwrap();
            let message = messages.next().unwrap().unwrap();
            assert_eq!(header.sender, self::header().sender);
            let Message::NeedJobs { count, .. } = message else { panic!("{message:?}") };
            counts.push(count);
        }
    }
    assert!(counts.into_iter().eq(1..=50));
    assert_eq!(harness.bus.stats().output_bytes, 0);
}

#[test]
fn a_link_that_cannot_be_opened_is_reported_once() {
    let (listener, address) = listen();
    drop(listener);
    let mut harness = Harness::new();
    harness.open(1, address);
    assert_eq!(harness.connect(), None);
    assert_eq!(harness.bus.downs[0].0, LinkId(1));
    assert!(harness.bus.own.is_empty() && harness.bus.connecting.is_empty());
    // Connecting fails at once from a source address that no interface has.
    harness.bus.downs.clear();
    let cx = Opening { registry: harness.poll.registry(), now: NOW, connect_timeout: Millis(1) };
    harness.bus.open(LinkId(2), address, Some("192.0.2.1".parse().unwrap()), cx);
    assert_eq!(harness.bus.downs[0].0, LinkId(2));
}

#[test]
fn connecting_ends_in_half_the_node_timeout_but_not_below_a_second() {
    for (timeout, connect_timeout) in [("15000", 7_500), ("100", 1_000)] {
        let (_listener, address) = listen();
        let mut harness = Harness::new();
        harness.config.set(b"cluster-node-timeout", timeout.as_bytes()).unwrap();
        harness.open(1, address);
        assert_eq!(harness.bus.next_deadline(), Some(NOW + Millis(connect_timeout)));
    }
}

#[test]
fn a_link_that_the_engine_closes_is_not_reported_as_down() {
    let (listener, address) = listen();
    let mut harness = Harness::new();
    harness.open(1, address);
    assert_eq!(harness.connect(), Some(LinkId(1)));
    harness.send(1, &ping());
    harness.close(1);
    assert!(harness.bus.downs.is_empty() && harness.bus.own.is_empty());
    let (mut peer, _) = listener.accept().unwrap();
    let mut received = Vec::new();
    peer.read_to_end(&mut received).unwrap();
    // 144 bytes are the frame of one PING without gossip.
    assert_eq!(received.len(), 144, "what was said before still arrives");
    // Closing also cancels a failure that has not been reported yet.
    drop(listener);
    harness.open(2, address);
    assert_eq!(harness.connect(), None);
    harness.close(2);
    assert!(harness.bus.downs.is_empty());
}

#[test]
fn a_node_that_does_not_read_loses_its_link_at_the_output_limit() {
    let (listener, address) = listen();
    let mut harness = Harness::new();
    const LIMIT: usize = 1 << 20;
    harness.config.cluster_link_sendbuf_limit = ByteSize(LIMIT as u64);
    harness.open(1, address);
    assert_eq!(harness.connect(), Some(LinkId(1)));
    let _peer = listener.accept().unwrap();
    let queue = vec![b'q'; 10_000];
    let mut most = 0;
    for _ in 0..100_000 {
        harness.send(1, &Message::NeedJobs { queue: queue.as_slice().into(), count: 1 });
        most = most.max(harness.bus.stats().output_bytes);
        if !harness.bus.downs.is_empty() {
            break;
        }
    }
    assert_eq!(harness.bus.downs[0].0, LinkId(1));
    // The limit is checked before a message is buffered, so one message with its header can exceed it.
    assert!((LIMIT as u64..LIMIT as u64 + 10_200).contains(&most), "{most} bytes waited");
    assert_eq!(harness.bus.stats().output_bytes, 0);
    assert!(harness.bus.dirty.iter().all(|slot| harness.bus.links.get(*slot).is_none()));
}
