//! An edge that cannot reach a region's edge, and a third edge that reaches both.

use std::sync::Arc;
use std::time::Duration;

use base::Role;
use http_body_util::BodyExt as _;
use mesh::pki;
use runtime::Host;
use test_kit::fixtures;
use wire::control::NodeAddr;

use super::caller::Transport;
use super::server::{Behaviour, COMPLETION, MockServer};
use super::world::TestEdge;

const CHAT: &str = r#"{"model":"remote","messages":[{"role":"user","content":"hi"}]}"#;
const STREAM: &str = r#"{"model":"remote","messages":[{"role":"user","content":"hi"}],"stream":true}"#;
const PATIENCE: Duration = Duration::from_secs(20);

#[tokio::test]
async fn a_call_takes_a_detour_in_one_attempt_with_its_stream_and_usage() {
    let triangle = Triangle::start(Behaviour::Complete).await;
    let caller = triangle.here.caller();
    assert_eq!(caller.chat(CHAT).await.text(), COMPLETION);
    triangle.server.does(Behaviour::Words(&["far", "away"]));
    let stream = caller.chat(STREAM).await.text();
    assert!(stream.contains("\"away\"") && stream.ends_with("data: [DONE]\n\n"), "{stream}");
    for record in triangle.here.records(2).await {
        assert_eq!((&record["served_by"], &record["usage"]["input"]), (&"peer:there".into(), &7.into()));
        let hops = record["hops"].as_array().unwrap();
        assert_eq!((hops.len(), &hops[0]["node"]), (1, &"edge-there".into()), "{record}");
    }
}

#[tokio::test]
async fn a_caller_that_leaves_cancels_the_upstream_through_the_detour() {
    let triangle = Triangle::start(Behaviour::Silent).await;
    let host = &triangle.here.host;
    let caller = triangle.here.caller();
    let asking = caller.clone();
    let call = host.spawn("call", async move { asking.chat(CHAT).await }).abort_on_drop();
    triangle.server.open(1).await;
    drop(call);
    host.timeout(PATIENCE, triangle.server.open(0)).await.expect("cancelled before the first byte");

    triangle.server.does(Behaviour::Hang(&["one"]));
    let mut body =
        caller.open(Transport::Secure2, caller.post("/v1/chat/completions", STREAM)).await.into_body();
    body.frame().await.unwrap().unwrap();
    drop(body);
    host.timeout(PATIENCE, triangle.server.open(0)).await.expect("cancelled within the stream");
}

#[tokio::test]
async fn a_stream_ends_with_an_error_when_the_destination_of_its_detour_goes_away() {
    let Triangle { here, there, _middle, server: _server, _black_hole } =
        Triangle::start(Behaviour::Hang(&["one"])).await;
    let caller = here.caller();
    let mut body =
        caller.open(Transport::Plain1, caller.post("/v1/chat/completions", STREAM)).await.into_body();
    body.frame().await.unwrap().unwrap();
    there.running.abandon().await;
    let rest = here.host.timeout(PATIENCE, body.collect()).await.unwrap().unwrap().to_bytes();
    assert!(String::from_utf8_lossy(&rest).contains("\"error\""), "{rest:?}");
    assert_eq!(here.records(1).await[0]["hops"][0]["code"], "mesh_unreachable");
}

/// Model `remote` is served by `there`, to which `here` has an address that drops every packet.
struct Triangle {
    here: TestEdge,
    there: TestEdge,
    _middle: TestEdge,
    server: MockServer,
    _black_hole: Arc<dyn quinn::AsyncUdpSocket>,
}

impl Triangle {
    async fn start(act: Behaviour) -> Self {
        let host = Host::real();
        let mesh =
            pki::create_authority(&host, &"test".parse().unwrap(), Duration::from_secs(3_600)).unwrap();
        let server = MockServer::start(&host, act).await;
        let mut remote = fixtures::model("remote", &server.url);
        remote.replicas.iter_mut().for_each(|replica| replica.region = "there".parse().unwrap());
        let mut catalog = fixtures::catalog();
        catalog.models.clear();
        catalog.models.insert(remote.name.clone(), remote);
        let join = async |region: &str| TestEdge::join(&mesh, region, catalog.clone(), |_, _| {}).await;
        let here = join("here").await;
        let middle = join("middle").await;
        let there = join("there").await;
        let black_hole = host.datagram(([127, 0, 0, 1], 0).into()).unwrap();
        let cut = NodeAddr { mesh: black_hole.local_addr().unwrap(), ..there.address.clone() };
        for (world, far) in [(&here, &cut), (&middle, &there.address), (&there, &there.address)] {
            world.edge.snapshots.install_nodes(vec![
                here.address.clone(),
                middle.address.clone(),
                far.clone(),
            ]);
        }
        let found = async {
            while here.edge.links().routes(Role::Edge).all(|link| link.via.is_none()) {
                host.sleep(Duration::from_millis(10)).await;
            }
        };
        host.timeout(PATIENCE, found).await.expect("a detour is found");
        Self { here, there, _middle: middle, server, _black_hole: black_hole }
    }
}
