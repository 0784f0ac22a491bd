//! Upstreams behind TLS, with HTTP/2 if ALPN selects it.

use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::atomic::{AtomicUsize, Ordering};

use ::mesh::pki;
use futures_util::FutureExt as _;
use http::{Response, Version};
use test_kit::{Handler, HttpOptions, TestServer, body, listen, serve_connection, tls};

use super::*;
use crate::UpstreamTls;

const DAY: Duration = Duration::from_secs(24 * 3600);

/// A TLS server that negotiates one protocol.
pub(super) struct TlsServer {
    pub(super) url: String,
    pub(super) authority: String,
    running: TestServer,
}

pub(super) async fn secured(host: &Host, protocol: &str, version: Version) -> TlsServer {
    resetting(host, protocol, version, None).await
}

/// Returns the TLS settings of a server at 127.0.0.1 that negotiates `protocol`, and the PEM of its CA.
pub(super) fn tls_options(host: &Host, protocol: &str) -> (HttpOptions, String) {
    let authority = pki::create_listener_authority(host, &node("test"), DAY).unwrap();
    let names = [IpAddr::from(Ipv4Addr::LOCALHOST).to_string()];
    let issued = pki::issue_listener(host, &authority, &names, DAY).unwrap();
    let tls = Some(tls::server_config(&issued.certificate, &issued.key, &[protocol]));
    (HttpOptions { tls, allows_http2: true, ..HttpOptions::default() }, authority.certificate)
}

/// Starts a TLS server that resets the second stream of a connection with `reason`.
async fn resetting(host: &Host, protocol: &str, version: Version, reason: Option<h2::Reason>) -> TlsServer {
    let (options, authority) = tls_options(host, protocol);
    let own = host.clone();
    let serve = move |stream| {
        let requests = AtomicUsize::new(0);
        let handler = Handler::new(move |request| {
            assert_eq!(request.version(), version);
            assert_eq!(request.uri().path(), "/v1/chat/completions");
            assert_eq!(request.headers()["authorization"], "Bearer sk-ours");
            assert_eq!(request.body(), BODY);
            std::future::ready(match reason.filter(|_| requests.fetch_add(1, Ordering::SeqCst) == 1) {
                Some(reason) => Err(io::Error::other(h2::Error::from(reason))),
                None => Ok(Response::new(body::full(ANSWER))),
            })
        });
        serve_connection(&own, stream, options.clone(), handler).map(drop).boxed()
    };
    let running = TestServer::per_connection(host, listen(host).await, Box::new(serve));
    TlsServer { url: format!("https://{}", running.address()), authority, running }
}

/// Sends two calls. Returns the number of connections used, or the error.
async fn ask_twice(server: &TlsServer, host: &Host, trusted: &str) -> Result<usize, Code> {
    hops_of_two(server, host, trusted).await?;
    Ok(server.running.connections())
}

/// Sends two calls. Returns the number of hops recorded.
async fn hops_of_two(server: &TlsServer, host: &Host, trusted: &str) -> Result<usize, Code> {
    let tls = Some(UpstreamTls::new(host, trusted.as_bytes()).unwrap());
    let egress = Egress::new(host, EgressOptions { tls, ..options() });
    let origin = server.url.parse().unwrap();

    let at = ServeAt::Replicas;
    let model = "m".parse().unwrap();
    let name = node("a");
    egress.install(vec![Upstream {
        at,
        model,
        name,
        dialect: Dialect::Openai,
        adapter: None,
        schema: Arc::default(),
        tokens_per_s: None,
        request: RequestOverrides::default(),
        upstream_model: "m".to_owned(),
        origin,
        keys: vec![key("sk-ours", 1)],
        credential: None,
        limits: UpstreamLimits::default(),
        region: None,
        serving: Arc::new(wire::catalog::ServingPolicy { cache_salt: Some(false), ..Default::default() }),
        profile: Arc::default(),
        probe: None,
        basic_check: None,
        lora_adapters: Arc::default(),
        policy: Arc::default(),
        queue: wire::catalog::policy::replica::QueueSettings::default(),
    }]);
    let mut hops = 0;
    for _call in 0..2 {
        let reply = ask(&egress, false).await.map_err(|failed| failed.failure.code)?;
        let (body, tail) = read(reply).await;
        assert_eq!(body, ANSWER);
        hops += tail.hops.len();
    }
    Ok(hops)
}

#[tokio::test]
async fn only_a_refused_stream_is_sent_again_as_the_same_attempt() {
    let net = network::MemoryNetwork::new();
    for (reason, hops) in [(h2::Reason::REFUSED_STREAM, 2), (h2::Reason::INTERNAL_ERROR, 3)] {
        let server = resetting(&net.host(), "h2", Version::HTTP_2, Some(reason)).await;
        assert_eq!(hops_of_two(&server, &net.host(), &server.authority).await, Ok(hops), "{reason}");
    }
}

#[tokio::test]
async fn calls_share_a_connection_in_whichever_protocol_is_agreed() {
    let net = network::MemoryNetwork::new();
    for (protocol, version) in [("h2", Version::HTTP_2), ("http/1.1", Version::HTTP_11)] {
        let server = secured(&net.host(), protocol, version).await;
        assert_eq!(ask_twice(&server, &net.host(), &server.authority).await, Ok(1), "{protocol}");
    }
}

#[tokio::test]
async fn a_server_of_an_unknown_authority_is_not_spoken_to() {
    let net = network::MemoryNetwork::new();
    let server = secured(&net.host(), "h2", Version::HTTP_2).await;
    assert_eq!(ask_twice(&server, &net.host(), "").await, Err(Code::UpstreamUnreachable));
}
