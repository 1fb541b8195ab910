//! Failure reasons of several lines, such as stack traces, in lists that have room for one.

/// The line of a failure reason that says what went wrong.
///
/// That is the first one that is not blank, except in a Python traceback, which names the exception after its last frame.
pub(crate) fn summary(error: &[u8]) -> &[u8] {
    let lines = || error.split(|byte| *byte == b'\n').filter(|line| !line.trim_ascii().is_empty());
    let first = lines().next().unwrap_or_default();
    if !first.trim_ascii().ends_with(b"Traceback (most recent call last):") {
        return first.trim_ascii();
    }
    let last_frame = lines().enumerate().filter(|(_, line)| line.starts_with(b"  File ")).last();
    let mut rest = lines().skip(last_frame.map_or(1, |(at, _)| at));
    // A traceback that was cut off has no exception.
    rest.find(|line| !line[0].is_ascii_whitespace()).unwrap_or(first).trim_ascii()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_summary_names_the_exception() {
        let frames = "Traceback (most recent call last):\n  File \"a.py\", line 1, in f\n    g()\n";
        for (error, expected) in [
            ("".to_owned(), ""),
            ("\r\n timeout \r\n".to_owned(), "timeout"),
            ("TypeError: x\n    at f (a.js:1:1)".to_owned(), "TypeError: x"),
            (format!("{frames}KeyError: 'a'\n"), "KeyError: 'a'"),
            (format!("{frames}ValueError: two\nlines\n"), "ValueError: two"),
            (format!("{frames}KeyError: 1\n\nDuring handling:\n\n{frames}OSError: 2\n"), "OSError: 2"),
            (format!("GiveUp: no\n{frames}KeyError: 1"), "GiveUp: no"),
            (frames.to_owned(), "Traceback (most recent call last):"),
        ] {
            assert_eq!(summary(error.as_bytes()), expected.as_bytes(), "{error}");
        }
    }
}
