//! A member that runs a release before 0.13.0 is refused by name, and stays a member. The test plays that member.

use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, TcpListener, TcpStream};

use disque::bus::level::Level;
use disque::bus::{Features, FrameReader, FrameWriter, Header, MAX_FRAME_LEN, Message, decode};
use disque::types::{NodeId, UnixMillis};

use crate::support::{PATIENCE, Scratch, Server, free_port};
use crate::tools::{launch, text, wait_until, words};

const MEMBER: NodeId = NodeId::from_bytes([0xab; 20]);

/// A server whose node table names one other member, and the bus port of that member.
struct Pair {
    server: Server,
    http_port: u16,
    listener: TcpListener,
    dir: Scratch,
}

/// One process of the member.
#[derive(Clone, Copy)]
struct Process {
    features: Features,
    level: Level,
    instance: u8,
}

impl Pair {
    fn start() -> Pair {
        let (dir, http_port) = (Scratch::new(), free_port());
        let listener = std::iter::repeat_with(free_port)
            .find_map(|port| TcpListener::bind((Ipv4Addr::LOCALHOST, port + 10_000)).ok())
            .expect("there are free ports");
        let member_port = listener.local_addr().unwrap().port() - 10_000;
        let table = format!(
            "{} :0 myself 0 0 connected\n{MEMBER} 127.0.0.1:{member_port} noflags 0 0 connected\n",
            NodeId::from_bytes([1; 20])
        );
        std::fs::write(dir.path().join("nodes.conf"), table).unwrap();
        // An empty AOF, so that the node does not wait for the replicas of lost jobs.
        std::fs::write(dir.path().join("disque.aof"), "").unwrap();
        let options = format!("--bind 127.0.0.1 --logfile log --appendonly yes --http-port {http_port}");
        let server = launch(dir.path(), |port| words(&format!("--port {port} {options}")));
        Pair { server, http_port, listener, dir }
    }

    fn frame(&self, process: Process, message: &Message<'_>) -> Vec<u8> {
        let port = self.listener.local_addr().unwrap().port() - 10_000;
        let features = Some(process.features);
        let header = Header { sender: MEMBER, ip: None, port, bus_port: None, leaving: false, features };
        let mut writer = FrameWriter::new();
        // A heartbeat gets no checksum, so that the instance ID can be put in.
        let is_heartbeat = matches!(message, Message::Ping { .. } | Message::Pong { .. });
        writer.set_features(features.filter(|_| !is_heartbeat));
        assert!(writer.push_message(&header, message, UnixMillis(0)));
        let mut frame = writer.bytes().to_vec();
        if is_heartbeat {
            frame[87] = process.instance;
        }
        frame
    }

    /// Answers the server's next link, and opens the other one. Returns both, unless the server closes the first.
    fn link_up(&self, process: Process) -> Option<[TcpStream; 2]> {
        let (mut accepted, _) = self.listener.accept().unwrap();
        assert_eq!(next_message(&mut accepted).as_deref(), Some("PING"));
        accepted.write_all(&self.frame(process, &Message::Pong { gossip: Vec::new() })).unwrap();
        next_message(&mut accepted)?;
        let mut opened = self.ping(process);
        assert_eq!(next_message(&mut opened).as_deref(), Some("PONG"));
        let about = Message::About { zone: Vec::new(), wall_time: UnixMillis(0), level: process.level };
        opened.write_all(&self.frame(process, &about)).unwrap();
        Some([accepted, opened])
    }

    fn ping(&self, process: Process) -> TcpStream {
        let mut link = TcpStream::connect((Ipv4Addr::LOCALHOST, self.server.port + 10_000)).unwrap();
        link.write_all(&self.frame(process, &Message::Ping { gossip: Vec::new() })).unwrap();
        link
    }

    fn has_condition(&self) -> bool {
        text(&self.server.connect().run("INFO health")).contains("condition_peer_too_old:")
    }

    fn awaits_supported_member(&self) -> bool {
        let mut http = TcpStream::connect((Ipv4Addr::LOCALHOST, self.http_port)).unwrap();
        http.write_all(b"GET /health/ready HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n")
            .unwrap();
        let mut response = String::new();
        http.read_to_string(&mut response).unwrap();
        response.contains("no other member has shown that it runs 0.13.0 or later")
    }

    fn refusals_in_log(&self) -> usize {
        let log = std::fs::read_to_string(self.dir.path().join("log")).unwrap();
        log.matches("refused a node that runs a release before 0.13.0").count()
    }
}

/// Returns the name of the first message that arrives, or `None` if the link is closed before.
fn next_message(link: &mut TcpStream) -> Option<String> {
    link.set_read_timeout(Some(PATIENCE)).unwrap();
    let (mut reader, mut byte) = (FrameReader::new(MAX_FRAME_LEN), [0]);
    loop {
        if let Some(frame) = reader.next_frame_mut().unwrap()
            && let Some(message) = decode(frame, UnixMillis(0)).unwrap().1.next()
        {
            return Some(message.unwrap().name().to_owned());
        }
        match link.read(&mut byte) {
            Ok(1) => reader.feed(&byte),
            Err(error) if error.kind() != std::io::ErrorKind::ConnectionReset => panic!("{error}"),
            _ => return None,
        }
    }
}

const CURRENT: Process = Process { features: Features::OURS, level: Level::OLDEST, instance: 2 };

#[test]
fn an_old_member_is_refused_until_it_is_upgraded() {
    let without_a_bit = Features::from_bits(Features::OURS.bits() & !(1 << 15));
    for features in [without_a_bit, Features::OURS] {
        let (pair, old) = (Pair::start(), Process { features, level: Level::default(), instance: 1 });
        // Only a release with all bits gets as far as its ABOUT.
        let links = pair.link_up(old);
        assert_eq!(links.is_some(), features == Features::OURS);
        links.into_iter().flatten().for_each(|mut link| while next_message(&mut link).is_some() {});
        wait_until("the condition is raised", || pair.has_condition());
        assert!(pair.awaits_supported_member());
        assert!(pair.link_up(old).is_none() && next_message(&mut pair.ping(old)).is_none());
        assert_eq!(pair.refusals_in_log(), 1);
        assert!(text(&pair.server.connect().run("CLUSTER NODES")).contains(&MEMBER.to_string()));

        let _links = pair.link_up(CURRENT).expect("another process is accepted");
        wait_until("the refusal is over", || !pair.has_condition() && !pair.awaits_supported_member());
    }
}

#[test]
fn an_old_straggler_does_not_make_a_node_unready() {
    let pair = Pair::start();
    let links = pair.link_up(CURRENT);
    wait_until("the member's release is known", || !pair.awaits_supported_member());
    drop(links);
    let _links = pair.link_up(Process { level: Level::default(), instance: 3, ..CURRENT });
    wait_until("the condition is raised", || pair.has_condition());
    assert!(!pair.awaits_supported_member());
}
