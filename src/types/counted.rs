//! Formats counts and sizes for messages that people read.

use std::fmt::Display;

/// Formats a count with the singular (`one`) or plural (`many`) of its noun: `1 node`, `3 nodes`.
pub fn counted<N: Display + PartialEq + From<u8>>(count: N, one: &str, many: &str) -> String {
    let noun = if count == N::from(1) { one } else { many };
    format!("{count} {noun}")
}

/// Formats a size with at most three digits and a decimal unit: `512 bytes`, `1.4 kB`, `67 MB`.
pub fn size_text(bytes: u64) -> String {
    let mut size = bytes as f64;
    for unit in ["bytes", "kB", "MB", "GB"] {
        // A size that would round to 1000 uses the next unit.
        if size < 999.5 {
            // A size that rounds to less than 10 gets one decimal place.
            let digits = usize::from(size < 9.95 && unit != "bytes");
            return format!("{size:.digits$} {unit}");
        }
        size /= 1000.0;
    }
    format!("{size:.1} TB")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_count_of_one_is_singular() {
        let nodes = [0, 1, 2].map(|count: usize| counted(count, "node", "nodes"));
        assert_eq!(nodes, ["0 nodes", "1 node", "2 nodes"]);
        assert_eq!(counted(1_u64, "reply", "replies"), "1 reply");
    }

    #[test]
    fn sizes_are_short() {
        for (bytes, text) in [
            (0, "0 bytes"),
            (999, "999 bytes"),
            (1_000, "1.0 kB"),
            (9_960, "10 kB"),
            (67_412_345, "67 MB"),
            (999_600_000, "1.0 GB"),
            (5_000_000_000_000, "5.0 TB"),
        ] {
            assert_eq!(size_text(bytes), text);
        }
    }
}
