//! Types of records, and the bytes of those that are the same for everybody. Lifetimes are in seconds.

use std::net::IpAddr;

use crate::config::{Config, Fixed};

pub(crate) const INTERNET: u16 = 1;

pub(crate) const A: u16 = 1;
pub(crate) const NS: u16 = 2;
pub(crate) const SOA: u16 = 6;
pub(crate) const HINFO: u16 = 13;
pub(crate) const TXT: u16 = 16;
pub(crate) const AAAA: u16 = 28;
pub(crate) const OPT: u16 = 41;
pub(crate) const HTTPS: u16 = 65;
pub(crate) const IXFR: u16 = 251;
pub(crate) const AXFR: u16 = 252;
pub(crate) const ANY: u16 = 255;
pub(crate) const CAA: u16 = 257;

/// Of what seldom changes.
pub(crate) const LONG_TTL: u32 = 3_600;

/// Of the word that something does not exist.
const NEGATIVE_TTL: u32 = 30;

/// Refresh, retry and expiry, within the ranges of RFC 1912, 2.2. No secondary server reads them.
const TIMERS: [u32; 3] = [7_200, 3_600, 1_209_600];

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Record {
    pub(crate) kind: u16,
    pub(crate) ttl: u32,
    pub(crate) bytes: Vec<u8>,
}

pub(crate) fn start_of_authority(config: &Config) -> Record {
    let primary = config.name_servers.first().unwrap_or(&config.zone);
    let mut bytes = [primary.bytes(), config.hostmaster.bytes()].concat();
    bytes.extend([config.serial].into_iter().chain(TIMERS).chain([NEGATIVE_TTL]).flat_map(u32::to_be_bytes));
    Record { kind: SOA, ttl: NEGATIVE_TTL, bytes }
}

pub(crate) fn name_servers(config: &Config) -> impl Iterator<Item = Record> {
    config.name_servers.iter().map(|server| Record {
        kind: NS,
        ttl: LONG_TTL,
        bytes: server.bytes().to_vec(),
    })
}

pub(crate) fn fixed(fixed: &Fixed) -> impl Iterator<Item = Record> {
    let addresses = fixed.addresses.iter().copied().map(address);
    let texts = fixed.txt.iter().map(|text| (TXT, strings(text)));
    let issuers =
        fixed.caa.iter().map(|(tag, value)| (CAA, [&[0], &*strings(tag), value.as_bytes()].concat()));
    addresses.chain(texts).chain(issuers).map(|(kind, bytes)| Record { kind, ttl: fixed.ttl_s, bytes })
}

/// The type and the bytes of an address's record.
pub(crate) fn address(address: IpAddr) -> (u16, Vec<u8>) {
    match address {
        IpAddr::V4(address) => (A, address.octets().into()),
        IpAddr::V6(address) => (AAAA, address.octets().into()),
    }
}

/// A text in pieces of at most 255 bytes, each after its length.
fn strings(text: &str) -> Vec<u8> {
    let piece = |bytes: &[u8]| [&[u8::try_from(bytes.len()).unwrap_or(u8::MAX)], bytes].concat();
    text.as_bytes().chunks(u8::MAX.into()).flat_map(piece).collect()
}
