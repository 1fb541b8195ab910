//! The forms of each command, generated from the command table: one for each subcommand and argument.

use disque::command::{ArgDoc, ArgType, Repeats};
use disque::internals::CommandSpec;

/// How the argument in focus is blown up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shape {
    Small,
    /// Its text has so many bytes.
    Long(usize),
    /// It has so many values.
    Many(usize),
}

/// A command with some of its arguments, one of which is in focus.
#[derive(Clone)]
pub struct Form {
    pub spec: &'static CommandSpec,
    subcommand: String,
    args: Vec<&'static ArgDoc>,
    focus: Option<&'static ArgDoc>,
}

/// What the words of a command are made of.
pub struct Values {
    /// Jobs of the tenant.
    pub ids: Vec<String>,
    /// Makes every name a new one.
    pub serial: usize,
}

/// Options without which others are refused, or the command would block.
const COMPANIONS: [&[&str]; 3] = [&["TIMEOUT"], &["DEDUP"], &["QUEUE", "BODY"]];

impl Form {
    /// The ways to write a command with this argument, the best first. The table does not tell which of them are valid.
    pub fn candidates(
        spec: &'static CommandSpec,
        subcommand: &str,
        focus: Option<&'static ArgDoc>,
    ) -> Vec<Form> {
        let is_positional = |arg: &ArgDoc| arg.optional && arg.token.is_none();
        let positionals = spec.arguments().filter(|arg| is_positional(arg)).count();
        let form = |positionals: usize, companions: &[&str]| {
            let mut seen = 0;
            let args = spec.arguments().filter(|arg| {
                seen += usize::from(is_positional(arg));
                !arg.optional
                    || focus.is_some_and(|focus| std::ptr::eq(focus, *arg))
                    || arg.token.map_or(seen <= positionals, |token| companions.contains(&token))
            });
            Form { spec, subcommand: subcommand.to_owned(), args: args.collect(), focus }
        };
        (0..=positionals)
            .rev()
            .flat_map(|count| COMPANIONS.map(|companions| form(count, companions)))
            .collect()
    }

    /// Whether the command waits for something unless it has a timeout.
    pub fn may_block(&self) -> bool {
        self.args.iter().any(|arg| arg.token == Some("TIMEOUT"))
    }

    pub fn without_timeout(&self) -> Form {
        let args = self.args.iter().copied().filter(|arg| arg.token != Some("TIMEOUT")).collect();
        Form { args, ..self.clone() }
    }

    /// The lengths lie below the limits on keys, names and results, and above all of them.
    pub fn shapes(&self) -> Vec<Shape> {
        let mut shapes = vec![Shape::Small];
        if let Some(focus) = self.focus {
            if focus.kind == ArgType::Text && focus.name != "id" {
                shapes.extend([1000, 3900, 60_000, 1 << 20].map(Shape::Long));
            }
            if focus.repeats != Repeats::Never {
                shapes.extend([1000, 20_000].map(Shape::Many));
            }
        }
        shapes
    }

    pub fn words(&self, shape: Shape, values: &mut Values) -> Vec<String> {
        let mut words = vec![self.spec.name.to_owned()];
        for arg in &self.args {
            let is_in_focus = self.focus.is_some_and(|focus| std::ptr::eq(focus, *arg));
            let (len, times) = match shape {
                Shape::Long(len) if is_in_focus => (len, 1),
                Shape::Many(times) if is_in_focus => (0, times),
                _ => (0, 1),
            };
            for time in 0..times {
                words.extend(
                    arg.token.filter(|_| time == 0 || arg.repeats == Repeats::TokenAndValue).map(Into::into),
                );
                for name in arg.name.split(' ').filter(|_| arg.kind != ArgType::Flag) {
                    self.push_value(name, (arg.kind, is_in_focus), len, values, &mut words);
                }
            }
        }
        words
    }

    /// An unknown name gets a value of its type, and a text is a name within the tenant.
    fn push_value(
        &self,
        name: &str,
        (kind, is_in_focus): (ArgType, bool),
        len: usize,
        values: &mut Values,
        words: &mut Vec<String>,
    ) {
        values.serial += 1;
        let serial = values.serial;
        let fresh = || format!("a.{serial}{}", "n".repeat(len));
        let word = match (name, kind) {
            ("subcommand", _) => self.subcommand.clone(),
            ("id", _) => values.ids[serial % values.ids.len()].clone(),
            ("queue", _) if !is_in_focus => "a.q".into(),
            ("field" | "option", _) => return words.extend(["retry", "1h"].map(Into::into)),
            ("filter", _) => format!("x = \"{}\"", fresh()),
            ("schedule", _) => "@daily".into(),
            ("place", _) => "UTC".into(),
            ("range", _) => "1s..2s".into(),
            ("state", _) => "delayed".into(),
            ("cursor", _) => "0".into(),
            ("ms-timeout" | "replicas" | "time", _) => "1".into(),
            (_, ArgType::Integer) => "1000".into(),
            (_, ArgType::Duration) => "1h".into(),
            _ if let Some((first, _)) = name.split_once('|') => first.into(),
            _ if name.bytes().all(|byte| byte.is_ascii_uppercase()) => name.into(),
            _ => fresh(),
        };
        words.push(word);
    }
}

impl std::fmt::Display for Form {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let focus = self.focus.map(ArgDoc::syntax).unwrap_or_default();
        write!(f, "{} {} {focus}", self.spec.name, self.subcommand)
    }
}
