//! Polls until a condition holds, and shows progress. A terminal gets one line that is updated in place; other output
//! gets a new line per change.

use std::io::{self, IsTerminal, Write};
use std::time::{Duration, Instant};

use super::Fault;
use crate::cli::pace::Pace;

/// The polling interval.
const PERIOD: Duration = Duration::from_millis(100);

/// The result of one poll.
pub(super) enum Progress {
    Done,
    /// Not yet; the text says what is missing.
    Waiting(String),
}

/// Calls `poll` until it reports `Done`. Fails when `timeout` expires, or on Ctrl-C.
pub(super) fn wait(
    timeout: Option<Duration>,
    mut poll: impl FnMut() -> Result<Progress, Fault>,
) -> Result<(), Fault> {
    let deadline = timeout.map(|timeout| Instant::now() + timeout);
    let mut pace = Pace::start(PERIOD, None)?;
    let mut line = Line { is_terminal: io::stdout().is_terminal(), shown: String::new() };
    loop {
        let missing = match poll() {
            Ok(Progress::Done) => return Ok(line.end()?),
            Ok(Progress::Waiting(missing)) => missing,
            Err(fault) => {
                line.end()?;
                return Err(fault);
            }
        };
        line.show(&missing)?;
        if deadline.is_some_and(|deadline| Instant::now() >= deadline) {
            line.end()?;
            return Err(Fault::Late(format!("Timed out (--wait says how long): {missing}")));
        }
        if !pace.wait() {
            line.end()?;
            return Err(Fault::Interrupted(format!("Interrupted: {missing}")));
        }
    }
}

/// The progress line, with the text that it last showed.
struct Line {
    is_terminal: bool,
    shown: String,
}

impl Line {
    fn show(&mut self, text: &str) -> io::Result<()> {
        if self.shown == text {
            return Ok(());
        }
        self.shown = text.to_string();
        let mut stdout = io::stdout().lock();
        match self.is_terminal {
            // Returns to the start of the line and erases it.
            true => write!(stdout, "\r\x1b[K{text}")?,
            false => writeln!(stdout, "{text}")?,
        }
        stdout.flush()
    }

    fn end(&mut self) -> io::Result<()> {
        if self.is_terminal && !self.shown.is_empty() {
            writeln!(io::stdout())?;
        }
        Ok(())
    }
}
