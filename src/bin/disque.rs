//! The entry point of the command line client `disque`. The library's `cli` module implements it.

fn main() -> std::process::ExitCode {
    disque::programs::cli()
}
