//! Generates the Markdown of the command reference from the command table.

use std::fmt::Write as _;

use super::spec::{ArgDoc, CommandSpec, Flags, Group};
use super::table::COMMANDS;

impl CommandSpec {
    /// Formats the command's syntax, such as `QPEEK queue count`.
    pub fn syntax(&self) -> String {
        let words = self.arguments().map(ArgDoc::syntax);
        std::iter::once(self.name.to_uppercase()).chain(words).collect::<Vec<_>>().join(" ")
    }

    /// Generates the command's section of the reference, in Markdown.
    pub fn manual(&self) -> String {
        let mut text = format!("```text\n{}\n```\n\n{}\n", self.syntax(), self.summary);
        let rows: String = self.arguments().filter(|arg| self.needs_row(arg)).map(argument_row).collect();
        if !rows.is_empty() {
            let _ = write!(text, "\n| Argument | Meaning |\n| --- | --- |\n{rows}");
        }
        let _ = write!(text, "\nComplexity: {}.", self.complexity);
        for (applies, sentence) in self.remarks() {
            if applies {
                let _ = write!(text, " {sentence}");
            }
        }
        text.push('\n');
        text
    }

    /// Whether an argument gets a table row. Self-explanatory arguments get none, and neither do the options
    /// that ADDJOBS shares with ADDJOB.
    fn needs_row(&self, argument: &ArgDoc) -> bool {
        const SELF_EXPLANATORY: [&str; 7] = [
            "the queue",
            "a job ID",
            "the job's ID",
            "the subcommand",
            "its arguments",
            "any text",
            "ignored",
        ];
        let is_shared = self.name == "addjobs"
            && argument.token.is_some_and(|token| !["BODIES", "KEYED"].contains(&token));
        !is_shared && !SELF_EXPLANATORY.contains(&argument.summary)
    }

    /// Returns the sentences that can follow the complexity, each with whether it applies to this command.
    fn remarks(&self) -> [(bool, &'static str); 7] {
        [
            (self.flags.has(Flags::BLOCKING), "May block."),
            (self.flags.has(Flags::DENYOOM), "Can return `OOM`."),
            (self.needs_working_aof(), "Can return `MISCONF`."),
            (self.is_allowed_without_auth(), "Needs no authentication."),
            (self.is_allowed_while_loading(), "Works while loading."),
            (self.flags.has(Flags::NO_MULTI), "Not allowed in `MULTI`."),
            (self.flags.has(Flags::SECRET), "`MONITOR` and `SLOWLOG` hide its arguments."),
        ]
    }
}

fn argument_row(argument: &ArgDoc) -> String {
    format!("| `{}` | {} |\n", cell(argument.token.unwrap_or(argument.name)), cell(argument.summary))
}

/// Escapes `|`, which ends a table cell even inside a code span.
fn cell(text: &str) -> String {
    text.replace('|', "\\|")
}

/// The syntax and summary of every command: one Markdown table for each group.
pub fn readme_table() -> String {
    let mut text = String::new();
    for group in Group::ALL {
        let separator = if text.is_empty() { "" } else { "\n" };
        let _ =
            write!(text, "{separator}### {}\n\n| Command | What it does |\n| --- | --- |\n", group.title());
        for spec in COMMANDS.iter().filter(|spec| spec.group == group) {
            let _ = writeln!(text, "| `{}` | {} |", cell(&spec.syntax()), cell(spec.summary));
        }
    }
    text
}

/// The index of docs/reference/commands, which has one page for each group.
pub fn manual_contents() -> String {
    let mut text = String::from("| Group | Commands |\n| --- | --- |\n");
    for group in Group::ALL {
        let commands = COMMANDS.iter().filter(|spec| spec.group == group);
        let links =
            commands.map(|spec| format!("[{}]({}.md#{})", spec.name.to_uppercase(), group.word(), spec.name));
        let _ = writeln!(text, "| {} | {} |", group.title(), links.collect::<Vec<_>>().join(" "));
    }
    text
}
