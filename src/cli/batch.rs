//! Commands from scripts: one on the command line, or one per line of standard input.
//!
//! A command is never retried here, because only the script can know whether a retry is safe.

use std::io::{self, Read};
use std::time::Duration;

use super::input::Input;
use super::output::{Printer, is, streams};
use super::prompt::{self, Docs};
use super::{Exit, mistakes};
use crate::client::connection::Lost;
use crate::client::session::{Session, wrong_protocol_advice};
use crate::resp::Reply;
use crate::resp::{UnbalancedQuotes, split_quoted};

/// How many times to send a command, and at what interval.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Repeat {
    /// `None` repeats forever.
    pub(super) times: Option<u64>,
    pub(super) pause: Duration,
}

/// The result of sending one command.
enum Outcome {
    Answered,
    /// The server's error text, and a hint at the mistake if there is one.
    Refused(Vec<u8>, Option<String>),
    Lost(Lost),
}

/// Sends one command as often as asked and prints each reply.
pub(super) fn once(
    session: &mut Session,
    printer: &Printer,
    command: &[Vec<u8>],
    repeat: Repeat,
) -> io::Result<Exit> {
    let (mut exit, mut docs) = (Exit::Success, None);
    let mut sent = 0;
    prompt::warn_of_misplaced_option(command);
    if !repeat.pause.is_zero() {
        session.stay_on_node();
    }
    while repeat.times.is_none_or(|times| sent < times) {
        if sent > 0 && !repeat.pause.is_zero() {
            std::thread::sleep(repeat.pause);
        }
        sent += 1;
        match ask(session, &mut docs, printer, command)? {
            Outcome::Answered => {}
            Outcome::Refused(_, advice) => {
                advice.into_iter().for_each(|advice| eprintln!("{advice}"));
                exit = Exit::Refused;
            }
            Outcome::Lost(lost) => {
                eprintln!("{}", loss(session, command, &lost));
                return Ok(Exit::Disconnected);
            }
        }
    }
    Ok(exit)
}

/// Sends each line as a command. A line that fails is reported on standard error, and the remaining lines still run
/// unless the connection is lost.
pub(super) fn lines(session: &mut Session, printer: &Printer, input: impl Read) -> io::Result<Exit> {
    let (mut exit, mut docs) = (Exit::Success, None);
    let (mut input, mut lines) = (Input::new(input), Vec::new().into_iter());
    // The line of the MULTI that has had no EXEC yet.
    let mut open_transaction = None;
    for number in 1_u64.. {
        // One read can yield several command lines.
        if lines.len() == 0 {
            lines = input.lines()?.into_iter();
        }
        let Some(line) = lines.next() else { break };
        let command = match split_quoted(&line) {
            Ok(words) if words.is_empty() => continue,
            Ok(words) => words,
            Err(UnbalancedQuotes) => {
                eprintln!("line {number}: unbalanced quotes");
                exit = Exit::Refused;
                continue;
            }
        };
        prompt::warn_of_misplaced_option(&command);
        if ["exec", "discard", "reset"].iter().any(|name| is(&command, name)) {
            open_transaction = None;
        }
        match ask(session, &mut docs, printer, &command)? {
            Outcome::Answered if is(&command, "multi") => open_transaction = Some(number),
            Outcome::Answered => {}
            Outcome::Refused(text, advice) => {
                let advice = advice.map_or(String::new(), |advice| format!(": {advice}"));
                eprintln!("line {number}: {}{advice}", String::from_utf8_lossy(&text));
                exit = Exit::Refused;
            }
            Outcome::Lost(lost) => {
                eprintln!("line {number}: {}", loss(session, &command, &lost));
                return Ok(Exit::Disconnected);
            }
        }
    }
    if let Some(number) = open_transaction {
        eprintln!("line {number}: MULTI has no EXEC, so the commands after it did not run");
        exit = Exit::Refused;
    }
    Ok(exit)
}

/// Sends one command and prints its reply. `docs` caches the server's command documentation, which is loaded
/// when a hint first needs it.
fn ask(
    session: &mut Session,
    docs: &mut Option<Docs>,
    printer: &Printer,
    command: &[Vec<u8>],
) -> io::Result<Outcome> {
    let reply = match mistakes::unsupported(command).map_or_else(|| session.request(command), Ok) {
        Ok(reply) => reply,
        // The server confirms SHUTDOWN by closing the connection.
        Err(Lost::Closed) if is(command, "shutdown") => return Ok(Outcome::Answered),
        Err(lost) => return Ok(Outcome::Lost(lost)),
    };
    printer.reply(command, &reply)?;
    if streams(command, &reply) {
        return Ok(Outcome::Lost(printer.stream(session, command)?));
    }
    mistakes::point_to_dead_letter(session, command, &reply);
    let advice = mistakes::advice(command, &reply).or_else(|| prompt::advice(docs, session, command, &reply));
    Ok(errors_in(&reply).next().map_or(Outcome::Answered, |text| Outcome::Refused(text.to_vec(), advice)))
}

/// Returns the text of an error reply, or those of the commands that have failed in the reply to EXEC.
pub(super) fn errors_in(reply: &Reply) -> impl Iterator<Item = &[u8]> {
    let replies = reply.elements().unwrap_or(std::slice::from_ref(reply));
    replies.iter().filter_map(|reply| if let Reply::Error(text) = reply { Some(&text[..]) } else { None })
}

/// Builds the error message for a connection that was lost while `command` was in progress.
fn loss(session: &Session, command: &[Vec<u8>], lost: &Lost) -> String {
    let mut text = format!("Connection to {} lost: {lost}", session.address());
    if let Some(advice) = wrong_protocol_advice(&text) {
        text = format!("{text}\n{advice}");
    } else if is(command, "addjob") || is(command, "addjobs") {
        text.push_str(". The job may have been added or not; adding it again may add it twice");
    }
    text
}
