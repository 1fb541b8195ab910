//! Programs that use only the released API: a cluster of three engines, and what the facade must do as the core does.

use std::collections::{BTreeMap, VecDeque};
use std::net::{IpAddr, Ipv4Addr};

use disque::bus::{FrameReader, FrameWriter, MAX_FRAME_LEN, Message, NodesConf, decode};
use disque::command::reply::{self, ReplyContext};
use disque::command::{self, CommandTable, Runs};
use disque::engine::{
    ClientId, Effect, Effects, Engine, EngineSettings, Input, LinkId, PeerLinkId, Refusal, Reply, Seed,
    SendTo, Via,
};
use disque::resp::{Output, Protocol, RequestReader};
use disque::types::{Args, NodeId, UnixMillis};
use disque::{acl, internals};

use crate::engine_driver::bytes_of;
use crate::step::Action;
use crate::support;

/// A link from the node `ends[0]` to `ends[1]`.
struct Link {
    id: LinkId,
    ends: [usize; 2],
    writers: [FrameWriter; 2],
}

struct Cluster {
    engines: Vec<Engine>,
    now: UnixMillis,
    links: Vec<Link>,
    connecting: VecDeque<(usize, LinkId)>,
    replies: Vec<String>,
    refusals: Vec<Refusal>,
    /// How many messages of each name have arrived.
    received: BTreeMap<&'static str, usize>,
}

fn ip(node: usize) -> IpAddr {
    Ipv4Addr::new(10, 0, 0, node as u8 + 1).into()
}

fn with_args<T>(words: &[Vec<u8>], run: impl FnOnce(Args<'_>) -> T) -> T {
    let (bytes, mut reader) = (support::request(words), RequestReader::new());
    reader.next(&bytes).unwrap();
    run(reader.args(&bytes))
}

impl Cluster {
    fn new() -> Cluster {
        let now = UnixMillis(1_800_000_000_000);
        let engine = |node: u8| {
            let conf = NodesConf::alone(NodeId::from_bytes([node; 20]), 7711);
            Engine::new(EngineSettings::default(), &conf, Seed([node; 32]), now)
        };
        let mut cluster = Cluster {
            engines: (1..=3).map(engine).collect(),
            now,
            links: Vec::new(),
            connecting: VecDeque::new(),
            replies: Vec::new(),
            refusals: Vec::new(),
            received: BTreeMap::new(),
        };
        for other in [1, 2] {
            assert_eq!(cluster.say(0, &format!("CLUSTER MEET {} 7711", ip(other))), "+OK");
        }
        cluster.run(10_000);
        assert!(cluster.engines.iter().all(|engine| engine.cluster_info().reachable_nodes == 2));
        cluster
    }

    /// Sends a command. Returns the reply with blanks between its lines.
    fn say(&mut self, node: usize, line: &str) -> String {
        let words: Vec<Vec<u8>> = line.split(' ').map(Vec::from).collect();
        with_args(&words, |args| {
            let spec = command::resolve(&CommandTable::new(), &args).unwrap();
            let Runs::InEngine(parse) = spec.runs else { panic!("{line} runs in the shell") };
            self.step(node, Input::Request { client: ClientId(1), request: parse(args).unwrap() });
        });
        for _ in 0..100 {
            self.run(10);
            if let Some(reply) = self.replies.pop() {
                return reply;
            }
        }
        panic!("{line} has no reply");
    }

    fn run(&mut self, millis: u64) {
        for _ in 0..millis / 10 {
            self.now.0 += 10;
            for node in 0..self.engines.len() {
                let mut effects = Effects::new();
                self.engines[node].advance(self.now, &mut effects);
                self.perform(node, &effects);
            }
            while let Some((node, link)) = self.connecting.pop_front() {
                self.step(node, Input::LinkUp { link });
            }
            while (0..self.links.len() * 2).any(|at| self.carry(at / 2, at % 2)) {}
        }
    }

    /// Delivers what one end of a link has written. False if that is nothing.
    fn carry(&mut self, at: usize, way: usize) -> bool {
        let (link, mut reader) = (&mut self.links[at], FrameReader::new(MAX_FRAME_LEN));
        let len = link.writers[way].bytes().len();
        reader.feed(link.writers[way].bytes());
        link.writers[way].consume(len);
        let (from, to) = (link.ends[way], link.ends[1 - way]);
        let via = match way {
            0 => Via::Peer { link: PeerLinkId(at as u64), from: ip(from), to: ip(to) },
            _ => Via::Own(link.id),
        };
        while let Some(frame) = reader.next_frame().unwrap() {
            let (header, messages) = decode(frame, self.now).unwrap();
            if way == 0 {
                self.links[at].writers[1].set_features(header.features);
            }
            for message in messages.map(Result::unwrap) {
                *self.received.entry(message.name()).or_default() += 1;
                self.step(to, Input::Message { via, header: &header, message });
            }
        }
        len > 0
    }

    fn step(&mut self, node: usize, input: Input<'_>) {
        let mut effects = Effects::new();
        self.engines[node].step(self.now, input, &mut effects);
        self.perform(node, &effects);
        self.engines[node].audit().unwrap();
    }

    fn writer(&mut self, node: usize, to: SendTo) -> &mut FrameWriter {
        match to {
            SendTo::Own(id) => {
                &mut self.links.iter_mut().find(|link| (link.ends[0], link.id) == (node, id)).unwrap().writers
                    [0]
            }
            SendTo::Peer(at) => &mut self.links[at.0 as usize].writers[1],
        }
    }

    fn perform(&mut self, node: usize, effects: &Effects) {
        for effect in effects.iter() {
            match effect {
                Effect::Reply { reply, .. } => {
                    let (context, mut output) = (
                        ReplyContext { protocol: Protocol::Resp2, local_ip: None, port: 7711 },
                        Output::new(),
                    );
                    reply::encode(reply, effects, &context, &mut output);
                    self.replies
                        .push(String::from_utf8(bytes_of(&mut output)).unwrap().trim().replace("\r\n", " "));
                    if let Reply::Refused(refusal) = reply {
                        self.refusals.push(*refusal);
                    }
                }
                Effect::SaveNodes(conf) => {
                    assert!(conf.myself().is_some(), "released drivers get whole tables")
                }
                Effect::OpenLink { link, address } => {
                    let peer = (0..3).find(|peer| ip(*peer) == address.ip()).unwrap();
                    self.links.push(Link { id: *link, ends: [node, peer], writers: Default::default() });
                    self.connecting.push_back((node, *link));
                }
                Effect::CloseLink { link } => *self.writer(node, SendTo::Own(*link)) = FrameWriter::new(),
                Effect::PeerFeatures { link, features } => {
                    self.writer(node, SendTo::Own(*link)).set_features(*features)
                }
                Effect::Send { to, message } => {
                    let (header, now) = (self.engines[node].header(), self.now);
                    let message: Message<'static> = effects.message(message).to_static();
                    self.writer(node, *to).push(&header, &message, now);
                }
            }
        }
    }
}

#[test]
fn three_released_engines_add_deliver_and_acknowledge_a_job() {
    let mut cluster = Cluster::new();
    assert_eq!(cluster.say(0, "QCONF SET q retry 7s"), "+OK");
    let id = cluster.say(0, "ADDJOB q body 0 REPLICATE 3").split_off(1);
    assert!(cluster.engines.iter().all(|engine| engine.job_count() == 1));
    assert_eq!(cluster.say(1, "GETJOB FROM q"), format!("*1 *3 $1 q $40 {id} $4 body"));
    assert_eq!(cluster.say(2, &format!("ACKJOB {id}")), ":1");
    cluster.run(1000);
    assert!(cluster.engines.iter().all(|engine| engine.job_count() == 0));
}

#[test]
fn a_command_with_a_token_is_forwarded_in_a_kept_message() {
    let mut cluster = Cluster::new();
    let id = cluster.say(0, "ADDJOB q body 0 REPLICATE 1").split_off(1);
    assert!(cluster.say(0, "GETJOB WITHTOKEN FROM q").ends_with("token :1"));
    cluster.received.clear();
    assert_eq!(cluster.say(1, &format!("ACKJOB {id} TOKEN 1")), ":1");
    assert!(cluster.received["KEPT"] >= 2, "FORWARD and FORWARDED: {:?}", cluster.received);
    assert_eq!(cluster.engines[0].job_count(), 0);
}

#[test]
fn a_later_refusal_is_the_nearest_released_one_and_keeps_its_text() {
    let mut cluster = Cluster::new();
    // The others take node 0 for one of RC1, to which they send no answer.
    for link in cluster
        .links
        .iter()
        .filter(|link| link.ends[1] == 0)
        .map(|link| (link.ends[0], link.id))
        .collect::<Vec<_>>()
    {
        cluster.writer(link.0, SendTo::Own(link.1)).set_features(None);
    }
    let reply = cluster.say(0, "QREAD q");
    assert_eq!(reply, "-NOREPL 2 of the nodes did not answer, so retained jobs may be missing. Try again");
    assert_eq!(cluster.refusals, [Refusal::NotEnoughNodes]);
}

#[test]
fn released_requests_need_the_permissions_that_the_server_demands() {
    let mut compared = 0;
    for step in crate::cases().into_iter().flat_map(|case| case.steps) {
        let Action::Send { words, .. } = step.action else { continue };
        let id = || b"D-da584d4c-nITAwKSg4Lm+fvdj4/V9fZLS-05a1".to_vec();
        let words: Vec<_> =
            words.into_iter().map(|word| if word.starts_with(b"$") { id() } else { word }).collect();
        let released = with_args(&words, |args| {
            let Runs::InEngine(parse) = command::resolve(&CommandTable::new(), &args).ok()?.runs else {
                return None;
            };
            let mut needs = Vec::new();
            acl::needs(&parse(args).ok()?, &mut |need| needs.push(format!("{need:?}")));
            Some(needs)
        });
        let Some(released) = released else { continue };
        with_args(&words, |args| {
            let spec = internals::resolve(&internals::CommandTable::new(), &args).unwrap();
            let internals::Runs::InEngine(parse) = spec.runs else {
                panic!("{} runs in the engine", spec.name)
            };
            let mut needs = Vec::new();
            internals::needs(&parse(args).unwrap(), &mut |need| needs.push(format!("{need:?}")));
            assert_eq!(released, needs, "{}", spec.name);
        });
        compared += 1;
    }
    assert!(compared > 500, "{compared} requests");
}
