//! Suggests the known name that is closest to a misspelt one, for error messages.

/// Returns the closest of `names`, if its edit distance from `name` is at most two.
pub(crate) fn nearest<'a>(name: &[u8], names: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    const MAX_DISTANCE: usize = 2;
    let distances = names.map(|candidate| (distance(name, candidate.as_bytes()), candidate));
    // A name so short that the edits replace all of it resembles nothing.
    let best = distances.filter(|(distance, _)| *distance <= MAX_DISTANCE && *distance < name.len()).min()?;
    Some(best.1)
}

/// Computes the Levenshtein distance between `a` and `b`, ignoring ASCII case.
fn distance(a: &[u8], b: &[u8]) -> usize {
    if a.len() > 2 * b.len() {
        return a.len() - b.len(); // A lower bound, which avoids slow comparisons of very long words.
    }
    // One row of the distance matrix: `row[j]` is the distance between the part of `a` read so far and `b[..j]`.
    let mut row: Vec<usize> = (0..=b.len()).collect();
    for (i, x) in a.iter().enumerate() {
        let mut diagonal = row[0];
        row[0] = i + 1;
        for (j, y) in b.iter().enumerate() {
            let replaced = diagonal + usize::from(!x.eq_ignore_ascii_case(y));
            diagonal = row[j + 1];
            row[j + 1] = replaced.min(row[j] + 1).min(diagonal + 1);
        }
    }
    row[b.len()]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn distance_counts_single_changes() {
        for (a, b, steps) in
            [("", "", 0), ("", "ab", 2), ("port", "PORT", 0), ("prot", "port", 2), ("kitten", "sitting", 3)]
        {
            assert_eq!(distance(a.as_bytes(), b.as_bytes()), steps, "{a} {b}");
        }
    }

    #[test]
    fn the_nearest_name_is_close_or_none() {
        let nearest = |name: &str| nearest(name.as_bytes(), ["port", "dir", "loglevel"].into_iter());
        assert_eq!(nearest("prt"), Some("port"));
        assert_eq!(nearest("log-level"), Some("loglevel"));
        assert_eq!((nearest("lglvl"), nearest("save"), nearest("d"), nearest("")), (None, None, None, None));
        assert_eq!(nearest(&"x".repeat(1_000_000)), None);
    }
}
