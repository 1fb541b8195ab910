//! Schedules the work on each node's AOF, holds back the output that waits for it, and works out what survives when a process
//! ends.
//!
//! A *hold* (`OutputHold`) names the position that the AOF must reach before a reply or message may be sent. The
//! server's disk threads are simulated as events, one for each `Part`. `process.rs` calls `submit` after each step
//! of the engine. `faults.rs` calls `record_process_end` and later `check_restored_jobs`, which tell the checker
//! (the *ledger*) what was lost.

use disque::aof::SyncPolicy;
use disque::bus::NodesConf;
use disque::engine::{Control, Input};
use disque::net::OutputHold;
use disque::types::Millis;

use super::checker::Id;
use super::log::{HeldMessage, RewriteEvent};
use super::node::Node;
use super::node_checks::{IdSet, Known, Seen};
use super::plan::{MS, SECOND};
use super::wire::{Chunk, Purpose};
use super::world::{Event, Part, World};

/// How a process ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// Only the process ends. The kernel keeps what was written.
    Process,
    /// The power fails. What was not synced may be lost.
    Power,
}

impl World {
    /// Runs one part of a node's work on its AOF. `life` numbers the process that scheduled it; an event of an
    /// earlier process is ignored.
    pub fn disk_event(&mut self, node: usize, life: u32, part: Part) {
        let now = self.now;
        let state = &mut self.nodes[node];
        if state.life != life || state.log.is_none() {
            return;
        }
        if state.is_busy() {
            state.held.push_back(Event::Disk { node, life, part });
            return;
        }
        if state.disk.hangs > 0 && matches!(part, Part::Writer | Part::Timer | Part::Helper) {
            state.disk.stuck.push(Event::Disk { node, life, part });
            return;
        }
        let Node { log: Some(log), disk, engine: Some(engine), clock, .. } = state else { return };
        let mut event = None;
        match part {
            Part::Timer if log.writer_busy => return,
            Part::Timer | Part::Writer => {
                log.writer_busy = log.continue_writing(writer_time(clock.mono(now)));
                if log.writer_busy {
                    self.schedule_disk_event(node, Part::Writer);
                }
            }
            Part::Helper => {
                event = log.run_background_task(&mut disk.files);
                log.helper_busy = false;
            }
            Part::Walk => {
                if log.walk(engine) {
                    self.schedule_disk_event(node, Part::Walk);
                }
            }
            Part::Look => {}
            Part::Segments => return self.work_on_segments(node),
        }
        if self.nodes[node].disk.files.is_stopped() {
            self.coverage.mark("stopped at a call of the disk");
            return self.machine_stops(node);
        }
        self.on_disk_progress(node, event);
    }

    /// Does what the event loop does when the writer has progressed or failed, or a rewrite has progressed.
    fn on_disk_progress(&mut self, node: usize, event: Option<RewriteEvent>) {
        let now = self.now;
        let min_size = self.plan.rewrite_min;
        let Node { log: Some(log), disk, engine: Some(engine), clock, segments, .. } = &mut self.nodes[node]
        else {
            return;
        };
        log.watch_writes(disk.hangs > 0, clock.tick(now));
        let changed = log.update();
        if log.is_lost() {
            self.coverage.mark("the file was not believed any more");
        }
        let fails = log.failure.is_some();
        let mut walks = false;
        if let Some(event) = &event {
            walks = log.on_rewrite_event(event, now);
            self.coverage.mark(match event {
                RewriteEvent::Begun(_) => "a rewrite began",
                RewriteEvent::Finished(_) => "a rewrite was finished",
                RewriteEvent::Failed => "a rewrite failed",
            });
            if matches!(event, RewriteEvent::Finished(_)) {
                (disk.suspect, segments.are_kept) = (false, false);
            }
        }
        log.consider_rewrite(engine.me(), min_size, clock.tick(now), now);
        if changed {
            self.trace.note(now, || format!("n{node} disk fails: {fails}"));
            if fails {
                self.coverage.mark("the file could not be written");
            }
            self.step(node, Input::Control(Control::DiskFailing(fails)));
        }
        if walks {
            self.schedule_disk_event(node, Part::Walk);
        }
        self.release_held(node);
        self.submit(node);
        self.plan_segment_work(node);
    }

    /// Ends an iteration of the event loop: submits its records, and schedules each disk thread that has work.
    pub fn submit(&mut self, node: usize) {
        let now = self.now;
        let Node { log: Some(log), clock, life, disk, .. } = &mut self.nodes[node] else { return };
        log.submit();
        let (life, writes) = (*life, !log.writer_busy && log.writer_has_work());
        let helps = !log.helper_busy && log.helper_has_work();
        log.writer_busy |= writes;
        log.helper_busy |= helps;
        let mono = clock.mono(now);
        let timer = (!log.writer_busy).then(|| log.next_time()).flatten();
        // Convert the writer's time, in milliseconds of the monotonic clock, to world time.
        let timer = timer.map(|at| now + (at.0 * MS).saturating_sub(mono) + MS);
        let rewrite = log.next_rewrite().map(|at| at.max(now + 10 * MS));
        let check = (disk.hangs > 0).then(|| log.watch_writes(true, clock.tick(now))).flatten();
        let look = rewrite.into_iter().chain(check.map(|at| clock.when(now, at))).min();
        if writes {
            self.schedule_disk_event(node, Part::Writer);
        }
        if helps {
            self.schedule_disk_event(node, Part::Helper);
        }
        for (at, part) in [(timer, Part::Timer), (look, Part::Look)] {
            let known = &mut self.nodes[node].disk_timers[usize::from(part == Part::Look)];
            // An event that is already scheduled is enough, unless it would fire too late.
            if let Some(at) = at.filter(|at| *known <= now || *known > *at) {
                *known = at;
                self.at(at, Event::Disk { node, life, part });
            }
        }
    }

    /// Makes the writes of a node's disk hang, until `end_disk_hang`. Its connections stay open, and it answers pings.
    pub fn begin_disk_hang(&mut self, node: usize) {
        self.nodes[node].disk.hangs += 1;
        self.submit(node);
    }

    /// Ends one hang. After the last one, runs the disk work and the process start that have waited.
    pub fn end_disk_hang(&mut self, node: usize) {
        let state = &mut self.nodes[node];
        state.disk.hangs -= 1;
        if state.disk.hangs > 0 {
            return;
        }
        if state.disk.unsaved && state.runs() {
            state.save_nodes(&NodesConf::default());
        }
        let must_start = std::mem::take(&mut state.disk.is_start_stuck) && state.exists;
        for event in std::mem::take(&mut state.disk.stuck) {
            self.at(self.now, event);
        }
        if must_start {
            self.start_node(node);
        }
    }

    /// Schedules a disk event after the disk's latency.
    fn schedule_disk_event(&mut self, node: usize, part: Part) {
        let (min, max) = self.plan.disk_latency;
        let mut wait = self.disk_rng.spread(min, max) + self.net.slow[node];
        if part == Part::Walk {
            wait = wait.min(5 * MS);
        }
        let life = self.nodes[node].life;
        self.at(self.now + wait, Event::Disk { node, life, part });
    }

    /// Holds back a message to another node until its record is written.
    pub fn hold_message(&mut self, node: usize, held: HeldMessage) {
        self.coverage.mark("a message waited for the disk");
        self.nodes[node].log.as_mut().expect("what waits waits for a file").hold(held);
    }

    /// Holds back a reply if it, or an earlier reply on its connection, waits for the AOF. Returns true if it is held.
    pub fn hold_reply(&mut self, node: usize, conn: u64, hold: Option<OutputHold>, bytes: &[u8]) -> bool {
        let now = self.now;
        let Some(Purpose::Client { server, .. }) = self.conns.get_mut(&conn).map(|state| &mut state.purpose)
        else {
            return false;
        };
        if hold.is_none() && server.hold.is_none() {
            return false;
        }
        if server.hold.is_none() {
            server.held_since = now;
            self.coverage.mark("a reply waited for the disk");
            let log = self.nodes[node].log.as_mut().expect("what waits waits for a file");
            log.held_conns.push(conn);
        }
        server.hold = match (server.hold, hold) {
            (Some(before), Some(hold)) => Some(before.and(hold)),
            (before, hold) => hold.or(before),
        };
        server.held.extend_from_slice(bytes);
        true
    }

    /// Sends the held messages and replies whose records are now safe.
    fn release_held(&mut self, node: usize) {
        while let Some(log) = &mut self.nodes[node].log
            && let Some(HeldMessage { to, message, only_here, .. }) = log.released()
        {
            if !self.nodes[node].engine.as_ref().is_some_and(|engine| engine.is_withdrawn(&message)) {
                self.send_message(node, to, &message, only_here);
            }
        }
        self.flush_written();
        let Some(log) = &mut self.nodes[node].log else { return };
        for conn in std::mem::take(&mut log.held_conns) {
            let Some(Purpose::Client { server, .. }) =
                self.conns.get_mut(&conn).map(|state| &mut state.purpose)
            else {
                continue;
            };
            let Some(hold) = server.hold else { continue };
            let log = self.nodes[node].log.as_mut().expect("it was just there");
            if !log.allows(hold) {
                log.held_conns.push(conn);
                continue;
            }
            server.hold = None;
            let (bytes, sent) = (std::mem::take(&mut server.held), server.held_since);
            // Direction 1 leads from the server to the client.
            self.send(conn, 1, Chunk { sent, ..Chunk::of(bytes) });
        }
    }

    /// Discards the held output of a closed connection.
    pub fn drop_held(&mut self, conn: u64) {
        let Some(Purpose::Client { server, .. }) = self.conns.get_mut(&conn).map(|state| &mut state.purpose)
        else {
            return;
        };
        server.hold = None;
        let bytes = std::mem::take(&mut server.held);
        self.exempt_ids_in(&bytes);
    }

    /// Records which jobs a process had when it ends, and whether its AOF must still have them.
    pub fn record_process_end(&mut self, node: usize, how: End) {
        let mut known = self.known_at(node);
        let state = &mut self.nodes[node];
        let Some(log) = state.log.take() else {
            return self.memory_is_lost(node, &known.active, &known.acked, false);
        };
        known.arriving = log.arriving().collect();
        known.keeps_synced = how == End::Process || !state.disk.untrusted;
        // Decide whether the AOF must still have everything that the node has confirmed.
        known.keeps = !state.clock.was_set()
            && match how {
                End::Process => log.failure.is_none() || log.policy == SyncPolicy::Always,
                End::Power => log.policy == SyncPolicy::Always && !state.disk.untrusted,
            };
        if let Some(engine) = state.engine.as_ref().filter(|_| !known.keeps || log.failure.is_some()) {
            known.holders = super::node_checks::holder_counts(engine);
        }
        state.remembers = Some(known);
        for held in log.into_held() {
            held.only_here.iter().for_each(|id| self.ledger.exempt(id));
        }
        if how == End::Power {
            self.cut_power_of_disk(node);
        }
    }

    /// Replaces a node's files with what survives a power cut.
    pub fn cut_power_of_disk(&mut self, node: usize) {
        let rng = &mut self.disk_rng;
        let files = self.nodes[node].disk.files.after_power_cut(|below| rng.below(below.max(1)));
        self.nodes[node].disk.files = files;
        self.nodes[node].disk.set_faults();
    }

    /// Tells the checker that DEBUG FLUSHALL removes all jobs of a node.
    pub fn memory_is_flushed(&mut self, node: usize) {
        if self.nodes[node].runs() {
            let known = self.known_at(node);
            self.memory_is_lost(node, &known.active, &known.acked, true);
            // The other nodes may know of these acknowledgements in memory only. The worker relied on this node's disk.
            known.acked.iter().for_each(|id| self.ledger.ack_disk_lost(id));
            self.nodes[node].seen = Seen::default();
            self.ledger.unpause_all(Some(node));
        }
    }

    /// The jobs that will expire early at this node, because its wall clock was set while the process did not run. They count
    /// as lost.
    fn jobs_that_end_early(&mut self, node: usize) -> IdSet {
        let now = self.now;
        let state = &mut self.nodes[node];
        let axis = state.clock.tick(now);
        let Some(engine) = &state.engine else { return IdSet::default() };
        let lives = super::node_checks::lives(engine).into_iter();
        let early = lives.filter(|(id, end)| {
            self.ledger.life_left(id, now).is_some_and(|left| end.since(axis).0 * MS + SECOND < left)
        });
        early.map(|(id, _)| id).collect()
    }

    pub fn known_elsewhere(&self, node: usize) -> Vec<Known> {
        (0..self.nodes.len()).filter(|other| *other != node).map(|other| self.known_at(other)).collect()
    }

    /// Tells the checker that a node has lost these replicas and acknowledgements, and for which of them it was the last node.
    /// `disk`: synced records may be lost too.
    pub fn memory_is_lost(&mut self, node: usize, active: &IdSet, acked: &IdSet, disk: bool) {
        let others = self.known_elsewhere(node);
        for id in active {
            let last = !others.iter().any(|known| known.active.contains(id));
            self.ledger.copy_lost(id, last, disk);
        }
        for id in acked {
            if !others.iter().any(|known| known.acked.contains(id)) {
                self.ledger.ack_lost(id);
            }
        }
    }

    /// Compares the jobs that a node has loaded with those that it had before, and reports the missing ones to the checker.
    pub fn check_restored_jobs(&mut self, node: usize) {
        let Some(mut before) = self.nodes[node].remembers.take() else { return };
        // The AOF stores wall times, and the clock may have been set while the machine was off.
        let was_set = self.nodes[node].clock.was_set();
        before.keeps &= !was_set;
        before.keeps_synced &= !was_set;
        let after = self.known_at(node);
        if was_set {
            let early = self.jobs_that_end_early(node);
            self.memory_is_lost(node, &early, &IdSet::default(), true);
        }
        for (id, holders) in self.nodes[node].engine.iter().flat_map(super::node_checks::holder_counts) {
            if before.holders.get(&id).is_some_and(|before| *before > holders) {
                self.ledger.holder_forgotten(&id);
            }
        }
        self.ledger.counts.restarts += 1;
        self.ledger.counts.restored += (after.active.len() + after.acked.len()) as u64;
        let is_missing = |id: &&Id| !after.active.contains(*id) && !after.acked.contains(*id);
        let missing: IdSet = before.active.iter().filter(is_missing).copied().collect();
        let now = self.now;
        self.trace.note(now, || {
            let ids: Vec<String> = missing.iter().map(|id| super::checker::text(id)).collect();
            format!("n{node} is back, all was kept: {}, missing: {}", before.keeps, ids.join(" "))
        });
        let here = self.id_of(node).map(|id| id.text());
        for id in &before.waiting_once {
            let may_be = !before.keeps || before.arriving.contains(id);
            if may_be && after.active.contains(id) && !after.waiting_once.contains(id) {
                // Exempt a job that another node placed here, because that node has forgotten it.
                // A job's ID contains the first eight characters of the ID of the node that created it.
                let elsewhere = here.is_none_or(|here| here[..8] != id[2..10]);
                if elsewhere { self.ledger.exempt(id) } else { self.ledger.import_lost(id) }
            }
        }
        if before.keeps {
            self.ledger.counts.restarts_whole += 1;
            self.coverage.mark("restart after which nothing may be missing");
            let others = self.known_elsewhere(node);
            for id in &missing {
                let last = !others.iter().any(|known| known.active.contains(id));
                self.ledger.unstored_copy_lost(id, last);
                if before.arriving.contains(id) {
                    self.ledger.import_lost(id);
                }
            }
            self.check_restored_acks(node, &before, &after, &others);
            return;
        }
        let forgotten: IdSet = before.acked.difference(&after.acked).copied().collect();
        self.memory_is_lost(node, &missing, &forgotten, !before.keeps_synced);
        forgotten.iter().for_each(|id| self.ledger.ack_disk_lost(id));
        // The disk may have kept the replica of an at-most-once job, but lost the record that made this node its owner.
        let parked = self.nodes[node].engine.iter().flat_map(super::node_checks::parked);
        parked.for_each(|id| self.ledger.exempt(&id));
        for id in &after.active {
            self.ledger.is_stale(id);
            if !before.active.contains(id) {
                self.ledger.ack_lost(id);
            }
        }
    }
}

impl World {
    /// Checks that, with `appendfsync always` on all nodes, a restart does not lose the last record of an acknowledgement while
    /// another node still has the job.
    fn check_restored_acks(&mut self, node: usize, before: &Known, after: &Known, others: &[Known]) {
        if !self.plan.logs.iter().all(|policy| *policy == Some(SyncPolicy::Always)) {
            return;
        }
        let now = self.now;
        let lost = before.acked.difference(&after.acked).find(|id| {
            let is_known = others.iter().any(|known| known.acked.contains(*id));
            let lives = others.iter().chain([after]).any(|known| known.active.contains(*id));
            lives && !is_known && self.ledger.is_remembered(id, now)
        });
        if let Some(id) = lost {
            let text = format!("{} at node {node}", super::checker::text(id));
            self.violate("acknowledgement lost by a restart", text);
        }
    }
}

/// The writer's clock.
fn writer_time(mono: u64) -> Millis {
    Millis(mono / MS)
}
