//! The ACL command, which lists, changes, saves and loads the users.
//!
//! The engine stores and replicates the users. So a subcommand that changes users only computes the change
//! here, and the server passes it to the engine before it replies. `slot` identifies the client's connection.

use std::sync::Arc;

use rand::TryRng as _;
use rand::rngs::SysRng;

use super::Security;
use crate::acl::{CATEGORIES, User, names_in};
use crate::command::{Runs, integer, resolve};
use crate::engine::{Engine, UsersChange};
use crate::net::connections::Connections;
use crate::resp::Value;
use crate::types::{Args, Span};

const USAGE: &[u8] =
    b"ERR ACL subcommand must be one of SETUSER, GETUSER, DELUSER, LIST, USERS, WHOAMI, CAT, LOG, GENPASS, \
    DRYRUN, SAVE, LOAD, with its arguments";
const BAD_BITS: &[u8] =
    b"ERR ACL GENPASS argument must be the number of bits for the output password, a positive number up to 4096";

/// A change of the users that a command asks for.
pub(in crate::net) struct AclChange {
    pub(in crate::net) change: UsersChange,
    /// The reply if it succeeds.
    pub(in crate::net) reply: Value,
    /// The user that SETUSER names, for the log.
    pub(in crate::net) user: Option<Vec<u8>>,
}

impl Security {
    /// Answers the command, or returns the change that the engine must make before it is answered.
    pub(in crate::net) fn acl_command(
        &mut self,
        slot: u32,
        args: &Args<'_>,
        connections: &mut Connections,
        engine: &Engine,
    ) -> Option<AclChange> {
        let word = args.at(1).to_ascii_lowercase();
        let ok = |change, user| AclChange { change, reply: Value::ok(), user };
        let names = || args.iter().skip(2);
        let change = match (word.as_slice(), args.len()) {
            (b"setuser", 3..) => self
                .change_users(names().take(1), |users| users.set(args.at(2), args.iter().skip(3)))
                .map(|(change, ())| ok(change, Some(args.at(2).to_vec()))),
            (b"deluser", 3..) => self
                .change_users(names(), |users| Ok(names().filter(|name| users.remove(name)).count()))
                .map(|(change, removed)| AclChange { change, reply: Value::Int(removed as i64), user: None }),
            (b"save", 2) => {
                // The client stays blocked until `saving.rs` has written the file.
                self.saving.request(connections.client_mut(slot).block());
                return None;
            }
            (b"load", 2) => {
                self.saving.request_load(connections.client_mut(slot).block());
                return None;
            }
            _ => {
                self.acl_query(slot, &word, args, connections, engine);
                return None;
            }
        };
        change.map_err(|text| connections.refuse(slot, format!("ERR {text}").as_bytes())).ok()
    }

    /// Runs the subcommands that change no user.
    fn acl_query(
        &mut self,
        slot: u32,
        word: &[u8],
        args: &Args<'_>,
        connections: &mut Connections,
        engine: &Engine,
    ) {
        match (word, args.len()) {
            (b"whoami", 2) => {
                let name = self
                    .user_of(connections.client_mut(slot))
                    .map_or(b"default".to_vec(), |user| user.name().to_vec());
                connections.reply(slot, Value::Bulk(name));
            }
            (b"users", 2) => {
                let names = self.users.iter().map(|user| Value::bulk(user.name())).collect();
                connections.reply(slot, Value::Array(names));
            }
            (b"list", 2) => {
                let lines = self.users.file();
                connections.reply(slot, Value::Array(lines.lines().map(Value::bulk).collect()));
            }
            (b"getuser", 3) => {
                let user = self.users.get(args.at(2)).map_or(Value::NullArray, |user| describe_user(user));
                connections.reply(slot, user);
            }
            (b"cat", 2) => connections
                .reply(slot, Value::Array(CATEGORIES.iter().map(|name| Value::bulk(*name)).collect())),
            (b"cat", 3) => match names_in(args.at(2)) {
                Some(names) => connections.reply(slot, names.map(Value::bulk).collect()),
                None => connections.refuse(slot, b"ERR Unknown category; ACL CAT lists them"),
            },
            (b"genpass", 2 | 3) => acl_genpass(slot, args, connections),
            (b"log", 2 | 3) => self.acl_log(slot, args, connections),
            (b"dryrun", 4..) => self.acl_dryrun(slot, args, connections, engine),
            _ => connections.refuse(slot, USAGE),
        }
    }

    /// Runs `ACL LOG [count | RESET]`, which lists or clears the recent denials.
    fn acl_log(&mut self, slot: u32, args: &Args<'_>, connections: &mut Connections) {
        let count = match args.get(2) {
            Some(word) if word.eq_ignore_ascii_case(b"reset") => {
                self.users.forget_denials();
                return connections.reply_ok(slot);
            }
            Some(count) => match integer(count) {
                Ok(count) => usize::try_from(count).unwrap_or(0),
                Err(error) => return connections.refuse(slot, &error.text()),
            },
            None => 10,
        };
        let entries = self.users.denials().take(count).map(|entry| {
            let age = connections.now().since(entry.at).0 as f64 / 1000.0;
            Value::Map(vec![
                ("count".into(), Value::Int(entry.count as i64)),
                ("reason".into(), entry.reason.into()),
                ("context".into(), "toplevel".into()),
                ("object".into(), Value::Bulk(entry.object.clone())),
                ("username".into(), Value::Bulk(entry.username.clone())),
                ("age-seconds".into(), Value::bulk(format!("{age:.3}"))),
                ("client-info".into(), Value::bulk(format!("addr={}", entry.peer))),
            ])
        });
        let entries = entries.collect();
        connections.reply(slot, Value::Array(entries));
    }

    /// Runs ACL DRYRUN: checks whether a user may run a command, without running it.
    fn acl_dryrun(&self, slot: u32, args: &Args<'_>, connections: &mut Connections, engine: &Engine) {
        let Some(user) = self.users.get(args.at(2)).map(Arc::clone) else {
            let text = [b"ERR User '", args.at(2), b"' not found"].concat();
            return connections.refuse(slot, &text);
        };
        let mut words: Vec<Vec<u8>> = args.iter().skip(3).map(<[u8]>::to_vec).collect();
        // Build the arguments of the tested command. `Span::Large(n)` stands for `words[n]`.
        let spans: Vec<Span> = (0..words.len() as u32).map(Span::Large).collect();
        let command = Args::new(&spans, &[], &mut words);
        let spec = match resolve(&self.commands, &command) {
            Ok(spec) => spec,
            Err(error) => return connections.refuse(slot, &error.text()),
        };
        let outcome = user.may_send(spec, &command).and_then(|()| match spec.runs {
            // A command that runs outside the engine has no request whose queues could be checked.
            Runs::InShell(_) => Ok(()),
            Runs::InEngine(parse) => {
                // Invalid arguments are not a denial.
                parse(command).map_or(Ok(()), |request| self.check_permissions(&user, &request, engine))
            }
        });
        match outcome {
            Ok(()) => connections.reply_ok(slot),
            Err(denied) => connections.reply(slot, Value::bulk(denied.text(&user))),
        }
    }
}

/// Builds the reply to ACL GETUSER.
fn describe_user(user: &User) -> Value {
    let flags = user.flags().into_iter().map(Value::bulk).collect();
    let passwords = user.password_hashes().map(Value::bulk).collect();
    let queues: Vec<String> = user.queue_rules().collect();
    Value::Map(vec![
        ("flags".into(), Value::Array(flags)),
        ("passwords".into(), Value::Array(passwords)),
        ("commands".into(), Value::bulk(user.command_rules())),
        ("keys".into(), Value::bulk(queues.join(" "))),
        ("channels".into(), Value::bulk("")),
        ("selectors".into(), Value::Array(Vec::new())),
    ])
}

/// Runs ACL GENPASS: replies with a random password in hexadecimal, of 256 bits unless another size is given.
fn acl_genpass(slot: u32, args: &Args<'_>, connections: &mut Connections) {
    let bits = args.get(2).map_or(Ok(256), integer);
    let Ok(bits @ 1..=4096) = bits else {
        return connections.refuse(slot, BAD_BITS);
    };
    let mut random = [0; 512];
    SysRng.try_fill_bytes(&mut random).expect("the system gave random bytes when the server started");
    let digits = (bits as usize).div_ceil(4);
    let text: String = random.iter().map(|byte| format!("{byte:02x}")).collect();
    connections.reply(slot, Value::bulk(&text[..digits]));
}
