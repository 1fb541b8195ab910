//! TAB: command names, subcommands, and the option words of a command.

use super::docs::Docs;
use super::{LOCAL_WORDS, strip_repeat_count};
use crate::resp::split_quoted;

/// Where the last word of `line` begins, and its possible completions.
pub(super) fn candidates(docs: &Docs, line: &str) -> (usize, Vec<String>) {
    let start = line.trim_end_matches(|letter: char| !letter.is_whitespace()).len();
    let (before, begun) = line.split_at(start);
    // Offer nothing inside an open quote: the text is data, and the last space does not start a new word.
    let Ok(words) = split_quoted(before.as_bytes()) else {
        return (start, Vec::new());
    };
    let mut words: Vec<_> = possible_words(docs, strip_repeat_count(&words))
        .into_iter()
        .filter(|word| word.len() >= begun.len() && word.is_char_boundary(begun.len()))
        .filter(|word| word[..begun.len()].eq_ignore_ascii_case(begun))
        .map(|word| in_the_case_of(begun, &word))
        .collect();
    words.sort_unstable();
    words.dedup();
    (start, words)
}

/// Everything that can be typed literally after `before`.
fn possible_words(docs: &Docs, before: &[Vec<u8>]) -> Vec<String> {
    let names = || docs.commands.iter().map(|command| command.name.clone());
    let local = LOCAL_WORDS.iter().map(|word| word.to_string());
    match before {
        [] => names().chain(local).collect(),
        [help] if help.eq_ignore_ascii_case(b"help") || help == b"?" => {
            names().chain(docs.groups().into_iter().map(|group| format!("@{group}"))).collect()
        }
        [help, inner @ ..] if help.eq_ignore_ascii_case(b"help") => {
            docs.find(inner).map_or_else(Vec::new, |(command, _)| subcommand_names(command))
        }
        // `find` also returns how many words name the command: 1, or 2 for a subcommand.
        words => match docs.find(words) {
            Some((command, 1)) if words.len() == 1 && !command.subcommands.is_empty() => {
                subcommand_names(command)
            }
            Some((command, named_by)) => {
                let is_typed = |token: &&str| {
                    words[named_by..].iter().any(|word| word.eq_ignore_ascii_case(token.as_bytes()))
                };
                let arguments = || command.arguments.iter();
                let typed = Vec::from_iter(arguments().filter(|it| it.tokens().iter().any(is_typed)));
                let open = arguments().filter(|next| typed.iter().all(|it| command.allows_after(it, next)));
                let tokens = open.flat_map(|argument| argument.tokens());
                tokens.filter(|token| !is_typed(token)).map(str::to_string).collect()
            }
            None => Vec::new(),
        },
    }
}

fn subcommand_names(command: &super::docs::CommandDoc) -> Vec<String> {
    command.subcommands.iter().map(|subcommand| subcommand.name.clone()).collect()
}

/// Lowercases `word` if the typed prefix is in lower case. Otherwise keeps the server's spelling.
fn in_the_case_of(begun: &str, word: &str) -> String {
    let lower =
        begun.chars().any(|c| c.is_ascii_lowercase()) && !begun.chars().any(|c| c.is_ascii_uppercase());
    if lower { word.to_ascii_lowercase() } else { word.to_string() }
}

#[cfg(test)]
mod tests {
    use super::super::docs::tests::{disque, with_final_lists};
    use super::*;

    fn offered(line: &str) -> Vec<String> {
        candidates(&disque(), line).1
    }

    #[test]
    fn command_names_complete_in_the_case_typed() {
        assert_eq!(offered("a"), ["ackjob", "addjob"]);
        assert_eq!(offered("AD"), ["ADDJOB"]);
        assert_eq!(offered("he"), ["help"]);
    }

    #[test]
    fn option_words_complete_until_used() {
        assert_eq!(offered("addjob q b 0 "), ["ASYNC", "REPLICATE", "RETRY"]);
        assert_eq!(offered("addjob q b 0 retry 5 r"), ["replicate"]);
        assert_eq!(offered("pause q "), ["in", "none"]);
        assert!(offered("getjob from q ").is_empty(), "an option would be a queue's name there");
    }

    #[test]
    fn no_option_is_offered_within_a_final_list() {
        let offered = |line| candidates(&with_final_lists(), line).1.join(" ");
        assert_eq!(["getjob from q ", "addjobs bodies a "].map(offered), ["", ""]);
        assert_eq!(["getjob queue q ", "addjobs attr a b "].map(offered), ["CHUNK", "ASYNC BODIES"]);
    }

    #[test]
    fn subcommands_complete_after_their_command() {
        assert_eq!(offered("config "), ["GET", "SET"]);
        assert_eq!(offered("config g"), ["get"]);
        assert!(offered("config get ").is_empty());
    }

    #[test]
    fn help_completes_names_and_groups() {
        assert_eq!(offered("help @"), ["@jobs", "@queues", "@server"]);
        assert_eq!(offered("help get"), ["getjob"]);
        assert_eq!(offered("help config s"), ["set"]);
    }

    #[test]
    fn completion_starts_at_the_last_word() {
        assert_eq!(candidates(&disque(), "3 getjob co"), (9, vec!["count".to_string()]));
    }

    #[test]
    fn nothing_is_offered_inside_quotes_or_for_unknown_commands() {
        assert!(offered("addjob \"a ").is_empty());
        assert!(offered("nonsense a").is_empty());
        assert!(offered("addj\u{f6}").is_empty());
    }
}
