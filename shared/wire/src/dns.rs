//! An edge's GeoDNS announcement to name servers, and its DNS status report to central.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use base::Name;
use serde::{Deserialize, Serialize};

/// The addresses at which clients reach an edge, and what it serves there.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Announcement {
    pub ipv4: Option<Ipv4Addr>,
    pub ipv6: Option<Ipv6Addr>,
    /// Whether its file configures a listener with TLS.
    pub has_tls: bool,
    /// Whether it is a name server of the managed zone.
    pub serves_dns: bool,
    /// Whether it serves HTTPS for the names of the managed zone.
    pub serves_https: bool,
}

impl Announcement {
    /// Announces the last address of each family, and no service.
    pub fn at(addresses: &[IpAddr]) -> Self {
        let mut announcement = Self::default();
        for address in addresses {
            match address.to_canonical() {
                IpAddr::V4(address) => announcement.ipv4 = Some(address),
                IpAddr::V6(address) => announcement.ipv6 = Some(address),
            }
        }
        announcement
    }

    /// The addresses, IPv4 first.
    pub fn addresses(self) -> impl Iterator<Item = IpAddr> {
        self.ipv4.map(IpAddr::V4).into_iter().chain(self.ipv6.map(IpAddr::V6))
    }
}

/// The reply to [`crate::edge_query::EdgeQuery::Dns`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DnsReport {
    pub announcement: Announcement,
    /// The domain of the managed zone that the edge has acted on.
    pub domain: Option<String>,
    /// The name servers in the managed zone that this edge serves, with their addresses.
    pub name_servers: BTreeMap<String, Vec<IpAddr>>,
    /// The edges that are up in this edge's zone; `None` if it is no name server.
    pub answers: Option<BTreeSet<Name>>,
    pub problems: Vec<DnsProblem>,
}

/// A fault that keeps an edge from serving DNS, or from being in its answers.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, utoipa::ToSchema)]
pub struct DnsProblem {
    pub message: String,
    pub fix: String,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_announcement_keeps_its_bytes() {
        let announcement = Announcement { serves_dns: true, ..Announcement::at(&[[192, 0, 2, 1].into()]) };
        assert_eq!(crate::codec::encode(&announcement).unwrap(), [1, 192, 0, 2, 1, 0, 0, 1, 0]);
    }
}
