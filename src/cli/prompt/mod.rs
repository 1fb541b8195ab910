//! The prompt: reads lines with editing, completion, hints and history, and sends them.
//!
//! After a lost connection the prompt reconnects and resends the command once, unless that is unsafe: see
//! [`may_repeat`].

mod complete;
mod docs;
mod help;
mod hint;
mod history;
mod queues;

use std::borrow::Cow;
use std::cell::RefCell;
use std::io;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use rustyline::completion::{Completer, Pair};
use rustyline::error::ReadlineError;
use rustyline::highlight::Highlighter;
use rustyline::hint::Hinter;
use rustyline::history::FileHistory;
use rustyline::validate::Validator;
use rustyline::{ColorMode, CompletionType, Config, Context, Editor};

use super::format::Colour;
use super::interrupt::Interrupts;
use super::options::split_port;
use super::output::{Printer, is, streams};
use super::{Exit, mistakes};
use crate::client::connection::{Address, DEFAULT_PORT, Lost};
use crate::client::session::{Credentials, Session};
use crate::resp::Reply;
use crate::resp::{UnbalancedQuotes, split_quoted};
pub(super) use docs::Docs;
use queues::Queues;

/// Commands that take this long have their time shown.
const SLOW: Duration = Duration::from_millis(500);

/// Words that the prompt understands by itself.
const LOCAL_WORDS: &[&str] = &["help", "quit", "exit", "clear", "connect"];

/// Runs the prompt until the user leaves.
pub(super) fn run(session: Session, printer: Printer, colour: Colour) -> io::Result<Exit> {
    let mut prompt = Prompt::new(session, printer, colour)?;
    prompt.connect();
    prompt.read_loop()?;
    Ok(Exit::Success)
}

/// Whether to go on after a line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Flow {
    On,
    Leave,
}

/// Whether to go on repeating a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Repetition {
    On,
    Over,
}

struct Prompt {
    session: Session,
    printer: Printer,
    colour: Colour,
    editor: Editor<Assistant, FileHistory>,
    history: Option<PathBuf>,
    interrupts: Interrupts,
    /// Whether documentation has been requested. It is requested only once, so that a server that closes the connection
    /// on that request can still be used.
    asked_for_docs: bool,
    /// Between MULTI and EXEC. What is queued is lost with the connection.
    in_transaction: bool,
    /// Ctrl-C has ended the last command.
    was_interrupted: bool,
}

impl Prompt {
    fn new(session: Session, printer: Printer, colour: Colour) -> io::Result<Prompt> {
        let color_mode = if colour == Colour::On { ColorMode::Forced } else { ColorMode::Disabled };
        let config = Config::builder()
            .max_history_size(history::LINES_MAX)
            .map_err(io::Error::other)?
            .completion_type(CompletionType::List)
            .color_mode(color_mode)
            .build();
        let mut editor = Editor::with_config(config).map_err(io::Error::other)?;
        let queues = RefCell::new(Queues::of(&session));
        editor.set_helper(Some(Assistant { docs: Docs::default(), queues, colour }));
        let history = history::file(std::env::var_os("DISQUE_HISTORY"), std::env::var_os("HOME"));
        if let Some(path) = &history {
            // Ignore errors: the file does not exist at first use, and an unreadable history must not block the prompt.
            let _ = editor.load_history(path);
        }
        let interrupts = Interrupts::install()?;
        Ok(Prompt {
            session,
            printer,
            colour,
            editor,
            history,
            interrupts,
            asked_for_docs: false,
            in_transaction: false,
            was_interrupted: false,
        })
    }

    fn read_loop(&mut self) -> io::Result<()> {
        loop {
            // Reset the cached queue names, since the last command may have created queues or switched servers.
            let queues = Queues::of(&self.session);
            self.editor.helper_mut().expect("set when the editor was made").queues = RefCell::new(queues);
            match self.editor.readline(&self.label()) {
                Ok(text) => {
                    if self.lines(&text)? == Flow::Leave {
                        return Ok(());
                    }
                }
                Err(ReadlineError::Interrupted) => {}
                Err(ReadlineError::Eof) => return Ok(()),
                Err(ReadlineError::Io(error)) => return Err(error),
                Err(other) => return Err(io::Error::other(other)),
            }
        }
    }

    fn label(&self) -> String {
        let transaction = if self.in_transaction { "(TX)" } else { "" };
        match self.session.address() {
            _ if !self.session.is_connected() => "not connected> ".to_string(),
            Address::Unix(path) => format!("disque {}{transaction}> ", path.display()),
            tcp => format!("{tcp}{transaction}> "),
        }
    }

    /// Runs what was typed or pasted, line by line until Ctrl-C. A quoted argument may span lines.
    fn lines(&mut self, text: &str) -> io::Result<Flow> {
        let (mut command, mut lines) = (String::new(), text.split_inclusive('\n').peekable());
        while let Some(line) = lines.next() {
            command.push_str(line);
            if lines.peek().is_some() && split_quoted(command.as_bytes()).is_err() {
                continue;
            }
            if self.line(std::mem::take(&mut command).trim_end_matches('\n'))? == Flow::Leave {
                return Ok(Flow::Leave);
            }
            if std::mem::take(&mut self.was_interrupted) {
                break;
            }
        }
        Ok(Flow::On)
    }

    fn line(&mut self, line: &str) -> io::Result<Flow> {
        let words = split_quoted(line.as_bytes());
        self.remember(line, words.as_deref().ok());
        let words = match words {
            Ok(words) if words.is_empty() => return Ok(Flow::On),
            Ok(words) => words,
            Err(UnbalancedQuotes) => {
                eprintln!("Invalid argument(s): unbalanced quotes");
                return Ok(Flow::On);
            }
        };
        match words[0].to_ascii_lowercase().as_slice() {
            b"quit" | b"exit" => return Ok(Flow::Leave),
            b"clear" if words.len() == 1 => self.editor.clear_screen().map_err(io::Error::other)?,
            b"help" | b"?" => {
                let text = help::help(self.docs(), &words[1..], self.colour);
                self.printer.text(text.as_bytes())?;
            }
            b"connect" => self.connect_elsewhere(&words[1..]),
            _ => self.repeated(&words)?,
        }
        Ok(Flow::On)
    }

    /// Adds a line to the history, unless it holds a password. `words` is `None` if its quotes are
    /// unbalanced.
    fn remember(&mut self, line: &str, words: Option<&[Vec<u8>]>) {
        let loose_words = || line.split_whitespace().map(|word| word.as_bytes().to_vec()).collect();
        let words = words.map_or_else(loose_words, <[_]>::to_vec);
        if words.is_empty() || history::is_secret(&words) {
            return;
        }
        // Ignore write errors, since a warning after every line would be worse than a missing history.
        let _ = self.editor.add_history_entry(line);
        if let Some(path) = &self.history {
            let _ = self.editor.append_history(path);
        }
    }

    /// Sends the command, as often as the number before it says.
    fn repeated(&mut self, words: &[Vec<u8>]) -> io::Result<()> {
        let command = strip_repeat_count(words);
        let times = match command.len() < words.len() {
            true => std::str::from_utf8(&words[0]).ok().and_then(|digits| digits.parse::<u64>().ok()),
            false => Some(1),
        };
        let Some(times) = times else {
            eprintln!("The number of repetitions is too large");
            return Ok(());
        };
        warn_of_misplaced_option(command);
        // Discards any Ctrl-C from before this command.
        self.interrupts.take();
        for _ in 0..times {
            let repetition = self.command(command)?;
            self.was_interrupted |= self.interrupts.take();
            if repetition == Repetition::Over || self.was_interrupted {
                break;
            }
        }
        Ok(())
    }

    /// Sends a command once, reconnecting if necessary, and prints the reply.
    fn command(&mut self, command: &[Vec<u8>]) -> io::Result<Repetition> {
        if (!self.session.is_connected() || self.session.was_closed_meanwhile())
            && !self.reconnect_before(command)
        {
            return Ok(Repetition::Over);
        }
        let started = Instant::now();
        let outcome = mistakes::unsupported(command).map_or_else(|| self.session.request(command), Ok);
        let reply = match outcome {
            Ok(reply) => reply,
            Err(lost) => match self.after_loss(command, &lost) {
                Some(reply) => reply,
                None => return Ok(Repetition::Over),
            },
        };
        self.printer.reply(command, &reply)?;
        if started.elapsed() >= SLOW && self.printer.is_for_people() {
            self.printer.text(format!("({:.2}s)\n", started.elapsed().as_secs_f64()).as_bytes())?;
        }
        self.follow_up(command, &reply)
    }

    /// Acts on a reply: prints hints, follows a MONITOR stream, and tracks transactions and credentials.
    fn follow_up(&mut self, command: &[Vec<u8>], reply: &Reply) -> io::Result<Repetition> {
        mistakes::point_to_dead_letter(&mut self.session, command, reply);
        if let Some(advice) = mistakes::advice(command, reply) {
            eprintln!("{advice}");
        } else if is_misunderstood(reply)
            && let Some(advice) = hint::advice(self.docs(), command)
        {
            eprintln!("{advice}");
        }
        if streams(command, reply) {
            let lost = self.printer.stream(&mut self.session, command)?;
            if !self.interrupted()? {
                eprintln!("Connection lost: {lost}");
            }
            return Ok(Repetition::Over);
        }
        match (command, reply.is_error()) {
            ([name, ..], false) if name.eq_ignore_ascii_case(b"multi") => self.in_transaction = true,
            ([name, ..], _) if name.eq_ignore_ascii_case(b"exec") => self.in_transaction = false,
            ([name, ..], false) if name.eq_ignore_ascii_case(b"discard") => self.in_transaction = false,
            ([name, user @ .., password], false)
                if name.eq_ignore_ascii_case(b"auth") && !self.in_transaction =>
            {
                self.session
                    .remember(Credentials { user: user.first().cloned(), password: password.clone() });
                self.repeat_handshake();
            }
            _ => {}
        }
        Ok(Repetition::On)
    }

    /// Repeats the handshake after AUTH, since the server may have refused it without a password.
    fn repeat_handshake(&mut self) {
        match self.session.handshake() {
            Ok(()) if self.docs().commands.is_empty() => self.load_docs(),
            Ok(()) => {}
            Err(error) => eprintln!("{error}"),
        }
    }

    /// Reconnects before `command` is sent, and returns whether it may be sent. It may not if a transaction was lost.
    fn reconnect_before(&mut self, command: &[Vec<u8>]) -> bool {
        let lost_transaction = std::mem::take(&mut self.in_transaction);
        let connected = self.connect();
        if lost_transaction {
            let name = String::from_utf8_lossy(&command[0]).to_uppercase();
            eprintln!("The connection was lost, and the transaction with it. {name} was not sent.");
        }
        connected && !lost_transaction
    }

    /// Handles a connection lost during `command`: reconnects and, if that is safe, retries once. Returns the reply to
    /// the retry.
    fn after_loss(&mut self, command: &[Vec<u8>], lost: &Lost) -> Option<Reply> {
        let in_transaction = std::mem::take(&mut self.in_transaction);
        // An error writing to standard output is ignored here. It will recur when the next reply is printed.
        if self.interrupted().unwrap_or(true) {
            return None;
        }
        // The server confirms SHUTDOWN by closing the connection, so do not reconnect.
        if is(command, "shutdown") {
            return None;
        }
        eprintln!("Connection lost: {lost}.");
        if let Err(reason) = may_repeat(command, in_transaction) {
            eprintln!("{reason}");
            self.connect();
            return None;
        }
        if !self.connect() {
            return None;
        }
        self.session.request(command).map_err(|lost| eprintln!("Connection lost again: {lost}.")).ok()
    }

    /// Returns whether the user pressed Ctrl-C. If so, prints a newline and reconnects.
    fn interrupted(&mut self) -> io::Result<bool> {
        if !self.interrupts.take() {
            return Ok(false);
        }
        self.was_interrupted = true;
        self.printer.text(b"\n")?;
        self.connect();
        Ok(true)
    }

    /// Handles `connect HOST [PORT]` and `connect HOST:PORT`.
    fn connect_elsewhere(&mut self, place: &[Vec<u8>]) {
        let texts: Vec<_> = place.iter().map(|word| String::from_utf8_lossy(word).into_owned()).collect();
        let texts = match texts.first().and_then(|place| split_port(place)) {
            Some((host, port)) if texts.len() == 1 => vec![host.to_owned(), port.to_owned()],
            _ => texts,
        };
        let (host, port) = match &*texts {
            [host] => (host, Some(DEFAULT_PORT)),
            [host, port] => (host, port.parse().ok().filter(|port| *port > 0)),
            _ => return eprintln!("Use: connect HOST PORT"),
        };
        let Some(port) = port else {
            return eprintln!("{} is not a port, which is a number from 1 to 65535", texts[1]);
        };
        self.session.redirect(Address::Tcp { host: host.clone(), port });
        self.in_transaction = false;
        self.set_docs(Docs::default());
        self.asked_for_docs = false;
        self.connect();
    }

    /// Connects, and loads the command documentation the first time. Prints any error, and returns whether it
    /// succeeded.
    fn connect(&mut self) -> bool {
        if !self.connect_only() {
            return false;
        }
        if self.asked_for_docs {
            return true;
        }
        self.load_docs();
        // The server may have closed the connection on the request for documentation.
        self.session.is_connected() || self.connect_only()
    }

    /// Connects without loading the documentation.
    fn connect_only(&mut self) -> bool {
        let outcome = self.session.connect(Some(&self.interrupts));
        if let Err(error) = &outcome {
            eprintln!("{error}");
        }
        outcome.is_ok()
    }

    /// Loads whatever documentation the server provides. The prompt also works with names only, or with none.
    fn load_docs(&mut self) {
        self.asked_for_docs = true;
        let docs = Docs::load(&mut self.session);
        self.set_docs(docs);
    }

    fn docs(&self) -> &Docs {
        &self.editor.helper().expect("set when the editor was made").docs
    }

    fn set_docs(&mut self, docs: Docs) {
        self.editor.helper_mut().expect("set when the editor was made").docs = docs;
    }
}

/// Returns a hint, based on the server's documentation, for a command that the server could not parse. The
/// documentation is loaded on first use.
pub(super) fn advice(
    docs: &mut Option<Docs>,
    session: &mut Session,
    command: &[Vec<u8>],
    reply: &Reply,
) -> Option<String> {
    is_misunderstood(reply).then(|| hint::advice(docs.get_or_insert_with(|| Docs::load(session)), command))?
}

/// The text of `help TOPIC`, for the command line.
pub(super) fn help_on(session: &mut Session, topic: &[Vec<u8>], colour: Colour) -> String {
    help::help(&Docs::load(session), topic, colour)
}

/// Warns of a GETJOB option after FROM. The server treats it as a queue name, so the command may block forever.
pub(super) fn warn_of_misplaced_option(command: &[Vec<u8>]) {
    const OPTIONS: [&str; 8] =
        ["NOHANG", "TIMEOUT", "COUNT", "WITHCOUNTERS", "WITHATTRS", "WITHTOKEN", "WITHATTEMPT", "LEASE"];
    if !is(command, "getjob") {
        return;
    }
    // Skips FROM and the first queue.
    let mut queues = command.iter().skip_while(|word| !word.eq_ignore_ascii_case(b"from")).skip(2);
    let option_named =
        |word: &Vec<u8>| OPTIONS.into_iter().find(|option| word.eq_ignore_ascii_case(option.as_bytes()));
    if let Some(option) = queues.find_map(option_named) {
        eprintln!("Note: after FROM, {option} is the name of a queue. Options must come before FROM.");
    }
}

/// Whether the reply is a parse error. Such errors do not say which argument is wrong.
fn is_misunderstood(reply: &Reply) -> bool {
    let Reply::Error(text) = reply else { return false };
    let text = String::from_utf8_lossy(text).to_lowercase();
    ["syntax error", "wrong number of arguments", "unknown command"].iter().any(|words| text.contains(words))
}

/// Whether a command whose reply was lost may be sent again; if not, why.
fn may_repeat(command: &[Vec<u8>], in_transaction: bool) -> Result<(), &'static str> {
    if in_transaction {
        return Err("Not sent again: the transaction was lost with the connection.");
    }
    if is(command, "addjob") || is(command, "addjobs") {
        return Err("Not sent again: the job may have been added, and a repeated ADDJOB would add it twice.");
    }
    // Its subcommands crash and block servers on purpose.
    if is(command, "debug") {
        return Err("Not sent again: DEBUG may have been what ended the connection.");
    }
    Ok(())
}

/// The words without the number of repetitions before them.
fn strip_repeat_count(words: &[Vec<u8>]) -> &[Vec<u8>] {
    match words {
        [count, command @ ..]
            if !command.is_empty() && count.iter().all(u8::is_ascii_digit) && count != b"" =>
        {
            command
        }
        words => words,
    }
}

/// Helps the line editor: completion and hints from the documentation.
struct Assistant {
    docs: Docs,
    queues: RefCell<Queues>,
    colour: Colour,
}

impl rustyline::Helper for Assistant {}

impl Validator for Assistant {}

impl Completer for Assistant {
    type Candidate = Pair;

    fn complete(&self, line: &str, cursor: usize, _: &Context<'_>) -> rustyline::Result<(usize, Vec<Pair>)> {
        let (start, mut words) = complete::candidates(&self.docs, &line[..cursor]);
        if queues::is_awaited(&self.docs, &line[..start]) {
            words.extend(self.queues.borrow_mut().beginning(&line[start..cursor]));
        }
        let pair = |word: String| Pair { replacement: format!("{word} "), display: word };
        Ok((start, words.into_iter().map(pair).collect()))
    }
}

impl Hinter for Assistant {
    type Hint = Grey;

    fn hint(&self, line: &str, cursor: usize, _: &Context<'_>) -> Option<Grey> {
        // Without colour, nobody could tell the hint from typed text.
        if cursor < line.len() || self.colour == Colour::Off {
            return None;
        }
        hint::hint(&self.docs, line).map(Grey)
    }
}

impl Highlighter for Assistant {
    fn highlight_hint<'h>(&self, hint: &'h str) -> Cow<'h, str> {
        Cow::Owned(self.colour.grey(hint))
    }
}

/// A display-only hint. The right arrow key does not insert it, since it consists of placeholders such as `queue`.
struct Grey(String);

impl rustyline::hint::Hint for Grey {
    fn display(&self) -> &str {
        &self.0
    }

    fn completion(&self) -> Option<&str> {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(line: &str) -> Vec<Vec<u8>> {
        split_quoted(line.as_bytes()).expect("balanced")
    }

    #[test]
    fn addjob_is_never_repeated() {
        assert!(may_repeat(&words("AddJob q b 0"), false).is_err_and(|reason| reason.contains("twice")));
        assert_eq!(may_repeat(&words("getjob from q"), false), Ok(()));
    }

    #[test]
    fn nothing_is_repeated_out_of_its_transaction() {
        assert!(may_repeat(&words("ping"), true).is_err());
    }

    #[test]
    fn number_before_a_command_is_its_count() {
        assert_eq!(strip_repeat_count(&words("3 ping")), words("ping"));
        assert_eq!(strip_repeat_count(&words("3")), words("3"));
        assert_eq!(strip_repeat_count(&words("'' ping")), words("'' ping"));
    }
}
