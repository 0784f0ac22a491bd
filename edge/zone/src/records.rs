//! Builds the zone's records. TTLs are in seconds.

use std::net::IpAddr;

use hickory_proto::rr::rdata::svcb::{Alpn, IpHint, SvcParamKey, SvcParamValue};
use hickory_proto::rr::rdata::{CAA, HINFO, HTTPS, NS, SOA, SVCB, TXT};
use hickory_proto::rr::{Name, RData, Record};

use crate::config::{DnsConfig, ServiceName, StaticRecords};

/// TTL of records that rarely change.
pub(crate) const LONG_TTL: u32 = 3_600;

/// TTL of negative answers.
const NEGATIVE_TTL: u32 = 30;

/// Refresh, retry and expiry, within the ranges of RFC 1912, 2.2. No secondary server reads them.
const TIMERS: [i32; 3] = [7_200, 3_600, 1_209_600];

pub(crate) fn start_of_authority(config: &DnsConfig) -> Record {
    let primary = config.name_servers.first().unwrap_or(&config.zone).name().clone();
    let mailbox = config.hostmaster.name().clone();
    let [refresh, retry, expiry] = TIMERS;
    let soa = SOA::new(primary, mailbox, config.serial, refresh, retry, expiry, NEGATIVE_TTL);
    Record::from_rdata(config.zone.name().clone(), NEGATIVE_TTL, RData::SOA(soa))
}

pub(crate) fn name_servers(config: &DnsConfig) -> impl Iterator<Item = Record> {
    let servers = config.name_servers.iter().map(|server| RData::NS(NS(server.name().clone())));
    servers.map(|server| Record::from_rdata(config.zone.name().clone(), LONG_TTL, server))
}

pub(crate) fn fixed(fixed: &StaticRecords) -> impl Iterator<Item = Record> {
    let addresses = fixed.addresses.iter().copied().map(RData::from);
    let pieces = fixed.txt.iter().map(|text| text.as_bytes().chunks(u8::MAX.into()));
    let texts = pieces.flat_map(TXT::try_new).map(RData::TXT);
    let all = addresses.chain(texts).chain(fixed.caa.iter().cloned().map(issuer));
    all.map(|one| Record::from_rdata(fixed.name.name().clone(), fixed.ttl_s, one))
}

/// The minimal answer to an ANY query (RFC 8482, 4.2).
pub(crate) fn any_placeholder(name: Name) -> Record {
    Record::from_rdata(name, LONG_TTL, RData::HINFO(HINFO::new("RFC8482".to_owned(), String::new())))
}

/// An HTTPS record of priority 1 for the name itself, with `addresses` as hints.
pub(crate) fn https_record(service: &ServiceName, addresses: impl Iterator<Item = IpAddr>) -> RData {
    let mut four = Vec::new();
    let mut six = Vec::new();
    addresses.for_each(|address| match address {
        IpAddr::V4(address) => four.push(address.into()),
        IpAddr::V6(address) => six.push(address.into()),
    });
    let protocols = service.http3.then_some("h3").into_iter().chain(["h2"]).map(str::to_owned);
    let parameters = [
        Some((SvcParamKey::Alpn, SvcParamValue::Alpn(Alpn(protocols.collect())))),
        Some((SvcParamKey::Port, SvcParamValue::Port(service.port))),
        (!four.is_empty()).then_some((SvcParamKey::Ipv4Hint, SvcParamValue::Ipv4Hint(IpHint(four)))),
        (!six.is_empty()).then_some((SvcParamKey::Ipv6Hint, SvcParamValue::Ipv6Hint(IpHint(six)))),
    ];
    RData::HTTPS(HTTPS(SVCB::new(1, Name::root(), parameters.into_iter().flatten().collect())))
}

/// Builds a CAA record with the value exactly as configured.
fn issuer((tag, value): (String, String)) -> RData {
    let mut issuer = CAA::new_issue(false, None, Vec::new());
    (issuer.tag, issuer.value) = (tag, value.into_bytes());
    RData::CAA(issuer)
}
