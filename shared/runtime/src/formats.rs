//! The format levels of one process: the newest that it supports, and the one that its mesh has in force.

use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};

use base::Feature;
use base::level::{MIN_LEVEL, NEWEST_LEVEL};

/// Format levels of a process. Clones share the level in force.
#[derive(Clone, Debug)]
pub struct FormatLevels {
    supported: u16,
    in_force: Arc<AtomicU16>,
}

impl FormatLevels {
    pub(crate) fn new(supported: u16) -> Self {
        Self { supported: supported.min(NEWEST_LEVEL), in_force: Arc::new(AtomicU16::new(MIN_LEVEL)) }
    }

    /// The newest level that this process reads. It is the build's, except in tests of upgrades.
    pub const fn supported(&self) -> u16 {
        self.supported
    }

    /// The highest level that this process may send or store. [`MIN_LEVEL`] until the node learns otherwise.
    pub fn in_force(&self) -> u16 {
        self.in_force.load(Ordering::Acquire)
    }

    /// Whether the level in force has `feature`, so that every node of the mesh supports it.
    pub fn supports(&self, feature: Feature) -> bool {
        feature.exists_at(self.in_force())
    }

    /// Records that the mesh uses at least `level`. Returns whether the level in force rose.
    pub fn raise(&self, level: u16) -> bool {
        let level = level.min(self.supported);
        self.in_force.fetch_max(level, Ordering::AcqRel) < level
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_feature_is_supported_from_its_level_on() {
        let formats = FormatLevels::new(NEWEST_LEVEL);
        assert_eq!((formats.in_force(), formats.supports(Feature::Statements)), (4, false));
        assert!(formats.raise(5));
        assert_eq!((formats.in_force(), formats.supports(Feature::Statements)), (5, true));
    }
}
