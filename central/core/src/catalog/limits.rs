//! Size limits of a configuration: every node must be able to load whatever central accepts.

use super::IndexedCatalog;

const MIB: usize = 1024 * 1024;

/// Maximum number of objects: about twice the 222,000 needed for 100,000 keys with a budget each, their tenants and
/// models.
pub const MAX_OBJECTS: usize = 500_000;

/// Largest configuration in bytes, as [`wire::codec::decoded_size`] counts them. A key with a budget takes about 200.
pub const MAX_SIZE: usize = 128 * MIB;

/// A configuration is too large.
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
}

/// Checks that `next` may follow `current`. A configuration that is over a limit already may shrink or
/// keep its size.
///
/// # Errors
/// The limit that `next` exceeds.
pub fn check_size(current: &IndexedCatalog, next: &IndexedCatalog) -> Result<(), CatalogSizeError> {
    let objects = next.object_count();
    let size = next.size();
    if objects > MAX_OBJECTS.max(current.object_count()) {
        return Err(CatalogSizeError::Objects(objects));
    }
    if size > MAX_SIZE.max(current.size()) {
        return Err(CatalogSizeError::Size(size));
    }
    Ok(())
}
