//! The entry point of `disque-server`. It parses the configuration, and runs the event loop of the library's
//! `net` module.

fn main() -> std::process::ExitCode {
    disque::programs::server()
}
