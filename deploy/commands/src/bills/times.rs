//! Parses the times of a bill, and converts between times and periods.

use jiff::Timestamp;
use jiff::civil::{Date, Time};
use jiff::tz::Offset;

const HOUR_S: i64 = 3_600;
const DAY_S: i64 = 24 * HOUR_S;

const MONTHS: [&str; 12] = [
    "january",
    "february",
    "march",
    "april",
    "may",
    "june",
    "july",
    "august",
    "september",
    "october",
    "november",
    "december",
];

/// The period that one line of a bill covers, in UTC.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Granularity {
    Hour,
    Day,
}

/// The order of a date that does not begin with its year.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum DateOrder {
    /// Month first, as in 12/31/2026
    Mdy,
    /// Day first, as in 31.12.2026
    Dmy,
}

impl Granularity {
    /// The dimension's name in the usage API.
    pub(crate) const fn as_str(self) -> &'static str {
        match self {
            Self::Hour => "hour",
            Self::Day => "day",
        }
    }

    const fn seconds(self) -> i64 {
        match self {
            Self::Hour => HOUR_S,
            Self::Day => DAY_S,
        }
    }

    /// Parses the start of a period, a timestamp or a date, into its index since 1970.
    ///
    /// # Errors
    /// A message if the text is invalid or not the start of a period.
    pub(crate) fn parse(self, text: &str) -> Result<i64, String> {
        self.starting_at(instant(text, None)?.0).ok_or_else(|| self.not_a_start(text))
    }

    /// The index of the period that starts at `at`.
    pub(super) fn starting_at(self, at: Timestamp) -> Option<i64> {
        (at.subsec_nanosecond() == 0 && at.as_second().rem_euclid(self.seconds()) == 0)
            .then(|| self.containing(at))
    }

    /// The index of the period that `at` is in.
    pub(super) fn containing(self, at: Timestamp) -> i64 {
        at.as_second().div_euclid(self.seconds())
    }

    pub(super) fn not_a_start(self, text: &str) -> String {
        format!("{text:?} is not the start of {} in UTC", if self == Self::Day { "a day" } else { "an hour" })
    }

    /// Formats the start of a period in the form that [`Self::parse`] accepts.
    pub(crate) fn format(self, number: i64) -> String {
        let start = Timestamp::from_second(number.saturating_mul(self.seconds()));
        let text = start.map_or_else(|_range| number.to_string(), |start| start.to_string());
        match self {
            Self::Hour => text,
            Self::Day => text.split('T').next().unwrap_or_default().to_owned(),
        }
    }
}

/// Parses a date with an optional time of day, or Unix seconds. A time without an offset is in UTC.
pub(super) fn instant(text: &str, order: Option<DateOrder>) -> Result<(Timestamp, Offset), String> {
    parse(text, order).ok_or_else(|| {
        let orders = [DateOrder::Mdy, DateOrder::Dmy];
        if orders.into_iter().any(|order| parse(text, Some(order)).is_some()) {
            format!("{text:?} begins with its month or its day; say which with --date-order mdy or --date-order dmy")
        } else {
            format!(
                "{text:?} is not a valid time; use a day such as 2026-01-31 or an hour such as 2026-01-31T13:00:00Z"
            )
        }
    })
}

/// Rewrites a date with a time of day in RFC 3339 and UTC. Any other text stays as it is.
pub(crate) fn as_rfc3339(text: &str) -> String {
    let at = parse(text, None).filter(|_at| text.contains(':'));
    at.map_or_else(|| text.to_owned(), |(at, _offset)| at.to_string())
}

fn parse(text: &str, order: Option<DateOrder>) -> Option<(Timestamp, Offset)> {
    let text = text.to_ascii_lowercase();
    if let Ok(unix) = text.trim_suffix(".0").parse::<i64>() {
        match unix {
            1_000_000_000..10_000_000_000 => return Some((Timestamp::from_second(unix).ok()?, Offset::UTC)),
            1_000_000_000_000..10_000_000_000_000 => {
                return Some((Timestamp::from_millisecond(unix).ok()?, Offset::UTC));
            }
            _other => {}
        }
    }
    let (local, offset) = match text.split_once(':') {
        None => (date(text.trim_end_matches('z'), order)?.into(), Offset::UTC),
        Some((before, _after)) => {
            let (day, clock) = text.split_at(before.trim_end_matches(|c: char| c.is_ascii_digit()).len());
            let (clock, offset) = split_offset(clock)?;
            (date(day.strip_suffix(['t', ' '])?, order)?.to_datetime(time_of_day(clock)?), offset)
        }
    };
    Some((offset.to_timestamp(local).ok()?, offset))
}

fn date(text: &str, order: Option<DateOrder>) -> Option<Date> {
    let parts: Vec<_> = text.split(['-', '/', '.', ',', ' ']).filter(|part| !part.is_empty()).collect();
    let (year, month, day) = match (parts.as_slice(), order) {
        (&[digits], _) if digits.len() == 8 => (digits.get(..4)?, digits.get(4..6)?, digits.get(6..)?),
        (&[year, month, day], _) if year.len() == 4 && month_named(year).is_none() => (year, month, day),
        (&[day, month, year], _) if month_named(month).is_some() => (year, month, day),
        (&[month, day, year], _) if month_named(month).is_some() => (year, month, day),
        (&[month, day, year], Some(DateOrder::Mdy)) | (&[day, month, year], Some(DateOrder::Dmy)) => {
            (year, month, day)
        }
        _other => return None,
    };
    let year = match year.len() {
        2 => 2000 + year.parse::<i16>().ok()?,
        4 => year.parse().ok()?,
        _other => return None,
    };
    let month = month_named(month).or_else(|| month.parse().ok())?;
    Date::new(year, month, day.parse().ok()?).ok()
}

/// The number of a month that is given by at least three letters of its English name.
fn month_named(text: &str) -> Option<i8> {
    MONTHS
        .iter()
        .zip(1..)
        .find_map(|(name, number)| (text.len() >= 3 && name.starts_with(text)).then_some(number))
}

fn split_offset(clock: &str) -> Option<(&str, Offset)> {
    let clock = clock.trim_end_matches("utc").trim_end_matches("gmt").trim_end_matches('z').trim_end();
    let Some((time, offset)) = clock.split_once(['+', '-']) else { return Some((clock, Offset::UTC)) };
    let digits = offset.replace(':', "");
    let (hours, minutes) = digits.split_at_checked(2)?;
    let sign = if clock.contains('-') { -1 } else { 1 };
    let part = |digits: &str| digits.parse::<u8>().ok().filter(|number| *number < 60).map(i32::from);
    let minutes = if minutes.is_empty() { 0 } else { part(minutes)? };
    Some((time.trim_end(), Offset::from_seconds(sign * (part(hours)? * 3_600 + minutes * 60)).ok()?))
}

fn time_of_day(text: &str) -> Option<Time> {
    let twelve_hour = text.strip_suffix("am").zip(Some(0)).or_else(|| text.strip_suffix("pm").zip(Some(12)));
    let text = twelve_hour.map_or(text, |(text, _half)| text.trim_end());
    let (text, fraction) = text.split_once('.').unwrap_or((text, ""));
    let parts: Vec<i8> = text.split(':').map(|part| part.parse().ok()).collect::<Option<_>>()?;
    let (hour, minute, second) = match *parts.as_slice() {
        [hour, minute] => (hour, minute, 0),
        [hour, minute, second] => (hour, minute, second),
        [..] => return None,
    };
    let hour = match twelve_hour {
        Some((_text, half)) => (1..=12).contains(&hour).then_some(hour % 12 + half)?,
        None => hour,
    };
    Time::new(hour, minute, second, format!("{fraction:0<9}").get(..9)?.parse().ok()?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_unambiguous_spelling_of_a_time_is_read() {
        for text in [
            "2026-06-02",
            "2026/6/2",
            "20260602",
            "2026-06-02T00:00:00",
            "2026-06-02 00:00:00.000 UTC",
            "2026-06-02T02:00+02:00",
            "2026-06-01 19:00:00 -0500",
            "June 2, 2026 12:00:00 AM",
            "02-Jun-26",
            "1780358400",
            "1780358400000",
        ] {
            assert_eq!(Granularity::Day.parse(text), Ok(20_606), "{text}");
            assert_eq!(Granularity::Hour.parse(text), Ok(20_606 * 24), "{text}");
        }
        assert_eq!(Granularity::Hour.parse("2026-06-02 1:00 PM"), Ok(20_606 * 24 + 13));
        for bad in ["", "2026-02-30", "46175", "2026-06", "2026-06-02 00:00 PST", "2026-06-02T00:00:00.5Z"] {
            assert!(Granularity::Day.parse(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn a_time_without_an_offset_is_in_utc() {
        let written =
            ["2026-06-02 10:00", "2026-06-02T10:00:00.25+02:00", "2026-06-02", "24h"].map(as_rfc3339);
        assert_eq!(written, ["2026-06-02T10:00:00Z", "2026-06-02T08:00:00.25Z", "2026-06-02", "24h"]);
    }

    #[test]
    fn the_order_of_day_and_month_is_never_guessed() {
        let day = |text, order| instant(text, order).map(|(at, _offset)| at.strftime("%F").to_string());
        assert!(day("12/26/2026", None).unwrap_err().contains("--date-order"));
        assert_eq!(day("1/2/2026 0:00", Some(DateOrder::Mdy)).unwrap(), "2026-01-02");
        assert_eq!(day("01.02.26", Some(DateOrder::Dmy)).unwrap(), "2026-02-01");
    }
}
