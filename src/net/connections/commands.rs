//! CLIENT: who is connected, under which name, and making them wait or go.

use super::Connections;
use super::client::{Client, Closing, ReplyMode};
use crate::admin::{ClientFlags, ClientLine, Kill};
use crate::command::internal::{CommandError, integer, timeout};
use crate::net::server::Server;
use crate::resp::{Protocol, Value};
use crate::types::limits::is_client_name;
use crate::types::{Args, NodeId, UnixMillis};

pub(in crate::net) const BAD_NAME: &[u8] =
    b"ERR Client names cannot contain spaces, newlines or special characters.";
const SYNTAX: &[u8] =
    b"ERR Syntax error, try CLIENT (LIST | KILL ip:port | GETNAME | SETNAME connection-name)";

impl Server {
    pub(in crate::net) fn client_command(&mut self, slot: u32, args: Args<'_>) {
        let word = args.at(1).to_ascii_lowercase();
        match (word.as_slice(), args.len()) {
            (b"list", 2) => self.client_list(slot),
            (b"info", 2) => {
                let line = client_line(self.connections.acting(slot), self.reactor.now());
                self.connections.reply(slot, Value::Bulk(line));
            }
            (b"id", 2) => {
                let id = self.connections.acting(slot).about.serial;
                self.connections.reply(slot, Value::Int(id as i64));
            }
            (b"kill", _) => self.client_kill(slot, args),
            (b"getname", 2) => {
                let name = self.connections.acting(slot).about.name.clone();
                self.connections
                    .reply(slot, if name.is_empty() { Value::NullBulk } else { Value::Bulk(name) });
            }
            (b"setname", 3) => self.client_set_name(slot, args.at(2)),
            (b"setinfo", 4) => self.client_set_info(slot, args.at(2), args.at(3)),
            (b"pause", 3) => self.client_pause(slot, args.at(2)),
            (b"unpause", 2) => {
                // The end of the turn ends it, and sets those who wait going.
                self.paused_until = self.paused_until.map(|_| self.reactor.now());
                self.connections.reply_ok(slot);
            }
            (b"reply", 3) => self.client_reply(slot, args.at(2)),
            // There is nothing to evict or to touch, and no key whose change could be tracked.
            (b"no-evict" | b"no-touch", 3) => self.client_switch(slot, args.at(2)),
            (b"tracking", 3..) => self.client_switch(slot, args.at(2)),
            _ => self.client_unknown(slot, args.at(1)),
        }
    }

    fn client_unknown(&mut self, slot: u32, word: &[u8]) {
        // Redis clients look for this wording when they probe for what a server can do.
        if word.eq_ignore_ascii_case(b"maint_notifications") || word.eq_ignore_ascii_case(b"capa") {
            return self.connections.refuse(slot, b"ERR unknown subcommand of CLIENT");
        }
        self.connections.refuse(slot, SYNTAX);
    }

    fn client_list(&mut self, slot: u32) {
        let mut lines = Vec::new();
        let mut clients: Vec<&Client> = self.connections.iter().map(|(_, client)| client).collect();
        clients.sort_by_key(|client| client.about.serial);
        clients.iter().for_each(|client| lines.extend(client_line(client, self.reactor.now())));
        self.connections.reply(slot, Value::Bulk(lines));
    }

    fn client_kill(&mut self, slot: u32, args: Args<'_>) {
        let kill = match Kill::parse(args.list_from(2)) {
            Ok(kill) => kill,
            Err(error) => return self.connections.reply(slot, error.value()),
        };
        let caller = self.connections.acting(slot).about.serial;
        let meant = |client: &Client| kill.matches(client.about.serial, &client.about.peer, caller);
        let slots: Vec<u32> =
            self.connections.iter().filter(|(_, client)| meant(client)).map(|(slot, _)| slot).collect();
        self.connections.reply(slot, kill.answer(slots.len()));
        for killed in slots {
            if killed == slot {
                // The caller gets its reply first.
                self.connections.close(killed, Closing::AfterReply);
            } else {
                // It goes at the end of the turn, but must not be handed a job before.
                {
                    let asked = self.connections.withdraw(killed);
                    self.cancel(asked)
                };
                self.connections.close(killed, Closing::Now);
            }
        }
    }

    fn client_set_name(&mut self, slot: u32, name: &[u8]) {
        if !is_client_name(name) {
            return self.connections.refuse(slot, BAD_NAME);
        }
        self.connections.acting(slot).about.name = name.to_vec();
        self.connections.reply_ok(slot);
    }

    fn client_set_info(&mut self, slot: u32, field: &[u8], value: &[u8]) {
        if !is_client_name(value) {
            let text = [field, b" cannot contain spaces, newlines or special characters."].concat();
            return self.connections.refuse(slot, &[b"ERR ", text.as_slice()].concat());
        }
        let about = &mut self.connections.acting(slot).about;
        match field.to_ascii_lowercase().as_slice() {
            b"lib-name" => about.lib_name = value.to_vec(),
            b"lib-ver" => about.lib_ver = value.to_vec(),
            _ => return self.connections.refuse(slot, &[b"ERR Unrecognized option '", field, b"'"].concat()),
        }
        self.connections.reply_ok(slot);
    }

    /// Until the time has passed no client's requests about jobs and queues are run; a longer pause in force stays.
    fn client_pause(&mut self, slot: u32, span: &[u8]) {
        match timeout(span) {
            Err(error) => self.connections.refuse(slot, &error.text()),
            Ok(span) => {
                let until = self.reactor.now() + span;
                if until > self.reactor.now() {
                    self.paused_until = Some(self.paused_until.map_or(until, |pause| pause.max(until)));
                    tracing::info!(
                        peer = %self.connections.acting(slot).about.peer,
                        "All clients are paused for {} s; CLIENT UNPAUSE ends it", span.0.div_ceil(1000)
                    );
                }
                self.connections.reply_ok(slot);
            }
        }
    }

    fn client_reply(&mut self, slot: u32, word: &[u8]) {
        let client = self.connections.acting(slot);
        match word.to_ascii_lowercase().as_slice() {
            b"on" => {
                client.replies = ReplyMode::On;
                self.connections.reply_ok(slot);
            }
            b"off" => client.replies = ReplyMode::Off,
            b"skip" if client.replies == ReplyMode::Off => {}
            b"skip" => client.replies = ReplyMode::SkipNext,
            _ => self.connections.refuse(slot, b"ERR syntax error"),
        }
    }

    fn client_switch(&mut self, slot: u32, word: &[u8]) {
        if word.eq_ignore_ascii_case(b"on") || word.eq_ignore_ascii_case(b"off") {
            self.connections.reply_ok(slot);
        } else {
            self.connections.refuse(slot, b"ERR syntax error");
        }
    }

    pub(in crate::net) fn ping(&mut self, slot: u32, args: &Args<'_>) {
        match args.len() {
            1 => self.connections.reply(slot, Value::status("PONG")),
            2 => self.connections.reply(slot, Value::bulk(args.at(1))),
            _ => self.connections.refuse(slot, &CommandError::WrongArity("ping").text()),
        }
    }

    pub(in crate::net) fn select(&mut self, slot: u32, index: &[u8]) {
        match integer(index) {
            Ok(0) => self.connections.reply_ok(slot),
            Ok(_) => self.connections.refuse(slot, b"ERR DB index is out of range"),
            Err(error) => self.connections.refuse(slot, &error.text()),
        }
    }

    pub(in crate::net) fn quit(&mut self, slot: u32) {
        self.connections.reply_ok(slot);
        self.connections.close(slot, Closing::AfterReply);
    }

    /// RESET: as if the connection were new.
    pub(in crate::net) fn reset(&mut self, slot: u32) {
        let client = self.connections.acting(slot);
        client.protocol = Protocol::Resp2;
        client.replies = ReplyMode::On;
        client.authenticated = false;
        client.about.user = None;
        client.about.name.clear();
        client.about.transaction = None;
        if std::mem::take(&mut client.is_monitor) {
            self.connections.monitors.retain(|monitor| *monitor != slot);
        }
        self.connections.reply(slot, Value::status("RESET"));
    }
}

/// The client's line in CLIENT LIST.
fn client_line(client: &Client, now: UnixMillis) -> Vec<u8> {
    let mut line = Vec::new();
    let about = &client.about;
    ClientLine {
        id: about.serial,
        addr: &about.peer,
        fd: client.stream.fd(),
        name: &about.name,
        age: now.since(about.created).0 / 1000,
        idle: now.since(client.last_interaction).0 / 1000,
        flags: ClientFlags {
            monitor: client.is_monitor,
            blocked: client.is_blocked(),
            close_after_reply: client.closing == Closing::AfterReply,
            unblocked: client.resuming,
            close_asap: client.closing == Closing::Now,
            unix_socket: client.stream.is_unix(),
        },
        qbuf: client.input.len() + client.reader.taken_bytes(),
        qbuf_free: client.input.capacity() - client.input.len(),
        obl: 0,
        oll: client.output.blocks(),
        omem: client.output.len(),
        waits_to_read: true,
        waits_to_write: !client.output.is_empty(),
        cmd: client.last_command.map(|spec| spec.name),
        lib_name: &about.lib_name,
        lib_ver: &about.lib_ver,
        resp: if client.protocol == Protocol::Resp3 { 3 } else { 2 },
    }
    .write(&mut line);
    line
}

impl Connections {
    /// Completes HELLO with a protocol version.
    pub(in crate::net) fn greet(
        &mut self,
        slot: u32,
        protocol: Protocol,
        name: Option<Vec<u8>>,
        node: NodeId,
    ) {
        let client = self.acting(slot);
        client.protocol = protocol;
        if let Some(name) = name {
            client.about.name = name;
        }
        let proto = if client.protocol == Protocol::Resp3 { 3 } else { 2 };
        let greeting = Value::Map(vec![
            ("server".into(), "disque".into()),
            ("version".into(), env!("CARGO_PKG_VERSION").into()),
            ("proto".into(), Value::Int(proto)),
            ("id".into(), Value::Int(client.about.serial as i64)),
            ("mode".into(), "standalone".into()),
            ("role".into(), "master".into()),
            ("modules".into(), Value::Array(Vec::new())),
            ("node".into(), node.to_string().into()),
        ]);
        self.reply(slot, greeting);
    }
}
