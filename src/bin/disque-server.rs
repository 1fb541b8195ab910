//! The entry point of `disque-server`. It parses the configuration, and runs the event loop of the library's
//! `net` module.

use std::io::{self, Write as _};
use std::process::ExitCode;

use disque::config::{self, Invocation};
use disque::net;

fn main() -> ExitCode {
    let start_dir = match std::env::current_dir() {
        Ok(dir) => dir,
        Err(error) => {
            eprintln!("disque-server: cannot tell the current directory: {error}");
            return ExitCode::FAILURE;
        }
    };
    match config::parse(std::env::args_os().skip(1), &start_dir, &mut config::read_source) {
        Ok(Invocation::Print(text)) => {
            // The reader may have left, as `head` does.
            _ = writeln!(io::stdout(), "{}", text.trim_end());
            ExitCode::SUCCESS
        }
        Ok(Invocation::Run(loaded)) => net::run(*loaded).unwrap_or_else(|error| {
            tracing::error!("{error}");
            eprintln!("disque-server: {error}");
            ExitCode::FAILURE
        }),
        // `Invocation` is non-exhaustive, so this arm is required although it has no other variant.
        Ok(other) => unreachable!("the library of this package asks for {other:?}"),
        Err(error) => {
            eprintln!("{error}");
            ExitCode::FAILURE
        }
    }
}
