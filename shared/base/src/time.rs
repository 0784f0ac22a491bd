//! Timestamps. `Mono` never leaves a process; `WallMs` is used in messages and logs. Separate types keep them apart.

use std::ops::Add;
use std::time::Duration;

use jiff::Timestamp;
use jiff::civil::Date;
use jiff::fmt::temporal::Pieces;
use serde::{Deserialize, Serialize};

/// Nanoseconds of a monotonic clock since its host started. Saturates instead of wrapping (584 years).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Mono(u64);

impl Mono {
    /// The instant at which the host's clock started.
    pub const ZERO: Self = Self(0);
    /// Later than every instant a host can reach.
    pub const FAR: Self = Self(u64::MAX);

    /// An instant `ns` nanoseconds after the host's start.
    pub const fn from_nanos(ns: u64) -> Self {
        Self(ns)
    }

    /// Nanoseconds since the host's start.
    pub const fn as_nanos(self) -> u64 {
        self.0
    }

    /// Time from `earlier` to `self`, zero when `earlier` is later.
    #[inline]
    pub const fn since(self, earlier: Self) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }
}

impl Add<Duration> for Mono {
    type Output = Self;

    #[inline]
    fn add(self, after: Duration) -> Self {
        Self(self.0.saturating_add(u64::try_from(after.as_nanos()).unwrap_or(u64::MAX)))
    }
}

/// Wall clock time in milliseconds since 1970-01-01 UTC. It may jump, so safety never depends on it.
#[derive(
    Clone,
    Copy,
    Debug,
    Default,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Serialize,
    Deserialize,
    utoipa::ToSchema,
)]
#[serde(transparent)]
pub struct WallMs(u64);

impl WallMs {
    /// The wall instant `ms` milliseconds after the epoch.
    pub const fn from_millis(ms: u64) -> Self {
        Self(ms)
    }

    /// Milliseconds since the epoch.
    pub const fn as_millis(self) -> u64 {
        self.0
    }

    /// The instant `after` later, saturating.
    pub fn plus(self, after: Duration) -> Self {
        Self(self.0.saturating_add(u64::try_from(after.as_millis()).unwrap_or(u64::MAX)))
    }

    /// Time from `earlier` to `self`, zero when `earlier` is later.
    pub const fn since(self, earlier: Self) -> Duration {
        Duration::from_millis(self.0.saturating_sub(earlier.0))
    }

    /// Parses an RFC 3339 or ISO 8601 timestamp. `None` if it has no offset, or is before 1970. The last hours of the year
    /// 9999, which often stand for "never", saturate.
    pub fn parse(text: &str) -> Option<Self> {
        let is_last_day =
            || Pieces::parse(text).is_ok_and(|at| at.date() == Date::MAX && at.offset().is_some());
        let at = text.parse::<Timestamp>().ok().or_else(|| is_last_day().then_some(Timestamp::MAX))?;
        at.as_millisecond().try_into().ok().map(Self)
    }

    /// The instant as a date and time, which displays as RFC 3339 in UTC. It saturates at the year 9999.
    pub fn timestamp(self) -> Timestamp {
        i64::try_from(self.0)
            .ok()
            .and_then(|ms| Timestamp::from_millisecond(ms).ok())
            .unwrap_or(Timestamp::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_timestamp_needs_an_offset_and_the_end_of_time_saturates() {
        let shown = |text| WallMs::parse(text).map(|at| at.timestamp().to_string());
        assert_eq!(shown("2026-01-31T13:00:00.25+01:00").unwrap(), "2026-01-31T12:00:00.25Z");
        assert!(shown("9999-12-31T23:59:59Z").unwrap().starts_with("9999-12-3"));
        for refused in
            ["2026-01-31T12:00:00", "9999-12-31T23:59:59", "2026-01-31", "1969-12-31T23:59:59Z", ""]
        {
            assert_eq!(shown(refused), None, "{refused}");
        }
    }

    #[test]
    fn time_before_an_instant_is_zero_not_negative() {
        let early = Mono::from_nanos(5);
        let late = Mono::from_nanos(9);
        assert_eq!(late.since(early), Duration::from_nanos(4));
        assert_eq!(early.since(late), Duration::ZERO);
        assert_eq!(Mono::FAR + Duration::from_secs(1), Mono::FAR);
    }
}
