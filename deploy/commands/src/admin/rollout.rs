//! `portolan routes rollout`.

use std::time::Duration;

use base::Name;
use central_api::{PromoteRolloutRequest, RolloutShareRequest, RolloutStatus, StartRolloutRequest, routes};
use central_core::rollouts::RolloutPhase;
use runtime::Host;
use serde::Serialize;

use super::{print_json, with_admin};
use crate::args::ReportArgs;
use crate::args::rollout::{NamedRollout, RolloutCommand, StartRolloutArgs};
use crate::client::AdminClient;
use crate::failure::{CliError, CliResult, ExitReason};
use crate::out::{self, Table, utc};

const POLL_INTERVAL: Duration = Duration::from_millis(500);

pub fn run(command: RolloutCommand) -> CliResult {
    match command {
        RolloutCommand::Start(options) => start(*options),
        RolloutCommand::List(report) | RolloutCommand::Status { name: None, report, .. } => list(&report),
        RolloutCommand::Status { name: Some(name), wait, report } => {
            with_admin(&report.reach, |admin| async move { status(&admin, &name, wait, report.json).await })
        }
        RolloutCommand::Set { rollout, share } => {
            change(&rollout, routes::SET_ROLLOUT_SHARE, &RolloutShareRequest { share })
        }
        RolloutCommand::Resume(rollout) => change(&rollout, routes::RESUME_ROLLOUT, &()),
        RolloutCommand::Promote { rollout, force } => {
            change(&rollout, routes::PROMOTE_ROLLOUT, &PromoteRolloutRequest { force })
        }
        RolloutCommand::Abort(rollout) => change(&rollout, routes::ABORT_ROLLOUT, &()),
    }
}

fn start(options: StartRolloutArgs) -> CliResult {
    let request = StartRolloutRequest {
        name: options.rollout.name.clone(),
        baseline: options.baseline,
        canary: options.canary,
        on: options.on,
        tenants: options.tenants,
        steps: options.steps,
        dwell_s: options.dwell,
        min_calls: options.min_calls,
        max_harm: options.max_harm,
        max_latency: options.max_latency,
        max_cost: options.max_cost,
        ignore: options.ignore,
        manual: options.manual,
        observe_only: options.observe_only,
    };
    change(&options.rollout, routes::START_ROLLOUT, &request)
}

fn change<Q: Serialize + Sync>(
    rollout: &NamedRollout,
    route: routes::Route<Q, RolloutStatus>,
    body: &Q,
) -> CliResult {
    let NamedRollout { name, report } = rollout;
    with_admin(
        &report.reach,
        |admin| async move { show(&admin.send(route.at(name), body).await?, report.json) },
    )
}

fn list(report: &ReportArgs) -> CliResult {
    with_admin(&report.reach, |admin| async move {
        let found = admin.call(routes::LIST_ROLLOUTS).await?;
        if report.json {
            return print_json(&found);
        }
        let heading = ["ROLLOUT", "PHASE", "SHARE", "BASELINE", "CANARY", "ON", "SINCE", "NOTE"];
        let mut table = Table::new(&heading).text_columns(heading.len());
        for rollout in found.rollouts {
            table.row(vec![
                rollout.name.to_string(),
                rollout.phase.as_str().to_owned(),
                format!("{} %", rollout.share),
                rollout.baseline.to_string(),
                rollout.canary.to_string(),
                rollout.on.map_or_else(|| "-".to_owned(), |scope| scope.to_string()),
                utc(rollout.since.as_millis()),
                rollout.next.unwrap_or(rollout.note),
            ]);
        }
        if table.is_empty() {
            out::line("no rollouts; `portolan routes rollout start` begins one");
        } else {
            table.print(0);
        }
        Ok(())
    })
}

async fn status(admin: &AdminClient, name: &Name, wait_s: Option<u64>, json: bool) -> CliResult {
    let host = Host::real();
    let started = host.now();
    let may_wait = || wait_s.is_some_and(|seconds| host.now().since(started).as_secs() < seconds);
    let mut rollout = admin.call(routes::GET_ROLLOUT.at(name)).await?;
    while rollout.phase.is_judged() && may_wait() {
        host.sleep(POLL_INTERVAL).await;
        match admin.call(routes::GET_ROLLOUT.at(name)).await {
            Ok(newer) => rollout = newer,
            // The rollout outlives an election or a restart of central.
            Err(_unavailable) if may_wait() => {}
            Err(error) => return Err(error),
        }
    }
    show(&rollout, json)?;
    if wait_s.is_none() || matches!(rollout.phase, RolloutPhase::Promoted | RolloutPhase::Finished) {
        return Ok(());
    }
    Err(CliError::new(
        ExitReason::CheckFailed,
        format!("rollout {name} is {}, not promoted", rollout.phase.as_str()),
    ))
}

fn show(rollout: &RolloutStatus, json: bool) -> CliResult {
    if json {
        return print_json(rollout);
    }
    summary(rollout).into_iter().for_each(out::line);
    let checks = checks(rollout);
    if !checks.is_empty() {
        out::line(format!(
            "\nlast step: {} users of the baseline, {} of the canary",
            rollout.baseline_users, rollout.canary_users
        ));
        checks.print(0);
    }
    Ok(())
}

fn summary(rollout: &RolloutStatus) -> Vec<String> {
    let RolloutStatus { name, baseline, canary, share, note, by, .. } = rollout;
    let place = rollout.on.as_ref().map(|scope| format!(" in {scope}")).unwrap_or_default();
    let steps: Vec<_> = rollout.steps.iter().map(ToString::to_string).collect();
    let tenants: Vec<_> = rollout.tenants.iter().map(ToString::to_string).collect();
    let has_tenants = rollout.phase.is_judged() && !tenants.is_empty();
    let also = if has_tenants { format!(", and all users of {}", tenants.join(", ")) } else { String::new() };
    let lines = [
        format!("rollout {name} is {}: {canary} in place of {baseline}{place}", rollout.phase.as_str()),
        format!("share: {share} %{also}"),
        format!("steps: {} %, at least {} s each", steps.join(", "), rollout.dwell_s),
        format!("last:  {note} ({by}, {})", utc(rollout.since.as_millis())),
    ];
    lines.into_iter().chain(rollout.next.iter().map(|next| format!("next:  {next}"))).collect()
}

/// The checks that have seen a call.
fn checks(rollout: &RolloutStatus) -> Table {
    let rate = |events: u64, calls: u64| match calls {
        0 => "-".to_owned(),
        _ => format!("{events} of {calls} ({:.1} %)", events as f64 * 100.0 / calls as f64),
    };
    let mut table = Table::new(&["CHECK", "BASELINE", "CANARY", "EVIDENCE", "ABORTS AT"]);
    for row in rollout.checks.iter().filter(|row| row.baseline_calls > 0 || row.canary_calls > 0) {
        table.row(vec![
            row.check.as_str().to_owned(),
            rate(row.baseline_events, row.baseline_calls),
            rate(row.canary_events, row.canary_calls),
            if row.evidence < 1e5 { format!("{:.2}", row.evidence) } else { format!("{:.0e}", row.evidence) },
            row.limit.map_or_else(|| "never".to_owned(), |limit| limit.to_string()),
        ]);
    }
    table
}
