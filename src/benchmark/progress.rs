//! Shows the progress of a running workload on standard error.

use std::io::{self, IsTerminal as _};
use std::time::{Duration, Instant};

use super::peer::Step;
use super::statistics::ratio;

/// The time between updates on a terminal.
const PERIOD: Duration = Duration::from_millis(200);
/// The time between updates when each is a new line, as in a log file.
const LINE_PERIOD: Duration = Duration::from_secs(1);

/// Where progress is shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Display {
    Nowhere,
    /// One line that each update overwrites.
    Terminal,
    /// A new line per update.
    Lines,
}

impl Display {
    /// Chooses the terminal if standard error is one. Otherwise chooses lines if `wanted`, or no output.
    pub(super) fn choose(wanted: bool) -> Display {
        match (io::stderr().is_terminal(), wanted) {
            (true, _) => Display::Terminal,
            (false, true) => Display::Lines,
            (false, false) => Display::Nowhere,
        }
    }
}

/// Prints rate-limited progress updates.
pub(super) struct Progress {
    display: Display,
    /// When the next update is due.
    next: Instant,
}

impl Progress {
    pub(super) fn new(display: Display) -> Progress {
        Progress { display, next: Instant::now() + PERIOD }
    }

    /// Prints the progress of a plan if an update is due.
    pub(super) fn show(&mut self, steps: &[Step], operations: u64, started: Instant) {
        let period = match self.display {
            Display::Nowhere => return,
            Display::Terminal => PERIOD,
            Display::Lines => LINE_PERIOD,
        };
        let now = Instant::now();
        if now < self.next {
            return;
        }
        self.next = now + period;
        let seconds = now.duration_since(started).as_secs_f64();
        let names: Vec<String> = steps.iter().map(|step| format!("{step:?}").to_lowercase()).collect();
        let rate = ratio(operations as f64, seconds);
        let text = format!("{}: {operations} operations, {seconds:.1} s, {rate:.0}/s", names.join("+"));
        // `\r\x1b[K` returns to the start of the line and erases it.
        if self.display == Display::Terminal { eprint!("\r\x1b[K{text} ") } else { eprintln!("{text}") }
    }

    /// Clears the line for the next output.
    pub(super) fn clear(&self) {
        if self.display == Display::Terminal {
            eprint!("\r\x1b[K");
        }
    }
}
