//! Metrics of client geolocation and of the edge's DNS server.

use std::sync::atomic::AtomicU64;

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use super::register;
use crate::names;

type By<M> = Family<[(&'static str, String); 1], M>;

/// Geolocation and DNS metrics. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct GeoMetrics {
    /// 1 while the files on disk are rejected.
    pub refused: Gauge,
    /// Queries over their network's rate limit.
    pub limited: Counter,
    connections: By<Counter>,
    queries: By<Counter>,
    up: By<Gauge>,
    shed: By<Gauge<f64, AtomicU64>>,
}

impl GeoMetrics {
    pub(super) fn register(&self, registry: &mut Registry) {
        register(registry, names::GEO_REFUSED, &self.refused);
        register(registry, names::GEO_CONNECTIONS, &self.connections);
        register(registry, names::DNS_QUERIES, &self.queries);
        register(registry, names::DNS_LIMITED, &self.limited);
        register(registry, names::DNS_EDGE_UP, &self.up);
        register(registry, names::DNS_EDGE_SHED, &self.shed);
    }

    /// Counts a client connection. `country` is a two-letter code from a database.
    pub fn record_connection(&self, country: Option<&str>) {
        self.connections.get_or_create(&[("country", country.unwrap_or("unknown").to_owned())]).inc();
    }

    /// The counter of queries with `outcome`, which is from a closed list.
    #[must_use]
    pub fn queries(&self, outcome: &'static str) -> Counter {
        self.queries.get_or_create(&[("outcome", outcome.to_owned())]).clone()
    }

    /// Sets the health and shed ratio of an edge in the zone.
    pub fn set_edge_state(&self, edge: &str, is_up: bool, shed_per_mille: u16) {
        let labels = [("edge", edge.to_owned())];
        self.up.get_or_create(&labels).set(is_up.into());
        self.shed.get_or_create(&labels).set(f64::from(shed_per_mille) / 1_000.0);
    }
}
