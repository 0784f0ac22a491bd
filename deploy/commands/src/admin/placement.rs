//! `portolan models placement`: shows, plans and rolls out replica placements.

pub mod status;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use base::ModelName;
use central_api::{AutoPlacementRequest, PlacedModelRow, PlacementResponse, ProposalResponse, routes};
use central_core::regions::RolloutMove;
use runtime::Host;
use wire::regions::{AllocationMode, POD_IN_PREPARATION};

use crate::args::regions;
use crate::client::AdminClient;
use crate::failure::{CliError, CliResult, ExitReason};
use crate::files;
use crate::out::{self, Table};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Consecutive polls with errors before a rollout counts as stalled. An error may be left over from the previous
/// rollout.
const STALLED_POLLS: usize = 10;
const NO_ROOM_HINT: &str =
    "if `portolan regions list` shows no region down, add GPUs, or widen `serving.placement.regions`";

pub fn run(command: regions::PlacementCommand) -> CliResult {
    match command {
        regions::PlacementCommand::Status { model, all, report } => report.run(async |admin| {
            let mut now = admin.call(routes::GET_PLACEMENT).await?;
            if let Some(model) = &model {
                select(&mut now, model)?;
            }
            print_status(
                &now,
                if all || model.is_some() { usize::MAX } else { status::MAX_ROWS },
                report.json,
            )
        }),
        regions::PlacementCommand::Plan(report) => report.run(async |admin| {
            let proposal = proposal(admin, None).await?;
            out::report(report.json, &proposal, || show(&proposal))
        }),
        regions::PlacementCommand::Apply { file, no_wait, report } => report.run(async |admin| {
            let proposal = proposal(admin, file.as_deref()).await?;
            if !report.json {
                show(&proposal);
                out::line("");
            }
            let started = admin.send(routes::APPLY_PLACEMENT, &proposal.rollout).await?;
            let now = if no_wait { started } else { wait(admin).await? };
            print_status(&now, status::MAX_ROWS, report.json)?;
            if proposal.unplaced.is_empty() {
                return Ok(());
            }
            let message =
                format!("no room for {}; running replicas are kept", status::list_models(&proposal.unplaced));
            Err(CliError::new(ExitReason::Refused, message).hint(NO_ROOM_HINT))
        }),
        regions::PlacementCommand::Auto { state, report } => report.run(async |admin| {
            let now =
                admin.send(routes::SET_AUTO_PLACEMENT, &AutoPlacementRequest { on: state == "on" }).await?;
            print_status(&now, status::MAX_ROWS, report.json)
        }),
    }
}

/// Tells the creator of a placed model if nothing will start it.
pub(crate) async fn warn_if_manual(admin: &AdminClient) {
    if admin.call(routes::GET_PLACEMENT).await.is_ok_and(|now| !now.auto) {
        out::stderr_line(
            "Automatic placement is off. To start replicas, run `portolan models placement auto on`.",
        );
    }
}

async fn proposal(admin: &AdminClient, file: Option<&Path>) -> Result<ProposalResponse, CliError> {
    let Some(file) = file else { return admin.call(routes::PLAN_PLACEMENT).await };
    serde_json::from_str(&files::read(file)?).map_err(|error| {
        CliError::new(ExitReason::Invalid, format!("{}: {error}", file.display()))
            .hint("write it with `portolan models placement plan --json`")
    })
}

async fn wait(admin: &AdminClient) -> Result<PlacementResponse, CliError> {
    let mut stalled_polls = 0;
    let mut shown = BTreeSet::new();
    loop {
        let now = admin.call(routes::GET_PLACEMENT).await?;
        if now.lagging.is_empty() && now.waves.is_empty() {
            return Ok(now);
        }
        let problems: BTreeSet<_> = status::region_problems(&now, |_fleet| true).into_iter().collect();
        problems.difference(&shown).for_each(out::stderr_line);
        shown = problems;
        let blockers = blockers(&now);
        stalled_polls = if blockers.is_empty() { 0 } else { stalled_polls + 1 };
        if stalled_polls == STALLED_POLLS {
            return Err(CliError::new(ExitReason::Refused, blockers.join("\n"))
                .hint("the mesh keeps retrying; see `portolan models placement status`"));
        }
        Host::real().sleep(POLL_INTERVAL).await;
    }
}

/// The reasons why a rollout cannot finish. A slow load is none, nor is a failed start that another node makes up for.
fn blockers(now: &PlacementResponse) -> Vec<String> {
    // On Kubernetes, a problem other than a failed start is a pod that cannot run.
    let mut blockers = status::region_problems(now, |fleet| {
        fleet.mode == AllocationMode::Totals && fleet.models.values().all(|model| model.failure.is_none())
    });
    blockers.retain(|why| !why.contains(POD_IN_PREPARATION));
    if !now.models.iter().any(|(name, model)| is_progressing(now, name, model)) {
        blockers.extend(status::reasons(now, |_model, reason| reason.problem));
    }
    blockers
}

fn is_progressing(now: &PlacementResponse, name: &ModelName, model: &PlacedModelRow) -> bool {
    let is_failing =
        now.fleets.values().any(|fleet| fleet.models.get(name).is_some_and(|starts| starts.failing));
    !is_failing && (model.starting > 0 || model.regions.values().any(|region| region.draining > 0))
}

fn show(ProposalResponse { rollout, before, after, worthwhile, unplaced }: &ProposalResponse) {
    if rollout.from.is_empty() {
        out::line(
            "no region can host replicas: add a [placement] table to the edge.toml of one edge per region",
        );
    }
    if !unplaced.is_empty() {
        out::line(format!("no room for {} in any allowed region", status::list_models(unplaced)));
    }
    if rollout.waves.iter().all(Vec::is_empty) {
        return out::line("nothing to start or stop");
    }
    print_moves(&rollout.waves);
    // An empty mesh without demand costs nothing.
    let whole = if before.cost > 0.0 { before.cost } else { after.cost };
    let percent = |cost: f64| format!("{:.1}%", 100.0 * cost / whole.max(1.0));
    let table = Table::of([("before", before), ("after", after)])
        .column("", |(when, _)| when)
        .column("GPUS", |(_, effect)| &effect.gpus)
        .column("UNSERVED TOKENS/S", |(_, effect)| &effect.unserved)
        .column("CRITICAL, AT RISK", |(_, effect)| &effect.at_risk)
        .column("COST (LATENCY + GPUS)", |(_, effect)| percent(effect.cost))
        .column("OF WHICH MIGRATION", |(_, effect)| percent(effect.move_cost))
        .build();
    out::raw(&format!("\n{}", table.text(0)));
    if !worthwhile {
        out::line("the gain is too small for automatic placement to apply this plan");
    }
}

/// Prints the starts and then the stops, with one line for each model and region.
fn print_moves(waves: &[Vec<RolloutMove>]) {
    let mut counts = BTreeMap::<_, usize>::new();
    for one in waves.iter().flatten() {
        let verb = if one.starts { "start" } else { "stop" };
        *counts.entry((verb, &one.model, &one.region)).or_default() += 1;
    }
    for ((verb, model, region), count) in counts {
        let replicas = if count > 1 { format!(" ({count} replicas)") } else { String::new() };
        out::line(format!("{verb} {model} in {region}{replicas}"));
    }
}

/// Removes the other models and their replicas.
fn select(now: &mut PlacementResponse, model: &ModelName) -> CliResult {
    now.models.retain(|name, _row| name == model);
    for fleet in now.fleets.values_mut() {
        fleet.replicas.retain(|replica| replica.model == *model);
    }
    if now.models.is_empty() {
        return Err(CliError::new(ExitReason::Refused, format!("{model} is not a placed model"))
            .hint("`portolan models placement status --all` lists them"));
    }
    Ok(())
}

fn print_status(now: &PlacementResponse, max_rows: usize, as_json: bool) -> CliResult {
    out::report(as_json, now, || out::line(status::describe(now, max_rows)))
}
