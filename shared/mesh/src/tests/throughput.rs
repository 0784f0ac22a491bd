//! Throughput, latency and fairness of the transport settings on an emulated link, in virtual time.
//!
//! The baseline is the same configuration with quinn's default CUBIC. Run with `--nocapture` to see the figures.

#![expect(clippy::print_stdout, reason = "the figures of the documentation")]

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use base::Role;
use bytes::Bytes;
use quinn::congestion::CubicConfig;
use quinn::crypto::rustls::QuicServerConfig;
use quinn::{AsyncUdpSocket as _, Connection, Endpoint, ServerConfig, TransportConfig};
use runtime::{Host, QuicRuntime};

use super::Mesh;
use super::emulated_link::{Link, LinkSocket, seeded_host};
use crate::endpoint::quic_client_config;
use crate::transport::{endpoint_config, transport};
use crate::{ConnectionPurpose, ExpectedPeer, NodeCredentials, tls};

const ROUND_TRIP: Duration = ms(150);
const CLEAN: Link =
    Link { mbit_per_second: 100, round_trip: ROUND_TRIP, queue: ms(50), loss: 0.0, jitter: ms(0) };
const LOSSY: Link = Link { loss: 0.01, ..CLEAN };
const JITTERY: Link = Link { jitter: ms(5), ..LOSSY };
const SHORT_QUEUE: Link = Link { mbit_per_second: 8, queue: ms(10), ..CLEAN };
const TINY_QUEUE: Link = Link { queue: ms(3), ..SHORT_QUEUE };
const LONG_QUEUE: Link = Link { queue: ms(200), ..SHORT_QUEUE };

/// Every figure combines one run with each of these seeds.
const SEEDS: [u64; 3] = [1, 2, 3];
/// How long uploads run before they are measured.
const WARM_UP: Duration = Duration::from_secs(5);
const MEASURED: Duration = Duration::from_secs(20);
/// Uploads per connection on a congested link. One alone is limited by its stream window before it fills a long queue.
const CONGESTING_UPLOADS: usize = 4;
const PURPOSE: ConnectionPurpose = ConnectionPurpose::Calls;

static MEGABYTE: [u8; 1_000_000] = [0; 1_000_000];

#[test]
fn without_loss_only_the_stream_window_limits_an_upload() {
    let (times, bulk) = measure_one_stream("no loss", CLEAN, Sender::Mesh);
    let (cubic_times, _bulk) = measure_one_stream("no loss", CLEAN, Sender::Cubic);
    // A stream window per round trip is 1,748 KB/s, so 1 MB needs four round trips and the reply a fifth.
    assert!(bulk.rates[0] >= 1_500);
    assert!(times.later <= 6 * ROUND_TRIP);
    assert!(times.first <= 8 * ROUND_TRIP && times.first < cubic_times.first);
    assert!(bulk.small_max <= ROUND_TRIP + ms(25));
}

#[test]
fn random_loss_at_most_halves_an_upload_and_delays_few_small_requests() {
    for (name, link) in [("1 % loss", LOSSY), ("1 % loss, jitter", JITTERY)] {
        let (times, bulk) = measure_one_stream(name, link, Sender::Mesh);
        let (_times, cubic) = measure_one_stream(name, link, Sender::Cubic);
        assert!(bulk.rates[0] >= 875 && bulk.rates[0] >= 5 * cubic.rates[0]);
        assert!(times.later <= 8 * ROUND_TRIP);
        assert!(times.first.max(times.after_light_use) <= 12 * ROUND_TRIP);
        assert!(bulk.small_median <= ROUND_TRIP + ms(15));
        // This leaves time for two retransmissions.
        assert!(bulk.small_max <= 5 * ROUND_TRIP);
    }
}

#[test]
fn on_a_congested_link_loss_and_queueing_stay_close_to_those_of_cubic() {
    for (name, link) in [("10 ms queue", SHORT_QUEUE), ("200 ms queue", LONG_QUEUE)] {
        let [ours, cubic] =
            [Sender::Mesh, Sender::Cubic].map(|sender| measure_congested(name, link, &[sender]));
        assert!(ours.rates[0] * 100 >= cubic.rates[0] * 85);
        assert!(ours.dropped <= 1.0);
        assert!(ours.queueing <= cubic.queueing.mul_f64(1.1) + ms(2));
        assert!(ours.small_median <= cubic.small_median.mul_f64(1.1));
    }
}

#[test]
fn cubic_keeps_a_quarter_of_a_shared_bottleneck() {
    for (name, link) in [("10 ms queue", SHORT_QUEUE), ("200 ms queue", LONG_QUEUE)] {
        let shared = measure_congested(name, link, &[Sender::Mesh, Sender::Cubic]);
        let total: u64 = shared.rates.iter().sum();
        assert!(shared.rates.iter().all(|rate| 4 * rate >= total));
        assert!(shared.dropped <= 1.0);
    }
}

#[test]
fn a_queue_too_short_to_show_in_the_rtt_causes_bounded_loss() {
    for senders in [&[Sender::Mesh][..], &[Sender::Cubic], &[Sender::Mesh, Sender::Cubic]] {
        assert!(measure_congested("3 ms queue", TINY_QUEUE, senders).dropped <= 4.0);
    }
}

#[test]
fn the_same_seeds_give_the_same_figures() {
    let measure = || upload(Link { loss: 0.01, jitter: ms(5), ..SHORT_QUEUE }, &[Sender::Mesh], 1);
    assert_eq!(measure(), measure());
}

fn measure_one_stream(name: &str, link: Link, sender: Sender) -> (RequestTimes, UploadFigures) {
    let (times, bulk) = (request_times(link, sender), upload(link, &[sender], 1));
    println!("100 Mbit/s, {name:16} | {:13} | {bulk} | 1 MB: {times:.2?}", format!("{sender:?}"));
    (times, bulk)
}

fn measure_congested(name: &str, link: Link, senders: &[Sender]) -> UploadFigures {
    let figures = upload(link, senders, CONGESTING_UPLOADS);
    println!("  8 Mbit/s, {name:16} | {:13} | {figures}", format!("{senders:?}"));
    figures
}

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// The congestion controller of a connection's sending side.
#[derive(Clone, Copy, Debug)]
enum Sender {
    Mesh,
    Cubic,
}

impl Sender {
    fn transport(self) -> Arc<TransportConfig> {
        let mut config = transport(PURPOSE);
        if let Self::Cubic = self {
            config.congestion_controller_factory(Arc::new(CubicConfig::default()));
        }
        Arc::new(config)
    }
}

/// Median times from sending a request of 1 MB to receiving its reply.
#[derive(Debug)]
struct RequestTimes {
    /// On a new connection, after the handshake.
    first: Duration,
    /// Of the next five requests.
    later: Duration,
    /// On a connection that has carried only 300 small requests, one at a time.
    after_light_use: Duration,
}

fn request_times(link: Link, sender: Sender) -> RequestTimes {
    let (mut first, mut later, mut after_light_use) = (Vec::new(), Vec::new(), Vec::new());
    for seed in SEEDS {
        in_virtual_time(async {
            let nodes = Nodes::new(link, seed);
            let (connection, _received) = nodes.connect(sender).await;
            first.push(request(&nodes.host, &connection, MEGABYTE.len()).await);
            for _request in 0..5 {
                later.push(request(&nodes.host, &connection, MEGABYTE.len()).await);
            }
            let (connection, _received) = nodes.connect(sender).await;
            for _request in 0..300 {
                request(&nodes.host, &connection, 1_000).await;
                nodes.host.sleep(ms(100)).await;
            }
            after_light_use.push(request(&nodes.host, &connection, MEGABYTE.len()).await);
        });
    }
    RequestTimes {
        first: median(&mut first),
        later: median(&mut later),
        after_light_use: median(&mut after_light_use),
    }
}

/// The results of continuous uploads, with requests of 1 KB beside those of the first connection.
#[derive(Debug, PartialEq)]
struct UploadFigures {
    /// KB/s that the receiver read, per connection.
    rates: Vec<u64>,
    small_median: Duration,
    small_max: Duration,
    /// The percentage of packets that the bottleneck dropped.
    dropped: f64,
    /// The mean wait at the bottleneck.
    queueing: Duration,
}

impl std::fmt::Display for UploadFigures {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { rates, small_median, small_max, dropped, queueing } = self;
        write!(f, "{rates:4?} KB/s | 1 KB: median {small_median:.0?}, max {small_max:.0?} | ")?;
        write!(f, "queue: {dropped:.2} % dropped, {} ms", queueing.as_millis())
    }
}

/// Measures one connection per sender, each with `streams` uploads, through the same bottleneck.
fn upload(link: Link, senders: &[Sender], streams: usize) -> UploadFigures {
    let (mut bytes, mut small, mut elapsed) = (vec![0; senders.len()], Vec::new(), Duration::ZERO);
    let (mut offered, mut dropped, mut waited) = (0, 0, Duration::ZERO);
    for seed in SEEDS {
        in_virtual_time(async {
            let nodes = Nodes::new(link, seed);
            let (host, mut connections) = (&nodes.host, Vec::new());
            for &sender in senders {
                connections.push(nodes.connect(sender).await);
            }
            for (connection, _received) in &connections {
                (0..streams).for_each(|_stream| drop(host.spawn("upload", send_forever(connection.clone()))));
            }
            host.sleep(WARM_UP).await;
            nodes.uplink.take_counters();
            connections.iter().for_each(|(_connection, received)| received.store(0, Ordering::Relaxed));
            let start = host.now();
            while host.now().since(start) < MEASURED {
                small.push(request(host, &connections[0].0, 1_000).await);
                host.sleep(ms(host.random_u64() % 100)).await;
            }
            elapsed += host.now().since(start);
            for (total, (_connection, received)) in bytes.iter_mut().zip(&connections) {
                *total += received.load(Ordering::Relaxed);
            }
            let queue = nodes.uplink.take_counters();
            (offered, dropped, waited) =
                (offered + queue.offered, dropped + queue.dropped, waited + queue.waited);
        });
    }
    let millis = u64::try_from(elapsed.as_millis()).unwrap();
    UploadFigures {
        rates: bytes.iter().map(|bytes| bytes / millis).collect(),
        small_median: median(&mut small),
        small_max: small.into_iter().max().unwrap(),
        dropped: 100.0 * f64::from(dropped) / f64::from(offered),
        queueing: waited / (offered - dropped),
    }
}

fn median(times: &mut [Duration]) -> Duration {
    times.sort_unstable();
    times[times.len() / 2]
}

/// Runs `work` on its own paused runtime, whose tasks end with it.
fn in_virtual_time(work: impl Future<Output = ()>) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    runtime.unwrap().block_on(work);
}

/// Two QUIC endpoints at the ends of a link. The client sends the requests.
struct Nodes {
    host: Host,
    credentials: NodeCredentials,
    client: Endpoint,
    server: Endpoint,
    uplink: Arc<LinkSocket>,
}

impl Nodes {
    fn new(link: Link, seed: u64) -> Self {
        let host = seeded_host(seed);
        let credentials = Mesh::on(host.clone(), "demo").credentials("edge/eu/e1");
        let crypto = tls::server_config(&credentials, &[Role::Edge], &[PURPOSE.alpn()]).unwrap();
        let crypto = Arc::new(QuicServerConfig::try_from(crypto).unwrap());
        let mut accepting = ServerConfig::new(crypto, Arc::new(tls::token_key(&host)));
        accepting.transport_config(Sender::Mesh.transport());
        let endpoint = |socket: Arc<LinkSocket>, accepting| {
            let config = endpoint_config(&host, &socket.local_addr().unwrap().port().to_be_bytes());
            let runtime = Arc::new(QuicRuntime(host.clone()));
            Endpoint::new_with_abstract_socket(config, accepting, socket, runtime).unwrap()
        };
        let [uplink, downlink] = link.sockets(&host);
        let (client, server) = (endpoint(Arc::clone(&uplink), None), endpoint(downlink, Some(accepting)));
        Self { host, credentials, client, server, uplink }
    }

    /// Opens a connection. The counter holds the bytes that the server has read from it.
    async fn connect(&self, sender: Sender) -> (Connection, Arc<AtomicU64>) {
        let crypto =
            tls::client_config(&self.credentials, &ExpectedPeer::role(Role::Edge), &[PURPOSE.alpn()]);
        let mut config = quic_client_config(&self.host, crypto.unwrap(), PURPOSE).unwrap();
        config.transport_config(sender.transport());
        let dialling = self.client.connect_with(config, self.server.local_addr().unwrap(), tls::SERVER_NAME);
        let accepting = async { self.server.accept().await.unwrap().await };
        let (near, far) = tokio::join!(dialling.unwrap(), accepting);
        let received = Arc::default();
        drop(self.host.spawn("server", serve(self.host.clone(), far.unwrap(), Arc::clone(&received))));
        (near.unwrap(), received)
    }
}

/// Reads each request to its end, and replies with one byte.
async fn serve(host: Host, connection: Connection, received: Arc<AtomicU64>) {
    while let Ok((mut reply, mut request)) = connection.accept_bi().await {
        let received = Arc::clone(&received);
        drop(host.spawn("request", async move {
            while let Ok(Some(chunk)) = request.read_chunk(usize::MAX, true).await {
                received.fetch_add(chunk.bytes.len() as u64, Ordering::Relaxed);
            }
            drop(reply.write_all(&[1]).await);
        }));
    }
}

/// Sends a request of `size` bytes, and returns the time until its reply.
async fn request(host: &Host, connection: &Connection, size: usize) -> Duration {
    let start = host.now();
    let (mut send, mut reply) = connection.open_bi().await.unwrap();
    send.write_chunk(Bytes::from_static(&MEGABYTE[..size])).await.unwrap();
    send.finish().unwrap();
    assert_eq!(reply.read_to_end(1).await.unwrap(), [1]);
    host.now().since(start)
}

async fn send_forever(connection: Connection) {
    let (mut send, _reply) = connection.open_bi().await.unwrap();
    while send.write_chunk(Bytes::from_static(&MEGABYTE)).await.is_ok() {}
}
