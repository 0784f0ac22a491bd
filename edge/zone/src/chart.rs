//! The regions in order of nearness for every address, worked out ahead of the queries.
//!
//! Neighbouring prefixes with one order are one leaf, whose length is an answer's scope.

use std::collections::BTreeMap;
use std::net::IpAddr;

use geo::{Atlas, Block, Runs};

use crate::RoundTrips;

/// A region that is at most so many milliseconds farther is about as near.
const MARGIN_MS: f64 = 40.0;

/// The widest prefixes of IPv4 and IPv6 that share an answer: load moves by prefix, and wider ones would move in lumps.
const WIDEST: (u8, u8) = (16, 32);

/// The order of the regions for every address.
#[derive(Debug)]
pub struct Chart {
    runs: Runs,
    /// By the numbers of the runs. The first is for those who are nowhere: the configuration's order, all as near.
    orders: Vec<Vec<Nearness>>,
}

/// Where a region stands in an order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Nearness {
    /// 0 for the nearest; no two have the same.
    pub(crate) rank: u8,
    /// The last rank that is about as near.
    pub(crate) reach: u8,
}

/// For whom an answer is.
pub(crate) struct Client<'a> {
    /// In the configuration's order.
    pub(crate) regions: &'a [Nearness],
    /// The same for all who share the answer.
    pub(crate) prefix: u64,
    /// Bits of the subnet that they share; 0 when none was told.
    pub(crate) scope: u8,
}

impl Chart {
    /// Orders the regions for every place of an atlas; up to seconds for a large one.
    #[must_use]
    pub fn new(atlas: &Atlas, round_trips: &RoundTrips) -> Self {
        let mut orders = vec![order(&vec![0.0; round_trips.regions()])];
        let (mut of_order, mut of_place) = (BTreeMap::new(), BTreeMap::new());
        let mut number = |expected: Vec<f64>| {
            *of_order.entry(order(&expected)).or_insert_with_key(|order| {
                orders.push(order.clone());
                u32::try_from(orders.len() - 1).unwrap_or(0)
            })
        };
        let runs = atlas.classify(|place| {
            let known = of_place.entry(round_trips.what_matters(place));
            *known.or_insert_with(|| round_trips.expected_ms(place).map_or(0, &mut number))
        });
        Self { runs, orders }
    }

    /// A subnet that is nowhere, as private ones are, is taken to be where its resolver is (RFC 7871, 11.3).
    pub(crate) fn locate(&self, subnet: Option<IpAddr>, resolver: IpAddr) -> Client<'_> {
        let resolver = Block::of(resolver.to_canonical());
        let block = subnet.map_or(resolver, Block::of);
        let (number, leaf) = self.runs.find(block);
        let number = if number == 0 { self.runs.find(resolver).0 } else { number };
        let bits = leaf.max(if block.is_v6() { WIDEST.1 } else { WIDEST.0 });
        Client {
            regions: self.orders.get(number as usize).map_or(&[], Vec::as_slice),
            prefix: block.prefix(bits),
            scope: subnet.map_or(0, |_| bits),
        }
    }
}

fn order(expected_ms: &[f64]) -> Vec<Nearness> {
    let all = || expected_ms.iter().copied().zip(0..u8::MAX);
    let before = |limit| all().map(|other| u8::from(other < limit)).sum::<u8>();
    let nearness = |(ms, at)| Nearness {
        rank: before((ms, at)),
        reach: before((ms + MARGIN_MS, u8::MAX)).saturating_sub(1),
    };
    all().map(nearness).collect()
}
