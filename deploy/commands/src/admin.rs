//! Operator commands, which call central's admin API.

pub mod admin_tokens;
pub mod audit;
pub mod bills;
pub mod budgets;
pub mod cache;
pub mod capture;
pub mod catalog;
pub mod console;
pub mod content;
mod decisions;
pub mod dns;
pub mod edit;
pub mod events;
pub mod explain;
pub mod guardrails;
pub mod identities;
pub mod keys;
pub mod leases;
pub mod ledger;
pub mod limits;
pub mod login;
pub mod mcp;
pub mod members;
pub mod objects;
pub mod operator;
pub mod people;
pub mod placement;
pub mod problems;
pub mod receipts;
mod refusal;
pub mod regions;
pub mod removal;
pub mod replica_tokens;
pub mod reprice;
pub mod requests;
pub mod rollout;
pub mod route;
pub mod status;
pub mod storage;
pub mod usage;
pub mod usage_store;
pub mod whoami;

use runtime::Host;
use serde::Serialize;

use crate::args::{AdminArgs, ReportArgs};
use crate::client::AdminClient;
use crate::context::{Identity, MeshAccess, resolve};
use crate::failure::{CliError, CliResult};
use crate::{environment, out, process};

impl ReportArgs {
    /// Runs `work` with an admin client for the selected mesh.
    pub fn run(&self, work: impl AsyncFnOnce(&mut AdminClient) -> CliResult) -> CliResult {
        self.reach.run(work)
    }
}

impl AdminArgs {
    /// Runs `work` with an admin client for the selected mesh.
    pub fn run(&self, work: impl AsyncFnOnce(&mut AdminClient) -> CliResult) -> CliResult {
        process::block_on(async { work(&mut admin_client(self).await?.showing_progress()).await })
    }
}

async fn admin_client(reach: &AdminArgs) -> Result<AdminClient, CliError> {
    let MeshAccess { admin: nodes, identity, members } = resolve(reach)?;
    match identity {
        Identity::Certificate(dir) => {
            let host = Host::real();
            let credentials = operator::load_credentials(&host, &dir).await?;
            let admin = AdminClient::new(&host, &nodes, &credentials)?.learning(members);
            Box::pin(operator::renew_if_due(&host, &admin, &dir, &credentials)).await;
            Ok(admin)
        }
        Identity::Bearer(bearer, ca) => {
            AdminClient::without_certificate(&environment::node_host(), &nodes, ca.as_deref(), bearer)
                .map(|admin| admin.learning(members))
        }
    }
}

/// Prints a response as JSON.
pub fn print_json(response: &impl Serialize) -> CliResult {
    out::report(true, response, || {})
}
