//! The commands that concern only connections: CLIENT, PING, SELECT, RESET, QUIT and the reply to HELLO.
//!
//! `slot` is always the index of the calling connection in `Connections`.

use super::Connections;
use super::client::{Client, Closing, ReplyMode};
use crate::acl::Users;
use crate::admin::{ClientFlags, ClientLine, Kill};
use crate::command::{CommandError, integer, timeout};
use crate::engine::ClientId;
use crate::resp::{Protocol, Value};
use crate::types::limits::is_client_name;
use crate::types::{Args, NodeId, UnixMillis};

pub(in crate::net) const BAD_NAME: &[u8] =
    b"ERR Client names cannot contain spaces, newlines or special characters.";
const SYNTAX: &[u8] =
    b"ERR Syntax error, try CLIENT (LIST | KILL ip:port | GETNAME | SETNAME connection-name)";

impl Connections {
    /// Runs a CLIENT subcommand. Returns the pending requests of killed clients, which the engine must cancel.
    #[must_use]
    pub(in crate::net) fn client_command(
        &mut self,
        slot: u32,
        args: Args<'_>,
        users: &Users,
    ) -> Vec<ClientId> {
        let word = args.at(1).to_ascii_lowercase();
        match (word.as_slice(), args.len()) {
            (b"list", 2) => self.client_list(slot),
            (b"info", 2) => {
                let now = self.now;
                let line = client_line(self.client_mut(slot), now);
                self.reply(slot, Value::Bulk(line));
            }
            (b"id", 2) => {
                let id = self.client_mut(slot).details.serial;
                self.reply(slot, Value::Int(id as i64));
            }
            (b"kill", _) => return self.client_kill(slot, args, users),
            (b"getname", 2) => {
                let name = self.client_mut(slot).details.name.clone();
                self.reply(slot, if name.is_empty() { Value::NullBulk } else { Value::Bulk(name) });
            }
            (b"setname", 3) => self.client_set_name(slot, args.at(2)),
            (b"setinfo", 4) => self.client_set_info(slot, args.at(2), args.at(3)),
            (b"pause", 3) => self.client_pause(slot, args.at(2)),
            (b"unpause", 2) => {
                // Let the pause expire now. The end of this iteration then resumes the waiting clients.
                self.pauses.paused_until = self.pauses.paused_until.map(|_| self.now);
                self.reply_ok(slot);
            }
            (b"reply", 3) => self.client_reply(slot, args.at(2)),
            // There is nothing to evict or to touch, and no key whose change could be tracked.
            (b"no-evict" | b"no-touch", 3) => self.client_switch(slot, args.at(2)),
            (b"tracking", 3..) => self.client_switch(slot, args.at(2)),
            _ => self.client_unknown(slot, args.at(1)),
        }
        Vec::new()
    }

    fn client_unknown(&mut self, slot: u32, word: &[u8]) {
        // Redis clients look for this wording when they probe for what a server can do.
        if word.eq_ignore_ascii_case(b"maint_notifications") || word.eq_ignore_ascii_case(b"capa") {
            return self.refuse(slot, b"ERR unknown subcommand of CLIENT");
        }
        self.refuse(slot, SYNTAX);
    }

    fn client_list(&mut self, slot: u32) {
        let mut lines = Vec::new();
        let mut clients: Vec<&Client> = self.iter().map(|(_, client)| client).collect();
        clients.sort_by_key(|client| client.details.serial);
        clients.iter().for_each(|client| lines.extend(client_line(client, self.now)));
        self.reply(slot, Value::Bulk(lines));
    }

    /// Runs CLIENT KILL. Returns the pending requests of the killed clients, which the engine must cancel.
    fn client_kill(&mut self, slot: u32, args: Args<'_>, users: &Users) -> Vec<ClientId> {
        let kill = match Kill::parse(args.list_from(2)) {
            Ok(kill) => kill,
            Err(error) => {
                self.reply(slot, error.value());
                return Vec::new();
            }
        };
        // A misspelled name must not look as if the user had no connections.
        if let Some(name) = kill.user().filter(|name| users.get(name).is_none()) {
            self.refuse(slot, &[b"ERR No such user '", name, b"'"].concat());
            return Vec::new();
        }
        let caller = self.client_mut(slot).details.serial;
        let is_target = |client: &Client| {
            kill.matches_client(client.details.serial, &client.details.peer, user_name(client), caller)
        };
        let slots: Vec<u32> =
            self.iter().filter(|(_, client)| is_target(client)).map(|(slot, _)| slot).collect();
        self.reply(slot, kill.answer(slots.len()));
        let mut withdrawn = Vec::new();
        for killed in slots {
            if killed == slot {
                // The caller gets its reply first.
                self.close(killed, Closing::AfterReply);
            } else {
                // The connection closes at the end of this iteration, and must not be given a job before then.
                withdrawn.extend(self.withdraw(killed));
                self.close(killed, Closing::Now);
            }
        }
        withdrawn
    }

    fn client_set_name(&mut self, slot: u32, name: &[u8]) {
        if !is_client_name(name) {
            return self.refuse(slot, BAD_NAME);
        }
        self.client_mut(slot).details.name = name.to_vec();
        self.reply_ok(slot);
    }

    fn client_set_info(&mut self, slot: u32, field: &[u8], value: &[u8]) {
        if !is_client_name(value) {
            let text = [field, b" cannot contain spaces, newlines or special characters."].concat();
            return self.refuse(slot, &[b"ERR ", text.as_slice()].concat());
        }
        let details = &mut self.client_mut(slot).details;
        match field.to_ascii_lowercase().as_slice() {
            b"lib-name" => details.lib_name = value.to_vec(),
            b"lib-ver" => details.lib_ver = value.to_vec(),
            _ => return self.refuse(slot, &[b"ERR Unrecognized option '", field, b"'"].concat()),
        }
        self.reply_ok(slot);
    }

    /// Runs CLIENT PAUSE: suspends all clients' job and queue commands for `span`. Never shortens a pause in force.
    fn client_pause(&mut self, slot: u32, span: &[u8]) {
        match timeout(span) {
            Err(error) => self.refuse(slot, &error.text()),
            Ok(span) => {
                let until = self.now + span;
                if until > self.now {
                    self.pauses.paused_until =
                        Some(self.pauses.paused_until.map_or(until, |pause| pause.max(until)));
                    tracing::info!(
                        peer = %self.client_mut(slot).details.peer,
                        "All clients are paused for {} s; CLIENT UNPAUSE ends it", span.0.div_ceil(1000)
                    );
                }
                self.reply_ok(slot);
            }
        }
    }

    fn client_reply(&mut self, slot: u32, word: &[u8]) {
        let client = self.client_mut(slot);
        match word.to_ascii_lowercase().as_slice() {
            b"on" => {
                client.replies = ReplyMode::On;
                self.reply_ok(slot);
            }
            b"off" => client.replies = ReplyMode::Off,
            b"skip" if client.replies == ReplyMode::Off => {}
            b"skip" => client.replies = ReplyMode::SkipNext,
            _ => self.refuse(slot, b"ERR syntax error"),
        }
    }

    /// Accepts ON or OFF for a Redis feature that has no effect here.
    fn client_switch(&mut self, slot: u32, word: &[u8]) {
        if word.eq_ignore_ascii_case(b"on") || word.eq_ignore_ascii_case(b"off") {
            self.reply_ok(slot);
        } else {
            self.refuse(slot, b"ERR syntax error");
        }
    }

    pub(in crate::net) fn ping(&mut self, slot: u32, args: &Args<'_>) {
        match args.len() {
            1 | 2 if self.client_mut(slot).expects_only_events() => {
                self.reply(
                    slot,
                    Value::Array(vec!["pong".into(), Value::bulk(args.get(1).unwrap_or_default())]),
                );
            }
            1 => self.reply(slot, Value::status("PONG")),
            2 => self.reply(slot, Value::bulk(args.at(1))),
            _ => self.refuse(slot, &CommandError::WrongArity("ping").text()),
        }
    }

    /// Runs SELECT, for Redis clients. Only database 0 exists.
    pub(in crate::net) fn select(&mut self, slot: u32, index: &[u8]) {
        match integer(index) {
            Ok(0) => self.reply_ok(slot),
            Ok(_) => self.refuse(slot, b"ERR DB index is out of range"),
            Err(error) => self.refuse(slot, &error.text()),
        }
    }

    pub(in crate::net) fn quit(&mut self, slot: u32) {
        self.reply_ok(slot);
        self.close(slot, Closing::AfterReply);
    }

    /// Runs RESET: restores the protocol, reply mode, login and name of a new connection, and ends MULTI,
    /// MONITOR and subscriptions.
    pub(in crate::net) fn reset(&mut self, slot: u32) {
        let client = self.client_mut(slot);
        client.protocol = Protocol::Resp2;
        client.replies = ReplyMode::On;
        client.authenticated = false;
        client.details.user = None;
        client.details.name.clear();
        client.details.transaction = None;
        self.end_monitoring(slot);
        self.end_subscriptions(slot);
        self.reply(slot, Value::status("RESET"));
    }

    /// Completes HELLO with a protocol version.
    pub(in crate::net) fn greet(
        &mut self,
        slot: u32,
        protocol: Protocol,
        name: Option<Vec<u8>>,
        node: NodeId,
    ) {
        let client = self.client_mut(slot);
        client.protocol = protocol;
        if let Some(name) = name {
            client.details.name = name;
        }
        let proto = if client.protocol == Protocol::Resp3 { 3 } else { 2 };
        let greeting = Value::Map(vec![
            ("server".into(), "disque".into()),
            ("version".into(), env!("CARGO_PKG_VERSION").into()),
            ("proto".into(), Value::Int(proto)),
            ("id".into(), Value::Int(client.details.serial as i64)),
            ("mode".into(), "standalone".into()),
            ("role".into(), "master".into()),
            ("modules".into(), Value::Array(Vec::new())),
            ("node".into(), node.to_string().into()),
        ]);
        self.reply(slot, greeting);
    }
}

/// Returns the name of the client's user, or `default` if it has not logged in.
fn user_name(client: &Client) -> &[u8] {
    client.user().map_or(b"default", |user| user.name())
}

/// Formats the client's line for CLIENT LIST.
fn client_line(client: &Client, now: UnixMillis) -> Vec<u8> {
    let mut line = Vec::new();
    let details = &client.details;
    ClientLine {
        id: details.serial,
        addr: &details.peer,
        fd: client.stream.fd(),
        name: &details.name,
        age: now.since(details.created).0 / 1000,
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
        lib_name: &details.lib_name,
        lib_ver: &details.lib_ver,
        resp: if client.protocol == Protocol::Resp3 { 3 } else { 2 },
    }
    .write_with_user(user_name(client), &mut line);
    line
}
