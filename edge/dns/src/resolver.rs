//! A stub resolver for replicas from DNS. Unlike `getaddrinfo`, it reads SRV records, and tells a name without records
//! from a lookup that failed.

mod exchange;
mod system;

use std::net::{IpAddr, SocketAddr};

use futures_util::future::try_join_all;
use hickory_proto::op::{Message, Query};
use hickory_proto::rr::rdata::SRV;
use hickory_proto::rr::{Name, RData, Record, RecordType};
use runtime::Host;
use wire::catalog::policy::discovery::{DnsEndpoint, DnsRecords};

use system::ResolverConfig;

/// SRV targets whose addresses are looked up at once.
const PARALLEL_LOOKUPS: usize = 16;
/// SRV weights are scaled down to at most this.
const MAX_WEIGHT: u32 = 100;

/// Returns the servers of `name`, sorted by address; none if it has no such records. `port` is for address records.
///
/// # Errors
/// A description of why there is no complete answer.
pub async fn resolve(
    host: &Host,
    name: &str,
    port: u16,
    records: DnsRecords,
) -> Result<Vec<DnsEndpoint>, String> {
    let resolver = StubResolver { host, config: ResolverConfig::load(host).await? };
    let mut found = resolver.search(name, port, records).await?;
    found.sort_unstable();
    found.dedup_by_key(|endpoint| endpoint.address);
    Ok(found)
}

struct StubResolver<'a> {
    host: &'a Host,
    config: ResolverConfig,
}

impl StubResolver<'_> {
    /// A failure ends the search, because a later domain could name another service.
    async fn search(&self, name: &str, port: u16, records: DnsRecords) -> Result<Vec<DnsEndpoint>, String> {
        let kinds: &[RecordType] = match records {
            DnsRecords::A => &[RecordType::A],
            DnsRecords::Aaaa => &[RecordType::AAAA],
            DnsRecords::Ip => &[RecordType::A, RecordType::AAAA],
            DnsRecords::Srv => &[],
        };
        let endpoint = |ip| DnsEndpoint { address: SocketAddr::new(ip, port), standby: false, weight: 1 };
        let is_wanted =
            |ip: &IpAddr| kinds.contains(&if ip.is_ipv4() { RecordType::A } else { RecordType::AAAA });
        let mut found: Vec<_> =
            self.config.static_addresses(name).into_iter().filter(is_wanted).map(endpoint).collect();
        let mut candidates = self.config.candidates(name).into_iter();
        while found.is_empty()
            && let Some(candidate) = candidates.next()
        {
            if records == DnsRecords::Srv {
                found = self.services(&candidate).await?;
            }
            for kind in kinds {
                found.extend(
                    self.ask(&candidate, *kind).await?.answers.iter().filter_map(address).map(endpoint),
                );
            }
        }
        Ok(found)
    }

    async fn services(&self, name: &Name) -> Result<Vec<DnsEndpoint>, String> {
        let response = self.ask(name, RecordType::SRV).await?;
        let mut services = Vec::new();
        for record in &response.answers {
            // The root as a target means that the service is not offered (RFC 2782).
            if let RData::SRV(service) = &record.data
                && !service.target.is_root()
            {
                services.push(service);
            }
        }
        let mut found = Vec::new();
        for batch in services.chunks(PARALLEL_LOOKUPS) {
            let lookups: Vec<_> = batch.iter().map(|service| self.target(service, &response)).collect();
            found.extend(try_join_all(lookups).await?.into_iter().flatten());
        }
        Ok(weigh(&found))
    }

    /// The IPv4 addresses of a target, or else its IPv6 addresses, so that a server with both counts once.
    async fn target<'s>(
        &self,
        service: &'s SRV,
        response: &Message,
    ) -> Result<Vec<(&'s SRV, IpAddr)>, String> {
        for kind in [RecordType::A, RecordType::AAAA] {
            let is_wanted = |record: &&Record| record.record_type() == kind && record.name == service.target;
            let mut found: Vec<_> =
                response.additionals.iter().filter(is_wanted).filter_map(address).collect();
            if found.is_empty() {
                found.extend(self.ask(&service.target, kind).await?.answers.iter().filter_map(address));
            }
            if !found.is_empty() {
                return Ok(found.into_iter().map(|ip| (service, ip)).collect());
            }
        }
        Ok(Vec::new())
    }

    /// Asks each name server in turn, for two rounds.
    async fn ask(&self, name: &Name, kind: RecordType) -> Result<Message, String> {
        let mut failure = "no name server is configured".to_owned();
        for server in self.config.servers.repeat(2) {
            match exchange::ask(self.host, server, Query::query(name.clone(), kind)).await {
                Ok(response) => return Ok(response),
                Err(error) => failure = format!("{kind} query for {name} at {server}: {error}"),
            }
        }
        Err(failure)
    }
}

fn address(record: &Record) -> Option<IpAddr> {
    match &record.data {
        RData::A(v4) => Some(v4.0.into()),
        RData::AAAA(v6) => Some(v6.0.into()),
        _other => None,
    }
}

/// Equal weights become 1, because Kubernetes derives them from the number of pods.
fn weigh(found: &[(&SRV, IpAddr)]) -> Vec<DnsEndpoint> {
    let first = found.iter().map(|(service, _ip)| service.priority).min();
    let heaviest = found.iter().map(|(service, _ip)| service.weight).max().unwrap_or(0);
    let is_even = found.iter().all(|(service, _ip)| service.weight == heaviest);
    let scale = |weight: u16| (u32::from(weight) * MAX_WEIGHT / u32::from(heaviest).max(MAX_WEIGHT)).max(1);
    let endpoints = found.iter().map(|(service, ip)| DnsEndpoint {
        address: SocketAddr::new(*ip, service.port),
        standby: Some(service.priority) != first,
        weight: if is_even { 1 } else { scale(service.weight) },
    });
    endpoints.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn later_priorities_are_standbys_and_only_unequal_weights_count() {
        let roles = |records: [(u16, u16); 3]| {
            let services = records.map(|(priority, weight)| SRV::new(priority, weight, 80, Name::root()));
            let found = services.each_ref().map(|service| (service, IpAddr::from([192, 0, 2, 1])));
            weigh(&found).iter().map(|one| (one.standby, one.weight)).collect::<Vec<_>>()
        };
        assert_eq!(roles([(0, 33); 3]), [(false, 1); 3]);
        assert_eq!(roles([(5, 60_000), (5, 30_000), (9, 0)]), [(false, 100), (false, 50), (true, 1)]);
    }
}
