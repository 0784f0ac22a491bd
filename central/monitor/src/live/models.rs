//! The health and load of each model in each region.

use std::collections::BTreeSet;

use base::RegionName;
use central_api as api;
use central_api::LiveModelHealth;
use wire::catalog::Model;
use wire::regions::{PoolLoadReport, SiteName};

use super::snapshot::{MeshSnapshot, is_lost};
use super::traffic::TrafficSums;
use super::{LiveFilter, rounded};

/// The models that pass the filter and have replicas or traffic.
pub(super) fn rows(mesh: &MeshSnapshot, sums: &TrafficSums, filter: &LiveFilter) -> Vec<api::LiveModel> {
    let row = |model: &Model| {
        let regions: BTreeSet<_> = model.replicas.iter().map(|replica| &replica.region).collect();
        api::LiveModel {
            name: model.name.clone(),
            provider: model.provider.clone(),
            traffic: sums.row(sums.models.get(&model.name)),
            regions: regions.into_iter().map(|region| region_row(mesh, sums, model, region)).collect(),
        }
    };
    let is_active = |model: &&Model| !model.replicas.is_empty() || sums.models.contains_key(&model.name);
    selected(mesh, filter).into_iter().filter(is_active).map(row).collect()
}

/// The load of a region's replicas together, of the models that pass the filter and have a known concurrency.
pub(super) fn region_load(mesh: &MeshSnapshot, filter: &LiveFilter, region: &RegionName) -> Option<f64> {
    let mut requests = 0.0;
    let mut slots = 0.0;
    for model in selected(mesh, filter).into_iter().filter(|model| !model.replicas.is_empty()) {
        if let Some(load) = reported_load(mesh, model, region)
            && let Some(ready) = ready_slots(mesh, model, region, load)
        {
            requests += f64::from(load.calls);
            slots += ready;
        }
    }
    (slots > 0.0).then(|| rounded(requests / slots))
}

/// Whether regions report on a model's replicas, and none has a ready one. A lost region is a problem of its own.
pub(crate) fn has_no_ready_replica(mesh: &MeshSnapshot, model: &Model) -> bool {
    let regions: BTreeSet<_> = model.replicas.iter().map(|replica| &replica.region).collect();
    let loads = regions.into_iter().filter_map(|region| reported_load(mesh, model, region));
    loads.map(|load| load.replicas).max() == Some(0)
}

fn selected<'a>(mesh: &'a MeshSnapshot, filter: &LiveFilter) -> Vec<&'a Model> {
    let models = mesh.catalog.models.values();
    models.filter(|model| filter.model.as_ref().is_none_or(|name| *name == model.name)).collect()
}

fn region_row(
    mesh: &MeshSnapshot,
    sums: &TrafficSums,
    model: &Model,
    region: &RegionName,
) -> api::LiveModelRegion {
    let load = reported_load(mesh, model, region);
    let replicas = upstream::planned_replicas(model).filter(|replica| replica.region == *region).count();
    let replicas = u32::try_from(replicas).unwrap_or(u32::MAX);
    let served = sums.served.get(&(model.name.clone(), SiteName::Region(region.clone())));
    let health = match load {
        _ if is_latched(mesh, model, region) => LiveModelHealth::Latched,
        _ if is_lost(mesh.state(region)) => LiveModelHealth::Down,
        None => LiveModelHealth::Unknown,
        Some(load) if load.replicas == 0 => LiveModelHealth::Down,
        Some(load) if load.replicas < replicas || is_doubted(mesh, model, region) => {
            LiveModelHealth::Degraded
        }
        Some(_) => LiveModelHealth::Up,
    };
    api::LiveModelRegion {
        region: region.clone(),
        health,
        replicas,
        ready: load.map(|load| load.replicas),
        in_flight: load.map(|load| load.calls),
        load: load
            .and_then(|load| Some(rounded(f64::from(load.calls) / ready_slots(mesh, model, region, load)?))),
        rate: sums.rate(served.copied()),
        age_ms: mesh.newest_in(region).map(|reports| mesh.age_ms(reports.at)),
    }
}

/// The region's current report on a model. Each edge's report includes the requests of the others in its region.
fn reported_load(mesh: &MeshSnapshot, model: &Model, region: &RegionName) -> Option<PoolLoadReport> {
    let reports = mesh.newest_in(region).filter(|reports| reports.is_current(mesh.now))?;
    reports.latest.pools.get(&mesh.agreed.ids.pool(&model.name)?)?.load
}

/// The concurrency of the ready replicas; `None` if there are none, or if a replica has no limit and no known speed.
fn ready_slots(mesh: &MeshSnapshot, model: &Model, region: &RegionName, load: PoolLoadReport) -> Option<f64> {
    let learned = || mesh.newest_in(region)?.latest.pools.get(&mesh.agreed.ids.pool(&model.name)?)?.speed;
    let measured = model.serving.speed.or_else(learned).map(|speed| speed.slots);
    let own = upstream::planned_replicas(model).filter(|replica| replica.region == *region);
    let slots: Vec<f64> =
        own.map(|replica| replica.concurrency.or(measured).map(f64::from)).collect::<Option<_>>()?;
    let ready = slots.iter().sum::<f64>() / slots.len().max(1) as f64 * f64::from(load.replicas);
    (ready > 0.0).then_some(ready)
}

fn is_latched(mesh: &MeshSnapshot, model: &Model, region: &RegionName) -> bool {
    let all = mesh.agreed.latches.keys();
    let site = SiteName::Region(region.clone());
    all.clone().any(|latch| {
        latch.model == model.name && latch.site == site && latch.closes_site(&all, &mesh.catalog)
    })
}

/// Whether any edge sends the region less than its share of the model's requests.
fn is_doubted(mesh: &MeshSnapshot, model: &Model, region: &RegionName) -> bool {
    let Some((pool, site)) = mesh.agreed.ids.pool(&model.name).zip(mesh.agreed.ids.region(region)) else {
        return false;
    };
    let mut views = mesh.edges.keys().filter_map(|edge| mesh.current(edge)?.latest.pools.get(&pool));
    views.any(|view| view.unhealthy_sites.contains_key(&site))
}
