//! Guards the cost of a request and of a stream chunk with counts that do not depend on timing.
//!
//! The edge runs alone on the test's thread, whose allocations are counted; clients and the model server have another
//! thread. A key, a rate limit, a strict budget, records and metrics are on. Allocations of background tasks are not
//! counted. A figure is the lower quartile of many repetitions, which leaves out occasional work.

#![expect(clippy::print_stdout, reason = "`--nocapture` shows the figures from which the limits are set")]

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Poll;

use base::{Amount, Tokens, Unit};
use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use runtime::{AbortOnDrop, BoxFuture, Host, HostParts, TaskSpawner};
use test_kit::counting_host::{HostCalls, counting_host};
use test_kit::{Connection, fixtures};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::broadcast;
use tokio::task::AbortHandle;
use wire::catalog::policy::listing::{ModelFacts, StoredFacts};
use wire::catalog::{Budget, Catalog, Window};

use super::caller::{TestClient, Transport};
use super::server::{self, Behaviour, MockServer};
use super::stage::{self, PRICE};
use super::world::TestEdge;

// Upper limits. `--nocapture` prints the measured cost. Lower them when the cost falls.
const SMALL_REQUEST: Cost =
    Cost { allocations: 77, bytes: 43_000, writes: 4, computes: 0, spawns: 0, polls: 2 };
const SMALL_HTTP2_REQUEST: Cost =
    Cost { allocations: 87, bytes: 38_000, writes: 4, computes: 0, spawns: 1, polls: 3 };
const LARGE_REQUEST: Cost =
    Cost { allocations: 90, bytes: 290_000, writes: 4, computes: 0, spawns: 0, polls: 3 };
const PROVIDER_REQUEST: Cost = Cost { allocations: 91, bytes: 45_000, ..SMALL_REQUEST };
const LARGE_PROVIDER_REQUEST: Cost = Cost { allocations: 104, ..LARGE_REQUEST };
const SALTED_REQUEST: Cost = Cost { allocations: 80, bytes: 46_000, ..SMALL_REQUEST };
const LARGE_SALTED_REQUEST: Cost = Cost { bytes: 495_000, ..LARGE_REQUEST };
const CHUNK: Cost = Cost { allocations: 2, bytes: 200, writes: 1, computes: 0, spawns: 0, polls: 1 };
const BYTES_PER_OPEN_STREAM: i64 = 61_000;

const REPETITIONS: usize = 60;

#[derive(Clone, Copy, Debug)]
struct Cost {
    allocations: u64,
    /// The total size of the allocations.
    bytes: u64,
    writes: u64,
    computes: u64,
    spawns: u64,
    /// Polls of the connection's task.
    polls: u64,
}

impl Cost {
    fn lower_quartile(samples: &[Self]) -> Self {
        let of = |field: fn(&Self) -> u64| lower_quartile(samples.iter().map(field).collect());
        Self {
            allocations: of(|cost| cost.allocations),
            bytes: of(|cost| cost.bytes),
            writes: of(|cost| cost.writes),
            computes: of(|cost| cost.computes),
            spawns: of(|cost| cost.spawns),
            polls: of(|cost| cost.polls),
        }
    }

    fn assert_within(self, limit: Self) {
        println!("measured {self:?}");
        let is_within = self.allocations <= limit.allocations
            && self.bytes <= limit.bytes
            && (1..=limit.writes).contains(&self.writes)
            && self.computes <= limit.computes
            && self.spawns <= limit.spawns
            && (1..=limit.polls).contains(&self.polls);
        assert!(is_within, "measured {self:?}; the limit is {limit:?}");
    }
}

fn lower_quartile<T: Copy + Ord>(mut values: Vec<T>) -> T {
    values.sort_unstable();
    values[values.len() / 4]
}

/// The tasks that carry requests. The others work by timers or in batches, so their allocations per request depend on the
/// machine's speed, and are hidden from `allocation_counter`.
const REQUEST_TASKS: [&str; 5] = ["accept", "connection", "http2-stream", "egress-dial", "uplink"];

/// Hides the allocations of all tasks but [`REQUEST_TASKS`]. A hidden task still counts as a spawn.
#[derive(Debug)]
struct HidingSpawner(Arc<dyn TaskSpawner>);

impl TaskSpawner for HidingSpawner {
    fn spawn(&self, name: &'static str, mut task: BoxFuture<'static, ()>) -> AbortHandle {
        if REQUEST_TASKS.contains(&name) {
            return self.0.spawn(name, task);
        }
        let hidden = std::future::poll_fn(move |context| {
            let mut result = Poll::Pending;
            allocation_counter::opt_out(|| result = task.as_mut().poll(context));
            result
        });
        self.0.spawn(name, Box::pin(hidden))
    }

    fn compute(&self, work: Box<dyn FnOnce() + Send>) {
        self.0.compute(work);
    }
}

/// An edge whose thread does nothing else.
struct MeasuredEdge {
    world: TestEdge,
    calls: Arc<HostCalls>,
    client: TestClient,
    _central: AbortOnDrop<()>,
    outside_host: Host,
    edge_thread: Runtime,
    outside: Runtime,
}

impl MeasuredEdge {
    fn start(behaviour: Behaviour) -> Self {
        Self::start_with(behaviour, at_replica)
    }

    fn start_with(behaviour: Behaviour, place_model: fn(&mut Catalog, &str)) -> Self {
        let outside = Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let outside_host = outside.block_on(async { Host::real() });
        let server = outside.block_on(MockServer::start(&outside_host, behaviour));
        let limit = Amount(1 << 50);
        let budget = Budget { window: Window::Total, limit, ..fixtures::budget("all", Unit::Tokens) };
        let edge_thread = Builder::new_current_thread().enable_all().build().unwrap();
        let (world, calls, central) = edge_thread.block_on(async {
            let (host, calls) = counting_host();
            let tasks = Arc::new(HidingSpawner(Arc::clone(&host.parts().tasks)));
            let host = Host::from_parts(HostParts { tasks, ..host.parts().clone() });
            let starting = TestEdge::start_on(host, &server.url, |config, catalog| {
                place_model(catalog, &server.url);
                config.node_limits.body_bytes = 1 << 20;
                // These are sampled by rate, so their share would depend on the machine's speed.
                config.record.recent.bytes = 0;
                let mut tenant = catalog.tenants.get("acme").unwrap().clone();
                tenant.limits.requests_per_s = Some(1_000_000);
                tenant.limits.tokens_per_min = Some(1 << 40);
                catalog.tenants.insert(tenant.name.clone(), tenant);
                catalog.budgets.insert(budget.name.clone(), budget.clone());
            });
            let world = Box::pin(starting).await;
            world.install_provider_keys().await;
            let central = world.fund(&budget);
            (world, calls, central)
        });
        let client = TestClient::new(&outside_host, world.plain, world.secure, &world.authority);
        Self { world, calls, client, _central: central, outside_host, edge_thread, outside }
    }

    /// Runs a client's step. Returns its result, its cost to the edge, and the growth of the edge's heap.
    fn measure<T: Send + 'static>(&self, step: impl Future<Output = T> + Send + 'static) -> (T, Cost, i64) {
        let counters = || {
            [&self.calls.writes, &self.calls.computes, &self.calls.spawns, &self.calls.polls]
                .map(|count| count.load(Ordering::Relaxed))
        };
        let before = counters();
        let entered = self.outside.enter();
        let running = self.outside_host.spawn("client", step);
        drop(entered);
        let mut result = None;
        let heap = allocation_counter::measure(|| result = Some(self.edge_thread.block_on(running).unwrap()));
        let after = counters();
        let [writes, computes, spawns, polls] = std::array::from_fn(|index| after[index] - before[index]);
        let cost =
            Cost { allocations: heap.count_total, bytes: heap.bytes_total, writes, computes, spawns, polls };
        (result.unwrap(), cost, heap.bytes_current)
    }

    fn connect(&self) -> Connection {
        self.outside.block_on(self.client.connect(Transport::Plain1))
    }

    fn request(&self, prompt_bytes: usize, stream: bool) -> http::Request<Full<Bytes>> {
        let line = "Fix the \"retry\" loop in src/main.rs, and run the tests.\n";
        let messages =
            [serde_json::json!({"role": "user", "content": line.repeat(prompt_bytes / line.len())})];
        let body = serde_json::json!({"model": "tiny", "messages": messages, "stream": stream});
        let mut request = self.client.post("/v1/chat/completions", body.to_string());
        request.headers_mut().insert("host", "localhost".parse().unwrap());
        request
    }
}

fn at_replica(catalog: &mut Catalog, url: &str) {
    at_replica_with_salt(catalog, url);
    Arc::make_mut(&mut catalog.models.get_mut("tiny").unwrap().serving).cache_salt = Some(false);
}

/// A server that may be an inference engine gets a cache salt, for which the body is written again.
fn at_replica_with_salt(catalog: &mut Catalog, _url: &str) {
    catalog.models.get_mut("tiny").unwrap().output_cap = Some(Tokens(4_096));
}

/// Serves `tiny` as the quick start does: from this process, by a provider's wildcard, under its short name and stored price.
fn at_provider(catalog: &mut Catalog, url: &str) {
    *catalog = stage::catalog(&format!(
        "providers: [{{name: p, direct: [here], base_url: '{url}'}}]\n\
         models: [{{name: 'p/*', provider: p, flat_price: true, short_names: true, serving: {{cache_salt: false}}, {PRICE}, output_cap: 4096}}]"
    ));
    catalog.models.remove("tiny");
    let model = catalog.models.get_mut("p/*").unwrap();
    let facts = ModelFacts { price: model.price.take().unwrap(), is_current: true, ..ModelFacts::default() };
    let stored = StoredFacts { models: [("tiny".to_owned(), facts)].into(), ..StoredFacts::default() };
    Arc::make_mut(&mut model.policy).registry.catalogue.stored = Some(Arc::new(stored));
}

fn request_cost(prompt_bytes: usize, over: Transport, place_model: fn(&mut Catalog, &str)) -> Cost {
    let edge = MeasuredEdge::start_with(Behaviour::Complete, place_model);
    let client = edge.client.clone();
    let mut samples = Vec::new();
    // A handshake needs the edge's thread.
    let (mut sender, ..) = edge.measure(async move { client.connect(over).await });
    for _ in 0..REPETITIONS {
        let mut request = edge.request(prompt_bytes, false);
        if over == Transport::Secure2 {
            *request.uri_mut() = format!("https://localhost{}", request.uri()).parse().unwrap();
        }
        let (same_sender, cost, _growth) = edge.measure(async move {
            assert_eq!(sender.exchange(request).await.unwrap().status, 200);
            sender
        });
        sender = same_sender;
        samples.push(cost);
    }
    assert_eq!(edge.edge_thread.block_on(edge.world.receipts(REPETITIONS)).len(), REPETITIONS);
    Cost::lower_quartile(&samples)
}

#[test]
fn a_request_of_1_kb_stays_within_its_recorded_cost() {
    request_cost(1_000, Transport::Plain1, at_replica).assert_within(SMALL_REQUEST);
}

#[test]
fn a_request_of_1_kb_over_tls_and_http2_stays_within_its_recorded_cost() {
    request_cost(1_000, Transport::Secure2, at_replica).assert_within(SMALL_HTTP2_REQUEST);
}

#[test]
fn a_request_of_100_kb_stays_within_its_recorded_cost() {
    request_cost(100_000, Transport::Plain1, at_replica).assert_within(LARGE_REQUEST);
}

#[test]
fn requests_with_a_cache_salt_stay_within_their_recorded_cost() {
    request_cost(1_000, Transport::Plain1, at_replica_with_salt).assert_within(SALTED_REQUEST);
    request_cost(100_000, Transport::Plain1, at_replica_with_salt).assert_within(LARGE_SALTED_REQUEST);
}

#[test]
fn requests_to_a_providers_wildcard_stay_within_their_recorded_cost() {
    request_cost(1_000, Transport::Plain1, at_provider).assert_within(PROVIDER_REQUEST);
    request_cost(100_000, Transport::Plain1, at_provider).assert_within(LARGE_PROVIDER_REQUEST);
}

/// Opens a stream on a new connection, and reads its first event. Also returns the growth of the edge's heap.
fn open_stream(edge: &MeasuredEdge) -> (hyper::body::Incoming, i64) {
    let mut sender = edge.connect();
    let request = edge.request(1_000, true);
    let (body, _cost, growth) = edge.measure(async move {
        let response = sender.send(request).await.unwrap();
        assert_eq!(response.status(), 200);
        let mut body = response.into_body();
        body.frame().await.unwrap().unwrap();
        body
    });
    (body, growth)
}

#[test]
fn a_stream_chunk_stays_within_its_recorded_cost() {
    let events = broadcast::Sender::new(1);
    let edge = MeasuredEdge::start(Behaviour::Fed(events.clone()));
    let mut body = open_stream(&edge).0;
    let mut samples = Vec::new();
    for _ in 0..REPETITIONS {
        let events = events.clone();
        let (same_body, cost, _growth) = edge.measure(async move {
            events.send(server::word(" word").into()).unwrap();
            let chunk = body.frame().await.unwrap().unwrap().into_data().unwrap();
            assert_eq!(chunk, server::word(" word"));
            body
        });
        body = same_body;
        samples.push(cost);
    }
    Cost::lower_quartile(&samples).assert_within(CHUNK);
}

#[test]
fn an_open_stream_stays_within_its_recorded_memory() {
    let events = broadcast::Sender::new(1);
    let edge = MeasuredEdge::start(Behaviour::Fed(events));
    let (_bodies, mut growths): (Vec<_>, Vec<_>) = (0..REPETITIONS).map(|_| open_stream(&edge)).unzip();
    // Background work also frees memory, so this is the median.
    growths.sort_unstable();
    let bytes = growths[REPETITIONS / 2];
    println!("measured {bytes} bytes");
    assert!(
        (1..=BYTES_PER_OPEN_STREAM).contains(&bytes),
        "{bytes} bytes; the limit is {BYTES_PER_OPEN_STREAM}"
    );
}
