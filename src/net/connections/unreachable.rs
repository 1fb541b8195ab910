//! Closes connections whose machine has vanished while output was on its way.
//!
//! TCP keep-alive covers only connections without unacknowledged output, and the kernel retransmits for a quarter of an
//! hour. `TCP_USER_TIMEOUT` would shorten that, but also resets a busy worker that answers every probe and has no room
//! for more bytes. So each connection is checked some time after a write, until its output is acknowledged.

use std::collections::VecDeque;
use std::time::Duration;

use super::Connections;
use super::client::Closing;
use crate::config::Configuration;
use crate::net::log_limit::LogTopic;
use crate::net::socket::stream::{PROBES, probe_interval};
use crate::types::UnixMillis;

/// The most checks in one iteration of the event loop. Each takes a few system calls.
const CHECKS_PER_ITERATION: usize = 64;

/// The pending checks, in the order in which they were scheduled. A connection has at most one.
#[derive(Debug, Default)]
pub(super) struct Checks(VecDeque<Check>);

#[derive(Clone, Copy, Debug)]
struct Check {
    due: UnixMillis,
    slot: u32,
    /// Tells the connection from a later one in its slot.
    serial: u64,
}

impl Checks {
    pub(super) fn next_deadline(&self) -> Option<UnixMillis> {
        self.0.front().map(|check| check.due)
    }
}

impl Connections {
    /// Schedules a check of a connection that has none, unless `tcp-keepalive` is off.
    #[cold]
    pub(super) fn schedule_check(&mut self, slot: u32, config: &Configuration) {
        let (idle, now) = (Duration::from_secs(config.tcp_keepalive.0.0), self.now);
        let client = self.client_mut(slot);
        client.needs_check = false;
        if !idle.is_zero() && !client.stream.is_unix() {
            // Whole seconds let the checks of many connections share one wake-up.
            let due = UnixMillis((now.0 / 1000 + probe_interval(idle).as_secs()) * 1000);
            let serial = client.details.serial;
            self.checks.0.push_back(Check { due, slot, serial });
        }
    }

    /// Runs the checks that are due.
    pub(in crate::net) fn close_unreachable(&mut self, config: &Configuration) {
        let now = self.now;
        for _ in 0..CHECKS_PER_ITERATION {
            let Some(check) = self.checks.0.pop_front_if(|check| check.due <= now) else { return };
            if self.get(check.slot).is_some_and(|client| client.details.serial == check.serial) {
                self.check_peer(check.slot, config);
            }
        }
    }

    /// Closes a connection whose peer has been silent for as long as keep-alive allows.
    fn check_peer(&mut self, slot: u32, config: &Configuration) {
        let idle = Duration::from_secs(config.tcp_keepalive.0.0);
        let limit = idle + probe_interval(idle) * u32::from(PROBES);
        let client = self.client_mut(slot);
        client.needs_check = true;
        // Without an answer of the kernel, its own timeouts remain.
        let Ok(state) = client.stream.send_state() else { return };
        // Silence alone proves nothing, because the probes of a closed window are up to two minutes apart.
        if !idle.is_zero() && state.silence >= limit && state.unanswered >= PROBES {
            if let Some(unsaid) = self.log.due(LogTopic::UnreachableClient, self.now) {
                let (peer, seconds) = (self.client_mut(slot).peer(), state.silence.as_secs());
                tracing::warn!(peer, seconds, unsaid, "Client closed: its machine does not answer");
            }
            self.close(slot, Closing::Now);
        } else if state.unacknowledged > 0 {
            self.schedule_check(slot, config);
        }
    }
}
