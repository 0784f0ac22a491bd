//! Operator commands, which call central's admin API.

pub mod admin_tokens;
pub mod audit;
mod bills;
mod budgets;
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
mod leases;
mod ledger;
pub mod limits;
pub mod login;
pub mod mcp;
mod members;
pub mod objects;
pub mod operator;
pub mod people;
pub mod placement;
pub mod problems;
mod receipts;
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
mod usage;
pub mod usage_store;
pub mod whoami;

use std::future::Future;

use runtime::Host;
use serde::Serialize;

use crate::args::{self, AdminArgs, BillsCommand, LedgerCommand, ReportArgs};
use crate::client::AdminClient;
use crate::confirm::confirm;
use crate::context::{Identity, MeshAccess, resolve};
use crate::failure::{CliError, CliResult};
use crate::{environment, out, process};

pub fn status(report: &ReportArgs, all: bool, history: bool) -> CliResult {
    with_admin(&report.reach, |admin| async move { status::show(&admin, report.json, all, history).await })
}

pub fn plan(files: &args::FileArgs, fails_on_drift: bool, report: &ReportArgs) -> CliResult {
    with_admin(
        &report.reach,
        |admin| async move { catalog::plan(&admin, files, fails_on_drift, report).await },
    )
}

pub fn apply(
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

pub fn get(kind: Option<&str>, name: Option<&str>, report: &ReportArgs) -> CliResult {
    with_admin(&report.reach, |admin| async move { catalog::get(&admin, kind, name, report.json).await })
}

pub fn epochs(report: &ReportArgs) -> CliResult {
    with_admin(&report.reach, |admin| async move { catalog::epochs(&admin, report.json).await })
}

pub fn export(take_over: bool, report: &ReportArgs) -> CliResult {
    with_admin(&report.reach, |admin| async move { catalog::export(&admin, take_over, report.json).await })
}

pub fn rollback(options: &args::rollback::RollbackArgs) -> CliResult {
    with_admin(&options.report.reach, |admin| async move { catalog::rollback(&admin, options).await })
}

pub fn ledger(command: &LedgerCommand) -> CliResult {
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

pub fn leases(options: &args::Leases) -> CliResult {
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

pub fn show_budgets(only: Option<&base::Name>, report: &ReportArgs) -> CliResult {
    with_admin(&report.reach, |admin| async move { budgets::show(&admin, only, report.json).await })
}

pub fn list_budgets(report: &ReportArgs) -> CliResult {
    with_admin(&report.reach, |admin| async move { budgets::list(&admin, None, report.json).await })
}

pub fn correct_budget(options: &args::CorrectArgs) -> CliResult {
    with_admin(&options.report.reach, |admin| async move { budgets::correct(&admin, options).await })
}

pub fn usage(options: &args::Usage) -> CliResult {
    with_admin(&options.chosen.report.reach, |admin| async move { usage::show(&admin, options).await })
}

pub fn receipts(options: &args::Receipts) -> CliResult {
    with_admin(&options.chosen.report.reach, |admin| async move { receipts::show(&admin, options).await })
}

pub fn bills(command: &BillsCommand) -> CliResult {
    let BillsCommand::Check(options) = command;
    with_admin(&options.report.reach, |admin| async move { bills::check(&admin, options).await })
}

pub fn level(to: u16, report: &ReportArgs) -> CliResult {
    with_admin(&report.reach, |admin| async move { catalog::raise_level(&admin, to, report.json).await })
}

pub fn members(command: args::Members) -> CliResult {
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
pub fn with_admin<F: Future<Output = CliResult>>(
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
pub fn print_json(response: &impl Serialize) -> CliResult {
    out::line(serde_json::to_string_pretty(response).map_err(CliError::local)?);
    Ok(())
}
