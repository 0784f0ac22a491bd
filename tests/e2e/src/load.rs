//! The load tool: a mock upstream, and loads that measure a gateway from outside.
//!
//! Every load is bounded in count and duration and targets only loopback addresses. The tool measures latency itself
//! and reads the CPU time and memory of the gateway's processes from the kernel.

mod calls;
mod connection;
mod mock;
mod process;
mod report;
mod steady;
mod streams;
mod target;

use std::process::ExitCode;

use clap::{Parser, Subcommand};

use crate::client::ClientError;

/// Loads a gateway on this machine and measures it.
#[derive(Debug, Parser)]
#[command(name = "load")]
struct LoadCli {
    #[command(subcommand)]
    command: LoadCommand,
}

#[derive(Debug, Subcommand)]
enum LoadCommand {
    /// A cheap OpenAI upstream with fixed replies.
    Mock(mock::MockOptions),
    /// Many short calls: calls per second, latency, CPU per call.
    Calls(calls::CallsOptions),
    /// Many parallel streams: CPU per chunk, memory per stream, delay of chunks.
    Streams(streams::StreamsOptions),
    /// A steady load of calls and streams that tells each failure, for tests that kill nodes.
    Steady(steady::SteadyOptions),
}

/// The whole program.
pub fn main() -> ExitCode {
    let cli = LoadCli::parse();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let outcome: Result<(), ClientError> = runtime.block_on(async {
        match cli.command {
            LoadCommand::Mock(options) => mock::run(options).await,
            LoadCommand::Calls(options) => calls::run(&options).await,
            LoadCommand::Streams(options) => streams::run(options).await,
            LoadCommand::Steady(options) => steady::run(options).await,
        }
    });
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            report::complain(&error.to_string());
            ExitCode::FAILURE
        }
    }
}
