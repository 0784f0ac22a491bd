//! The package's integration tests, in one executable so that they are linked once.

mod commands;
mod preload;
mod serve;
mod up;
