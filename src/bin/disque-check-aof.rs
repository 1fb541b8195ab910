//! The entry point of `disque-check-aof`, which verifies, repairs and converts append-only files. The
//! library's `check` module implements it.

fn main() -> std::process::ExitCode {
    disque::programs::check_aof()
}
