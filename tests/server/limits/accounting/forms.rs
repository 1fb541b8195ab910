//! The forms of each command, generated from the command table: one for each subcommand, argument and choice of its value.

use disque::command::{ArgDoc, ArgType, CommandSpec, Repeats};

/// How the argument in focus is blown up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shape {
    Small,
    /// Its text has so many bytes.
    Long(usize),
    /// It has so many values.
    Many(usize),
}

/// An argument, and which of its [`choices`] it has.
#[derive(Clone, Copy)]
pub struct Focus {
    arg: &'static ArgDoc,
    choice: usize,
}

/// A command with some of its arguments, one of which is in focus.
#[derive(Clone)]
pub struct Form {
    spec: &'static CommandSpec,
    subcommand: String,
    args: Vec<&'static ArgDoc>,
    focus: Option<Focus>,
}

/// What the words of a command are made of.
pub struct Values {
    /// Jobs of the tenant.
    pub ids: Vec<String>,
    /// Makes every name a new one.
    pub serial: usize,
}

/// Options without which others are refused, or the command would block.
const COMPANIONS: [&[&str]; 12] = [
    &["TIMEOUT"],
    &["TIMEOUT", "FROM"],
    &["TIMEOUT", "QUEUE", "CHUNK"],
    &["DEDUP"],
    &["GROUP", "BODIES"],
    &["BODIES"],
    &["QUEUE", "BODY"],
    &["TOKEN"],
    &["GLOBAL"],
    &["AFTER"],
    &["AFTER", "BODIES"],
    &["DEDUP", "REPLACE"],
];

/// The values of an argument. `;` separates words, `#` stands for a new name within the tenant, and `$` for a job's ID.
fn choices(spec: &CommandSpec, subcommand: &str, arg: &ArgDoc, is_in_focus: bool) -> Vec<String> {
    let fixed: &[&str] = match (spec.name, subcommand, arg.name) {
        _ if arg.kind == ArgType::Flag => &[""],
        (_, _, "subcommand") => &[subcommand],
        (_, _, "queue") if !is_in_focus => &["a.q"],
        ("getjob", _, "queue") => &["#"],
        ("pause" | "qconf" | "qpurge", _, "queue") | ("qbind", _, "topic") => &["#", "#*"],
        ("qconf", "SET", "field") => &["dead-queue;#"],
        ("cron", "SET", "option") => &["GROUP;#"],
        ("cron", "DECLARE", "name") if !is_in_focus => &["a.q"],
        ("cron", "DECLARE", "schedule" | "option") => &["#;3;@daily;BODY;#"],
        ("declare", _, "option value") => &["MAXDELIVERIES;3", "BACKOFF;1s..2s"],
        _ if arg.token == Some("TASKFORMAT") => &["1"],
        ("cron", "GET" | "PAUSE" | "RESUME" | "RUN", "name") => &["a.schedule"],
        ("client", "SETINFO", "argument") => &["LIB-NAME;#"],
        ("client", "REPLY" | "NO-EVICT" | "NO-TOUCH", "argument") => &["ON"],
        ("client", "TRACKING", "argument") => &["OFF"],
        ("members", _, "state") => &["open", "failed"],
        ("jscan", _, "state") => &["queued", "active", "done", "running"],
        ("sentinel", _, "name") => &["disque"],
        ("acl", "CAT", "argument") => &["read"],
        ("acl", "GENPASS", "argument") => &["4096"],
        (_, _, "pattern") if spec.name == "getjob" => &["#*"],
        (_, _, "count cost...") => &["1;5"],
        ("limit", _, "name") => &["a.limit/#"],
        (_, _, "option value") => &["KEEP;1h", "BACKOFF;1s..2s"],
        (_, _, "field") => &["retry"],
        (_, _, "count id...") => &["3;$;$;$"],
        (_, _, "filter") => &["x = \"#\"", "(x = 1 OR y = \"#\")", "BODY(x.0) != \"#\""],
        (_, _, "queue STATE state") => &["#;STATE;delayed", "a.q;STATE;waiting;FIND;#"],
        (_, _, "username password") => &["a;secret"],
        (_, _, "protocol-version") => &["3"],
        _ if arg.name.contains('|') => return arg.name.split('|').map(Into::into).collect(),
        _ => {
            let words: Vec<&str> = arg.name.split(' ').map(|name| word(name, arg.kind)).collect();
            return vec![words.join(";")];
        }
    };
    fixed.iter().map(ToString::to_string).collect()
}

/// An unknown name gets a value of its type.
fn word(name: &'static str, kind: ArgType) -> &'static str {
    match (name, kind) {
        ("id", _) => "$",
        ("schedule", _) => "@daily",
        ("place", _) => "UTC",
        ("range", _) => "1s..2s",
        ("cursor" | "index" | "time", _) => "0",
        ("ms-timeout" | "replicas" | "token", _) => "1",
        (_, ArgType::Integer) => "1000",
        (_, ArgType::Duration) | ("duration", _) => "1h",
        _ if name.bytes().all(|byte| byte.is_ascii_uppercase()) => name,
        _ => "#",
    }
}

impl Focus {
    /// Every argument with each of its choices. `None` is for commands and subcommands without arguments.
    pub fn all(spec: &'static CommandSpec) -> Vec<Option<Focus>> {
        let args = spec.arguments().filter(|arg| arg.name != "subcommand");
        let of_arg =
            |arg| (0..choices(spec, "", arg, true).len()).map(move |choice| Some(Focus { arg, choice }));
        let mut all: Vec<_> = args.flat_map(of_arg).collect();
        if all.is_empty() || spec.arguments().any(|arg| arg.name == "subcommand") {
            all.push(None);
        }
        all
    }
}

impl Form {
    /// The ways to write a command with this argument, the best first. The table does not tell which of them are valid.
    pub fn candidates(spec: &'static CommandSpec, subcommand: &str, focus: Option<Focus>) -> Vec<Form> {
        let is_positional = |arg: &ArgDoc| arg.optional && arg.token.is_none();
        let positionals = spec.arguments().filter(|arg| is_positional(arg)).count();
        let form = |positionals: usize, companions: &[&str]| {
            let mut seen = 0;
            let args = spec.arguments().filter(|arg| {
                seen += usize::from(is_positional(arg));
                !arg.optional
                    || focus.is_some_and(|focus| std::ptr::eq(focus.arg, *arg))
                    || arg.token.map_or(seen <= positionals, |token| companions.contains(&token))
            });
            Form { spec, subcommand: subcommand.to_owned(), args: args.collect(), focus }
        };
        let mut all: Vec<Form> = (0..=positionals)
            .rev()
            .flat_map(|count| COMPANIONS.map(|companions| form(count, companions)))
            .collect();
        // An option may take the place of a required argument.
        all.extend(focus.map(|focus| Form { args: vec![focus.arg], ..all[0].clone() }));
        if focus.is_none() {
            all.reverse();
        }
        all.dedup_by_key(|form| form.args.iter().map(|arg| std::ptr::from_ref(*arg)).collect::<Vec<_>>());
        all
    }

    /// Whether the command waits for something unless it has a timeout.
    pub fn may_block(&self) -> bool {
        self.args.iter().any(|arg| arg.token == Some("TIMEOUT"))
    }

    /// How many commands are sent at once. One that blocks takes a millisecond, and the server delays wrong passwords.
    pub fn batch_len(&self) -> usize {
        match self.spec.name {
            "auth" => 1,
            _ if self.may_block() => 20,
            _ => 200,
        }
    }

    pub fn without_timeout(&self) -> Form {
        let args = self.args.iter().copied().filter(|arg| arg.token != Some("TIMEOUT")).collect();
        Form { args, ..self.clone() }
    }

    /// The lengths lie below the limits on keys, names and results, and above all of them.
    pub fn shapes(&self) -> Vec<Shape> {
        let mut shapes = vec![Shape::Small];
        if let Some(focus) = self.focus {
            if self.template(focus.arg).contains('#') {
                shapes.extend([1000, 3900, 60_000, 1 << 20].map(Shape::Long));
            }
            if focus.arg.repeats != Repeats::Never {
                shapes.extend([1000, 20_000].map(Shape::Many));
            }
        }
        shapes
    }

    fn focus_on(&self, arg: &ArgDoc) -> Option<Focus> {
        self.focus.filter(|focus| std::ptr::eq(focus.arg, arg))
    }

    fn template(&self, arg: &ArgDoc) -> String {
        let focus = self.focus_on(arg);
        choices(self.spec, &self.subcommand, arg, focus.is_some())
            .swap_remove(focus.map_or(0, |focus| focus.choice))
    }

    pub fn words(&self, shape: Shape, values: &mut Values) -> Vec<String> {
        let mut words = vec![self.spec.name.to_owned()];
        for arg in &self.args {
            let (padding, times) = match (shape, self.focus_on(arg)) {
                (Shape::Long(len), Some(_)) => ("n".repeat(len), 1),
                (Shape::Many(times), Some(_)) => (String::new(), times),
                _ => (String::new(), 1),
            };
            let template = self.template(arg);
            let parts: Vec<&str> = template.split_terminator(';').collect();
            for time in 0..times {
                words.extend(
                    arg.token.filter(|_| time == 0 || arg.repeats == Repeats::TokenAndValue).map(Into::into),
                );
                words.extend(parts.iter().map(|part| values.fill(part, &padding)));
            }
        }
        words
    }
}

impl Values {
    fn fill(&mut self, template: &str, padding: &str) -> String {
        self.serial += 1;
        match template.split_once('#') {
            Some((before, after)) => format!("{before}a.{}{padding}{after}", self.serial),
            None if template == "$" => self.ids[self.serial % self.ids.len()].clone(),
            None => template.to_owned(),
        }
    }
}

impl std::fmt::Display for Form {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let focus = self
            .focus
            .map(|Focus { arg, .. }| format!("{} {}", arg.token.unwrap_or(arg.name), self.template(arg)));
        let text = format!("{} {} {}", self.spec.name, self.subcommand, focus.unwrap_or_default());
        f.write_str(&text.split_whitespace().collect::<Vec<_>>().join(" "))
    }
}
