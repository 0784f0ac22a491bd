//! `portolan nodes replace`, `portolan regions remove` and `portolan recover`. Central does the work, so an interrupted
//! command leaves nothing half done.

use std::time::Duration;

use base::Name;
use central_api::{RecoveryRequest, RecoveryResponse, RemovalRequest, RemovalResponse, routes};
use runtime::Host;

use super::identities::{JoinTerms, join_line};
use crate::args::removal::{RecoverArgs, RemoveRegionArgs, ReplaceArgs};
use crate::client::AdminClient;
use crate::confirm::{confirm, will_ask};
use crate::failure::{CliError, CliResult, ExitReason};
use crate::out;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Longer than central waits for an edge to stop.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(20 * 60);
/// The time for surviving edges to report after a recovery.
const REPORT_TIMEOUT: Duration = Duration::from_secs(20);

pub fn replace(options: &ReplaceArgs) -> CliResult {
    options.report.run(async |admin| {
        let request = RemovalRequest { machine: Some(options.machine.clone()), ..RemovalRequest::default() };
        let removal = begin(admin, &request, options.confirm.yes).await?;
        wait_for_removal(admin, &removal).await?;
        out::stderr_line(format_args!("Removed and revoked {}.", nodes_of(&removal)));
        for edge in &removal.edges {
            let command = format!("portolan budgets leases lost {edge} --refund");
            out::stderr_line(format_args!("Any credit that it held stays reserved; `{command}` frees it."));
        }
        let terms = JoinTerms { edge_only: removal.members.is_empty(), ..JoinTerms::default() };
        let line = join_line(admin, &removal.region, terms).await?;
        out::report(options.report.json, &line, || {
            let expires = out::utc(line.expires);
            out::stderr_line(format_args!(
                "Run this on the new machine in {}, before {expires}:",
                line.region
            ));
            out::line(&line.command);
        })
    })
}

pub(crate) fn remove_region(options: &RemoveRegionArgs) -> CliResult {
    options.report.run(async |admin| {
        let region = &options.region;
        let request = RemovalRequest {
            region: Some(region.clone()),
            force: options.force,
            ..RemovalRequest::default()
        };
        let removal = begin(admin, &request, options.confirm.yes).await?;
        // A new client also has the members that the response has just listed.
        let admin = super::admin_client(&options.report.reach).await?;
        let outcome = match wait_for_removal(&admin, &removal).await {
            Ok(()) => format!("Removed region {region}, and revoked {}.", nodes_of(&removal)),
            Err(failure)
                if failure.has_reason(ExitReason::Unreachable) && removal.members.contains(&removal.node) =>
            {
                format!(
                    "{} no longer answers. The other members finish removing region {region}.",
                    removal.node
                )
            }
            Err(failure) if failure.message().contains("revoked") => {
                format!(
                    "Your credentials have ended with region {region}. The other members finish removing it."
                )
            }
            Err(failure) => return Err(failure),
        };
        out::report(options.report.json, &removal, || {
            out::line(outcome);
            if options.force {
                out::line(
                    "Stored objects that could not move are given up. \
                                    `portolan budgets leases` lists any reserved credit.",
                );
            }
            for model in &removal.models {
                out::line(format_args!(
                    "Model {model} still lists replicas in {region}, which get no requests."
                ));
            }
        })
    })
}

async fn begin(
    admin: &AdminClient,
    request: &RemovalRequest,
    yes: bool,
) -> Result<RemovalResponse, CliError> {
    let hint =
        "if a majority of central is lost for good, run `portolan recover` on a surviving machine first";
    if will_ask(yes) {
        let dry_run = RemovalRequest { dry_run: true, ..request.clone() };
        let plan = admin.send(routes::BEGIN_REMOVAL, &dry_run).await.map_err(if_unreachable(hint))?;
        show_credentials(&plan);
        if !plan.credentials.is_empty() {
            out::stderr_line("To keep them, first run `portolan auth transfer --from MACHINE-operator`.");
        }
        confirm(&format!("Permanently remove and revoke {}?", nodes_of(&plan)), yes)?;
        return admin.send(routes::BEGIN_REMOVAL, request).await.map_err(if_unreachable(hint));
    }
    admin.send(routes::BEGIN_REMOVAL, request).await.inspect(show_credentials).map_err(if_unreachable(hint))
}

async fn wait_for_removal(admin: &AdminClient, removal: &RemovalResponse) -> CliResult {
    let target = &removal.target;
    let hint = "central continues the removal; repeat the command to follow it";
    let host = Host::real();
    let deadline = host.now() + REMOVAL_TIMEOUT;
    let mut shown = String::new();
    while host.now() < deadline {
        let pending = admin.call(routes::LIST_REMOVALS).await.map_err(if_unreachable(hint))?;
        let Some(row) = pending.into_iter().find(|row| row.target == *target) else {
            let nodes = admin.call(routes::LIST_NODES).await.map_err(if_unreachable(hint))?;
            if nodes.iter().any(|node| removal.edges.contains(&node.name) && node.state != "revoked") {
                return Err(CliError::new(
                    ExitReason::Refused,
                    format!("the removal of {target} was cancelled"),
                ));
            }
            return Ok(());
        };
        if let Some(obstacle) = row.obstacle {
            return Err(CliError::new(ExitReason::Refused, format!("{target} is drained, but not removed: {obstacle}"))
                .hint("central continues once the objects can move; cancel with `portolan regions resume`, or give them up with --force"));
        }
        if row.step != shown {
            out::stderr_line(format_args!("{target}: {}", row.step));
            shown = row.step;
        }
        host.sleep(POLL_INTERVAL).await;
    }
    Err(CliError::new(ExitReason::Inconclusive, format!("{target} is still {shown}")).hint(hint))
}

pub fn recover(options: &RecoverArgs) -> CliResult {
    let hint = "start a surviving machine as usual, which needs no majority, and repeat this there; if no member \
                survives, use `portolan backup restore`";
    options.report.run(async |admin| recover_at(admin, options).await).map_err(if_unreachable(hint))
}

async fn recover_at(admin: &AdminClient, options: &RecoverArgs) -> CliResult {
    let asks = !options.dry_run && will_ask(options.confirm.yes);
    // Silent members may be a majority that is only cut off, and a recovery stops them for good.
    let is_unconfirmed = !options.dry_run && !asks && !options.confirm.yes && options.lost.is_empty();
    let dry_run = options.dry_run || asks || is_unconfirmed;
    let request =
        RecoveryRequest { lost: options.lost.clone(), dry_run, keep_credentials: options.keep_credentials };
    let mut response = admin.send(routes::RECOVER_MAJORITY, &request).await?;
    for line in consequences(&response) {
        if options.report.json || asks { out::stderr_line(line) } else { out::line(line) }
    }
    if is_unconfirmed {
        return Err(CliError::new(ExitReason::Usage, "nothing was changed: there is no terminal to ask at")
            .hint("if those machines are stopped for good, name them with --lost, or add --yes"));
    }
    if asks {
        confirm("Are the lost machines stopped for good, and should central continue without them?", false)?;
        response = admin
            .send(
                routes::RECOVER_MAJORITY,
                &RecoveryRequest { lost: response.lost, dry_run: false, ..request },
            )
            .await?;
    }
    if !options.dry_run {
        wait_for_reports(admin).await?;
    }
    out::report(options.report.json, &response, || {
        out::line(if options.dry_run {
            "Nothing was changed."
        } else {
            "Central has recovered. Add machines with `portolan regions add REGION`, and take a backup."
        });
    })
}

fn consequences(response: &RecoveryResponse) -> Vec<String> {
    let RecoveryResponse { leader, survivors, lost, silent_edges, epoch, edge_epoch, credentials } = response;
    let mut lines = vec![
        format!("Surviving members: {}. Central continues from the log of {leader}.", listed(survivors)),
        format!("Lost nodes, whose certificates end: {}.", listed(lost)),
        "What may be lost:".to_owned(),
        format!("  - Changes and receipts that had not reached {leader}. Edges report their spending and revoked keys;"),
        "    repeat any other change from just before the outage, such as a revoked token or role.".to_owned(),
        "  - The last receipts of lost edges. Their known credit stays reserved: see `portolan budgets leases`.".to_owned(),
        "  - The last grants to edges that do not answer. Strict budgets can be overspent by that credit.".to_owned(),
    ];
    if let Some(newer) = edge_epoch.filter(|newer| newer > epoch) {
        lines.push(format!("  - Configuration: an edge has version {newer}, and this member only {epoch}. Apply your files again."));
    }
    if !credentials.is_empty() {
        lines.push(format!(
            "  - Without --keep-credentials, what the lost machines' operators created: {}.",
            credentials.join(", ")
        ));
    }
    if !silent_edges.is_empty() {
        lines.push(format!("Edges that do not answer, and may attach later: {}.", listed(silent_edges)));
    }
    lines
}

/// Waits until strict budgets grant credit again.
async fn wait_for_reports(admin: &AdminClient) -> CliResult {
    let host = Host::real();
    let deadline = host.now() + REPORT_TIMEOUT;
    loop {
        let awaited = admin.call(routes::GET_STATUS).await?.awaited_edges;
        if awaited.is_empty() {
            return Ok(());
        }
        if host.now() >= deadline {
            let message = format!("central has recovered, but strict budgets wait for {}", listed(&awaited));
            return Err(CliError::new(ExitReason::CheckFailed, message).hint(
                "start each, or run `portolan budgets leases lost EDGE --reason WHY` for one that is gone",
            ));
        }
        host.sleep(POLL_INTERVAL).await;
    }
}

fn show_credentials(removal: &RemovalResponse) {
    if !removal.credentials.is_empty() {
        out::stderr_line(format_args!(
            "These end with the operators of the machines: {}.",
            removal.credentials.join(", ")
        ));
    }
}

fn if_unreachable(hint: &'static str) -> impl Fn(CliError) -> CliError {
    move |failure| if failure.has_reason(ExitReason::Unreachable) { failure.hint(hint) } else { failure }
}

fn nodes_of(removal: &RemovalResponse) -> String {
    listed(&[removal.members.as_slice(), removal.edges.as_slice()].concat())
}

fn listed(names: &[Name]) -> String {
    names.iter().map(Name::as_str).collect::<Vec<_>>().join(", ")
}
