//! The simulator's command line. Runs scenarios with one or many seeds, and reports each failing seed with the command
//! that replays it.

mod mutants;
mod output;
mod real;
mod run;
mod shrink;
mod sweep;

use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Parser, Subcommand};
use thiserror::Error;

use crate::files;
use crate::real::RealError;
use crate::scenario::{RoundTrips, Scenario, ScenarioError};

/// Run scenarios against a simulated mesh.
#[derive(Debug, Parser)]
#[command(name = "simulations", version)]
pub struct SimulatorCli {
    #[command(subcommand)]
    command: SimulatorCommand,
}

#[derive(Debug, Subcommand)]
enum SimulatorCommand {
    /// Run one scenario with many seeds.
    Run(run::RunArgs),
    /// Run one seed or schedule twice and compare the histories.
    Replay(run::ReplayArgs),
    /// Run one scenario with real processes, in network namespaces when run as root.
    Real(real::RealArgs),
    /// Minimize a schedule that violates an invariant.
    Shrink(shrink::ShrinkArgs),
    /// Run all scenarios with new seeds for a given time.
    Sweep(sweep::SweepArgs),
    /// Inject known bugs (mutants) into the product and search for seeds that detect them.
    Mutants(mutants::MutantsArgs),
}

/// Location and contents of the report.
#[derive(Clone, Debug, clap::Args)]
struct ReportArgs {
    /// Directory for the report and the schedules of failed runs.
    #[arg(long, default_value = "target/simulations")]
    out: PathBuf,
    /// An earlier `report.json` to compare with.
    #[arg(long)]
    compare: Option<PathBuf>,
    /// Seed whose timeline the report plots. Default: the worst run.
    #[arg(long)]
    draw: Option<u64>,
}

/// A command failed.
#[derive(Debug, Error)]
pub enum CliError {
    /// A scenario file.
    #[error(transparent)]
    Scenario(#[from] ScenarioError),
    /// A file cannot be read or written.
    #[error("{path}")]
    File {
        /// Which.
        path: String,
        /// Why.
        source: io::Error,
    },
    /// A schedule is none.
    #[error("{path} is no schedule")]
    Schedule {
        /// Which.
        path: String,
        /// Why.
        source: serde_json::Error,
    },
    /// A report is none.
    #[error("{path} is no report; one is written as report.json by `run` and `sweep`")]
    Report {
        /// Which.
        path: String,
        /// Why.
        source: serde_json::Error,
    },
    /// What was asked makes no sense.
    #[error("{0}")]
    Asked(String),
    /// A run with real processes.
    #[error("no run with real processes")]
    Real(#[from] RealError),
    /// Standard output is gone.
    #[error("standard output")]
    Output(#[from] io::Error),
}

/// The scenario at `file`, with the round trips of a table where there is one.
fn scenario(file: &Path, rtt: Option<&Path>) -> Result<Scenario, CliError> {
    let mut scenario = Scenario::load(file)?;
    if let Some(rtt) = rtt {
        let name = rtt.display().to_string();
        let text = files::read(rtt).map_err(|source| CliError::File { path: name.clone(), source })?;
        let laid = RoundTrips::parse(&text).and_then(|table| table.lay(&mut scenario));
        laid.map_err(|what| CliError::Asked(format!("{name}: {what}")))?;
    }
    Ok(scenario)
}

/// Does what was asked; the exit code is 1 when something was violated, 2 when it could not be done, 3 when a
/// real run is void.
pub fn main(arguments: SimulatorCli) -> ExitCode {
    let done = match arguments.command {
        SimulatorCommand::Real(real) => return end(real.run()),
        SimulatorCommand::Run(run) => run.run(),
        SimulatorCommand::Replay(replay) => replay.run(),
        SimulatorCommand::Shrink(shrink) => shrink.run(),
        SimulatorCommand::Sweep(sweep) => sweep.run(),
        SimulatorCommand::Mutants(mutants) => mutants.run(),
    };
    end(done.map(|is_well| if is_well { ExitCode::SUCCESS } else { ExitCode::FAILURE }))
}

fn end(done: Result<ExitCode, CliError>) -> ExitCode {
    match done {
        Ok(code) => code,
        Err(error) => {
            // Nowhere is left to complain when standard error is gone.
            drop(writeln!(io::stderr(), "{}", crate::deployment::chain(&error)));
            ExitCode::from(2)
        }
    }
}
