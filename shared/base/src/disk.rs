//! The space on a disk, and a forecast of when it runs out.

use std::collections::VecDeque;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::Mono;

/// The history that a forecast uses: two days, so that each half has one daily peak.
const HISTORY: Duration = Duration::from_secs(48 * 3_600);
/// A shorter history gives no forecast.
const MIN_HISTORY: Duration = Duration::from_secs(30);
/// The recent history, which reveals a sudden rise of the rate.
const RECENT: Duration = Duration::from_secs(3_600);
/// Samples are this fraction of the history apart, which keeps them below 2,000.
const SPACING_DIVISOR: u32 = 256;

/// The size and the free space of a file system, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskSpace {
    pub size: u64,
    /// The space that an unprivileged process can use.
    pub free: u64,
}

/// The space on the disk of a node's data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct DiskOutlook {
    /// The size of the file system.
    pub size_bytes: u64,
    /// Its free space.
    pub free_bytes: u64,
    /// Seconds until it is full at the present rate; `None` if it is not filling.
    pub full_in_s: Option<u64>,
}

impl DiskOutlook {
    /// Days until the disk is full; infinite if it is not filling.
    pub fn full_in_days(&self) -> f64 {
        self.full_in_s.map_or(f64::INFINITY, |seconds| seconds as f64 / 86_400.0)
    }
}

/// Extrapolates the decline of free space. The rate of a period is that of its slower half, so one large file is no
/// trend.
#[derive(Debug, Default)]
pub struct DiskForecast {
    samples: VecDeque<(Mono, u64)>,
}

impl DiskForecast {
    /// Records that the node can write `room` more bytes to a disk with `space`.
    pub fn observe(&mut self, now: Mono, space: DiskSpace, room: u64) -> DiskOutlook {
        self.samples.retain(|(at, _room)| now.since(*at) <= HISTORY);
        let history = self.samples.front().map_or(Duration::ZERO, |(at, _room)| now.since(*at));
        if self.samples.back().is_none_or(|(at, _room)| now.since(*at) > history / SPACING_DIVISOR) {
            self.samples.push_back((now, room));
        }
        let periods = [history, history.min(RECENT)].into_iter().filter(|period| *period >= MIN_HISTORY);
        let soonest = periods.filter_map(|period| self.seconds_left((now, room), period)).min();
        let full_in_s = if room == 0 { Some(0) } else { soonest };
        DiskOutlook { size_bytes: space.size, free_bytes: space.free, full_in_s }
    }

    fn seconds_left(&self, last: (Mono, u64), period: Duration) -> Option<u64> {
        let sample =
            |age: Duration| self.samples.iter().copied().find(|(at, _room)| last.0.since(*at) <= age);
        let at_rate = |from: (Mono, u64), to: (Mono, u64)| {
            let used = u128::from(from.1.saturating_sub(to.1));
            (u128::from(last.1) * to.0.since(from.0).as_millis()).checked_div(used * 1_000)
        };
        let first = sample(period)?;
        let middle = sample(period / 2)?;
        u64::try_from(at_rate(first, middle)?.max(at_rate(middle, last)?)).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The forecast after `minutes` with one sample each.
    fn seconds_left(minutes: u64, free: impl Fn(u64) -> u64) -> Option<u64> {
        let mut forecast = DiskForecast::default();
        let mut left = None;
        for minute in 0..=minutes {
            let space = DiskSpace { size: u64::MAX, free: free(minute) };
            left =
                forecast.observe(Mono::ZERO + Duration::from_secs(60 * minute), space, space.free).full_in_s;
            assert!(forecast.samples.len() < 2_000);
        }
        left
    }

    #[test]
    fn a_steady_or_recent_decline_is_extrapolated() {
        assert_eq!(seconds_left(10, |minute| 6_000 - 60 * minute), Some(5_400));
        assert_eq!(seconds_left(5_000, |minute| 600_000 - 60 * minute), Some(300_000));
        assert_eq!(seconds_left(3_000, |minute| 60_000 - 60 * minute.saturating_sub(2_900)), Some(54_000));
    }

    #[test]
    fn one_large_file_is_no_trend_unless_it_fills_the_disk() {
        for step in [2, 8] {
            assert_eq!(seconds_left(10, |minute| if minute < step { 9_000 } else { 10 }), None);
        }
        assert_eq!(seconds_left(10, |minute| 100 + minute), None);
        assert_eq!(seconds_left(0, |_minute| 0), Some(0));
    }
}
