//! Tests of the live view's routes.

use central::api::{ChangeResponse, LiveRegionState, LiveSeries, LiveSummary};
use http::{Method, Request, StatusCode};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use serde_json::{Value, json};
use wire::control::StreamPurpose;
use wire::frame::FrameKind;
use wire::regions::EdgeObservations;
use wire::traffic::{TrafficCounts, TrafficKey, TrafficReport};

use crate::world::TestMesh;
use crate::{FILE, files};

/// The body of an event stream.
struct Events {
    body: Incoming,
    unread: String,
}

impl Events {
    async fn open(world: &TestMesh, who: &str, path: &str) -> Self {
        let request = Request::get(path).header("host", "admin").body(Full::default()).unwrap();
        let response = world.connect_operator(who).await.send(request).await.unwrap();
        assert_eq!(response.headers()["content-type"], "text/event-stream");
        Self { body: response.into_body(), unread: String::new() }
    }

    /// The next summary; `None` at the end of the stream.
    async fn next(&mut self) -> Option<LiveSummary> {
        loop {
            if let Some((event, rest)) = self.unread.split_once("\n\n") {
                let summary = serde_json::from_str(event.strip_prefix("event: summary\ndata: ").unwrap());
                self.unread = rest.to_owned();
                return Some(summary.unwrap());
            }
            let data = self.body.frame().await?.unwrap().into_data().unwrap();
            self.unread.push_str(std::str::from_utf8(&data).unwrap());
        }
    }

    /// The first summary that is `wanted`; `None` if the stream ends before.
    async fn until(&mut self, wanted: impl Fn(&LiveSummary) -> bool) -> Option<LiveSummary> {
        let mut left = 20;
        loop {
            let summary = self.next().await?;
            if wanted(&summary) {
                return Some(summary);
            }
            left -= 1;
            assert!(left > 0, "the stream goes on without the expected summary: {summary:?}");
        }
    }
}

async fn apply(world: &TestMesh, text: &str) {
    let _applied: ChangeResponse = world.admin_request(Method::POST, "/v1/apply", files(text)).await.unwrap();
}

#[tokio::test]
async fn an_edges_report_reaches_viewers_and_a_stream_ends_with_the_node() {
    let world = TestMesh::start().await;
    let _session = world.edge("e1", 1, None).await;
    apply(&world, &format!("{FILE}regions: [{{name: eu, at: [50.1, 8.7]}}]")).await;
    let mut events = Events::open(&world, "op", "/v1/live/events?tenant=acme").await;

    let (_endpoint, connection) = world.connect("edge/eu/e1").await;
    let (mut sender, _plans) = connection.open(StreamPurpose::Regions).await.unwrap();
    let site = "provider:p".parse().ok();
    let key = TrafficKey { tenant: "acme".parse().ok(), model: "m".parse().ok(), site };
    let rows = vec![(key, TrafficCounts { requests: 6, ..TrafficCounts::default() })];
    let traffic = Some(TrafficReport { span_ms: 2_000, rows, is_truncated: false });
    let report = EdgeObservations { traffic, ..EdgeObservations::default() };
    sender.send(FrameKind::RPC_REQUEST, &report).await.unwrap();

    let summary = events.until(|summary| summary.totals.is_some()).await.unwrap();
    assert_eq!(
        json!(summary.flows),
        json!([{"from": "eu", "to": "provider:p", "rate": 3.0, "failure_rate": 0.0}])
    );
    let region = &summary.regions[0];
    assert_eq!((region.state, region.members[0].leader), (LiveRegionState::Up, true));
    assert_eq!(json!(region.coordinates), json!({"latitude": 50.1, "longitude": 8.7}));
    world.stop().await;
    assert_eq!(events.until(|_summary| false).await, None);
}

#[tokio::test]
async fn a_stream_ends_when_its_viewer_loses_the_role() {
    let world = TestMesh::start().await;
    apply(&world, FILE).await;
    apply(&world, "role_bindings: [{name: ann, role: viewer, certificates: [ann]}]").await;
    let mut events = Events::open(&world, "ann", "/v1/live/events").await;
    assert!(events.next().await.is_some());
    apply(&world, "role_bindings: [{name: ann, role: member, tenant: acme, certificates: [ann]}]").await;
    assert_eq!(events.until(|_summary| false).await, None);
    world.stop().await;
}

#[tokio::test]
async fn one_summary_has_its_checks_and_bad_parameters_are_named() {
    let world = TestMesh::start().await;
    apply(&world, FILE).await;
    let summary: LiveSummary =
        world.admin_request(Method::GET, "/v1/live?model=m", Value::Null).await.unwrap();
    assert_eq!((summary.totals, summary.regions[0].members[0].reachable), (None, Some(true)));
    let series: LiveSeries =
        world.admin_request(Method::GET, "/v1/live/series?range=day", Value::Null).await.unwrap();
    assert_eq!(series.step_ms, 60_000);
    for (path, status, message) in [
        ("/v1/live?model=gone", StatusCode::NOT_FOUND, "no model is named gone"),
        ("/v1/live/events?tenant=gone", StatusCode::NOT_FOUND, "no tenant is named gone"),
        ("/v1/live?tenant=%3Cb%3E", StatusCode::BAD_REQUEST, "tenant: may not contain"),
        ("/v1/live?region=eu", StatusCode::BAD_REQUEST, "the only parameters are"),
        ("/v1/problems?history=1", StatusCode::BAD_REQUEST, "true or false"),
        ("/v1/live/series?range=week", StatusCode::BAD_REQUEST, "hour or day"),
        ("/v1/live/series?since=-1", StatusCode::BAD_REQUEST, "Unix milliseconds"),
    ] {
        let (found, error) = world.rejected_request(Method::GET, path, Value::Null).await;
        assert!(found == status && error.message.contains(message), "{path}: {found} {error:?}");
    }
    world.stop().await;
}
