//! An ACL user, and the checks of its permissions for commands and queues. `rules.rs` parses and prints its
//! rules.

use std::fmt::{self, Write as _};

use sha2::{Digest as _, Sha256};

use super::command_set::{CommandSet, Form};
use super::needs::{Need, Right, shell_needs};
use crate::command::{ClusterInShell, CommandSpec, Runs, ShellCommand};
use crate::engine::Restriction;
use crate::types::{Args, JobId, glob};

/// A user with its passwords and permissions.
#[derive(Clone, PartialEq, Eq)]
pub struct User {
    pub(super) name: Vec<u8>,
    /// Whether the user is enabled (`on`).
    pub(super) is_on: bool,
    /// Whether any password is accepted (`nopass`).
    pub(super) needs_no_password: bool,
    pub(super) passwords: Vec<PasswordHash>,
    pub(super) commands: CommandSet,
    pub(super) queues: Vec<QueueRule>,
}

/// SHA-256 of a password.
pub(super) type PasswordHash = [u8; 32];

/// A permission on the queues that match a glob pattern.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct QueueRule {
    pub(super) pattern: Vec<u8>,
    pub(super) right: Right,
    /// Whether the pattern is a literal prefix followed by a star, as most are.
    is_prefix: bool,
}

/// The permission that a user lacks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Denied {
    /// The user may not run this command.
    Command(&'static str),
    /// The user may not access this queue.
    Queue(Vec<u8>),
    /// The request needs all permissions on all queues.
    AllQueues,
    /// The request would lift this field of a name, which the user may not set.
    Lifting(&'static str, Vec<u8>),
    /// The request needs an operator.
    Operator,
}

impl Denied {
    /// Returns the error text, which matches that of Redis where Redis has one.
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
            Denied::Lifting(field, name) => format!(
                "this would lift the {field} of '{}', which needs permission for that name",
                String::from_utf8_lossy(name)
            ),
            Denied::Operator => {
                "this is for operators: users with all queues and the command CONFIG".to_owned()
            }
        }
    }
}

/// Shows only the name, because the hashes of short passwords can be cracked and must not reach a log.
impl fmt::Debug for User {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "User({})", String::from_utf8_lossy(&self.name))
    }
}

pub(super) fn hash(password: &[u8]) -> PasswordHash {
    Sha256::digest(password).into()
}

pub(super) fn hexadecimal(hash: &PasswordHash) -> String {
    let mut text = String::new();
    hash.iter().for_each(|byte| write!(text, "{byte:02x}").expect("a String takes everything"));
    text
}

impl User {
    /// Creates a user as `ACL SETUSER name` does: disabled, and without any permission.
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

    /// Creates the initial `default` user, which needs no password and may do everything. Connections use it
    /// until they authenticate as another user.
    pub(super) fn default_user() -> User {
        let all = QueueRule::new(b"*", Right::Both);
        User {
            is_on: true,
            needs_no_password: true,
            commands: CommandSet::ALL,
            queues: vec![all],
            ..User::new(b"default")
        }
    }

    /// Returns the user's stored rules without `nopass`. A default user without passwords admits only by `requirepass`. That
    /// setting belongs to one node, whereas a user that is `off` would be so throughout the cluster.
    pub(crate) fn without_nopass(&self) -> Box<[u8]> {
        User { needs_no_password: false, ..self.clone() }.stored_rules().into_bytes().into()
    }

    pub(crate) fn needs_no_password(&self) -> bool {
        self.needs_no_password
    }

    /// Returns whether this user may fetch the jobs of every queue without a password.
    pub(crate) fn is_open_to_all_jobs(&self) -> bool {
        self.needs_no_password && self.may_run_named("getjob").is_ok() && self.may_read(b"*")
    }

    /// Returns the user's name.
    pub fn name(&self) -> &[u8] {
        &self.name
    }

    /// Returns whether the user may do everything, so that further checks can be skipped.
    #[inline]
    pub fn is_unrestricted(&self) -> bool {
        self.is_on && self.commands == CommandSet::ALL && self.has_all_queues()
    }

    /// Checks that the user may run a command or subcommand such as `cron|list`, which must exist.
    pub(crate) fn may_run_named(&self, name: &str) -> Result<(), Denied> {
        self.may_run_form(Form::named(name.as_bytes()).expect("callers name commands that exist"))
    }

    /// Checks the permissions that depend only on a request's command and subcommand. Its queues are checked
    /// after parsing.
    #[inline(always)]
    pub(crate) fn may_send(&self, spec: &CommandSpec, args: &Args<'_>) -> Result<(), Denied> {
        let form = Form::of_request(spec, args.iter());
        self.may_run_form(form).or_else(|denied| self.may_commit(spec, args, denied))?;
        match spec.runs {
            Runs::InShell(command) => self.may_run_in_shell(command, args),
            // These forms never become a request of the engine, or only after the shell has acted on them.
            Runs::InEngine(_) => match ClusterInShell::of(spec, args) {
                Some(ClusterInShell::Ready | ClusterInShell::MeetByName(_)) => {
                    self.may(Need::Operator, |_| None)
                }
                Some(ClusterInShell::Help) | None => Ok(()),
            },
        }
    }

    /// Allows `ENQUEUE id … PREPARED` to a user who may run ADDJOB, because a commit only completes adding a job.
    #[cold]
    fn may_commit(&self, spec: &CommandSpec, args: &Args<'_>, denied: Denied) -> Result<(), Denied> {
        let is = |at: usize, word: &[u8]| args.at(at).eq_ignore_ascii_case(word);
        let is_commit = spec.name == "enqueue" && is(args.len() - 1, b"PREPARED") && !is(1, b"IN");
        if is_commit && self.may_run_named("addjob").is_ok() { Ok(()) } else { Err(denied) }
    }

    /// Checks what a command that runs outside the engine needs besides the permission for its name.
    #[inline(never)]
    fn may_run_in_shell(&self, command: ShellCommand, args: &Args<'_>) -> Result<(), Denied> {
        match command {
            // `+config|get` must work without CONFIG SET, which is what makes an operator.
            ShellCommand::Config if self.has_all_queues() => Ok(()),
            // These commands name no jobs, so there is no queue to look up.
            _ => shell_needs(command, args).map_or(Ok(()), |need| self.may(need, |_| None)),
        }
    }

    #[inline]
    pub(super) fn may_run_form(&self, form: &Form) -> Result<(), Denied> {
        if self.is_on && self.commands.contains(form) {
            return Ok(());
        }
        Err(Denied::Command(self.name_in_denial(form)))
    }

    /// Returns the name of a forbidden form for its error. That is the subcommand only if the user may run another part
    /// of the command.
    #[cold]
    fn name_in_denial(&self, form: &Form) -> &'static str {
        if self.commands.has_part_of(form.spec) { form.name } else { form.spec.name }
    }

    /// Returns whether the user has all queues and CONFIG SET, even if it is disabled.
    pub(crate) fn is_operator(&self) -> bool {
        self.has_all_queues() && Form::named(b"config|set").is_some_and(|form| self.commands.contains(form))
    }

    /// Returns whether the user may fetch and inspect the jobs of a queue, or of all queues for `*`.
    pub fn may_read(&self, queue: &[u8]) -> bool {
        self.has_right(queue, Right::Read)
    }

    /// Returns whether the user belongs to a tenant, because one of its patterns lies within the tenant's
    /// queues. A user with all queues belongs to no tenant.
    pub fn belongs_to(&self, tenant: &[u8]) -> bool {
        let is_within = |rule: &QueueRule| {
            tenant
                .strip_suffix(b"*")
                .map_or(rule.pattern == tenant, |prefix| rule.pattern.starts_with(prefix))
        };
        self.queues.iter().any(is_within) && !self.has_all_queues()
    }

    /// Returns whether the user still has every permission that it had as `earlier`.
    pub fn has_kept_rights_of(&self, earlier: &User) -> bool {
        let has_queues =
            self.has_all_queues() || earlier.queues.iter().all(|rule| self.queues.contains(rule));
        self.is_on && self.commands.includes(earlier.commands) && has_queues
    }

    /// Checks one need of a request. `queue_of` looks up a job's queue.
    ///
    /// A job with an unknown queue passes, because workers name jobs that have just ended. The caller must
    /// leave such jobs out of the request.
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
        if self.has_right(queue, right) { Ok(()) } else { Err(Denied::Queue(queue.to_vec())) }
    }

    /// Whether the user has a right on a queue. Reading and writing may be granted by different rules.
    #[inline]
    pub(crate) fn has_right(&self, queue: &[u8], right: Right) -> bool {
        let has = |wanted| self.queues.iter().any(|rule| rule.gives(wanted) && rule.covers(queue));
        match right {
            Right::Both => has(Right::Read) && has(Right::Write),
            one => has(one),
        }
    }

    /// Returns the user's queue patterns.
    pub(crate) fn patterns(&self) -> impl Iterator<Item = &[u8]> {
        self.queues.iter().map(|rule| rule.pattern.as_slice())
    }

    /// Returns the restriction against which the engine checks the user's background work.
    pub(crate) fn restriction(&self) -> Restriction {
        let patterns = |right| {
            let rules = self.queues.iter().filter(|rule| rule.gives(right));
            rules.map(|rule| rule.pattern.as_slice().into()).collect()
        };
        Restriction {
            user: self.name.as_slice().into(),
            writable: patterns(Right::Write),
            readable: patterns(Right::Read),
        }
    }

    /// Returns whether the user has all permissions on all queues.
    #[inline]
    pub fn has_all_queues(&self) -> bool {
        let has = |wanted| self.queues.iter().any(|rule| rule.pattern == b"*" && rule.gives(wanted));
        has(Right::Read) && has(Right::Write)
    }
}

impl QueueRule {
    pub(super) fn new(pattern: &[u8], right: Right) -> QueueRule {
        let is_literal = |prefix: &[u8]| !prefix.iter().any(|byte| b"*?[\\".contains(byte));
        QueueRule {
            pattern: pattern.to_vec(),
            right,
            is_prefix: pattern.strip_suffix(b"*").is_some_and(is_literal),
        }
    }

    /// Returns the rule as it is written.
    pub(super) fn text(&self) -> String {
        let right = match self.right {
            Right::Both => "",
            Right::Read => "%R",
            Right::Write => "%W",
        };
        format!("{right}~{}", String::from_utf8_lossy(&self.pattern))
    }

    /// Whether one of the two patterns includes the other.
    pub(super) fn overlaps(&self, other: &QueueRule) -> bool {
        self.pattern == other.pattern || self.covers(&other.pattern) || other.covers(&self.pattern)
    }

    fn gives(&self, right: Right) -> bool {
        self.right == Right::Both || self.right == right
    }

    /// Returns whether the pattern matches a queue. A name that ends with a star stands for all queues with
    /// that prefix, and is covered only by a pattern that is a literal prefix of it, followed by a star.
    #[inline]
    fn covers(&self, queue: &[u8]) -> bool {
        if self.is_prefix {
            // The prefix has no star, so it cannot reach the one at the end of a name.
            queue.starts_with(&self.pattern[..self.pattern.len() - 1])
        } else {
            !queue.ends_with(b"*") && glob::matches(&self.pattern, queue)
        }
    }
}
