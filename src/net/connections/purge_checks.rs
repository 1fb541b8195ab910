//! Holds a transaction back until the engine has said which of its purges may run.
//!
//! A purge first asks the other nodes (`engine/features/bulk/purge_guard.rs`). Inside EXEC, other clients would run during
//! that wait.

use std::collections::{BTreeMap, BTreeSet};

use super::client::{InputState, Transaction};
use super::{Client, Connections, slot_of};
use crate::command::{CommandSpec, Runs};
use crate::engine::ClientId;
use crate::types::{Args, Span};

/// The engine's answers about the purges of a running EXEC.
#[derive(Debug)]
pub(super) struct PurgeChecks {
    asked: usize,
    is_allowed: BTreeMap<Box<[u8]>, bool>,
}

/// Whether a command can make a job leave its queue at another node. A purge that follows must wait for that job's records,
/// which no earlier check covers.
fn may_hand_off_jobs(spec: &CommandSpec) -> bool {
    matches!(spec.name, "move" | "nack" | "enqueue")
}

impl Transaction {
    /// Returns the names and prefixes of the queues whose purges can be checked in advance.
    pub(in crate::net) fn purged_queues(&self) -> BTreeSet<Box<[u8]>> {
        let commands = self.commands.iter().take_while(|(spec, _)| !may_hand_off_jobs(spec));
        let names = commands.filter(|(spec, _)| matches!(spec.name, "qpurge" | "qconf")).filter_map(
            |(spec, words)| {
                let Runs::InEngine(parse) = spec.runs else { return None };
                let spans: Vec<Span> = (0..words.len() as u32).map(Span::Large).collect();
                parse(Args::new(&spans, &[], &mut words.clone())).ok()?.purged_queues().map(Box::from)
            },
        );
        names.collect()
    }
}

impl Client {
    /// Makes the EXEC that has just begun wait for one more check. Returns the ID for the request.
    pub(in crate::net) fn await_purge_check(&mut self) -> ClientId {
        let new = || Box::new(PurgeChecks { asked: 0, is_allowed: BTreeMap::new() });
        self.details.purge_checks.get_or_insert_with(new).asked += 1;
        self.input_state = InputState::BeforeExec;
        self.id
    }

    /// Whether the running EXEC may purge these queues, or `None` if that was not checked.
    pub(in crate::net) fn may_purge(&self, name: &[u8]) -> Option<bool> {
        self.details.purge_checks.as_ref()?.is_allowed.get(name).copied()
    }

    /// Drops the answers if they no longer hold after this command of EXEC, or if it was the last.
    pub(in crate::net) fn review_purge_checks(&mut self, spec: &CommandSpec) {
        if self.details.executing.is_empty() || may_hand_off_jobs(spec) {
            self.details.purge_checks = None;
        }
    }
}

impl Connections {
    /// Records an answer of the engine, and resumes the EXEC after the last one.
    pub(in crate::net) fn purge_checked(&mut self, id: ClientId, name: &[u8], is_allowed: bool) {
        let Some(client) = self.get_mut(slot_of(id)).filter(|client| client.id == id) else { return };
        let Some(checks) = &mut client.details.purge_checks else { return };
        checks.is_allowed.insert(name.into(), is_allowed);
        if checks.is_allowed.len() == checks.asked {
            client.input_state = InputState::Ready;
            self.mark_resume(slot_of(id));
        }
    }
}
