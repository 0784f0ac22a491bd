//! The data directory and the configuration files of `portolan serve`, which other commands also read.

pub mod directory;
pub(crate) mod preview;
pub mod reconcile;
