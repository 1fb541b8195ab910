//! The audit log (`audit-log`): one line for each command that changes the server, its users or whole queues.

use std::fs::{File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;

use super::users::difference;
use super::{Security, with_shown_args};
use crate::acl::Form;
use crate::admin::{REDACTED, trace_line};
use crate::command::CommandSpec;
use crate::config::Configuration;
use crate::engine::{UserRules, UsersChange};
use crate::net::connections::Client;
use crate::net::process::os_text;
use crate::types::Args;

/// The commands outside `@admin` that are logged.
const ALSO_LOGGED: [&str; 1] = ["cancel"];
/// The commands and subcommands of `@admin` that are not logged, although they are not in `@read`.
const READ_ONLY: [&str; 18] = [
    "config|get",
    "client|list",
    "acl|getuser",
    "acl|list",
    "acl|users",
    "acl|dryrun",
    "cluster|nodes",
    "cluster|myid",
    "cluster|info",
    "slowlog",
    "slowlog|get",
    "slowlog|len",
    "latency",
    "latency|latest",
    "latency|history",
    "latency|graph",
    "latency|doctor",
    "loadjob",
];

impl Security {
    /// Opens or reopens the audit log, if one is configured: at startup and after SIGHUP. On failure the old file
    /// stays in use.
    pub(in crate::net) fn open_audit_log(&mut self, config: &Configuration) -> Result<(), String> {
        let Some(path) = &config.audit_log else { return Ok(()) };
        let path = config.path_of(path);
        let file = open(&path);
        let file = file.map_err(|error| format!("audit-log {}: {}", path.display(), os_text(&error)))?;
        self.audit = Some(file);
        Ok(())
    }

    /// Logs a command if it is an administrative change. The format is that of MONITOR, with the user after the
    /// address.
    pub(in crate::net) fn audit(
        &mut self,
        client: &Client,
        spec: &CommandSpec,
        args: &Args<'_>,
        now_us: u64,
    ) {
        if self.audit.is_none() || !is_change(spec, args) {
            return;
        }
        let user = self
            .user_of(client)
            .map_or("default".into(), |user| String::from_utf8_lossy(user.name()).into_owned());
        let peer = format!("{} {user}", client.peer());
        let mut line = Vec::new();
        with_shown_args(spec, args, |args| {
            let words =
                (0..args.len()).map(|at| if is_body(spec, args, at) { REDACTED } else { args.at(at) });
            trace_line(now_us, &peer, spec.name, words, &mut line);
        });
        self.write_audit_line(&line);
    }

    /// Logs the users that a start has changed, as the commands that would have the same effect. `before` has the users as
    /// they were stored.
    pub(in crate::net) fn audit_start(&mut self, before: &UserRules, after: &UserRules, now_us: u64) {
        let UsersChange { set, removed, .. } = difference(before, after);
        let set = set.iter().map(|(name, rules)| vec![&b"ACL"[..], b"SETUSER", name, rules]);
        for words in set.chain(removed.iter().map(|name| vec![&b"ACL"[..], b"DELUSER", name])) {
            let mut line = Vec::new();
            trace_line(now_us, "startup aclfile", "acl", words.into_iter(), &mut line);
            self.write_audit_line(&line);
        }
    }

    fn write_audit_line(&mut self, line: &[u8]) {
        // Strip the RESP framing: the leading `+` and the line ending.
        let text = line.strip_prefix(b"+").unwrap_or(line).trim_ascii_end();
        let written = self.audit.as_mut().map_or(Ok(()), |file| file.write_all(&[text, b"\n"].concat()));
        if let Err(error) = written {
            tracing::error!(%error, "the audit log cannot be written");
        }
    }

    #[inline]
    pub(in crate::net) fn has_audit_log(&self) -> bool {
        self.audit.is_some()
    }
}

fn open(path: &std::path::Path) -> io::Result<File> {
    OpenOptions::new().append(true).create(true).mode(0o600).open(path)
}

fn is_word(args: &Args<'_>, at: usize, word: &str) -> bool {
    args.get(at).is_some_and(|given| given.eq_ignore_ascii_case(word.as_bytes()))
}

/// Whether an argument may be the body of a schedule's job. No other logged command has one.
fn is_body(spec: &CommandSpec, args: &Args<'_>, at: usize) -> bool {
    spec.name == "cron" && at > 3 && is_word(args, at - 1, "body")
}

/// Whether a command is audited. This follows the ACL categories, so that a new administrative command is logged
/// without being listed here.
fn is_change(spec: &CommandSpec, args: &Args<'_>) -> bool {
    let form = Form::of_request(spec, args.iter());
    match form.name {
        // ENQUEUE with job IDs is routine for producers, which commit prepared jobs with it.
        "enqueue" => is_word(args, 1, "in"),
        "acl|log" => is_word(args, 2, "reset"),
        "debug" => !is_word(args, 1, "audit") && !is_word(args, 1, "object"),
        name => {
            ALSO_LOGGED.contains(&name)
                || (form.is_in("admin") && !form.is_in("read") && !READ_ONLY.contains(&name))
        }
    }
}
