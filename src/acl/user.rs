//! One user.

use std::fmt;

use sha2::{Digest as _, Sha256};

use super::command_set::{CommandSet, Form};
use super::touch::{Need, Right, shell_needs};
use crate::command::internal::{CommandSpec, Runs, ShellCommand};
use crate::engine::internal::Restriction;
use crate::types::{Args, JobId, glob};

/// A user and what it may do.
#[derive(Clone, PartialEq, Eq)]
pub struct User {
    pub(super) name: Vec<u8>,
    pub(super) is_on: bool,
    /// Any password is right.
    pub(super) needs_no_password: bool,
    pub(super) passwords: Vec<PasswordHash>,
    pub(super) commands: CommandSet,
    pub(super) queues: Vec<QueueRule>,
}

/// SHA-256 of a password.
pub(super) type PasswordHash = [u8; 32];

/// A right to the queues that match a pattern.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct QueueRule {
    pub(super) pattern: Vec<u8>,
    pub(super) right: Right,
}

/// Why a user may not do something.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Denied {
    /// Not this command.
    Command(&'static str),
    /// Not with this queue.
    Queue(Vec<u8>),
    /// It takes all rights to all queues.
    AllQueues,
    /// It takes an operator.
    Operator,
}

impl Denied {
    /// What the user is told, in the words of Redis where it has some.
    pub fn text(&self, user: &User) -> String {
        match self {
            Denied::Command(name) => {
                format!(
                    "User {} has no permissions to run the '{name}' command",
                    String::from_utf8_lossy(&user.name)
                )
            }
            Denied::Queue(_) => "No permissions to access a key".to_owned(),
            Denied::AllQueues => "this is about all queues, and the user has a right to some only".to_owned(),
            Denied::Operator => {
                "this is for operators: users with all queues and the command CONFIG".to_owned()
            }
        }
    }
}

/// Not for logs: the hashes of short passwords can be turned back.
impl fmt::Debug for User {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "User({})", String::from_utf8_lossy(&self.name))
    }
}

pub(super) fn hash(password: &[u8]) -> PasswordHash {
    Sha256::digest(password).into()
}

impl User {
    /// A user as `ACL SETUSER name` makes it: switched off, without any right.
    pub(super) fn new(name: &[u8]) -> User {
        User {
            name: name.to_vec(),
            is_on: false,
            needs_no_password: false,
            passwords: Vec::new(),
            commands: CommandSet::NONE,
            queues: Vec::new(),
        }
    }

    /// The user of connections that name none: everybody may do everything until somebody says otherwise.
    pub(super) fn default_user() -> User {
        let all = QueueRule { pattern: b"*".to_vec(), right: Right::Both };
        User {
            is_on: true,
            needs_no_password: true,
            commands: CommandSet::ALL,
            queues: vec![all],
            ..User::new(b"default")
        }
    }

    /// Its name.
    pub fn name(&self) -> &[u8] {
        &self.name
    }

    /// Whether it may do everything, so that nothing need be asked any more.
    pub fn is_unrestricted(&self) -> bool {
        self.is_on && self.commands == CommandSet::ALL && self.has_all_queues()
    }

    /// Whether a command is among its commands. Single subcommands may be exceptions.
    pub(crate) fn may_run_command(&self, spec: &CommandSpec) -> Result<(), Denied> {
        self.may_run_form(Form::main(spec))
    }

    /// The same for a name such as `cron|list`, which must exist.
    pub(crate) fn may_run_named(&self, name: &str) -> Result<(), Denied> {
        self.may_run_form(Form::named(name.as_bytes()).expect("callers name commands that exist"))
    }

    /// Checks all that a request's command and subcommand decide. Its queues are checked once it is parsed.
    pub(crate) fn may_send(&self, spec: &CommandSpec, args: &Args<'_>) -> Result<(), Denied> {
        self.may_run_form(Form::of_request(spec, args.iter()))?;
        match spec.runs {
            // `+config|get` must work without CONFIG SET, which is what makes an operator.
            Runs::InShell(ShellCommand::Config) if self.has_all_queues() => Ok(()),
            Runs::InShell(command) => {
                shell_needs(command, args).map_or(Ok(()), |need| self.may(need, |_| None))
            }
            Runs::InEngine(_) => Ok(()),
        }
    }

    fn may_run_form(&self, form: &Form) -> Result<(), Denied> {
        if self.is_on && self.commands.contains(form) {
            return Ok(());
        }
        Err(Denied::Command(if self.commands.has_part_of(form.spec) { form.name } else { form.spec.name }))
    }

    /// Whether it has all queues and CONFIG SET, be it switched on or not.
    pub(super) fn is_operator(&self) -> bool {
        self.has_all_queues() && Form::named(b"config|set").is_some_and(|form| self.commands.contains(form))
    }

    /// Whether it may fetch and look at the jobs of a queue; with `*`, of all.
    pub fn may_read(&self, queue: &[u8]) -> bool {
        self.may_use(queue, Right::Read).is_ok()
    }

    /// Whether it is a user of a tenant: one of its patterns lies within the tenant's queues. Those who have all queues belong to none.
    pub fn belongs_to(&self, tenant: &[u8]) -> bool {
        let is_within = |rule: &QueueRule| {
            tenant
                .strip_suffix(b"*")
                .map_or(rule.pattern == tenant, |prefix| rule.pattern.starts_with(prefix))
        };
        self.queues.iter().any(is_within) && !self.has_all_queues()
    }

    /// Whether it still has each right that it had as `earlier`.
    pub fn has_kept_rights_of(&self, earlier: &User) -> bool {
        let has_queues =
            self.has_all_queues() || earlier.queues.iter().all(|rule| self.queues.contains(rule));
        self.is_on && self.commands.includes(earlier.commands) && has_queues
    }

    /// Whether it has what a request needs. `queue_of` tells where a job is. A job whose queue is not known is no reason to
    /// refuse, since workers name jobs that are just over: the caller must leave such jobs out.
    pub fn may(
        &self,
        need: Need<'_>,
        queue_of: impl FnOnce(&JobId) -> Option<Vec<u8>>,
    ) -> Result<(), Denied> {
        match need {
            Need::Queue(name, right) => self.may_use(name, right),
            Need::Job(job, right) => queue_of(&job).map_or(Ok(()), |queue| self.may_use(&queue, right)),
            Need::AllQueues if self.has_all_queues() => Ok(()),
            Need::AllQueues => Err(Denied::AllQueues),
            Need::Operator if self.is_on && self.is_operator() => Ok(()),
            Need::Operator => Err(Denied::Operator),
        }
    }

    fn may_use(&self, queue: &[u8], right: Right) -> Result<(), Denied> {
        let has = |wanted| self.queues.iter().any(|rule| rule.gives(wanted) && rule.covers(queue));
        let may = match right {
            Right::Both => has(Right::Read) && has(Right::Write),
            one => has(one),
        };
        if may { Ok(()) } else { Err(Denied::Queue(queue.to_vec())) }
    }

    /// The patterns of its queues.
    pub(crate) fn patterns(&self) -> impl Iterator<Item = &[u8]> {
        self.queues.iter().map(|rule| rule.pattern.as_slice())
    }

    /// What the engine checks the user's background work against.
    pub(crate) fn restriction(&self) -> Restriction {
        let writable = self.queues.iter().filter(|rule| rule.gives(Right::Write));
        Restriction {
            user: self.name.as_slice().into(),
            writable: writable.map(|rule| rule.pattern.as_slice().into()).collect(),
        }
    }

    /// Whether it has all rights to all queues.
    pub fn has_all_queues(&self) -> bool {
        self.may_use(b"*", Right::Both).is_ok()
    }
}

impl QueueRule {
    fn gives(&self, right: Right) -> bool {
        self.right == Right::Both || self.right == right
    }

    /// Whether a queue matches. A name that ends with a star stands for all that begin so, and these match only if the pattern
    /// says nothing about what follows.
    fn covers(&self, queue: &[u8]) -> bool {
        let Some(beginning) = queue.strip_suffix(b"*") else { return glob::matches(&self.pattern, queue) };
        let Some(own) = self.pattern.strip_suffix(b"*") else { return false };
        let is_plain = !own.iter().any(|byte| b"*?[\\".contains(byte));
        is_plain && beginning.starts_with(own)
    }
}
