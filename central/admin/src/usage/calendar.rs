//! The periods of reports in a time zone: days, months, names such as `last-month`, and the steps of a chart.

use std::ops::Range;

use base::WallMs;
use usage_store::{DAY_MS, Dimension, HOUR_MS, MINUTE_MS, UsageFilter};
use wire::calendar::BudgetTimeZone;
use wire::catalog::Window;

use super::parse_time;

/// The last value of a query parameter.
fn parameter<'a>(pairs: &'a [(String, String)], name: &str) -> Option<&'a str> {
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
        let Some(text) = parameter(pairs, name) else { continue };
        if let Some(noon) = noon_of(text, &zone) {
            *time = Some(WallMs::from_millis(Window::Day.at(noon, &zone).0));
        } else if text.ends_with('d') {
            // An age in days counts whole hours, the current one included, so that it needs no receipts.
            *time = time.map(|at| WallMs::from_millis((at.as_millis() / HOUR_MS + 1) * HOUR_MS));
        }
    }
    let Some(period) = parameter(pairs, "period") else { return Ok(zone) };
    if filter.since.or(filter.until).is_some() {
        return Err("period: excludes since and until".to_owned());
    }
    let (window, within) = named_period(period, &zone, now)
        .ok_or("period: must be today, yesterday, this-month, last-month or a month such as 2026-01")?;
    let start = window.at(within, &zone);
    filter.since = Some(WallMs::from_millis(start.0));
    filter.until = window.end(start, &zone);
    Ok(zone)
}

/// The length of a named period, and an instant within it.
fn named_period(name: &str, zone: &BudgetTimeZone, now: WallMs) -> Option<(Window, WallMs)> {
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
    let midnight = parse_time(&format!("{day}T00:00:00Z"), WallMs::default()).ok()?;
    Some(local_noon(midnight.as_millis() / DAY_MS, zone))
}

/// An instant near the local noon of the day with this number since the Unix epoch.
fn local_noon(day: u64, zone: &BudgetTimeZone) -> WallMs {
    let in_utc = day.saturating_mul(DAY_MS).saturating_add(DAY_MS / 2);
    WallMs::from_millis(in_utc.saturating_mul(2).saturating_sub(zone.local(in_utc)))
}

/// The start of a group's period, given its value as in [`usage_store::GroupTotal`].
pub(super) fn start_of(period: Dimension, value: &str, zone: &BudgetTimeZone) -> WallMs {
    let number: u64 = value.parse().unwrap_or_default();
    WallMs::from_millis(match period {
        Dimension::Minute => number.saturating_mul(MINUTE_MS),
        Dimension::Hour => number.saturating_mul(HOUR_MS),
        _by_first_day => Window::Day.at(local_noon(number, zone), zone).0,
    })
}

/// The start of each step of a chart. Steps after the first begin at whole hours, so that totals can fill them: an hour
/// that spans midnight belongs to the new day.
pub(super) fn step_starts(
    step: Dimension,
    period: &Range<WallMs>,
    zone: &BudgetTimeZone,
) -> impl Iterator<Item = WallMs> {
    let window = match step {
        Dimension::Day => Window::Day,
        Dimension::Week => Window::Week,
        Dimension::Month => Window::Month,
        _hour => Window::Hour,
    };
    std::iter::successors(Some(period.start), move |start| {
        let last_of_hour = WallMs::from_millis(start.as_millis() / HOUR_MS * HOUR_MS + HOUR_MS - 1);
        let end = window.end(window.at(last_of_hour, zone), zone).filter(|end| *end < period.end)?;
        Some(WallMs::from_millis(end.as_millis() / HOUR_MS * HOUR_MS))
    })
}

#[cfg(test)]
mod tests {
    use central_api::local_time;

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
            ("period=today&time_zone=Asia/Kolkata", "2026-12-01T00:00:00+05:30 2026-12-02T00:00:00+05:30"),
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

    #[test]
    fn steps_follow_the_time_zone_and_begin_at_whole_hours() {
        let minutes = |step, zone: &str, since: &str, until: &str| {
            let zone = central_core::yaml::time_zone(zone).unwrap();
            let [since, until] = [since, until].map(|text| parse_time(text, WallMs::default()).unwrap());
            step_starts(step, &(since..until), &zone)
                .map(|at| at.since(since).as_secs() / 60)
                .collect::<Vec<_>>()
        };
        let days = |zone, since, until| minutes(Dimension::Day, zone, since, until);
        assert_eq!(
            days("Europe/Berlin", "2026-03-27T23:00:00Z", "2026-03-30T22:00:00Z"),
            [0, 24 * 60, 47 * 60]
        );
        assert_eq!(days("Asia/Kolkata", "2026-03-27T18:30:00Z", "2026-03-29T18:30:00Z"), [0, 24 * 60 - 30]);
        assert_eq!(minutes(Dimension::Week, "UTC", "2026-01-03", "2026-01-13"), [0, 2 * 1_440, 9 * 1_440]);
        assert_eq!(minutes(Dimension::Month, "UTC", "2026-01-31", "2026-03-01"), [0, 1_440]);
        assert_eq!(minutes(Dimension::Hour, "UTC", "2026-01-01T00:20:00Z", "2026-01-01T01:01:00Z"), [0, 40]);
    }

    #[test]
    fn a_groups_day_begins_at_local_midnight() {
        let zone = central_core::yaml::time_zone("Asia/Kolkata").unwrap();
        let start = |period, value| local_time(start_of(period, value, &zone), &zone).unwrap();
        assert_eq!(start(Dimension::Month, "0000020454"), "2026-01-01T00:00:00+05:30");
        assert_eq!(start(Dimension::Hour, "0000490896"), "2026-01-01T05:30:00+05:30");
    }
}
