//! `portolan models prices`: imports prices from public catalogues into configuration, and checks them for drift.
//!
//! Only these commands download a catalogue. Nodes never do, so a price changes only with an `apply`.

mod check;
mod configured;
mod edit;
mod genai;
mod import;
pub(crate) mod listing;
pub(crate) mod litellm;
mod models_dev;
mod plausible;
pub(crate) mod rates;
mod refresh;
pub(crate) mod services;
pub(crate) mod source;
#[cfg(test)]
mod tests;
mod update;

use crate::args::PricesCommand;
use crate::failure::CliResult;

pub(crate) fn run(command: &PricesCommand) -> CliResult {
    match command {
        PricesCommand::Import(options) => import::run(options),
        PricesCommand::Check(options) => check::run(options),
        PricesCommand::Update(options) => update::run(options),
    }
}

/// The current time in RFC 3339 and UTC. Such times sort as text.
pub(crate) fn now() -> String {
    let now = crate::process::block_on(async { Ok(runtime::Host::real().wall().as_millis()) });
    crate::out::utc(now.unwrap_or_default()).replace(' ', "T")
}
