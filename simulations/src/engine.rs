//! The simulation engine: runs a scenario ([`run()`]) in a [`World`] of [`Machine`]s and returns an [`EngineReport`].
//!
//! Runs are deterministic because each has a fresh thread, C library entropy and clocks replaced by `simulation_hooks`,
//! a seeded scheduler, one event heap ordered by time and sequence number, and one entropy stream per host. Anything
//! that bypasses a host counts as a leak and fails the run.

mod capture;
mod clock;
mod disk;
mod entropy;
mod leaks;
mod log;
mod machine;
mod network;
mod process_task;
mod run;
mod trace;
mod world;

pub use capture::PacketCapture;
pub use disk::{DiskFaults, PowerLoss};
pub use leaks::Leaks;
pub use log::LogLine;
pub use machine::Machine;
pub use network::{CutMode, Link, Reorder};
pub(crate) use network::{LinkDecision, LinkState};
pub use run::{CaptureFile, EngineError, EngineOptions, EngineReport, run, run_twice};
pub use simulation_hooks::Random;
pub use trace::{PacketTrace, TracedPacket};
pub use world::World;
