//! What a name server of the mesh answers: the nearest edges that are well and have room.
//!
//! A [`DnsZone`] turns the bytes of a query into those of its answer, from a [`ProximityMap`] (which regions are nearest to each
//! address) and the [`EdgeDnsStatus`] of each edge, which [`EdgeHealthTracker`] decides from what edges say of themselves. [`ResponseRateLimiter`]
//! says who is answered at all. Nothing here does I/O, reads a clock or draws a random number.

mod answer;
mod choice;
pub mod config;
mod domain;
mod health;
mod limiter;
mod proximity;
mod query;
mod records;
mod reply;
mod round_trips;
#[cfg(any(test, feature = "testing"))]
pub mod testing;

pub use answer::{DnsTransport, DnsZone, QuerySource};
pub use domain::DomainName;
pub use health::{EdgeDnsState, EdgeDnsStatus, EdgeHealthTracker};
pub use limiter::{RateLimitAction, ResponseRateLimiter};
pub use proximity::ProximityMap;
pub use reply::QueryOutcome;
pub use round_trips::RttModel;

/// Spreads numbers evenly, the same on every node (the finaliser of `SplitMix64`).
const fn mix(number: u64) -> u64 {
    let number = (number ^ (number >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let number = (number ^ (number >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    number ^ (number >> 31)
}

#[cfg(test)]
mod tests;
