//! `portolan regions`, `plan`, `drain`, `shift`, `latch` and `return`.

use std::collections::BTreeMap;
use std::fmt::Display;

use central::api::{LatchRow, Regions, SiteLatch, SiteOrder, SiteReturn, TrafficPlan};
use serde::Serialize;
use wire::regions::SiteName;

use super::{json, placement, with};
use crate::args::Report;
use crate::args::regions::{Command, Order};
use crate::failure::Outcome;
use crate::out::utc;
use crate::out::{self, Table};

pub(crate) fn run(command: Command) -> Outcome {
    let leave = |verb, Order { region, seconds, force, report }| {
        order(&region, verb, &SiteOrder { for_s: Some(seconds), force }, &report)
    };
    match command {
        Command::Regions(report) => with(&report.reach, |admin| async move {
            let regions = admin.get("/v1/regions").await?;
            show(&regions, &[sites(&regions), supplies(&regions), headroom(&regions)], report.json)
        }),
        Command::Drain(asked) => leave("drain", asked),
        Command::Shift(asked) => leave("shift", asked),
        Command::Latch { region, model, replica, report } => {
            order(&region, "latch", &SiteLatch { model, replica }, &report)
        }
        Command::Return { region, model, report } => give_back(&region, &SiteReturn { model }, &report),
        Command::Placement(command) => placement::run(command),
    }
}

pub(crate) fn plan(report: &Report) -> Outcome {
    with(&report.reach, |admin| async move {
        let plan: TrafficPlan = admin.get("/v1/regions/plan").await?;
        if report.json {
            return json(&plan);
        }
        let shares = |weights: &BTreeMap<SiteName, u16>| {
            list(weights.iter().map(|(site, weight)| format!("{site} {}%", f64::from(*weight) / 10.0)))
        };
        let mut table = Table::new(&["MODEL", "RESIDENCY", "FROM", "TO", "BACKUPS"]);
        for row in &plan.rows {
            let backups: Vec<_> = row
                .backups
                .iter()
                .filter(|(lost, _)| row.weights.contains_key(*lost))
                .map(|(lost, backup)| format!("without {lost}: {}", shares(backup)))
                .collect();
            table.row(vec![
                row.model.to_string(),
                row.residency.to_string(),
                row.from.to_string(),
                shares(&row.weights),
                backups.join("; "),
            ]);
        }
        if table.is_empty() {
            out::line(
                "nothing is planned yet: models with a `serving.speed` are, within ten seconds of their first calls (-f FILE shows what files would change)",
            );
        } else {
            out::line(format!(
                "{}\nmade {} s ago; edges depart from it where load or health ask for that",
                table.text(0),
                plan.age_s
            ));
        }
        Ok(())
    })
}

fn order(site: &SiteName, verb: &str, body: &(impl Serialize + Sync), report: &Report) -> Outcome {
    with(&report.reach, |admin| async move {
        let regions = admin.post(&format!("/v1/regions/{site}/{verb}"), body).await?;
        show(&regions, &[sites(&regions)], report.json)
    })
}

fn give_back(site: &SiteName, what: &SiteReturn, report: &Report) -> Outcome {
    order(site, "return", what, report)?;
    if let Some(model) = what.model.as_ref().filter(|_| !report.json) {
        out::line(format!(
            "released {model} at {site}; its calls come back gradually, and it is latched again if the cause lasts"
        ));
    }
    Ok(())
}

fn show(regions: &Regions, tables: &[Table], as_json: bool) -> Outcome {
    if as_json {
        return json(regions);
    }
    out::raw(
        &tables
            .iter()
            .filter(|table| !table.is_empty())
            .map(|table| table.text(0))
            .collect::<Vec<_>>()
            .join("\n"),
    );
    for (site, outage) in
        regions.sites.iter().flat_map(|(site, row)| row.outages.iter().map(move |outage| (site, outage)))
    {
        out::line(format!(
            "out: replica {} of {} at {site}: {}",
            outage.replica,
            outage.model,
            outage.why.as_deref().unwrap_or("has long failed")
        ));
    }
    for LatchRow { latch, cause, since } in &regions.latches {
        out::line(format!(
            "latched: {latch} ({cause}, {}), until `portolan return {} --model {}`",
            utc(since.as_millis()),
            latch.site,
            latch.model
        ));
    }
    Ok(())
}

fn sites(regions: &Regions) -> Table {
    let mut table = Table::new(&["REGION", "STATE", "ORDER ENDS", "EDGES", "SILENT AT", "ROUND TRIPS"]);
    for (site, row) in &regions.sites {
        let ends = row.order_ends_s.map(|s| format!("in {}:{:02}:{:02}", s / 3_600, s / 60 % 60, s % 60));
        let rtts = row.rtts_us.iter().map(|(to, us)| format!("{to} {} ms", us.div_ceil(1_000)));
        table.row(vec![
            site.to_string(),
            row.state.clone(),
            list(ends),
            list(&row.edges),
            list(&row.silent_at),
            list(rtts),
        ]);
    }
    table
}

fn supplies(regions: &Regions) -> Table {
    let mut table =
        Table::new(&["MODEL", "REGION", "READY", "CALLS", "WAIT MS", "MEMORY %", "CAPACITY", "DOUBTED BY"]);
    for (model, (region, row)) in
        regions.models.iter().flat_map(|(model, pool)| pool.regions.iter().map(move |one| (model, one)))
    {
        let doubts = row.doubts.iter().map(|(edge, status)| format!("{edge} ({})", status.as_str()));
        table.row(vec![
            model.to_string(),
            region.to_string(),
            format!("{}/{}", list(row.ready), row.replicas),
            list(row.calls),
            list(row.wait_ms),
            list(row.memory_percent),
            list(row.capacity),
            list(doubts),
        ]);
    }
    table
}

fn headroom(regions: &Regions) -> Table {
    let mut table = Table::new(&["MODEL", "DEMAND (TOKENS/S)", "HEADROOM", "N-1 HEADROOM", "WORST LOSS"]);
    let spare = |spare: Option<i64>| {
        list(spare.map(|spare| if spare < 0 { format!("{spare} DEFICIT") } else { spare.to_string() }))
    };
    for (model, row) in regions.models.iter().filter(|(_, row)| row.demand.is_some()) {
        table.row(vec![
            model.to_string(),
            list(row.demand),
            spare(row.headroom),
            spare(row.headroom_after_loss),
            list(&row.worst_loss),
        ]);
    }
    table
}

/// One cell; a dash for nothing.
pub(super) fn list(items: impl IntoIterator<Item = impl Display>) -> String {
    items
        .into_iter()
        .map(|item| item.to_string())
        .reduce(|all, one| format!("{all}, {one}"))
        .unwrap_or_else(|| "-".to_owned())
}
