//! How many seeds, random histories, mutations and crash points the randomized tests try.
//!
//! A plain `cargo test` tries only a part, to stay fast. `DISQUE_TESTS=full cargo test`, as in `.ci/release`, tries all.

/// Whether everything is tried.
pub fn is_full() -> bool {
    std::env::var("DISQUE_TESTS").is_ok_and(|value| value == "full")
}

/// Returns the size of a test for this run.
pub fn sized<T>(quick: T, full: T) -> T {
    if is_full() { full } else { quick }
}

/// Returns how many of `all` cases to try in this run.
pub fn tries(all: u32) -> u32 {
    if is_full() { all } else { all.div_ceil(10) }
}

/// Returns the enumerated cases to try in this run: all of them, or every fifth. Five shares no factor with the
/// lengths of most lists that are combined, so each value of each list still occurs.
pub fn sample<T>(cases: Vec<T>) -> Vec<T> {
    cases.into_iter().step_by(if is_full() { 1 } else { 5 }).collect()
}

/// Returns the range of seeds that an environment variable gives, such as `0..100`, or else the first `count`.
pub fn seeds(variable: &str, count: u64) -> std::ops::Range<u64> {
    let Ok(range) = std::env::var(variable) else { return 0..count };
    let ends = range.split_once("..").and_then(|(from, to)| Some(from.parse().ok()?..to.parse().ok()?));
    ends.unwrap_or_else(|| panic!("{variable} is a range such as 0..100, not {range}"))
}
