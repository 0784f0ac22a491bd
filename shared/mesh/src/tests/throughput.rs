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
use quinn::{AsyncUdpSocket as _, Endpoint, ServerConfig, TransportConfig};
use runtime::{Host, QuicRuntime};
use wire::control::StreamPurpose;
use wire::frame::FrameKind;

use super::Mesh;
use super::emulated_link::{Link, LinkSocket, seeded_host};
use crate::connection::ConnectionContext;
use crate::duplication::DuplicationBudget;
use crate::endpoint::quic_client_config;
use crate::stall::StallDetector;
use crate::transport::{Dialler, endpoint_config, transport};
use crate::{ConnectionPurpose, ExpectedPeer, MeshConnection, NodeCredentials, PeerDirectory, tls};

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
/// The time for which uploads run before they are measured, and the time measured. A fast link needs more processor time.
const SLOW_LINK_TIMES: (Duration, Duration) = (ms(5_000), ms(20_000));
const FAST_LINK_TIMES: (Duration, Duration) = (ms(1_500), ms(2_000));
/// Uploads per connection on a congested link.
const CONGESTING_UPLOADS: usize = 4;
const PURPOSE: ConnectionPurpose = ConnectionPurpose::Calls;

static MEGABYTE: [u8; 1_000_000] = [0; 1_000_000];

#[test]
fn without_loss_one_stream_fills_the_link() {
    let (times, bulk) = measure_one_stream("no loss", CLEAN, Sender::Mesh);
    let cubic_times = request_times(CLEAN, Sender::Cubic);
    assert!(bulk.rates[0] >= 11_000);
    // The link itself needs 83 ms for 1 MB.
    assert!(times.later <= ROUND_TRIP + ms(90));
    assert!(times.first.max(times.after_light_use) <= 2 * ROUND_TRIP && times.first < cubic_times.first);
    assert!(bulk.small_max <= ROUND_TRIP + CLEAN.queue + ms(5));
}

#[test]
fn random_loss_at_most_halves_an_upload_and_delays_few_small_requests() {
    for (name, link) in [("1 % loss", LOSSY), ("1 % loss, jitter", JITTERY)] {
        let (times, bulk) = measure_one_stream(name, link, Sender::Mesh);
        let (_times, cubic) = measure_one_stream(name, link, Sender::Cubic);
        assert!(bulk.rates[0] >= 6_000 && bulk.rates[0] >= 5 * cubic.rates[0]);
        assert!(times.later <= 3 * ROUND_TRIP);
        assert!(times.first.max(times.after_light_use) <= 4 * ROUND_TRIP);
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
fn on_a_slow_link_the_jump_costs_one_burst_of_loss_and_no_time() {
    for link in [
        SHORT_QUEUE,
        LONG_QUEUE,
        Link { mbit_per_second: 1, ..LONG_QUEUE },
        Link { mbit_per_second: 30, ..SHORT_QUEUE },
    ] {
        let [ours, cubic] = [Sender::Mesh, Sender::Cubic].map(|sender| {
            in_virtual_time(async {
                let nodes = Nodes::new(link, 1);
                let (connection, _received) = nodes.connect(sender).await;
                let mut figures = Vec::new();
                for _request in 0..8 {
                    nodes.host.sleep(ms(6_000)).await;
                    let time = request(&nodes.host, &connection, 300_000).await;
                    figures.push((time, nodes.uplink.take_counters().dropped));
                }
                println!(
                    "{} Mbit/s, {:?} queue | {sender:?} | 300 KB, with packets dropped: {figures:?}",
                    link.mbit_per_second, link.queue
                );
                figures
            })
        });
        let total = |figures: &[(Duration, u32)]| figures.iter().map(|(time, _)| time).sum::<Duration>();
        assert!(total(&ours) <= total(&cubic).mul_f64(1.1));
        let dropped_later =
            |figures: &[(Duration, u32)]| figures[1..].iter().map(|(_, dropped)| dropped).sum::<u32>();
        assert!(dropped_later(&ours) <= 2 * dropped_later(&cubic));
    }
}

#[test]
fn acknowledgements_add_few_packets() {
    in_virtual_time(async {
        let nodes = Nodes::new(Link { round_trip: ms(1), ..CLEAN }, 1);
        let (connection, _received) = nodes.connect(Sender::Mesh).await;
        nodes.host.sleep(ms(100)).await;
        let _handshake = nodes.uplink.take_counters();
        let before = connection.received();
        for _request in 0..200 {
            request(&nodes.host, &connection, 1_000).await;
        }
        let packets = u64::from(nodes.uplink.take_counters().offered) + connection.received() - before;
        println!("{packets} packets for 200 requests of 1 KB");
        assert!(packets <= 440);

        let before = connection.received();
        request(&nodes.host, &connection, MEGABYTE.len()).await;
        let acknowledgements = connection.received() - before;
        assert!(acknowledgements <= 120, "{acknowledgements} for 700 packets");
    });
}

#[test]
fn the_same_seeds_give_the_same_figures() {
    let measure = || upload(Link { loss: 0.01, jitter: ms(5), ..SHORT_QUEUE }, &[Sender::Mesh], 1);
    assert_eq!(measure(), measure());
}

fn measure_one_stream(name: &str, link: Link, sender: Sender) -> (RequestTimes, UploadFigures) {
    let times = request_times(link, sender);
    let bulk = upload(link, &[sender], 1);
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
        let mut config = transport(PURPOSE, Dialler::Node);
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
    let mut first = Vec::new();
    let mut later = Vec::new();
    let mut after_light_use = Vec::new();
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
    let mut bytes = vec![0; senders.len()];
    let mut small = Vec::new();
    let mut elapsed = Duration::ZERO;
    let (warm_up, measured) = if link.mbit_per_second < 100 { SLOW_LINK_TIMES } else { FAST_LINK_TIMES };
    let mut offered = 0;
    let mut dropped = 0;
    let mut waited = Duration::ZERO;
    for seed in SEEDS {
        in_virtual_time(async {
            let nodes = Nodes::new(link, seed);
            let host = &nodes.host;
            let mut connections = Vec::new();
            for &sender in senders {
                connections.push(nodes.connect(sender).await);
            }
            for (connection, _received) in &connections {
                (0..streams).for_each(|_stream| drop(host.spawn("upload", send_forever(connection.clone()))));
            }
            host.sleep(warm_up).await;
            nodes.uplink.take_counters();
            connections.iter().for_each(|(_connection, received)| received.store(0, Ordering::Relaxed));
            let start = host.now();
            while host.now().since(start) < measured {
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
fn in_virtual_time<T>(work: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    runtime.unwrap().block_on(work)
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
        let client = endpoint(Arc::clone(&uplink), None);
        let server = endpoint(downlink, Some(accepting));
        Self { host, credentials, client, server, uplink }
    }

    /// Opens a connection. The counter holds the bytes that the server has read from it.
    async fn connect(&self, sender: Sender) -> (MeshConnection, Arc<AtomicU64>) {
        let crypto =
            tls::client_config(&self.credentials, &ExpectedPeer::role(Role::Edge), &[PURPOSE.alpn()]);
        let mut config = quic_client_config(&self.host, crypto.unwrap(), PURPOSE, Dialler::Node).unwrap();
        config.transport_config(sender.transport());
        let dialling = self.client.connect_with(config, self.server.local_addr().unwrap(), tls::SERVER_NAME);
        let accepting = async { self.server.accept().await.unwrap().await };
        let (near, far) = tokio::join!(dialling.unwrap(), accepting);
        let [near, far] = [near, far].map(|quinn| {
            let context = ConnectionContext::new(
                StallDetector::start(&self.host, PeerDirectory::default(), DuplicationBudget::default()).0,
            );
            MeshConnection::new(
                self.host.clone(),
                quinn.unwrap(),
                self.credentials.identity(),
                PURPOSE,
                &context,
            )
        });
        let received = Arc::default();
        drop(self.host.spawn("server", serve(self.host.clone(), far, Arc::clone(&received))));
        (near, received)
    }
}

/// Reads each request to its end, and replies.
async fn serve(host: Host, connection: MeshConnection, received: Arc<AtomicU64>) {
    while let Ok((_purpose, reply, mut request)) = connection.accept_stream().await {
        let received = Arc::clone(&received);
        drop(host.spawn("request", async move {
            while let Ok(Some(frame)) = request.recv().await {
                received.fetch_add(frame.payload.len() as u64, Ordering::Relaxed);
            }
            drop(MeshConnection::pong(reply).await);
        }));
    }
}

/// Sends a request of `size` bytes, and returns the time until its reply.
async fn request(host: &Host, connection: &MeshConnection, size: usize) -> Duration {
    let start = host.now();
    let (mut send, mut reply) = connection.open(StreamPurpose::Call).await.unwrap();
    send.send_data(Bytes::from_static(&MEGABYTE[..size])).await.unwrap();
    send.finish().unwrap();
    assert_eq!(reply.recv().await.unwrap().unwrap().kind, FrameKind::MESSAGE_END);
    host.now().since(start)
}

async fn send_forever(connection: MeshConnection) {
    let (mut send, _reply) = connection.open(StreamPurpose::Call).await.unwrap();
    while send.send_data(Bytes::from_static(&MEGABYTE[..32_768])).await.is_ok() {}
}
