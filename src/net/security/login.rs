//! Commands about the connection itself: AUTH, HELLO with a version, PING, SELECT, RESET, QUIT.

use crate::acl::Verified;
use crate::command::internal::{CommandError, integer};
use crate::net::connections::{BAD_NAME, Closing, ReplyMode};
use crate::net::server::Server;
use crate::resp::{Protocol, Value};
use crate::types::Args;
use crate::types::limits::is_client_name;

/// The user of those who name none.
const USER: &[u8] = b"default";
const WRONG_PASS: &str = "WRONGPASS invalid username-password pair or user is disabled.";
const CROWDED: &str = "ERR max number of clients reached for this tenant (tenant-max-connections of QCONF)";

/// What HELLO was asked for, once everything about it is known to be right.
#[derive(Debug, Default)]
struct Handshake {
    user: Option<Verified>,
    name: Option<Vec<u8>>,
}

impl Server {
    /// AUTH password, or AUTH default password.
    pub(in crate::net) fn auth(&mut self, slot: u32, args: &Args<'_>) {
        let (user, password) = match args.len() {
            2 => (None, args.at(1)),
            3 => (Some(args.at(1)), args.at(2)),
            _ => return self.refuse(slot, &CommandError::WrongArity("auth").text()),
        };
        let expected = self.config.requirepass.bytes();
        let name = user.unwrap_or(USER);
        match self.users.verify(name, password, expected) {
            Some(Verified::Anybody) if user.is_none() => {
                self.refuse(slot, b"ERR Client sent AUTH, but no password is set");
            }
            Some(verified) if self.is_tenant_crowded(slot, &verified) => self.refuse_slowly(slot, CROWDED),
            // Libraries send a user and a password whenever the application has them.
            Some(verified) => {
                self.log_in(slot, verified);
                self.reply_ok(slot);
            }
            None if !self.telemetry.needs_password => self.refuse(slot, WRONG_PASS.as_bytes()),
            None => {
                let name = name.to_vec();
                self.log_denial(slot, "auth", b"AUTH".to_vec(), name.clone());
                if name != USER {
                    return self.refuse_password(slot, WRONG_PASS);
                }
                // A connection that had authenticated loses it.
                let client = self.connections.acting(slot);
                (client.authenticated, client.about.user) = (false, None);
                self.refuse_password(slot, "ERR invalid password");
            }
        }
    }

    fn log_in(&mut self, slot: u32, verified: Verified) {
        let is_provisional = self.awaits_users();
        let client = self.connections.acting(slot);
        client.about.is_login_provisional = is_provisional;
        match verified {
            // Nothing was proved: a password that is set later must still be given.
            Verified::Anybody => (client.authenticated, client.about.user) = (false, None),
            Verified::User(user) => {
                client.authenticated = user.is_unrestricted();
                client.about.user = Some(user);
            }
        }
    }

    pub(in crate::net) fn ping(&mut self, slot: u32, args: &Args<'_>) {
        match args.len() {
            1 => self.reply(slot, Value::status("PONG")),
            2 => self.reply(slot, Value::bulk(args.at(1))),
            _ => self.refuse(slot, &CommandError::WrongArity("ping").text()),
        }
    }

    pub(in crate::net) fn select(&mut self, slot: u32, index: &[u8]) {
        match integer(index) {
            Ok(0) => self.reply_ok(slot),
            Ok(_) => self.refuse(slot, b"ERR DB index is out of range"),
            Err(error) => self.refuse(slot, &error.text()),
        }
    }

    pub(in crate::net) fn quit(&mut self, slot: u32) {
        self.reply_ok(slot);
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
        self.reply(slot, Value::status("RESET"));
    }

    /// HELLO with a protocol version: the handshake of Redis clients. Nothing changes unless
    /// everything about it is right.
    pub(in crate::net) fn handshake(&mut self, slot: u32, args: &Args<'_>) {
        let protocol = match integer(args.at(1)) {
            Ok(2) => Protocol::Resp2,
            Ok(3) => Protocol::Resp3,
            Ok(_) => return self.refuse(slot, b"NOPROTO unsupported protocol version"),
            Err(_) => return self.refuse(slot, b"ERR Protocol version is not an integer or out of range"),
        };
        match self.read_handshake(slot, args) {
            Ok(Handshake { user: Some(user), .. }) if self.is_tenant_crowded(slot, &user) => {
                self.refuse_slowly(slot, CROWDED);
            }
            Ok(handshake) => {
                if let Some(verified) = handshake.user {
                    self.log_in(slot, verified);
                }
                let client = self.connections.acting(slot);
                if let Some(name) = handshake.name {
                    client.about.name = name;
                }
                client.protocol = protocol;
                let greeting = self.greeting(slot);
                self.reply(slot, greeting);
            }
            Err(error) if error == WRONG_PASS.as_bytes() && self.telemetry.needs_password => {
                self.refuse_password(slot, WRONG_PASS);
            }
            Err(error) => self.refuse(slot, &error),
        }
    }

    fn read_handshake(&mut self, slot: u32, args: &Args<'_>) -> Result<Handshake, Vec<u8>> {
        let mut handshake = Handshake::default();
        let mut credentials = None;
        let mut at = 2;
        while let Some(word) = args.get(at) {
            match (word.to_ascii_lowercase().as_slice(), args.get(at + 1), args.get(at + 2)) {
                (b"auth", Some(user), Some(password)) => {
                    credentials = Some((user, password));
                    at += 3;
                }
                (b"setname", Some(name), _) => {
                    handshake.name = Some(name.to_vec());
                    at += 2;
                }
                _ => return Err([b"ERR Syntax error in HELLO option '", word, b"'"].concat()),
            }
        }
        self.check_credentials(slot, credentials, &mut handshake)?;
        match &handshake.name {
            Some(name) if !is_client_name(name) => Err(BAD_NAME.to_vec()),
            _ => Ok(handshake),
        }
    }

    fn check_credentials(
        &mut self,
        slot: u32,
        credentials: Option<(&[u8], &[u8])>,
        handshake: &mut Handshake,
    ) -> Result<(), Vec<u8>> {
        if let Some((user, password)) = credentials {
            let verified = self.users.verify(user, password, self.config.requirepass.bytes());
            if verified.is_none() {
                self.log_denial(slot, "auth", b"HELLO".to_vec(), user.to_vec());
            }
            handshake.user = Some(verified.ok_or_else(|| WRONG_PASS.as_bytes().to_vec())?);
        } else if self.is_stranger(slot) {
            return Err(NOAUTH_HELLO.to_vec());
        }
        Ok(())
    }

    fn greeting(&mut self, slot: u32) -> Value {
        let node = self.engine.me().to_string();
        let client = self.connections.acting(slot);
        let proto = if client.protocol == Protocol::Resp3 { 3 } else { 2 };
        Value::Map(vec![
            ("server".into(), "disque".into()),
            ("version".into(), env!("CARGO_PKG_VERSION").into()),
            ("proto".into(), Value::Int(proto)),
            ("id".into(), Value::Int(client.about.serial as i64)),
            ("mode".into(), "standalone".into()),
            ("role".into(), "master".into()),
            ("modules".into(), Value::Array(Vec::new())),
            ("node".into(), node.into()),
        ])
    }
}

const NOAUTH_HELLO: &[u8] = b"NOAUTH HELLO must be called with the client already authenticated, otherwise the \
    HELLO <proto> AUTH <user> <pass> option can be used to authenticate the client and select the RESP protocol \
    version at the same time";
