//! Which edges of a name a client is sent to: the nearest that is well and does not shed it, and one of another region.
//!
//! Decided from hashes of the client's prefix, so that every name server says the same. An edge outside a name's
//! regions is not in its pool, so that no failure and no load can bring it into an answer.

use std::net::IpAddr;

use hickory_proto::rr::{RData, RecordType};
use hickory_proto::serialize::binary::BinEncodable as _;

use crate::chart::Client;
use crate::config::{Config, Second, Service};
use crate::{Standing, State, mix};

/// Addresses told when every edge is down.
const MOST: usize = 8;

/// The edges behind one name.
#[derive(Debug)]
pub(crate) struct Pool {
    pub(crate) service: Service,
    /// One for each address.
    members: Vec<Member>,
}

#[derive(Debug)]
struct Member {
    edge: usize,
    region: usize,
    kind: RecordType,
    address: IpAddr,
    /// Of the name and the edge.
    salt: u64,
}

/// An edge as one client sees it; the least is the nearest, and lots decide within a region.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Candidate<'a> {
    rank: u8,
    lot: u64,
    /// The last rank that is about as near.
    reach: u8,
    state: State,
    sheds: bool,
    address: &'a IpAddr,
}

impl Pool {
    pub(crate) fn new(service: &Service, config: &Config) -> Self {
        let (name, mut members) = (service.name.name().to_bytes().unwrap_or_default(), Vec::new());
        for (edge, (region, of, one)) in config.edges().enumerate() {
            if service.regions.as_ref().is_none_or(|bound| bound.contains(&of.name)) {
                let names = name.iter().chain(one.name.as_str().as_bytes());
                let salt = names.fold(0, |salt, byte| mix(salt ^ u64::from(*byte)));
                let addresses =
                    one.addresses.iter().map(|&address| (RData::from(address).record_type(), address));
                members.extend(addresses.map(|(kind, address)| Member { edge, region, kind, address, salt }));
            }
        }
        Self { service: service.clone(), members }
    }

    /// Whether two clients may get different answers.
    pub(crate) fn has_choice(&self) -> bool {
        self.members.first().map(|one| one.edge) != self.members.last().map(|one| one.edge)
    }

    pub(crate) fn is_settled(&self, edges: &[Standing]) -> bool {
        self.standings(edges).all(|standing| standing.is_settled)
    }

    /// Addresses for records of `kind`, the best first. None when only edges of the other family are well.
    pub(crate) fn choose(
        &self,
        kind: RecordType,
        client: &Client<'_>,
        edges: &[Standing],
    ) -> impl Iterator<Item = IpAddr> {
        let best = self.standings(edges).map(|standing| standing.state).min().unwrap_or(State::Down);
        let mut seen = Vec::with_capacity(self.members.len());
        seen.extend(
            self.members.iter().filter(|one| one.kind == kind).filter_map(|one| one.seen_by(client, edges)),
        );
        let all = seen.iter();
        let mut chosen = [None; MOST];
        if best == State::Down {
            let mut last = None;
            for place in &mut chosen {
                *place = all.clone().filter(|one| Some(*one) > last).min();
                last = place.or(last);
            }
        } else {
            let usable = all.filter(|one| one.state <= best.max(State::Doubted));
            chosen[0] = first(usable.clone());
            chosen[1] = chosen[0].and_then(|first| self.second(first, usable));
        }
        chosen.map(|one| Some(one?.address)).into_iter().flatten().copied()
    }

    /// One known to be well comes before one of another region, and that before one with room.
    fn second<'a, 'b>(
        &self,
        first: &'a Candidate<'b>,
        usable: impl Iterator<Item = &'a Candidate<'b>>,
    ) -> Option<&'a Candidate<'b>> {
        let is_wanted = |one: &Candidate<'_>| match self.service.second {
            Second::Always => true,
            Second::Near => one.rank <= first.reach && !one.sheds,
            Second::Never => false,
        };
        let others = usable.filter(|one| *one != first && (first.state == State::Doubted || is_wanted(one)));
        others.min_by_key(|one| (one.state, one.rank == first.rank, one.sheds, *one))
    }

    fn standings<'e>(&self, edges: &'e [Standing]) -> impl Iterator<Item = &'e Standing> {
        self.members.iter().filter_map(|one| edges.get(one.edge))
    }
}

impl Member {
    fn seen_by(&self, client: &Client<'_>, edges: &[Standing]) -> Option<Candidate<'_>> {
        let (standing, near) = (edges.get(self.edge)?, client.regions.get(self.region)?);
        let lot = mix(client.prefix ^ self.salt);
        let sheds = lot % 1_000 < u64::from(standing.shed_per_mille);
        Some(Candidate {
            rank: near.rank,
            lot,
            reach: near.reach,
            state: standing.state,
            sheds,
            address: &self.address,
        })
    }
}

/// The nearest, unless it sheds this client and one about as near does not.
fn first<'a, 'b>(usable: impl Iterator<Item = &'a Candidate<'b>> + Clone) -> Option<&'a Candidate<'b>> {
    let nearest = usable.clone().min()?;
    if !nearest.sheds {
        return Some(nearest);
    }
    usable.filter(|one| !one.sheds && one.rank <= nearest.reach).min().or(Some(nearest))
}
