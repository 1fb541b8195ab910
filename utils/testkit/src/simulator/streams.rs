//! Moves segments through the simulated network, and opens and closes connections.
//!
//! A *segment* (`Chunk`) is a run of bytes on a TCP connection; `wire.rs` describes the model. End 0 opened the
//! connection and end 1 accepted it, and direction `way` leads from end `way` to the other. To *exempt* a job tells
//! the checker that, if it is an at-most-once job, its loss is allowed.

use disque::bus::{FrameReader, FrameWriter, MAX_FRAME_LEN};
use disque::engine::{Input, LinkId, PeerLinkId};

use super::checker::Id;
use super::plan::{MS, OLDEST_BYTES, SECOND};
use super::wire::{Chunk, Conn, Purpose};
use super::world::{Event, World};

/// The number of connection attempts after which the kernel gives up. They take about two minutes.
const CONNECT_TRIES: u32 = 7;
/// The delay before a lost packet is first retransmitted.
const RETRANSMIT: u64 = 200 * MS;

impl World {
    /// Draws the travel time of one segment, including jitter, faults and retransmissions.
    fn latency(&mut self, from: usize, to: usize) -> u64 {
        let base = self.net.latency[from][to];
        let jitter = self.net_chance.below(base / 4 + 20);
        let mut latency = base + jitter + self.net.delay[from][to] + self.net.slow[from] + self.net.slow[to];
        if from != to && self.net.loss_permille > 0 {
            let mut repeat = RETRANSMIT;
            while self.net_chance.permille(self.net.loss_permille) && repeat < 10 * SECOND {
                latency += repeat;
                repeat *= 2;
            }
        }
        latency
    }

    /// Sends bytes on a connection, and schedules their arrival.
    pub fn send(&mut self, conn: u64, way: usize, mut chunk: Chunk) {
        let Some(state) = self.conns.get(&conn) else { return self.lose(chunk) };
        let (hosts, broken) = (state.hosts, state.broken);
        // A reply to a client: the jobs that it names are lost with it.
        if way == 1 && matches!(state.purpose, Purpose::Client { .. }) {
            chunk.only_here = ids_in(&chunk.bytes);
            chunk.only_here.iter().for_each(|id| self.ledger.history.add_holders(*id, 1 << hosts[1]));
        }
        if broken {
            return self.lose(chunk);
        }
        let latency = self.latency(hosts[way], hosts[1 - way]);
        self.trace.mix_bytes(&chunk.bytes);
        let pipe = &mut self.conns.get_mut(&conn).expect("it was just there").pipes[way];
        if chunk.sent == 0 {
            chunk.sent = self.now;
        }
        chunk.at = (self.now + latency).max(pipe.last_at + 1);
        // Sometimes the kernel splits a write into two segments.
        let cut = chunk.bytes.len() > 1 && self.net_chance.permille(15);
        if cut {
            let at = self.net_chance.between(1, chunk.bytes.len() as u64 - 1) as usize;
            let rest = chunk.bytes.split_off(at);
            // The delay counts from now. Otherwise the splits on a busy link would add up to a latency that no fault explains.
            let later = chunk.at.max(self.now + latency + self.net_chance.below(latency + 1)) + 1;
            let first = Chunk { kinds: chunk.kinds, only_here: Vec::new(), fin: false, ..chunk };
            let rest = Chunk { at: later, bytes: rest, only_here: chunk.only_here, ..first };
            self.put(conn, way, first);
            self.put(conn, way, rest);
        } else {
            self.put(conn, way, chunk);
        }
    }

    fn put(&mut self, conn: u64, way: usize, chunk: Chunk) {
        let at = chunk.at;
        self.slowest_transit = self.slowest_transit.max(at.saturating_sub(self.now));
        let pipe = &mut self.conns.get_mut(&conn).expect("it is there").pipes[way];
        pipe.last_at = at;
        pipe.chunks.push_back(chunk);
        self.at(at, Event::Arrive { conn, way });
    }

    /// Delivers the first segment of a pipe, unless a fault blocks it.
    pub fn arrive(&mut self, conn: u64, way: usize) {
        let now = self.now;
        let Some(state) = self.conns.get_mut(&conn) else { return };
        if state.pipes[way].chunks.front().is_none_or(|chunk| chunk.at > now) {
            return;
        }
        if state.pipes[way].stalled_since.is_some() {
            return;
        }
        let end = 1 - way;
        if self.net.is_cut(state.hosts[way], state.hosts[end]) {
            state.pipes[way].stalled_since = Some(now);
            self.stalled.insert((conn, way));
            return;
        }
        if let Some(node) = state.node_at(end)
            && self.nodes[node].is_busy()
        {
            self.nodes[node].held.push_back(Event::Arrive { conn, way });
            return;
        }
        let chunk = state.pipes[way].chunks.pop_front().expect("it was just looked at");
        if !state.open[end] {
            return self.lose(chunk);
        }
        if chunk.fin {
            return self.gone(conn, end);
        }
        self.receive(conn, end, chunk);
    }

    fn receive(&mut self, conn: u64, end: usize, chunk: Chunk) {
        let purpose = &self.conns[&conn].purpose;
        match (purpose, end) {
            (Purpose::Bus { .. }, end) => self.bus_bytes(conn, end, &chunk.bytes),
            (Purpose::Client { .. }, 1) => self.request_bytes(conn, &chunk.bytes),
            (Purpose::Client { client, .. }, _) => {
                let client = *client;
                self.reply_bytes(client, conn, &chunk);
            }
        }
        self.recycle(chunk.bytes);
    }

    /// Keeps a buffer for reuse, unless it is large or enough are kept.
    pub fn recycle(&mut self, mut bytes: Vec<u8>) {
        if self.spare.len() < 64 && bytes.capacity() < 1 << 16 {
            bytes.clear();
            self.spare.push(bytes);
        }
    }

    /// Discards a segment, and exempts the at-most-once jobs that only it carried.
    pub fn lose(&mut self, chunk: Chunk) {
        chunk.only_here.iter().for_each(|id| self.ledger.exempt(id));
        self.recycle(chunk.bytes);
    }

    /// Exempts the jobs that are named in a reply which never reaches its client.
    pub fn exempt_ids_in(&mut self, bytes: &[u8]) {
        ids_in(bytes).iter().for_each(|id| self.ledger.exempt(id));
    }

    /// Schedules the retransmission of the segments whose path is no longer blocked.
    pub fn heal(&mut self) {
        let free: Vec<(u64, usize)> = self
            .stalled
            .iter()
            .copied()
            .filter(|(conn, way)| {
                self.conns
                    .get(conn)
                    .is_none_or(|conn| !self.net.is_cut(conn.hosts[*way], conn.hosts[1 - way]))
            })
            .collect();
        for (conn, way) in free {
            self.stalled.remove(&(conn, way));
            self.unstall(conn, way);
        }
    }

    /// Reschedules the segments that a partition has blocked. A bus link that was blocked for too long is reset
    /// instead.
    fn unstall(&mut self, conn: u64, way: usize) {
        let now = self.now;
        let Some(state) = self.conns.get_mut(&conn) else { return };
        let since = state.pipes[way].stalled_since.take().unwrap_or(now);
        if now - since > OLDEST_BYTES && state.is_bus() {
            return self.reset(conn);
        }
        // The next retransmission comes within the duration of the partition, and within a minute.
        let wait = self.net_chance.below((now - since + RETRANSMIT).min(60 * SECOND));
        let mut at = now + wait;
        let Some(pipe) = self.conns.get_mut(&conn).map(|conn| &mut conn.pipes[way]) else { return };
        let mut times = Vec::with_capacity(pipe.chunks.len());
        for chunk in &mut pipe.chunks {
            chunk.at = chunk.at.max(at);
            at = chunk.at + 1;
            times.push(chunk.at);
        }
        pipe.last_at = pipe.last_at.max(at);
        for time in times {
            self.at(time, Event::Arrive { conn, way });
        }
    }

    /// Opens a link that a node's engine has asked for.
    pub fn open_link(&mut self, node: usize, link: LinkId, target: Option<usize>) {
        let conn = self.next_conn;
        self.next_conn += 1;
        let to = target.unwrap_or(node);
        let readers = [FrameReader::new(MAX_FRAME_LEN), FrameReader::new(MAX_FRAME_LEN)];
        let writers = Box::new([FrameWriter::new(), FrameWriter::new()]);
        let purpose = Purpose::Bus { link, peer: PeerLinkId(0), readers, writers };
        self.conns.insert(conn, Conn::new(purpose, [node, to]));
        self.nodes[node].links.insert(link, conn);
        self.nodes[node].conns.insert(conn);
        if target.is_some() {
            let latency = self.latency(node, to);
            self.at(self.now + latency, Event::Connect { conn });
        } else {
            // No node has this address.
            self.at(self.now + 2 * SECOND, Event::Gone { conn, end: 0 });
        }
    }

    /// Handles a connection attempt, which succeeds, is refused, or is retried because of a partition.
    pub fn connect(&mut self, conn: u64) {
        let Some(state) = self.conns.get_mut(&conn) else { return };
        let [from, to] = state.hosts;
        if !state.open[0] || state.up || state.broken {
            return;
        }
        if self.net.is_cut(from, to) || self.net.is_cut(to, from) {
            state.tries += 1;
            let next = if state.tries > CONNECT_TRIES {
                Event::Gone { conn, end: 0 }
            } else {
                Event::Connect { conn }
            };
            let wait = SECOND << state.tries.min(CONNECT_TRIES);
            return self.at(self.now + wait / 2, next);
        }
        let back = self.latency(to, from);
        if !self.nodes[to].runs() {
            self.coverage.mark("connection refused");
            self.conns.entry(conn).and_modify(|state| state.is_refused = true);
            return self.at(self.now + back, Event::Gone { conn, end: 0 });
        }
        let id = self.nodes[to].next_id;
        self.nodes[to].next_id += 1;
        self.nodes[to].conns.insert(conn);
        let state = self.conns.get_mut(&conn).expect("it was just there");
        (state.up, state.open[1]) = (true, true);
        match &mut state.purpose {
            Purpose::Bus { peer, .. } => {
                *peer = PeerLinkId(id);
                self.nodes[to].peers.insert(PeerLinkId(id), conn);
            }
            Purpose::Client { id: client, .. } => {
                *client = disque::engine::ClientId(id);
                let client = *client;
                self.nodes[to].clients.insert(client, conn);
            }
        }
        self.at(self.now + back, Event::Up { conn });
    }

    /// Tells the side that opened a connection that it is established.
    pub fn up(&mut self, conn: u64) {
        let Some(state) = self.conns.get(&conn) else { return };
        if !state.open[0] {
            return;
        }
        if let Some(node) = state.node_at(0)
            && self.nodes[node].is_busy()
        {
            return self.nodes[node].held.push_back(Event::Up { conn });
        }
        match state.purpose {
            Purpose::Bus { link, .. } => {
                let node = state.hosts[0];
                self.trace.note(self.now, || format!("n{node} link {} up", link.0));
                self.step(node, Input::LinkUp { link });
            }
            Purpose::Client { client, .. } => self.client_connected(client, conn),
        }
    }

    /// Tells one end that its connection is gone.
    pub fn gone(&mut self, conn: u64, end: usize) {
        let Some(state) = self.conns.get_mut(&conn) else { return };
        if !state.open[end] {
            return;
        }
        let [from, to] = [state.hosts[1 - end], state.hosts[end]];
        if state.up && !state.open[1 - end] && self.net.is_cut(from, to) {
            // The reset is blocked too. Another one follows when this end next sends something.
            return self.at(self.now + SECOND, Event::Gone { conn, end });
        }
        if let Some(node) = state.node_at(end)
            && self.nodes[node].is_busy()
        {
            self.nodes[node].held.push_back(Event::Gone { conn, end });
            return;
        }
        state.open[end] = false;
        let lost: Vec<Chunk> = state.pipes[1 - end].chunks.drain(..).collect();
        lost.into_iter().for_each(|chunk| self.lose(chunk));
        self.end_is_gone(conn, end);
        self.forget_if_closed(conn);
    }

    /// Notifies the engine or the client at one end of a closed connection, and removes the connection from its
    /// tables.
    fn end_is_gone(&mut self, conn: u64, end: usize) {
        let state = &self.conns[&conn];
        let node = state.node_at(end);
        match (&state.purpose, end) {
            (Purpose::Bus { link, .. }, 0) => {
                let (node, link) = (node.expect("nodes open links"), *link);
                let input =
                    if state.is_refused { Input::LinkRefused { link } } else { Input::LinkDown { link } };
                self.nodes[node].conns.remove(&conn);
                if self.nodes[node].links.remove(&link).is_some() {
                    self.trace.note(self.now, || format!("n{node} link {} down", link.0));
                    self.step(node, input);
                }
            }
            (Purpose::Bus { peer, .. }, _) => {
                let (node, peer) = (node.expect("nodes accept links"), *peer);
                self.nodes[node].conns.remove(&conn);
                self.nodes[node].peers.remove(&peer);
            }
            (Purpose::Client { client, .. }, 0) => {
                let client = *client;
                if self.clients[client].conn == Some(conn) {
                    self.clients[client].conn = None;
                    self.client_failed(client, "connection lost");
                }
            }
            (Purpose::Client { id, server, .. }, _) => {
                let (node, id, blocked) = (node.expect("nodes serve"), *id, server.blocked);
                self.nodes[node].conns.remove(&conn);
                self.nodes[node].clients.remove(&id);
                self.drop_held(conn);
                if blocked {
                    self.step(node, Input::ClientGone { client: id });
                }
            }
        }
    }

    /// Closes one end of a connection. What it has written still arrives.
    pub fn close(&mut self, conn: u64, end: usize) {
        let Some(state) = self.conns.get_mut(&conn) else { return };
        if !state.open[end] {
            return;
        }
        state.open[end] = false;
        if let Some(node) = state.node_at(end) {
            self.nodes[node].conns.remove(&conn);
        }
        if state.up && state.open[1 - end] {
            let fin = Chunk { fin: true, ..Chunk::of(Vec::new()) };
            self.send(conn, end, fin);
        }
        self.forget_if_closed(conn);
    }

    /// Resets a connection. The bytes in transit are lost, although a part of them may still arrive.
    pub fn reset(&mut self, conn: u64) {
        for way in 0..2 {
            let Some(state) = self.conns.get_mut(&conn) else { return };
            state.broken = true;
            state.pipes[way].stalled_since = None;
            self.stalled.remove(&(conn, way));
            let state = self.conns.get_mut(&conn).expect("it was just there");
            let mut chunks = std::mem::take(&mut state.pipes[way].chunks);
            let end = 1 - way;
            let hears = state.open[end] && state.node_at(end).is_none_or(|node| !self.nodes[node].is_busy());
            if let Some(mut first) = chunks.pop_front() {
                if hears && first.bytes.len() > 1 && self.net_chance.permille(500) {
                    let len = self.net_chance.between(1, first.bytes.len() as u64 - 1) as usize;
                    self.coverage.mark("frame cut off");
                    let heard = first.bytes[..len].to_vec();
                    let kept = std::mem::take(&mut first.only_here);
                    kept.iter().for_each(|id| self.ledger.exempt(id));
                    self.lose(first);
                    let chunk = Chunk { at: self.now, sent: self.now, ..Chunk::of(heard) };
                    self.receive(conn, end, chunk);
                } else {
                    self.lose(first);
                }
            }
            chunks.into_iter().for_each(|chunk| self.lose(chunk));
        }
        for end in 0..2 {
            let wait = self.net_chance.below(5 * MS);
            self.at(self.now + wait, Event::Gone { conn, end });
        }
    }

    /// Removes a connection once both ends have closed it. What is still in transit is lost.
    pub fn forget_if_closed(&mut self, conn: u64) {
        let Some(state) = self.conns.get(&conn) else { return };
        if state.open == [false, false] {
            self.drop_held(conn);
            let state = self.conns.remove(&conn).expect("it was just there");
            for (way, pipe) in state.pipes.into_iter().enumerate() {
                self.stalled.remove(&(conn, way));
                pipe.chunks.into_iter().for_each(|chunk| self.lose(chunk));
            }
        }
    }
}

/// All job IDs in a text.
fn ids_in(bytes: &[u8]) -> Vec<Id> {
    let is_id = |at: &&[u8]| at[0] == b'D' && at[1] == b'-' && at[10] == b'-' && at[35] == b'-';
    bytes.windows(40).filter(is_id).map(|id| id.try_into().expect("it is as long")).collect()
}
