//! The package's integration tests, in one executable so that they are linked once.

mod budget;
mod changes;
mod configuration;
mod dialects;
mod edges;
mod failures;
mod faults;
mod geodns;
mod hierarchy;
mod idempotency;
mod keys;
mod lifecycle;
mod lines;
mod lost;
mod members;
mod northbound;
mod operating;
mod overhead;
mod regions;
mod rotation;
mod serves;
mod tidy;
mod traces;
mod uploads;
mod upstream;
mod usage;
