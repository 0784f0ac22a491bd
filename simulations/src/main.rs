//! Runs scenarios against a simulated mesh; see `simulations/chaos.md`.
//!
//! It uses the system allocator: mimalloc draws entropy in the middle of a run, which would make the run irreproducible.

use std::process::ExitCode;

use clap::Parser as _;
use simulations::cli::{self, SimulatorCli};

fn main() -> ExitCode {
    cli::main(SimulatorCli::parse())
}
