//! `portolan placement`: what runs where, what should, and the way there.

use std::path::Path;
use std::time::Duration;

use central::api::{Auto, Placement, Proposal};
use central_core::regions::Move;
use runtime::Host;

use super::regions::list;
use super::{json, with};
use crate::args::regions;
use crate::client::Admin;
use crate::failure::{Exit, Failure, Outcome};
use crate::files;
use crate::out::{self, Table};

const LOOK: Duration = Duration::from_millis(500);
/// Looks in a row at which a rollout must be held up: a trouble may be of the rollout before.
const HELD_UP: usize = 10;

pub(super) fn run(command: regions::Placement) -> Outcome {
    match command {
        regions::Placement::Status(report) => {
            with(
                &report.reach,
                |admin| async move { status(&admin.get("/v1/placement").await?, report.json) },
            )
        }
        regions::Placement::Plan(report) => with(&report.reach, |admin| async move {
            let proposal = proposal(&admin, None).await?;
            if report.json {
                return json(&proposal);
            }
            show(&proposal);
            Ok(())
        }),
        regions::Placement::Apply { file, no_wait, report } => with(&report.reach, |admin| async move {
            let proposal = proposal(&admin, file.as_deref()).await?;
            if !report.json {
                show(&proposal);
                out::line("");
            }
            let begun = admin.post("/v1/placement/apply", &proposal.rollout).await?;
            status(&if no_wait { begun } else { wait(&admin).await? }, report.json)?;
            if proposal.unplaced.is_empty() {
                return Ok(());
            }
            Err(Failure::new(
                Exit::Refused,
                format!("no room for {}; what runs of it stays", list(&proposal.unplaced)),
            )
            .mend("add GPUs, or widen `serving.placement.regions`"))
        }),
        regions::Placement::Auto { state, report } => with(&report.reach, |admin| async move {
            status(&admin.post("/v1/placement/auto", &Auto { on: state == "on" }).await?, report.json)
        }),
    }
}

async fn proposal(admin: &Admin, file: Option<&Path>) -> Result<Proposal, Failure> {
    let Some(file) = file else { return admin.post("/v1/placement/plan", &()).await };
    serde_json::from_str(&files::read(file)?).map_err(|error| {
        Failure::new(Exit::Invalid, format!("{}: {error}", file.display()))
            .mend("write it with `portolan placement plan --json`")
    })
}

async fn wait(admin: &Admin) -> Result<Placement, Failure> {
    let mut held_up = 0;
    loop {
        let now: Placement = admin.get("/v1/placement").await?;
        if now.lagging.is_empty() && now.waves.is_empty() {
            return Ok(now);
        }
        let troubles = troubles(&now);
        held_up = if troubles.is_empty() { 0 } else { held_up + 1 };
        if held_up == HELD_UP {
            return Err(Failure::new(Exit::Refused, troubles.join("\n")).mend(
                "the mesh keeps trying, and stops nothing meanwhile; see `portolan placement status`",
            ));
        }
        Host::real().sleep(LOOK).await;
    }
}

fn troubles(now: &Placement) -> Vec<String> {
    let told = now
        .fleets
        .iter()
        .flat_map(|(region, fleet)| fleet.troubles.iter().map(move |why| format!("{region}: {why}")));
    let unheard = now.lagging.iter().filter(|region| !now.fleets.contains_key(*region));
    told.chain(unheard.map(|region| format!("{region}: the edge with its driver is not heard"))).collect()
}

fn show(Proposal { rollout, before, after, worthwhile, unplaced }: &Proposal) {
    if rollout.from.is_empty() {
        out::line("no region can take replicas: give one edge of each a table [placement] in its edge.toml");
    }
    for model in unplaced {
        out::line(format!("no room for {model} in a region where it may run"));
    }
    if rollout.waves.is_empty() {
        return out::line("nothing to start or stop");
    }
    waves(&rollout.waves);
    let mut table = Table::new(&[
        "",
        "GPUS",
        "UNPROVIDED TOKENS/S",
        "CRITICAL, AT RISK",
        "DELAY AND GPUS",
        "OF IT FOR MOVING",
    ]);
    let percent = |cost: f64| format!("{:.1}%", 100.0 * cost / before.cost.max(1.0));
    for (when, effect) in [("now", before), ("then", after)] {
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
        out::line("automatic placement would not move for so little");
    }
}

fn waves(waves: &[Vec<Move>]) {
    for (number, wave) in (1..).zip(waves) {
        let moves = wave.iter().map(|one| {
            format!("{} {} in {}", if one.starts { "start" } else { "stop" }, one.model, one.region)
        });
        out::line(format!("wave {number}: {}", list(moves)));
    }
}

fn status(now: &Placement, as_json: bool) -> Outcome {
    if as_json {
        return json(now);
    }
    let (mut pools, mut replicas) = (
        Table::new(&["REGION", "GPUS", "WANTED"]),
        Table::new(&["REPLICA", "MODEL", "VERSION", "STAGE", "URL"]),
    );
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
            list(wanted),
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
        out::line(format!("waiting for {}", list(&now.lagging)));
    }
    waves(&now.waves);
    troubles(now).iter().for_each(out::line);
    out::line(format!("automatic placement is {}", if now.auto { "on" } else { "off" }));
    Ok(())
}
