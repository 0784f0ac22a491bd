//! Precomputes the order of regions by proximity for every IP address.
//!
//! Adjacent prefixes with the same order are merged into one leaf, whose prefix length is the answer's client subnet
//! scope.

use std::collections::BTreeMap;
use std::net::IpAddr;

use geo::{AddressBlock, BlockRanges, GeoDatabase};

use crate::RttModel;

/// A region that is at most this many milliseconds farther counts as about as near.
const MARGIN_MS: f64 = 40.0;

/// The shortest IPv4 and IPv6 prefixes that share an answer. Load is shifted by prefix, and shorter ones would move it
/// in large chunks.
const MIN_PREFIX_BITS: (u8, u8) = (16, 32);

/// Maps every IP address to an order of the regions.
#[derive(Debug)]
pub struct ProximityMap {
    runs: BlockRanges,
    /// Indexed by run number. The first entry is for unknown locations.
    orders: Vec<Vec<RegionRank>>,
}

/// A region's position in an order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RegionRank {
    /// 0 for the nearest. Ranks are unique.
    pub(crate) rank: u8,
    /// The highest rank that is about as near.
    pub(crate) near_until: u8,
}

/// The location of the client that an answer is for.
pub(crate) struct DnsClient<'a> {
    /// In configuration order.
    pub(crate) regions: &'a [RegionRank],
    /// The same for all clients that share the answer.
    pub(crate) prefix: u64,
    /// The prefix length that they share; 0 if the query had no client subnet.
    pub(crate) scope: u8,
}

impl ProximityMap {
    /// Orders the regions for every location in `atlas`. Takes up to seconds for a large database.
    pub fn new(atlas: &GeoDatabase, round_trips: &RttModel) -> Self {
        let mut orders = vec![order(&round_trips.fallback_ms())];
        let mut of_order = BTreeMap::new();
        let mut of_place = BTreeMap::new();
        let mut number = |expected: Vec<f64>| {
            *of_order.entry(order(&expected)).or_insert_with_key(|order| {
                orders.push(order.clone());
                u32::try_from(orders.len() - 1).unwrap_or(0)
            })
        };
        let runs = atlas.classify(|place| {
            let known = of_place.entry(round_trips.normalize(place));
            *known.or_insert_with(|| round_trips.expected_ms(place).map_or(0, &mut number))
        });
        Self { runs, orders }
    }

    /// Whether the order depends on any address.
    pub const fn locates_clients(&self) -> bool {
        self.orders.len() > 1
    }

    /// A subnet without a location, such as a private one, is located at its resolver (RFC 7871, 11.3).
    pub(crate) fn locate(&self, subnet: Option<IpAddr>, resolver: IpAddr) -> DnsClient<'_> {
        let resolver = AddressBlock::of(resolver.to_canonical());
        let block = subnet.map_or(resolver, AddressBlock::of);
        let (number, leaf) = self.runs.find(block);
        let number = if number == 0 { self.runs.find(resolver).0 } else { number };
        let bits = leaf.max(if block.is_v6() { MIN_PREFIX_BITS.1 } else { MIN_PREFIX_BITS.0 });
        DnsClient {
            regions: self.orders.get(number as usize).map_or(&[], Vec::as_slice),
            prefix: block.prefix(bits),
            scope: subnet.map_or(0, |_| bits),
        }
    }
}

fn order(expected_ms: &[f64]) -> Vec<RegionRank> {
    let all = || expected_ms.iter().copied().zip(0..u8::MAX);
    let before = |limit| all().map(|other| u8::from(other < limit)).sum::<u8>();
    let nearness = |(ms, at)| RegionRank {
        rank: before((ms, at)),
        near_until: before((ms + MARGIN_MS, u8::MAX)).saturating_sub(1),
    };
    all().map(nearness).collect()
}
