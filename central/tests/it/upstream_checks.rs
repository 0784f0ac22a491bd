//! Central's periodic checks of upstreams: verification, against an edge that reports a set result, and status feeds,
//! against an imitation of Statuspage.

use std::sync::Arc;
use std::time::Duration;

use base::NanoUsd;
use central::api;
use http::{Method, Response, StatusCode};
use runtime::{AbortOnDrop, Host, Lock};
use serde_json::{Value, json};
use test_kit::{Handler, TestServer, body};
use wire::control::{Hello, StreamPurpose, ToCentral, ToEdge};
use wire::frame::FrameKind;
use wire::verification::{
    CheckKind, CheckResult, CheckStatus, VerificationReply, VerificationReport, VerificationRequest,
};

use crate::files;
use crate::world::TestMesh;

/// The result that the edge reports, and the requests that it got.
type EdgeScript = Arc<Lock<(CheckStatus, Vec<VerificationRequest>)>>;

async fn apply(world: &TestMesh, text: &str) -> api::ChangeResponse {
    world.admin_request(Method::POST, "/v1/apply", files(text)).await.unwrap()
}

async fn status_when(world: &TestMesh, wanted: impl Fn(&api::StatusResponse) -> bool) -> api::StatusResponse {
    let polling = async {
        loop {
            let status = world.admin_request(Method::GET, "/v1/status", Value::Null).await.unwrap();
            if wanted(&status) {
                return status;
            }
            world.host.sleep(Duration::from_millis(50)).await;
        }
    };
    world.host.timeout(Duration::from_secs(20), Box::pin(polling)).await.unwrap()
}

/// Registers an edge that answers every verification from `script`.
async fn start_edge(world: &TestMesh, script: &EdgeScript) -> AbortOnDrop<()> {
    drop(world.edge("e1", 1, None).await);
    let (endpoint, connection) = world.connect("edge/eu/e1").await;
    let (mut sender, mut receiver) = connection.open(StreamPurpose::Control).await.unwrap();
    let mesh = endpoint.local_addr().unwrap();
    let build = "test".to_owned();
    let progress = None;
    let hello =
        Hello { level: wire::LEVEL, build, boot: 2, resume: None, last: None, mesh, have: None, progress };
    sender.send(FrameKind::TO_CENTRAL, &ToCentral::Hello(hello)).await.unwrap();
    assert!(matches!(receiver.expect(FrameKind::TO_EDGE).await.unwrap(), ToEdge::Welcome(_)));
    let script = Arc::clone(script);
    let serving = async move {
        while let Some(connection) = endpoint.accept().await {
            while let Ok((_purpose, mut sender, mut receiver)) = connection.accept_stream().await {
                let request = receiver.expect(FrameKind::RPC_REQUEST).await.unwrap();
                script.lock().1.push(request);
                let (status, (target, detail)) = (script.lock().0, Default::default());
                let checks = vec![CheckResult {
                    check: CheckKind::Tools,
                    target,
                    status,
                    detail,
                    fix: None,
                    request: None,
                }];
                let report =
                    VerificationReport { edge: "e1".parse().unwrap(), checks, calls: 1, cost: NanoUsd(7) };
                sender.send(FrameKind::RPC_REPLY, &VerificationReply::Ok(report)).await.unwrap();
                sender.finish().unwrap();
            }
        }
    };
    world.host.spawn("edge", serving).abort_on_drop()
}

/// REQ OPS-4
#[tokio::test]
async fn a_required_model_is_verified_by_itself_and_its_schedule_outlasts_the_leader() {
    let world = TestMesh::configured(&|_node| ()).await;
    let script: EdgeScript = Arc::new(Lock::new((CheckStatus::Fail, Vec::new())));
    let _edge = start_edge(&world, &script).await;
    let file = "providers: [{name: p, base_url: 'http://127.0.0.1:9'}]
models: [{name: m, provider: p, verify: {required: true, every_s: 3600, max_cost: 0.01}}]
routes: [{name: r, targets: [m]}]";
    let applied = apply(&world, file).await;
    let failed = status_when(&world, |status| status.verifications[0].status.is_some()).await;
    assert_eq!((failed.epoch, failed.verifications[0].blocked), (applied.epoch, true));

    script.lock().0 = CheckStatus::Pass;
    let request = json!({"model": "m", "max_cost": 5});
    let passed: api::VerifyResponse = world.admin_request(Method::POST, "/v1/verify", request).await.unwrap();
    assert_eq!((passed.passed, passed.not_live), (true, None));
    let caps: Vec<_> = script.lock().1.iter().map(|request| request.max_cost.0).collect();
    assert_eq!(caps, [10_000_000, 5]);
    assert!(!apply(&world, file).await.changed);
    for request in [json!({"model": "r"}), json!({"model": "m", "edge": "e2"})] {
        assert_eq!(
            world.rejected_request(Method::POST, "/v1/verify", request).await.0,
            StatusCode::NOT_FOUND
        );
    }

    let before = status_when(&world, |_status| true).await.verifications;
    assert_eq!(before[0].next, before[0].at.map(|at| at.plus(Duration::from_secs(3_600))));
    let world = world.restart().await;
    status_when(&world, |status| status.verifications == before).await;
    world.stop().await;
}

/// Serves the first text of `feed`, and stores the target of the latest request in the second.
async fn start_feed(host: &Host, feed: &Arc<Lock<(String, String)>>) -> (u16, TestServer) {
    let feed = Arc::clone(feed);
    let handler = Handler::immediate(move |request| {
        assert!(!request.headers().contains_key("authorization"));
        let mut feed = feed.lock();
        feed.1 = request.uri().to_string();
        Response::new(body::full(feed.0.clone()))
    });
    let server = TestServer::start(host, handler).await;
    (server.address().port(), server)
}

/// REQ RTE-11
#[tokio::test]
#[ignore = "waits for four polls, a second apart"]
async fn an_outage_follows_the_feed_and_an_unreadable_feed_changes_nothing() {
    let world = TestMesh::configured(&|_node| ()).await;
    let summary =
        |status: &str| json!({"components": [{"id": "c1", "name": "API", "status": status}]}).to_string();
    let feed = Arc::new(Lock::new((summary("major_outage"), String::new())));
    let (port, _server) = start_feed(&world.host, &feed).await;
    let source =
        format!("{{url: 'http://127.0.0.1:{port}/api/v2/summary.json', components: [API], every_s: 1}}");
    apply(&world, &format!("providers: [{{name: p, base_url: 'http://127.0.0.1:9', credential: sk-p, status_feed: {source}}}]")).await;
    let down = status_when(&world, |status| status.status_feeds[0].outage.is_some()).await;
    assert_eq!(down.status_feeds[0].outage.as_deref(), Some("API: major_outage"));
    assert_eq!(feed.lock().1, "/api/v2/summary.json");
    for (body, error) in [("<html>".to_owned(), "not JSON"), (" ".repeat(2 << 20), "more than 1048576 bytes")]
    {
        feed.lock().0 = body;
        let has_error =
            |row: &api::StatusFeedRow| row.error.as_ref().is_some_and(|text| text.contains(error));
        let unreadable = status_when(&world, |status| has_error(&status.status_feeds[0])).await;
        assert_eq!(
            (unreadable.epoch, &unreadable.status_feeds[0].outage),
            (down.epoch, &down.status_feeds[0].outage)
        );
    }
    feed.lock().0 = summary("operational");
    let up = status_when(&world, |status| status.status_feeds[0].outage.is_none()).await;
    assert_eq!((up.epoch.0, &up.status_feeds[0].error), (down.epoch.0 + 1, &None));
    world.stop().await;
}
