//! The regions, providers and links of a summary.

use base::RegionName;
use central_api as api;
use wire::catalog::Residency;
use wire::regions::SiteName;

use super::snapshot::MeshSnapshot;
use super::traffic::TrafficSums;
use super::{LiveFilter, models};

pub(super) fn regions(mesh: &MeshSnapshot, sums: &TrafficSums, filter: &LiveFilter) -> Vec<api::LiveRegion> {
    let residency = residency(mesh, filter);
    let row = |name: &RegionName| api::LiveRegion {
        name: name.clone(),
        coordinates: coordinates(mesh, name),
        state: mesh.state(name),
        allowed: residency.allows(name),
        traffic: sums.received.get(name).map(|(rates, age_ms)| rates.row(*age_ms)),
        served_rate: sums.rate(sums.sites.get(&SiteName::Region(name.clone())).map(|rates| rates.requests)),
        load: models::region_load(mesh, filter, name),
        age_ms: mesh.newest_in(name).map(|reports| mesh.age_ms(reports.at)),
        edges: edges(mesh, name),
        members: members(mesh, name),
    };
    mesh.region_names().into_iter().map(row).collect()
}

pub(super) fn providers(
    mesh: &MeshSnapshot,
    sums: &TrafficSums,
    filter: &LiveFilter,
) -> Vec<api::LiveProvider> {
    let residency = residency(mesh, filter);
    let rows = mesh.catalog.providers.values().map(|provider| api::LiveProvider {
        name: provider.name.clone(),
        region: provider.region.clone(),
        allowed: residency.allows(provider.region.as_ref()),
        traffic: sums.row(sums.sites.get(&SiteName::Provider(provider.name.clone()))),
    });
    rows.collect()
}

pub(crate) fn links(mesh: &MeshSnapshot) -> Vec<api::LiveLink> {
    let mut regions = mesh.region_names();
    regions.retain(|region| !mesh.edges_in(region).is_empty());
    let mut links = Vec::new();
    while let Some(from) = regions.pop_first() {
        links.extend(regions.iter().map(|to| link(mesh, from, to)));
    }
    links
}

fn link(mesh: &MeshSnapshot, from: &RegionName, to: &RegionName) -> api::LiveLink {
    let mut cut = false;
    let mut newest = None;
    let mut measured = None;
    for (near, far) in [(from, to), (to, from)] {
        let Some(far) = mesh.agreed.ids.region(far) else { continue };
        let current = mesh.current_in(near);
        cut |= !current.is_empty() && current.iter().all(|reports| reports.latest.silent.contains(far));
        newest = newest.max(current.iter().map(|reports| reports.at).max());
        let last = mesh.newest_in(near);
        measured = measured.max(last.and_then(|last| Some((last.at, *last.latest.rtts_us.get(&far)?))));
    }
    api::LiveLink {
        from: from.clone(),
        to: to.clone(),
        rtt_ms: measured.map(|(_at, us)| f64::from(us) / 1_000.0),
        cut,
        age_ms: newest.map(|at| mesh.age_ms(at)),
    }
}

fn residency(mesh: &MeshSnapshot, filter: &LiveFilter) -> Residency {
    let tenant = filter.tenant.as_ref().and_then(|name| mesh.catalog.tenants.get(name));
    tenant.map(|tenant| tenant.steering.residency.clone()).unwrap_or_default()
}

/// The configured coordinates, or else those in the DNS zone of any edge.
fn coordinates(mesh: &MeshSnapshot, region: &RegionName) -> Option<api::LiveCoordinates> {
    let of_edges =
        || mesh.edges.keys().find_map(|edge| mesh.reports.get(edge)?.latest.coordinates.get(region).copied());
    let configured = mesh.catalog.regions.get(region).map(|region| region.at);
    let [latitude, longitude] = configured.or_else(of_edges)?.degrees();
    Some(api::LiveCoordinates { latitude, longitude })
}

fn edges(mesh: &MeshSnapshot, region: &RegionName) -> Vec<api::LiveEdge> {
    let rows = mesh.edges_in(region).into_iter().map(|name| {
        let last = mesh.reports.get(name);
        api::LiveEdge {
            name: name.clone(),
            reporting: mesh.current(name).is_some(),
            epoch: last.map(|last| last.latest.epoch),
            age_ms: last.map(|last| mesh.age_ms(last.at)),
        }
    });
    rows.collect()
}

fn members(mesh: &MeshSnapshot, region: &RegionName) -> Vec<api::LiveMember> {
    let leader = mesh.leader().map(|leader| leader.id);
    let check = mesh.checks.members.as_deref();
    let rows =
        mesh.members.iter().filter(|member| member.node.region == *region).map(|member| api::LiveMember {
            id: member.id,
            name: member.node.name.clone(),
            leader: leader == Some(member.id),
            voter: member.is_voter,
            reachable: check.and_then(|check| check.reachable.get(&member.node.name).copied()),
            age_ms: check.map(|check| mesh.age_ms(check.at)),
        });
    rows.collect()
}
