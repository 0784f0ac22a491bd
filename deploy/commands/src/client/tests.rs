//! Tests of the failover between central nodes, for buffered and for streamed responses.

use base::Role;
use central_api::routes;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use mesh::pki;
use runtime::AbortOnDrop;
use tokio_rustls::TlsAcceptor;

use super::*;

#[test]
fn an_edge_that_does_not_respond_is_not_reported_as_an_outage_of_central() {
    let silent =
        br#"{"code": "unavailable", "message": "no response: edge-us", "unresponsive": ["edge-us"]}"#;
    let error = unresponsive_error(silent).unwrap();
    assert!(error.has_reason(ExitReason::Unreachable));
    assert_eq!(error.message(), "no response: edge-us");
    assert!(unresponsive_error(br#"{"code": "unavailable", "message": "no leader"}"#).is_none());
}

#[tokio::test]
async fn a_request_and_a_download_go_to_the_next_node_if_one_is_unavailable() {
    let (client, _nodes) = cluster(&[(503, ""), (200, "7")]).await;
    assert_eq!(client.call(routes::GET_STATUS.returning::<u8>()).await.unwrap(), 7);
    let mut download = client.download(routes::DOWNLOAD_BACKUP).await.unwrap();
    assert_eq!(download.chunk().await.unwrap().unwrap(), "7");
    assert_eq!(download.chunk().await.unwrap(), None);
}

#[tokio::test]
async fn only_a_download_passes_a_node_that_lacks_its_route() {
    let (client, _nodes) = cluster(&[(404, ""), (200, "7")]).await;
    assert!(
        client.call(routes::GET_STATUS.returning::<u8>()).await.unwrap_err().has_reason(ExitReason::Refused)
    );
    assert_eq!(client.download(routes::DOWNLOAD_BACKUP).await.unwrap().node, client.nodes[1]);
}

#[tokio::test]
async fn a_refusal_is_final_and_keeps_its_message() {
    let (client, _nodes) = cluster(&[(403, r#"{"code": "forbidden", "message": "no"}"#), (200, "7")]).await;
    assert_eq!(client.call(routes::GET_STATUS.returning::<u8>()).await.unwrap_err().message(), "no");
    assert_eq!(client.download(routes::DOWNLOAD_BACKUP).await.err().unwrap().message(), "no");
}

#[tokio::test]
async fn a_context_saves_the_members_and_begins_with_the_node_that_responded() {
    let dir = tempfile::tempdir().unwrap();
    let cache = |seed: &str| MemberCache { path: dir.path().join("members"), seeds: vec![seed.to_owned()] };
    let (client, _nodes) = cluster(&[(503, ""), (200, "7")]).await;
    let client = client.learning(Some(cache("a:1")));
    client.call(routes::GET_STATUS.returning::<u8>()).await.unwrap();
    assert_eq!(client.address(), client.nodes[1]);

    let next = |seed| {
        AdminClient::with_trust(&client.host, &client.nodes, Vec::new(), None).learning(Some(cache(seed)))
    };
    let expected = [client.nodes[1].as_str(), client.nodes[0].as_str(), "new:1"];
    assert_eq!(next("a:1").prefer_each().collect::<Vec<_>>(), expected);
    assert_eq!(next("other:1").nodes, client.nodes);
}

/// A client of nodes on loopback, each of which always responds with one status and body.
async fn cluster(responses: &[(u16, &'static str)]) -> (AdminClient, Vec<AbortOnDrop<()>>) {
    let host = Host::real();
    let day = Duration::from_secs(86_400);
    let authority = pki::create_authority(&host, &"test".parse().unwrap(), day * 2).unwrap();
    let identity = "portolan://test/central/eu/one".parse().unwrap();
    let issued = pki::issue(&host, &authority, &identity, day).unwrap();
    let credentials =
        NodeCredentials::from_pem(&host, &issued.certificate, &issued.key, &authority.certificate).unwrap();
    let config = Arc::new(tls::server_config(&credentials, &[Role::Central], ALPN).unwrap());
    let mut addresses = Vec::new();
    let mut nodes = Vec::new();
    for &(status, body) in responses {
        let listener = host.listen(([127, 0, 0, 1], 0).into()).await.unwrap();
        addresses.push(listener.local_addr().unwrap().to_string());
        let acceptor = TlsAcceptor::from(Arc::clone(&config));
        let respond = service_fn(move |_request| {
            std::future::ready(
                http::Response::builder()
                    .status(status)
                    .header(MEMBERS_HEADER, "new:1,bad")
                    .body(body.to_owned()),
            )
        });
        let serve = async move {
            while let Ok((stream, _peer)) = listener.accept().await {
                let stream = TokioIo::new(acceptor.accept(stream).await.unwrap());
                drop(http1::Builder::new().keep_alive(false).serve_connection(stream, respond).await);
            }
        };
        nodes.push(host.spawn("node", serve).abort_on_drop());
    }
    (AdminClient::new(&host, &addresses, &credentials).unwrap(), nodes)
}

#[tokio::test]
async fn an_outage_of_clickhouse_is_known_by_its_field_and_not_blamed_on_central() {
    for (body, expected) in [
        (
            r#"{"code": "unavailable", "message": "refused", "dependency": "clickhouse"}"#,
            "central cannot read usage",
        ),
        (
            r#"{"code": "unavailable", "message": "no leader in ClickHouse-eu"}"#,
            "no central node is available",
        ),
    ] {
        let (client, _nodes) = cluster(&[(503, body)]).await;
        let error = client.call(routes::GET_STATUS.returning::<u8>()).await.unwrap_err();
        assert!(error.message().starts_with(expected), "{error}");
    }
}

#[test]
fn only_a_node_that_answers_without_a_leader_leads_to_recovery() {
    let error = |why: &str| no_node_error(&[format!("a:1: {why}")], 0, false).to_string();
    assert!(error("central has no leader at the moment").contains("`portolan recover`"));
    assert!(!error("connection refused").contains("recover"));
}
