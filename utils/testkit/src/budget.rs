//! How many seeds, random histories, mutations and crash points the randomized tests try.
//!
//! A plain `cargo test` tries a tenth, to stay fast. `DISQUE_TESTS=full cargo test`, as in `.ci/release`, tries all.

/// Whether everything is tried.
pub fn is_full() -> bool {
    std::env::var("DISQUE_TESTS").is_ok_and(|value| value == "full")
}

/// Returns how many of `all` cases to try in this run.
pub fn tries(all: u32) -> u32 {
    if is_full() { all } else { all.div_ceil(10) }
}
