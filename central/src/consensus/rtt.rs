//! Measured round-trip times to the other members. The longest is saved to disk and sets the Raft timing of the
//! member's next start, because openraft fixes its timing at startup.
//!
//! A link's round-trip time is the median of its latest samples, so one process pause or traffic burst does not affect
//! it.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::path::Path;
use std::time::Duration;

use base::Name;
use bytes::Bytes;
use runtime::Host;

use super::timing::MAX_RTT_MS;

/// Name of the file in a member's data directory. It holds whole milliseconds.
pub const FILE: &str = "round-trip";
/// Number of latest samples retained per link.
const MAX_SAMPLES: usize = 31;
/// A link with fewer samples is ignored.
const MIN_SAMPLES: usize = 8;
/// Maximum accepted round-trip time.
const MAX_RTT: Duration = Duration::from_millis(MAX_RTT_MS as u64);

/// Round-trip samples by link.
#[derive(Debug, Default)]
pub(super) struct RttSamples(BTreeMap<Name, VecDeque<Duration>>);

impl RttSamples {
    /// Adds a sample for each link. Drops links to nodes that are no longer `wanted`; a link that is merely down keeps
    /// its samples.
    pub(super) fn add(&mut self, now: Vec<(Name, Duration)>, wanted: impl Fn(&Name) -> bool) {
        self.0.retain(|name, _samples| wanted(name));
        for (name, round_trip) in now.into_iter().filter(|(name, _)| wanted(name)) {
            let samples = self.0.entry(name).or_default();
            samples.push_back(round_trip);
            if samples.len() > MAX_SAMPLES {
                samples.pop_front();
            }
        }
    }

    /// The link with the longest round-trip time, among those with enough samples.
    pub(super) fn longest(&self) -> Option<(&Name, Duration)> {
        let measured = self.0.iter().filter(|(_name, samples)| samples.len() >= MIN_SAMPLES);
        let medians = measured.filter_map(|(name, samples)| Some((name, median(samples)?)));
        medians.max_by_key(|(_name, median)| *median)
    }
}

fn median(samples: &VecDeque<Duration>) -> Option<Duration> {
    let mut sorted: Vec<Duration> = samples.iter().copied().collect();
    sorted.sort_unstable();
    sorted.get(sorted.len() / 2).copied()
}

/// Whether a measured round-trip time differs enough from the saved one to be saved for the next start.
pub(super) fn differs(written: Option<Duration>, measured: Duration) -> bool {
    written.is_none_or(|written| {
        let less = written.min(measured);
        let more = written.max(measured);
        more - less > less / 8 + Duration::from_millis(2)
    })
}

/// Reads the value saved by an earlier run; `None` if it is missing or invalid.
pub(super) async fn read(host: &Host, dir: &Path) -> Option<Duration> {
    parse(&host.disk().read(&dir.join(FILE)).await.ok()?)
}

/// Saves a round-trip time, rounded up to whole milliseconds.
pub(super) async fn write(host: &Host, dir: &Path, measured: Duration) -> io::Result<()> {
    runtime::write_atomic(host.disk().as_ref(), &dir.join(FILE), format(measured)).await
}

fn format(measured: Duration) -> Bytes {
    let ms = measured.min(MAX_RTT).as_micros().div_ceil(1_000).max(1);
    Bytes::from(format!("{ms}\n"))
}

fn parse(text: &[u8]) -> Option<Duration> {
    let ms: u32 = std::str::from_utf8(text).ok()?.strip_suffix('\n')?.parse().ok()?;
    let round_trip = Duration::from_millis(ms.into());
    (Duration::from_millis(1)..=MAX_RTT).contains(&round_trip).then_some(round_trip)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    fn name(text: &str) -> Name {
        text.parse().unwrap()
    }

    fn add(measured: &mut RttSamples, node: &str, ms: u32, times: usize) {
        for _ in 0..times {
            measured.add(vec![(name(node), MS * ms)], |_name| true);
        }
    }

    #[test]
    fn the_longest_link_counts_once_it_was_measured_often_enough() {
        let mut measured = RttSamples::default();
        add(&mut measured, "near", 30, MIN_SAMPLES);
        add(&mut measured, "far", 70, MIN_SAMPLES - 1);
        assert_eq!(measured.longest(), Some((&name("near"), MS * 30)));
        add(&mut measured, "far", 70, 1);
        assert_eq!(measured.longest(), Some((&name("far"), MS * 70)));
    }

    #[test]
    fn a_pause_changes_nothing_and_a_longer_way_does() {
        let mut measured = RttSamples::default();
        add(&mut measured, "far", 70, MAX_SAMPLES);
        add(&mut measured, "far", 650, MAX_SAMPLES / 3);
        assert_eq!(measured.longest().unwrap().1, MS * 70);
        add(&mut measured, "far", 90, MAX_SAMPLES);
        assert_eq!(measured.longest().unwrap().1, MS * 90);
    }

    #[test]
    fn a_node_that_left_is_forgotten() {
        let mut measured = RttSamples::default();
        add(&mut measured, "far", 70, MIN_SAMPLES);
        measured.add(Vec::new(), |node| *node != name("far"));
        assert_eq!(measured.longest(), None);
    }

    #[test]
    fn what_is_written_reads_back_and_nonsense_does_not() {
        for (measured, read) in [(70 * MS, 70), (Duration::from_micros(70_001), 71), (Duration::ZERO, 1)] {
            assert_eq!(parse(&format(measured)), Some(MS * read));
        }
        assert_eq!(parse(&format(MAX_RTT * 2)), Some(MAX_RTT));
        for nonsense in ["", "70", "0\n", "-3\n", "70 ms\n", "3000\n", "99999999999\n"] {
            assert_eq!(parse(nonsense.as_bytes()), None, "{nonsense:?}");
        }
    }

    #[test]
    fn small_changes_are_not_written() {
        assert!(differs(None, MS));
        assert!(!differs(Some(MS), 2 * MS));
        assert!(!differs(Some(70 * MS), 76 * MS));
        assert!(differs(Some(70 * MS), 90 * MS));
        assert!(differs(Some(90 * MS), 70 * MS));
    }
}
