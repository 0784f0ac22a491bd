//! Size limits of a configuration: every node must be able to load whatever central accepts.

use base::Feature;
use base::level::FIRST_LEVEL;
use wire::codec::{self, MAX_MESSAGE};

use super::IndexedCatalog;
use crate::CatalogChange;

const MIB: usize = 1024 * 1024;

/// Maximum number of objects: about twice the 222,000 needed for 100,000 keys with a budget each, their tenants and
/// models.
pub const MAX_OBJECTS: usize = 500_000;

/// Largest configuration in bytes, as [`codec::decoded_size`] counts them. A key with a budget takes about 200.
pub const MAX_SIZE: usize = 128 * MIB;

/// Largest configuration or change at level 1, where each travels as one message. The margin is for the message's other
/// fields and for the list of nodes in an edge's saved file.
pub const MAX_SIZE_AT_LEVEL_1: usize = MAX_MESSAGE - MAX_MESSAGE / 64;

/// A configuration or a change is too large, or needs a higher level.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CatalogSizeError {
    /// The configuration has more than [`MAX_OBJECTS`] objects.
    #[error(
        "the configuration would have {0} objects, and the limit is {MAX_OBJECTS}; remove unused objects"
    )]
    Objects(usize),
    /// The configuration is larger than [`MAX_SIZE`].
    #[error("the configuration would take {0} bytes, and the limit is {MAX_SIZE}; remove unused objects")]
    Size(usize),
    /// The configuration is larger than a node at level 1 can load.
    #[error(
        "the configuration would take {0} bytes, and the limit at level 1 is {MAX_SIZE_AT_LEVEL_1}; upgrade every node, \
         then run `portolan nodes level 2`"
    )]
    SizeAtLevel1(usize),
    /// The change is larger than a node at level 1 can read from one log entry.
    #[error(
        "the change takes {0} bytes, and the limit at level 1 is {MAX_SIZE_AT_LEVEL_1}; apply it in parts, or upgrade \
         every node and run `portolan nodes level 2`"
    )]
    ChangeAtLevel1(usize),
    /// Edges report learned speeds only from level 3 on.
    #[error(
        "below level 3, `serving.speed` is required with `placement`; add it, or upgrade every node and run \
         `portolan nodes level 3`"
    )]
    PlacementWithoutSpeed,
}

/// Checks that `next` may follow `current` in a mesh at `level`. A configuration that is over a limit already may shrink or
/// keep its size.
///
/// # Errors
/// The limit that `next` exceeds.
pub fn check_size(
    current: &IndexedCatalog,
    next: &IndexedCatalog,
    level: u16,
) -> Result<(), CatalogSizeError> {
    let objects = next.object_count();
    let size = next.size();
    if level == FIRST_LEVEL && size > MAX_SIZE_AT_LEVEL_1.max(current.size()) {
        return Err(CatalogSizeError::SizeAtLevel1(size));
    }
    let mut policies = next.models.values().map(|model| &model.serving);
    if !Feature::LearnedSpeed.exists_at(level)
        && policies.any(|serving| serving.placement.is_some() && serving.speed.is_none())
    {
        return Err(CatalogSizeError::PlacementWithoutSpeed);
    }
    if objects > MAX_OBJECTS.max(current.object_count()) {
        return Err(CatalogSizeError::Objects(objects));
    }
    if size > MAX_SIZE.max(current.size()) {
        return Err(CatalogSizeError::Size(size));
    }
    Ok(())
}

/// Checks that every central node of a mesh at `level` can read `change` from the log.
///
/// # Errors
/// [`CatalogSizeError::ChangeAtLevel1`]. From level 2 on, a large change is written as several entries.
pub fn check_change(change: &CatalogChange, level: u16) -> Result<(), CatalogSizeError> {
    if level > FIRST_LEVEL {
        return Ok(());
    }
    match codec::decoded_size(change) {
        size if size > MAX_SIZE_AT_LEVEL_1 => Err(CatalogSizeError::ChangeAtLevel1(size)),
        _fits => Ok(()),
    }
}
