//! Tests outgoing links against local sockets, without an engine.
//!
//! `Peers` lists failed links in `downs`, open outgoing links in `own`, and links with output to flush in
//! `dirty`.

use std::io::Read as _;
use std::net::{Ipv4Addr, TcpListener};
use std::time::{Duration, Instant};

use mio::{Events, Poll};

use super::*;
use crate::bus::{EndRange, Features, FrameReader, Header, MAX_FRAME_LEN, Message, decode};
use crate::config::{ByteSize, Configuration};
use crate::engine::{MAX_RANGE_DELAY, SendTo};
use crate::net::reactor::tokens::{Source, source};
use crate::types::NodeId;

const NOW: UnixMillis = UnixMillis(1_795_314_519_500);
const TEST_TIMEOUT: Duration = Duration::from_secs(20);

struct Harness {
    bus: Peers,
    poll: Poll,
    config: Configuration,
    now: UnixMillis,
}

impl Harness {
    fn new() -> Harness {
        Harness {
            bus: Peers::new(NOW),
            poll: Poll::new().unwrap(),
            config: Configuration::default(),
            now: NOW,
        }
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
        let cx = LinkContext { registry: self.poll.registry(), config: &self.config, now: self.now };
        let header = Header { features: Some(Features::OURS), ..header() };
        self.bus.send(SendTo::Own(LinkId(id)), &header, message, cx);
    }

    fn flush(&mut self) {
        self.bus.flush_due(self.now, self.poll.registry());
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

/// Returns a harness whose link 1 leads to a node of this release.
fn harness_with_current_peer() -> (Harness, TcpListener) {
    let (listener, address) = listen();
    let mut harness = Harness::new();
    harness.open(1, address);
    assert_eq!(harness.connect(), Some(LinkId(1)));
    harness.bus.set_features(LinkId(1), Some(Features::OURS));
    (harness, listener)
}

/// Sends each message in an iteration of its own at its time, and returns the times at which the link was written.
fn times_of_writes(messages: &[(u64, Message<'_>)]) -> Vec<u64> {
    let (mut harness, _listener) = harness_with_current_peer();
    let mut is_written = |time: &u64| {
        harness.now = NOW + Millis(*time);
        let is_due = harness.bus.next_deadline().is_some_and(|at| at <= harness.now);
        let message = messages.iter().find(|(at, _)| at == time);
        message.iter().for_each(|(_, message)| harness.send(1, message));
        let is_woken = is_due || message.is_some();
        assert!(!is_due || harness.bus.stats().output_bytes > 0, "the loop wakes for nothing at {time}");
        if is_woken {
            harness.flush();
        }
        is_woken && harness.bus.stats().output_bytes == 0
    };
    (0..1000).filter(&mut is_written).collect()
}

#[test]
fn a_short_range_of_ends_leaves_with_the_next_message_or_after_a_delay() {
    let stored = |len| Message::Stored { ends: EndRange { first: 0, len } };
    let settled = Message::Settled { ends: EndRange { first: 0, len: 1 } };
    assert_eq!(times_of_writes(&[(0, stored(1)), (50, settled.clone()), (200, ping())]), [200]);
    assert_eq!(times_of_writes(&[(0, stored(7)), (200, settled)]), [MAX_RANGE_DELAY.0]);
    assert_eq!(times_of_writes(&[(0, stored(1)), (50, stored(8))]), [50]);
}

#[test]
fn a_delayed_range_does_not_hold_up_bulk_work() {
    let (mut harness, _listener) = harness_with_current_peer();
    harness.send(1, &Message::Stored { ends: EndRange { first: 0, len: 1 } });
    harness.flush();
    let cx = LinkContext { registry: harness.poll.registry(), config: &harness.config, now: NOW };
    assert!(harness.bus.has_written_bulk(1, None, cx));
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

/// The bound of a link with `maxmemory 16mb`.
const BOUND: u64 = (16 << 20) / 10;

/// Returns a harness with one link to a current node, whose socket is full, and the other end of that link.
fn blocked_link() -> (Harness, std::net::TcpStream) {
    let (listener, address) = listen();
    socket2::SockRef::from(&listener).set_recv_buffer_size(16 << 10).unwrap();
    let mut harness = Harness::new();
    harness.config.maxmemory = ByteSize(16 << 20);
    harness.open(1, address);
    assert_eq!(harness.connect(), Some(LinkId(1)));
    harness.bus.set_features(LinkId(1), Some(Features::ALL));
    let (_, link) = harness.bus.links.iter().next().unwrap();
    socket2::SockRef::from(&link.stream).set_send_buffer_size(16 << 10).unwrap();
    while harness.bus.stats().output_bytes < 100_000 {
        harness.send(1, &filler(10_000));
        harness.flush();
    }
    (harness, listener.accept().unwrap().0)
}

fn filler(len: usize) -> Message<'static> {
    Message::NeedMatches { queue: vec![b'q'; len].into(), filter: Box::default() }
}

/// Returns the replica of a job whose producer waits.
fn new_replica(len: usize) -> Message<'static> {
    let mut job = sample_job();
    job.body = crate::types::BodyArg::Owned(vec![b'x'; len]);
    Message::ReplJob { job, no_reply: false }
}

fn sample_job() -> crate::types::JobImage<'static> {
    let job_of = |message| if let Message::SyncJob { job } = message { Some(job) } else { None };
    Message::samples().into_iter().find_map(job_of).unwrap()
}

/// Returns a message of each kind.
fn all_kinds() -> impl Iterator<Item = Message<'static>> {
    Message::samples().into_iter().map(|message| match message {
        Message::YourJobs { .. } => Message::YourJobs { jobs: vec![sample_job()] },
        message => message,
    })
}

#[test]
fn every_kind_of_message_closes_the_link_of_a_frozen_member_at_the_bound() {
    for message in all_kinds() {
        let (mut harness, _peer) = blocked_link();
        harness.send(1, &new_replica((BOUND - harness.bus.stats().output_bytes) as usize - 1000));
        let mut most = 0;
        while harness.bus.downs.is_empty() && harness.now < NOW + Millis(10_000_000) {
            harness.send(1, &message);
            harness.now += Millis(100);
            most = most.max(harness.bus.stats().output_bytes);
        }
        assert_eq!(harness.bus.downs.len(), 1, "{}", message.name());
        assert!((BOUND..BOUND + 100_000).contains(&most), "{most} bytes of {} waited", message.name());
    }
}

#[test]
fn only_jobs_that_a_client_waits_for_may_outgrow_the_bound_of_a_slow_member() {
    let is_closed = |message: &Message<'_>| {
        let mut backlog = backlog::Backlog::default();
        // The member reads half as much as it is sent.
        (1..=100).any(|round| {
            backlog.add(message, 2000, 50_000);
            backlog.note_written(1000);
            backlog.overflows(round * 1000, 50_000, NOW + Millis(10 * round as u64))
        })
    };
    let exempt = Vec::from_iter(all_kinds().filter(|message| !is_closed(message)).map(|kind| kind.name()));
    assert_eq!(exempt, ["REPLJOB", "YOURJOBS", "SYNCJOB", "REPLJOBS"]);
    let mut job = sample_job();
    job.state = crate::engine::JobState::Queued as u8;
    assert!(is_closed(&Message::ReplJob { job, no_reply: false }), "nobody waits for a repair");
}

#[test]
fn a_member_that_keeps_reading_gets_messages_that_exceed_the_bound() {
    let len = 3 * BOUND as usize;
    for messages in [vec![filler(len)], vec![new_replica(len); 3]] {
        let (mut harness, mut peer) = blocked_link();
        peer.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
        messages.iter().for_each(|message| harness.send(1, message));
        while harness.bus.stats().output_bytes > 0 {
            assert!(peer.read(&mut [0; 16 << 10]).unwrap() > 0);
            harness.now += Millis(5);
            harness.send(1, &ping());
            harness.flush();
        }
        assert!(harness.bus.downs.is_empty());
    }
}

#[test]
fn a_burst_may_exceed_the_bound_for_a_moment() {
    let (mut harness, _peer) = blocked_link();
    (0..30).for_each(|_| harness.send(1, &filler(100_000)));
    assert!(harness.bus.downs.is_empty());
    harness.now += Millis(50);
    harness.send(1, &ping());
    assert_eq!(harness.bus.downs.len(), 1);
}
