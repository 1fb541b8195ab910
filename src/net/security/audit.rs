//! `audit-log`: a line for each command by which somebody changes the server, its users or whole queues.

use std::fs::{File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;

use super::Security;
use crate::admin::trace_line;
use crate::command::internal::CommandSpec;
use crate::config::Configuration;
use crate::net::connections::Client;
use crate::net::process::os_text;
use crate::types::Args;

/// Commands that change something by what their first word says, and the words that change nothing.
const WITH_WORDS: [&str; 7] = ["config", "acl", "client", "cluster", "debug", "qconf", "cron"];
const READING: [&str; 24] = [
    "get", "list", "info", "nodes", "myid", "whoami", "cat", "log", "users", "getuser", "genpass", "dryrun",
    "help", "id", "getname", "setname", "setinfo", "reply", "tracking", "no-evict", "no-touch", "audit",
    "object", "state",
];
/// Commands that change something unless their last word is STATE.
const ALWAYS: [&str; 11] = [
    "monitor",
    "shutdown",
    "bgrewriteaof",
    "pause",
    "qpurge",
    "move",
    "cancel",
    "deljob",
    "replay",
    "qbind",
    "qunbind",
];
/// How many words are kept: what follows may be the body of a job.
const MOST_WORDS: usize = 6;

impl Security {
    /// Opens the log anew, if there is to be one: at the start, and after SIGHUP. If that fails, the old file stays.
    pub(in crate::net) fn open_audit_log(&mut self, config: &Configuration) -> Result<(), String> {
        let Some(path) = &config.audit_log else { return Ok(()) };
        let path = config.path_of(path);
        let file = open(&path);
        let file = file.map_err(|error| format!("audit-log {}: {}", path.display(), os_text(&error)))?;
        self.audit = Some(file);
        Ok(())
    }

    /// Writes a line if the command is one of those. In the form of MONITOR, with the user behind the address.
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
        let words = match spec.name {
            "cron" => 3,
            // Else harmless values in front could hide a change.
            "config" | "qconf" | "acl" => args.len(),
            _ => MOST_WORDS,
        };
        let words: Vec<&[u8]> = args.iter().take(words).collect();
        let mut line = Vec::new();
        trace_line(now_us, &peer, spec.name, words.into_iter(), &mut line);
        // Without the sign and the line end of the protocol.
        let text = line.strip_prefix(b"+").unwrap_or(&line).trim_ascii_end();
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

fn is_change(spec: &CommandSpec, args: &Args<'_>) -> bool {
    let is =
        |word: &[u8], words: &[&str]| words.iter().any(|other| word.eq_ignore_ascii_case(other.as_bytes()));
    if WITH_WORDS.contains(&spec.name) {
        return !is(args.at(1), &READING);
    }
    if spec.name == "enqueue" {
        // With IDs it is part of a producer's routine: it commits prepared jobs.
        return args.get(1).is_some_and(|word| is(word, &["in"]));
    }
    ALWAYS.contains(&spec.name) && !(args.len() == 3 && is(args.at(2), &["state"]))
}
