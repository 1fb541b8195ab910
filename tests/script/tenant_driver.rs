//! Runs a case on a real server as a user who has every queue whose name begins with a letter, but not `*`.
//!
//! The server restricts such a user like any tenant. A command that is denied, because it concerns all queues or the
//! server, is repeated by the default user. So is QCONF LIST, which hides the policy of `*` from a tenant.

use std::collections::{BTreeMap, VecDeque};

use disque::resp::Value;

use crate::Driver;
use crate::server_driver::ServerDriver;
use crate::step::Setting;

const DEFAULT_USER: &str = "default user";

pub struct TenantDriver {
    server: ServerDriver,
    /// Each client's commands whose replies have not been read.
    unanswered: BTreeMap<String, VecDeque<Vec<Vec<u8>>>>,
}

impl TenantDriver {
    pub fn new(port: u16) -> TenantDriver {
        let mut driver = TenantDriver { server: ServerDriver::new(port), unanswered: BTreeMap::new() };
        let patterns: String = ('a'..='z').chain('A'..='Z').map(|letter| format!(" ~{letter}*")).collect();
        driver.expect_ok(DEFAULT_USER, &format!("ACL SETUSER tenant reset on >secret +@all{patterns}"));
        driver
    }

    fn expect_ok(&mut self, client: &str, line: &str) {
        self.server.send(client, &Vec::from_iter(line.split(' ').map(Vec::from)));
        assert_eq!(self.server.reply(client), Ok(Value::ok()), "{line}");
    }
}

impl Driver for TenantDriver {
    fn send(&mut self, client: &str, args: &[Vec<u8>]) {
        if !self.server.has_client(client) {
            self.expect_ok(client, "AUTH tenant secret");
        }
        self.unanswered.entry(client.to_owned()).or_default().push_back(args.to_vec());
        self.server.send(client, args);
    }

    fn reply(&mut self, client: &str) -> Result<Value, String> {
        let command =
            self.unanswered.get_mut(client).and_then(VecDeque::pop_front).ok_or("nothing was sent")?;
        let reply = self.server.reply(client)?;
        let is_denied = matches!(&reply, Value::Error(text) if text.starts_with(b"NOPERM "));
        if !is_denied && command != [&b"QCONF"[..], b"LIST"] {
            return Ok(reply);
        }
        self.server.send(DEFAULT_USER, &command);
        self.server.reply(DEFAULT_USER)
    }

    fn expect_blocked(&mut self, client: &str) -> Result<(), String> {
        self.server.expect_blocked(client)
    }

    fn hang_up(&mut self, client: &str) {
        self.unanswered.remove(client);
        self.server.hang_up(client);
    }

    fn expect_closed(&mut self, client: &str) -> Result<(), String> {
        self.server.expect_closed(client)
    }

    fn set(&mut self, setting: Setting) -> Result<(), String> {
        self.server.set(setting)
    }

    fn finish(&mut self) -> Result<(), String> {
        self.server.finish()
    }

    fn clock(&mut self, millis: u64) -> Result<(), String> {
        self.server.clock(millis)
    }

    fn audit(&mut self) -> Result<(), String> {
        self.server.audit()
    }
}
