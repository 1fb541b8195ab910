//! The table of all commands, and the lookup of a command by name: a compile-time hash table for the built-in
//! names, and [`CommandTable`] for `rename-command`.

use std::fmt;

use super::error::CommandError;
use super::spec::CommandSpec;
use super::{
    ack, cluster, connection, cron, job, policy, queue, scan, sentinel, server, topics, transaction,
};
use crate::types::Args;

const COUNT: usize = 65;

/// All commands. The first 32 are those of Disque 1.0-rc1 in its order, which INFO commandstats keeps.
pub static COMMANDS: [CommandSpec; COUNT] = ROWS;

const ROWS: [CommandSpec; COUNT] = numbered([
    connection::AUTH,
    connection::PING,
    server::INFO,
    server::SHUTDOWN,
    server::MONITOR,
    server::DEBUG,
    server::CONFIG,
    cluster::CLUSTER,
    server::CLIENT,
    server::SLOWLOG,
    server::TIME,
    server::COMMAND,
    server::LATENCY,
    cluster::HELLO,
    job::ADDJOB,
    queue::GETJOB,
    ack::ACKJOB,
    ack::FASTACK,
    job::DELJOB,
    super::show::SHOW,
    job::LOADJOB,
    server::BGREWRITEAOF,
    queue::QLEN,
    queue::QPEEK,
    queue::QSTAT,
    scan::QSCAN,
    scan::JSCAN,
    queue::ENQUEUE,
    queue::NACK,
    queue::DEQUEUE,
    queue::WORKING,
    super::pause::PAUSE,
    connection::ECHO,
    connection::SELECT,
    connection::RESET,
    connection::QUIT,
    transaction::MULTI,
    transaction::EXEC,
    transaction::DISCARD,
    transaction::WATCH,
    transaction::UNWATCH,
    connection::READONLY,
    connection::READWRITE,
    policy::QCONF,
    policy::QPURGE,
    ack::CANCEL,
    ack::WAITJOB,
    super::members::MEMBERS,
    policy::MOVE,
    cron::CRON,
    job::ADDJOBS,
    topics::QBIND,
    topics::QUNBIND,
    topics::QBINDINGS,
    topics::QREAD,
    topics::REPLAY,
    server::ACL,
    sentinel::SENTINEL,
    sentinel::ROLE,
    sentinel::SUBSCRIBE,
    sentinel::PSUBSCRIBE,
    sentinel::UNSUBSCRIBE,
    sentinel::PUNSUBSCRIBE,
    super::limit::LIMIT,
    super::declare::DECLARE,
]);

/// Sets the `index` of each row to its position.
const fn numbered(mut rows: [CommandSpec; COUNT]) -> [CommandSpec; COUNT] {
    let mut i = 0;
    while i < COUNT {
        rows[i].index = i as u8;
        i += 1;
    }
    rows
}

// HELLO has a second row for its form with arguments. `numbered` does not reach it, so check its index here.
const _: () = assert!(
    matches!(ROWS[cluster::HELLO_INDEX as usize].with_arguments, Some(row) if row.index == cluster::HELLO_INDEX)
);

/// The size of the hash table, which uses linear probing. It is at most half full, so most lookups need one
/// probe.
const SLOTS: usize = 256;
const VACANT: u8 = u8::MAX;
const _: () = assert!(COUNT <= SLOTS / 2 && COUNT < VACANT as usize);

/// An entry of the hash table.
#[derive(Clone, Copy)]
struct Slot {
    /// The [`fingerprint`] of the name.
    fingerprint: u64,
    /// Length of the name.
    len: u8,
    /// The index in [`COMMANDS`], or [`VACANT`].
    index: u8,
}

static SLOT_TABLE: [Slot; SLOTS] = {
    let mut slots = [Slot { fingerprint: 0, len: 0, index: VACANT }; SLOTS];
    let mut i = 0;
    while i < COUNT {
        let name = ROWS[i].name.as_bytes();
        // Names of fewer than four bytes have no fingerprint, and are found by a linear search.
        let Some(fingerprint) = fingerprint(name) else {
            i += 1;
            continue;
        };
        let mut slot = first_slot(fingerprint, name.len());
        while slots[slot].index != VACANT {
            slot = (slot + 1) % SLOTS;
        }
        slots[slot] = Slot { fingerprint, len: name.len() as u8, index: i as u8 };
        i += 1;
    }
    slots
};

/// The fingerprint contains all bytes of a name up to this length.
const FINGERPRINT_LEN: usize = 8;

/// Packs the first and the last four bytes of a name, which may overlap, into one lower-cased word. Returns
/// `None` for a shorter name.
///
/// Setting bit 5 lower-cases letters, and turns no other byte into a letter. So the fingerprint and the
/// length identify a name of four to eight letters, in any case.
const fn fingerprint(name: &[u8]) -> Option<u64> {
    match (name.first_chunk::<4>(), name.last_chunk::<4>()) {
        (Some(first), Some(last)) => {
            let fingerprint = (u32::from_le_bytes(*last) as u64) << 32 | u32::from_le_bytes(*first) as u64;
            Some(fingerprint | 0x2020_2020_2020_2020)
        }
        _ => None,
    }
}

// `fingerprint` is exact only for letters, so check that names have nothing else.
const _: () = {
    let mut i = 0;
    while i < COUNT {
        let name = ROWS[i].name.as_bytes();
        let mut at = 0;
        while at < name.len() {
            assert!(name[at].is_ascii_lowercase(), "words tell names of letters only");
            at += 1;
        }
        i += 1;
    }
};

/// Returns the slot at which probing starts.
const fn first_slot(fingerprint: u64, len: usize) -> usize {
    // Fibonacci hashing: multiply by the 64-bit golden ratio, and take the highest bits.
    ((fingerprint ^ len as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> (64 - SLOTS.trailing_zeros())) as usize
}

/// Finds the command with this built-in name, in any case.
pub fn lookup(name: &[u8]) -> Option<&'static CommandSpec> {
    let Some(fingerprint) = fingerprint(name) else {
        return COMMANDS.iter().find(|spec| spec.name.as_bytes().eq_ignore_ascii_case(name));
    };
    let mut at = first_slot(fingerprint, name.len());
    // The loop ends, because more than half of the slots are vacant.
    loop {
        let slot = SLOT_TABLE[at];
        if slot.index == VACANT {
            return None;
        }
        if slot.fingerprint == fingerprint && usize::from(slot.len) == name.len() {
            let spec = &COMMANDS[usize::from(slot.index)];
            if name.len() <= FINGERPRINT_LEN || spec.name.as_bytes().eq_ignore_ascii_case(name) {
                return Some(spec);
            }
        }
        at = (at + 1) % SLOTS;
    }
}

/// The commands of one server, after `rename-command` has renamed or disabled some.
#[derive(Clone, Debug, Default)]
pub struct CommandTable {
    /// One bit for each command whose built-in name is disabled.
    hidden: u128,
    /// The new names of renamed commands. A command that is hidden and not listed here is disabled.
    renamed: Vec<(Box<[u8]>, &'static CommandSpec)>,
}

const _: () = assert!(COUNT <= u128::BITS as usize);

/// Why a command cannot be renamed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RenameError {
    /// No command has the old name.
    NoSuchCommand,
    /// A command has the new name already.
    NameTaken,
}

impl fmt::Display for RenameError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            RenameError::NoSuchCommand => "No such command in rename-command",
            RenameError::NameTaken => "Target command name already exists",
        })
    }
}

impl std::error::Error for RenameError {}

impl CommandTable {
    /// All commands under their built-in names.
    pub const fn new() -> CommandTable {
        CommandTable { hidden: 0, renamed: Vec::new() }
    }

    /// Renames a command, or disables it if `new` is empty. The command keeps its built-in name wherever it
    /// is shown: COMMAND, statistics, errors.
    pub fn rename(&mut self, old: &[u8], new: &[u8]) -> Result<(), RenameError> {
        let spec = self.find(old).ok_or(RenameError::NoSuchCommand)?;
        if self.find(new).is_some_and(|taken| taken.index != spec.index) {
            return Err(RenameError::NameTaken);
        }
        self.hidden |= 1 << spec.index;
        self.renamed.retain(|(_, renamed)| renamed.index != spec.index);
        if !new.is_empty() {
            self.renamed.push((new.into(), spec));
        }
        Ok(())
    }

    /// Finds the command with this name, in any case.
    #[inline]
    pub fn find(&self, name: &[u8]) -> Option<&'static CommandSpec> {
        if self.hidden == 0 {
            return lookup(name);
        }
        let renamed = self.renamed.iter().find(|(new, _)| new.eq_ignore_ascii_case(name));
        renamed.map(|(_, spec)| *spec).or_else(|| lookup(name).filter(|spec| !self.is_hidden(spec)))
    }

    /// Iterates over the commands that are not disabled, in the order of [`COMMANDS`].
    pub fn iter(&self) -> impl Iterator<Item = &'static CommandSpec> {
        let is_renamed = |spec: &CommandSpec| self.renamed.iter().any(|(_, other)| other.index == spec.index);
        COMMANDS.iter().filter(move |spec| !self.is_hidden(spec) || is_renamed(spec))
    }

    fn is_hidden(&self, spec: &CommandSpec) -> bool {
        self.hidden & (1 << spec.index) != 0
    }
}

/// Finds the command and checks the number of its arguments: the first steps of dispatch.
pub fn resolve(table: &CommandTable, args: &Args<'_>) -> Result<&'static CommandSpec, CommandError> {
    let name = args.get(0).unwrap_or_default();
    let spec = table.find(name).ok_or_else(|| CommandError::UnknownCommand(name.to_vec()))?;
    if !spec.takes(args.len()) {
        return Err(CommandError::WrongArity(spec.name));
    }
    match spec.with_arguments {
        Some(other) if args.len() > 1 => Ok(other),
        _ => Ok(spec),
    }
}
