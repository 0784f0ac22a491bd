//! Operator commands, which call central's admin API.

pub(crate) mod backup;
mod bills;
mod budgets;
pub(crate) mod catalog;
mod decisions;
pub(crate) mod explain;
pub(crate) mod identities;
mod leases;
mod ledger;
mod members;
mod placement;
mod receipts;
mod refusal;
pub(crate) mod regions;
pub(crate) mod status;
mod usage;

use std::future::Future;
use std::path::Path;

use base::RequestId;
use mesh::NodeCredentials;
use runtime::Host;
use serde::{Deserialize, Serialize};

use crate::args::{self, AdminArgs, BillsCommand, Keys, LedgerCommand, ReportArgs};
use crate::client::AdminClient;
use crate::failure::{CliError, CliResult, ExitReason};
use crate::files::MESH_INFO_FILE;
use crate::{files, node, out};

/// The fields of `mesh.json` that are needed to reach the admin API.
#[derive(Deserialize)]
struct MeshInfo {
    admin: Vec<String>,
    operator: std::path::PathBuf,
}

pub(crate) fn status(report: &ReportArgs, all: bool) -> CliResult {
    with_admin(&report.reach, |admin| async move { status::show(&admin, report.json, all).await })
}

pub(crate) fn plan(files: &args::FileArgs, reach: &AdminArgs) -> CliResult {
    with_admin(reach, |admin| async move { catalog::plan(&admin, files).await })
}

pub(crate) fn apply(files: &args::FileArgs, note: &str, base: Option<u64>, reach: &AdminArgs) -> CliResult {
    with_admin(reach, |admin| async move { catalog::apply(&admin, files, note, base).await })
}

pub(crate) fn get(kind: Option<&str>, name: Option<&str>, report: &ReportArgs) -> CliResult {
    with_admin(&report.reach, |admin| async move { catalog::get(&admin, kind, name, report.json).await })
}

pub(crate) fn epochs(report: &ReportArgs) -> CliResult {
    with_admin(&report.reach, |admin| async move { catalog::epochs(&admin, report.json).await })
}

pub(crate) fn rollback(epoch: u64, reach: &AdminArgs) -> CliResult {
    with_admin(reach, |admin| async move { catalog::rollback(&admin, epoch).await })
}

pub(crate) fn keys(command: &Keys) -> CliResult {
    let Keys::Revoke { name, reach } = command;
    with_admin(reach, |admin| async move { catalog::revoke(&admin, name).await })
}

pub(crate) fn ledger(command: &LedgerCommand) -> CliResult {
    match command {
        LedgerCommand::Check(report) => {
            with_admin(&report.reach, |admin| async move { ledger::check(&admin, report.json).await })
        }
        LedgerCommand::Crashes(report) => {
            with_admin(&report.reach, |admin| async move { decisions::crashes(&admin, report.json).await })
        }
        LedgerCommand::Refund(options) => {
            with_admin(&options.reach, |admin| async move { decisions::refund(&admin, options).await })
        }
        LedgerCommand::Decisions(report) => {
            with_admin(&report.reach, |admin| async move { decisions::list(&admin, report.json).await })
        }
    }
}

pub(crate) fn leases(options: &args::Leases) -> CliResult {
    if let Some(args::LeasesCommand::Lost { edge, refund, life, reason, id, reach }) = &options.command {
        let lost = decisions::request(reason, *refund, *life, id.clone());
        return with_admin(reach, |admin| async move { decisions::lost(&admin, edge, &lost).await });
    }
    with_admin(&options.report.reach, |admin| async move { leases::leases(&admin, options).await })
}

pub(crate) fn budgets(options: &args::Budgets) -> CliResult {
    if let Some(args::BudgetsCommand::Correct(correct)) = &options.command {
        return with_admin(&correct.reach, |admin| async move { budgets::correct(&admin, correct).await });
    }
    let (only, report) = (options.budget.as_ref(), &options.report);
    with_admin(&report.reach, |admin| async move { budgets::show(&admin, only, report.json).await })
}

pub(crate) fn usage(options: &args::Usage) -> CliResult {
    with_admin(&options.chosen.report.reach, |admin| async move { usage::show(&admin, options).await })
}

pub(crate) fn receipts(options: &args::Receipts) -> CliResult {
    with_admin(&options.chosen.report.reach, |admin| async move { receipts::show(&admin, options).await })
}

pub(crate) fn bills(command: &BillsCommand) -> CliResult {
    let BillsCommand::Check(options) = command;
    with_admin(&options.report.reach, |admin| async move { bills::check(&admin, options).await })
}

pub(crate) fn explain_refusal(request: RequestId, report: &ReportArgs) -> CliResult {
    with_admin(&report.reach, |admin| async move { refusal::explain(&admin, request, report.json).await })
}

pub(crate) fn level(to: u16, reach: &AdminArgs) -> CliResult {
    with_admin(reach, |admin| async move { catalog::raise_level(&admin, to).await })
}

pub(crate) fn members(command: args::Members) -> CliResult {
    match command {
        args::Members::List(report) => {
            with_admin(&report.reach, |admin| async move { members::list(&admin, report.json).await })
        }
        args::Members::Add { id, name, region, mesh_address, replaces, reach } => {
            let new = members::add_request(id, name, region, mesh_address, replaces);
            with_admin(&reach, |admin| async move { members::add(&admin, &new).await })
        }
        args::Members::Remove { id, reach } => {
            with_admin(&reach, |admin| async move { members::remove(&admin, id).await })
        }
        args::Members::Transfer { to, reach } => {
            with_admin(&reach, |admin| async move { members::transfer(&admin, to).await })
        }
    }
}

/// Runs `work` with an admin client for the selected mesh.
fn with_admin<F: Future<Output = CliResult>>(
    reach: &AdminArgs,
    work: impl FnOnce(AdminClient) -> F,
) -> CliResult {
    node::block_on(async {
        let host = Host::real();
        let (nodes, credentials) = resolve(reach)?;
        let credentials = load_credentials(&host, &credentials).await?;
        work(AdminClient::new(&host, &nodes, &credentials)?).await
    })
}

pub(crate) fn resolve(reach: &AdminArgs) -> Result<(Vec<String>, std::path::PathBuf), CliError> {
    if let Some(dir) = &reach.mesh {
        let path = dir.join(MESH_INFO_FILE);
        let text = files::read(&path).map_err(|failure| {
            failure.hint("pass the data directory of a running `portolan up` to --mesh")
        })?;
        let info: MeshInfo = serde_json::from_str(&text)
            .map_err(|error| CliError::new(ExitReason::Invalid, format!("{}: {error}", path.display())))?;
        return Ok((info.admin, info.operator));
    }
    match &reach.credentials {
        Some(credentials) if !reach.admin.is_empty() => Ok((reach.admin.clone(), credentials.clone())),
        Some(_) | None => Err(CliError::local("no mesh was specified").hint(
            "add --mesh DIR for a mesh started with `portolan up`, or --admin HOST:PORT,… and --credentials DIR",
        )),
    }
}

async fn load_credentials(host: &Host, dir: &Path) -> Result<NodeCredentials, CliError> {
    const HINT: &str = "create credentials with `portolan pki issue --role operator`";
    let credentials =
        NodeCredentials::load(host, dir).await.map_err(|error| CliError::local(error).hint(HINT))?;
    let identity = credentials.identity();
    if identity.role != base::Role::Operator {
        let message = format!(
            "{} holds the certificate of {identity}, which does not have the operator role",
            dir.display()
        );
        return Err(CliError::new(ExitReason::Refused, message).hint(HINT));
    }
    Ok(credentials)
}

/// Prints a response as JSON.
fn print_json(response: &impl Serialize) -> CliResult {
    out::line(serde_json::to_string_pretty(response).map_err(CliError::local)?);
    Ok(())
}
