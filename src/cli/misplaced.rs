//! Detects options of this program that follow the command, where the server would take them for arguments:
//! `disque MOVE emails.dead --help` would move the jobs into a queue named `--help`.

use std::ffi::OsString;

/// The commands that carry the user's own text, such as a body or a password, and the index of the first argument that
/// may be such text. From there on, arguments are sent as they are.
const FIRST_TEXT: [(&str, usize); 16] = [
    ("ackjob", 2),
    ("acl", 3),
    ("addjob", 2),
    ("addjobs", 2),
    ("auth", 1),
    ("cancel", 3),
    ("client", 2),
    ("config", 3),
    ("cron", 3),
    ("echo", 1),
    ("enqueue", 3),
    ("hello", 2),
    ("nack", 2),
    ("ping", 1),
    ("show", 3),
    ("working", 2),
];

/// Returns the text of the usage error if an argument of `command` is an option of `program`.
pub(super) fn find(program: &clap::Command, command: &[OsString]) -> Option<String> {
    let name = command.first()?;
    let first_text = FIRST_TEXT.iter().find(|(known, _)| name.eq_ignore_ascii_case(known));
    let end = first_text.map_or(command.len(), |(_, index)| *index);
    // MOVE takes any word for its destination, so it must also refuse an option that the user only guessed, such as
    // `--dry-run`.
    let is_guessed = |word: &str| name.eq_ignore_ascii_case("move") && word.starts_with("--");
    let mut words = command.iter().take(end).skip(1).filter_map(|word| word.to_str());
    let word = words.find(|word| is_option(program, word) || is_guessed(word))?;
    let name = name.to_string_lossy();
    Some(format!(
        "{word} follows the command, so the server would take it for a name. Nothing was sent.\n\
         Options come before the command, and \"disque help {name}\" describes it.\n\
         If {word} is a name, put -- before the command: disque -- {name} ..."
    ))
}

/// Whether `word` is `--`, or an option of `program` in the form `--port`, `--port=1`, `-p` or `-p1`.
fn is_option(program: &clap::Command, word: &str) -> bool {
    let mut options = program.get_arguments();
    if let Some(long) = word.strip_prefix("--") {
        return long.is_empty() || options.any(|option| option.get_long() == long.split('=').next());
    }
    let Some(short) = word.strip_prefix('-') else { return false };
    // Without its digits, a negative number is empty. So `QPEEK q -2` is not taken for the option `-2`.
    let letter = short.trim_end_matches(|c: char| c.is_ascii_digit()).parse::<char>();
    letter.is_ok_and(|letter| options.any(|option| option.get_short() == Some(letter)))
}
