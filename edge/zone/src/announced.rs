//! Derives a zone from the addresses that edges announce. Name servers with the same announcements derive the same zone.
//!
//! Only addresses of the widest [`AddressScope`] are used, so a private address never enters a public zone.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use base::{Name, RegionName};
use wire::catalog::ManagedZone;
use wire::dns::Announcement;

use crate::DomainName;
use crate::config::{
    DEFAULT_ANSWERS_PER_S, DnsConfig, DnsEdge, DnsRegion, MAX_REGIONS, SecondAddress, ServiceName,
    StaticRecords,
};
use crate::records::LONG_TTL;

/// Maximum number of NS records. RFC 1912, 2.8, recommends no more.
const MAX_NAME_SERVERS: usize = 7;

/// Each edge's certified region and last announcement.
pub type AnnouncedEdges = BTreeMap<Name, (RegionName, Announcement)>;

/// The part of the network from which an address can be reached, from narrow to wide.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum AddressScope {
    Loopback,
    Private,
    Public,
}

impl AddressScope {
    /// Classifies an address. The shared range of RFC 6598, which VPNs use, is private.
    pub fn of(address: IpAddr) -> Self {
        match address {
            _ if address.is_loopback() || address.is_unspecified() => Self::Loopback,
            IpAddr::V4(v4) if v4.is_private() || v4.is_link_local() => Self::Private,
            IpAddr::V4(v4) if matches!(v4.octets(), [100, 64..=127, ..]) => Self::Private,
            IpAddr::V6(v6) if v6.is_unique_local() || v6.is_unicast_link_local() => Self::Private,
            IpAddr::V4(_) | IpAddr::V6(_) => Self::Public,
        }
    }
}

/// The zone of a `[dns]` table, with the edges that it does not list. An edge without TLS is left out if another has it.
pub fn extend_zone(file: &DnsConfig, edges: &AnnouncedEdges) -> DnsConfig {
    let listed: BTreeSet<&Name> = file.edges().map(|(_, _, edge)| &edge.name).collect();
    let scope = file.edges().flat_map(|(_, _, edge)| &edge.addresses).copied().map(AddressScope::of).max();
    let needs_tls = edges.values().any(|(_, announced)| announced.has_tls);
    let mut config = file.clone();
    for (name, (region, announced)) in edges {
        if !listed.contains(name) && (announced.has_tls || !needs_tls) {
            add_edge(&mut config, region, name, addresses_within(*announced, scope));
        }
    }
    config
}

/// The zone of the mesh's object, without addresses to listen on and positions. `None` if its domain is invalid.
pub fn managed_zone(object: &ManagedZone, edges: &AnnouncedEdges) -> Option<DnsConfig> {
    let service = |name: &str, regions| {
        let name = DomainName::new(name)?;
        Some(ServiceName { name, regions, port: object.https_port, http3: true, second: SecondAddress::Near })
    };
    let api = object.api_name();
    let mut config = DnsConfig {
        listen: Vec::new(),
        zone: DomainName::new(&object.domain)?,
        name_servers: Vec::new(),
        hostmaster: DomainName::new(&format!("hostmaster.{}", object.domain))?,
        serial: 1,
        ttl_s: object.ttl_s,
        answers_per_s: DEFAULT_ANSWERS_PER_S,
        round_trips: None,
        regions: Vec::new(),
        names: vec![service(&api, None)?],
        records: name_servers(&object.domain, edges),
    };
    config.name_servers = config.records.iter().map(|server| server.name.clone()).collect();
    for (name, region, addresses) in serving(edges, |announced| announced.serves_https) {
        add_edge(&mut config, region, name, addresses);
    }
    config.regions.sort_by(|one, other| one.name.cmp(&other.name));
    for DnsRegion { name, .. } in &config.regions {
        config.names.extend(service(&format!("{name}.{api}"), Some(vec![name.clone()])));
    }
    Some(config)
}

/// Chooses name servers evenly from the regions. Each is named after its address, so the parent zone's records stay
/// valid when a region is renamed, or a machine is replaced at the same address.
fn name_servers(domain: &str, edges: &AnnouncedEdges) -> Vec<StaticRecords> {
    let mut counts: BTreeMap<&RegionName, usize> = BTreeMap::new();
    let mut seen = BTreeSet::new();
    let mut ranked = BTreeSet::new();
    for (_, region, addresses) in serving(edges, |announced| announced.serves_dns) {
        let label = match addresses.first() {
            Some(IpAddr::V4(v4)) => v4.to_string().replace('.', "-"),
            Some(IpAddr::V6(v6)) => v6.segments().map(|part| format!("{part:x}")).join("-"),
            None => continue,
        };
        if let Some(name) = DomainName::new(&format!("ns-{label}.{domain}"))
            && seen.insert(label)
        {
            let count = counts.entry(region).or_default();
            *count += 1;
            ranked.insert((*count, name, addresses));
        }
    }
    let records = |(_, name, addresses)| StaticRecords {
        name,
        ttl_s: LONG_TTL,
        addresses,
        txt: Vec::new(),
        caa: Vec::new(),
    };
    ranked.into_iter().take(MAX_NAME_SERVERS).map(records).collect()
}

/// The edges that offer a service, with their addresses of the widest scope among them.
fn serving(
    edges: &AnnouncedEdges,
    offers: fn(&Announcement) -> bool,
) -> Vec<(&Name, &RegionName, Vec<IpAddr>)> {
    let offering = edges.iter().filter(|(_, (_, announced))| offers(announced));
    let scope =
        offering.clone().flat_map(|(_, (_, announced))| announced.addresses()).map(AddressScope::of).max();
    offering.map(|(name, (region, announced))| (name, region, addresses_within(*announced, scope))).collect()
}

fn addresses_within(announced: Announcement, scope: Option<AddressScope>) -> Vec<IpAddr> {
    announced.addresses().filter(|address| Some(AddressScope::of(*address)) >= scope).collect()
}

fn add_edge(config: &mut DnsConfig, region: &RegionName, name: &Name, addresses: Vec<IpAddr>) {
    if addresses.is_empty() {
        return;
    }
    let edge = DnsEdge { name: name.clone(), addresses };
    if let Some(known) = config.regions.iter_mut().find(|known| known.name == *region) {
        known.edges.push(edge);
    } else if config.regions.len() < MAX_REGIONS {
        config.regions.push(DnsRegion { name: region.clone(), point: None, edges: vec![edge] });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing;

    #[test]
    fn a_file_keeps_its_addresses_and_gains_the_public_edges_with_tls() {
        let mut edges = AnnouncedEdges::from([
            edge("edge-us", "us", "198.51.100.1"),
            edge("new", "us", "198.51.100.2"),
            edge("far", "sa", "198.51.100.3"),
            edge("internal", "us", "100.64.0.1"),
        ]);
        let (name, (region, announced)) = edge("plain", "us", "198.51.100.4");
        edges.insert(name, (region, Announcement { has_tls: false, ..announced }));
        assert_eq!(
            members(&extend_zone(&testing::config(""), &edges)),
            ["eu 192.0.2.1", "us 192.0.2.2", "us 198.51.100.2", "ap 192.0.2.3", "sa 198.51.100.3"]
        );
    }

    #[test]
    fn an_edge_is_a_name_server_before_it_has_a_certificate_and_in_the_answers_after() {
        let (name, (region, announced)) = edge("b", "us", "fd00::");
        let waiting = (name, (region, Announcement { serves_https: false, ..announced }));
        let zone = derive(&[edge("a", "eu", "10.0.0.1"), waiting].into());
        assert_eq!(members(&zone), ["eu 10.0.0.1"]);
        assert_eq!(servers(&zone), ["ns-10-0-0-1.mesh.test", "ns-fd00-0-0-0-0-0-0-0.mesh.test"]);
        assert_eq!(zone.names[1].name.to_string(), "eu.api.mesh.test");
    }

    #[test]
    fn a_private_address_stays_out_of_a_public_zone() {
        let zone = derive(&[edge("a", "eu", "10.0.0.1"), edge("b", "us", "192.0.2.1")].into());
        assert_eq!(members(&zone), ["us 192.0.2.1"]);
        assert_eq!(servers(&zone), ["ns-192-0-2-1.mesh.test"]);
    }

    #[test]
    fn a_large_region_does_not_take_all_ns_records() {
        let many = (1..20).map(|n| edge(&format!("e{n}"), "eu", &format!("192.0.2.{n}")));
        let servers = servers(&derive(&many.chain([edge("z", "us", "198.51.100.1")]).collect()));
        assert_eq!((servers.len(), servers[1].as_str()), (MAX_NAME_SERVERS, "ns-198-51-100-1.mesh.test"));
    }

    fn edge(name: &str, region: &str, address: &str) -> (Name, (RegionName, Announcement)) {
        let at = Announcement::at(&[address.parse().unwrap()]);
        let announced = Announcement { has_tls: true, serves_dns: true, serves_https: true, ..at };
        (name.parse().unwrap(), (region.parse().unwrap(), announced))
    }

    fn derive(edges: &AnnouncedEdges) -> DnsConfig {
        let object = ManagedZone {
            name: "mesh".parse().unwrap(),
            domain: "mesh.test".to_owned(),
            dns_port: 53,
            https_port: 443,
            ttl_s: 30,
            geo_database: None,
        };
        managed_zone(&object, edges).unwrap()
    }

    fn members(zone: &DnsConfig) -> Vec<String> {
        zone.edges().map(|(_, region, edge)| format!("{} {}", region.name, edge.addresses[0])).collect()
    }

    fn servers(zone: &DnsConfig) -> Vec<String> {
        zone.name_servers.iter().map(ToString::to_string).collect()
    }
}
