//! A stub resolver for replicas from DNS. Unlike `getaddrinfo`, it reads SRV records, and tells a name without records
//! from a lookup that failed.

mod exchange;
mod system;

use std::io;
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

/// The queries that last gave a name's servers. Keep one for each name.
#[derive(Debug, Default)]
pub struct AnsweredQueries(Vec<(Name, RecordType)>);

/// Returns the servers of `name`, sorted by address; none if it has no such records. `port` is for address records.
///
/// # Errors
/// A description of why there is no complete answer.
pub async fn resolve(
    host: &Host,
    name: &str,
    port: u16,
    records: DnsRecords,
    answered: &mut AnsweredQueries,
) -> Result<Vec<DnsEndpoint>, String> {
    let resolver = StubResolver { host, config: ResolverConfig::load(host).await? };
    let mut found =
        resolver.search(name, port, records, answered).await.map_err(|error| error.to_string())?;
    found.sort_unstable();
    found.dedup_by_key(|endpoint| endpoint.address);
    Ok(found)
}

struct StubResolver<'a> {
    host: &'a Host,
    config: ResolverConfig,
}

impl StubResolver<'_> {
    /// Skips a query that the name servers refuse, as glibc does, unless it has `answered` before: a later domain could
    /// name another service. Servers that do not respond end the search.
    async fn search(
        &self,
        name: &str,
        port: u16,
        records: DnsRecords,
        answered: &mut AnsweredQueries,
    ) -> io::Result<Vec<DnsEndpoint>> {
        let kinds: &[RecordType] = match records {
            DnsRecords::A => &[RecordType::A],
            DnsRecords::Aaaa => &[RecordType::AAAA],
            DnsRecords::Ip => &[RecordType::A, RecordType::AAAA],
            DnsRecords::Srv => &[RecordType::SRV],
        };
        let endpoint = |ip| DnsEndpoint { address: SocketAddr::new(ip, port), standby: false, weight: 1 };
        let is_wanted =
            |ip: &IpAddr| kinds.contains(&if ip.is_ipv4() { RecordType::A } else { RecordType::AAAA });
        let mut found: Vec<_> =
            self.config.static_addresses(name).into_iter().filter(is_wanted).map(endpoint).collect();
        let mut candidates = self.config.candidates(name).into_iter();
        let mut sources = Vec::new();
        let mut failure = None;
        while found.is_empty()
            && let Some(candidate) = candidates.next()
        {
            for &kind in kinds {
                let query = (candidate.clone(), kind);
                let result = if kind == RecordType::SRV {
                    self.services(&candidate).await
                } else {
                    let response = self.ask(&candidate, kind).await;
                    response
                        .map(|response| response.answers.iter().filter_map(address).map(endpoint).collect())
                };
                match result {
                    Ok(more) => {
                        sources.extend((!more.is_empty()).then_some(query));
                        found.extend(more);
                    }
                    Err(error)
                        if answered.0.contains(&query)
                            || (found.is_empty() && error.kind() != io::ErrorKind::Other) =>
                    {
                        return Err(error);
                    }
                    Err(error) => failure = failure.or(Some(error)),
                }
            }
        }
        if !found.is_empty() {
            answered.0 = sources;
        }
        // The queries that have answered before can tell that no server is left.
        failure.filter(|_error| answered.0.is_empty()).map_or(Ok(found), Err)
    }

    async fn services(&self, name: &Name) -> io::Result<Vec<DnsEndpoint>> {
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
    async fn target<'s>(&self, service: &'s SRV, response: &Message) -> io::Result<Vec<(&'s SRV, IpAddr)>> {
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
    async fn ask(&self, name: &Name, kind: RecordType) -> io::Result<Message> {
        let mut failure = io::Error::other("no name server is configured");
        for server in self.config.servers.repeat(2) {
            match exchange::ask(self.host, server, Query::query(name.clone(), kind)).await {
                Ok(response) => return Ok(response),
                Err(error) => {
                    failure =
                        io::Error::new(error.kind(), format!("{kind} query for {name} at {server}: {error}"));
                }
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
    use std::future::poll_fn;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, Ordering};

    use hickory_proto::op::{MessageType, ResponseCode};
    use hickory_proto::rr::rdata::A;
    use quinn::udp::{RecvMeta, Transmit};

    use super::*;

    #[tokio::test]
    async fn a_failed_query_is_skipped_unless_it_gave_the_last_answer() {
        let host = Host::real();
        let is_down = Arc::new(AtomicBool::new(false));
        let socket = host.datagram(SocketAddr::from(([127, 0, 0, 1], 0))).unwrap();
        let environment = runtime::Environment::default();
        let mut config =
            ResolverConfig::parse("search broken own other", String::new(), &environment).unwrap();
        config.servers = vec![socket.local_addr().unwrap()];
        let _server = host.spawn("dns", serve(socket, Arc::clone(&is_down))).abort_on_drop();
        let resolver = StubResolver { host: &host, config };
        let mut answered = AnsweredQueries::default();
        assert_eq!(resolver.search("gpu", 80, DnsRecords::Ip, &mut answered).await.unwrap().len(), 1);
        is_down.store(true, Ordering::Relaxed);
        let error = resolver.search("gpu", 80, DnsRecords::Ip, &mut answered).await.unwrap_err();
        assert!(error.to_string().contains("gpu.own"), "{error}");
    }

    /// Has an A record in the domain `other`, and in `own` until that `is_down`. Every other query fails.
    async fn serve(socket: Arc<dyn quinn::AsyncUdpSocket>, is_down: Arc<AtomicBool>) {
        let mut buffer = [0; 512];
        let mut arrivals = [RecvMeta::default()];
        while poll_fn(|cx| socket.poll_recv(cx, &mut [io::IoSliceMut::new(&mut buffer)], &mut arrivals))
            .await
            .is_ok()
        {
            let [arrival] = arrivals;
            let mut message = Message::from_vec(&buffer[..arrival.len]).unwrap();
            let has = |name: &str| message.queries == [Query::query(name.parse().unwrap(), RecordType::A)];
            if has("gpu.other.") || (has("gpu.own.") && !is_down.load(Ordering::Relaxed)) {
                message.answers.push(Record::from_rdata(Name::root(), 1, RData::A(A::new(192, 0, 2, 1))));
            } else {
                message.metadata.response_code = ResponseCode::ServFail;
            }
            message.metadata.message_type = MessageType::Response;
            let contents = &message.to_vec().unwrap();
            let answer =
                Transmit { destination: arrival.addr, ecn: None, contents, segment_size: None, src_ip: None };
            socket.try_send(&answer).unwrap();
        }
    }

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
