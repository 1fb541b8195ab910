//! Computes when a schedule is due, from a cron expression or a fixed interval in a time zone.
//!
//! `croner` parses the expressions, and `jiff` provides the time zones. The zone database is compiled in, so
//! all nodes compute the same times whatever their systems have installed.

use std::fmt;

use croner::Cron;
use croner::parser::{CronParser, FixedTimeRule, Seconds, Year};
use jiff::tz::{Offset, TimeZone, TimeZoneDatabase};
use jiff::{Timestamp, ZonedDateTime};

use crate::types::value::Value as _;
use crate::types::{Millis, Span32, UnixMillis, parse_duration};

/// The shortest interval of a schedule.
const MIN_INTERVAL: Millis = Millis(1000);

/// The beginning of the year 4900.
///
/// `parse` searches from here to find out whether any date matches an expression.
const YEAR_4900: UnixMillis = UnixMillis(92_460_268_800_000);

/// Intervals up to this length ignore daylight saving changes. Longer ones keep their local time of day.
const HOUR: Millis = Millis(3_600_000);
/// The start of 2026. Short intervals are aligned to the offset that a zone had then.
const REFERENCE: UnixMillis = UnixMillis(1_767_225_600_000);
/// Longer than any change of a zone's offset.
const TWO_DAYS: Millis = Millis(2 * 86_400_000);

/// The abbreviations of crontab.
const NICKNAMES: [(&str, &str); 7] = [
    ("@yearly", "0 0 1 1 *"),
    ("@annually", "0 0 1 1 *"),
    ("@monthly", "0 0 1 * *"),
    ("@weekly", "0 0 * * sun"),
    ("@daily", "0 0 * * *"),
    ("@midnight", "0 0 * * *"),
    ("@hourly", "0 * * * *"),
];

/// For each field of a cron expression: its last value, its largest step, and the error text for a larger
/// step.
const STEPS: [(&str, u64, &str); 5] = [
    ("59", 60, "0 to 59 with a step of at most 60 (write a longer interval as EVERY 90m)"),
    ("23", 24, "0 to 23 with a step of at most 24 (write a longer interval as EVERY 36h)"),
    ("31", 31, "1 to 31 with a step of at most 31 (write a longer interval as EVERY 45d)"),
    ("12", 12, "1 to 12 with a step of at most 12 (write a longer interval as EVERY 540d)"),
    ("6", 7, "0 to 7 with a step of at most 7 (write a longer interval as EVERY 14d)"),
];

/// For each field of a cron expression: its name and its syntax, for error texts.
const FIELDS: [(&str, &str); 5] = [
    ("minute", "0 to 59, such as 30, 0,30, 10-20 or */15"),
    ("hour", "0 to 23, such as 9, 9,17, 8-18 or */2"),
    ("day of the month", "1 to 31, such as 1, 1,15, 1-7 or L for the last one"),
    ("month", "1 to 12 or jan to dec, such as 1, jan,jul or */3"),
    ("day of the week", "0 to 7 or sun to sat, such as mon, mon-fri or fri#L for the last Friday"),
];

/// Why a schedule cannot be read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TimingError {
    /// The expression has this many fields instead of five.
    WordCount(usize),
    /// A field of the expression is invalid.
    Word {
        /// The field's name, such as minute or hour.
        place: &'static str,
        /// The field's syntax.
        form: &'static str,
        /// What was sent.
        word: String,
    },
    /// No date matches the expression, as with 30 February.
    Never(String),
    /// There is no such time zone.
    Zone(String),
    /// EVERY is not followed by a duration of at least one second.
    Distance(String),
}

impl fmt::Display for TimingError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            TimingError::WordCount(count) => write!(
                f,
                "a schedule has five words, not {count}: minute, hour, day of the month, month and day of the week, \
                 as in \"0 9 * * mon-fri\""
            ),
            TimingError::Word { place, form, word } => {
                write!(f, "the {place} of a schedule is {form}, not '{word}'")
            }
            TimingError::Never(text) => write!(f, "there is no date that fits the schedule '{text}'"),
            TimingError::Zone(name) => {
                write!(f, "there is no time zone '{name}'; write a place such as Europe/Berlin, or UTC")
            }
            TimingError::Distance(text) => {
                write!(f, "EVERY takes a second or more, such as 30s, 10m or 1d, not '{text}'")
            }
        }
    }
}

/// When a schedule is due.
#[derive(Clone, Debug)]
pub(crate) enum Timing {
    /// At the times of a cron expression, in a time zone.
    Calendar(Box<Cron>, TimeZone),
    /// At multiples of an interval since 1970, in local time. Every ten minutes means 0, 10, 20 and so on
    /// past the hour, and every day means midnight.
    Every(Millis, TimeZone),
}

impl Timing {
    /// Checks a new schedule, and returns its text in a form that all releases read, since they share it in a mixed cluster.
    pub(in crate::engine) fn stored_text(text: &str, zone: &str) -> Result<String, TimingError> {
        let nickname = NICKNAMES.iter().find(|(name, _)| name.eq_ignore_ascii_case(text.trim()));
        let words: Vec<&str> = text.split_ascii_whitespace().collect();
        let stored = match (nickname, &words[..]) {
            (Some((_, expression)), _) => (*expression).to_owned(),
            (_, [first, interval @ ..])
                if ["EVERY", "@every"].iter().any(|word| word.eq_ignore_ascii_case(first)) =>
            {
                format!("{} {}", first.trim_start_matches('@'), with_single_unit(&interval.join(" "))?)
            }
            // A cron expression with a step, such as `0/15`.
            (_, [_, _, _, _, _]) if text.contains('/') => {
                let mut plain: Vec<String> = words
                    .iter()
                    .enumerate()
                    .map(|(at, word)| with_full_ranges(at, word))
                    .collect::<Result<_, _>>()?;
                if needs_both_days(words[2], words[4]) {
                    plain[4].insert(0, '+');
                }
                if plain == words { text.to_owned() } else { plain.join(" ") }
            }
            _ => text.to_owned(),
        };
        Timing::parse(&stored, zone).map(|_| stored)
    }

    /// Reads the text of a schedule, `0 9 * * mon-fri` or `EVERY 10m`, and the name of a time zone.
    pub(in crate::engine) fn parse(text: &str, zone: &str) -> Result<Timing, TimingError> {
        let zone = zone_named(zone)?;
        let (first, rest) = text.split_at_checked(6).unwrap_or((text, ""));
        if first.eq_ignore_ascii_case("EVERY ") {
            // A stored schedule may have `M` for minutes.
            let distance = parse_duration(rest.to_ascii_lowercase().as_bytes())
                .ok()
                .filter(|distance| *distance >= MIN_INTERVAL);
            return distance
                .map(|distance| Timing::Every(distance, zone))
                .ok_or_else(|| TimingError::Distance(echo(rest)));
        }
        let words: Vec<&str> = text.split_ascii_whitespace().collect();
        if words.len() != FIELDS.len() {
            return Err(TimingError::WordCount(words.len()));
        }
        let parser = CronParser::builder().seconds(Seconds::Disallowed).year(Year::Disallowed);
        // An expression that names an hour runs once at that hour, even on the day of a daylight saving
        // change. With a wildcard hour, it continues at a constant pace.
        let rule = if words[1].starts_with('*') { FixedTimeRule::SingleValue } else { FixedTimeRule::All };
        let parser = parser.fixed_time_rule(rule).build();
        match parser.parse(&words.join(" ")) {
            Ok(cron) => {
                let timing = Timing::Calendar(Box::new(cron), zone);
                // Search from a late year: the library looks for a match until the year 5000, which takes
                // some milliseconds per century if there is none.
                let is_possible = timing.after(YEAR_4900).is_some();
                if is_possible { Ok(timing) } else { Err(TimingError::Never(echo(text))) }
            }
            Err(_) => Err(invalid_field_error(&parser, &words)),
        }
    }

    /// Returns the first run time after `time`, or `None` if there is none in the representable range.
    pub(in crate::engine) fn after(&self, time: UnixMillis) -> Option<UnixMillis> {
        match self {
            Timing::Every(distance, zone) => next_interval(*distance, zone, time),
            Timing::Calendar(cron, zone) => {
                let start = zoned(time, zone)?;
                let next = cron.find_next_occurrence(&start, false).ok()?;
                u64::try_from(next.timestamp().as_millisecond()).ok().map(UnixMillis)
            }
        }
    }

    /// Returns the last run time up to `now`. `first` must be a run time that is not after `now`.
    pub(in crate::engine) fn last_until(&self, first: UnixMillis, now: UnixMillis) -> UnixMillis {
        // Look back over growing spans, in seconds. The first span with any run time has few, so the loop
        // below is short.
        const SPANS: [u64; 5] = [600, 36_000, 86_400, 7 * 86_400, 400 * 86_400];
        // For EVERY, first try one interval back, and then two more days in case the zone's offset has
        // changed.
        let interval = if let Timing::Every(distance, _) = self { Some(now - *distance) } else { None };
        let starts = interval.into_iter().chain(interval.map(|start| start - TWO_DAYS));
        let starts = starts.chain(SPANS.into_iter().map(|secs| now - Millis::from_secs(secs)));
        let near = starts.filter_map(|start| self.after(start)).find(|time| *time <= now);
        let mut last = near.unwrap_or(first).max(first);
        while let Some(next) = self.after(last).filter(|next| *next <= now) {
            last = next;
        }
        last
    }

    /// Formats a time in the schedule's time zone, with its offset from UTC.
    pub(in crate::engine) fn text_of(&self, time: UnixMillis) -> String {
        let (Timing::Calendar(_, zone) | Timing::Every(_, zone)) = self;
        zoned(time, zone).map_or_else(String::new, |time| time.strftime("%FT%T%:z").to_string())
    }
}

/// Rewrites an interval as one integer with a short unit: `1h30m` becomes `90m`.
fn with_single_unit(interval: &str) -> Result<String, TimingError> {
    let unit = interval.trim_start_matches(|letter: char| letter.is_ascii_digit() || letter == '+');
    let is_single = ["", "ms", "s", "m", "h", "d"].iter().any(|known| known.eq_ignore_ascii_case(unit));
    let span = parse_duration(interval.as_bytes()).map_err(|_| TimingError::Distance(echo(interval)))?;
    Ok(match is_single || span > Span32::MAX {
        true => interval.to_owned(),
        false => String::from_utf8_lossy(&Span32::new(span).show()).into_owned(),
    })
}

/// Whether a day must match both of these fields, which a `+` before the day of the week tells `croner`. In Vixie cron,
/// either field suffices only if neither begins with `*`.
fn needs_both_days(of_month: &str, of_week: &str) -> bool {
    let fields = [of_month, of_week];
    fields.iter().any(|field| field.starts_with('*')) && !fields.contains(&"*") && !of_week.starts_with('+')
}

/// Rewrites field `at` of an expression with explicit ranges: `0/15` becomes `0-59/15`. Rejects a step that
/// exceeds the field's range, because it would be ignored.
fn with_full_ranges(at: usize, word: &str) -> Result<String, TimingError> {
    let (last, longest, form) = STEPS[at];
    let items = word.split(',').map(|item| match item.split_once('/') {
        Some((_, step)) if step.parse::<u64>().is_ok_and(|step| step > longest) => {
            Err(TimingError::Word { place: FIELDS[at].0, form, word: echo(word) })
        }
        Some((first, step)) if !first.is_empty() && first.chars().all(char::is_alphanumeric) => {
            Ok(format!("{first}-{last}/{step}"))
        }
        _ => Ok(item.to_owned()),
    });
    Ok(items.collect::<Result<Vec<_>, _>>()?.join(","))
}

/// Returns the first instant after `time` at which the zone's local time is a multiple of `distance`.
fn next_interval(distance: Millis, zone: &TimeZone, time: UnixMillis) -> Option<UnixMillis> {
    let (step, after) = (i64::try_from(distance.0).ok()?, i64::try_from(time.0).ok()?);
    // A long interval follows the zone's current offset, and a short one a fixed offset: see `HOUR`.
    let aligned_at =
        Timestamp::from_millisecond(if distance > HOUR { after } else { REFERENCE.0.cast_signed() });
    let offset = i64::from(zone.to_offset(aligned_at.ok()?).seconds()) * 1000;
    let passed = after.checked_add(offset)?.div_euclid(step);
    // Converts the multiple with this number from local time to Unix milliseconds.
    let instant = |number: i64| {
        let local = number.checked_mul(step)?;
        if distance <= HOUR {
            return local.checked_sub(offset);
        }
        // A local time that daylight saving skips moves past the gap, and a repeated one counts at its first
        // occurrence.
        let local = Offset::UTC.to_datetime(Timestamp::from_millisecond(local).ok()?);
        Some(zone.to_timestamp(local).ok()?.as_millisecond())
    };
    // The next multiple is normally `passed + 1`, but a change of the offset can shift it, so try its
    // neighbours.
    let next = (passed - 1..=passed + 3).filter_map(instant).filter(|instant| *instant > after).min()?;
    Some(UnixMillis(next.cast_unsigned()))
}

/// Shortens user input to one line for an error text.
fn echo(text: &str) -> String {
    text.chars().take(60).map(|letter| if letter.is_control() { ' ' } else { letter }).collect()
}

fn zone_named(name: &str) -> Result<TimeZone, TimingError> {
    if name.is_empty() {
        return Ok(TimeZone::UTC);
    }
    TimeZoneDatabase::bundled().get(name).map_err(|_| TimingError::Zone(echo(name)))
}

fn zoned(time: UnixMillis, zone: &TimeZone) -> Option<ZonedDateTime> {
    let time = Timestamp::from_millisecond(i64::try_from(time.0).ok()?).ok()?;
    Some(time.to_zoned_datetime(zone.clone()))
}

/// Builds the error for the first field that is invalid on its own.
fn invalid_field_error(parser: &CronParser, words: &[&str]) -> TimingError {
    let is_wrong = |place: usize| {
        let mut line = ["*"; FIELDS.len()];
        line[place] = words[place];
        parser.parse(&line.join(" ")).is_err()
    };
    match (0..FIELDS.len()).find(|place| is_wrong(*place)) {
        Some(at) => TimingError::Word { place: FIELDS[at].0, form: FIELDS[at].1, word: echo(words[at]) },
        None => TimingError::Never(echo(&words.join(" "))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::parse_instant;

    fn at(text: &str) -> UnixMillis {
        parse_instant(text.as_bytes()).expect("a date")
    }

    /// Returns the first `count` run times of a schedule after a date.
    fn times(text: &str, zone: &str, after: &str, count: usize) -> Vec<String> {
        let timing = Timing::parse(text, zone).expect("a schedule");
        let next = |time: &UnixMillis| timing.after(*time);
        std::iter::successors(next(&at(after)), next).take(count).map(|time| timing.text_of(time)).collect()
    }

    /// Covers zones whose clocks go forward at 2:00, in different seasons, and by half an hour.
    #[test]
    fn a_time_skipped_by_daylight_saving_fires_after_the_gap() {
        for (zone, eve, expected) in [
            (
                "Europe/Berlin",
                "2027-03-27T12:00:00+01:00",
                ["2027-03-28T03:00:00+02:00", "2027-03-29T02:30:00+02:00"],
            ),
            (
                "America/New_York",
                "2027-03-13T12:00:00-05:00",
                ["2027-03-14T03:00:00-04:00", "2027-03-15T02:30:00-04:00"],
            ),
            (
                "Australia/Sydney",
                "2027-10-02T12:00:00+10:00",
                ["2027-10-03T03:00:00+11:00", "2027-10-04T02:30:00+11:00"],
            ),
        ] {
            assert_eq!(times("30 2 * * *", zone, eve, 2), expected, "{zone}");
            assert_eq!(times("0,30 2 * * *", zone, eve, 1), expected[..1], "{zone}: two times become one");
        }
        let eve = "2027-10-02T12:00:00+10:30";
        let expected = ["2027-10-03T02:30:00+11:00", "2027-10-04T02:15:00+11:00"];
        assert_eq!(times("15 2 * * *", "Australia/Lord_Howe", eve, 2), expected, "half an hour");
    }

    #[test]
    fn an_hour_that_exists_twice_counts_once() {
        for (zone, eve, expected) in [
            (
                "Europe/Berlin",
                "2027-10-30T12:00:00+02:00",
                ["2027-10-31T02:30:00+02:00", "2027-11-01T02:30:00+01:00"],
            ),
            (
                "Australia/Sydney",
                "2027-04-03T12:00:00+11:00",
                ["2027-04-04T02:30:00+11:00", "2027-04-05T02:30:00+10:00"],
            ),
        ] {
            assert_eq!(times("30 2 * * *", zone, eve, 2), expected, "{zone}");
        }
        let (eve, first) = ("2027-11-06T12:00:00-04:00", "2027-11-07T01:30:00-04:00");
        assert_eq!(
            times("*/30 1 * * *", "America/New_York", eve, 3),
            ["2027-11-07T01:00:00-04:00", first, "2027-11-08T01:00:00-05:00"]
        );
    }

    #[test]
    fn a_wildcard_hour_keeps_its_pace_across_daylight_saving_changes() {
        let count = |day: &str, next: &str| {
            let timing = Timing::parse("*/20 * * * *", "Europe/Berlin").expect("a schedule");
            let next = |time: &UnixMillis| timing.after(*time).filter(|time| *time <= at(next));
            let from = at(day);
            std::iter::successors(Some(from), next).collect::<Vec<_>>().len() - 1
        };
        assert_eq!(count("2027-03-28T00:00:00+01:00", "2027-03-29T00:00:00+02:00"), 23 * 3);
        assert_eq!(count("2027-10-31T00:00:00+02:00", "2027-11-01T00:00:00+01:00"), 25 * 3);
    }

    #[test]
    fn cron_expressions_and_intervals_give_their_next_ticks() {
        let friday = "2026-12-18T17:00:00Z";
        assert_eq!(times("0 9 * * mon-fri", "", friday, 1), ["2026-12-21T09:00:00+00:00"]);
        assert_eq!(
            times("0 0 L * *", "UTC", friday, 2),
            ["2026-12-31T00:00:00+00:00", "2027-01-31T00:00:00+00:00"]
        );
        assert_eq!(
            times("every 10m", "", "2026-12-18T17:10:00Z", 2),
            ["2026-12-18T17:20:00+00:00", "2026-12-18T17:30:00+00:00"]
        );
    }

    #[test]
    fn intervals_follow_the_clocks_of_their_zone() {
        let eve = "2027-03-27T12:00:00+01:00";
        assert_eq!(times("EVERY 1d", "Asia/Tokyo", eve, 1), ["2027-03-28T00:00:00+09:00"]);
        assert_eq!(times("EVERY 1h", "Asia/Kolkata", eve, 1), ["2027-03-27T17:00:00+05:30"]);
        let days = ["2027-03-28T00:00:00+01:00", "2027-03-29T00:00:00+02:00"];
        assert_eq!(times("EVERY 1d", "Europe/Berlin", eve, 2), days);
        let gap = ["2027-03-28T03:00:00+02:00", "2027-03-28T04:00:00+02:00"];
        assert_eq!(times("EVERY 2h", "Europe/Berlin", days[0], 2), gap);
        let fold = ["2027-10-31T02:00:00+02:00", "2027-10-31T02:00:00+01:00"];
        assert_eq!(times("EVERY 1h", "Europe/Berlin", "2027-10-31T01:30:00+02:00", 2), fold);
    }

    /// Nodes start from different instants, and must agree on the times.
    #[test]
    fn intervals_do_not_depend_on_when_they_are_computed() {
        for text in ["EVERY 7m", "EVERY 61m", "EVERY 90m", "EVERY 2h", "EVERY 1d"] {
            for eve in ["2027-03-27T00:00:00Z", "2027-10-30T00:00:00Z"] {
                let timing = Timing::parse(text, "Europe/Berlin").expect("a schedule");
                let all: Vec<_> = std::iter::successors(timing.after(at(eve)), |time| timing.after(*time))
                    .take(500)
                    .collect();
                for now in (0..600).map(|step| all[0] + Millis(step * 300_000)) {
                    let next = all.partition_point(|time| *time <= now);
                    assert_eq!(timing.after(now), Some(all[next]), "{text} {now:?}");
                    assert_eq!(timing.last_until(all[0], now), all[next - 1], "{text} {now:?}");
                }
            }
        }
    }

    #[test]
    fn new_schedules_are_stored_in_the_released_grammar() {
        for (text, stored) in [
            ("@Daily", "0 0 * * *"),
            ("0/15 9/2,1 * * mon/2", "0-59/15 9-23/2,1 * * mon-6/2"),
            ("*/60  */24 * * *", "*/60  */24 * * *"),
            ("EVERY 1h30m", "EVERY 90m"),
            ("@every 1.5s", "every 1500ms"),
            ("EVERY 120", "EVERY 120"),
        ] {
            assert_eq!(Timing::stored_text(text, "").as_deref(), Ok(stored));
        }
        for text in ["*/90 * * * *", "0 */36 * * *", "0 0 1/45 * *"] {
            assert!(
                Timing::stored_text(text, "").is_err_and(|error| error.to_string().contains("EVERY")),
                "{text}"
            );
        }
        assert!(Timing::parse("*/90 * * * *", "").is_ok(), "a stored schedule still loads");
    }

    #[test]
    fn a_day_field_with_a_star_narrows_the_other_unless_an_earlier_release_has_stored_it() {
        let next = |text: &str| times(text, "", "2027-03-01T12:00:00Z", 1).remove(0);
        for (text, new, stored) in [
            ("0 0 */1 * mon", "2027-03-08", "2027-03-02"),
            ("0 0 */2 * mon", "2027-03-15", "2027-03-03"),
            ("0 0 20 * */1", "2027-03-20", "2027-03-02"),
            ("0 0 1-31/2 * mon", "2027-03-03", "2027-03-03"),
        ] {
            assert_eq!(next(&Timing::stored_text(text, "").expect(text))[..10], *new, "{text}");
            assert_eq!(next(text)[..10], *stored, "{text}");
        }
        assert_eq!(next("EVERY 1M"), "2027-03-01T12:01:00+00:00");
    }

    #[test]
    fn the_latest_tick_is_found_however_old() {
        for (text, last) in [
            ("* * * * *", "2026-12-18T17:05:00Z"),
            ("* 3 * * *", "2026-12-18T03:59:00Z"),
            ("0 9 * * mon", "2026-12-14T09:00:00Z"),
            ("0 0 1 1 *", "2026-01-01T00:00:00Z"),
            ("0 0 29 2 *", "2024-02-29T00:00:00Z"),
            ("EVERY 1h", "2026-12-18T17:00:00Z"),
        ] {
            let timing = Timing::parse(text, "").expect("a schedule");
            let first = timing.after(at("2020-01-01T00:00:00Z")).expect("a time");
            assert_eq!(timing.last_until(first, at("2026-12-18T17:05:30Z")), at(last), "{text}");
        }
    }

    #[test]
    fn an_error_names_the_wrong_word_and_the_right_form() {
        for (text, zone, expected) in [
            ("0 25 * * *", "", "the hour of a schedule is 0 to 23, such as 9, 9,17, 8-18 or */2, not '25'"),
            (
                "0 9 * * mon-fry",
                "",
                "the day of the week of a schedule is 0 to 7 or sun to sat, such as mon, mon-fri or fri#L for the last Friday, \
                 not 'mon-fry'",
            ),
            (
                "0 9 * *",
                "",
                "a schedule has five words, not 4: minute, hour, day of the month, month and day of the week, as in \"0 9 * * mon-fri\"",
            ),
            ("0 0 30 2 *", "", "there is no date that fits the schedule '0 0 30 2 *'"),
            (
                "0 9 * * *",
                "Berlin",
                "there is no time zone 'Berlin'; write a place such as Europe/Berlin, or UTC",
            ),
            ("EVERY 10", "", ""),
            ("EVERY 10ms", "", "EVERY takes a second or more, such as 30s, 10m or 1d, not '10ms'"),
            ("EVERY day", "", "EVERY takes a second or more, such as 30s, 10m or 1d, not 'day'"),
        ] {
            let error = Timing::parse(text, zone).err().map_or(String::new(), |error| error.to_string());
            assert_eq!(error, expected, "{text}");
        }
    }
}
