//! The answer to one query. Only addresses and HTTPS records of a service's name depend on who asks.
//!
//! Never here: recursion, transfers of the zone, or "no such name" for a name whose edges are down.

use std::collections::{BTreeMap, BTreeSet};
use std::iter;
use std::net::IpAddr;

use hickory_proto::op::{Edns, OpCode, Query as Question};
use hickory_proto::rr::RecordType::{A, AAAA, ANY, AXFR, HTTPS, IXFR};
use hickory_proto::rr::{DNSClass, Name, Record};

use crate::chart::Client;
use crate::choice::Pool;
use crate::config::Config;
use crate::query::Query;
use crate::reply::{DATAGRAM, Outcome, Reply};
use crate::{Chart, Domain, Standing, records};

/// Bytes of a datagram that everybody takes (RFC 1035, 4.2.1).
const SMALL_DATAGRAM: u16 = 512;

/// Seconds that an answer lives at most while it is likely to change.
const SHORT_TTL: u32 = 10;

/// Who sent a query, and how.
#[derive(Clone, Copy, Debug)]
pub struct Asker {
    /// Usually a resolver's.
    pub address: IpAddr,
    /// What the answer must fit.
    pub transport: Transport,
}

/// How a query came.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transport {
    /// Over UDP.
    Datagram,
    /// Over UDP and over its rate: the answer has no records and is no longer than the query.
    Slipped,
    /// Over TCP.
    Stream,
}

/// Every name of a zone.
#[derive(Debug)]
pub struct Zone {
    apex: Domain,
    soa: Record,
    ttl: u32,
    names: BTreeMap<Name, Owner>,
}

/// What a name has; nothing when it only stands above others.
#[derive(Debug, Default)]
struct Owner {
    records: BTreeSet<Record>,
    pool: Option<Pool>,
}

impl Zone {
    /// The zone that a configuration describes.
    #[must_use]
    pub fn new(config: &Config) -> Self {
        let soa = records::start_of_authority(config);
        let mut zone =
            Self { apex: config.zone.clone(), soa: soa.clone(), ttl: config.ttl_s, names: BTreeMap::new() };
        zone.owner(&config.zone).records.extend(records::name_servers(config).chain([soa]));
        for fixed in &config.records {
            zone.owner(&fixed.name).records.extend(records::fixed(fixed));
        }
        for service in &config.names {
            zone.owner(&service.name).pool = Some(Pool::new(service, config));
        }
        zone
    }

    /// Writes the answer to `query` over `out`, unless the outcome is [`Outcome::Dropped`]. `chart` and `edges` are of
    /// the same configuration as the zone.
    pub fn answer(
        &self,
        query: &[u8],
        asker: Asker,
        chart: &Chart,
        edges: &[Standing],
        out: &mut Vec<u8>,
    ) -> Outcome {
        let Some(query) = Query::read(query) else { return Outcome::Dropped };
        let locate = || chart.locate(query.client(), asker.address);
        let reply =
            question(&query).map_or_else(Reply::bare, |question| self.resolve(question, locate, edges));
        let room = match asker.transport {
            Transport::Datagram => {
                query.extensions.as_ref().map_or(0, Edns::max_payload).clamp(SMALL_DATAGRAM, DATAGRAM)
            }
            Transport::Slipped => 0,
            Transport::Stream => u16::MAX,
        };
        reply.write(&query, room, out)
    }

    fn resolve<'c>(
        &self,
        question: &Question,
        locate: impl FnOnce() -> Client<'c>,
        edges: &[Standing],
    ) -> Reply {
        let (answers, scope) = match (self.names.get(&question.name), question.query_type) {
            (Some(Owner { pool: Some(pool), .. }), A | AAAA | HTTPS) => {
                let client = locate();
                (
                    self.tailor(pool, question, &client, edges),
                    if pool.has_choice() { client.scope } else { 0 },
                )
            }
            (Some(owner), _) => (owner.tell(question), 0),
            (None, _) if self.apex.holds(&question.name) => return self.deny(question, Outcome::NoName),
            (None, _) => return Reply::bare(Outcome::Refused),
        };
        if answers.is_empty() {
            return self.deny(question, Outcome::NoData);
        }
        Reply { answers, scope, ..Reply::bare(Outcome::Answered) }
    }

    fn tailor(
        &self,
        pool: &Pool,
        question: &Question,
        client: &Client<'_>,
        edges: &[Standing],
    ) -> Vec<Record> {
        let ttl = if pool.is_settled(edges) { self.ttl } else { self.ttl.min(SHORT_TTL) };
        let record = |contents| Record::from_rdata(question.name.clone(), ttl, contents);
        let choose = |kind| pool.choose(kind, client, edges);
        if question.query_type == HTTPS {
            return vec![record(records::binding(&pool.service, choose(A).chain(choose(AAAA))))];
        }
        // Room for the usual two: records are large, and the allocator is slower to give room for four.
        let mut answers = Vec::with_capacity(2);
        answers.extend(choose(question.query_type).map(|address| record(address.into())));
        answers
    }

    fn deny(&self, question: &Question, outcome: Outcome) -> Reply {
        let apex = question.name.trim_to(self.apex.name().iter().len());
        Reply { authorities: vec![as_asked(apex, &self.soa)], ..Reply::bare(outcome) }
    }

    /// Names above one exist too: a resolver takes "no such name" to hold for all below (RFC 8020).
    fn owner(&mut self, domain: &Domain) -> &mut Owner {
        let lineage = iter::successors(Some(domain.name().clone()), |name| Some(name.base_name()));
        for above in lineage.take_while(|above| self.apex.holds(above)) {
            self.names.entry(above).or_default();
        }
        self.names.entry(domain.name().clone()).or_default()
    }
}

impl Owner {
    fn tell(&self, question: &Question) -> Vec<Record> {
        if question.query_type == ANY && (self.pool.is_some() || !self.records.is_empty()) {
            return vec![records::instead_of_all(question.name.clone())];
        }
        let asked = self.records.iter().filter(|record| record.record_type() == question.query_type);
        asked.map(|record| as_asked(question.name.clone(), record)).collect()
    }
}

/// What is to be looked up, or why nothing is.
fn question(query: &Query) -> Result<&Question, Outcome> {
    if query.metadata.op_code != OpCode::Query {
        return Err(Outcome::NotImplemented);
    }
    let question = query.question.as_ref().filter(|_| query.is_sound).ok_or(Outcome::Malformed)?;
    if query.extensions.as_ref().is_some_and(|told| told.version() != 0) {
        return Err(Outcome::BadVersion);
    }
    if question.query_class != DNSClass::IN || matches!(question.query_type, AXFR | IXFR) {
        return Err(Outcome::Refused);
    }
    Ok(question)
}

/// A record with its name in the asker's case, so that it is written as a pointer into the question.
fn as_asked(name: Name, record: &Record) -> Record {
    Record::from_rdata(name, record.ttl, record.data.clone())
}
