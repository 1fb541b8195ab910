//! The program `disque-check-aof`, which verifies, repairs and converts an append-only file (AOF), and makes
//! and restores backups. `aof/mod.rs` defines the terms for its files.
//!
//! It reads this server's files, either singly or all that belong to one `appendfilename`. It also reads the
//! files of Disque 1.0-rc1 (RC1). For those, usage and output match RC1's program, except that an error does
//! not swap the expected and the found character.

mod backup;
mod convert;
mod extend;
mod files;
mod jobs;
mod manifest;
mod options;
mod progress;
mod rc1;
mod repair;
mod report;
mod restore;
mod segments;
mod unfinished;
mod verify;

use std::ffi::OsString;
use std::io::{self, BufRead, Write};
use std::path::Path;
use std::process::ExitCode;

use options::{Action, Options};

/// The program's standard streams.
pub struct Terminal<'a> {
    /// The user's answers to confirmation prompts.
    pub input: &'a mut dyn BufRead,
    /// Results and errors.
    pub output: &'a mut dyn Write,
    /// Progress lines, and nothing else.
    pub progress: &'a mut dyn Write,
}

/// The exit status if everything is in order.
const VALID: u8 = 0;
/// The exit status if something is damaged, missing or unreadable.
const INVALID: u8 = 1;

/// Why an AOF that still needs its first base is neither valid, nor backed up or converted.
const INCOMPLETE: &str = "the AOF is incomplete: it was turned on, and the jobs that the node held then are not written yet. If the \
     node runs, try again when its rewrite has succeeded (INFO persistence). If it has stopped, these files lack them";

/// Why an AOF that was turned off is not backed up. It is valid nevertheless.
const STALE: &str = "the AOF is stale: it was turned off with CONFIG SET, and lacks all later changes";

/// Runs the program with the arguments and the terminal of this process.
pub fn main() -> ExitCode {
    let terminal = &mut Terminal {
        input: &mut io::stdin().lock(),
        output: &mut io::stdout().lock(),
        progress: &mut io::stderr().lock(),
    };
    run(std::env::args_os(), terminal)
}

/// Runs the program with these arguments, the first of which is its name.
pub fn run(arguments: impl IntoIterator<Item = OsString>, terminal: &mut Terminal<'_>) -> ExitCode {
    let outcome = match options::parse(arguments) {
        Ok(options) => act(&options, terminal),
        Err(text) => print_line(terminal, &text).map(|()| INVALID),
    };
    match outcome {
        Ok(code) => ExitCode::from(code),
        Err(error) => {
            // The output is closed or the disk has failed. If this write fails too, nothing more can be done.
            let _ = writeln!(terminal.output, "Error: {error}");
            ExitCode::from(INVALID)
        }
    }
}

fn act(options: &Options, terminal: &mut Terminal<'_>) -> io::Result<u8> {
    match &options.action {
        Action::Help(text) => print_line(terminal, text).map(|()| VALID),
        Action::Backup { output, locations } => backup::backup(locations, output, terminal),
        Action::VerifyBackups(dirs) => verify::verify(dirs, terminal),
        Action::Restore { backup, changes } => restore::restore(backup, &options.file, changes, terminal),
        Action::ToRc1 { output } => convert::to_rc1(&options.file, output, terminal),
        Action::FromRc1 { output } => convert::from_rc1(&options.file, output, terminal),
        Action::Verify if files::is_single(&options.file) && options::is_rc1(&options.file)? => {
            rc1::verify(options, terminal)
        }
        Action::Verify => files::verify(options, terminal),
    }
}

fn print_line(terminal: &mut Terminal<'_>, text: &str) -> io::Result<()> {
    writeln!(terminal.output, "{text}")
}

/// Says how to restore a backup with damage, whose AOF is at `path`.
fn repair_advice(path: &Path) -> String {
    let path = crate::types::quoting::shell_word(path.as_os_str().as_encoded_bytes());
    format!("To restore this backup without the damaged records, first run: disque-check-aof --fix {path}")
}

/// Asks the user to confirm a change. The end of input counts as no.
fn confirmed(terminal: &mut Terminal<'_>) -> io::Result<bool> {
    write!(terminal.output, "Continue? [y/N]: ")?;
    terminal.output.flush()?;
    let mut answer = String::new();
    terminal.input.read_line(&mut answer)?;
    let yes = answer.starts_with(['y', 'Y']);
    if !yes {
        print_line(terminal, "Aborting...")?;
    }
    Ok(yes)
}

/// Formats a path for a message.
fn path_text(path: &Path) -> String {
    path.display().to_string()
}

/// Formats a byte count with its unit.
fn bytes(count: u64) -> String {
    crate::types::counted(count, "byte", "bytes")
}
