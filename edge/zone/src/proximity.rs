//! The regions in order of nearness for every address, worked out ahead of the queries.
//!
//! Neighbouring prefixes with one order are one leaf, whose length is an answer's scope.

use std::collections::BTreeMap;
use std::net::IpAddr;

use geo::{AddressBlock, BlockRanges, GeoDatabase};

use crate::RttModel;

/// A region that is at most so many milliseconds farther is about as near.
const MARGIN_MS: f64 = 40.0;

/// The widest prefixes of IPv4 and IPv6 that share an answer: load moves by prefix, and wider ones would move in lumps.
const MIN_PREFIX_BITS: (u8, u8) = (16, 32);

/// The order of the regions for every address.
#[derive(Debug)]
pub struct ProximityMap {
    runs: BlockRanges,
    /// By the numbers of the runs. The first is for those who are nowhere: the configuration's order, all as near.
    orders: Vec<Vec<RegionRank>>,
}

/// Where a region stands in an order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RegionRank {
    /// 0 for the nearest; no two have the same.
    pub(crate) rank: u8,
    /// The last rank that is about as near.
    pub(crate) near_until: u8,
}

/// For whom an answer is.
pub(crate) struct DnsClient<'a> {
    /// In the configuration's order.
    pub(crate) regions: &'a [RegionRank],
    /// The same for all who share the answer.
    pub(crate) prefix: u64,
    /// Bits of the subnet that they share; 0 when none was told.
    pub(crate) scope: u8,
}

impl ProximityMap {
    /// Orders the regions for every place of an atlas; up to seconds for a large one.
    #[must_use]
    pub fn new(atlas: &GeoDatabase, round_trips: &RttModel) -> Self {
        let mut orders = vec![order(&vec![0.0; round_trips.regions()])];
        let (mut of_order, mut of_place) = (BTreeMap::new(), BTreeMap::new());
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

    /// A subnet that is nowhere, as private ones are, is taken to be where its resolver is (RFC 7871, 11.3).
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
