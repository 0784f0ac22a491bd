//! `portolan models placement`: shows, plans and rolls out replica placements.

use std::path::Path;
use std::time::Duration;

use central::api::{AutoPlacementRequest, PlacementResponse, ProposalResponse};
use central_core::regions::RolloutMove;
use runtime::Host;
use wire::regions::POD_IN_PREPARATION;

use super::regions::join_or_dash;
use super::{print_json, with_admin};
use crate::args::regions;
use crate::client::AdminClient;
use crate::failure::{CliError, CliResult, ExitReason};
use crate::files;
use crate::out::{self, Table};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Consecutive polls with errors before a rollout counts as stalled. An error may be left over from the previous
/// rollout.
const STALLED_POLLS: usize = 10;

pub(super) fn run(command: regions::PlacementCommand) -> CliResult {
    match command {
        regions::PlacementCommand::Status(report) => with_admin(&report.reach, |admin| async move {
            status(&admin.get("/v1/placement").await?, report.json)
        }),
        regions::PlacementCommand::Plan(report) => with_admin(&report.reach, |admin| async move {
            let proposal = proposal(&admin, None).await?;
            if report.json {
                return print_json(&proposal);
            }
            show(&proposal);
            Ok(())
        }),
        regions::PlacementCommand::Apply { file, no_wait, report } => {
            with_admin(&report.reach, |admin| async move {
                let proposal = proposal(&admin, file.as_deref()).await?;
                if !report.json {
                    show(&proposal);
                    out::line("");
                }
                let started = admin.post("/v1/placement/apply", &proposal.rollout).await?;
                status(&if no_wait { started } else { wait(&admin).await? }, report.json)?;
                if proposal.unplaced.is_empty() {
                    return Ok(());
                }
                Err(CliError::new(
                    ExitReason::Refused,
                    format!("no room for {}; running replicas are kept", join_or_dash(&proposal.unplaced)),
                )
                .hint("add GPUs, or widen `serving.placement.regions`"))
            })
        }
        regions::PlacementCommand::Auto { state, report } => with_admin(&report.reach, |admin| async move {
            status(
                &admin.post("/v1/placement/auto", &AutoPlacementRequest { on: state == "on" }).await?,
                report.json,
            )
        }),
    }
}

async fn proposal(admin: &AdminClient, file: Option<&Path>) -> Result<ProposalResponse, CliError> {
    let Some(file) = file else { return admin.post("/v1/placement/plan", &()).await };
    serde_json::from_str(&files::read(file)?).map_err(|error| {
        CliError::new(ExitReason::Invalid, format!("{}: {error}", file.display()))
            .hint("write it with `portolan models placement plan --json`")
    })
}

async fn wait(admin: &AdminClient) -> Result<PlacementResponse, CliError> {
    let mut stalled_polls = 0;
    loop {
        let now: PlacementResponse = admin.get("/v1/placement").await?;
        if now.lagging.is_empty() && now.waves.is_empty() {
            return Ok(now);
        }
        let troubles = troubles(&now);
        stalled_polls =
            if troubles.iter().all(|why| why.contains(POD_IN_PREPARATION)) { 0 } else { stalled_polls + 1 };
        if stalled_polls == STALLED_POLLS {
            return Err(CliError::new(ExitReason::Refused, troubles.join("\n")).hint(
                "the mesh keeps retrying and stops no replicas in the meantime; see `portolan models placement status`",
            ));
        }
        Host::real().sleep(POLL_INTERVAL).await;
    }
}

fn troubles(now: &PlacementResponse) -> Vec<String> {
    let reported = now
        .fleets
        .iter()
        .flat_map(|(region, fleet)| fleet.problems.iter().map(move |why| format!("{region}: {why}")));
    let unreachable = now.lagging.iter().filter(|region| !now.fleets.contains_key(*region));
    reported
        .chain(
            unreachable
                .map(|region| format!("{region}: no report from the edge that runs the placement driver")),
        )
        .collect()
}

fn show(ProposalResponse { rollout, before, after, worthwhile, unplaced }: &ProposalResponse) {
    if rollout.from.is_empty() {
        out::line(
            "no region can host replicas: add a [placement] table to the edge.toml of one edge per region",
        );
    }
    for model in unplaced {
        out::line(format!("no room for {model} in any of its allowed regions"));
    }
    if rollout.waves.is_empty() {
        return out::line("nothing to start or stop");
    }
    waves(&rollout.waves);
    let mut table = Table::new(&[
        "",
        "GPUS",
        "UNSERVED TOKENS/S",
        "CRITICAL, AT RISK",
        "COST (LATENCY + GPUS)",
        "OF WHICH MIGRATION",
    ]);
    let percent = |cost: f64| format!("{:.1}%", 100.0 * cost / before.cost.max(1.0));
    for (when, effect) in [("before", before), ("after", after)] {
        table.row(vec![
            when.to_owned(),
            effect.gpus.to_string(),
            effect.unserved.to_string(),
            effect.at_risk.to_string(),
            percent(effect.cost),
            percent(effect.move_cost),
        ]);
    }
    out::raw(&format!("\n{}", table.text(0)));
    if !worthwhile {
        out::line("the gain is too small for automatic placement to apply this plan");
    }
}

fn waves(waves: &[Vec<RolloutMove>]) {
    for (number, wave) in (1..).zip(waves) {
        let moves = wave.iter().map(|one| {
            format!("{} {} in {}", if one.starts { "start" } else { "stop" }, one.model, one.region)
        });
        out::line(format!("wave {number}: {}", join_or_dash(moves)));
    }
}

fn status(now: &PlacementResponse, as_json: bool) -> CliResult {
    if as_json {
        return print_json(now);
    }
    let mut pools = Table::new(&["REGION", "GPUS", "DESIRED"]);
    let mut replicas = Table::new(&["REPLICA", "MODEL", "VERSION", "STAGE", "URL"]);
    for (region, fleet) in &now.fleets {
        let wanted = now
            .goals
            .get(region)
            .into_iter()
            .flat_map(|goal| &goal.replicas)
            .map(|(model, count)| format!("{count} {model}"));
        pools.row(vec![
            region.to_string(),
            format!("{} of {} GB", fleet.nodes.iter().copied().map(u32::from).sum::<u32>(), fleet.gpu_gb),
            join_or_dash(wanted),
        ]);
        for one in &fleet.replicas {
            replicas.row(vec![
                one.name.to_string(),
                one.model.to_string(),
                one.version.to_string(),
                format!("{:?}", one.stage).to_lowercase(),
                one.url.clone(),
            ]);
        }
    }
    [pools, replicas].iter().filter(|table| !table.is_empty()).for_each(|table| out::line(table.text(0)));
    if !now.lagging.is_empty() {
        out::line(format!("waiting for {}", join_or_dash(&now.lagging)));
    }
    waves(&now.waves);
    troubles(now).iter().for_each(out::line);
    out::line(format!("automatic placement is {}", if now.auto { "on" } else { "off" }));
    Ok(())
}
