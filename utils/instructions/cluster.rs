//! Engines in one process, with what a server has around them: request parsing, AOF framing and the cluster bus.
//!
//! The tests' drivers would not do here: valgrind would also count their audits, histories and replies as text.

use std::collections::{BTreeMap, VecDeque};
use std::net::IpAddr;

use disque::aof::Journal;
use disque::bus::{Features, FrameWriter, NodesConf, decode};
use disque::command::reply::ReplyContext;
use disque::command::{CommandTable, Runs, encode_reply};
use disque::engine::{
    ClientId, Control, Effect, Effects, Engine, EngineSettings, Input, LinkId, PeerLinkId, Persistence, Seed,
    SendTo, Via,
};
use disque::resp::{Next, Output, Protocol, RequestReader, encode_request};
use disque::types::{Millis, NodeId, UnixMillis};

use crate::sample::NOW;

/// Something that is on its way to the node with this index.
enum Event {
    LinkUp(usize, LinkId),
    Frame(usize, Via, Vec<u8>),
}

/// A cluster whose network has no delay and loses nothing. The client is connected to the first node.
pub(crate) struct Cluster {
    engines: Vec<Engine>,
    /// Each link as the node that opened it, its ID there, and the node that accepted it. The latter knows the link
    /// by its index in this list.
    links: Vec<(usize, LinkId, usize)>,
    /// The features of the node at the other end of a link, by the node that opened it.
    features: BTreeMap<(usize, LinkId), Option<Features>>,
    events: VecDeque<Event>,
    journal: Journal,
    commands: CommandTable,
    reader: RequestReader,
    effects: Effects,
    output: Output,
    now: UnixMillis,
}

fn ip(node: usize) -> IpAddr {
    IpAddr::from([10, 0, 0, node as u8 + 1])
}

impl Cluster {
    pub(crate) fn new(nodes: usize, persistence: Persistence) -> Cluster {
        let engine = |node: usize| {
            let conf = NodesConf::alone(NodeId::from_bytes([node as u8 + 1; 20]), 7711);
            Engine::new(EngineSettings::default(), &conf, Seed([node as u8; 32]), NOW)
        };
        let mut cluster = Cluster {
            engines: (0..nodes).map(engine).collect(),
            links: Vec::new(),
            features: BTreeMap::new(),
            events: VecDeque::new(),
            journal: Journal::new(42, 0),
            commands: CommandTable::new(),
            reader: RequestReader::new(),
            effects: Effects::new(),
            output: Output::new(),
            now: NOW,
        };
        for node in 0..nodes {
            cluster.step(node, Input::Control(Control::Persist(persistence)));
        }
        for node in 1..nodes {
            cluster.ask(&encode_request(&["CLUSTER", "MEET", &ip(node).to_string(), "7711"]));
        }
        (0..100).for_each(|_| cluster.pass(Millis(100)));
        cluster
    }

    /// Runs a request, delivers all messages that it causes, and returns its reply.
    pub(crate) fn ask(&mut self, bytes: &[u8]) -> &[u8] {
        self.output.consume(self.output.len());
        assert!(matches!(self.reader.next(bytes), Ok(Next::Request { .. })), "the request is whole");
        let args = self.reader.args(bytes);
        let spec = disque::command::resolve(&self.commands, &args).expect("a command");
        let Runs::InEngine(parse) = spec.runs else { panic!("{} runs in the engine", spec.name) };
        let input = Input::Request { client: ClientId(1), request: parse(args).expect("a good request") };
        self.effects.clear();
        self.engines[0].step(self.now, input, &mut self.effects);
        self.reader.finish();
        self.perform(0);
        self.deliver();
        self.output.bytes_mut()
    }

    /// Lets time pass, and runs the timers that become due.
    pub(crate) fn pass(&mut self, time: Millis) {
        self.now += time;
        for node in 0..self.engines.len() {
            if self.engines[node].next_deadline().is_some_and(|at| at <= self.now) {
                self.effects.clear();
                self.engines[node].advance(self.now, &mut self.effects);
                self.perform(node);
            }
        }
        self.deliver();
    }

    fn deliver(&mut self) {
        while let Some(event) = self.events.pop_front() {
            match event {
                Event::LinkUp(node, link) => self.step(node, Input::LinkUp { link }),
                Event::Frame(node, via, bytes) => {
                    let (header, messages) = decode(&bytes, self.now).expect("a good frame");
                    for message in messages {
                        let message = message.expect("a good message");
                        self.step(node, Input::Message { via, header: &header, message });
                    }
                }
            }
        }
    }

    fn step(&mut self, node: usize, input: Input<'_>) {
        self.effects.clear();
        self.engines[node].step(self.now, input, &mut self.effects);
        self.perform(node);
    }

    fn perform(&mut self, node: usize) {
        let effects = std::mem::replace(&mut self.effects, Effects::new());
        effects.appended().for_each(|(kind, payload)| _ = self.journal.append(kind, payload));
        self.journal.buffer().clear();
        for effect in effects.iter() {
            match effect {
                Effect::Reply { reply, .. } => {
                    let context = ReplyContext { protocol: Protocol::Resp2, local_ip: None, port: 7711 };
                    encode_reply(reply, &effects, &context, &mut self.output);
                }
                Effect::OpenLink { link, address } => {
                    let to = (0..self.engines.len()).find(|to| ip(*to) == address.ip()).expect("a node");
                    self.links.push((node, *link, to));
                    self.events.push_back(Event::LinkUp(node, *link));
                }
                Effect::PeerFeatures { link, features } => _ = self.features.insert((node, *link), *features),
                Effect::Send { to, message } => {
                    let (receiver, via, features) = self.route(node, *to);
                    let mut writer = FrameWriter::new();
                    writer.set_features(features);
                    writer.push_message(&self.engines[node].header(), &effects.message(message), self.now);
                    self.events.push_back(Event::Frame(receiver, via, writer.bytes().to_vec()));
                }
                _ => {}
            }
        }
        self.effects = effects;
    }

    /// Returns the node that receives what `sender` sends to `to`, the link as that node knows it, and its features.
    fn route(&self, sender: usize, to: SendTo) -> (usize, Via, Option<Features>) {
        match to {
            SendTo::Own(link) => {
                let at = self.links.iter().position(|known| (known.0, known.1) == (sender, link));
                let at = at.expect("the link is open");
                let receiver = self.links[at].2;
                let via = Via::Peer { link: PeerLinkId(at as u64), from: ip(sender), to: ip(receiver) };
                (receiver, via, self.features.get(&(sender, link)).copied().flatten())
            }
            SendTo::Peer(PeerLinkId(at)) => {
                let (opener, link, _) = self.links[at as usize];
                (opener, Via::Own(link), Some(Features::OURS))
            }
        }
    }
}
