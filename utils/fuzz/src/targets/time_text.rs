//! Bytes as a duration, and as a date.

use disque::types::{Span32, parse_duration, parse_instant};

pub(super) fn run_duration(data: &[u8]) {
    if let Ok(duration) = parse_duration(data) {
        let stored = Span32::new(duration).millis();
        assert!(
            stored.0.abs_diff(duration.min(Span32::MAX).0) < 1000,
            "{duration:?} is stored as {stored:?}"
        );
        assert_eq!(parse_duration(format!("{}ms", stored.0).as_bytes()), Ok(stored));
    }
}

pub(super) fn duration_words() -> Vec<Vec<u8>> {
    super::split_words("ms|s|m|h|d|+|-|.| |0|2147483648|9223372036854775807|18446744073709551616")
}

pub(super) fn run_date(data: &[u8]) {
    let Some(time) = parse_instant(data) else { return };
    assert_eq!(parse_instant(time.0.to_string().as_bytes()), Some(time));
    if let Some(local) = data.strip_suffix(b"Z") {
        let east = parse_instant(&[local, b"+01:30"].concat()).expect("an offset can replace Z");
        assert_eq!(east.0, time.0.saturating_sub(90 * 60_000));
    }
}

pub(super) fn date_words() -> Vec<Vec<u8>> {
    super::split_words("0000|1969|9999|-02-29|-12-31|T| |23:59:60|.999999|Z|+23:59|-00:00|é")
}
