//! `portolan routes rollout`.

use std::time::Duration;

use base::Name;
use central_api::{PromoteRolloutRequest, RolloutShareRequest, RolloutStatus, StartRolloutRequest, routes};
use central_core::rollouts::RolloutPhase;
use runtime::Host;
use serde::Serialize;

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
            report.run(async |admin| status(admin, &name, wait, report.json).await)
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
    report.run(async |admin| show(&admin.send(route.at(name), body).await?, report.json))
}

fn list(report: &ReportArgs) -> CliResult {
    report.run(async |admin| {
        let found = admin.call(routes::LIST_ROLLOUTS).await?;
        out::report(report.json, &found, || {
            Table::of(&found.rollouts)
                .column("ROLLOUT", |rollout| &rollout.name)
                .column("PHASE", |rollout| rollout.phase.as_str())
                .column("SHARE", |rollout| format!("{} %", rollout.share))
                .column("BASELINE", |rollout| &rollout.baseline)
                .column("CANARY", |rollout| &rollout.canary)
                .column("ON", |rollout| {
                    rollout.on.as_ref().map_or_else(|| "-".to_owned(), |scope| scope.to_string())
                })
                .column("SINCE", |rollout| utc(rollout.since))
                .column("NOTE", |rollout| rollout.next.as_ref().unwrap_or(&rollout.note))
                .build()
                .print_or("no rollouts; `portolan routes rollout start` begins one");
        })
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
    out::report(json, rollout, || {
        summary(rollout).into_iter().for_each(out::line);
        let checks = checks(rollout);
        if !checks.is_empty() {
            out::line(format!(
                "\nlast step: {} users of the baseline, {} of the canary",
                rollout.baseline_users, rollout.canary_users
            ));
            checks.print(0);
        }
    })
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
        format!("last:  {note} ({by}, {})", utc(rollout.since)),
    ];
    lines.into_iter().chain(rollout.next.iter().map(|next| format!("next:  {next}"))).collect()
}

/// The checks that have seen a call.
fn checks(rollout: &RolloutStatus) -> Table {
    let rate = |events: u64, calls: u64| match calls {
        0 => "-".to_owned(),
        _ => format!("{events} of {calls} ({:.1} %)", events as f64 * 100.0 / calls as f64),
    };
    Table::of(rollout.checks.iter().filter(|row| row.baseline_calls > 0 || row.canary_calls > 0))
        .column("CHECK", |row| row.check.as_str())
        .column("BASELINE", |row| rate(row.baseline_events, row.baseline_calls))
        .column("CANARY", |row| rate(row.canary_events, row.canary_calls))
        .column("EVIDENCE", |row| {
            if row.evidence < 1e5 { format!("{:.2}", row.evidence) } else { format!("{:.0e}", row.evidence) }
        })
        .column("ABORTS AT", |row| row.limit.map_or_else(|| "never".to_owned(), |limit| limit.to_string()))
        .build()
}
