//! The answer to one query. Only addresses and HTTPS records of a service's name depend on who asks.
//!
//! Never here: recursion, transfers of the zone, or "no such name" for a name whose edges are down.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use crate::chart::Client;
use crate::choice::Pool;
use crate::config::Config;
use crate::domain::{Domain, LONGEST, lineage};
use crate::query::{Query, Question};
use crate::records::{self, A, AAAA, ANY, AXFR, HINFO, HTTPS, INTERNET, IXFR, LONG_TTL, Record};
use crate::reply::{DATAGRAM, OPCODE, Outcome, Reply, keyed, words};
use crate::{Chart, Standing};

/// Bytes of a datagram that everybody takes (RFC 1035, 4.2.1).
const SMALL_DATAGRAM: u16 = 512;

/// Seconds that an answer lives at most while it is likely to change.
const SHORT_TTL: u32 = 10;

/// Keys of an HTTPS record's parameters (RFC 9460, 14.3.2).
const ALPN: u16 = 1;
const PORT: u16 = 3;
const HINTS: [(u16, u16); 2] = [(4, A), (6, AAAA)];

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
    names: BTreeMap<Vec<u8>, Owner>,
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
        let mut reply = Reply::to(&query, out);
        let locate = || chart.locate(query.subnet.and_then(|subnet| subnet.address), asker.address);
        let outcome = match question(&query) {
            Ok(question) => self.resolve(question, locate, edges, &mut reply),
            Err(outcome) => outcome,
        };
        let room = match asker.transport {
            Transport::Datagram => {
                query.extensions.map_or(0, |told| told.room).clamp(SMALL_DATAGRAM, DATAGRAM)
            }
            Transport::Slipped => 0,
            Transport::Stream => u16::MAX,
        };
        reply.finish(outcome, room)
    }

    fn resolve<'c>(
        &self,
        question: Question<'_>,
        locate: impl FnOnce() -> Client<'c>,
        edges: &[Standing],
        reply: &mut Reply<'_>,
    ) -> Outcome {
        let mut lower = [0; LONGEST];
        lower.iter_mut().zip(question.name).for_each(|(to, byte)| *to = byte.to_ascii_lowercase());
        let Some(name) = lower.get(..question.name.len()).filter(|name| self.apex.holds(name)) else {
            return Outcome::Refused;
        };
        let owner = self.names.get(name);
        match (owner, question.kind) {
            (Some(Owner { pool: Some(pool), .. }), kind @ (A | AAAA | HTTPS)) => {
                self.tailor(pool, kind, &locate(), edges, reply);
            }
            (Some(owner), kind) => owner.tell(kind, reply),
            (None, _) => {}
        }
        if reply.answers > 0 {
            return Outcome::Answered;
        }
        reply.authority(name.len() - self.apex.bytes().len(), &self.soa);
        if owner.is_some() { Outcome::NoData } else { Outcome::NoName }
    }

    fn tailor(&self, pool: &Pool, kind: u16, client: &Client<'_>, edges: &[Standing], reply: &mut Reply<'_>) {
        let ttl = if pool.is_settled(edges) { self.ttl } else { self.ttl.min(SHORT_TTL) };
        if kind == HTTPS {
            reply.answer(HTTPS, ttl, |out| binding(pool, client, edges, out));
        } else {
            pool.choose(kind, client, edges)
                .for_each(|address| reply.answer(kind, ttl, |out| out.extend(address)));
        }
        if reply.answers > 0 && pool.has_choice() {
            reply.scope = client.scope;
        }
    }

    /// Names above one exist too: a resolver takes "no such name" to hold for all below (RFC 8020).
    fn owner(&mut self, name: &Domain) -> &mut Owner {
        for above in lineage(name.bytes()).filter(|above| self.apex.holds(above)) {
            self.names.entry(above.to_vec()).or_default();
        }
        self.names.entry(name.bytes().to_vec()).or_default()
    }
}

impl Owner {
    fn tell(&self, kind: u16, reply: &mut Reply<'_>) {
        if kind == ANY && (self.pool.is_some() || !self.records.is_empty()) {
            reply.answer(HINFO, LONG_TTL, |out| out.extend(b"\x07RFC8482\x00"));
        }
        for record in self.records.iter().filter(|record| record.kind == kind) {
            reply.answer(kind, record.ttl, |out| out.extend(&record.bytes));
        }
    }
}

/// What is to be looked up, or why nothing is.
fn question<'q>(query: &Query<'q>) -> Result<Question<'q>, Outcome> {
    if query.flags & OPCODE != 0 {
        return Err(Outcome::NotImplemented);
    }
    let question = query.question.filter(|_| query.is_sound).ok_or(Outcome::Malformed)?;
    if query.extensions.is_some_and(|told| told.version != 0) {
        return Err(Outcome::BadVersion);
    }
    if question.class != INTERNET || matches!(question.kind, AXFR | IXFR) {
        return Err(Outcome::Refused);
    }
    Ok(question)
}

/// An HTTPS record of priority 1 for the name itself, with the addresses that A and AAAA would tell.
fn binding(pool: &Pool, client: &Client<'_>, edges: &[Standing], out: &mut Vec<u8>) {
    out.extend([0, 1, 0]);
    let protocols: &[u8] = if pool.service.http3 { b"\x02h3\x02h2" } else { b"\x02h2" };
    keyed(out, ALPN, |out| out.extend(protocols));
    keyed(out, PORT, |out| words(out, [pool.service.port]));
    for (key, kind) in HINTS {
        let mut addresses = pool.choose(kind, client, edges).peekable();
        if addresses.peek().is_some() {
            keyed(out, key, |out| out.extend(addresses.flatten()));
        }
    }
}
