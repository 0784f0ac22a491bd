//! The configuration: whether it is consistent, and whether it is within the size limits.

mod check;
mod indexed;
pub mod limits;
pub(crate) mod references;
mod speaks;
pub(crate) mod url;

pub use check::{Problem, check, unsealed};
pub use indexed::IndexedCatalog;
