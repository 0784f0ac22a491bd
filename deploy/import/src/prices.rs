//! `portolan models prices`: imports prices from public catalogues into configuration, and checks them for drift.
//!
//! Only these commands download a catalogue. Nodes never do, so a price changes only with an `apply`.

mod check;
mod configured;
mod edit;
mod genai;
mod import;
pub(crate) mod listing;
pub mod litellm;
mod models_dev;
mod plausible;
pub(crate) mod rates;
mod refresh;
pub mod services;
pub mod source;
#[cfg(test)]
mod tests;
mod update;

use commands::args::PricesCommand;
use commands::failure::CliResult;

pub fn run(command: &PricesCommand) -> CliResult {
    match command {
        PricesCommand::Import(options) => import::run(options),
        PricesCommand::Check(options) => check::run(options),
        PricesCommand::Update(options) => update::run(options),
    }
}

/// The current time in RFC 3339 and UTC. Such times sort as text.
pub fn now() -> String {
    let now = commands::process::block_on(async { Ok(runtime::Host::real().wall()) });
    commands::out::utc(now.unwrap_or_default()).replace(' ', "T")
}
