//! The period of a spend report in a time zone: days, months and names such as `last-month`.
//!
//! Totals are hourly. In a zone whose offset is not a whole hour, a day begins at the start of the hour that spans
//! midnight, so that consecutive periods neither overlap nor leave a gap.

use base::WallMs;
use time::format_description::well_known::Rfc3339;
use time::{OffsetDateTime, UtcOffset};
use usage_store::{HOUR_MS, UsageFilter};
use wire::calendar::BudgetTimeZone;
use wire::catalog::Window;

use crate::admin::usage::{DAY_MS, parse_time};

/// The last value of a query parameter.
pub(super) fn parameter<'a>(pairs: &'a [(String, String)], name: &str) -> Option<&'a str> {
    pairs.iter().rfind(|(given, _)| given == name).map(|(_, value)| value.as_str())
}

/// Applies `time_zone` and `period` to the filter's times, and returns the zone.
pub(super) fn localize(
    pairs: &[(String, String)],
    filter: &mut UsageFilter,
    now: WallMs,
) -> Result<BudgetTimeZone, String> {
    let zone = central_core::yaml::time_zone(parameter(pairs, "time_zone").unwrap_or("UTC"))
        .ok_or("time_zone: must be an IANA name, such as Europe/Berlin")?;
    for (name, time) in [("since", &mut filter.since), ("until", &mut filter.until)] {
        if let Some(noon) = parameter(pairs, name).and_then(|day| noon_of(day, &zone)) {
            *time = Some(whole_hour(Window::Day.at(noon, &zone).0));
        }
    }
    let Some(period) = parameter(pairs, "period") else { return Ok(zone) };
    if filter.since.or(filter.until).is_some() {
        return Err("period: excludes since and until".to_owned());
    }
    let (window, within) = named_period(period, &zone, now)
        .ok_or("period: must be today, yesterday, this-month, last-month or a month such as 2026-01")?;
    let start = window.at(within, &zone);
    filter.since = Some(whole_hour(start.0));
    filter.until = window.end(start, &zone).map(|end| whole_hour(end.as_millis()));
    Ok(zone)
}

/// The length of a named period, and an instant within it.
fn named_period(name: &str, zone: &BudgetTimeZone, now: WallMs) -> Option<(Window, WallMs)> {
    // The current hour may already belong to the next day.
    let now = WallMs::from_millis(whole_hour(now.as_millis()).as_millis() + HOUR_MS - 1);
    let before = |window: Window| (window, WallMs::from_millis(window.at(now, zone).0.saturating_sub(1)));
    Some(match name {
        "today" => (Window::Day, now),
        "yesterday" => before(Window::Day),
        "this-month" => (Window::Month, now),
        "last-month" => before(Window::Month),
        month => (Window::Month, noon_of(&format!("{month}-01"), zone)?),
    })
}

/// An instant near the local noon of a day such as `2026-01-31`; `None` for any other text.
fn noon_of(day: &str, zone: &BudgetTimeZone) -> Option<WallMs> {
    let in_utc = parse_time(&format!("{day}T00:00:00Z"), WallMs::default()).ok()?.as_millis() + DAY_MS / 2;
    Some(WallMs::from_millis((2 * in_utc).saturating_sub(zone.local(in_utc))))
}

const fn whole_hour(ms: u64) -> WallMs {
    WallMs::from_millis(ms - ms % HOUR_MS)
}

/// An instant in RFC 3339, with the zone's offset.
pub(super) fn local_time(at: WallMs, zone: &BudgetTimeZone) -> Option<String> {
    let utc = at.as_millis().cast_signed();
    let local = zone.local(at.as_millis()).cast_signed();
    let offset = UtcOffset::from_whole_seconds(i32::try_from((local - utc) / 1_000).ok()?).ok()?;
    OffsetDateTime::from_unix_timestamp(local / 1_000).ok()?.replace_offset(offset).format(&Rfc3339).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn period(query: &str) -> String {
        let now = parse_time("2026-12-01T03:00:00Z", WallMs::default()).unwrap();
        let pairs = query.split('&').filter_map(|pair| pair.split_once('='));
        let pairs: Vec<_> = pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        let mut filter = UsageFilter::default();
        match localize(&pairs, &mut filter, now) {
            Ok(zone) => {
                [filter.since, filter.until].map(|at| local_time(at.unwrap(), &zone).unwrap()).join(" ")
            }
            Err(why) => why,
        }
    }

    #[test]
    fn days_and_months_begin_at_local_midnight() {
        for (query, expected) in [
            ("period=last-month", "2026-11-01T00:00:00Z 2026-12-01T00:00:00Z"),
            (
                "period=last-month&time_zone=America/Los_Angeles",
                "2026-10-01T00:00:00-07:00 2026-11-01T00:00:00-07:00",
            ),
            ("period=2026-03&time_zone=Europe/Berlin", "2026-03-01T00:00:00+01:00 2026-04-01T00:00:00+02:00"),
            ("period=today&time_zone=Asia/Kolkata", "2026-11-30T23:30:00+05:30 2026-12-01T23:30:00+05:30"),
            (
                "since=2026-01-05&until=2026-01-06&time_zone=Pacific/Kiritimati",
                "2026-01-05T00:00:00+14:00 2026-01-06T00:00:00+14:00",
            ),
            ("period=2026-13", "period: must be"),
            ("period=today&since=2026-01-01", "period: excludes"),
            ("time_zone=Middle/Earth", "time_zone: must be"),
        ] {
            assert!(period(query).starts_with(expected), "{query}: {}", period(query));
        }
    }
}
