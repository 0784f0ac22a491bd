//! `--traffic`: sends the requests of a few imaginary customers to the local mesh.
//!
//! Each region has clients whose requests arrive as a Poisson process, at a rate that rises and falls slowly. Clients
//! use the next ready edge while their own is not, as they would behind GeoDNS.

mod customers;

use std::f64::consts::TAU;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use commands::probe;
use egress::Origin;
use futures_util::future::{join, join_all};
use http::Request;
use runtime::{AbortOnDrop, Host};
use tokio::sync::Semaphore;

use super::layout::LocalMeshLayout;
pub(super) use customers::catalog;

/// Requests in progress per region. Further ones are skipped, so a slow mesh builds no backlog.
const MAX_IN_FLIGHT: usize = 256;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);
const PROBE_INTERVAL: Duration = Duration::from_millis(500);
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// The period of the rise and fall of a region's rate, in seconds.
const CYCLE_S: f64 = 600.0;
/// The amplitude of that cycle, as a share of the mean rate.
const CYCLE_AMPLITUDE: f64 = 0.35;

/// An edge as its clients see it.
struct ClientEdge {
    origin: Origin,
    is_ready: AtomicBool,
}

/// The clients of all regions.
struct TrafficGenerator {
    host: Host,
    /// The first edge of each region, then the second of each, and so on.
    edges: Vec<ClientEdge>,
    regions: usize,
    /// The demo tenant's key, from which the customers' keys derive.
    key: String,
    /// The mean of the whole mesh, in requests per second.
    rate: f64,
}

/// Sends a mean of `rate` requests per second until the task is dropped.
pub(super) fn start(host: &Host, layout: &LocalMeshLayout, key: &str, rate: u16) -> AbortOnDrop<()> {
    let edges = layout.edges.iter().filter_map(|edge| ClientEdge::new(edge.plain)).collect();
    let generator = TrafficGenerator {
        host: host.clone(),
        edges,
        regions: layout.regions.len(),
        key: key.to_owned(),
        rate: rate.into(),
    };
    let run = async move {
        let clients = join_all((0..generator.regions).map(|region| generator.run_clients(region)));
        let probes = join_all(generator.edges.iter().map(|edge| edge.probe(&generator.host)));
        join(clients, probes).await;
    };
    host.spawn("traffic", run).abort_on_drop()
}

impl ClientEdge {
    fn new(at: SocketAddr) -> Option<Self> {
        Some(Self { origin: format!("http://{at}").parse().ok()?, is_ready: AtomicBool::new(true) })
    }

    async fn probe(&self, host: &Host) {
        while let Ok(request) = Request::get("/readyz").body(Bytes::new()) {
            let status = probe::status(host, None, &self.origin, request, PROBE_TIMEOUT).await;
            self.is_ready.store(status.is_ok_and(|status| status.is_success()), Ordering::Relaxed);
            host.sleep(PROBE_INTERVAL).await;
        }
    }
}

impl TrafficGenerator {
    async fn run_clients(&self, region: usize) {
        let slots = Arc::new(Semaphore::new(MAX_IN_FLIGHT));
        loop {
            let seconds = Duration::from_nanos(self.host.now().as_nanos()).as_secs_f64();
            let rate = self.rate * share(region, self.regions, seconds);
            let gap = -unit_interval(self.host.random_u64()).ln() / rate;
            self.host.sleep(Duration::try_from_secs_f64(gap).unwrap_or(PROBE_INTERVAL)).await;
            let (Some(edge), Ok(slot)) = (self.entry(region), Arc::clone(&slots).try_acquire_owned()) else {
                continue;
            };
            let Some(request) = customers::request(region, &self.key, || self.host.random_u64()) else {
                continue;
            };
            let host = self.host.clone();
            let origin = edge.origin.clone();
            drop(self.host.spawn("traffic-request", async move {
                // The mesh records how the request ended.
                drop(probe::status(&host, None, &origin, request, REQUEST_TIMEOUT).await);
                drop(slot);
            }));
        }
    }

    /// Any ready edge of `region`, or of the next region that has one.
    fn entry(&self, region: usize) -> Option<&ClientEdge> {
        (0..self.regions).find_map(|step| {
            let edges = self.edges.iter().skip((region + step) % self.regions).step_by(self.regions);
            edges
                .filter(|edge| edge.is_ready.load(Ordering::Relaxed))
                .max_by_key(|_edge| self.host.random_u64())
        })
    }
}

/// The share of the mesh's mean rate that a region has at a time. Earlier regions are larger, and each peaks at
/// another time.
fn share(region: usize, regions: usize, seconds: f64) -> f64 {
    let weight = |region: usize| 1.0 / (region as f64 + 2.0);
    let phase = seconds / CYCLE_S + region as f64 / regions as f64;
    weight(region) / (0..regions).map(weight).sum::<f64>() * (1.0 + CYCLE_AMPLITUDE * (TAU * phase).sin())
}

/// Maps a random number to (0, 1].
fn unit_interval(random: u64) -> f64 {
    ((random >> 11) + 1) as f64 / (1_u64 << 53) as f64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_shares_of_the_regions_average_one_over_a_cycle() {
        for regions in [3, 8] {
            let at = |second: u32| (0..regions).map(move |region| share(region, regions, second.into()));
            assert!((0..600).flat_map(at).all(|share| share > 0.0));
            let mean = (0..600).flat_map(at).sum::<f64>() / 600.0;
            assert!((mean - 1.0).abs() < 1e-9, "{mean}");
        }
    }

    #[tokio::test]
    async fn clients_use_the_next_ready_edge() {
        let edges = [1, 2, 3].map(|port| ClientEdge::new(([127, 0, 0, 1], port).into()).unwrap());
        let generator = TrafficGenerator {
            host: Host::real(),
            edges: edges.into(),
            regions: 3,
            key: String::new(),
            rate: 1.0,
        };
        let entry = || {
            let entry = generator.entry(2)?;
            generator.edges.iter().position(|edge| std::ptr::eq(edge, entry))
        };
        for expected in [2, 0, 1] {
            assert_eq!(entry(), Some(expected));
            generator.edges[expected].is_ready.store(false, Ordering::Relaxed);
        }
        assert_eq!(entry(), None);
    }
}
