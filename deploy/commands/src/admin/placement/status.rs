//! Describes the wanted and the running replicas of placed models. Long lists keep the rows that need attention.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use base::ModelName;
use central_api::{PlacedModelRow, PlacementReason, PlacementReasonKind, PlacementResponse};
use wire::regions::{AllocationMode, Fleet, GpuAllocation};

use crate::admin::regions::join_or_dash;
use crate::out::Table;

/// The rows of a list that is not shown in full.
pub(crate) const MAX_ROWS: usize = 20;
/// The models that are named before a reason which they share.
const MAX_NAMES: usize = 5;

/// The whole status, with at most `max_rows` models and replicas.
pub(super) fn describe(now: &PlacementResponse, max_rows: usize) -> String {
    let replicas: usize = now.fleets.values().map(|fleet| fleet.replicas.len()).sum();
    let mut sections = Vec::new();
    if !now.fleets.is_empty() {
        sections.push(regions_table(now).text(0));
    }
    sections.extend(describe_models(now, max_rows));
    if replicas > max_rows {
        sections.push(format!("{replicas} replicas; name a model, or add --all, to list them\n"));
    } else if replicas > 0 {
        sections.push(replicas_table(now).text(0));
    }
    let mut lines = region_problems(now, |_fleet| true);
    if !now.lagging.is_empty() {
        lines.push(format!("waiting for {}", join_or_dash(&now.lagging)));
    }
    lines.push(format!("automatic placement is {}", if now.auto { "on" } else { "off" }));
    sections.push(lines.join("\n"));
    sections.join("\n")
}

/// A table of the placed models, problems first and idle ones last, with their reasons. `None` if there is no such model.
pub(crate) fn describe_models(now: &PlacementResponse, max_rows: usize) -> Option<String> {
    let mut models: Vec<_> = now.models.iter().collect();
    models.sort_by_key(|(_name, model)| {
        let urgency = match &model.reason {
            Some(reason) if reason.problem => 3,
            Some(reason) if reason.kind == PlacementReasonKind::Idle => 0,
            Some(_changing) => 2,
            None => 1,
        };
        Reverse((urgency, model.waiting, model.wanted))
    });
    let table = Table::of(models.iter().take(max_rows))
        .column("PLACED MODEL", |(name, _)| name)
        .column("STATE", |(_, model)| state(model))
        .column("WANTED", |(_, model)| &model.wanted)
        .column("READY", |(_, model)| &model.ready)
        .column("STARTING", |(_, model)| &model.starting)
        .column("QUEUED", |(_, model)| &model.waiting)
        .column("READY/WANTED BY REGION", |(_, model)| {
            let regions =
                model.regions.iter().map(|(region, row)| format!("{region} {}/{}", row.ready, row.wanted));
            join_or_dash(regions)
        })
        .build();
    let mut omitted = BTreeMap::<_, usize>::new();
    for (_name, model) in models.iter().skip(max_rows) {
        *omitted.entry(state(model)).or_default() += 1;
    }
    let mut lines = vec![table.text(0).trim_end().to_owned()];
    if !omitted.is_empty() {
        let counts = join_or_dash(omitted.iter().map(|(state, count)| format!("{count} {state}")));
        lines.push(format!(
            "not shown: {counts} (`portolan models placement status --all` shows every model)"
        ));
    }
    lines.extend(reasons(now, |_model, reason| reason.problem).into_iter().take(max_rows));
    let notes = reasons(now, |_model, reason| !reason.problem && reason.kind != PlacementReasonKind::Idle);
    lines.extend(notes.into_iter().take(max_rows));
    (!models.is_empty()).then(|| format!("{}\n", lines.join("\n")))
}

/// One line for each selected reason, with the models that have it.
pub fn reasons(
    now: &PlacementResponse,
    is_selected: impl Fn(&PlacedModelRow, &PlacementReason) -> bool,
) -> Vec<String> {
    let mut by_message = BTreeMap::<&str, Vec<&ModelName>>::new();
    for (name, model) in &now.models {
        if let Some(reason) = &model.reason
            && is_selected(model, reason)
        {
            by_message.entry(&reason.message).or_default().push(name);
        }
    }
    by_message.iter().map(|(message, models)| format!("{}: {message}", list_models(models))).collect()
}

/// The first few names, and the number of the others.
pub(super) fn list_models(models: &[impl std::fmt::Display]) -> String {
    let named = join_or_dash(models.iter().take(MAX_NAMES));
    match models.len().saturating_sub(MAX_NAMES) {
        0 => named,
        more => format!("{named} and {more} more"),
    }
}

/// The problems that the selected drivers report, and the regions whose driver is silent.
pub(super) fn region_problems(now: &PlacementResponse, is_selected: impl Fn(&Fleet) -> bool) -> Vec<String> {
    let mut lines = Vec::new();
    for (region, fleet) in now.fleets.iter().filter(|(_region, fleet)| is_selected(fleet)) {
        lines.extend(fleet.problems.iter().map(|why| format!("{region}: {why}")));
    }
    for region in now.lagging.iter().filter(|region| !now.fleets.contains_key(*region)) {
        lines.push(format!("{region}: no report from the edge that runs the placement driver"));
    }
    lines
}

const fn state(model: &PlacedModelRow) -> &'static str {
    let Some(reason) = &model.reason else { return "running" };
    match reason.kind {
        PlacementReasonKind::Idle => "idle",
        PlacementReasonKind::Starting => "starting",
        PlacementReasonKind::Stopping => "stopping",
        PlacementReasonKind::Updating => "updating",
        PlacementReasonKind::AtMaximum => "at maximum",
        PlacementReasonKind::NotApplied => "not applied",
        PlacementReasonKind::NoRegion => "no region",
        PlacementReasonKind::NoSuitableNode => "no suitable node",
        PlacementReasonKind::NoRoom => "no room",
        PlacementReasonKind::StartFailed => "start failed",
    }
}

fn regions_table(now: &PlacementResponse) -> Table {
    Table::of(&now.fleets)
        .column("REGION", |(region, _)| region)
        .column("GPUS", |(_, fleet)| gpu_kinds(fleet))
        .column("IN USE", |(_, fleet)| join_or_dash(gpus_in_use(fleet)))
        .column("FAILING NODES", |(_, fleet)| {
            let failing = fleet.inventory.iter().filter(|node| node.failing).map(|node| &node.name);
            join_or_dash(failing)
        })
        .build()
}

fn gpu_kinds(fleet: &Fleet) -> String {
    let mut kinds = BTreeMap::<_, u32>::new();
    for node in fleet.inventory.iter() {
        *kinds.entry((node.gpu_gb, node.gpu_type.as_ref())).or_default() += u32::from(node.gpus);
    }
    if kinds.is_empty() {
        kinds.insert((fleet.gpu_gb, None), fleet.nodes.iter().copied().map(u32::from).sum());
    }
    join_or_dash(kinds.iter().map(|((gb, gpu_type), count)| {
        let gpu_type = gpu_type.map(|name| format!(" {name}")).unwrap_or_default();
        format!("{count}{gpu_type} x {gb} GB")
    }))
}

/// `None` if the edge is of a release that does not report it.
fn gpus_in_use(fleet: &Fleet) -> Option<usize> {
    let used = fleet.allocations.values().flat_map(|one| one.gpus.iter().map(|gpu| (&one.node, *gpu)));
    let count = match fleet.mode {
        AllocationMode::SharedGpus => used.collect::<BTreeSet<_>>().len(),
        AllocationMode::WholeGpus | AllocationMode::Totals => used.count(),
    };
    (!fleet.inventory.is_empty()).then_some(count)
}

fn replicas_table(now: &PlacementResponse) -> Table {
    Table::of(now.fleets.values().flat_map(|fleet| fleet.replicas.iter().map(move |one| (fleet, one))))
        .column("REPLICA", |(_, one)| &one.name)
        .column("MODEL", |(_, one)| &one.model)
        .column("VERSION", |(_, one)| &one.version)
        .column("STAGE", |(_, one)| format!("{:?}", one.stage).to_lowercase())
        .column("GPUS", |(fleet, one)| {
            join_or_dash(fleet.allocations.get(&one.name).map(|gpus| describe_gpus(gpus, fleet.mode)))
        })
        .column("URL", |(_, one)| &one.url)
        .build()
}

fn describe_gpus(allocation: &GpuAllocation, mode: AllocationMode) -> String {
    if mode == AllocationMode::Totals {
        return allocation.gpus.len().to_string();
    }
    let part = allocation.shared_gb.map(|gb| format!(" ({gb} GB)")).unwrap_or_default();
    format!("{}: {}{part}", allocation.node, join_or_dash(&allocation.gpus))
}
