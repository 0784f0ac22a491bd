//! The package's integration tests, in one executable so that they are linked once.

mod hosts;
mod links;
