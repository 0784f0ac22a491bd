//! The table `[dns]` of an edge's configuration, as usable values.

mod read;
mod values;

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

use base::{Name, RegionName};
use geo::GeoPoint;

use crate::DomainName;
pub use read::{databases, dns};
pub(crate) use values::{count, decimal, parse, point};

/// A zone and how it is served.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DnsConfig {
    /// Addresses to bind, each for UDP and TCP.
    pub listen: Vec<SocketAddr>,
    /// The name that was delegated.
    pub zone: DomainName,
    /// To whom it was.
    pub name_servers: Vec<DomainName>,
    /// The operator's mailbox, with a dot for the `@`.
    pub hostmaster: DomainName,
    /// The zone's version, for those who watch it.
    pub serial: u32,
    /// Seconds that an answer with edges lives.
    pub ttl_s: u32,
    /// Datagrams a second that one network is answered; 0: any number.
    pub answers_per_s: u32,
    /// File of measured round trips.
    pub round_trips: Option<PathBuf>,
    /// Where edges are; each is a domain of failure.
    pub regions: Vec<DnsRegion>,
    /// Names that stand for edges.
    pub names: Vec<ServiceName>,
    /// Names with records that are the same for everybody.
    pub records: Vec<StaticRecords>,
}

impl DnsConfig {
    /// Every edge after its region's number and its region.
    pub fn edges(&self) -> impl Iterator<Item = (usize, &DnsRegion, &DnsEdge)> {
        let regions = self.regions.iter().enumerate();
        regions.flat_map(|(at, region)| region.edges.iter().map(move |edge| (at, region, edge)))
    }
}

/// A region that callers are sent to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DnsRegion {
    /// As in its edges' certificates.
    pub name: RegionName,
    /// Where it is.
    pub point: GeoPoint,
    /// Its edges.
    pub edges: Vec<DnsEdge>,
}

/// An edge that callers are sent to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DnsEdge {
    /// As in its certificate.
    pub name: Name,
    /// Where callers reach it: one of each family at most.
    pub addresses: Vec<IpAddr>,
}

/// A name that stands for edges.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServiceName {
    /// The name.
    pub name: DomainName,
    /// The regions it is bound to; `None`: all.
    pub regions: Option<Vec<RegionName>>,
    /// The port in its HTTPS record.
    pub port: u16,
    /// Whether that offers HTTP/3.
    pub http3: bool,
    /// When answers have a second address.
    pub second: SecondAddress,
}

/// When answers have a second address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SecondAddress {
    /// However far it is.
    Always,
    /// When it is about as near as the first.
    Near,
    /// Only when the first is in doubt.
    Never,
}

/// Records of one name that are the same for everybody.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StaticRecords {
    /// The name.
    pub name: DomainName,
    /// Seconds that they live.
    pub ttl_s: u32,
    /// A and AAAA.
    pub addresses: Vec<IpAddr>,
    /// TXT.
    pub txt: Vec<String>,
    /// CAA: tags and their values.
    pub caa: Vec<(String, String)>,
}
