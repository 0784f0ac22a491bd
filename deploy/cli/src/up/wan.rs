//! Emulates latency between regions on one machine: the link emulator delays each mesh datagram by half a round trip.
//!
//! The emulator binds each node's mesh address and the node listens behind it, so no privileges are needed and nothing
//! outlives `up`. Traffic of clients, operators and model servers is never delayed.

use std::time::Duration;

use base::RegionName;
use commands::failure::CliError;
use netem::{Emulator, LinkModel, NetemError, PacketDecision, RelayedHost};

use super::layout::{LocalMeshLayout, MAX_REGIONS};

/// Region name prefix, city, and round-trip times in milliseconds to each earlier entry.
///
/// Mean pings between regions of AWS in April 2022, as the Skyplane project measured them
/// (<https://github.com/skyplane-project/skyplane>, `profiles/latency.csv` at 945dca2).
const LOCATIONS: [(&str, &str, &[u64]); MAX_REGIONS] = [
    ("eu", "Frankfurt", &[]),
    ("us", "Virginia", &[90]),
    ("ap", "Tokyo", &[223, 168]),
    ("sa", "São Paulo", &[203, 116, 282]),
    ("in", "Mumbai", &[114, 188, 130, 299]),
    ("au", "Sydney", &[246, 197, 115, 308, 141]),
    ("me", "Bahrain", &[84, 157, 158, 271, 36, 169]),
    ("af", "Cape Town", &[164, 220, 370, 335, 156, 403, 141]),
];

/// Degrees north and east of each of [`LOCATIONS`].
const COORDINATES: [[f64; 2]; MAX_REGIONS] = [
    [50.1, 8.7],
    [39.0, -77.5],
    [35.7, 139.7],
    [-23.5, -46.6],
    [19.1, 72.9],
    [-33.9, 151.2],
    [26.1, 50.6],
    [-33.9, 18.4],
];

/// Round-trip time in milliseconds between two regions with the same prefix, such as `eu-west` and `eu-north`.
const SAME_LOCATION_RTT_MS: u64 = 20;

/// The location of each node, in the emulator's order.
pub(super) struct NodeLocations(Vec<RegionLocation>);

/// The location that determines a region's emulated latency.
#[derive(Clone)]
struct RegionLocation {
    region: RegionName,
    /// Index into [`LOCATIONS`].
    location: usize,
}

/// Starts the emulator, which relays the mesh's datagrams until it is dropped.
pub(super) fn start(layout: &LocalMeshLayout) -> Result<Emulator<NodeLocations>, CliError> {
    let centrals = layout.centrals.iter().map(|node| (&node.region, node.mesh, node.listen));
    let edges = layout.edges.iter().map(|node| (&node.region, node.mesh, node.listen));
    let sites = sites(&layout.regions);
    let nodes = centrals.chain(edges).filter_map(|(region, public_addr, private_addr)| {
        Some((
            sites.iter().find(|site| site.region == *region)?.clone(),
            RelayedHost { public_addr, private_addr },
        ))
    });
    let (sites, hosts): (_, Vec<_>) = nodes.unzip();
    Emulator::between(&hosts, NodeLocations(sites)).map_err(|error| emulator_error(&error))
}

/// Lists the city assigned to each region.
pub(super) fn describe_locations(regions: &[RegionName]) -> String {
    let describe =
        |site: &RegionLocation| Some(format!("{} in {}", site.region, LOCATIONS.get(site.location)?.1));
    sites(regions).iter().filter_map(describe).collect::<Vec<_>>().join(", ")
}

/// A YAML document with the coordinates of each region. Regions in one location are set apart, so that a map shows each.
pub(super) fn regions_document(regions: &[RegionName]) -> String {
    let mut text = "---\nregions:\n".to_owned();
    let mut taken = Vec::new();
    for RegionLocation { region, location } in sites(regions) {
        let earlier = taken.iter().filter(|other| **other == location).count() as f64;
        let [north, east] = COORDINATES.get(location).copied().unwrap_or_default();
        let north = north + 3.0 * earlier;
        let east = east - 9.0 * earlier;
        text.push_str(&format!("  - {{name: \"{region}\", at: [{north:.1}, {east:.1}]}}\n"));
        taken.push(location);
    }
    text
}

impl LinkModel for NodeLocations {
    fn fate(
        &mut self,
        from: usize,
        to: usize,
        _bytes: usize,
        _is_datagram: bool,
        now: Duration,
    ) -> PacketDecision {
        let ends = self.0.get(from).zip(self.0.get(to));
        ends.map_or(PacketDecision::Lost, |(from, to)| PacketDecision::Arrives(now + from.round_trip(to) / 2))
    }
}

impl RegionLocation {
    fn round_trip(&self, to: &Self) -> Duration {
        if self.region == to.region {
            return Duration::ZERO;
        }
        let above = self.location.min(to.location);
        let below = self.location.max(to.location);
        let measured = LOCATIONS.get(below).and_then(|(.., trips)| trips.get(above));
        Duration::from_millis(measured.copied().unwrap_or(SAME_LOCATION_RTT_MS))
    }
}

/// Assigns locations by name prefix. A region with an unknown prefix gets the first unused location.
fn sites(regions: &[RegionName]) -> Vec<RegionLocation> {
    let named = |region: &RegionName| {
        let first = region.as_str().split(|c: char| !c.is_ascii_alphabetic()).next()?;
        LOCATIONS.iter().position(|(word, ..)| word.eq_ignore_ascii_case(first))
    };
    let mut free =
        (0..LOCATIONS.len()).filter(|location| regions.iter().all(|one| named(one) != Some(*location)));
    let site = |region: &RegionName| RegionLocation {
        region: region.clone(),
        location: named(region).or_else(|| free.next()).unwrap_or_default(),
    };
    regions.iter().map(site).collect()
}

fn emulator_error(error: &NetemError) -> CliError {
    let why = std::error::Error::source(error).map(|why| format!(": {why}")).unwrap_or_default();
    CliError::local(format!("cannot emulate latency between regions: {error}{why}"))
        .hint("omit --wan to run the same mesh without added latency")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn regions_in_one_location_get_different_coordinates() {
        let text = regions_document(&["eu-west", "us", "eu-north"].map(|name| name.parse().unwrap()));
        let places: Vec<_> = text.lines().filter_map(|line| Some(line.split_once("at: ")?.1)).collect();
        assert_eq!(places, ["[50.1, 8.7]}", "[39.0, -77.5]}", "[53.1, -0.3]}"]);
    }

    #[test]
    fn a_region_is_where_its_name_says_or_where_no_other_is() {
        let sites = sites(&["eu-west", "moon", "US2", "eu-north", "mars"].map(|name| name.parse().unwrap()));
        for (site, ms) in sites.iter().zip([0, 223, 90, 20, 203]) {
            assert_eq!(
                [sites[0].round_trip(site), site.round_trip(&sites[0])],
                [Duration::from_millis(ms); 2]
            );
        }
    }
}
