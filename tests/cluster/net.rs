//! Engines in one process and a network between them that loses nothing unless it is told to.
//!
//! Everything is decided by the order of events: a frame takes a millisecond, a connection as well. Frames travel as
//! values; their length is that of their encoding.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use disque::aof::{Entry, OwnerRecord, Record};
use disque::bus::{
    Features, FrameWriter, Header, Message, NodeFlags, NodeLine, NodesConf, Notice, apply_changes, decode,
};
use disque::engine::{
    ClientId, ClusterInfo, ClusterRequest, Control, Effect, Effects, Engine, EngineSettings, HelloNode, Hold,
    Input, LinkId, PeerLinkId, Persistence, Reply, Request, Requeueing, Seed, SendTo, Via,
};
use disque::types::{JobId, Millis, NodeId, UnixMillis};

use crate::budget::is_full;
use crate::clients;

pub const START: UnixMillis = UnixMillis(1_800_000_000_000);
const LATENCY: Millis = Millis(1);
const SLOW_LATENCY: Millis = Millis(20);

/// A node of the test, by its place in the list.
pub type NodeNumber = usize;
/// A frame that a link has yet to deliver, and when it was sent.
type BufferedFrame = (Via, Vec<u8>, UnixMillis);

pub struct Node {
    pub engine: Engine,
    pub settings: EngineSettings,
    pub ip: IpAddr,
    /// Its links come from there, if not from `ip`.
    pub speaks_from: Option<IpAddr>,
    /// Others reach it there as well.
    pub hears_there: bool,
    pub up: bool,
    is_killed: bool,
    /// What it stored last.
    pub disk: NodesConf,
    /// What `Stored::replacements` said when it was written.
    replacements: u64,
    pub saves: usize,
    pub frames_sent: usize,
    pub bytes_sent: usize,
    /// What its links were opened to, in order.
    pub opened: Vec<(UnixMillis, SocketAddr)>,
    /// Features told to the driver, by link.
    pub features: Vec<(LinkId, bool)>,
    /// It speaks and understands only what Disque 1.0-rc1 does.
    pub rc1: bool,
    /// Whether each step is audited, which takes time in proportion to the jobs and queues.
    pub is_audited: bool,
    steps: u64,
    peers: BTreeMap<LinkId, Option<Features>>,
    /// How far its clock is ahead of that of the test.
    pub skew: Millis,
    /// What its clients were answered.
    pub clients: BTreeMap<ClientId, Vec<String>>,
    /// What its messages that must not leave too early waited for, in order.
    pub confirmed: Vec<(&'static str, Hold)>,
    /// What its last reply waited for.
    pub last_reply: Hold,
    /// The records of its append-only file.
    pub file: Vec<(u8, Vec<u8>)>,
    /// Nothing gets to its disk at the moment; what waits for that.
    disk_hangs: bool,
    /// Its writes fail at the moment.
    pub disk_fails: bool,
    /// As `appendfsync always`: every promise waits for a disk that hangs, not only those of SYNC.
    pub syncs_always: bool,
    held: Vec<Held>,
}

impl Node {
    /// Tells the engine that its records are written, unless the disk is in trouble.
    pub fn report_writes(&mut self, now: UnixMillis) {
        if !self.disk_hangs && !self.disk_fails {
            self.engine.note_written(now + self.skew + Millis(1));
        }
    }
}

/// What waits for a disk.
enum Held {
    Reply(ClientId, String),
    Message(SendTo, Message<'static>),
}

struct Wire {
    from: NodeNumber,
    link: LinkId,
    to: NodeNumber,
    /// The address that was used.
    to_ip: IpAddr,
    peer_link: PeerLinkId,
    /// Nothing passes any more, and neither side knows.
    is_dead: bool,
}

enum Event {
    Up { place: NodeNumber, link: LinkId },
    Down { place: NodeNumber, link: LinkId },
    Refused { place: NodeNumber, link: LinkId },
    Frame { to: NodeNumber, via: Via, bytes: Vec<u8> },
}

/// Whether a message is lost: asked with sender, receiver and message.
pub type Loses = dyn FnMut(NodeNumber, NodeNumber, &Message<'_>) -> bool;

#[derive(Default)]
pub struct Net {
    pub now: UnixMillis,
    pub nodes: Vec<Node>,
    wires: Vec<Wire>,
    events: BTreeMap<(UnixMillis, u64), Event>,
    next: u64,
    /// Pairs between which nothing passes, not even a refusal; in this direction.
    cuts: BTreeSet<(NodeNumber, NodeNumber)>,
    /// The frames that wait for each stalled node.
    unread: BTreeMap<NodeNumber, Vec<(Via, Vec<u8>)>>,
    /// The sender and receiver whose frames are buffered, as by TCP on a broken link, and those frames with their times.
    buffered: BTreeMap<(NodeNumber, NodeNumber), Vec<BufferedFrame>>,
    /// The sender and receiver whose frames take `SLOW_LATENCY`.
    pub slow_link: Option<(NodeNumber, NodeNumber)>,
    /// A node whose frames take this long, in both directions.
    pub distant: Option<(NodeNumber, Millis)>,
    /// A node whose own frames take this long, as behind a saturated link.
    pub congested: Option<(NodeNumber, Millis)>,
    pub lose: Option<Box<Loses>>,
    /// Whether a message may be lost, as in a server, since its receiver has not said on a new link that it knows such messages.
    pub drops_unknown: bool,
    /// Frames delivered, by name.
    pub delivered: BTreeMap<&'static str, usize>,
    /// The most replies that one step or one round of due work has produced.
    pub most_replies: usize,
}

/// An identity that begins with a number.
pub fn id(n: usize) -> NodeId {
    let mut bytes = [0x5a; 20];
    bytes[..2].copy_from_slice(&(n as u16).to_be_bytes());
    NodeId::from_bytes(bytes)
}

pub fn ip(n: usize) -> IpAddr {
    IpAddr::from([10, 0, (n >> 8) as u8, n as u8])
}

impl Net {
    /// Nodes that do not know each other, with identities and addresses by number from 1.
    pub fn of(count: usize) -> Net {
        let mut net = Net { now: START, ..Net::default() };
        for n in 1..=count {
            net.add_node(n, EngineSettings { maxmemory: 0, ..EngineSettings::default() });
        }
        net
    }

    /// Nodes that all know each other, and have for a while.
    pub fn cluster(count: usize) -> Net {
        let mut net = Net::of(count);
        for place in 1..count {
            net.meet(place, 0);
        }
        net.run(Millis(10_000));
        for place in 0..count {
            assert_eq!(net.members(place).len(), count - 1, "node {place}");
        }
        net
    }

    pub fn add_node(&mut self, n: usize, settings: EngineSettings) -> NodeNumber {
        let conf = NodesConf::alone(id(n), settings.port);
        self.start(ip(n), settings, conf)
    }

    /// Starts a node with what it has on its disk.
    pub fn start(&mut self, ip: IpAddr, settings: EngineSettings, disk: NodesConf) -> NodeNumber {
        let seed = Seed([self.nodes.len() as u8; 32]);
        let engine = Engine::new(settings.clone(), &disk, seed, self.now);
        self.nodes.push(Node {
            engine,
            settings,
            ip,
            speaks_from: None,
            hears_there: false,
            up: true,
            is_killed: false,
            disk,
            replacements: 0,
            saves: 0,
            frames_sent: 0,
            bytes_sent: 0,
            opened: Vec::new(),
            features: Vec::new(),
            rc1: false,
            is_audited: true,
            steps: 0,
            peers: BTreeMap::new(),
            skew: Millis(0),
            clients: BTreeMap::new(),
            confirmed: Vec::new(),
            last_reply: Hold::No,
            file: Vec::new(),
            disk_hangs: false,
            disk_fails: false,
            syncs_always: false,
            held: Vec::new(),
        });
        self.nodes.len() - 1
    }

    /// The process ends, as if killed: connections break, the machine goes on.
    pub fn kill(&mut self, place: NodeNumber) {
        (self.nodes[place].up, self.nodes[place].is_killed) = (false, true);
        for wire in std::mem::take(&mut self.wires) {
            if wire.to == place {
                self.schedule(Event::Down { place: wire.from, link: wire.link });
            } else if wire.from != place {
                self.wires.push(wire);
            }
        }
    }

    /// The process shuts down in order.
    pub fn stop(&mut self, place: NodeNumber) {
        self.control(place, Control::Shutdown);
        self.kill(place);
    }

    /// The process stands still: its connections stay, but nobody reads or writes. What comes for it is lost.
    pub fn freeze(&mut self, place: NodeNumber) {
        self.nodes[place].up = false;
    }

    /// Like `freeze`, but the node reads after its thaw what has come meanwhile.
    pub fn stall(&mut self, place: NodeNumber) {
        self.freeze(place);
        self.unread.insert(place, Vec::new());
    }

    pub fn thaw(&mut self, place: NodeNumber) {
        self.nodes[place].up = true;
        for (via, bytes) in self.unread.remove(&place).unwrap_or_default() {
            self.receive(place, via, (&bytes, self.now));
        }
    }

    /// Starts a killed node again with its disk. It has a new place; the old one stays dead.
    pub fn restart(&mut self, place: NodeNumber) -> NodeNumber {
        let (ip, settings, disk) =
            (self.nodes[place].ip, self.nodes[place].settings.clone(), self.nodes[place].disk.clone());
        let disk = NodesConf::parse(disk.to_string().as_bytes()).expect("what is stored can be read");
        self.start(ip, settings, disk)
    }

    /// The node comes back with what is in its append-only file.
    pub fn restart_from_file(&mut self, place: NodeNumber) -> NodeNumber {
        let file = std::mem::take(&mut self.nodes[place].file);
        let place = self.restart(place);
        let (now, engine) = (self.now, &mut self.nodes[place].engine);
        let mut nodes = Vec::new();
        for (kind, payload) in &file {
            let record = Record::decode(*kind, payload, &mut nodes).expect("a record").map(Entry::Record);
            let owner = || OwnerRecord::decode(*kind, payload).map(Entry::Owner);
            engine.restore_entry(record.or_else(owner).expect("a known kind"));
            // The server reports its memory while it loads.
            engine.step(now, Input::Control(Control::ShellMemory(0)), &mut Effects::new());
        }
        engine.finish_restore(now, Requeueing::Own);
        place
    }

    /// A node speaks and understands only what Disque 1.0-rc1 does, from now on; the others notice.
    pub fn turn_rc1(&mut self, place: NodeNumber, rc1: bool) {
        self.nodes[place].rc1 = rc1;
        self.run(Millis(16_000));
    }

    /// The link that one node has to another is gone, and does not come back.
    pub fn cut_link(&mut self, from: NodeNumber, to: NodeNumber) {
        self.cuts.insert((from, to));
        let gone: Vec<LinkId> = self
            .wires
            .iter()
            .filter(|wire| wire.from == from && wire.to == to)
            .map(|wire| wire.link)
            .collect();
        self.wires.retain(|wire| wire.from != from || wire.to != to);
        for link in gone {
            self.step(from, Input::LinkDown { link });
        }
    }

    pub fn cut(&mut self, from: NodeNumber, to: NodeNumber) {
        self.cuts.insert((from, to));
    }

    pub fn cut_off(&mut self, place: NodeNumber) {
        self.cuts.extend((0..self.nodes.len()).flat_map(|other| [(place, other), (other, place)]));
    }

    /// What one node sends to another arrives only after `heal`.
    pub fn buffer(&mut self, from: NodeNumber, to: NodeNumber) {
        self.buffered.insert((from, to), Vec::new());
    }

    pub fn heal(&mut self) {
        self.cuts.clear();
        for ((_, to), frames) in std::mem::take(&mut self.buffered) {
            frames.into_iter().for_each(|(via, bytes, sent_at)| self.receive(to, via, (&bytes, sent_at)));
        }
    }

    /// All connections that there are die without a sign, as when a firewall loses its state.
    pub fn wear_out(&mut self) {
        self.wires.iter_mut().for_each(|wire| wire.is_dead = true);
    }

    /// Lets time pass in which nothing happens anywhere, as if all machines slept.
    pub fn skip(&mut self, span: Millis) {
        self.now += span;
    }

    /// Lets time pass.
    pub fn run(&mut self, span: Millis) {
        let end = self.now + span;
        let mut turns_at_once = 0;
        while let Some(at) = self.next_time().filter(|at| *at <= end) {
            turns_at_once = if at > self.now { 0 } else { turns_at_once + 1 };
            assert!(turns_at_once < 10_000, "a node spins");
            self.now = self.now.max(at);
            self.turn();
        }
        self.now = end;
    }

    /// Lets time pass until something is so; how long that took.
    pub fn run_until(&mut self, limit: Millis, mut is_so: impl FnMut(&mut Net) -> bool) -> Option<Millis> {
        let begin = self.now;
        while !is_so(self) {
            let at = self.next_time().filter(|at| *at <= begin + limit)?;
            self.now = self.now.max(at);
            self.turn();
        }
        Some(self.now.since(begin))
    }

    fn next_time(&self) -> Option<UnixMillis> {
        let events = self.events.keys().next().map(|(at, _)| *at);
        let living = self.nodes.iter().filter(|node| node.up);
        let engines = living.filter_map(|node| Some(node.engine.next_deadline()? - node.skew));
        engines.chain(events).min()
    }

    fn turn(&mut self) {
        for place in 0..self.nodes.len() {
            let node = &mut self.nodes[place];
            let now = self.now + node.skew;
            if node.up && node.engine.next_deadline().is_some_and(|at| at <= now) {
                let mut effects = Effects::new();
                node.engine.advance(now, &mut effects);
                self.perform(place, &effects);
            }
        }
        while let Some(entry) = self.events.first_entry().filter(|entry| entry.key().0 <= self.now) {
            match entry.remove() {
                Event::Up { place, link } => self.step(place, Input::LinkUp { link }),
                Event::Down { place, link } => self.step(place, Input::LinkDown { link }),
                Event::Refused { place, link } => self.step(place, Input::LinkRefused { link }),
                Event::Frame { to, via, bytes } => match self.unread.get_mut(&to) {
                    Some(frames) => frames.push((via, bytes)),
                    None => self.receive(to, via, (&bytes, self.now)),
                },
            }
        }
    }

    fn receive(&mut self, to: NodeNumber, via: Via, (bytes, sent_at): (&[u8], UnixMillis)) {
        // Times travel as what is left of them.
        let (now, sent_at) = (self.now + self.nodes[to].skew, sent_at + self.nodes[to].skew);
        let (mut header, messages) = decode(bytes, sent_at).expect("nodes send frames that can be read");
        if self.nodes[to].rc1 {
            header.features = None;
        }
        let mut notices = Vec::new();
        for message in messages {
            let message = message.expect("nodes send messages that can be read");
            *self.delivered.entry(message.name()).or_default() += 1;
            if let Message::Notice { job, notice } = message {
                notices.push((job, notice));
            } else {
                self.deliver_notices(to, &header, &mut notices);
                self.step(to, Input::of_message(via, &header, message, sent_at, now));
            }
        }
        self.deliver_notices(to, &header, &mut notices);
    }

    /// Consecutive notices take one step, as in the server.
    fn deliver_notices(&mut self, to: NodeNumber, header: &Header, notices: &mut Vec<(JobId, Notice)>) {
        if !notices.is_empty() {
            self.step(to, Input::Notices { sender: &header.sender, notices });
            notices.clear();
        }
    }

    pub fn new_client(&mut self) -> ClientId {
        self.next += 1;
        ClientId(self.next + 1000)
    }

    pub fn step(&mut self, place: NodeNumber, input: Input<'_>) {
        // What comes for a process that stands still is taken for lost; the peers ask again.
        if !self.nodes[place].up {
            return;
        }
        let mut effects = Effects::new();
        let now = self.now + self.nodes[place].skew;
        let is_heartbeat =
            matches!(input, Input::Message { message: Message::Ping { .. } | Message::Pong { .. }, .. });
        self.nodes[place].engine.step(now, input, &mut effects);
        self.perform(place, &effects);
        // An audit reads every job. So unless everything is tried, a node with many jobs is audited less often.
        let node = &mut self.nodes[place];
        node.steps += 1;
        // Most steps are heartbeats, which seldom change anything.
        let interval = if is_heartbeat { 17 } else { 1 } * (1 + node.engine.job_count() as u64 / 16);
        let is_due = node.steps.is_multiple_of(interval);
        if node.is_audited
            && (is_due || is_full())
            && let Err(why) = self.nodes[place].engine.audit()
        {
            panic!("node {place}: {why}");
        }
    }

    fn perform(&mut self, place: NodeNumber, effects: &Effects) {
        let records = effects.appended().map(|(kind, payload)| (kind, payload.to_vec()));
        self.nodes[place].file.extend(records);
        self.nodes[place].report_writes(self.now);
        let replies = effects.iter().filter(|effect| matches!(effect, Effect::Reply { .. })).count();
        self.most_replies = self.most_replies.max(replies);
        let mut saves = 0;
        let waits =
            (effects.hold() == Hold::Disk || self.nodes[place].syncs_always) && self.nodes[place].disk_hangs;
        for effect in effects.iter() {
            match effect {
                Effect::Reply { client, reply } => {
                    let text = clients::text_of(reply, effects);
                    let node = &mut self.nodes[place];
                    node.last_reply = effects.hold();
                    if waits {
                        node.held.push(Held::Reply(*client, text));
                    } else {
                        node.clients.entry(*client).or_default().push(text);
                    }
                }
                Effect::SaveNodes(conf) => {
                    saves += 1;
                    let node = &mut self.nodes[place];
                    let replacements = node.engine.stored().replacements();
                    if std::mem::replace(&mut node.replacements, replacements) == replacements
                        && conf.nodes.is_empty()
                    {
                        apply_changes(&mut node.disk.policies, conf.policies.clone());
                    } else {
                        node.disk = node.engine.nodes_conf();
                    }
                    node.saves += 1;
                }
                Effect::WriteSegment(_) | Effect::CorruptBodyDropped => panic!("no body spills"),
                Effect::OpenLink { link, address } => self.open(place, *link, *address),
                Effect::CloseLink { link } => {
                    self.wires.retain(|wire| wire.from != place || wire.link != *link);
                    self.events.retain(|_, event| {
                        !matches!(event, Event::Up { place: p, link: l } | Event::Down { place: p, link: l } | Event::Refused { place: p, link: l }
                            if *p == place && l == link)
                    });
                }
                Effect::PeerFeatures { link, features } => {
                    self.nodes[place].features.push((*link, features.is_some()));
                    self.nodes[place].peers.insert(*link, *features);
                }
                Effect::Send { to, message } => {
                    let promises = message.is_promise();
                    let message = effects.message(message);
                    if promises {
                        let node = &mut self.nodes[place];
                        node.confirmed.push((message.name(), effects.hold()));
                        if waits {
                            node.held.push(Held::Message(*to, message.to_static()));
                            continue;
                        }
                    }
                    self.send_message(place, *to, message);
                }
            }
        }
        assert!(saves <= 1, "one step stores the table once");
    }

    fn open(&mut self, from: NodeNumber, link: LinkId, address: SocketAddr) {
        let now = self.now;
        self.nodes[from].opened.push((now, address));
        let is_there = |node: &Node| {
            let also = node.speaks_from.filter(|_| node.hears_there);
            let ips = [Some(node.ip), also];
            node.up && ips.contains(&Some(address.ip())) && node.settings.bus_port == address.port()
        };
        let Some(to) = self.nodes.iter().position(is_there) else {
            let is_killed = |(to, node): (NodeNumber, &Node)| {
                node.is_killed && node.ip == address.ip() && !self.cuts.contains(&(from, to))
            };
            let is_refused = self
                .nodes
                .iter()
                .enumerate()
                .rfind(|(_, node)| node.ip == address.ip())
                .is_some_and(is_killed);
            return self.schedule(if is_refused {
                Event::Refused { place: from, link }
            } else {
                Event::Down { place: from, link }
            });
        };
        if self.cuts.contains(&(from, to)) || self.cuts.contains(&(to, from)) {
            return;
        }
        self.next += 1;
        self.wires.push(Wire {
            from,
            link,
            to,
            to_ip: address.ip(),
            peer_link: PeerLinkId(self.next),
            is_dead: false,
        });
        self.schedule(Event::Up { place: from, link });
    }

    fn send_message(&mut self, sender: NodeNumber, to: SendTo, message: Message<'_>) {
        let mut header = self.nodes[sender].engine.header();
        let mut writer = FrameWriter::new();
        writer.set_features(match to {
            SendTo::Own(link) => self.nodes[sender].peers.get(&link).copied().flatten(),
            // The frame that is answered has told them.
            SendTo::Peer(link) => self
                .wires
                .iter()
                .find(|wire| wire.to == sender && wire.peer_link == link)
                .map(|wire| &self.nodes[wire.from])
                .filter(|node| !node.rc1)
                .and_then(|node| node.engine.header().features),
        });
        if self.nodes[sender].rc1 {
            header = Header { features: None, ip: None, bus_port: None, ..header };
        }
        let now = self.now + self.nodes[sender].skew;
        if !writer.push_message(&header, &message, now) {
            return assert!(self.drops_unknown, "the peer knows {}", message.name());
        }
        self.nodes[sender].frames_sent += 1;
        self.nodes[sender].bytes_sent += writer.pending();
        let wire = match to {
            SendTo::Own(link) => self.wires.iter().find(|wire| wire.from == sender && wire.link == link),
            SendTo::Peer(link) => self.wires.iter().find(|wire| wire.to == sender && wire.peer_link == link),
        };
        let Some(wire) = wire else { return };
        let (receiver, via) = match to {
            SendTo::Own(_) => {
                let from = self.nodes[sender].speaks_from.unwrap_or(self.nodes[sender].ip);
                (wire.to, Via::Peer { link: wire.peer_link, from, to: wire.to_ip })
            }
            SendTo::Peer(_) => (wire.from, Via::Own(wire.link)),
        };
        let lost = self.lose.as_mut().is_some_and(|lose| lose(sender, receiver, &message));
        if lost || wire.is_dead || self.cuts.contains(&(sender, receiver)) {
            return;
        }
        let mut rest = writer.bytes();
        while let Some(len) = rest.get(4..8) {
            let len = u32::from_be_bytes(len.try_into().expect("four bytes")) as usize;
            let (frame, behind) = rest.split_at(len);
            let latency = match self.distant {
                Some((place, latency)) if [sender, receiver].contains(&place) => latency,
                _ if let Some((_, latency)) = self.congested.filter(|(place, _)| *place == sender) => latency,
                _ if self.slow_link == Some((sender, receiver)) => SLOW_LATENCY,
                _ => LATENCY,
            };
            match self.buffered.get_mut(&(sender, receiver)) {
                Some(frames) => frames.push((via, frame.to_vec(), self.now)),
                None => self.schedule_in(latency, Event::Frame { to: receiver, via, bytes: frame.to_vec() }),
            }
            rest = behind;
        }
    }

    fn schedule(&mut self, event: Event) {
        self.schedule_in(LATENCY, event);
    }

    fn schedule_in(&mut self, latency: Millis, event: Event) {
        self.next += 1;
        self.events.insert((self.now + latency, self.next), event);
    }

    /// A frame from nowhere, as an attacker or a strange server sends it. What is answered on its link.
    pub fn inject(
        &mut self,
        place: NodeNumber,
        from: IpAddr,
        header: &Header,
        message: Message<'static>,
    ) -> Vec<&'static str> {
        self.next += 1;
        let via = Via::Peer { link: PeerLinkId(self.next), from, to: self.nodes[place].ip };
        let mut effects = Effects::new();
        let input = Input::Message { via, header, message };
        let now = self.now + self.nodes[place].skew;
        self.nodes[place].engine.step(now, input, &mut effects);
        self.perform(place, &effects);
        self.nodes[place].engine.audit().expect("nothing contradicts itself");
        let answers = effects.iter().filter_map(|effect| match effect {
            Effect::Send { to: SendTo::Peer(link), message } if link.0 == self.next => {
                Some(effects.message(message).name())
            }
            _ => None,
        });
        answers.collect()
    }

    /// Nodes with an append-only file, and all know it.
    pub fn enable_aof(&mut self, places: &[NodeNumber]) {
        for place in places {
            self.control(*place, Control::Persist(Persistence::On));
        }
        self.run(Millis(16_000));
    }

    /// What a node writes gets to its disk no more, or again.
    pub fn let_disk_hang(&mut self, place: NodeNumber, hangs: bool) {
        self.nodes[place].disk_hangs = hangs;
        if hangs {
            return;
        }
        self.nodes[place].report_writes(self.now);
        for held in std::mem::take(&mut self.nodes[place].held) {
            match held {
                Held::Reply(client, text) => {
                    self.nodes[place].clients.entry(client).or_default().push(text);
                }
                Held::Message(to, message) => self.send_message(place, to, message),
            }
        }
    }

    pub fn control(&mut self, place: NodeNumber, control: Control) {
        self.step(place, Input::Control(control));
    }

    pub fn ask(&mut self, place: NodeNumber, request: ClusterRequest) -> Reply {
        self.request(place, Request::Cluster(request))
    }

    pub fn request(&mut self, place: NodeNumber, request: Request<'_>) -> Reply {
        let mut effects = Effects::new();
        let input = Input::Request { client: ClientId(1), request };
        let now = self.now + self.nodes[place].skew;
        self.nodes[place].engine.step(now, input, &mut effects);
        self.perform(place, &effects);
        self.nodes[place].engine.audit().expect("nothing contradicts itself");
        let reply = effects.iter().find_map(|effect| match effect {
            Effect::Reply { reply, .. } => Some(reply.clone()),
            _ => None,
        });
        reply.expect("an answer")
    }

    /// CLUSTER MEET at one node with the address of another.
    pub fn meet(&mut self, place: NodeNumber, other: NodeNumber) {
        let (ip, settings) = (self.nodes[other].ip, &self.nodes[other].settings);
        let request = ClusterRequest::Meet { ip, port: settings.port, bus_port: settings.bus_port };
        assert!(matches!(self.ask(place, request), Reply::Ok));
    }

    pub fn forget(&mut self, place: NodeNumber, node: NodeId) {
        let reply = self.ask(place, ClusterRequest::Forget { id: node });
        assert!(matches!(reply, Reply::Ok), "{reply:?}");
    }

    /// The lines of CLUSTER NODES.
    pub fn lines(&mut self, place: NodeNumber) -> Vec<NodeLine> {
        match self.ask(place, ClusterRequest::Nodes) {
            Reply::Nodes(conf) => conf.nodes,
            reply => panic!("{reply:?}"),
        }
    }

    /// The other members that a node knows.
    pub fn members(&mut self, place: NodeNumber) -> BTreeSet<NodeId> {
        let lines = self.lines(place);
        let is_member =
            |line: &&NodeLine| !line.flags.has(NodeFlags::MYSELF) && !line.flags.has(NodeFlags::HANDSHAKE);
        lines.iter().filter(is_member).map(|line| line.id).collect()
    }

    /// How one node sees another; panics if it does not know it.
    pub fn line(&mut self, place: NodeNumber, node: NodeId) -> NodeLine {
        let lines = self.lines(place);
        lines.into_iter().find(|line| line.id == node).expect("it is known")
    }

    pub fn info(&mut self, place: NodeNumber) -> ClusterInfo {
        match self.ask(place, ClusterRequest::Info) {
            Reply::ClusterInfo(info) => *info,
            reply => panic!("{reply:?}"),
        }
    }

    pub fn hello(&mut self, place: NodeNumber, node: NodeId) -> HelloNode {
        match self.request(place, Request::Hello) {
            Reply::Hello { nodes, .. } => {
                nodes.into_iter().find(|line| line.id == node).expect("it is known")
            }
            reply => panic!("{reply:?}"),
        }
    }

    /// Whether all living nodes know exactly each other, with links.
    pub fn agrees(&mut self) -> bool {
        let living: Vec<NodeNumber> = (0..self.nodes.len()).filter(|place| self.nodes[*place].up).collect();
        let ids: BTreeSet<NodeId> = living.iter().map(|place| self.nodes[*place].engine.me()).collect();
        living.iter().all(|place| {
            let lines = self.lines(*place);
            lines.len() == ids.len() && lines.iter().all(|line| line.connected && ids.contains(&line.id))
        })
    }

    /// Frames and bytes that all nodes have sent.
    pub fn traffic(&self) -> (usize, usize) {
        self.nodes
            .iter()
            .fold((0, 0), |(frames, bytes), node| (frames + node.frames_sent, bytes + node.bytes_sent))
    }
}
