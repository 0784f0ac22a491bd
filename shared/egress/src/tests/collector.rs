//! Exports to an OTLP collector: TLS, headers and the statuses that allow a retry.

use std::collections::BTreeMap;
use std::path::PathBuf;

use http::{HeaderValue, Response};
use runtime::{Environment, OpenMode};
use settings::CollectorConfig;
use test_kit::{Handler, HttpOptions, TestServer, body, listen};

use super::*;
use crate::collector::variables::CollectorTarget;

#[tokio::test]
async fn an_export_over_tls_needs_a_trusted_certificate_and_carries_the_configured_headers() {
    let variables = [("OTEL_EXPORTER_OTLP_HEADERS", "x-team=old, x-zone=eu%20west")];
    let host = network::MemoryNetwork::new().host().with_environment(Environment::new(variables));
    let dir = tempfile::tempdir().unwrap();
    for protocol in ["h2", "http/1.1"] {
        let (url, authority) = echoing_collector(&host, protocol).await;
        let untrusted = collector_transport(&host, &config(&url)).await.unwrap();
        let error = untrusted(Bytes::new()).await.unwrap_err();
        assert!(error.reason.contains("TLS handshake failed"), "{error}");

        let file = |name: &str| dir.path().join(format!("{name}-{}", protocol.len()));
        let token = write(&host, file("token"), "Bearer sesame\n").await;
        let trusted = CollectorConfig {
            authorities: Some(write(&host, file("ca"), &authority).await),
            headers: [("x-team".to_owned(), HeaderValue::from_static("new"))].into(),
            header_files: [("authorization".to_owned(), token)].into(),
            ..config(&url)
        };
        let transport = collector_transport(&host, &trusted).await.unwrap();
        let echoed = transport(Bytes::from_static(b"spans")).await.unwrap();
        assert_eq!(echoed, "/otlp/v1/traces|application/x-protobuf|Bearer sesame|new|eu west");

        let user_info = Some(HeaderValue::from_static("me:p%40ss"));
        let basic = CollectorConfig { user_info, header_files: BTreeMap::new(), ..trusted };
        let transport = collector_transport(&host, &basic).await.unwrap();
        let echoed = transport(Bytes::from_static(b"spans")).await.unwrap();
        assert_eq!(echoed, "/otlp/v1/traces|application/x-protobuf|Basic bWU6cEBzcw==|new|eu west");
    }
}

#[tokio::test(start_paused = true)]
async fn only_temporary_statuses_allow_a_retry() {
    for (status, headers, retry_after) in [
        ("503 Busy", "retry-after: 7\r\n", Some(Duration::from_secs(7))),
        ("429 Slow", "", Some(Duration::ZERO)),
        ("401 No", "", None),
        ("500 No", "", None),
    ] {
        let net = network::MemoryNetwork::new();
        let fake = FakeUpstream::start(&net, move |_request| vec![with_status(status, headers, "")]).await;
        let transport = collector_transport(&net.host(), &config(&fake.url())).await.unwrap();
        assert_eq!(transport(Bytes::new()).await.unwrap_err().retry_after, retry_after, "{status}");
    }
}

#[tokio::test]
async fn an_unusable_file_or_variable_is_named_without_its_content() {
    let host = network::MemoryNetwork::new().host();
    let dir = tempfile::tempdir().unwrap();
    let header_files = [("authorization".to_owned(), dir.path().join("absent"))].into();
    let missing = CollectorConfig { header_files, ..config("http://127.0.0.1:4318") };
    let error = collector_transport(&host, &missing).await.err().unwrap().to_string();
    assert!(error.starts_with("traces.header_files.authorization: cannot read"), "{error}");

    let authorities = Some(write(&host, dir.path().join("ca"), "sesame").await);
    let empty = CollectorConfig { authorities, ..config("https://127.0.0.1:4318") };
    let error = collector_transport(&host, &empty).await.err().unwrap().to_string();
    assert!(error.starts_with("traces.authorities: ") && error.contains("no PEM certificate"), "{error}");

    let host = host.with_environment(Environment::new([("OTEL_EXPORTER_OTLP_HEADERS", "sesame")]));
    let error = collector_transport(&host, &missing).await.err().unwrap().to_string();
    assert_eq!(error, "OTEL_EXPORTER_OTLP_HEADERS: must be a list such as a=1,b=2");
}

#[tokio::test]
async fn an_export_over_grpc_is_framed_and_judged_by_its_grpc_status() {
    let host = network::MemoryNetwork::new().host();
    let handler = Handler::immediate(|request| {
        assert!(request.uri().path().ends_with("TraceService/Export"));
        assert_eq!(request.headers()["content-type"], "application/grpc");
        let head = Response::builder().header("grpc-status", &request.body()[5..]);
        head.body(body::full(request.body().clone())).unwrap()
    });
    let options = HttpOptions { allows_http2: true, ..HttpOptions::default() };
    let server = TestServer::on(&host, listen(&host).await, options, handler).detached();
    let protocol = Some(settings::OtlpProtocol::Grpc);
    let grpc = CollectorConfig { protocol, ..config(&format!("http://{}", server.address())) };
    let transport = collector_transport(&host, &grpc).await.unwrap();
    assert_eq!(transport("0".into()).await.unwrap(), "0");
    assert_eq!(transport("14".into()).await.unwrap_err().retry_after, Some(Duration::ZERO));
    let refused = transport("16".into()).await.unwrap_err();
    assert!(refused.retry_after.is_none() && refused.reason.contains("Unauthenticated"), "{refused}");
}

fn config(url: &str) -> CollectorConfig {
    CollectorConfig::at(url).unwrap()
}

async fn collector_transport(
    host: &Host,
    table: &CollectorConfig,
) -> Result<telemetry::trace::SpanTransport, crate::CollectorError> {
    crate::collector::transport(host, &CollectorTarget::resolve(host.environment(), Some(table)).unwrap())
        .await
}

async fn write(host: &Host, path: PathBuf, text: &str) -> PathBuf {
    let file = host.disk().open(&path, OpenMode::Create).await.unwrap();
    file.write_at(0, Bytes::copy_from_slice(text.as_bytes())).await.unwrap();
    path
}

/// Starts a TLS server that responds with the path and some headers of each request. Returns its URL and its CA.
async fn echoing_collector(host: &Host, protocol: &str) -> (String, String) {
    let (options, authority) = secured::tls_options(host, protocol);
    let handler = Handler::immediate(|request| {
        let values = ["content-type", "authorization", "x-team", "x-zone"]
            .map(|name| request.headers()[name].to_str().unwrap());
        Response::new(body::full(format!("{}|{}", request.uri().path(), values.join("|"))))
    });
    let options = HttpOptions { allows_http2: true, ..options };
    let server = TestServer::on(host, listen(host).await, options, handler).detached();
    (format!("https://{}/otlp", server.address()), authority)
}
