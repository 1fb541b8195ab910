//! ACL: telling, changing and storing the users.

use std::sync::Arc;

use rand::TryRng as _;
use rand::rngs::SysRng;

use crate::acl::{CATEGORIES, User, names_in};
use crate::command::internal::{Runs, integer, resolve};
use crate::net::server::Server;
use crate::resp::Value;
use crate::types::{Args, Span};

impl Server {
    pub(in crate::net) fn acl_command(&mut self, slot: u32, args: &Args<'_>) {
        let word = args.at(1).to_ascii_lowercase();
        match (word.as_slice(), args.len()) {
            (b"whoami", 2) => {
                let name = self.user_of(slot).map_or(b"default".to_vec(), |user| user.name().to_vec());
                self.reply(slot, Value::Bulk(name));
            }
            (b"users", 2) => {
                let names = self.users.iter().map(|user| Value::bulk(user.name())).collect();
                self.reply(slot, Value::Array(names));
            }
            (b"list", 2) => {
                let lines = self.users.file();
                self.reply(slot, Value::Array(lines.lines().map(Value::bulk).collect()));
            }
            (b"getuser", 3) => {
                let user = self.users.get(args.at(2)).map_or(Value::NullArray, |user| described(user));
                self.reply(slot, user);
            }
            (b"setuser", 3..) => self.acl_set(slot, args),
            (b"deluser", 3..) => self.acl_delete(slot, args),
            (b"cat", 2) => self.reply(slot, Value::Array(CATEGORIES.iter().map(|name| Value::bulk(*name)).collect())),
            (b"cat", 3) => match names_in(args.at(2)) {
                Some(names) => self.reply(slot, names.map(Value::bulk).collect()),
                None => self.refuse(slot, b"ERR Unknown category; ACL CAT lists them"),
            },
            (b"genpass", 2 | 3) => self.acl_genpass(slot, args),
            (b"log", 2 | 3) => self.acl_log(slot, args),
            (b"dryrun", 4..) => self.acl_dryrun(slot, args),
            (b"save" | b"load", 2) => {
                let done = if word == b"save" { self.save_users() } else { self.load_users() };
                match done {
                    Ok(()) => self.reply_ok(slot),
                    Err(text) => self.refuse(slot, format!("ERR {text}").as_bytes()),
                }
            }
            _ => self.refuse(
                slot,
                b"ERR ACL subcommand must be one of SETUSER, GETUSER, DELUSER, LIST, USERS, WHOAMI, CAT, LOG, GENPASS, \
                  DRYRUN, SAVE, LOAD, with its arguments",
            ),
        }
        self.storage.await_nodes_sync(slot);
    }

    fn acl_set(&mut self, slot: u32, args: &Args<'_>) {
        match self.change_users([args.at(2)].into_iter(), |users| users.set(args.at(2), args.iter().skip(3)))
        {
            Ok(()) => {
                self.reply_ok(slot);
                tracing::info!(user = %String::from_utf8_lossy(args.at(2)), "a user was changed");
            }
            Err(text) => self.refuse(slot, format!("ERR {text}").as_bytes()),
        }
    }

    fn acl_delete(&mut self, slot: u32, args: &Args<'_>) {
        let names = || args.iter().skip(2);
        match self.change_users(names(), |users| Ok(names().filter(|name| users.remove(name)).count())) {
            Ok(removed) => self.reply(slot, Value::Int(removed as i64)),
            Err(text) => self.refuse(slot, format!("ERR {text}").as_bytes()),
        }
    }

    /// A password that nobody guesses: so many bits, 256 unless said otherwise, as hexadecimal digits.
    fn acl_genpass(&mut self, slot: u32, args: &Args<'_>) {
        let bits = args.get(2).map_or(Ok(256), integer);
        let Ok(bits @ 1..=4096) = bits else {
            return self.refuse(slot, b"ERR ACL GENPASS argument must be the number of bits for the output password, a positive number up to 4096");
        };
        let mut random = [0; 512];
        SysRng.try_fill_bytes(&mut random).expect("the system gave random bytes when the server started");
        let digits = (bits as usize).div_ceil(4);
        let text: String = random.iter().map(|byte| format!("{byte:02x}")).collect();
        self.reply(slot, Value::bulk(&text[..digits]));
    }

    fn acl_log(&mut self, slot: u32, args: &Args<'_>) {
        let count = match args.get(2) {
            Some(word) if word.eq_ignore_ascii_case(b"reset") => {
                self.users.forget_denials();
                return self.reply_ok(slot);
            }
            Some(count) => match integer(count) {
                Ok(count) => usize::try_from(count).unwrap_or(0),
                Err(error) => return self.refuse(slot, &error.text()),
            },
            None => 10,
        };
        let entries = self.users.denials().take(count).map(|entry| {
            let age = self.reactor.now().since(entry.at).0 as f64 / 1000.0;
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
        self.reply(slot, Value::Array(entries));
    }

    /// Whether a user may run a command, without running it.
    fn acl_dryrun(&mut self, slot: u32, args: &Args<'_>) {
        let Some(user) = self.users.get(args.at(2)).map(Arc::clone) else {
            let text = [b"ERR User '", args.at(2), b"' not found"].concat();
            return self.refuse(slot, &text);
        };
        let mut words: Vec<Vec<u8>> = args.iter().skip(3).map(<[u8]>::to_vec).collect();
        let spans: Vec<Span> = (0..words.len() as u32).map(Span::Large).collect();
        let command = Args::new(&spans, &[], &mut words);
        let spec = match resolve(&self.commands, &command) {
            Ok(spec) => spec,
            Err(error) => return self.refuse(slot, &error.text()),
        };
        let outcome = user.may_send(spec, &command).and_then(|()| match spec.runs {
            Runs::InShell(_) => Ok(()),
            Runs::InEngine(parse) => parse(command).map_or(Ok(()), |request| self.judge(&user, &request)),
        });
        match outcome {
            Ok(()) => self.reply_ok(slot),
            Err(denied) => self.reply(slot, Value::bulk(denied.text(&user))),
        }
    }
}

fn described(user: &User) -> Value {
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
