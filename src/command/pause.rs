//! The specification and parser of PAUSE, which stops or resumes a queue's input or output.

use super::arguments;
use super::error::CommandError;
use super::queue::QUEUE;
use super::spec::{ArgDoc, ArgType, Arity, CommandSpec, Flags, Group, Runs};
use crate::engine::{PauseState, QueueRequest, Request};
use crate::types::Args;

pub(super) const PAUSE: CommandSpec = CommandSpec {
    name: "pause",
    arity: Arity::AtLeast(3),
    flags: Flags::READONLY.union(Flags::FAST),
    group: Group::Queues,
    summary: "Pauses or resumes a queue's input or output, and returns its state.",
    args: &[
        QUEUE,
        ArgDoc::required(
            "in|out|all|none|state|bcast",
            ArgType::Text,
            "the new state; state only reads it, and bcast applies it to all nodes",
        )
        .multiple(),
        ArgDoc {
            token: Some("FOR"),
            ..ArgDoc::optional("duration", ArgType::Text, "pause all nodes for so long")
        },
    ],
    runs: Runs::InEngine(parse_pause),
    ..CommandSpec::BASE
};

/// Parses PAUSE. The keywords take effect from left to right, starting from "nothing paused".
fn parse_pause(args: Args<'_>) -> Result<Request<'_>, CommandError> {
    let mut state = PauseState::NONE;
    let (mut changes, mut broadcast) = (false, false);
    let (mut words, mut span) = (args.iter().skip(2), None);
    while let Some(word) = words.next() {
        let is = |option: &str| option.as_bytes().eq_ignore_ascii_case(word);
        if is("state") {
            continue;
        } else if is("bcast") {
            broadcast = true;
            continue;
        } else if is("for") {
            let value = arguments::duration(words.next().unwrap_or_default(), CommandError::PauseForm)?;
            if span.replace(value).is_some_and(|earlier| earlier != value) {
                return Err(CommandError::RepeatedOption(word.to_vec()));
            }
            continue;
        } else if is("in") {
            state.input = true;
        } else if is("out") {
            state.output = true;
        } else if is("all") {
            state = PauseState { input: true, output: true };
        } else if is("none") {
            state = PauseState::NONE;
        } else {
            return Err(CommandError::Syntax);
        }
        // Only the four keywords that name a state get here.
        changes = true;
    }
    // Ends the borrow of `args`, which `into_arg` consumes.
    drop(words);
    let queue = args.into_arg(1);
    match span {
        None => {
            Ok(Request::Queue(QueueRequest::Pause { queue, change: changes.then_some(state), broadcast }))
        }
        Some(span) if span.0 > 0 && state != PauseState::NONE => {
            Ok(Request::Queue(QueueRequest::PauseFor { queue, state, span }))
        }
        Some(_) => Err(CommandError::PauseForm),
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::check_parsing;

    #[test]
    fn pause_words_take_effect_from_left_to_right() {
        for (words, change, broadcast) in [
            ("in", "Some(in)", false),
            ("IN OUT", "Some(all)", false),
            ("all", "Some(all)", false),
            ("none", "Some(none)", false),
            ("in none", "Some(none)", false),
            ("none in", "Some(in)", false),
            ("all none out", "Some(out)", false),
            ("state", "None", false),
            ("state bcast", "None", true),
            ("bcast out state", "Some(out)", true),
        ] {
            check_parsing(
                &format!("PAUSE q {words}"),
                &format!("Pause {{ queue: \"q\", change: {change}, broadcast: {broadcast} }}"),
            );
        }
        check_parsing("PAUSE q in what", "-ERR syntax error");
        check_parsing("PAUSE q ''", "-ERR syntax error");
        check_parsing("PAUSE q", "-ERR wrong number of arguments for 'pause' command");
    }

    #[test]
    fn a_timed_pause_needs_a_direction_and_a_duration() {
        check_parsing("PAUSE q out bcast FOR 30s", "PauseFor \"q\" out 30000ms");
        check_parsing("PAUSE q for 2 in out", "PauseFor \"q\" all 2000ms");
        let error = "-ERR PAUSE with FOR takes in, out or all, and a duration above zero, as in PAUSE queue out FOR 30s";
        for words in ["out FOR", "out FOR 0", "out FOR -1", "out FOR soon", "none FOR 1s", "state FOR 1s"] {
            check_parsing(&format!("PAUSE q {words}"), error);
        }
    }
}
