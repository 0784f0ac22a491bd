//! Validation of the configuration: consistency checks and size limits.

mod check;
mod compatibility;
pub(crate) mod guard_reach;
mod indexed;
mod inference;
pub mod limits;
pub(crate) mod references;
mod tenant_index;
mod tenant_sizes;
pub(crate) mod url;

pub use check::{CatalogProblem, check, missing_credentials};
pub use indexed::IndexedCatalog;
