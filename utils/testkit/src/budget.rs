//! How many seeds, random histories, mutations and crash points the open-ended tests try.
//!
//! People wait for `cargo test`, so it tries a tenth. `DISQUE_TESTS=full cargo test`, as in `.ci/release`, tries everything.

/// Whether everything is tried.
pub fn is_full() -> bool {
    std::env::var("DISQUE_TESTS").is_ok_and(|value| value == "full")
}

/// How many of `all` tries are made.
pub fn tries(all: u32) -> u32 {
    if is_full() { all } else { all.div_ceil(10) }
}
