//! The configuration: whether it is consistent, and whether it is within the size limits.

mod check;
mod compatibility;
mod indexed;
pub mod limits;
pub(crate) mod references;
pub(crate) mod url;

pub use check::{CatalogProblem, check, missing_credentials};
pub use indexed::IndexedCatalog;
