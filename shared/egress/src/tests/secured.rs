//! Upstreams behind TLS, with HTTP/2 if ALPN selects it.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::atomic::{AtomicUsize, Ordering};

use ::mesh::pki;
use http::{Response, Version};
use http_body_util::{BodyExt, Full};
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use rustls::ServerConfig;
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::TlsAcceptor;

use super::*;
use crate::UpstreamTls;

const DAY: Duration = Duration::from_secs(24 * 3600);

/// A TLS server that negotiates one protocol.
pub(super) struct TlsServer {
    pub(super) url: String,
    pub(super) authority: String,
    connections: Arc<AtomicUsize>,
}

pub(super) async fn secured(host: &Host, protocol: &str, version: Version) -> TlsServer {
    resetting(host, protocol, version, None).await
}

/// Returns the TLS settings of a server at 127.0.0.1 that negotiates `protocol`, and the PEM of its CA.
pub(super) fn acceptor(host: &Host, protocol: &str) -> (TlsAcceptor, String) {
    let authority = pki::create_listener_authority(host, &node("test"), DAY).unwrap();
    let names = [IpAddr::from(Ipv4Addr::LOCALHOST).to_string()];
    let issued = pki::issue_listener(host, &authority, &names, DAY).unwrap();
    let chain = vec![CertificateDer::from_pem_slice(issued.certificate.as_bytes()).unwrap()];
    let key = PrivateKeyDer::from_pem_slice(issued.key.as_bytes()).unwrap();
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let mut config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(chain, key)
        .unwrap();
    config.alpn_protocols = vec![protocol.as_bytes().to_vec()];
    (TlsAcceptor::from(Arc::new(config)), authority.certificate)
}

/// Starts a TLS server that resets the second stream of a connection with `reason`.
async fn resetting(host: &Host, protocol: &str, version: Version, reason: Option<h2::Reason>) -> TlsServer {
    let (acceptor, authority) = acceptor(host, protocol);
    let listener = host.listen((Ipv4Addr::LOCALHOST, 0).into()).await.unwrap();
    let url = format!("https://127.0.0.1:{}", listener.local_addr().unwrap().port());
    let (connections, spawner) = (Arc::new(AtomicUsize::new(0)), host.clone());
    let counted = Arc::clone(&connections);
    drop(host.spawn("secured", async move {
        while let Ok((stream, _peer)) = listener.accept().await {
            counted.fetch_add(1, Ordering::SeqCst);
            let acceptor = acceptor.clone();
            drop(spawner.spawn("secured-connection", async move {
                let Ok(stream) = acceptor.accept(stream).await else { return };
                let requests = AtomicUsize::new(0);
                let service = service_fn(move |request: http::Request<hyper::body::Incoming>| {
                    let reset = reason.filter(|_| requests.fetch_add(1, Ordering::SeqCst) == 1);
                    async move {
                        assert_eq!(request.version(), version);
                        assert_eq!(request.uri().path(), "/v1/chat/completions");
                        assert_eq!(request.headers()["authorization"], "Bearer sk-ours");
                        let asked = request.into_body().collect().await.unwrap().to_bytes();
                        assert_eq!(asked, BODY);
                        let answer = Response::new(Full::new(Bytes::from_static(ANSWER.as_bytes())));
                        reset.map(h2::Error::from).map_or(Ok(answer), Err)
                    }
                });
                drop(
                    auto::Builder::new(TokioExecutor::new())
                        .serve_connection(TokioIo::new(stream), service)
                        .await,
                );
            }));
        }
    }));
    TlsServer { url, authority, connections }
}

/// Sends two calls. Returns the number of connections used, or the error.
async fn ask_twice(server: &TlsServer, host: &Host, trusted: &str) -> Result<usize, Code> {
    hops_of_two(server, host, trusted).await?;
    Ok(server.connections.load(Ordering::SeqCst))
}

/// Sends two calls. Returns the number of hops recorded.
async fn hops_of_two(server: &TlsServer, host: &Host, trusted: &str) -> Result<usize, Code> {
    let tls = Some(UpstreamTls::new(host, trusted.as_bytes()).unwrap());
    let egress = Egress::new(host, EgressOptions { tls, ..options() });
    let origin = server.url.parse().unwrap();

    let (at, model, name) = (ServeAt::Replicas, "m".parse().unwrap(), node("a"));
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
        serving: Arc::default(),
        profile: Arc::default(),
        probe: None,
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
