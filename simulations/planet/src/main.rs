//! Plays a planet of regions under public workloads, with Portolan's scheduling code and with others' policies; see
//! `docs/planet.md`. A seed decides a run whole, and gives every policy the same calls and the same faults.

#![expect(
    clippy::indexing_slicing,
    reason = "regions, replicas and calls are known by the indices they were made with"
)]
#![expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "a model's figures are rounded")]

mod baselines;
mod fault;
mod figures;
mod forecast;
mod inputs;
mod placement;
mod plot;
mod policy;
mod preloading;
mod server;
mod setup;
mod studies;
mod system;
mod table;
mod workload;
mod world;

use std::io::{self, Write as _};
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Parser, Subcommand};

use crate::inputs::DataSets;
use crate::policy::Policy;
use crate::setup::RunSetup;
use crate::studies::{Study, StudyRunner};
use crate::system::PlanetError;

/// Compares ways to schedule calls across regions. Prints tables of means and their 95 % confidence intervals.
#[derive(Debug, Parser)]
struct PlanetCli {
    /// The folder of traces and round trips.
    #[arg(long, global = true, default_value = "../shared/data")]
    data: PathBuf,
    /// How many seeds to play.
    #[arg(long, global = true, default_value_t = 5, value_parser = clap::value_parser!(u16).range(1..))]
    seeds: u16,
    /// The first of them. Those below 100 were used for tuning.
    #[arg(long, global = true, default_value_t = 101)]
    first_seed: u32,
    /// Play these policies, not the usual ones.
    #[arg(long, global = true, value_delimiter = ',')]
    policies: Vec<Policy>,
    /// Write plots into this folder.
    #[arg(long, global = true)]
    plots: Option<PathBuf>,
    #[command(subcommand)]
    command: PlanetCommand,
}

#[derive(Debug, Subcommand)]
enum PlanetCommand {
    /// Plays one set-up.
    Run(RunSetup),
    /// Makes parts of the report.
    Study {
        /// Which.
        #[arg(required = true)]
        studies: Vec<Study>,
    },
    /// Writes the placement problems as integer programs in the LP format, for an exact solver.
    Export {
        /// Into this folder.
        folder: PathBuf,
    },
}

fn main() -> ExitCode {
    match run(PlanetCli::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            writeln!(io::stderr(), "{error}").ok();
            ExitCode::FAILURE
        }
    }
}

fn run(
    PlanetCli { data, seeds, first_seed, policies, plots, command }: PlanetCli,
) -> Result<(), PlanetError> {
    let seeds = u64::from(first_seed)..u64::from(first_seed) + u64::from(seeds);
    let lab = StudyRunner { inputs: DataSets::load(&data)?, seeds, policies, plots };
    let print = |table| writeln!(io::stdout(), "{table}").map_err(PlanetError::Print);
    match command {
        PlanetCommand::Run(setup) => print(lab.compare(&setup)),
        PlanetCommand::Study { studies } => {
            studies.into_iter().try_for_each(|study| lab.study(study)?.into_iter().try_for_each(print))
        }
        PlanetCommand::Export { folder } => placement::export(&lab, &folder),
    }
}

#[cfg(test)]
mod tests;
