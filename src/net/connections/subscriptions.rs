//! SUBSCRIBE and its relatives. Only the server publishes, and only the failover events of `sentinel.rs`.
//!
//! Events are ordinary output, so the limits of `limits.rs` close a subscriber that does not read.

use super::{Client, Connections};
use crate::command::{CommandSpec, SubscriptionKind};
use crate::resp::{Protocol, write};
use crate::types::{Args, glob};

/// The most subscriptions of one connection, and the most names in one command.
const MAX_SUBSCRIPTIONS: usize = 128;
const MAX_NAME_LEN: usize = 256;
const OVER_LIMIT: &[u8] = b"ERR A connection can have up to 128 subscriptions, with names of up to 256 bytes";

pub(in crate::net) const ONLY_SUBSCRIPTIONS: &[u8] =
    b"ERR A subscribed RESP2 connection accepts only (P)SUBSCRIBE, (P)UNSUBSCRIBE, PING, QUIT and RESET";

/// The subscriptions of one connection.
#[derive(Debug, Default)]
pub(super) struct Subscriptions {
    names: Vec<(SubscriptionKind, Vec<u8>)>,
    /// The encoded events that are not in the output yet. During an EXEC, they would become part of its reply.
    deferred: Vec<u8>,
}

impl Subscriptions {
    pub(super) fn heap_bytes(&self) -> usize {
        self.names.iter().map(|entry| size_of_val(entry) + entry.1.len()).sum::<usize>() + self.deferred.len()
    }
}

impl Client {
    #[inline]
    pub(super) fn is_subscriber(&self) -> bool {
        self.details.subscriptions.is_some()
    }

    /// Whether the client would mistake a normal reply for an event. Only RESP3 has a separate type for events.
    #[inline]
    pub(super) fn expects_only_events(&self) -> bool {
        self.is_subscriber() && self.protocol == Protocol::Resp2
    }

    /// Whether the client's subscriptions rule out a command.
    #[inline]
    pub(in crate::net) fn subscriptions_forbid(&self, spec: &CommandSpec) -> bool {
        self.expects_only_events()
            && !spec.changes_subscriptions()
            && !matches!(spec.name, "ping" | "quit" | "reset")
    }

    /// Moves the waiting events to the output, unless the reply to an EXEC is incomplete.
    pub(super) fn send_events(&mut self) {
        let is_in_exec = self.last_command.is_some_and(|spec| spec.name == "exec")
            && (self.is_blocked() || !self.details.executing.is_empty());
        if let Some(subscriptions) = self.details.subscriptions.as_mut().filter(|_| !is_in_exec) {
            self.output.bytes_mut().extend(std::mem::take(&mut subscriptions.deferred));
        }
    }
}

impl Connections {
    /// Runs SUBSCRIBE or PSUBSCRIBE. A command that exceeds a limit changes nothing.
    pub(in crate::net) fn subscribe(&mut self, slot: u32, kind: SubscriptionKind, args: &Args<'_>) {
        let Some(named) = names_in(args) else { return self.refuse(slot, OVER_LIMIT) };
        let (mut names, mut counts) = (self.subscriptions(slot), Vec::new());
        for entry in named.iter().map(|name| (kind, name.clone())) {
            if !names.contains(&entry) {
                names.push(entry);
            }
            counts.push(names.len());
        }
        if names.len() > MAX_SUBSCRIPTIONS {
            return self.refuse(slot, OVER_LIMIT);
        }
        let command = if kind == SubscriptionKind::Channel { "subscribe" } else { "psubscribe" };
        named.iter().zip(counts).for_each(|(name, count)| self.confirm(slot, command, Some(name), count));
        self.set_subscriptions(slot, names);
    }

    /// Runs UNSUBSCRIBE or PUNSUBSCRIBE.
    pub(in crate::net) fn unsubscribe(&mut self, slot: u32, kind: SubscriptionKind, args: &Args<'_>) {
        let Some(mut named) = names_in(args) else { return self.refuse(slot, OVER_LIMIT) };
        let mut names = self.subscriptions(slot);
        if named.is_empty() {
            named.extend(names.iter().filter(|(other, _)| *other == kind).map(|(_, name)| name.clone()));
        }
        let command = if kind == SubscriptionKind::Channel { "unsubscribe" } else { "punsubscribe" };
        if named.is_empty() {
            self.confirm(slot, command, None, names.len());
        }
        for name in &named {
            names.retain(|(other_kind, other)| (*other_kind, other) != (kind, name));
            self.confirm(slot, command, Some(name), names.len());
        }
        self.set_subscriptions(slot, names);
    }

    fn subscriptions(&mut self, slot: u32) -> Vec<(SubscriptionKind, Vec<u8>)> {
        self.client_mut(slot).details.subscriptions.as_ref().map(|own| own.names.clone()).unwrap_or_default()
    }

    fn set_subscriptions(&mut self, slot: u32, names: Vec<(SubscriptionKind, Vec<u8>)>) {
        if names.is_empty() {
            return self.end_subscriptions(slot);
        }
        self.client_mut(slot).details.subscriptions.get_or_insert_default().names = names;
        self.subscribers.insert(slot);
        self.count_held(slot);
    }

    /// Removes all subscriptions of a connection, if it has any.
    pub(in crate::net) fn end_subscriptions(&mut self, slot: u32) {
        if self.subscribers.remove(&slot) {
            self.client_mut(slot).details.subscriptions = None;
            if self.subscribers.is_empty() {
                self.failover.detector = None;
            }
        }
    }

    /// Confirms the change of one subscription. `count` is how many the connection has afterwards.
    fn confirm(&mut self, slot: u32, command: &str, name: Option<&[u8]>, count: usize) {
        self.reply_with(slot, |protocol, out| {
            begin_push(out, 3, protocol);
            write::bulk(out, command.as_bytes());
            match name {
                Some(name) => write::bulk(out, name),
                None => write::null(out, protocol),
            }
            write::int(out, count as i64);
        });
    }

    /// Sends an event once for each matching subscription. `message` builds its text for one client.
    pub(super) fn publish(&mut self, channel: &str, message: impl Fn(&Client) -> String) {
        let channel = channel.as_bytes();
        for slot in self.subscribers.clone() {
            let client = self.client_mut(slot);
            let message = message(client);
            let Some(Subscriptions { names, deferred }) = client.details.subscriptions.as_deref_mut() else {
                continue;
            };
            for (kind, name) in names.iter() {
                let parts: &[&[u8]] = match kind {
                    SubscriptionKind::Channel if name == channel => {
                        &[b"message", channel, message.as_bytes()]
                    }
                    SubscriptionKind::Pattern if glob::matches(name, channel) => {
                        &[b"pmessage", name, channel, message.as_bytes()]
                    }
                    _ => continue,
                };
                begin_push(deferred, parts.len(), client.protocol);
                parts.iter().for_each(|part| write::bulk(deferred, part));
            }
            self.mark_dirty(slot);
        }
    }
}

/// Returns the channels or patterns of a command, or `None` if they are too many or too long.
fn names_in(args: &Args<'_>) -> Option<Vec<Vec<u8>>> {
    let names = || args.iter().skip(1);
    let is_allowed = names().len() <= MAX_SUBSCRIPTIONS && names().all(|name| name.len() <= MAX_NAME_LEN);
    is_allowed.then(|| names().map(<[u8]>::to_vec).collect())
}

/// Writes the header of a push, which is an array in RESP2.
fn begin_push(out: &mut Vec<u8>, len: usize, protocol: Protocol) {
    let start = out.len();
    write::array(out, len);
    if protocol == Protocol::Resp3 {
        out[start] = b'>';
    }
}
