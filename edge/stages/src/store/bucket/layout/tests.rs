//! Edges with different lists of migrations share a bucket, on the paused clock.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use bytes::Bytes;
use edge_front::config::Config;
use edge_front::snapshot::SnapshotStore;
use edge_front::tokenize::TokenCounter;
use edge_route::context::NodeContext;
use egress::{Egress, EgressOptions, MemoryBudget};
use runtime::{
    AbortOnDrop, ByteStream, Environment, Host, HostNetwork, HostParts, Lock, StopHandle, StreamListener,
};
use test_kit::bucket::{TestBucket, Vendor};
use test_kit::{HttpOptions, serve_connection};
use wire::stored::BucketStatus;

use super::*;

const ROOT: &str = "mesh/eu/";
const CONFIG: &str = "data = 'd'\ncentral = ['127.0.0.1:1']\nmesh = {listen = '127.0.0.1:0', credentials = 'c'}\n\
                      [[ingress]]\nlisten = '127.0.0.1:0'\n[bucket]\nname = 'b'\nendpoint = 'http://127.0.0.1:1'";

/// The first step leaves older edges what they read, and the second does not.
const TWO_STEPS: &[Migration] = &[
    Migration { level: 4, min_version: 1, run: |bucket| Box::pin(copy_to_new_keys(bucket)) },
    Migration { level: 5, min_version: 2, run: |bucket| Box::pin(bucket.delete_prefix("old/")) },
];

#[tokio::test(start_paused = true)]
async fn conditions_hold_from_the_first_write_in_a_store_that_wants_bare_tags() {
    let store = TestStore::with(&[("a", "1")]);
    store.objects.lock().vendor = Vendor::Ceph;
    let edge = store.edge("e", &[], 5);
    let first = Precondition::Version("\"1\"");
    for (only_if, body) in [(first, "2"), (first, "3"), (Precondition::Absent, "4")] {
        assert_eq!(edge.bucket.put("a", &body.into(), only_if).await.unwrap().is_some(), body == "2");
    }
    assert_eq!(store.get("a").unwrap(), "2");
}

#[tokio::test(start_paused = true)]
async fn an_unmarked_bucket_is_used_as_it_is_until_the_mesh_has_the_level_of_a_migration() {
    let store = TestStore::with(&[("old/a", "1")]);
    let edge = store.edge("e", &TWO_STEPS[1..], 4);
    edge.sleep(3 * CHECK_INTERVAL + CHECK_INTERVAL / 2).await;
    let before = store.requests.load(Ordering::Relaxed);
    assert_eq!(edge.bucket.get("old/a").await.unwrap().unwrap().body, "1");
    assert_eq!(store.requests.load(Ordering::Relaxed), before + 1);
    assert_eq!(store.keys(), ["old/a"]);

    edge.bucket.node.host.formats().raise(5);
    edge.until(|| store.get("old/a").is_none()).await;
    assert_eq!(store.get(KEY).unwrap(), r#"{"version":2,"min_version":2}"#);
}

#[tokio::test(start_paused = true)]
async fn edges_that_start_at_once_finish_the_migration_of_one_that_crashed() {
    let store = TestStore::with(&[("old/a", "1"), ("old/b", "2"), ("old/c", "3")]);
    let crashing = store.edge("crashing", TWO_STEPS, 5);
    crashing.until(|| store.get("new/a").is_some()).await;
    drop(crashing);
    assert_eq!(store.keys(), ["new/a", "old/a", "old/b", "old/c"]);

    store.objects.lock().fails_after_every = 5;
    let edges = ["a", "b", "c"].map(|name| store.edge(name, TWO_STEPS, 5));
    edges[0]
        .until(|| store.get(KEY).is_some_and(|layout| layout == r#"{"version":3,"min_version":2}"#))
        .await;
    assert_eq!(store.keys(), [KEY, "new/a", "new/b", "new/c"]);
    assert_eq!(["new/a", "new/b", "new/c"].map(|key| store.get(key).unwrap()), ["1", "2", "3"]);
}

#[tokio::test(start_paused = true)]
async fn an_edge_that_finishes_a_migration_late_does_not_lower_the_version() {
    let store = TestStore::with(&[("old/a", "1"), ("old/b", "2")]);
    let edge = store.edge("e", &TWO_STEPS[..1], 5);
    edge.until(|| store.get("new/a").is_some()).await;
    let later = r#"{"version":3,"min_version":2}"#;
    store.put(KEY, later);
    edge.until(|| edge.bucket.layout.lock().is_some_and(|layout| layout.version > 1)).await;
    assert!(store.get("new/b").is_some());
    assert_eq!(store.get(KEY).unwrap(), later);
}

#[tokio::test(start_paused = true)]
async fn an_older_edge_outlasts_a_compatible_migration_and_stops_before_another_begins() {
    let store = TestStore::with(&[("old/a", "1")]);
    let older = store.edge("older", &[], 4);
    let newer = store.edge("newer", TWO_STEPS, 4);
    older.until(|| older.bucket.layout.lock().is_some_and(|layout| layout.version == 2)).await;
    assert!(older.bucket.get("old/a").await.unwrap().is_some());

    newer.bucket.node.host.formats().raise(5);
    older.until(|| older.bucket.check().is_err()).await;
    assert!(store.get("old/a").is_some());
    assert!(older.error().unwrap().ends_with("upgrade this edge"));
    newer.until(|| store.get("old/a").is_none()).await;
    assert_eq!(newer.error(), None);
}

#[tokio::test(start_paused = true)]
async fn no_request_reaches_a_bucket_whose_layout_is_too_new_or_damaged() {
    for (layout, expected) in [
        (
            r#"{"version":7,"min_version":4,"later":1}"#,
            "needs version 4, and this release knows versions up to 3",
        ),
        (r#"{"version":0,"min_version":0}"#, "restore it"),
        ("", "restore it"),
    ] {
        let store = TestStore::with(&[(KEY, layout), ("old/a", "1")]);
        let edge = store.edge("e", TWO_STEPS, 5);
        // The edge has not read the layout yet.
        assert!(edge.bucket.delete("old/a").await.is_err());
        edge.sleep(3 * CHECK_INTERVAL).await;
        assert!(edge.error().unwrap().contains(expected), "{:?}", edge.error());
        assert_eq!(store.keys(), [KEY, "old/a"]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_bucket_that_is_away_at_the_start_is_migrated_when_it_returns() {
    let store = TestStore::with(&[("old/a", "1")]);
    store.is_away.store(true, Ordering::Relaxed);
    let edge = store.edge("e", TWO_STEPS, 2);
    assert!(edge.bucket.get("old/a").await.is_err());
    store.is_away.store(false, Ordering::Relaxed);
    edge.until(|| store.get(KEY).is_some()).await;
    assert_eq!(edge.bucket.get("new/a").await.unwrap().unwrap().body, "1");
}

#[test]
fn no_object_yields_a_layout_that_this_release_cannot_use() {
    fuzzing::check(&[r#"{"version":2,"min_version":1}"#], |object| {
        let layout = Layout::parse(Some(object), TWO_STEPS).ok();
        assert!(layout.is_none_or(|layout| layout.version >= 1 && layout.min_version <= 3));
    });
}

/// Takes a second for each object, so that a test can interrupt it.
async fn copy_to_new_keys(bucket: &Bucket) -> io::Result<()> {
    for listed in bucket.list("old/").await? {
        if let Some(object) = bucket.get(&listed.key).await? {
            bucket.put(&listed.key.replace("old/", "new/"), &object.body, Precondition::Absent).await?;
        }
        bucket.node.host.sleep(Duration::from_secs(1)).await;
    }
    Ok(())
}

/// A bucket, and a network in memory on which every connection reaches it and carries one request.
#[derive(Debug, Default)]
struct TestStore {
    objects: Arc<Lock<TestBucket>>,
    requests: AtomicUsize,
    is_away: AtomicBool,
}

impl TestStore {
    fn with(objects: &[(&str, &'static str)]) -> Arc<Self> {
        let store = Arc::<Self>::default();
        for (key, body) in objects {
            store.put(key, body);
        }
        store
    }

    fn put(&self, key: &str, body: &'static str) {
        let object = (Bytes::from(body), format!("\"{}\"", body.len()), base::WallMs::default());
        self.objects.lock().objects.insert(format!("{ROOT}{key}"), object);
    }

    fn get(&self, key: &str) -> Option<Bytes> {
        self.objects.lock().objects.get(&format!("{ROOT}{key}")).map(|object| object.0.clone())
    }

    /// All keys but those of probes.
    fn keys(&self) -> Vec<String> {
        let bucket = self.objects.lock();
        let keys = bucket.objects.keys().map(|key| key.replace(ROOT, ""));
        keys.filter(|key| !key.starts_with("probes/")).collect()
    }

    fn edge(self: &Arc<Self>, name: &str, migrations: &'static [Migration], level: u16) -> TestEdge {
        let key = Environment::new([("AWS_ACCESS_KEY_ID", "id"), ("AWS_SECRET_ACCESS_KEY", "secret")]);
        let net = Arc::clone(self);
        let host = Host::from_parts(HostParts { net, ..Host::real().parts().clone() }).with_environment(key);
        host.formats().raise(level);
        let node = Arc::new(node(&host, name));
        let config = Config::parse("edge.toml", CONFIG).unwrap().bucket.unwrap();
        let egress = Egress::new(&host, EgressOptions::new(node.name.clone()));
        let bucket = Bucket::new(&node, &config, &"mesh".parse().unwrap(), &egress);
        let bucket = Arc::new(Bucket { migrations, ..bucket });
        let status = Arc::<Lock<Option<BucketStatus>>>::default();
        let maintained = Arc::clone(&bucket);
        let reported = Arc::clone(&status);
        let task = host.spawn("bucket", async move {
            futures_util::future::join(maintained.watch(&reported), maintained.run_migrations()).await;
        });
        TestEdge { bucket, status, _task: task.abort_on_drop() }
    }
}

impl HostNetwork for TestStore {
    fn datagram(&self, _at: SocketAddr) -> io::Result<Arc<dyn quinn::AsyncUdpSocket>> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn listen(&self, _at: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn StreamListener>>> {
        Box::pin(async { Err(io::ErrorKind::Unsupported.into()) })
    }

    fn lookup<'a>(&'a self, _host: &'a str, _port: u16) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        Box::pin(async { Err(io::ErrorKind::Unsupported.into()) })
    }

    fn connect<'a>(&'a self, _host: &'a str, _port: u16) -> BoxFuture<'a, io::Result<ByteStream>> {
        Box::pin(async move {
            if self.is_away.load(Ordering::Relaxed) {
                return Err(io::ErrorKind::ConnectionRefused.into());
            }
            self.requests.fetch_add(1, Ordering::Relaxed);
            let host = Host::real();
            let (near, far) = tokio::io::duplex(64 * 1024);
            let options = HttpOptions { closes: true, ..HttpOptions::default() };
            let serving =
                serve_connection(&host, Box::new(far), options, TestBucket::handler(&self.objects, &host));
            drop(host.spawn("store", serving));
            Ok(Box::new(near) as ByteStream)
        })
    }
}

/// An edge's client of the bucket, with its background tasks.
struct TestEdge {
    bucket: Arc<Bucket>,
    status: Arc<Lock<Option<BucketStatus>>>,
    _task: AbortOnDrop<()>,
}

impl TestEdge {
    fn error(&self) -> Option<String> {
        self.status.lock().clone()?.error
    }

    async fn sleep(&self, time: Duration) {
        self.bucket.node.host.sleep(time).await;
    }

    async fn until(&self, condition: impl Fn() -> bool) {
        let waiting = async {
            while !condition() {
                self.sleep(Duration::from_millis(100)).await;
            }
        };
        self.bucket.node.host.timeout(Duration::from_secs(600), waiting).await.unwrap();
    }
}

fn node(host: &Host, name: &str) -> NodeContext {
    NodeContext {
        host: host.clone(),
        name: name.parse().unwrap(),
        region: "eu".parse().unwrap(),
        limits: Default::default(),
        snapshots: SnapshotStore::new("eu".parse().unwrap()),
        token_counter: TokenCounter::default(),
        metrics: telemetry::metrics::EdgeMetrics::new(),
        tracer: Default::default(),
        trace_sampler: Default::default(),
        rng: edge_front::rng::Rng::new(host),
        masking_keys: Default::default(),
        fingerprints: Default::default(),
        server_contexts: Arc::default(),
        body_memory: MemoryBudget::new(0),
        recording_reader: tokio::sync::Mutex::default(),
        stall_monitor: Default::default(),
        own_relay: None,
        lame_duck: AtomicBool::new(false),
        is_removed: Arc::default(),
        draining: StopHandle::new().1,
    }
}
