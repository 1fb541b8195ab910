//! Inline hints: the grey text after the cursor, which shows the command's remaining arguments.
//!
//! The same matching of typed words against the server's documentation also explains a refused command
//! (`advice`).

use super::docs::{Argument, CommandDoc, Docs};
use super::strip_repeat_count;
use crate::resp::split_quoted;
use crate::types::nearest;

/// Returns the hint to show after `line`, if it names a command. It begins with a space unless the line ends with one.
pub(super) fn hint(docs: &Docs, line: &str) -> Option<String> {
    let words = split_quoted(line.as_bytes()).ok()?;
    let words = strip_repeat_count(&words);
    let (command, named_by) = docs.find(words)?;
    let typed = &words[named_by..];
    let rest = remaining(command, typed).unwrap_or_default().join(" ");
    let gap = if line.ends_with(char::is_whitespace) { "" } else { " " };
    (!rest.is_empty()).then(|| format!("{gap}{rest}"))
}

/// What is wrong with a command that the server did not understand, as far as its documentation tells.
pub(in crate::cli) fn advice(docs: &Docs, words: &[Vec<u8>]) -> Option<String> {
    let shown = |word: &[u8]| format!("'{}'", word.escape_ascii());
    let Some((command, named_by)) = docs.find(words) else {
        let names = docs.commands.iter().map(|command| command.name.as_str());
        return nearest(words.first()?, names).map(|name| format!("did you mean {name}?"));
    };
    let takes = format!("{} takes: {}", command.name, command.syntax().join(" "));
    match remaining(command, &words[named_by..]) {
        Err(at) => {
            let word = &words[named_by + at];
            let options = command.arguments.iter().flat_map(Argument::tokens);
            let meant = nearest(word, options).map(|name| format!(" Did you mean {name}?"));
            Some(format!("{} is not expected there.{} {takes}", shown(word), meant.unwrap_or_default()))
        }
        Ok(rest) => {
            // The syntax of an optional argument starts with a bracket.
            let missing = rest.first().filter(|argument| !argument.starts_with('['))?;
            Some(format!("{} must be followed by {missing}. {takes}", shown(words.last()?)))
        }
    }
}

/// Returns the syntax of the arguments that may follow `typed`, or the index of the first word that fits no argument.
///
/// Where a value could also be an option name, the result is a guess, since only the server can decide.
fn remaining(command: &CommandDoc, typed: &[Vec<u8>]) -> Result<Vec<String>, usize> {
    if command.arguments.is_empty() {
        return if typed.is_empty() { Ok(command.syntax()) } else { Err(0) };
    }
    // The arguments that no typed word has matched yet.
    let mut open: Vec<&Argument> = command.arguments.iter().collect();
    // `awaited` holds the values that the current option still needs; `repeatable` is the argument that may repeat.
    let mut awaited: Vec<String> = Vec::new();
    let mut repeatable: Option<String> = None;
    for (at, word) in typed.iter().enumerate() {
        if !awaited.is_empty() {
            awaited.remove(0);
            continue;
        }
        let next_is_positional =
            open.first().is_some_and(|argument| is_positional(argument) && !argument.optional);
        let option = open.iter().enumerate().find_map(|(n, a)| a.after_token(word).map(|values| (n, values)));
        match option {
            Some((n, values)) if !next_is_positional => {
                let argument = open.remove(n);
                awaited = values;
                repeatable = argument.multiple.then(|| argument.more());
                open.retain(|next| command.allows_after(argument, next));
            }
            // Another value of the repeatable argument.
            _ if repeatable.is_some() => {}
            _ => match open.iter().position(|argument| is_positional(argument)) {
                Some(n) => {
                    let argument = open.remove(n);
                    awaited = values_after_first(argument);
                    repeatable = argument.multiple.then(|| argument.more());
                }
                None => return Err(at),
            },
        }
    }
    Ok(awaited.into_iter().chain(repeatable).chain(open.into_iter().map(Argument::syntax)).collect())
}

/// Whether the argument is identified by its position rather than by a keyword.
fn is_positional(argument: &Argument) -> bool {
    argument.tokens().is_empty() || (argument.token.is_none() && !argument.optional)
}

/// Returns the syntax of the words after the first, for a positional argument of several words.
fn values_after_first(argument: &Argument) -> Vec<String> {
    match argument.kind {
        super::docs::Kind::Block => argument.parts.iter().skip(1).map(Argument::syntax).collect(),
        _ => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::super::docs::tests::{disque, with_final_lists};
    use super::*;

    fn shown(line: &str) -> String {
        hint(&disque(), line).unwrap_or_default()
    }

    #[test]
    fn hint_shows_what_is_left() {
        let options = "[REPLICATE count] [RETRY seconds] [ASYNC]";
        assert_eq!(shown("addjob"), format!(" queue job ms-timeout {options}"));
        assert_eq!(shown("addjob "), format!("queue job ms-timeout {options}"));
        assert_eq!(shown("addjob q \"a b\" "), format!("ms-timeout {options}"));
        assert_eq!(shown("addjob q b 0"), format!(" {options}"));
    }

    #[test]
    fn begun_option_awaits_its_value() {
        assert_eq!(shown("addjob q b 0 retry "), "seconds [REPLICATE count] [ASYNC]");
        assert_eq!(shown("addjob q b 0 retry 5 async "), "[REPLICATE count]");
    }

    #[test]
    fn positional_argument_may_look_like_an_option() {
        assert_eq!(shown("addjob retry async "), "ms-timeout [REPLICATE count] [RETRY seconds] [ASYNC]");
    }

    #[test]
    fn options_come_in_any_order_before_the_queues() {
        assert_eq!(shown("getjob count 3 "), "[NOHANG] FROM queue [queue ...]");
        assert_eq!(shown("getjob from "), "queue [queue ...]");
        assert_eq!(shown("getjob count 3 from q1 q2 "), "[queue ...]");
    }

    #[test]
    fn no_option_is_shown_within_a_final_list() {
        let shown = |line| hint(&with_final_lists(), line).unwrap_or_default();
        assert_eq!(["getjob from q ", "addjobs bodies a "].map(shown), ["[queue ...]", "[body ...]"]);
        assert_eq!(shown("getjob queue q "), "[queue ...] [CHUNK size]");
    }

    #[test]
    fn subcommands_choices_and_blocks_are_followed() {
        assert_eq!(shown("config "), "GET|SET");
        assert_eq!(shown("config get "), "pattern");
        assert_eq!(shown("config set a "), "value [parameter value ...]");
        assert_eq!(shown("pause q "), "in|none");
        assert_eq!(shown("pause q in"), "");
    }

    #[test]
    fn repeat_count_before_the_command_is_passed_over() {
        assert_eq!(shown("3 ackjob D-x "), "[id ...]");
    }

    #[test]
    fn what_the_server_did_not_understand_is_named() {
        let advice = |line: &str| {
            let words = split_quoted(line.as_bytes()).expect("balanced");
            advice(&disque(), &words).unwrap_or_default()
        };
        let takes = "ADDJOB takes: queue job ms-timeout [REPLICATE count] [RETRY seconds] [ASYNC]";
        assert_eq!(
            advice("addjob q b 0 rety 5"),
            format!("'rety' is not expected there. Did you mean RETRY? {takes}")
        );
        assert_eq!(advice("addjob q b 0 retry"), format!("'retry' must be followed by seconds. {takes}"));
        assert_eq!(advice("addjob q"), format!("'q' must be followed by job. {takes}"));
        assert!(advice("getjob q").starts_with("'q' is not expected there. GETJOB takes: "));
        assert_eq!(advice("adjob q b 0"), "did you mean ADDJOB?");
        assert_eq!((advice("addjob q b 0"), advice("nonsense")), (String::new(), String::new()));
    }

    #[test]
    fn no_hint_for_unknown_or_unfinished_words() {
        for line in ["", "add", "nonsense ", "addjob \"q", "config get x y"] {
            assert_eq!(shown(line), "", "{line}");
        }
    }
}
