//! Assembles a summary from a snapshot.

use std::time::Duration;

use central_api as api;

use super::checks::SpendSample;
use super::snapshot::MeshSnapshot;
use super::traffic::TrafficSums;
use super::{LiveFilter, first_problems, millis, models, rounded, topology};

/// The period that a summary's rates cover.
const WINDOW: Duration = Duration::from_secs(5);
const MAX_TENANTS: usize = 20;

pub(super) fn build(
    mesh: &MeshSnapshot,
    filter: &LiveFilter,
    spend: Option<SpendSample>,
) -> api::LiveSummary {
    let sums = TrafficSums::of(mesh, filter, WINDOW);
    let links = topology::links(mesh);
    let (attention, attention_omitted) = first_problems(&mesh.problems);
    api::LiveSummary {
        at: mesh.at,
        mesh: mesh.mesh.clone(),
        node: mesh.node.clone(),
        has_majority: mesh.has_majority,
        leader: mesh.leader().map(|leader| leader.node.name.clone()),
        epoch: mesh.catalog.epoch,
        window_ms: millis(WINDOW),
        model: filter.model.clone(),
        tenant: filter.tenant.clone(),
        totals: sums.row(Some(&sums.total)),
        missing_edges: sums.missing.clone(),
        spend_today: spend.map(|spend| api::LiveSpend {
            cost: spend.cost,
            // Without a majority, receipts wait at the edges.
            partial: spend.is_partial || !mesh.has_majority,
            age_ms: mesh.age_ms(spend.at),
        }),
        regions: topology::regions(mesh, &sums, filter),
        providers: topology::providers(mesh, &sums, filter),
        flows: sums.flows(),
        links,
        models: models::rows(mesh, &sums, filter),
        tenants: busiest_tenants(&sums),
        attention,
        attention_omitted,
    }
}

fn busiest_tenants(sums: &TrafficSums) -> Vec<api::LiveTenant> {
    let rows =
        sums.tenants.iter().map(|(name, rate)| api::LiveTenant { name: name.clone(), rate: rounded(*rate) });
    let mut rows: Vec<_> = rows.collect();
    rows.sort_by(|one, other| other.rate.total_cmp(&one.rate));
    rows.truncate(MAX_TENANTS);
    rows
}
