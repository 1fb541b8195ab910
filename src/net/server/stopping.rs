//! Stops the server: answers the open adds first, and closes the connection of SHUTDOWN last.
//!
//! An add that loses its reply is repeated by its producer, which doubles its jobs. A script that runs SHUTDOWN starts
//! the next server as soon as its connection has closed.

use std::time::Duration;

use super::Server;
use crate::command::CommandError;
use crate::engine::ClientId;
use crate::net::reactor::Ending;
use crate::types::{Args, Millis, UnixMillis};

/// How long a stopping node waits for the replicas of its open adds, and then for its clients to read their replies.
const STOP_TIMEOUT: Millis = Millis(2000);

/// The state of a stop that has been asked for.
#[derive(Debug, Default)]
pub(super) struct Stop {
    /// The connection that has sent SHUTDOWN.
    requester: Option<u32>,
    /// Its request, if that is SHUTDOWN REWRITE-AOF and has yet to run.
    rewrite: Option<ClientId>,
    /// Whether a signal has asked for the stop, so that a failed rewrite does not call it off.
    is_signalled: bool,
    /// When the wait for open adds ends, once it has begun.
    deadline: Option<UnixMillis>,
}

impl Stop {
    pub(super) fn next_deadline(&self) -> Option<UnixMillis> {
        self.deadline
    }
}

impl Server {
    pub(super) fn shutdown_command(&mut self, slot: u32, args: &Args<'_>) {
        let has_option = |option: &[u8]| args.len() == 2 && args.at(1).eq_ignore_ascii_case(option);
        if has_option(b"REWRITE-AOF") {
            self.stop.rewrite = Some(self.connections.client_mut(slot).block());
        } else if args.len() > 1 && !has_option(b"NOSAVE") {
            return self.connections.refuse(slot, &CommandError::Syntax.text());
        }
        self.stop.requester = Some(slot);
        self.reactor.end(if has_option(b"NOSAVE") { Ending::NoSave } else { Ending::Shutdown });
    }

    pub(super) fn stop_for_signal(&mut self, name: &str) {
        tracing::info!("Received {name} scheduling shutdown...");
        self.stop.is_signalled = true;
        self.reactor.end(Ending::Shutdown);
    }

    /// Returns whether the loop can end now, after `ending` was asked for. Runs the rewrite of SHUTDOWN REWRITE-AOF.
    #[cold]
    pub(super) fn is_ready_to_end(&mut self, ending: Ending) -> bool {
        if !matches!(ending, Ending::CrashAndRestart(_)) && self.awaits_open_adds() {
            // A failed rewrite calls the stop off, and must not have cost the clients their connections.
            if self.stop.rewrite.is_none() || self.stop.is_signalled {
                let withdrawn = self.connections.dismiss_unserved(self.stop.requester);
                self.cancel(withdrawn);
                self.flush_dirty();
            }
            return false;
        }
        let Some((request, slot)) = self.stop.rewrite.take().zip(self.stop.requester) else { return true };
        let Err(error) = self.rewrite_for_shutdown() else { return true };
        tracing::error!(%error, "the append-only file cannot be rewritten");
        if self.stop.is_signalled {
            return true;
        }
        if self.connections.still_waits(slot, request) {
            self.connections.client_mut(slot).unblock();
            self.connections.refuse(slot, b"ERR Errors trying to SHUTDOWN. Check logs.");
            self.connections.resume_if_answered(slot);
        }
        self.stop = Stop::default();
        self.reactor.cancel_end();
        self.connections.resume_held_clients();
        self.flush_dirty();
        false
    }

    fn awaits_open_adds(&mut self) -> bool {
        // A transaction whose add was just answered continues in the next iteration.
        let may_continue_exec = self.stop.deadline.is_some() && self.connections.has_work();
        if !self.engine.has_open_adds() && !may_continue_exec {
            return false;
        }
        let now = self.reactor.now();
        now < *self.stop.deadline.get_or_insert_with(|| {
            tracing::info!("Answering the open adds before stopping");
            now + STOP_TIMEOUT
        })
    }

    /// Frees the ports and the locks, and only then closes the connection that has sent SHUTDOWN. Then lets the other clients
    /// read their last replies.
    pub(in crate::net) fn close(self) {
        let Server { mut connections, peers, storage, http, stop, mut reactor, .. } = self;
        let mut requester = stop.requester.and_then(|slot| connections.remove(slot));
        let lingering = connections.close_all();
        // The HTTP thread must still run to answer a SHUTDOWN that it has relayed.
        drop((peers, requester.take_if(|client| client.is_relayed())));
        http.into_iter().for_each(|http| http.stop());
        storage.release_locks();
        drop(requester);
        lingering
            .finish(stop.deadline.map_or(Duration::from_millis(STOP_TIMEOUT.0), |at| reactor.time_until(at)));
    }
}
