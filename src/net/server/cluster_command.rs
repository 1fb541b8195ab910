//! The forms of CLUSTER that the engine cannot run by itself: HELP, READY, and MEET with a host name.

use std::io;

use super::Server;
use crate::command::{CLUSTER_HELP, ClusterInShell, CommandSpec, MEET_HOST};
use crate::engine::{Control, Input};
use crate::net::peers::WaitingMeet;
use crate::net::security::BUS_UNPROTECTED;
use crate::resp::Value;
use crate::types::{Args, Span};

impl Server {
    /// Answers a CLUSTER MEET with an error while this node refuses all nodes. Returns whether it did.
    #[cold]
    pub(super) fn refuse_meet(&mut self, slot: u32, args: &Args<'_>) -> bool {
        // Other users get NOPERM later.
        let is_refused = self.security.refuses_all_nodes()
            && args.at(1).eq_ignore_ascii_case(b"meet")
            && self.security.is_operator(self.connections.client_mut(slot));
        if is_refused {
            self.connections
                .refuse(slot, format!("ERR This node joins no cluster: {BUS_UNPROTECTED}").as_bytes());
        }
        is_refused
    }

    /// Answers HELP or READY, or blocks the client of MEET while the name is resolved.
    #[cold]
    pub(super) fn run_cluster_in_shell(
        &mut self,
        slot: u32,
        spec: &'static CommandSpec,
        args: &Args<'_>,
        form: ClusterInShell,
    ) {
        match form {
            ClusterInShell::Help => {
                self.connections.reply(slot, CLUSTER_HELP.into_iter().map(Value::status).collect())
            }
            ClusterInShell::Ready => {
                self.step(Input::Control(Control::SkipBootstrap));
                self.connections.reply_ok(slot);
            }
            ClusterInShell::MeetByName(name) => {
                let client = self.connections.client_mut(slot).block();
                let meet = WaitingMeet { name, slot, client, spec, words: args.to_vecs() };
                if let Err(error) = self.peers.resolve_for_meet(meet, self.reactor.waker()) {
                    self.connections.client_mut(slot).unblock();
                    self.connections.refuse(slot, &unresolved_text(&args.to_vecs(), &error));
                }
            }
        }
    }

    /// Runs each CLUSTER MEET whose name has been resolved, with the address in place of the name.
    pub(super) fn continue_meets(&mut self) {
        while let Some((WaitingMeet { slot, client, spec, mut words, .. }, address)) =
            self.peers.next_resolved_meet()
        {
            if !self.connections.still_waits(slot, client) {
                continue;
            }
            self.connections.client_mut(slot).unblock();
            match address {
                Ok(ip) => {
                    words[MEET_HOST] = ip.to_string().into_bytes();
                    let spans: Vec<Span> = (0..words.len() as u32).map(Span::Large).collect();
                    self.run_checked(slot, spec, Args::new(&spans, &[], &mut words), true);
                }
                Err(error) => self.connections.refuse(slot, &unresolved_text(&words, &error)),
            }
            self.connections.resume_if_answered(slot);
        }
    }
}

/// Returns the error for a name without an address. It begins like the error for an invalid address.
fn unresolved_text(words: &[Vec<u8>], error: &io::Error) -> Vec<u8> {
    let [host, port] = [MEET_HOST, MEET_HOST + 1].map(|at| String::from_utf8_lossy(&words[at]));
    format!("ERR Invalid node address specified: {host}:{port} (the name cannot be resolved: {error})")
        .into_bytes()
}
