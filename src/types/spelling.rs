//! Suggests the known name that is closest to a misspelt one, for error messages.

/// Returns the closest of `names`, if its edit distance from `name` is at most two. Ignores ASCII case.
pub(crate) fn nearest<'a>(name: &[u8], names: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    const MAX_DISTANCE: usize = 2;
    let name = name.to_ascii_lowercase();
    // The lengths bound the distance, which avoids slow comparisons of very long words.
    let distances = names
        .filter(|known| known.len().abs_diff(name.len()) <= MAX_DISTANCE)
        .map(|known| (strsim::generic_levenshtein(&name, &known.to_ascii_lowercase().into_bytes()), known));
    // A name so short that the edits replace all of it resembles nothing.
    let best = distances.filter(|(distance, _)| *distance <= MAX_DISTANCE && *distance < name.len()).min()?;
    Some(best.1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_nearest_name_is_close_or_none() {
        let nearest = |name: &str| nearest(name.as_bytes(), ["port", "dir", "loglevel"].into_iter());
        assert_eq!(nearest("PRT"), Some("port"));
        assert_eq!(nearest("log-level"), Some("loglevel"));
        assert_eq!((nearest("lglvl"), nearest("save"), nearest("d"), nearest("")), (None, None, None, None));
        assert_eq!(nearest(&"x".repeat(1_000_000)), None);
    }
}
