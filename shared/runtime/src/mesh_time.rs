//! The mesh's time at one node: the last time that central agreed on, continued by the monotonic clock.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use base::{Mono, WallMs};

/// A system clock within this many milliseconds of the mesh's time is used as it is.
const TOLERANCE_MS: u64 = 2_000;
/// How long the mesh's time is continued. The monotonic clock stops while a machine is suspended, and a node whose time is
/// far off could not check the certificates of those that would correct it.
const HOLDOVER: Duration = Duration::from_secs(15 * 60);
/// How long a new process deletes nothing by age while it waits for the mesh's time.
const STARTUP: Duration = Duration::from_secs(30);

/// Offsets from the monotonic clock, in wrapping milliseconds.
#[derive(Debug, Default)]
pub(crate) struct MeshTime {
    offset: AtomicU64,
    retention_offset: AtomicU64,
    /// Zero until the time is first set.
    valid_until: AtomicU64,
}

impl MeshTime {
    pub(crate) fn set(&self, now: Mono, wall: WallMs, retention: WallMs) {
        self.retention_offset.store(retention.as_millis().wrapping_sub(millis(now)), Ordering::Relaxed);
        self.offset.store(wall.as_millis().wrapping_sub(millis(now)), Ordering::Relaxed);
        self.valid_until.store(millis(now + HOLDOVER), Ordering::Release);
    }

    pub(crate) fn agreed(&self, now: Mono) -> Option<WallMs> {
        (millis(now) < self.valid_until.load(Ordering::Acquire)).then(|| at(&self.offset, now))
    }

    pub(crate) fn wall(&self, now: Mono, system: WallMs) -> WallMs {
        let differs = |agreed: &WallMs| agreed.as_millis().abs_diff(system.as_millis()) > TOLERANCE_MS;
        self.agreed(now).filter(differs).unwrap_or(system)
    }

    pub(crate) fn retention(&self, now: Mono, system: WallMs) -> WallMs {
        match self.valid_until.load(Ordering::Acquire) {
            0 if now.since(Mono::ZERO) < STARTUP => WallMs::default(),
            0 => system,
            _set => self.wall(now, system).min(at(&self.retention_offset, now)),
        }
    }
}

const fn millis(now: Mono) -> u64 {
    now.as_nanos() / 1_000_000
}

fn at(offset: &AtomicU64, now: Mono) -> WallMs {
    WallMs::from_millis(offset.load(Ordering::Relaxed).wrapping_add(millis(now)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_system_clock_counts_only_near_the_agreed_time_or_long_after_it() {
        let time = MeshTime::default();
        let wall = |s: u64| WallMs::from_millis(s * 1_000);
        let after = |s| Mono::ZERO + Duration::from_secs(s);
        assert_eq!(
            (time.wall(after(0), wall(9_000)), time.retention(after(0), wall(9_000))),
            (wall(9_000), wall(0))
        );
        time.set(after(0), wall(500), wall(400));
        assert_eq!(
            [511, 9_000, 1].map(|system| time.wall(after(10), wall(system))),
            [511, 510, 510].map(wall)
        );
        assert_eq!(time.wall(after(1_000), wall(9_000)), wall(9_000));
        assert_eq!(time.retention(after(1_000), wall(9_000)), wall(1_400));
    }
}
