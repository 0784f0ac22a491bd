//! Limits how often a large state is snapshotted. openraft requests a snapshot after a fixed number of entries, which
//! under load would rewrite tens of megabytes every few seconds, on the disk that the log syncs to.

/// A snapshot up to this size, in bytes, is written whenever openraft requests one.
const SMALL_SNAPSHOT_BYTES: usize = 4 * 1024 * 1024;

/// A larger snapshot is replaced once the log since then reaches its size divided by this. This also bounds the log in
/// memory.
const LOG_FRACTION: usize = 4;

/// Bytes per entry in addition to its payload.
const ENTRY_OVERHEAD: usize = 256;

/// The size of the last snapshot and of the log applied since, in bytes.
#[derive(Debug, Default)]
pub(crate) struct SnapshotPacing {
    snapshot: usize,
    log: usize,
}

impl SnapshotPacing {
    /// Counts an entry with a payload of `bytes`.
    pub(crate) const fn applied(&mut self, bytes: usize) {
        self.log = self.log.saturating_add(bytes).saturating_add(ENTRY_OVERHEAD);
    }

    /// Records that a snapshot of `bytes` was written or read.
    pub(crate) const fn saved(&mut self, bytes: usize) {
        *self = Self { snapshot: bytes, log: 0 };
    }

    /// Whether another snapshot is worth its cost.
    pub(crate) const fn is_due(&self) -> bool {
        self.snapshot <= SMALL_SNAPSHOT_BYTES || self.log >= self.snapshot / LOG_FRACTION
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_snapshot_waits_for_a_log_in_proportion_and_a_small_one_does_not() {
        let mut pacing = SnapshotPacing::default();
        pacing.saved(SMALL_SNAPSHOT_BYTES);
        assert!(pacing.is_due());
        pacing.saved(8 * SMALL_SNAPSHOT_BYTES);
        pacing.applied(SMALL_SNAPSHOT_BYTES);
        assert!(!pacing.is_due());
        pacing.applied(SMALL_SNAPSHOT_BYTES);
        assert!(pacing.is_due());
        pacing.saved(8 * SMALL_SNAPSHOT_BYTES);
        assert!(!pacing.is_due());
    }
}
