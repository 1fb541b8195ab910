//! The units in which ACL rules allow commands, called forms, and a bit set of them for each user.

use std::sync::LazyLock;

use super::category::DECLARED;
use crate::command::{COMMANDS, CommandSpec, Runs, ShellCommand, lookup};

/// A subcommand, or the main form of a command: all its uses that name no declared subcommand.
#[derive(Clone, Debug)]
pub(crate) struct Form {
    /// The name in rules, such as `config|get` or `config`.
    pub(crate) name: &'static str,
    /// The command's entry in the command table.
    pub(super) spec: &'static CommandSpec,
    /// `None` for the main form.
    pub(super) subcommand: Option<&'static str>,
    pub(super) categories: &'static [&'static str],
    /// The form's bit in a `CommandSet`.
    bit: u128,
}

/// The forms of each command by its index, the main form first.
static FORMS: LazyLock<Vec<Vec<Form>>> = LazyLock::new(|| {
    let mut table: Vec<Vec<Form>> = COMMANDS.iter().map(|_| Vec::new()).collect();
    let mut bit = 1;
    for (categories, names) in DECLARED {
        for name in names.split(' ') {
            assert_ne!(bit, FUTURE_COMMANDS, "a set has a bit for each form");
            let (command, subcommand) = name.split_once('|').unzip();
            let spec = lookup(command.unwrap_or(name).as_bytes()).expect("declared commands exist");
            table[usize::from(spec.index)].push(Form { name, spec, subcommand, categories, bit });
            bit <<= 1;
        }
    }
    let declared = table.clone();
    for (forms, spec) in table.iter_mut().zip(&COMMANDS) {
        if let Some(name) = follows_rule_of(spec) {
            forms.clone_from(&declared[usize::from(lookup(name.as_bytes()).expect("it exists").index)]);
            continue;
        }
        // `None` sorts first, which puts the main form at index 0.
        forms.sort_by_key(|form| form.subcommand);
        assert_eq!(forms.first().map(|form| form.name), Some(spec.name), "each command has categories");
    }
    table
});

/// Returns the command whose permission this one needs, if it has none of its own.
///
/// Stored users name their commands one by one, so those of earlier releases would lack a new permission. The commands of Sentinel
/// mode reveal only the addresses that HELLO lists. DECLARE decides on retries, which a worker can also do for each job.
/// MEMBERS reveals what SHOW does.
pub(super) fn follows_rule_of(spec: &CommandSpec) -> Option<&'static str> {
    match spec.runs {
        Runs::InShell(ShellCommand::Discovery(_)) => Some("hello"),
        _ if spec.name == "members" => Some("show"),
        _ => (spec.name == "declare").then_some("getjob"),
    }
}

/// Returns the commands that have a permission of their own.
pub(super) fn commands_in_rules() -> impl Iterator<Item = &'static CommandSpec> {
    COMMANDS.iter().filter(|spec| follows_rule_of(spec).is_none())
}

/// The bit for the commands of later versions, which only `+@all` allows.
const FUTURE_COMMANDS: u128 = 1 << 127;

impl Form {
    pub(super) fn all() -> impl Iterator<Item = &'static Form> {
        commands_in_rules().flat_map(Form::all_of)
    }

    /// Returns the forms of a command, the main form first.
    pub(super) fn all_of(spec: &CommandSpec) -> &'static [Form] {
        &FORMS[usize::from(spec.index)]
    }

    pub(super) fn main(spec: &CommandSpec) -> &'static Form {
        &Form::all_of(spec)[0]
    }

    /// Finds a form by its name, ignoring case.
    pub(crate) fn named(name: &[u8]) -> Option<&'static Form> {
        let spec = lookup(name.split(|byte| *byte == b'|').next()?)?;
        Form::all_of(spec).iter().find(|form| form.name.as_bytes().eq_ignore_ascii_case(name))
    }

    /// Returns the form that a request uses. `words` begins with the command's name.
    #[inline]
    pub(crate) fn of_request<'a>(spec: &CommandSpec, words: impl Iterator<Item = &'a [u8]>) -> &'static Form {
        match Form::all_of(spec) {
            [only] => only,
            forms => Form::choose(forms, words),
        }
    }

    /// Returns the subcommand among `forms` that a request names, or else the main form.
    #[inline(never)]
    fn choose<'a>(forms: &'static [Form], mut words: impl Iterator<Item = &'a [u8]>) -> &'static Form {
        let word = match forms {
            // In PAUSE, MOVE and REPLAY, the only declared subcommand is STATE, which follows the queue's
            // name. It counts only as the last word, because with further words the request may change
            // something.
            [_, Form { subcommand: Some("state"), .. }] => words.nth(2).filter(|_| words.next().is_none()),
            _ => words.nth(1),
        };
        // CRON DECLARE follows the rule for CRON SET, as DECLARE follows that for GETJOB.
        let is_declaration = |word: &[u8]| forms[0].name == "cron" && word.eq_ignore_ascii_case(b"declare");
        let word = word.map(|word| if is_declaration(word) { b"set" } else { word });
        let is_named = |name: &str| word.is_some_and(|word| word.eq_ignore_ascii_case(name.as_bytes()));
        forms.iter().find(|form| form.subcommand.is_some_and(is_named)).unwrap_or(&forms[0])
    }
}

/// A set of forms.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct CommandSet(u128);

impl CommandSet {
    pub(super) const NONE: CommandSet = CommandSet(0);
    /// All commands, those of later versions too.
    pub(super) const ALL: CommandSet = CommandSet(u128::MAX);

    /// Returns the set of a command's main form and all its subcommands.
    pub(super) fn of(spec: &CommandSpec) -> CommandSet {
        Form::all_of(spec).iter().collect()
    }

    pub(super) fn only(form: &Form) -> CommandSet {
        CommandSet(form.bit)
    }

    pub(super) fn contains(self, form: &Form) -> bool {
        self.0 & form.bit != 0
    }

    /// Returns whether `other` is a subset of this set.
    pub(super) fn includes(self, other: CommandSet) -> bool {
        other.0 & !self.0 == 0
    }

    /// Returns whether the set has at least one form of this command.
    pub(super) fn has_part_of(self, spec: &CommandSpec) -> bool {
        self.0 & CommandSet::of(spec).0 != 0
    }

    pub(super) fn has_future_commands(self) -> bool {
        self.0 & FUTURE_COMMANDS != 0
    }

    /// Adds `forms` to the set if `allowed` is true, and removes them otherwise.
    pub(super) fn set(&mut self, forms: CommandSet, allowed: bool) {
        self.0 = if allowed { self.0 | forms.0 } else { self.0 & !forms.0 };
    }
}

impl<'a> FromIterator<&'a Form> for CommandSet {
    fn from_iter<Forms: IntoIterator<Item = &'a Form>>(forms: Forms) -> CommandSet {
        CommandSet(forms.into_iter().fold(0, |bits, form| bits | form.bit))
    }
}
