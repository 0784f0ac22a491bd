//! The hours of the week in which a version of a price applies.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::WallMs;

const DAYS: [&str; 7] = ["mon", "tue", "wed", "thu", "fri", "sat", "sun"];
const MINUTES_PER_DAY: u64 = 24 * 60;
pub(super) const MINUTE_MS: u64 = 60_000;
/// 1 January 1970 was a Thursday.
const FIRST_WEEKDAY: u64 = 3;

/// A time of day on some days of the week, in UTC, such as `mon-fri 16:30-00:30`. Both ranges wrap around.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PriceHours {
    /// The first day and the last one; 0 is Monday.
    days: [u8; 2],
    /// The first minute and the one after the last. Equal ones stand for the whole day.
    minutes: [u16; 2],
}

impl PriceHours {
    pub(super) fn contains(self, instant: WallMs) -> bool {
        let minutes = instant.as_millis() / MINUTE_MS;
        let is_within = |value: u64, start: u64, end: u64| {
            if start < end { start <= value && value < end } else { start <= value || value < end }
        };
        let [first, last] = self.days.map(u64::from);
        let [start, end] = self.minutes.map(u64::from);
        is_within((minutes / MINUTES_PER_DAY + FIRST_WEEKDAY) % 7, first, last + 1)
            && is_within(minutes % MINUTES_PER_DAY, start, end)
    }

    fn parse(text: &str) -> Option<Self> {
        let day = |name: &str| DAYS.iter().position(|day| day.eq_ignore_ascii_case(name))?.try_into().ok();
        let minute = |time: &str| {
            let (hour, minute) = time.split_once(':')?;
            let hour: u16 = hour.parse().ok()?;
            let minute: u16 = minute.parse().ok()?;
            (minute < 60 && (hour, minute) <= (24, 0)).then(|| hour % 24 * 60 + minute)
        };
        let (days, times) = match text.split_once(' ') {
            Some(both) => both,
            None if text.contains(':') => ("mon-sun", text),
            None => (text, "00:00-00:00"),
        };
        let (first, last) = days.split_once('-').unwrap_or((days, days));
        let (start, end) = times.trim().split_once('-')?;
        Some(Self { days: [day(first)?, day(last)?], minutes: [minute(start)?, minute(end)?] })
    }
}

impl FromStr for PriceHours {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Self::parse(text.trim())
            .ok_or("must be days, a time of day in UTC, or both, such as `mon-fri 16:30-00:30`")
    }
}

impl fmt::Display for PriceHours {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [first, last] = self.days.map(|day| DAYS.get(usize::from(day)).copied().unwrap_or_default());
        let [start, end] = self.minutes.map(|minute| format!("{:02}:{:02}", minute / 60, minute % 60));
        write!(f, "{first}-{last} {start}-{end}")
    }
}
