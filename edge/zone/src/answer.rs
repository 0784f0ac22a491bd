//! Answers one query. Only the address and HTTPS records of a service name depend on the client.
//!
//! There is no recursion and no zone transfer, and a name whose edges are down never gets NXDOMAIN.

use std::collections::{BTreeMap, BTreeSet};
use std::iter;
use std::net::IpAddr;

use hickory_proto::op::{Edns, OpCode, Query as Question};
use hickory_proto::rr::RecordType::{A, AAAA, ANY, AXFR, HTTPS, IXFR};
use hickory_proto::rr::{DNSClass, Name, Record};

use crate::choice::EdgePool;
use crate::config::DnsConfig;
use crate::proximity::DnsClient;
use crate::query::DnsQuery;
use crate::reply::{DnsReply, MAX_UDP_PAYLOAD, QueryOutcome};
use crate::{DomainName, EdgeDnsStatus, ProximityMap, records};

/// The UDP payload size that every client accepts (RFC 1035, 4.2.1).
const MIN_UDP_PAYLOAD: u16 = 512;

/// Maximum TTL in seconds while an answer is likely to change.
const SHORT_TTL: u32 = 10;

/// The sender of a query and the transport that it used.
#[derive(Clone, Copy, Debug)]
pub struct QuerySource {
    /// Usually a resolver's address.
    pub address: IpAddr,
    /// Determines the maximum response size.
    pub transport: DnsTransport,
}

/// The transport of a query.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DnsTransport {
    /// Over UDP.
    Datagram,
    /// Over UDP and above the rate limit: the response has no records and is no longer than the query.
    Slipped,
    /// Over TCP.
    Stream,
}

/// The names and records of a DNS zone.
#[derive(Debug)]
pub struct DnsZone {
    apex: DomainName,
    soa: Record,
    ttl: u32,
    names: BTreeMap<Name, NameRecords>,
}

/// The records of a name. Empty for a name that exists only as an ancestor of others.
#[derive(Debug, Default)]
struct NameRecords {
    records: BTreeSet<Record>,
    pool: Option<EdgePool>,
}

impl DnsZone {
    /// Builds the zone from its configuration.
    pub fn new(config: &DnsConfig) -> Self {
        let soa = records::start_of_authority(config);
        let mut zone =
            Self { apex: config.zone.clone(), soa: soa.clone(), ttl: config.ttl_s, names: BTreeMap::new() };
        zone.owner(&config.zone).records.extend(records::name_servers(config).chain([soa]));
        for fixed in &config.records {
            zone.owner(&fixed.name).records.extend(records::fixed(fixed));
        }
        for service in &config.names {
            zone.owner(&service.name).pool = Some(EdgePool::new(service, config));
        }
        zone
    }

    /// Writes the response to `query` into `out`, unless the outcome is [`QueryOutcome::Dropped`]. `proximity` and
    /// `edges` must come from the same configuration as the zone.
    pub fn answer(
        &self,
        query: &[u8],
        source: QuerySource,
        proximity: &ProximityMap,
        edges: &[EdgeDnsStatus],
        out: &mut Vec<u8>,
    ) -> QueryOutcome {
        let Some(query) = DnsQuery::read(query) else { return QueryOutcome::Dropped };
        let locate = || proximity.locate(query.client(), source.address);
        let reply =
            question(&query).map_or_else(DnsReply::bare, |question| self.resolve(question, locate, edges));
        let max_len = match source.transport {
            DnsTransport::Datagram => {
                query.extensions.as_ref().map_or(0, Edns::max_payload).clamp(MIN_UDP_PAYLOAD, MAX_UDP_PAYLOAD)
            }
            DnsTransport::Slipped => 0,
            DnsTransport::Stream => u16::MAX,
        };
        reply.write(&query, max_len, out)
    }

    fn resolve<'c>(
        &self,
        question: &Question,
        locate: impl FnOnce() -> DnsClient<'c>,
        edges: &[EdgeDnsStatus],
    ) -> DnsReply {
        let (answers, scope) = match (self.names.get(&question.name), question.query_type) {
            (Some(NameRecords { pool: Some(pool), .. }), A | AAAA | HTTPS) => {
                let client = locate();
                (
                    self.geo_records(pool, question, &client, edges),
                    if pool.has_choice() { client.scope } else { 0 },
                )
            }
            (Some(owner), _) => (owner.static_records(question), 0),
            (None, _) if self.apex.contains(&question.name) => {
                return self.negative_reply(question, QueryOutcome::NoName);
            }
            (None, _) => return DnsReply::bare(QueryOutcome::Refused),
        };
        if answers.is_empty() {
            return self.negative_reply(question, QueryOutcome::NoData);
        }
        DnsReply { answers, scope, ..DnsReply::bare(QueryOutcome::Answered) }
    }

    fn geo_records(
        &self,
        pool: &EdgePool,
        question: &Question,
        client: &DnsClient<'_>,
        edges: &[EdgeDnsStatus],
    ) -> Vec<Record> {
        let ttl = if pool.is_stable(edges) { self.ttl } else { self.ttl.min(SHORT_TTL) };
        let record = |contents| Record::from_rdata(question.name.clone(), ttl, contents);
        let choose = |kind| pool.choose(kind, client, edges);
        if question.query_type == HTTPS {
            return vec![record(records::https_record(&pool.service, choose(A).chain(choose(AAAA))))];
        }
        // Allocate for the usual two: records are large, and the default capacity of four is slower to allocate.
        let mut answers = Vec::with_capacity(2);
        answers.extend(choose(question.query_type).map(|address| record(address.into())));
        answers
    }

    fn negative_reply(&self, question: &Question, outcome: QueryOutcome) -> DnsReply {
        let apex = question.name.trim_to(self.apex.name().iter().len());
        DnsReply { authorities: vec![with_query_name(apex, &self.soa)], ..DnsReply::bare(outcome) }
    }

    /// Also creates the name's ancestors, because resolvers apply NXDOMAIN to all names below (RFC 8020).
    fn owner(&mut self, domain: &DomainName) -> &mut NameRecords {
        let ancestors = iter::successors(Some(domain.name().clone()), |name| Some(name.base_name()));
        for above in ancestors.take_while(|above| self.apex.contains(above)) {
            self.names.entry(above).or_default();
        }
        self.names.entry(domain.name().clone()).or_default()
    }
}

impl NameRecords {
    fn static_records(&self, question: &Question) -> Vec<Record> {
        if question.query_type == ANY && (self.pool.is_some() || !self.records.is_empty()) {
            return vec![records::any_placeholder(question.name.clone())];
        }
        let matching = self.records.iter().filter(|record| record.record_type() == question.query_type);
        matching.map(|record| with_query_name(question.name.clone(), record)).collect()
    }
}

/// The question to look up, or the reason for rejecting the query.
fn question(query: &DnsQuery) -> Result<&Question, QueryOutcome> {
    if query.metadata.op_code != OpCode::Query {
        return Err(QueryOutcome::NotImplemented);
    }
    let question = query.question.as_ref().filter(|_| query.is_well_formed).ok_or(QueryOutcome::Malformed)?;
    if query.extensions.as_ref().is_some_and(|edns| edns.version() != 0) {
        return Err(QueryOutcome::BadVersion);
    }
    if question.query_class != DNSClass::IN || matches!(question.query_type, AXFR | IXFR) {
        return Err(QueryOutcome::Refused);
    }
    Ok(question)
}

/// Copies a record with the name in the query's letter case, so that it is compressed to a pointer to the question.
fn with_query_name(name: Name, record: &Record) -> Record {
    Record::from_rdata(name, record.ttl, record.data.clone())
}
