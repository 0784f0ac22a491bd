//! The package's integration tests, in one executable so that they are linked once.

// Proving that a whole node's future is `Send` goes deeper than the default.
#![recursion_limit = "256"]

mod agreement;
mod audit;
mod changes;
mod consensus;
mod disk;
mod edges;
mod engine;
mod faults;
mod large_change;
mod leaving;
mod mesh;
mod nodes;
mod placement;
mod restore;
mod short_budgets;
mod shutdown;
mod stranding;
mod streams;
mod upgrade;
mod usage;
mod whole_mesh;
mod write_ahead_log;
