//! Metrics of client geolocation and of the edge's DNS server.

use super::{Counter, FloatGauge, Gauge, metrics};

metrics! {
    /// Geolocation and DNS metrics. Cheap to clone.
    pub struct GeoMetrics {
        pub refused: Gauge = "portolan_geo_files_refused",
            "1 while a GeoIP database or the round-trip file is rejected and the previous ones stay in \
             use, 0 otherwise";
        connections: Counter[country] = "portolan_geo_connections",
            "Client connections opened, by country, at an edge with GeoIP databases";
        requests: Counter[country] = "portolan_geo_requests",
            "HTTP requests, by the client's country, also behind a trusted proxy";
        queries: Counter[outcome] = "portolan_dns_queries",
            "DNS queries, by outcome (answered, nodata, nxdomain, refused, formerr, notimp, badvers, \
             truncated, dropped)";
        pub limited: Counter = "portolan_dns_limited",
            "DNS queries over their network's rate limit, which were redirected to TCP or dropped";
        up: Gauge[edge] = "portolan_dns_edge_up",
            "1 while this name server considers an edge up, 0 otherwise, by edge";
        shed: FloatGauge[edge] = "portolan_dns_edge_shed_ratio",
            "Share of an edge's prefixes that this name server sends to a neighbour if one is near, by \
             edge";
    }
}

impl GeoMetrics {
    /// Counts a client connection. `country` is a two-letter code from a database.
    pub fn record_connection(&self, country: Option<&str>) {
        self.connections.with([country.unwrap_or("unknown")]).inc();
    }

    /// The counter of requests from `country`, which is a two-letter code from a database.
    pub fn requests(&self, country: Option<&str>) -> Counter {
        self.requests.with([country.unwrap_or("unknown")])
    }

    /// The counter of queries with `outcome`, which is from a closed list.
    pub fn queries(&self, outcome: &'static str) -> Counter {
        self.queries.with([outcome])
    }

    /// Removes the series of an edge that has left the zone.
    pub fn remove_edge(&self, edge: &str) {
        self.up.remove([edge]);
        self.shed.remove([edge]);
    }

    /// Sets the health and shed ratio of an edge in the zone.
    pub fn set_edge_state(&self, edge: &str, is_up: bool, shed_per_mille: u16) {
        let labels = [edge];
        self.up.with(labels).set(is_up.into());
        self.shed.with(labels).set(f64::from(shed_per_mille) / 1_000.0);
    }
}
