//! Administrative requests that affect the whole server: ACL, INFO, DEBUG, SIGHUP, and the calls from the HTTP
//! thread.
//!
//! `slot` identifies a client's connection. `self.step` passes an input to the engine and performs its
//! effects.

use std::sync::Arc;
use std::time::Duration;

use super::step::Requester;
use crate::admin::InfoSource;
use crate::command::integer;
use crate::config::{Configuration, DebugClients};
use crate::engine::{
    ClientId, Control, DiskBudget, Input, Persistence, Reply, Request, UnresolvedSeeds, UsersChange,
};
use crate::net::connections::{Cause, Closing, is_other_machine, slot_of};
use crate::net::http::{Call, Mailbox, Overview, Readiness, Table};
use crate::net::reactor::Ending;
use crate::net::security::{AclChange, SaveStep, TABLE_NOT_SAVED, remove_interrupted_save, secrets};
use crate::net::server::Server;
use crate::net::storage::{AofError, Purpose, StartMarker};
use crate::net::telemetry::OwnerStats;
use crate::resp::Value;
use crate::types::pages::Report;
use crate::types::{Args, Millis};

const CANNOT_RESTART: &[u8] = b"ERR failed to restart the server. Check server logs.";
const DEBUG_NOT_ALLOWED: &[u8] =
    b"ERR DEBUG command not allowed. With enable-debug-command local, the default, run it on the \
    server's machine. To allow it for all clients, start the server with enable-debug-command yes";

impl Server {
    pub(super) fn turn_on_aof(&mut self, purpose: Purpose) -> Result<(), AofError> {
        if let Some(persistence) =
            self.storage.turn_on(purpose, &mut self.engine, &self.config, &self.reactor)?
        {
            self.step(Input::Control(Control::Persist(persistence)));
            self.storage.consider_rewrite(&self.engine, &self.config, self.reactor.now());
        }
        Ok(())
    }

    /// Turns the AOF off, blocking until the disk has finished. Replies that waited for the AOF are sent if everything
    /// was written.
    pub(super) fn turn_off_aof(&mut self) {
        let Some(all_written) = self.storage.turn_off(&self.engine, &self.config) else { return };
        self.step(Input::Control(Control::Persist(Persistence::Off)));
        self.step(Input::Control(Control::DiskFailing(false)));
        self.engine.segments_mut().set_disk_space(DiskBudget::UNLIMITED, u64::MAX);
        self.connections.end_holding(all_written);
    }

    /// Runs BGREWRITEAOF.
    pub(super) fn ask_for_rewrite(&mut self) -> Result<(), &'static [u8]> {
        if self.storage.has_aof() {
            return self.storage.ask_for_rewrite(&self.engine, &self.config, self.reactor.now());
        }
        self.turn_on_aof(Purpose::Once).map_err(|error| {
            tracing::error!(%error, "the append-only file cannot be written");
            b"ERR Can't write the append-only file. Check server logs.".as_slice()
        })
    }

    /// Rewrites the AOF for SHUTDOWN REWRITE-AOF. On failure, the server keeps running and its AOF is turned on again.
    pub(super) fn rewrite_for_shutdown(&mut self) -> Result<(), AofError> {
        if self.storage.is_loading() {
            return Ok(());
        }
        if !self.storage.has_aof() {
            self.storage.begin_incomplete_aof(&self.engine, &self.config, self.reactor.now())?;
        }
        self.turn_off_aof();
        let keep_alive = &mut || self.telemetry.send_keep_alive_if_due();
        let result = self.storage.rewrite_now(&self.engine, &self.config, self.reactor.now(), keep_alive);
        if result.is_err()
            && self.config.appendonly
            && let Err(error) = self.turn_on_aof(Purpose::Resumed)
        {
            tracing::error!(%error, "the append-only file cannot be written any more");
        }
        result
    }

    /// Writes and syncs everything at a clean shutdown.
    pub(in crate::net) fn close_aof(&mut self) {
        self.reactor.tick();
        // Rewrite the AOF if the wall clock was set, which makes its timestamps wrong, or if its base is not written
        // yet, so that it lacks jobs.
        let needs_rewrite = self.follow_wall_clock() || self.storage.awaits_base();
        self.turn_off_aof();
        if needs_rewrite
            && let Err(error) =
                self.storage.rewrite_now(&self.engine, &self.config, self.reactor.now(), &mut || {})
        {
            tracing::error!(%error, "the append-only file could not be finished");
        }
    }

    /// Discards all jobs and reloads them from the AOF synchronously, for DEBUG LOADAOF.
    fn load_again(&mut self) -> Result<(), AofError> {
        self.turn_off_aof();
        self.query(Request::FlushAll);
        self.storage.begin_loading(&self.engine, &self.config, self.reactor.now())?;
        while self.storage.is_loading() {
            self.continue_loading()?;
        }
        Ok(())
    }

    /// Handles SIGHUP: reopens the logs, which may have been rotated, and reloads the secrets and certificates.
    pub(super) fn read_files_again(&mut self) {
        match self.telemetry.log().reopen() {
            Ok(()) => tracing::info!("log file opened again"),
            Err(error) => tracing::error!(%error, "cannot open the log file again"),
        }
        if let Err(error) = self.security.open_audit_log(&self.config) {
            tracing::error!(%error, "the audit log cannot be opened again");
        }
        let mut read = Vec::new();
        match self.read_password_again() {
            Ok(()) => read.extend(self.config.requirepass_file.as_ref().map(|_| "requirepass-file")),
            Err(error) => tracing::error!(%error, "the password stays as it was"),
        }
        match self.configure_bus_encryption(&self.config.clone()) {
            Ok(()) => read.extend(self.config.cluster_secret_file.as_ref().map(|_| "cluster-secret-file")),
            Err(error) => tracing::error!(%error, "the secret of the cluster stays as it was"),
        }
        match self.load_certificates(&self.config.clone()) {
            Ok(()) => read.extend(self.security.certificate_expiry().map(|_| "certificates")),
            Err(error) => {
                tracing::error!(%error, "encrypted connections keep the certificates that they had")
            }
        }
        self.config_file.warn_of_edits(&self.config);
        let read = if read.is_empty() { "nothing".to_owned() } else { read.join(",") };
        self.security.warn_of_aclfile_edits(
            &self.engine,
            &self.config,
            move || tracing::info!(%read, "reload finished; it reads only secret files and certificates"),
        );
    }

    fn read_password_again(&mut self) -> Result<(), String> {
        let earlier = self.config.requirepass.clone();
        secrets::read_password(&mut self.config)?;
        if self.config.requirepass != earlier {
            self.password_changed();
        }
        Ok(())
    }

    pub(super) fn acl_command(&mut self, slot: u32, args: &Args<'_>) {
        if let Some(change) = self.security.acl_command(slot, args, &mut self.connections, &self.engine) {
            self.change_users(slot, change);
        }
    }

    /// Makes the change of an ACL command, and answers the client.
    fn change_users(&mut self, slot: u32, AclChange { change, reply, user }: AclChange) {
        match self.submit_command(change) {
            Ok(()) => {
                // The users are stored in the node table, so the reply waits until that is saved.
                self.connections.reply_when_saved(slot, self.storage.nodes_hold(), |connections| {
                    connections.reply(slot, reply)
                });
                if let Some(user) = user {
                    tracing::info!(user = %String::from_utf8_lossy(&user), "a user was changed");
                }
            }
            Err(text) => self.connections.refuse(slot, format!("ERR {text}").as_bytes()),
        }
    }

    /// Finishes an ACL LOAD whose file has been read. The change is made even if the client has gone.
    fn finish_loading_users(&mut self, client: ClientId, change: Result<UsersChange, String>) {
        let slot = slot_of(client);
        if !self.connections.still_waits(slot, client) {
            _ = change.and_then(|change| self.submit_command(change));
            return;
        }
        // Unblock first, because a blocked client that loses a permission is disconnected.
        self.connections.client_mut(slot).unblock();
        match change {
            Ok(change) => self.change_users(slot, AclChange { change, reply: Value::ok(), user: None }),
            Err(text) => self.connections.refuse(slot, format!("ERR {text}").as_bytes()),
        }
        self.connections.resume_if_answered(slot);
    }

    fn submit_command(&mut self, change: UsersChange) -> Result<(), String> {
        self.security.check_reach(&change, &self.config, &self.engine)?;
        self.submit_users(change, Control::Users)
    }

    /// Takes away again what the start's edits of `aclfile` have revoked, if a change that this node had missed has returned it.
    pub(super) fn repeat_revocations(&mut self) {
        if let Some(change) = self.security.take_revocations(&self.engine) {
            self.step(Input::Control(Control::UserEdits(Box::new(change))));
            self.adopt_users();
        }
    }

    /// Applies a change of users to the engine, then reads the users back from it, as for a change made on another
    /// node. `input` says where the change comes from.
    fn submit_users(
        &mut self,
        change: UsersChange,
        input: fn(Box<UsersChange>) -> Control,
    ) -> Result<(), String> {
        if !self.engine.stored().has_room_for_users(&change.set) {
            return Err("The limit is reached for users, whose rules may take 4 MB in all".to_owned());
        }
        let changes = !change.set.is_empty() || !change.removed.is_empty();
        if changes && !self.engine.is_alone() && !self.peers.requires_secret() {
            tracing::warn!(
                "users have changed on this node only: nodes share them with cluster-secret and cluster-auth required"
            );
        }
        self.step(Input::Control(input(Box::new(change))));
        // Do this even if no user changed, because the ACL file may have become empty or non-empty.
        self.adopt_users();
        Ok(())
    }

    /// Continues a running ACL SAVE or ACL LOAD.
    pub(super) fn continue_saving_users(&mut self) {
        if !self.security.uses_aclfile() {
            return;
        }
        let (now, is_stored) = (self.reactor.now(), self.storage.has_saved_nodes());
        match self.security.continue_saving(&self.engine, &self.config, self.reactor.waker(), now, is_stored)
        {
            None => {}
            Some(SaveStep::Load(client, change)) => self.finish_loading_users(client, change),
            Some(SaveStep::Record(users)) => self.step(Input::Control(Control::UsersInFile(users))),
            Some(SaveStep::Answer(clients, result)) => {
                // Reload the users, because the ACL file is no longer empty.
                self.adopt_users();
                let (error, cause) = (result.err().map(|why| format!("ERR {why}")), Cause::default());
                for client in clients {
                    match &error {
                        Some(text) => self.connections.reply_failure(client, text.as_bytes(), cause),
                        None => self.connections.reply_from_engine(
                            client,
                            &Reply::Ok,
                            &self.effects,
                            cause,
                            self.config.client_port(),
                        ),
                    }
                }
            }
        }
    }

    /// Takes over the engine's users, and cancels the requests of the clients that have lost their
    /// permissions.
    #[cold]
    pub(super) fn adopt_users(&mut self) {
        let (changed, withdrawn) =
            self.security.adopt_users(&mut self.engine, &self.config, &mut self.connections);
        self.update_http_logins(&changed);
        self.cancel(withdrawn);
    }

    pub(super) fn password_changed(&mut self) {
        let default = Arc::clone(self.security.users().default_user());
        let withdrawn = self.security.recheck_connections(&default, &self.config, &mut self.connections);
        self.update_http_logins(&[]);
        self.cancel(withdrawn);
    }

    /// Loads the TLS files that `config` names, for new connections and links. If one is unusable, nothing changes.
    pub(super) fn load_certificates(&mut self, config: &Configuration) -> Result<(), String> {
        self.security.load_certificates(config, &mut self.peers, self.reactor.registry())?;
        self.http.iter().for_each(|http| http.encrypt_with(self.security.http_tls()));
        Ok(())
    }

    /// Prepares the first iteration: gives the engine the number of seeds, and loads the secrets, certificates and
    /// users.
    pub(in crate::net) fn start(&mut self) -> Result<(), String> {
        let count = self.config.cluster_seeds.seeds().len().try_into().unwrap_or(u16::MAX);
        self.step(Input::Control(Control::UnresolvedSeeds(UnresolvedSeeds { count, is_pending: count > 0 })));
        self.step(Input::Control(Control::LinksWritten));
        self.configure_bus_encryption(&self.config.clone())?;
        self.load_certificates(&self.config.clone())?;
        self.adopt_users();
        if let Some(edits) = self.security.prepare_start(&self.engine, &self.config, self.reactor.now())? {
            let before = self.engine.stored().users();
            self.submit_users(edits, Control::UserEdits)?;
            self.security.audit_start(&before, &self.engine.stored().users(), self.reactor.clock().now_us());
            if !self.finish_saving_nodes() {
                return Err(TABLE_NOT_SAVED.to_owned());
            }
            remove_interrupted_save(&self.config);
        }
        self.security.warn_of_earlier_categories();
        self.configure_failure_handling();
        self.follow_barrier();
        self.http.iter().for_each(Mailbox::open);
        Ok(())
    }

    /// Records the start of a cluster member, and tells the engine if the previous process crashed soon after its own.
    pub(in crate::net) fn check_for_crash_loop(&mut self, marker: &StartMarker) {
        if !self.engine.is_alone() && marker.record_start() {
            tracing::warn!(
                "this node crashed soon after its last start, so other nodes coordinate its queues for now"
            );
            self.step(Input::Control(Control::CrashLoop));
        }
    }

    pub(super) fn configure_bus_encryption(&mut self, config: &Configuration) -> Result<(), String> {
        self.peers.apply_secret(config, self.reactor.registry())?;
        // Nodes share their users only over a bus that requires the cluster secret.
        self.step(Input::Control(Control::BusClosed(self.peers.requires_secret())));
        Ok(())
    }

    pub(in crate::net) fn info(&mut self, args: &Args<'_>) -> Value {
        self.update_conditions();
        self.telemetry.refresh(&self.engine, self.reactor.now());
        self.telemetry.info(
            self.info_source(),
            args,
            &self.config,
            self.config_file.path(),
            self.connections.held(),
        )
    }

    fn info_source(&self) -> InfoSource<'_> {
        let (engine, config, now) = (&self.engine, &self.config, self.reactor.now());
        let owners = OwnerStats {
            clients: self.connections.stats(engine, config),
            bus: self.peers.stats(),
            loading: self.storage.loading(),
            aof: self.storage.aof_stats(now),
            spill: self.storage.spill_stats(engine, config),
            reserve: self.storage.reserve_stats(),
        };
        self.telemetry.info_source(owners, engine, config, now)
    }

    /// Stops the event loop after this iteration. The client's later pipelined commands are not run, because they would
    /// be acknowledged and then lost.
    fn end(&mut self, slot: u32, ending: Ending) {
        self.reactor.end(ending);
        self.connections.close(slot, Closing::AfterReply);
    }

    pub(super) fn debug(&mut self, slot: u32, args: &Args<'_>) {
        match self.config.enable_debug_command {
            DebugClients::Anybody => {}
            DebugClients::Local if !is_other_machine(self.connections.client_mut(slot).peer()) => {}
            DebugClients::Local | DebugClients::Nobody => {
                return self.connections.refuse(slot, DEBUG_NOT_ALLOWED);
            }
        }
        let word = args.at(1).to_ascii_lowercase();
        match (word.as_slice(), args.len()) {
            (b"flushall", _) => self.ask_engine(Requester { slot, listing: None }, Request::FlushAll),
            (b"sleep", 3) => {
                debug_sleep(args.at(2));
                self.connections.reply_ok(slot)
            }
            (b"error", 3) => self.connections.refuse(slot, args.at(2)),
            (b"loadaof", 2) => self.debug_load_aof(slot),
            (b"audit", 2) => match self.engine.audit() {
                Ok(()) => self.connections.reply_ok(slot),
                Err(contradiction) => {
                    self.connections.refuse(slot, format!("ERR {contradiction}").as_bytes())
                }
            },
            (b"loop-histogram", 2) => {
                let rows = self.telemetry.loop_histogram();
                self.connections.reply(slot, rows);
            }
            (b"loop-cpu", 2) => {
                self.connections.reply(slot, self.telemetry.take_loop_cpu());
            }
            (b"restart", 2 | 3) => self.debug_restart(slot, args.get(2), Ending::Restart),
            (b"crash-and-recover", 2 | 3) => self.debug_restart(slot, args.get(2), Ending::CrashAndRestart),
            (b"segfault" | b"assert" | b"oom", 2) => {
                panic!("DEBUG {} asked for a crash", String::from_utf8_lossy(&word).to_uppercase())
            }
            _ => {
                let start = b"ERR Unknown DEBUG subcommand or wrong number of arguments for '".as_slice();
                self.connections.refuse(slot, &[start, args.at(1), b"'"].concat());
            }
        }
    }

    /// Runs DEBUG LOADAOF.
    fn debug_load_aof(&mut self, slot: u32) {
        if !self.config.appendonly {
            return self.connections.refuse(slot, b"ERR the append-only file is off");
        }
        match self.load_again() {
            Ok(()) => self.connections.reply_ok(slot),
            Err(error) => {
                tracing::error!(%error, "DEBUG LOADAOF failed");
                self.connections.refuse(slot, b"ERR Error trying to load the AOF file. Check server logs.");
            }
        }
    }

    /// Runs DEBUG RESTART or CRASH-AND-RECOVER. A restart is refused if the configuration cannot be written
    /// back.
    fn debug_restart(&mut self, slot: u32, delay: Option<&[u8]>, ending: fn(Millis) -> Ending) {
        match delay.map_or(Ok(0), integer) {
            Ok(delay) => match ending(Millis(delay.max(0) as u64)) {
                Ending::Restart(_)
                    if self.config_file.keep_changes(&self.storage.config_to_keep(&self.config)).is_err() =>
                {
                    self.connections.refuse(slot, CANNOT_RESTART)
                }
                ending => self.end(slot, ending),
            },
            Err(error) => self.connections.refuse(slot, &error.text()),
        }
    }

    /// Answers the calls of the HTTP thread for one time slice. The rest waits for the next iteration.
    pub(super) fn answer_http_calls(&mut self) {
        while let Some(mailbox) = &mut self.http
            && let Some(call) = mailbox.next_call(self.storage.is_loading())
        {
            match call {
                Call::Ping(to) => to.answer(|| ()),
                Call::Engine(read) => read(&self.engine, self.reactor.now()),
                Call::Table(table, to) => to.answer(|| Table::rows(self.query(table.request()))),
                Call::Pages(requests, to) => {
                    let request = mailbox.request_pages(requests, to);
                    self.query(request);
                }
                Call::Readiness(to) => to.answer(|| self.readiness()),
                Call::Overview(to) => to.answer(|| Overview {
                    now: self.connections.now(),
                    readiness: self.readiness(),
                    nodes: self.engine.known_nodes(),
                }),
                Call::Metrics(to) => to.answer(|| {
                    self.update_conditions();
                    self.telemetry.refresh(&self.engine, self.reactor.now());
                    let mailbox = self.http.as_ref().expect("the call came from it");
                    let expiry = self.security.certificate_expiry().map(|expiry| expiry.at);
                    (mailbox.node_metrics(self.info_source(), &self.engine, expiry), self.telemetry.started())
                }),
                Call::Report(report, to) => to.answer(|| (self.engine.me(), self.report(report))),
                Call::Session { peer, deliveries, to } => to.answer(|| {
                    let (registry, traffic) = (self.reactor.registry(), self.telemetry.traffic());
                    self.connections.admit_session(peer, deliveries, registry, &self.config, traffic)
                }),
                Call::Denied(denial) => self.security.log_http_denial(denial, self.reactor.now()),
                Call::NotReached(jobs) => self.step(Input::NotReached { jobs: &jobs }),
            }
        }
    }

    /// Returns the conditions that can prevent this node from accepting jobs.
    fn readiness(&mut self) -> Readiness {
        self.update_conditions();
        let is_stopping = self.reactor.ending().is_some();
        Readiness::new(&self.engine, &self.storage, &self.connections, self.is_starting(), is_stopping)
    }

    pub(super) fn report(&self, report: Report) -> serde_json::Value {
        report.build(&self.engine, &self.config, &self.storage, &self.connections, &self.telemetry)
    }

    /// Passes the current password and the `changed` users to the HTTP thread.
    pub(super) fn update_http_logins(&self, changed: &[Box<[u8]>]) {
        let is_protected = self.connections.is_http_protected(&self.config);
        self.http
            .iter()
            .for_each(|http| http.update_logins(changed, &self.security, &self.config, is_protected));
    }
}

/// Blocks the whole server for DEBUG SLEEP. An argument that is not a number counts as zero.
fn debug_sleep(seconds: &[u8]) {
    let seconds: f64 = std::str::from_utf8(seconds).ok().and_then(|text| text.parse().ok()).unwrap_or(0.0);
    // A negative or overflowing duration also counts as zero, so that the server does not sleep forever.
    std::thread::sleep(Duration::try_from_secs_f64(seconds).unwrap_or_default());
}
