//! Operator commands, which call central's admin API.

pub(crate) mod admin_tokens;
pub(crate) mod audit;
mod bills;
mod budgets;
pub(crate) mod cache;
pub(crate) mod capture;
pub(crate) mod catalog;
pub(crate) mod console;
pub(crate) mod content;
mod decisions;
pub(crate) mod dns;
pub(crate) mod edit;
pub(crate) mod events;
pub(crate) mod explain;
pub(crate) mod guardrails;
pub(crate) mod identities;
pub(crate) mod keys;
mod leases;
mod ledger;
pub(crate) mod limits;
pub(crate) mod login;
pub(crate) mod mcp;
mod members;
pub(crate) mod objects;
pub(crate) mod operator;
pub(crate) mod people;
pub(crate) mod placement;
pub(crate) mod problems;
mod receipts;
mod refusal;
pub(crate) mod regions;
pub(crate) mod removal;
pub(crate) mod replica_tokens;
pub(crate) mod reprice;
pub(crate) mod requests;
pub(crate) mod rollout;
pub(crate) mod route;
pub(crate) mod status;
pub(crate) mod storage;
mod usage;
pub(crate) mod usage_store;
pub(crate) mod whoami;

use std::future::Future;

use base::RequestId;
use runtime::Host;
use serde::Serialize;

use crate::args::{self, AdminArgs, BillsCommand, LedgerCommand, ReportArgs};
use crate::client::AdminClient;
use crate::confirm::confirm;
use crate::context::{Identity, MeshAccess, resolve};
use crate::failure::{CliError, CliResult};
use crate::{environment, out, process};

pub(crate) fn status(report: &ReportArgs, all: bool, history: bool) -> CliResult {
    with_admin(&report.reach, |admin| async move { status::show(&admin, report.json, all, history).await })
}

pub(crate) fn plan(files: &args::FileArgs, fails_on_drift: bool, report: &ReportArgs) -> CliResult {
    with_admin(
        &report.reach,
        |admin| async move { catalog::plan(&admin, files, fails_on_drift, report).await },
    )
}

pub(crate) fn apply(
    files: &args::FileArgs,
    note: &str,
    base: Option<u64>,
    yes: bool,
    report: &ReportArgs,
) -> CliResult {
    with_admin(&report.reach, |admin| async move {
        catalog::apply(&admin, files, note, base, yes, report.json).await
    })
}

pub(crate) fn get(kind: Option<&str>, name: Option<&str>, report: &ReportArgs) -> CliResult {
    with_admin(&report.reach, |admin| async move { catalog::get(&admin, kind, name, report.json).await })
}

pub(crate) fn epochs(report: &ReportArgs) -> CliResult {
    with_admin(&report.reach, |admin| async move { catalog::epochs(&admin, report.json).await })
}

pub(crate) fn export(take_over: bool, report: &ReportArgs) -> CliResult {
    with_admin(&report.reach, |admin| async move { catalog::export(&admin, take_over, report.json).await })
}

pub(crate) fn rollback(options: &args::rollback::RollbackArgs) -> CliResult {
    with_admin(&options.report.reach, |admin| async move { catalog::rollback(&admin, options).await })
}

pub(crate) fn ledger(command: &LedgerCommand) -> CliResult {
    match command {
        LedgerCommand::Check(report) => {
            with_admin(&report.reach, |admin| async move { ledger::check(&admin, report.json).await })
        }
        LedgerCommand::AcceptTime(report) => {
            with_admin(&report.reach, |admin| async move { ledger::accept_time(&admin, report.json).await })
        }
        LedgerCommand::Crashes(report) => {
            with_admin(&report.reach, |admin| async move { decisions::crashes(&admin, report.json).await })
        }
        LedgerCommand::Refund(options) => {
            with_admin(&options.report.reach, |admin| async move { decisions::refund(&admin, options).await })
        }
        LedgerCommand::Decisions(report) => {
            with_admin(&report.reach, |admin| async move { decisions::list(&admin, report.json).await })
        }
    }
}

pub(crate) fn leases(options: &args::Leases) -> CliResult {
    if let Some(args::LeasesCommand::Lost { edge, refund, life, reason, id, confirm: ask, report }) =
        &options.command
    {
        let lost = decisions::request(reason, *refund, *life, id.clone());
        return with_admin(&report.reach, |admin| async move {
            let effect = if *refund { "release its credit" } else { "count its credit as spent" };
            confirm(
                &format!("Declare {edge} permanently lost in the mesh at {}, and {effect}?", admin.address()),
                ask.yes,
            )?;
            decisions::lost(&admin, edge, &lost, report.json).await
        });
    }
    with_admin(&options.report.reach, |admin| async move { leases::leases(&admin, options).await })
}

pub(crate) fn show_budgets(only: Option<&base::Name>, report: &ReportArgs) -> CliResult {
    with_admin(&report.reach, |admin| async move { budgets::show(&admin, only, report.json).await })
}

pub(crate) fn list_budgets(report: &ReportArgs) -> CliResult {
    with_admin(&report.reach, |admin| async move { budgets::list(&admin, None, report.json).await })
}

pub(crate) fn correct_budget(options: &args::CorrectArgs) -> CliResult {
    with_admin(&options.report.reach, |admin| async move { budgets::correct(&admin, options).await })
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

pub(crate) fn level(to: u16, report: &ReportArgs) -> CliResult {
    with_admin(&report.reach, |admin| async move { catalog::raise_level(&admin, to, report.json).await })
}

pub(crate) fn members(command: args::Members) -> CliResult {
    match command {
        args::Members::List(report) => {
            with_admin(&report.reach, |admin| async move { members::list(&admin, report.json).await })
        }
        args::Members::Add { id, name, region, mesh_address, replaces, no_vote, report } => {
            let new = members::add_request(id, name, region, mesh_address, replaces, no_vote);
            with_admin(&report.reach, |admin| async move { members::add(&admin, &new, report.json).await })
        }
        args::Members::Remove { id, confirm: ask, report } => with_admin(&report.reach, |admin| async move {
            confirm(
                &format!("Permanently remove member {id} from the mesh at {}?", admin.address()),
                ask.yes,
            )?;
            members::remove(&admin, id, report.json).await
        }),
        args::Members::Transfer { to, report } => {
            with_admin(&report.reach, |admin| async move { members::transfer(&admin, to, report.json).await })
        }
    }
}

/// Runs `work` with an admin client for the selected mesh.
pub(crate) fn with_admin<F: Future<Output = CliResult>>(
    reach: &AdminArgs,
    work: impl FnOnce(AdminClient) -> F,
) -> CliResult {
    process::block_on(async { work(admin_client(reach).await?.showing_progress()).await })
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
fn print_json(response: &impl Serialize) -> CliResult {
    out::line(serde_json::to_string_pretty(response).map_err(CliError::local)?);
    Ok(())
}
