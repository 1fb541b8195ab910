//! Leaves a node that has fallen silent or is cut off from its peers, long before the reply timeout.
//!
//! A late reply proves nothing: the node may be waiting for replicas. So the client sends HELLO on another connection,
//! and leaves only if that stays unanswered too.

use std::time::Duration;

use super::connection::{Address, Lost};
use super::{AttemptError, Client, Config, Node, Reply, Resend, open};

/// How late a reply may be before the node is probed, and how long the probe may take.
const PROBE_TIME: Duration = Duration::from_millis(750);
/// How long an add without a timeout waits for its replicas before the client asks whether the node is cut off.
const CUT_OFF_TIME: Duration = Duration::from_secs(3);

impl Client {
    /// Sends a command on the current connection, where it may block for up to `timeout`.
    pub(super) fn request(
        &mut self,
        words: &[Vec<u8>],
        resend: Resend,
        timeout: Duration,
    ) -> Result<Reply, Lost> {
        let mut replies = Vec::with_capacity(1);
        self.request_all(&[words], &mut replies, resend, timeout)?;
        Ok(replies.remove(0))
    }

    /// Pipelines commands. After an error, `replies` has those that have come.
    pub(super) fn request_all(
        &mut self,
        commands: &[&[Vec<u8>]],
        replies: &mut Vec<Reply>,
        resend: Resend,
        timeout: Duration,
    ) -> Result<(), Lost> {
        let limit = self.config.reply_timeout.saturating_add(timeout);
        let Client { config, known, current: Some(current), .. } = self else { return Err(Lost::Closed) };
        let (address, id) = (current.session.address().clone(), &current.greeting.id);
        if !config.leaves_silent_nodes {
            let mut names = commands.iter().filter_map(|words| words.first());
            if !timeout.is_zero() || !names.any(|name| name.starts_with(b"ADDJOB")) {
                return current.session.request_many(commands, limit).map(|all| *replies = all);
            }
            return current.session.request_while(commands, replies, CUT_OFF_TIME, limit, || {
                (!is_cut_off(config, &address, known)).then_some(PROBE_TIME)
            });
        }
        let is_alternative = |other: Address| other != address && !config.topology.has_failed(&other);
        let is_alive = || {
            let config = config.clone().connect_timeout(PROBE_TIME);
            match open(&config, address.clone()) {
                Ok(probe) => probe.greeting.id == *id,
                Err(error) => matches!(error, AttemptError::Full(_)),
            }
        };
        current.session.request_while(commands, replies, timeout.saturating_add(PROBE_TIME), limit, || {
            let mut others = known.iter().map(|node| node.address()).chain(config.seeds.iter().cloned());
            let may_leave = resend != Resend::Unsafe && others.any(is_alternative);
            (!may_leave || is_alive()).then_some(PROBE_TIME)
        })
    }
}

/// Whether the node at `address` reaches no majority, while one of the `others` reaches more members.
fn is_cut_off(config: &Config, address: &Address, others: &[Node]) -> bool {
    let config = config.clone().connect_timeout(PROBE_TIME);
    let greet = |address| open(&config, address).ok().map(|probe| probe.greeting);
    greet(address.clone()).is_some_and(|own| {
        2 * own.reach() <= own.nodes.len()
            && others.iter().filter_map(|node| greet(node.address())).any(|other| other.reach() > own.reach())
    })
}
