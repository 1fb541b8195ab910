//! The entry point of the load generator `disque-benchmark`. The library's `benchmark` module implements it.

fn main() -> std::process::ExitCode {
    disque::programs::benchmark()
}
