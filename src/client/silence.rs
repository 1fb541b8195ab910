//! Leaves a node that has fallen silent, long before the reply timeout.
//!
//! A late reply proves nothing: the node may be waiting for replicas. So the client sends HELLO on another connection,
//! and leaves only if that stays unanswered too.

use std::time::Duration;

use super::connection::{Address, Lost};
use super::{Client, Reply, Resend, open};

/// How late a reply may be before the node is probed, and how long the probe may take.
const PROBE_TIME: Duration = Duration::from_millis(750);

impl Client {
    /// Sends a command on the current connection, where it may block for up to `timeout`.
    pub(super) fn request(
        &mut self,
        words: &[Vec<u8>],
        resend: Resend,
        timeout: Duration,
    ) -> Result<Reply, Lost> {
        let limit = self.config.reply_timeout.saturating_add(timeout);
        let Client { config, known, current: Some(current), .. } = self else { return Err(Lost::Closed) };
        if !config.leaves_silent_nodes {
            return current.session.request_within(words, limit);
        }
        let (address, id) = (current.session.address().clone(), &current.greeting.id);
        let is_alternative = |other: Address| other != address && !config.topology.has_failed(&other);
        let is_alive = || {
            let config = config.clone().connect_timeout(PROBE_TIME);
            open(&config, address.clone()).is_ok_and(|probe| probe.greeting.id == *id)
        };
        current.session.request_while(words, (timeout.saturating_add(PROBE_TIME), limit), || {
            let mut others = known.iter().map(|node| node.address()).chain(config.seeds.iter().cloned());
            let may_leave = resend != Resend::Unsafe && others.any(is_alternative);
            (!may_leave || is_alive()).then_some(PROBE_TIME)
        })
    }
}
