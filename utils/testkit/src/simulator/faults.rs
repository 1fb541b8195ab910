//! Injects faults, and ends them.
//!
//! `world.rs` calls `fault` for each phase of a planned fault, and the strict mode calls `apply` and `end_fault`
//! directly. A fault hits the node `a`, or its link to `b`. Its `amount` is a delay, a rate or a bit set of nodes,
//! depending on the kind. For the other kinds it is a random number whose remainders choose a variant, such as
//! closing or resetting connections. The *ledger* is the invariant checker, which must learn of each fault and of
//! what it destroys.

use std::net::SocketAddr;

use disque::aof::SyncPolicy;
use disque::bus::NodeFlags;
use disque::engine::{
    Control, Effect, Effects, Input, JScan, JScanReply, JobDetails, JobState, JobStates, Persistence, Query,
    Reply, Request, ScanBudget,
};
use disque::types::{Millis, NodeId};

use super::addresses::Addresses;
use super::aof_scheduler::End;
use super::history::Scope;
use super::node::StartError;
use super::plan::{Fault, Kind, MS, SECOND};
use super::process::OPERATOR;
use super::wire::Purpose;
use super::world::{Event, Phase, World};
use super::{checker, sim_disk};

impl World {
    /// Begins, continues or ends the planned fault with this index. Does nothing once the recovery phase has begun.
    pub fn fault(&mut self, index: usize, phase: Phase) {
        if self.calm {
            return;
        }
        let fault = self.plan.faults[index];
        match phase {
            Phase::Begin => self.begin_fault(index, &fault),
            Phase::Flap => self.flap(index, &fault),
            Phase::End => {
                self.trace.note(self.now, || format!("FAULT ends {fault:?}"));
                self.end_fault(&fault);
                if matches!(fault.kind, Kind::NewId | Kind::Forget) {
                    // Some nodes may not have met this one yet. The operator introduces them later.
                    self.unmet.push((fault.kind, Scope::of(&fault)));
                } else {
                    self.ledger.history.end(fault.kind, Scope::of(&fault), self.now);
                }
            }
        }
    }

    fn begin_fault(&mut self, index: usize, fault: &Fault) {
        self.trace.note(self.now, || format!("FAULT {fault:?}"));
        self.faults_done += 1;
        self.cover(fault);
        self.ledger.history.begin(fault.kind, Scope::of(fault), self.now);
        self.apply(index, fault);
        if fault.lasts == 0 {
            self.ledger.history.end(fault.kind, Scope::of(fault), self.now);
        } else {
            self.at(self.now + fault.lasts, Event::Fault { index, phase: Phase::End });
        }
    }

    /// Records for the coverage report which job states and messages in transit the fault meets.
    fn cover(&mut self, fault: &Fault) {
        let jobs = self.nodes[fault.a].engine.as_ref().map_or([0; 4], disque::engine::Engine::job_counts);
        let mut messages = 0;
        for conn in &self.nodes[fault.a].conns {
            if let Some(conn) = self.conns.get(conn) {
                let chunks = conn.pipes.iter().flat_map(|pipe| &pipe.chunks);
                messages |= chunks.fold(0, |kinds, chunk| kinds | chunk.kinds);
            }
        }
        self.coverage.struck(fault.kind, jobs, messages);
        let loses_memory =
            matches!(fault.kind, Kind::Crash | Kind::PowerLoss | Kind::CrashMidStep | Kind::CrashAgain);
        if loses_memory && self.nodes[fault.a].log.as_ref().is_some_and(super::log::Log::is_rewriting) {
            self.coverage.mark("a crash during a rewrite");
        }
        if loses_memory && jobs[JobState::WaitReplication as usize] > 0 {
            self.coverage.mark("copies awaited at a crash");
        }
    }

    /// Makes a fault take effect. `index` is its position in the plan, which kinds with several steps need to
    /// schedule the next.
    pub fn apply(&mut self, index: usize, fault: &Fault) {
        let Fault { a, b, amount, .. } = *fault;
        match fault.kind {
            Kind::LinkReset => self.reset_links(a, b, amount),
            Kind::Delay => self.delay(fault, true),
            Kind::Slow => self.net.slow[a] += amount,
            Kind::Loss => self.net.loss_permille += amount,
            Kind::OneWayCut | Kind::PairCut | Kind::Halves | Kind::Bridge => self.cut(fault, true),
            Kind::Flapping => {
                self.cut_exactly(fault, true);
                self.at(self.now + fault.lasts / 16 + MS, Event::Fault { index, phase: Phase::Flap });
            }
            Kind::Crash | Kind::NewId => self.end_process(a, amount.is_multiple_of(2)),
            Kind::PowerLoss => self.lose_power(a),
            Kind::CrashMidStep => self.nodes[a].dies_after = Some((amount % 3) as u32),
            Kind::CrashAgain => {
                self.end_process(a, true);
                self.at(self.now + fault.lasts / 3, Event::Fault { index, phase: Phase::Flap });
            }
            Kind::Pause | Kind::Freeze => {
                if self.nodes[a].paused == 0 {
                    self.nodes[a].paused_at = self.now;
                }
                self.nodes[a].paused += 1;
                if fault.kind == Kind::Freeze {
                    self.nodes[a].clock.set_suspended(self.now, true);
                }
            }
            Kind::ClockJump => {
                let far = amount as i64;
                self.nodes[a].clock.jump(if b.is_multiple_of(2) { far } else { -far });
                // The AOF stores wall times, so the checker must allow for this jump.
                self.ledger.clocks_set_by += amount;
                self.follow_wall_clock(a);
            }
            Kind::Drift => {
                let ppm = amount as i64;
                self.nodes[a].clock.set_drift(self.now, if b.is_multiple_of(2) { ppm } else { -ppm });
            }
            Kind::Join => {
                self.start_node(a);
                self.meet(b, a);
            }
            Kind::Merge => {
                // The fault lasts until all nodes of both clusters have met.
                self.unmet.push((Kind::Merge, Scope::EVERYWHERE));
                self.meet(b, a);
            }
            Kind::Leave => drop(self.ask(a, &[b"CLUSTER", b"LEAVING", b"yes"])),
            Kind::Forget => self.forget_node(a, amount),
            Kind::MemoryHigh | Kind::MemoryCritical => self.lower_maxmemory(fault),
            Kind::DiskFull | Kind::SyncFails | Kind::DiskBroken => self.disk_fails(fault, true),
            Kind::DiskLost => {
                self.end_process(a, amount.is_multiple_of(2));
                self.lose_files(a);
            }
            Kind::BitFlip => {
                self.end_process(a, amount.is_multiple_of(2));
                self.flip_bits(a);
            }
            // The lowest bit of `amount` decides whether a rewrite runs. The rest counts the disk calls until the
            // stop.
            Kind::DiskStop => {
                if let Some(log) = &mut self.nodes[a].log {
                    if amount.is_multiple_of(2) {
                        log.ask_rewrite();
                    }
                    let files = &self.nodes[a].disk.files;
                    files.fault_at(files.calls() + amount / 2, sim_disk::Fault::Stop);
                    self.submit(a);
                }
            }
            Kind::ClientsCut => self.cut_clients(a),
            Kind::QueuePause => self.pause_queue(fault, true),
            Kind::Flush => {
                self.memory_is_flushed(a);
                self.step(a, Input::Request { client: OPERATOR, request: Request::FlushAll });
            }
        }
    }

    pub fn end_fault(&mut self, fault: &Fault) {
        let Fault { a, b, amount, .. } = *fault;
        match fault.kind {
            Kind::Delay => self.delay(fault, false),
            Kind::Slow => self.net.slow[a] = self.net.slow[a].saturating_sub(amount),
            Kind::Loss => self.net.loss_permille = self.net.loss_permille.saturating_sub(amount),
            Kind::OneWayCut | Kind::PairCut | Kind::Halves | Kind::Bridge => {
                self.cut(fault, false);
                self.heal();
            }
            Kind::Flapping => {
                self.cut_exactly(fault, false);
                self.heal();
            }
            Kind::Crash | Kind::CrashAgain | Kind::DiskLost | Kind::BitFlip => self.start_node(a),
            Kind::PowerLoss => self.restore_power(a),
            Kind::DiskStop => {
                self.nodes[a].disk.files.clear_faults();
                self.restore_power(a);
            }
            Kind::CrashMidStep => {
                self.nodes[a].dies_after = None;
                self.start_node(a);
            }
            Kind::Pause | Kind::Freeze => {
                if fault.kind == Kind::Freeze {
                    self.nodes[a].clock.set_suspended(self.now, false);
                }
                self.resume_node(a);
            }
            Kind::Drift => self.nodes[a].clock.set_drift(self.now, 0),
            Kind::Leave => drop(self.ask(a, &[b"CLUSTER", b"LEAVING", b"no"])),
            Kind::Forget => self.meet_all(a),
            Kind::NewId => self.return_with_new_id(a, b, amount),
            Kind::MemoryHigh | Kind::MemoryCritical => self.set_maxmemory(a, 0),
            Kind::DiskFull | Kind::SyncFails | Kind::DiskBroken => self.disk_fails(fault, false),
            Kind::QueuePause => self.pause_queue(fault, false),
            _ => {}
        }
    }

    /// Takes the next step of a repeating fault: cuts or restores a flapping link, or kills or restarts a process.
    fn flap(&mut self, index: usize, fault: &Fault) {
        match fault.kind {
            Kind::Flapping => {
                let on = self.fault_chance.permille(500);
                self.cut_exactly(fault, on);
                self.heal();
                let next = self.now + self.fault_chance.between(10 * MS, fault.lasts / 8 + 20 * MS);
                let end = fault.at + fault.lasts;
                if next < end {
                    self.at(next, Event::Fault { index, phase: Phase::Flap });
                }
            }
            Kind::CrashAgain if self.nodes[fault.a].runs() => self.end_process(fault.a, true),
            Kind::CrashAgain => {
                let files = self.nodes[fault.a].disk.files.clone();
                if self.fault_chance.permille(500) {
                    files.fault_at(files.calls() + self.fault_chance.spread(1, 40), sim_disk::Fault::Stop);
                }
                self.start_node(fault.a);
                files.clear_faults();
                let next = self.now + self.fault_chance.spread(100, fault.lasts / 4 + 200);
                self.at(next, Event::Fault { index, phase: Phase::Flap });
            }
            _ => {}
        }
    }

    /// Resets the bus links between `a` and `b`, or, in one of eight cases, all bus links of `a`.
    fn reset_links(&mut self, a: usize, b: usize, amount: u64) {
        let links: Vec<u64> = self.nodes[a].conns.iter().copied().collect();
        for conn in links {
            let Some(state) = self.conns.get(&conn) else { continue };
            let between = state.hosts == [a, b] || state.hosts == [b, a];
            let bus = matches!(state.purpose, Purpose::Bus { .. });
            if bus && state.up && (between || amount.is_multiple_of(8)) {
                self.reset(conn);
            }
        }
    }

    fn delay(&mut self, fault: &Fault, on: bool) {
        let ways = [(fault.a, fault.b), (fault.b, fault.a)];
        // The parity of the start time serves as a coin: the delay affects both directions, or only one.
        let directions = if fault.at.is_multiple_of(2) { 2 } else { 1 };
        for (from, to) in ways.into_iter().take(directions) {
            let delay = &mut self.net.delay[from][to];
            *delay = if on { *delay + fault.amount } else { delay.saturating_sub(fault.amount) };
        }
    }

    /// Returns the directed links that a fault cuts.
    fn cut_ways(&self, fault: &Fault) -> Vec<(usize, usize)> {
        let Fault { a, b, amount, .. } = *fault;
        let hosts = self.nodes.len();
        let is_in = |node: usize| amount & (1 << node) != 0;
        let bridge = if fault.kind == Kind::Bridge { a } else { usize::MAX };
        match fault.kind {
            Kind::OneWayCut => vec![(a, b)],
            Kind::PairCut | Kind::Flapping => vec![(a, b), (b, a)],
            _ => (0..hosts)
                .flat_map(|from| (0..hosts).map(move |to| (from, to)))
                .filter(|(from, to)| is_in(*from) != is_in(*to) && *from != bridge && *to != bridge)
                .collect(),
        }
    }

    fn cut(&mut self, fault: &Fault, on: bool) {
        for (from, to) in self.cut_ways(fault) {
            self.net.cut(from, to, on);
        }
    }

    /// Sets whether a flapping link is cut. Unlike `cut`, this is idempotent.
    fn cut_exactly(&mut self, fault: &Fault, on: bool) {
        for (from, to) in self.cut_ways(fault) {
            self.net.set_flap(from, to, on);
        }
    }

    /// Starts a node's process, unless it runs. While its disk hangs, the start waits for the end of the hang.
    pub fn start_node(&mut self, node: usize) {
        if self.nodes[node].runs() {
            return;
        }
        if self.nodes[node].disk.hangs > 0 {
            self.nodes[node].disk.is_start_stuck = true;
            return;
        }
        let now = self.now;
        self.trace.note(now, || format!("n{node} starts"));
        match self.nodes[node].start(now) {
            Ok(()) => self.has_started(node),
            Err(StartError::Log(why)) => self.cannot_load(node, why),
            Err(StartError::Conf(why)) => self.violate("does not start", why),
        }
    }

    /// Checks what a new process has loaded from its AOF, and tells its engine whether records were lost.
    fn has_started(&mut self, node: usize) {
        if self.nodes[node].log.is_some() {
            let (damages, tails) = std::mem::take(&mut self.nodes[node].loaded);
            if damages > 0 {
                self.coverage.mark("damage was found");
            }
            if tails > 0 {
                self.coverage.mark("an end was cut off");
            }
            self.check_restored_jobs(node);
            self.step(node, Input::Control(Control::Persist(Persistence::On)));
            if damages > 0 || tails > 0 {
                self.step(node, Input::Control(Control::RecordsLost));
            }
        }
        self.schedule_wake_up(node);
    }

    /// Handles an AOF that cannot be loaded: the machine has lost power again, the disk fails, or the operator must delete the
    /// damaged files.
    fn cannot_load(&mut self, node: usize, why: String) {
        let now = self.now;
        self.trace.note(now, || format!("n{node} cannot load: {why}"));
        let disk = &mut self.nodes[node].disk;
        if disk.files.is_stopped() {
            self.coverage.mark("stopped in recovery");
            self.power_fails_at_rest(node);
        } else if disk.full + disk.sync_fails + disk.broken > 0 {
            self.coverage.mark("did not start from a failing disk");
        } else if disk.damaged {
            self.coverage.mark("given up as unreadable");
            self.lose_files(node);
            self.start_node(node);
        } else {
            self.violate("does not start", why);
        }
    }

    /// Tells the engine the new offset of the wall clock and requests a rewrite, as the server does.
    fn follow_wall_clock(&mut self, node: usize) {
        let ahead = self.nodes[node].clock.wall_ahead(self.now);
        if let Some(log) = &mut self.nodes[node].log {
            log.ask_rewrite();
            self.step(node, Input::Control(Control::WallClock { ahead }));
        }
    }

    /// Begins or ends a disk fault. Once the disk is healthy, starts the node if it is down and has power.
    fn disk_fails(&mut self, fault: &Fault, on: bool) {
        let disk = &mut self.nodes[fault.a].disk;
        let count = match fault.kind {
            Kind::DiskFull => &mut disk.full,
            Kind::SyncFails => &mut disk.sync_fails,
            _ => &mut disk.broken,
        };
        *count = if on { *count + 1 } else { count.saturating_sub(1) };
        disk.set_faults();
        // The server retries saving the node table until it succeeds.
        if disk.unsaved && disk.full == 0 && self.nodes[fault.a].engine.is_some() {
            self.nodes[fault.a].save_nodes(&disque::bus::NodesConf::default());
        }
        let disk = &mut self.nodes[fault.a].disk;
        let healthy = disk.full + disk.sync_fails + disk.broken == 0;
        if healthy && self.nodes[fault.a].exists && self.net.powered[fault.a] {
            self.start_node(fault.a);
        }
    }

    /// Deletes a node's AOF.
    fn lose_files(&mut self, node: usize) {
        let state = &mut self.nodes[node];
        state.disk.files = sim_disk::SimDisk::new();
        (state.disk.suspect, state.disk.damaged) = (false, false);
        state.disk.set_faults();
        if let Some(known) = &mut state.remembers {
            (known.keeps, known.keeps_synced) = (false, false);
        }
    }

    /// Corrupts a few random bits of a node's files, which then need not keep any job.
    fn flip_bits(&mut self, node: usize) {
        let state = &mut self.nodes[node];
        let files = &state.disk.files;
        let names: Vec<String> = files.names();
        if names.is_empty() {
            return;
        }
        for _ in 0..self.fault_chance.spread(1, 16) {
            let name = &names[self.fault_chance.below(names.len() as u64) as usize];
            let bits = files.get(name).map_or(0, |bytes| bytes.len() as u64 * 8);
            if bits > 0 {
                files.flip(name, self.fault_chance.below(bits));
            }
        }
        state.disk.damaged = true;
        if let Some(known) = &mut state.remembers {
            (known.keeps, known.keeps_synced) = (false, false);
        }
    }

    /// Cuts the power of a machine on which no process runs.
    fn power_fails_at_rest(&mut self, node: usize) {
        let state = &mut self.nodes[node];
        let synced = !state.disk.suspect;
        if let Some(known) = &mut state.remembers {
            known.keeps &= synced && state.policy == Some(SyncPolicy::Always);
            known.keeps_synced &= synced;
        }
        self.cut_power_of_disk(node);
    }

    /// Ends a process. Its connections are closed if `gently` is set, and reset otherwise.
    pub fn end_process(&mut self, node: usize, gently: bool) {
        if !self.nodes[node].runs() {
            return;
        }
        for (conn, end) in self.take_down(node, End::Process) {
            if gently {
                if let Some(state) = self.conns.get_mut(&conn) {
                    // `take_down` has marked this end as closed, and `close` acts only on an open end.
                    state.open[end] = true;
                }
                self.close(conn, end);
            } else {
                self.reset(conn);
            }
        }
    }

    /// Cuts a machine's power. Its peers are not notified.
    fn lose_power(&mut self, node: usize) {
        self.net.powered[node] = false;
        if self.nodes[node].runs() {
            self.take_down(node, End::Power);
        } else if self.nodes[node].policy.is_some() {
            self.power_fails_at_rest(node);
        }
    }

    /// Cuts a machine's power during a disk call.
    pub fn machine_stops(&mut self, node: usize) {
        self.lose_power(node);
    }

    pub fn restore_power(&mut self, node: usize) {
        self.net.powered[node] = true;
        // Peers learn that their old connections are gone when they next send something.
        let mut stale: Vec<(u64, usize)> = Vec::new();
        for (conn, state) in &self.conns {
            for end in 0..2 {
                let died =
                    state.hosts[1 - end] == node && !state.open[1 - end] && state.node_at(1 - end).is_some();
                if died && state.open[end] && state.up {
                    stale.push((*conn, end));
                }
            }
        }
        stale.sort_unstable();
        for (conn, end) in stale {
            let wait = self.fault_chance.below(SECOND);
            self.at(self.now + wait, Event::Gone { conn, end });
        }
        self.start_node(node);
        self.heal();
    }

    /// Removes a process. Returns its connections, each with the end that belonged to it.
    fn take_down(&mut self, node: usize, how: End) -> Vec<(u64, usize)> {
        let now = self.now;
        self.trace.note(now, || format!("n{node} ends"));
        self.record_process_end(node, how);
        self.ledger.unpause_all(Some(node));
        let state = &mut self.nodes[node];
        if let Some(engine) = state.engine.take() {
            state.former.push(engine.me());
        }
        state.wake_at = u64::MAX;
        state.held.clear();
        state.links.clear();
        state.peers.clear();
        state.clients.clear();
        state.dies_after = None;
        self.out.clear();
        let conns: Vec<u64> = std::mem::take(&mut state.conns).into_iter().collect();
        let mut ends = Vec::new();
        for conn in conns {
            let Some(state) = self.conns.get_mut(&conn) else { continue };
            // End 0 opened the connection. A client there may share this host, but it is not the process.
            let end = usize::from(!(state.hosts[0] == node && state.node_at(0).is_some()));
            state.open[end] = false;
            self.drop_held(conn);
            ends.push((conn, end));
            self.forget_if_closed(conn);
        }
        ends
    }

    /// Lists all jobs of a node, as JSCAN does.
    pub fn jobs_at(&mut self, node: usize) -> Vec<JobDetails> {
        let state = &mut self.nodes[node];
        let Some(engine) = &mut state.engine else { return Vec::new() };
        let axis = state.clock.tick(self.now);
        let mut effects = Effects::new();
        let scan = JScan {
            cursor: 0,
            budget: ScanBudget::BusyLoop,
            queue: None,
            states: JobStates::default(),
            reply: JScanReply::All,
            filter: None,
        };
        engine.step(
            axis,
            Input::Request { client: OPERATOR, request: Request::Query(Query::JScan(scan)) },
            &mut effects,
        );
        for effect in effects.iter() {
            if let Effect::SaveNodes(changes) = effect {
                state.save_nodes(changes);
            }
        }
        let jobs = effects.iter().find_map(|effect| match effect {
            Effect::Reply { reply: Reply::JobScanAll { jobs, .. }, .. } => Some(jobs.clone()),
            _ => None,
        });
        jobs.unwrap_or_default()
    }

    /// Ends one fault that freezes a process. After the last one, the process handles the events that have waited.
    pub fn resume_node(&mut self, node: usize) {
        let state = &mut self.nodes[node];
        state.paused = state.paused.saturating_sub(1);
        if state.paused > 0 {
            return;
        }
        let stalled = Control::Stalled(Millis((self.now - state.paused_at) / 1000));
        self.step(node, Input::Control(stalled));
        // Timers act before the input that has waited, which the event loop allows when it cannot catch up.
        let state = &mut self.nodes[node];
        let life = state.life;
        let held: Vec<Event> = state.held.drain(..).collect();
        state.wake_at = self.now;
        self.at(self.now, Event::Wake { node, life });
        for event in held {
            if !matches!(event, Event::Wake { .. }) {
                self.at(self.now, event);
            }
        }
    }

    /// Sends CLUSTER MEET to `from`, with the address of `to`.
    pub fn meet(&mut self, from: usize, to: usize) {
        let ip = self.plan.addresses.known(to).to_string();
        drop(self.ask(from, &[b"CLUSTER", b"MEET", ip.as_bytes(), b"7711"]));
    }

    /// Introduces a node and all others to each other. After FORGET, gossip alone does not do that.
    fn meet_all(&mut self, node: usize) {
        for other in 0..self.nodes.len() {
            if other != node && self.nodes[other].exists {
                self.meet(other, node);
                self.meet(node, other);
            }
        }
    }

    /// Forms the initial clusters, by CLUSTER MEET or by `cluster-seeds`.
    pub fn form_initial_clusters(&mut self) {
        let second = self.plan.second_cluster;
        let first = self.plan.nodes - second;
        let addresses = self.plan.addresses;
        let by_seeds = self.plan.seed.is_multiple_of(2);
        if second > 0 {
            self.ledger.history.begin(Kind::Merge, Scope::EVERYWHERE, 0);
        }
        for (founder, end) in [(0, first), (first, self.plan.nodes)] {
            let seed = |node| SocketAddr::new(addresses.known(node), 7711);
            if addresses != Addresses::One {
                // The source address of a connection does not lead back to its node, so each node gets all others as seeds.
                for member in founder..end {
                    let seeds = (founder..end).map(seed).collect();
                    self.step(member, Input::Control(Control::Seeds(seeds)));
                }
                continue;
            }
            for member in founder + 1..end {
                if by_seeds {
                    self.step(member, Input::Control(Control::Seeds(vec![seed(founder)])));
                } else {
                    self.meet(founder, member);
                }
            }
        }
    }

    /// Makes all other nodes forget `node`. If `amount` is even, it forgets them too.
    fn forget_node(&mut self, node: usize, amount: u64) {
        let Some(id) = self.id_of(node) else { return };
        for other in (0..self.nodes.len()).filter(|other| *other != node) {
            drop(self.ask(other, &[b"CLUSTER", b"FORGET", &id.text()]));
            if amount.is_multiple_of(2)
                && let Some(other) = self.id_of(other)
            {
                drop(self.ask(node, &[b"CLUSTER", b"FORGET", &other.text()]));
            }
        }
    }

    pub fn id_of(&self, node: usize) -> Option<NodeId> {
        self.nodes[node].engine.as_ref().map(disque::engine::Engine::me)
    }

    /// Restarts a node without its node table, so that it gets a new ID, and has `introducer` meet it. `amount`
    /// decides whether it also loses its AOF, and whether the others forget its old ID.
    fn return_with_new_id(&mut self, node: usize, introducer: usize, amount: u64) {
        if self.nodes[node].runs() {
            return;
        }
        let old = self.nodes[node].former.last().copied();
        self.nodes[node].disk.nodes_conf = None;
        if amount.is_multiple_of(8) {
            self.lose_files(node);
        }
        self.start_node(node);
        // "The job has one replica, so any fault can lose it": a node that is transferring a job here names the old ID.
        let others = self.known_elsewhere(node);
        let has_sender = |job: &JobDetails| others.iter().any(|known| known.active.contains(&job.id.text()));
        let is_moving =
            |job: &&JobDetails| job.retry.0 == 0 && (job.state == JobState::Active || has_sender(job));
        for job in self.jobs_at(node).iter().filter(is_moving) {
            self.ledger.exempt(&job.id.text());
        }
        self.meet(introducer, node);
        let Some(old) = old.filter(|_| amount % 4 < 2) else { return };
        for other in 0..self.nodes.len() {
            drop(self.ask(other, &[b"CLUSTER", b"FORGET", &old.text()]));
        }
    }

    /// Lowers `maxmemory` so that what is in use is above a threshold.
    fn lower_maxmemory(&mut self, fault: &Fault) {
        let Some(engine) = &self.nodes[fault.a].engine else { return };
        let used = engine.memory_use().total().max(1);
        let share = if fault.kind == Kind::MemoryHigh { 85 } else { 97 };
        self.set_maxmemory(fault.a, used * 100 / share);
    }

    pub fn set_maxmemory(&mut self, node: usize, bytes: u64) {
        self.nodes[node].settings.maxmemory = bytes;
        let settings = self.nodes[node].settings.clone();
        self.step(node, Input::Control(Control::Settings(settings)));
    }

    fn cut_clients(&mut self, node: usize) {
        let conns: Vec<u64> = self.nodes[node].conns.iter().copied().collect();
        for conn in conns {
            let is_client =
                self.conns.get(&conn).is_some_and(|state| matches!(state.purpose, Purpose::Client { .. }));
            if is_client {
                self.reset(conn);
            }
        }
    }

    /// Pauses or resumes a queue. `amount` chooses the queue, the direction, and whether the command is broadcast.
    fn pause_queue(&mut self, fault: &Fault, on: bool) {
        let queue = (fault.amount % self.plan.queues.max(1)) as u8;
        let broadcast = fault.amount & 4 != 0;
        let name = checker::queue_name(queue);
        let (word, input, output): (&[u8], bool, bool) = match (on, fault.amount % 3) {
            (false, _) => (b"none", false, false),
            (true, 0) => (b"in", true, false),
            (true, 1) => (b"out", false, true),
            (true, _) => (b"all", true, true),
        };
        let mut args: Vec<&[u8]> = vec![b"PAUSE", &name, word];
        if broadcast {
            args.push(b"bcast");
            self.broadcast_pauses.insert(queue);
        }
        for node in 0..self.nodes.len() {
            // Suspend the check of the pause at each node whose state is about to change.
            if node == fault.a || broadcast {
                self.ledger.pause(node, queue, None, None);
            }
        }
        let told = self.ask(fault.a, &args).is_some();
        // A broadcast from another node may still be in transit.
        if told && !self.broadcast_pauses.contains(&queue) {
            let now = self.now;
            self.ledger.pause(fault.a, queue, output.then_some(now), input.then_some(now));
        }
    }

    /// Whether a node says that it is leaving.
    pub fn is_leaving(&self, node: usize) -> bool {
        let conf = self.nodes[node].engine.as_ref().map(disque::engine::Engine::nodes_conf);
        conf.and_then(|conf| conf.myself().map(|me| me.flags.has(NodeFlags::LEAVING))).unwrap_or(false)
    }
}
