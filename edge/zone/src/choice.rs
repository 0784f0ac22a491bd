//! Chooses the edges to return to a client: the nearest healthy edge that does not shed this client, and one in another
//! region.
//!
//! The choice depends on hashes of the client's prefix, so every name server gives the same answer. An edge outside a
//! name's regions is not in its pool, so neither failures nor load can put it into an answer.

use std::net::IpAddr;

use hickory_proto::rr::{RData, RecordType};
use hickory_proto::serialize::binary::BinEncodable as _;

use crate::config::{DnsConfig, SecondAddress, ServiceName};
use crate::proximity::DnsClient;
use crate::{EdgeDnsState, EdgeDnsStatus, mix};

/// Maximum number of addresses returned when every edge is down.
const MAX_ADDRESSES: usize = 8;

/// The edges behind one name.
#[derive(Debug)]
pub(crate) struct EdgePool {
    pub(crate) service: ServiceName,
    /// One per address.
    members: Vec<PoolMember>,
}

/// One address of an edge that a DNS answer may contain.
#[derive(Debug)]
struct PoolMember {
    edge: usize,
    region: usize,
    kind: RecordType,
    address: IpAddr,
    /// A hash of the name and the edge.
    salt: u64,
}

/// An edge as one client sees it. The smallest is the nearest; the hash breaks ties within a region.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct EdgeCandidate<'a> {
    rank: u8,
    hash: u64,
    /// The highest rank that is about as near.
    near_until: u8,
    state: EdgeDnsState,
    sheds: bool,
    address: &'a IpAddr,
}

impl EdgePool {
    pub(crate) fn new(service: &ServiceName, config: &DnsConfig) -> Self {
        let name = service.name.name().to_bytes().unwrap_or_default();
        let mut members = Vec::new();
        for (edge, (region, of, one)) in config.edges().enumerate() {
            if service.regions.as_ref().is_none_or(|bound| bound.contains(&of.name)) {
                let names = name.iter().chain(one.name.as_str().as_bytes());
                let salt = names.fold(0, |salt, byte| mix(salt ^ u64::from(*byte)));
                let addresses =
                    one.addresses.iter().map(|&address| (RData::from(address).record_type(), address));
                members.extend(addresses.map(|(kind, address)| PoolMember {
                    edge,
                    region,
                    kind,
                    address,
                    salt,
                }));
            }
        }
        Self { service: service.clone(), members }
    }

    /// Whether two clients may get different answers.
    pub(crate) fn has_choice(&self) -> bool {
        self.members.first().map(|one| one.edge) != self.members.last().map(|one| one.edge)
    }

    pub(crate) fn is_stable(&self, edges: &[EdgeDnsStatus]) -> bool {
        self.statuses(edges).all(|status| status.is_stable)
    }

    /// The addresses for records of `kind`, best first. Empty if only edges of the other address family are healthy.
    pub(crate) fn choose(
        &self,
        kind: RecordType,
        client: &DnsClient<'_>,
        edges: &[EdgeDnsStatus],
    ) -> impl Iterator<Item = IpAddr> {
        let best = self.statuses(edges).map(|status| status.state).min().unwrap_or(EdgeDnsState::Down);
        let mut candidates: Vec<EdgeCandidate<'_>> = Vec::with_capacity(self.members.len());
        candidates.extend(
            self.members
                .iter()
                .filter(|one| one.kind == kind)
                .filter_map(|one| one.to_candidate(client, edges)),
        );
        if best == EdgeDnsState::Down {
            // Edges behind one load balancer share its address.
            candidates.sort_unstable_by_key(|one| (one.address, *one));
            candidates.dedup_by_key(|one| one.address);
        }
        let all = candidates.iter();
        let mut chosen = [None; MAX_ADDRESSES];
        if best == EdgeDnsState::Down {
            let mut last = None;
            for slot in &mut chosen {
                *slot = all.clone().filter(|one| Some(*one) > last).min();
                last = slot.or(last);
            }
        } else {
            let usable = all.filter(|one| one.state <= best.max(EdgeDnsState::Doubted));
            chosen[0] = first(usable.clone());
            chosen[1] = chosen[0].and_then(|first| self.second(first, usable));
        }
        chosen.map(|one| Some(one?.address)).into_iter().flatten().copied()
    }

    /// Picks the second address. Prefers, in order: a healthy edge, another region, and an edge that is not shedding.
    fn second<'a, 'b>(
        &self,
        first: &'a EdgeCandidate<'b>,
        usable: impl Iterator<Item = &'a EdgeCandidate<'b>>,
    ) -> Option<&'a EdgeCandidate<'b>> {
        let is_wanted = |one: &EdgeCandidate<'_>| match self.service.second {
            SecondAddress::Always => true,
            SecondAddress::Near => one.rank <= first.near_until && !one.sheds,
            SecondAddress::Never => false,
        };
        let others = usable.filter(|one| {
            one.address != first.address && (first.state == EdgeDnsState::Doubted || is_wanted(one))
        });
        others.min_by_key(|one| (one.state, one.rank == first.rank, one.sheds, *one))
    }

    fn statuses<'e>(&self, edges: &'e [EdgeDnsStatus]) -> impl Iterator<Item = &'e EdgeDnsStatus> {
        self.members.iter().filter_map(|one| edges.get(one.edge))
    }
}

impl PoolMember {
    fn to_candidate(&self, client: &DnsClient<'_>, edges: &[EdgeDnsStatus]) -> Option<EdgeCandidate<'_>> {
        let status = edges.get(self.edge)?;
        let near = client.regions.get(self.region)?;
        let hash = mix(client.prefix ^ self.salt);
        let sheds = hash % 1_000 < u64::from(status.shed_per_mille);
        Some(EdgeCandidate {
            rank: near.rank,
            hash,
            near_until: near.near_until,
            state: status.state,
            sheds,
            address: &self.address,
        })
    }
}

/// The nearest edge, unless it sheds this client and one about as near does not.
fn first<'a, 'b>(
    usable: impl Iterator<Item = &'a EdgeCandidate<'b>> + Clone,
) -> Option<&'a EdgeCandidate<'b>> {
    let nearest = usable.clone().min()?;
    if !nearest.sheds {
        return Some(nearest);
    }
    usable.filter(|one| !one.sheds && one.rank <= nearest.near_until).min().or(Some(nearest))
}
