//! HTTP/2 connections: silent ones are replaced, and more are opened when all are full.

use std::sync::atomic::{AtomicUsize, Ordering};

use futures_util::FutureExt as _;
use futures_util::future::join_all;
use http::Response;
use test_kit::{Handler, HttpOptions, TestServer, body, listen, serve_connection};
use tokio::sync::Notify;

use super::*;
use crate::UpstreamTls;

const SECOND: Duration = Duration::from_secs(1);
const OTHER_MODEL: &str = "other";

/// An egress whose only upstream is an HTTP/2 server with two models.
struct Fixture {
    host: Host,
    egress: Egress,
    server: Arc<Server>,
}

#[derive(Default)]
struct Server {
    accepted: AtomicUsize,
    closed: AtomicUsize,
    /// Makes the open connections stop reading and writing, without closing them.
    silence: Notify,
    /// The wait before a new connection's handshake.
    handshake_delay: runtime::Lock<Option<Duration>>,
}

impl Server {
    async fn drive(
        self: Arc<Self>,
        host: Host,
        mut connection: runtime::BoxFuture<'static, std::io::Result<()>>,
    ) {
        self.accepted.fetch_add(1, Ordering::SeqCst);
        let delay = *self.handshake_delay.lock();
        if let Some(delay) = delay {
            host.sleep(delay).await;
        }
        tokio::select! {
            biased;
            () = self.silence.notified() => std::future::pending().await,
            _ended = &mut connection => self.closed.fetch_add(1, Ordering::SeqCst),
        };
    }
}

impl Fixture {
    /// The server allows `streams` per connection, and answers after `delay`.
    async fn start(streams: u32, delay: Duration) -> Self {
        let net = network::MemoryNetwork::new();
        let host = net.host();
        let server = Arc::new(Server::default());
        let (http, authority) = secured::tls_options(&host, "h2");
        let http = HttpOptions { allows_http2: true, max_streams: Some(streams), ..http };
        let own = host.clone();
        let clock = host.clone();
        let state = Arc::clone(&server);
        let handler =
            Handler::new(move |_request| clock.sleep(delay).map(|()| Ok(Response::new(body::full(ANSWER)))));
        let serve = move |stream| {
            Arc::clone(&state)
                .drive(own.clone(), serve_connection(&own, stream, http.clone(), handler.clone()))
                .boxed()
        };
        let running = TestServer::per_connection(&host, listen(&host).await, Box::new(serve)).detached();
        let origin = format!("https://{}", running.address()).parse().unwrap();
        let tls = Some(UpstreamTls::new(&host, authority.as_bytes()).unwrap());
        let egress = Egress::new(&host, EgressOptions { tls, ..options() });
        let unused = FakeUpstream::start(&net, |_request| Vec::new()).await;
        let spec = Upstream { origin, ..upstream("a", &unused) };
        egress.install(vec![Upstream { model: OTHER_MODEL.parse().unwrap(), ..spec.clone() }, spec]);
        Self { host, egress, server }
    }

    /// Makes a call that waits `patience` for its response, and returns how long it took.
    async fn call(&self, patience: Duration) -> Result<Duration, Code> {
        let begun = self.host.now();
        let mut head = call(false);
        head.timeouts.total_ms = patience.as_millis().try_into().unwrap();
        let reply = self.egress.serve(head, Bytes::from_static(BODY.as_bytes()).into(), None).await;
        assert_eq!(read(reply.map_err(|failed| failed.failure.code)?).await.0, ANSWER);
        Ok(self.host.now().since(begun))
    }

    /// Makes `count` calls at once, and returns the whole seconds that the slowest took.
    async fn burst(&self, count: usize) -> u64 {
        let calls = join_all((0..count).map(|_call| self.call(SECOND * 30))).await;
        calls.into_iter().map(|took| took.unwrap().as_secs()).max().unwrap()
    }

    /// The numbers of connections that were opened and closed.
    fn connections(&self) -> [usize; 2] {
        [&self.server.accepted, &self.server.closed].map(|count| count.load(Ordering::SeqCst))
    }
}

#[tokio::test(start_paused = true)]
async fn the_models_of_a_server_share_its_connections() {
    let world = Fixture::start(100, Duration::ZERO).await;
    world.call(SECOND).await.unwrap();
    let head = CallHead { model: OTHER_MODEL.parse().unwrap(), ..call(false) };
    read(world.egress.serve(head, Bytes::from_static(BODY.as_bytes()).into(), None).await.unwrap()).await;
    world.host.sleep(SECOND * 20).await;
    assert_eq!(world.connections(), [1, 0]);
}

#[tokio::test(start_paused = true)]
async fn a_call_that_times_out_on_a_silent_connection_retires_it() {
    let world = Fixture::start(100, Duration::ZERO).await;
    world.call(SECOND).await.unwrap();
    world.server.silence.notify_waiters();
    assert_eq!(world.call(SECOND).await, Err(Code::DeadlineExceeded));
    world.call(SECOND).await.unwrap();
    assert_eq!(world.connections()[0], 2);
}

#[tokio::test(start_paused = true)]
async fn an_unanswered_ping_closes_an_idle_connection_before_a_call_needs_it() {
    let world = Fixture::start(100, Duration::ZERO).await;
    world.call(SECOND).await.unwrap();
    world.server.silence.notify_waiters();
    world.host.sleep(SECOND * 26).await;
    world.call(SECOND).await.unwrap();
    assert_eq!(world.connections()[0], 2);
}

#[tokio::test(start_paused = true)]
async fn an_unanswered_ping_ends_a_waiting_call_which_is_then_retried() {
    let world = Fixture::start(100, Duration::ZERO).await;
    world.call(SECOND).await.unwrap();
    world.server.silence.notify_waiters();
    assert_eq!(world.call(SECOND * 50).await.unwrap().as_secs(), 25);
}

#[tokio::test(start_paused = true)]
async fn a_slow_server_that_answers_pings_keeps_its_connection() {
    let world = Fixture::start(100, SECOND * 40).await;
    for _call in 0..2 {
        assert_eq!(world.call(SECOND * 50).await.unwrap().as_secs(), 40);
    }
    assert_eq!(world.connections(), [1, 0]);
}

#[tokio::test(start_paused = true)]
async fn calls_beyond_the_stream_limit_share_further_connections_which_close_when_idle() {
    let world = Fixture::start(4, SECOND).await;
    world.burst(1).await;
    assert_eq!((world.burst(12).await, world.connections()), (1, [3, 0]));
    assert_eq!((world.burst(12).await, world.connections()), (1, [3, 0]));
    for _call in 0..55 {
        world.burst(1).await;
    }
    assert_eq!(world.connections(), [3, 2]);
}

#[tokio::test(start_paused = true)]
async fn only_one_connection_to_a_distant_server_has_large_windows_and_takes_few_calls() {
    for (delay, connections) in [(None, 1), (Some(SECOND / 10), 2)] {
        let world = Fixture::start(1_000, SECOND).await;
        *world.server.handshake_delay.lock() = delay;
        world.burst(1).await;
        assert_eq!((world.burst(64).await, world.connections()), (1, [1, 0]));
        assert_eq!((world.burst(140).await, world.connections()), (1, [connections, 0]));
    }
}

#[tokio::test(start_paused = true)]
async fn the_number_of_connections_is_bounded() {
    let world = Fixture::start(1, SECOND).await;
    world.burst(1).await;
    assert_eq!((world.burst(130).await, world.connections()), (2, [128, 0]));
}
