//! Drives a node's engine as `src/net` does: passes it inputs, and performs its effects. Requests and messages pass as bytes
//! through the codecs.
//!
//! A *step* is one input to the engine, and its *effects* are the replies, messages and writes that it asks for. A
//! *hold* makes output wait for the AOF (`aof_scheduler.rs`). `way` 0 leads from the end that opened a connection to the end
//! that accepted it, and 1 leads back. To *exempt* a job tells the checker (the *ledger*) that, if it is an
//! at-most-once job, its loss is allowed. RC1 is Disque 1.0 RC1, whose protocol some nodes are limited to.

use std::net::SocketAddr;

use disque::bus::{Features, FrameReader, Header, Message, Notice};
use disque::command::reply::ReplyContext;
use disque::command::{CommandError, CommandTable, Runs, encode_reply};
use disque::engine::{
    ClientId, Control, Effect, Effects, Engine, HandedJob, Input, LinkId, Outgoing, Reply, SendTo, Via,
};
use disque::net::OutputHold;
use disque::resp::{Next, Output, Protocol, RequestReader, write};
use disque::types::{Args, JobId, UnixMillis};

use super::checker::Id;
use super::coverage::message_bit;
use super::log::HeldMessage;
use super::wire::{Chunk, Purpose};
use super::world::{AUDIT_EVERY, Event, Part, World};

/// What a step writes to one connection.
#[derive(Debug)]
pub struct Written {
    conn: u64,
    way: usize,
    bytes: Vec<u8>,
    /// The types of its messages, as bits, for coverage.
    kinds: u32,
    /// The at-most-once jobs that are lost if these bytes are.
    only_here: Vec<Id>,
}

/// A reply to a client that has no simulated connection.
#[derive(Debug)]
pub struct LocalReply {
    pub client: ClientId,
    pub bytes: Vec<u8>,
    /// The position in the AOF that the reply waits for.
    pub hold: Option<OutputHold>,
    /// When its spilled bodies will have been read. `None` if a read fails, and the connection is closed instead.
    pub ready_at: Option<u64>,
    /// The jobs that it delivers.
    pub jobs: Vec<HandedJob>,
}

/// Clients from this number on have no simulated connection.
pub const FIRST_LOCAL_CLIENT: u64 = 1 << 62;

/// So many wake-ups at one instant count as a busy loop.
const WAKES_AT_ONCE: u32 = 3000;

pub static COMMANDS: CommandTable = CommandTable::new();

impl World {
    /// Passes one input to a node's engine, and performs its effects.
    pub fn step(&mut self, node: usize, input: Input<'_>) {
        let state = &mut self.nodes[node];
        let Some(engine) = &mut state.engine else { return };
        let axis = state.clock.tick(self.now);
        state.log.iter_mut().for_each(|log| log.report_writes(engine, axis));
        state.effects.clear();
        engine.step(axis, input, &mut state.effects);
        self.after_step(node);
    }

    /// Runs the engine's last step before SHUTDOWN.
    pub fn prepare_to_stop(&mut self, node: usize) {
        self.step(node, Input::Control(Control::Shutdown));
        self.nodes[node].disk.started_at = None;
    }

    /// Performs the effects of the step that has just run, and schedules the node's further work.
    pub fn after_step(&mut self, node: usize) {
        let mut effects = std::mem::take(&mut self.nodes[node].effects);
        self.read_bodies(node, &mut effects);
        self.perform(node, &effects);
        self.nodes[node].effects = effects;
        self.flush_written();
        self.submit(node);
        self.nodes[node].steps += 1;
        self.audit_sometimes(node);
        self.schedule_wake_up(node);
        self.after_reads(node);
        // A client's next request may have waited for this reply.
        while let Some(conn) = self.resume.pop() {
            self.serve(conn);
        }
    }

    /// Appends a step's records to the AOF, and performs its effects in order. A `CrashMidStep` fault can end the
    /// process between two of them.
    fn perform(&mut self, node: usize, effects: &Effects) {
        let mut unsaved = false;
        let hold = self.nodes[node].log.as_mut().and_then(|log| log.append(effects));
        for (done, effect) in effects.iter().enumerate() {
            if let Some(left) = &mut self.nodes[node].dies_after {
                if *left == 0 {
                    self.lose_effects(effects, done);
                    return self.end_process(node, true);
                }
                *left -= 1;
            }
            match effect {
                Effect::Reply { client, reply } => {
                    self.write_reply(node, *client, reply, (unsaved, hold), effects)
                }
                Effect::SaveNodes(conf) => {
                    unsaved = !self.nodes[node].save_nodes(conf);
                    if unsaved {
                        self.coverage.mark("identity could not be saved");
                    }
                }
                Effect::OpenLink { link, address } => self.open(node, *link, *address),
                Effect::CloseLink { link } => {
                    if let Some(conn) = self.nodes[node].links.remove(link) {
                        self.close(conn, 0);
                    }
                }
                Effect::PeerFeatures { link, features } => {
                    let conn = self.nodes[node].links.get(link).copied();
                    self.set_features(conn, 0, *features);
                }
                Effect::Send { to, message } => self.write_message(node, *to, message, (hold, effects)),
                Effect::WriteSegment(segment) => {
                    self.nodes[node].segments.to_write.push_back(segment.clone())
                }
                Effect::CorruptBodyDropped => {}
            }
        }
    }

    fn open(&mut self, node: usize, link: LinkId, address: SocketAddr) {
        let listener = self.plan.addresses.listener(address.ip());
        let listener = listener.filter(|host| *host < self.nodes.len() && address.port() == 17711);
        self.open_link(node, link, listener);
    }

    /// Exempts the jobs that are lost because the process ends before it has performed all effects of a step.
    fn lose_effects(&mut self, effects: &Effects, done: usize) {
        for effect in effects.iter().skip(done) {
            if let Effect::Send { message, .. } = effect {
                only_in(&effects.message(message)).iter().for_each(|id| self.ledger.exempt(id));
            }
        }
    }

    /// Sends a message, or holds it back if it confirms something whose record is not safe yet.
    fn write_message(
        &mut self,
        node: usize,
        to: SendTo,
        outgoing: &Outgoing,
        (hold, effects): (Option<OutputHold>, &Effects),
    ) {
        let message = effects.message(outgoing);
        let only_here = only_in(&message);
        if let SendTo::Own(link) = to {
            let state = &mut self.nodes[node];
            // If a spilled body could not be read, the link fails: `after_reads` closes it.
            if !effects.missing_bodies(outgoing).is_empty() || state.segments.broken_links.contains(&link) {
                return state.segments.broken_links.push(link);
            }
            if let Some(conn) = state.links.get(&link).and_then(|conn| self.conns.get_mut(conn)) {
                // The message arrives no earlier than its bodies have been read.
                conn.pipes[0].last_at = conn.pipes[0].last_at.max(state.segments.ready_at);
            }
        }
        if let Message::YourJobs { .. } = &message {
            handed_over(&message).iter().for_each(|job| self.ledger.moved(job));
        }
        match hold.filter(|_| outgoing.is_promise()) {
            Some(hold) => {
                let message = message.to_static();
                self.hold_message(node, HeldMessage { hold, to, message, only_here });
            }
            None => self.send_message(node, to, &message, only_here),
        }
    }

    /// Sends a message to another node, if the link is up.
    pub fn send_message(&mut self, node: usize, to: SendTo, message: &Message<'_>, only_here: Vec<Id>) {
        let (conn, way) = match to {
            SendTo::Own(link) => (self.nodes[node].links.get(&link).copied(), 0),
            SendTo::Peer(peer) => (self.nodes[node].peers.get(&peer).copied(), 1),
        };
        let up =
            conn.is_some_and(|conn| self.conns.get(&conn).is_some_and(|state| state.up && state.open[way]));
        let Some(conn) = conn.filter(|_| up) else {
            only_here.iter().for_each(|id| self.ledger.exempt(id));
            return;
        };
        self.messages += 1;
        if matches!(message, Message::Notice { notice: Notice::SetAck { nodes_known: 0, .. }, .. }) {
            self.coverage.mark("acknowledgement of an unknown job");
        }
        let header = self.header(node);
        let now = self.nodes[node].clock.tick(self.now);
        let receiver = self.conns[&conn].hosts[1 - way];
        for id in copies_in(message) {
            self.ledger.history.add_holders(id, 1 << node | 1 << receiver);
        }
        let (time, name) = (self.now, message.name());
        self.trace.note(time, || format!("n{node} > n{receiver} {}", describe(message)));
        self.coverage.sent(name);
        let Some(Purpose::Bus { writers, .. }) = self.conns.get_mut(&conn).map(|state| &mut state.purpose)
        else {
            unreachable!("links are between nodes")
        };
        if !writers[way].push_message(&header, message, now) {
            // The peer's protocol version has no such message.
            return;
        }
        let at = self.written(conn, way);
        let written = &mut self.out[at];
        written.kinds |= message_bit(name);
        written.only_here.extend(only_here);
    }

    /// Sets which features the peer of a link supports. A node that speaks only RC1's protocol ignores them.
    fn set_features(&mut self, conn: Option<u64>, way: usize, features: Option<Features>) {
        if let Some(Purpose::Bus { writers, .. }) =
            conn.and_then(|conn| self.conns.get_mut(&conn)).map(|state| &mut state.purpose)
        {
            writers[way].set_features(features);
        }
    }

    /// The header of a node's frames. A node that speaks only RC1's protocol announces no features.
    fn header(&self, node: usize) -> Header {
        let mut header = self.nodes[node].engine.as_ref().expect("a node that sends runs").header();
        if self.is_rc1(node) {
            header.features = None;
        }
        header
    }

    pub fn is_rc1(&self, node: usize) -> bool {
        self.plan.rc1 & (1 << node) != 0
    }

    /// Returns the index in `out` of this step's buffer for a connection, creating it if needed.
    fn written(&mut self, conn: u64, way: usize) -> usize {
        if let Some(at) = self.out.iter().position(|written| written.conn == conn && written.way == way) {
            return at;
        }
        let bytes = self.spare.pop().unwrap_or_default();
        self.out.push(Written { conn, way, bytes, kinds: 0, only_here: Vec::new() });
        self.out.len() - 1
    }

    /// Sends the output that has been collected in `out`.
    pub fn flush_written(&mut self) {
        for written in std::mem::take(&mut self.out) {
            let Written { conn, way, mut bytes, kinds, only_here } = written;
            if let Some(Purpose::Bus { writers, .. }) =
                self.conns.get_mut(&conn).map(|state| &mut state.purpose)
            {
                bytes.extend_from_slice(writers[way].bytes());
                let len = bytes.len();
                writers[way].consume(len);
            }
            self.send(conn, way, Chunk { kinds, only_here, ..Chunk::of(bytes) });
        }
    }

    /// Encodes a reply, and passes it to the operator, a local client or a connection. `unsaved`: this step failed
    /// to save the node table.
    fn write_reply(
        &mut self,
        node: usize,
        client: ClientId,
        reply: &Reply,
        (unsaved, hold): (bool, Option<OutputHold>),
        effects: &Effects,
    ) {
        let local_ip = Some(self.plan.addresses.known(node));
        let context = ReplyContext { protocol: Protocol::Resp2, local_ip, port: 7711 };
        let mut output = Output::new();
        if unsaved && matches!(reply, Reply::Ok) {
            write::error(output.bytes_mut(), b"ERR error saving the cluster node config");
        } else {
            encode_reply(reply, effects, &context, &mut output);
        }
        let is_unread = |id: &_| self.nodes[node].segments.failed.iter().any(|body| body.job() == *id);
        let rows = if let Reply::Jobs { rows, .. } = reply { effects.rows(*rows) } else { &[] };
        let has_unread_body = match reply {
            Reply::Job(job) | Reply::JobAndWorker(job) => is_unread(&job.id),
            Reply::JobScanAll { jobs, .. } => jobs.iter().any(|job| is_unread(&job.id)),
            _ => rows.iter().any(|row| is_unread(&row.id)),
        };
        if has_unread_body {
            // The jobs of QPEEK are not in flight, so the engine ignores them.
            self.nodes[node].segments.unsent.extend(rows.iter().map(HandedJob::of));
            let (bytes, jobs) = Default::default();
            return self.local_replies.push(LocalReply { client, bytes, hold, ready_at: None, jobs });
        }
        if client == OPERATOR {
            let mut bytes = Vec::new();
            drain(&mut output, &mut bytes);
            self.operator_reply = Some(bytes);
            return;
        }
        if client.0 >= FIRST_LOCAL_CLIENT {
            let mut bytes = Vec::new();
            drain(&mut output, &mut bytes);
            let (ready_at, life) = (self.nodes[node].segments.ready_at, self.nodes[node].life);
            // Schedule an event for that time, because the strict mode looks for finished replies only after events.
            if ready_at > 0 {
                self.at(ready_at, Event::Disk { node, life, part: Part::Look });
            }
            let jobs = rows.iter().map(HandedJob::of).collect();
            return self.local_replies.push(LocalReply {
                client,
                bytes,
                hold,
                ready_at: Some(ready_at),
                jobs,
            });
        }
        let Some(conn) = self.nodes[node].clients.get(&client).copied() else {
            let mut bytes = Vec::new();
            drain(&mut output, &mut bytes);
            return self.exempt_ids_in(&bytes);
        };
        let mut bytes = self.spare.pop().unwrap_or_default();
        drain(&mut output, &mut bytes);
        if !self.hold_reply(node, conn, hold, &bytes) {
            let at = self.written(conn, 1);
            self.out[at].bytes.extend_from_slice(&bytes);
        }
        self.recycle(bytes);
        let state = self.conns.get_mut(&conn).expect("a known connection");
        if let Purpose::Client { server, .. } = &mut state.purpose {
            server.blocked = false;
            if !server.input.is_empty() {
                self.resume.push(conn);
            }
        }
    }

    /// Handles bytes from a client.
    pub fn request_bytes(&mut self, conn: u64, bytes: &[u8]) {
        let Some(state) = self.conns.get_mut(&conn) else { return };
        let Purpose::Client { server, .. } = &mut state.purpose else {
            unreachable!("clients send requests")
        };
        server.input.extend_from_slice(bytes);
        self.serve(conn);
    }

    /// Runs a client's requests until one has no reply yet.
    fn serve(&mut self, conn: u64) {
        let Some(state) = self.conns.get_mut(&conn) else { return };
        let node = state.hosts[1];
        let Purpose::Client { id, server, .. } = &mut state.purpose else {
            unreachable!("clients are served")
        };
        let id = *id;
        if server.blocked || server.input.is_empty() {
            return;
        }
        let mut reader = std::mem::replace(&mut server.reader, RequestReader::new());
        let mut input = std::mem::take(&mut server.input);
        let mut whole = false;
        match reader.next(&input) {
            Ok(Next::Request { end }) => {
                self.requests += 1;
                self.execute(node, id, Some(conn), reader.args(&input));
                reader.finish();
                input.drain(..end);
                whole = true;
            }
            Ok(Next::NeedMore { keep }) => input.truncate(keep),
            Err(error) => panic!("clients send well-formed requests: {error}"),
        }
        let Some(state) = self.conns.get_mut(&conn) else { return };
        let Purpose::Client { server, .. } = &mut state.purpose else { unreachable!("it was one") };
        (server.reader, server.input) = (reader, input);
        if whole && !server.blocked && !server.input.is_empty() && !self.resume.contains(&conn) {
            self.serve(conn);
        }
    }

    /// Runs one request on a node's engine.
    fn execute(&mut self, node: usize, client: ClientId, conn: Option<u64>, args: Args<'_>) {
        let now = self.now;
        self.trace.note(now, || format!("n{node} < {} {}", client.0, show_args(&args)));
        for id in args.iter().filter(|arg| arg.starts_with(b"D-")).filter_map(|arg| arg.try_into().ok()) {
            self.ledger.history.add_holders(id, 1 << node);
        }
        let spec = disque::command::resolve(&COMMANDS, &args).expect("clients know the commands");
        if spec.needs_working_aof()
            && let Some(failure) = self.nodes[node].log.as_ref().and_then(|log| log.failure.as_ref())
        {
            let text = CommandError::AofBroken(failure.reason.clone()).text();
            return self.refuse(node, conn, &text);
        }
        let Runs::InEngine(parse) = spec.runs else { panic!("{} runs in the shell", spec.name) };
        match parse(args) {
            Ok(request) => {
                if let Some(Purpose::Client { server, .. }) =
                    conn.and_then(|conn| self.conns.get_mut(&conn)).map(|state| &mut state.purpose)
                {
                    server.blocked = true;
                }
                self.step(node, Input::Request { client, request });
            }
            Err(error) => {
                panic!("clients send sensible arguments: {}", String::from_utf8_lossy(&error.text()))
            }
        }
    }

    /// Answers with an error without asking the engine.
    fn refuse(&mut self, node: usize, conn: Option<u64>, text: &[u8]) {
        let mut bytes = Vec::new();
        write::error(&mut bytes, text);
        match conn {
            None => self.operator_reply = Some(bytes),
            Some(conn) if self.hold_reply(node, conn, None, &bytes) => {}
            Some(conn) => self.send(conn, 1, Chunk::of(bytes)),
        }
    }

    /// Sends a request of the operator, who needs no connection. Returns `None` if the process is down or does not answer at
    /// once.
    pub fn ask(&mut self, node: usize, args: &[&[u8]]) -> Option<Vec<u8>> {
        if !self.nodes[node].runs() {
            return None;
        }
        self.operator_reply = None;
        self.request_as(OPERATOR, node, args);
        self.operator_reply.take()
    }

    /// Sends a request of a local client, which needs no connection.
    pub fn request_as(&mut self, client: ClientId, node: usize, args: &[&[u8]]) {
        let bytes = super::resp::request(args);
        let mut reader = RequestReader::new();
        let whole = matches!(reader.next(&bytes), Ok(Next::Request { end }) if end == bytes.len());
        assert!(whole, "operators send whole requests");
        self.execute(node, client, None, reader.args(&bytes));
    }

    /// Handles bytes from another node.
    pub fn bus_bytes(&mut self, conn: u64, end: usize, bytes: &[u8]) {
        let Some(state) = self.conns.get_mut(&conn) else { return };
        let (node, sender) = (state.hosts[end], state.hosts[1 - end]);
        let Purpose::Bus { link, peer, readers, .. } = &mut state.purpose else {
            unreachable!("nodes speak so")
        };
        let via = if end == 0 {
            Via::Own(*link)
        } else {
            let addresses = self.plan.addresses;
            Via::Peer { link: *peer, from: addresses.source(sender), to: addresses.local(node) }
        };
        let mut reader = std::mem::replace(&mut readers[end], FrameReader::new(0));
        reader.feed(bytes);
        loop {
            match reader.next_frame() {
                Ok(Some(frame)) => {
                    let now = self.nodes[node].clock.tick(self.now);
                    let clock = self.conns.get_mut(&conn).map(|state| &mut state.clocks[end]);
                    let sent_at = clock.map_or(now, |clock| clock.sent_at(frame, now));
                    self.frame(node, sender, via, (frame, sent_at))
                }
                Ok(None) => break,
                Err(error) => {
                    self.violate("garbled", format!("node {node} read from node {sender}: {error}"));
                    break;
                }
            }
            // The node may have ended, or closed this very link, because of what it read.
            let open = self.conns.get(&conn).is_some_and(|state| state.open[end]);
            if !open {
                return;
            }
        }
        if let Some(Purpose::Bus { readers, .. }) = self.conns.get_mut(&conn).map(|state| &mut state.purpose)
        {
            readers[end] = reader;
        }
    }

    /// Decodes a frame from `sender`, and passes its messages to the engine. Notices, the short messages about one
    /// job, are passed in batches.
    fn frame(&mut self, node: usize, sender: usize, via: Via, (frame, sent_at): (&[u8], UnixMillis)) {
        let (mut header, messages) = match disque::bus::decode(frame, sent_at) {
            Ok(decoded) => decoded,
            Err(error) => {
                return self.violate("garbled", format!("node {node} got from node {sender}: {error}"));
            }
        };
        // RC1 ignores the features in a header.
        if self.is_rc1(node) {
            header.features = None;
        }
        if let Via::Peer { link, .. } = via {
            let conn = self.nodes[node].peers.get(&link).copied();
            self.set_features(conn, 1, header.features);
        }
        let mut notices = Vec::new();
        for message in messages {
            let message = match message {
                Ok(message) => message,
                Err(error) => {
                    return self.violate("garbled", format!("node {node} got from node {sender}: {error}"));
                }
            };
            // The checker must see the effect of each GOTJOB, so each is delivered in a batch of its own.
            let confirmed = match &message {
                Message::Notice { job, notice: Notice::GotJob } => Some(*job),
                _ => None,
            };
            if confirmed.is_some() || !matches!(message, Message::Notice { .. }) {
                self.deliver_notices(node, &header, &mut notices);
            }
            self.coverage.received(message.name());
            let time = self.now;
            self.trace.note(time, || format!("n{node} < n{sender} {}", describe(&message)));
            if let Some(log) = &mut self.nodes[node].log {
                handed_over(&message).into_iter().for_each(|job| log.arrives(job));
            }
            if let Message::Notice { job, notice } = message {
                notices.push((job, notice));
            } else {
                let at_stake = only_in(&message);
                let now = self.nodes[node].clock.tick(self.now);
                self.step(node, Input::of_message(via, &header, message, sent_at, now));
                self.exempt_if_unread(node, &header, &at_stake);
            }
            if let Some(job) = confirmed {
                let before = self.unfinished_jobs(node);
                self.deliver_notices(node, &header, &mut notices);
                if self.unfinished_jobs(node) < before {
                    self.copy_was_removed(node, &job.text());
                }
            }
        }
        self.deliver_notices(node, &header, &mut notices);
    }

    /// Hands consecutive notices to the engine in one step, as the server does.
    fn deliver_notices(&mut self, node: usize, header: &Header, notices: &mut Vec<(JobId, Notice)>) {
        if !notices.is_empty() {
            self.step(node, Input::Notices { sender: &header.sender, notices });
            let at_stake =
                notices.drain(..).flat_map(|(job, notice)| only_in(&Message::Notice { job, notice }));
            self.exempt_if_unread(node, header, &at_stake.collect::<Vec<_>>());
        }
    }

    /// Exempts these jobs if the receiver has forgotten the sender, and therefore ignores its message.
    fn exempt_if_unread(&mut self, node: usize, header: &Header, at_stake: &[Id]) {
        let knows_sender =
            |engine: &Engine| engine.known_nodes().nodes.iter().any(|line| line.id == header.sender);
        if !at_stake.is_empty() && !self.nodes[node].engine.as_ref().is_some_and(knows_sender) {
            at_stake.iter().for_each(|job| self.ledger.exempt(job));
        }
    }

    /// Runs the timers of a node's engine that are due.
    pub fn wake(&mut self, node: usize, life: u32) {
        let now = self.now;
        let state = &mut self.nodes[node];
        if state.life != life || now < state.wake_at {
            return;
        }
        if state.is_busy() {
            state.held.push_front(Event::Wake { node, life });
            return;
        }
        state.wake_at = u64::MAX;
        let Some(engine) = &mut state.engine else { return };
        let axis = state.clock.tick(now);
        state.woken = if state.woken_at == now { state.woken + 1 } else { 1 };
        state.woken_at = now;
        if state.woken > WAKES_AT_ONCE {
            return self.violate("busy loop", format!("node {node} is woken again and again at one instant"));
        }
        if engine.next_deadline().is_some_and(|at| at <= axis) {
            state.log.iter_mut().for_each(|log| log.report_writes(engine, axis));
            state.effects.clear();
            engine.advance(axis, &mut state.effects);
            self.trace.note(now, || format!("n{node} timers"));
            self.after_step(node);
        } else {
            self.schedule_wake_up(node);
        }
    }

    /// Schedules a wake-up for the engine's next deadline.
    pub fn schedule_wake_up(&mut self, node: usize) {
        let now = self.now;
        let slow = self.net.slow[node];
        let state = &mut self.nodes[node];
        let Some(at) = state.engine.as_ref().and_then(Engine::next_deadline) else { return };
        let time = state.clock.when(now, at) + slow;
        if time < state.wake_at {
            state.wake_at = time;
            let life = state.life;
            self.at(time, Event::Wake { node, life });
        }
    }

    fn audit_sometimes(&mut self, node: usize) {
        let state = &self.nodes[node];
        if state.steps >= state.next_audit {
            self.audit(node);
        }
    }

    /// Checks the invariants of a node's engine, and compares its acknowledgements with those at the last audit.
    pub fn audit(&mut self, node: usize) {
        let state = &mut self.nodes[node];
        let Some(engine) = &state.engine else { return };
        state.next_audit = state.steps + AUDIT_EVERY + 2 * engine.job_count() as u64;
        if let Err(why) = engine.audit() {
            self.violate("audit", format!("node {node}: {why}"));
        }
        self.look_at_acks(node);
    }
}

/// The client ID of the operator.
pub const OPERATOR: ClientId = ClientId(u64::MAX);

fn drain(output: &mut Output, bytes: &mut Vec<u8>) {
    while !output.is_empty() {
        let mut slices = [std::io::IoSlice::new(&[]); 16];
        let count = output.slices(&mut slices);
        slices[..count].iter().for_each(|slice| bytes.extend_from_slice(slice));
        let len = slices[..count].iter().map(|slice| slice.len()).sum();
        output.consume(len);
    }
}

fn show_args(args: &Args<'_>) -> String {
    let show = |arg: &[u8]| -> String {
        String::from_utf8_lossy(&arg[..arg.len().min(40)]).escape_debug().collect()
    };
    args.iter().map(show).collect::<Vec<_>>().join(" ")
}

fn describe(message: &Message<'_>) -> String {
    match message {
        Message::Notice { job, notice } => format!("{notice:?} {job}"),
        Message::ReplJob { job, no_reply } => format!("REPLJOB {} no_reply={no_reply}", job.id),
        Message::YourJobs { jobs } => {
            format!("YOURJOBS {}", jobs.iter().map(|job| job.id.to_string()).collect::<Vec<_>>().join(" "))
        }
        Message::Ping { gossip } | Message::Pong { gossip } | Message::Meet { gossip } => {
            format!("{} with {} entries", message.name(), gossip.len())
        }
        other => format!("{other:?}"),
    }
}

/// The jobs of which a message carries a replica.
fn copies_in(message: &Message<'_>) -> Vec<Id> {
    match message {
        Message::ReplJob { job, .. } | Message::SyncJob { job } => vec![job.id.text()],
        Message::ReplJobs { first, others } => {
            others.iter().map(|job| job.id).chain([first.id]).map(|id| id.text()).collect()
        }
        other => handed_over(other),
    }
}

/// The jobs that a message transfers to its receiver.
fn handed_over(message: &Message<'_>) -> Vec<Id> {
    match message {
        Message::YourJobs { jobs } => jobs.iter().map(|job| job.id.text()).collect(),
        Message::Notice { job, notice: Notice::Enqueue { .. } } => vec![job.text()],
        _ => Vec::new(),
    }
}

/// Returns the jobs that would never be delivered if this message were lost.
fn only_in(message: &Message<'_>) -> Vec<Id> {
    match message {
        Message::YourJobs { jobs } => {
            jobs.iter().filter(|job| job.retry.is_zero()).map(|job| job.id.text()).collect()
        }
        // Nobody else will queue it.
        Message::Notice { job, notice: Notice::Enqueue { .. } } => vec![job.text()],
        _ => Vec::new(),
    }
}
