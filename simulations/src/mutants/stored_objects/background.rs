//! Background responses at a replica and at a relayed provider, while their edges stop, restart and are lost.

use std::sync::Arc;
use std::time::Duration;

use base::Mono;
use bytes::Bytes;
use http::{Method, Request};
use runtime::{Host, Lock};
use serde_json::{Value, json};
use test_kit::Handler;

use super::drill::{BUCKET, CENTRAL, Drill, EDGES, StepResult, id_of, serve, text};

/// The seconds of a response that ends within a drain, of one that outlasts it, and of one that outlasts the story.
const SHORT: u64 = 20;
const LONG: u64 = 126;
const ENDLESS: u64 = 3_000;
/// The seconds of a response that ends after its edge has crashed.
const MEDIUM: u64 = 100;

/// The end of each response that the server has started; `None` once it is cancelled.
type Started = Arc<Lock<Vec<Option<Mono>>>>;

pub(super) async fn play(drill: &mut Drill) -> StepResult {
    let [stopped, restarted, lost, remote] = EDGES;
    let started = add_models(drill).await?;
    drill.start(&EDGES, BUCKET).await?;
    let mut expected = Vec::new();
    let mut moved = String::new();
    for (edge, seconds, status) in [
        (stopped, ENDLESS, "moved"),
        (restarted, MEDIUM, "resumed"),
        (lost, MEDIUM, "resumed"),
        (stopped, ENDLESS, "cancelled"),
        (stopped, SHORT, "completed"),
    ] {
        for model in ["hosted", "own"] {
            let request = json!({"model": model, "input": seconds.to_string(), "background": true});
            let path =
                format!("/v1/responses/{}", id_of(&drill.post(edge, "/v1/responses", &request).await?)?);
            if status == "cancelled" {
                require_status(drill, &path, "in_progress").await?;
                drill.expect("settled", remote, (Method::POST, &format!("{path}/cancel")), 200).await?;
            }
            match (status, model) {
                ("moved", "hosted") => moved = path,
                ("resumed", "hosted") => expected.push((path, "completed")),
                ("moved" | "resumed", _) => expected.push((path, "failed")),
                _other => expected.push((path, status)),
            }
        }
    }
    require_status(drill, &moved, "in_progress").await?;
    drill.bucket.lock().fails_after_every = 3;
    drill.mesh.stop(stopped);
    drill.running.remove(stopped);
    drill.machine(restarted)?.crash();
    drill.machine(lost)?.crash();
    drill.running.remove(lost);
    drill.start(&[restarted], BUCKET).await?;
    drill.sleep(130).await;
    for (path, status) in &expected {
        require_status(drill, path, status).await?;
    }
    move_again(drill, &moved).await?;

    // The provider must be told of each of its two responses that did not complete.
    require_counts(drill, &started, (10, 10, 2)).await
}

/// Two edges compete for a response that moves a second time.
async fn move_again(drill: &mut Drill, moved: &str) -> StepResult {
    let [stopped, restarted, lost, remote] = EDGES;
    drill.machine(stopped)?.crash();
    drill.start(&[stopped, lost], BUCKET).await?;
    drill.mesh.stop(restarted);
    drill.running.remove(restarted);
    for _poll in 0..10 {
        require_status(drill, moved, "in_progress").await?;
        drill.sleep(1).await;
    }
    drill.expect("settled", remote, (Method::POST, &format!("{moved}/cancel")), 200).await?;
    require_status(drill, moved, "cancelled").await?;
    drill.require_keys("suspended/", 0);
    drill.sleep(10).await;
    Ok(())
}

/// An edge without a bucket restarts twice.
pub(super) async fn restart(drill: &mut Drill) -> StepResult {
    let [edge, ..] = EDGES;
    let started = add_models(drill).await?;
    drill.start(&[edge], "").await?;
    let request = json!({"model": "hosted", "input": (2 * LONG + 30).to_string(), "background": true});
    let path = format!("/v1/responses/{}", id_of(&drill.post(edge, "/v1/responses", &request).await?)?);
    for _restart in 0..2 {
        drill.mesh.stop(edge);
        drill.sleep(LONG).await;
        drill.machine(edge)?.crash();
        drill.start(&[edge], "").await?;
        require_status(drill, &path, "in_progress").await?;
        drill.sleep(8).await;
    }
    drill.sleep(20).await;
    require_status(drill, &path, "completed").await?;
    require_counts(drill, &started, (1, 1, 0)).await
}

/// An edge crashes twice, and then loses its link to the relay. A response that is not stored cannot be resumed.
pub(super) async fn crash(drill: &mut Drill, tables: &str) -> StepResult {
    let [edge, ..] = EDGES;
    let started = add_models(drill).await?;
    drill.start(&[edge], tables).await?;
    let mut paths = Vec::new();
    for store in [false, true] {
        let request = json!({"model": "hosted", "input": "200", "background": true, "store": store});
        paths.push(format!("/v1/responses/{}", id_of(&drill.post(edge, "/v1/responses", &request).await?)?));
    }
    let [unstored, stored] = paths.as_slice() else { return Err("two responses were made".into()) };
    for _crash in 0..2 {
        drill.machine(edge)?.crash();
        drill.start(&[edge], tables).await?;
        require_status(drill, stored, "in_progress").await?;
        require_status(drill, unstored, "failed").await?;
        drill.sleep(20).await;
    }
    drill.cut(edge, &[CENTRAL])?;
    drill.sleep(60).await;
    require_status(drill, stored, "in_progress").await?;
    drill.world.heal();
    drill.sleep(120).await;
    require_status(drill, stored, "completed").await?;
    drill.machine(edge)?.crash();
    drill.start(&[edge], tables).await?;
    drill.sleep(20).await;
    require_status(drill, stored, "completed").await?;
    drill.require_keys("suspended/", 0);
    require_counts(drill, &started, (2, 2, 1)).await
}

/// A new edge stops right after its first request, when central may not have sent it the mesh's secrets yet.
pub(super) async fn stop_early(drill: &mut Drill) -> StepResult {
    let [new, other, ..] = EDGES;
    let started = add_models(drill).await?;
    drill.start(&[other], BUCKET).await?;
    drill.launch(new, ("", BUCKET)).await?;
    let request = json!({"model": "hosted", "input": (LONG + 10).to_string(), "background": true});
    let deadline = drill.world.now() + Duration::from_secs(10);
    let id = loop {
        match drill.post(new, "/v1/responses", &request).await.and_then(|response| id_of(&response)) {
            Err(_not_ready) if drill.world.now() < deadline => {}
            id => break id?,
        }
        drill.world.sleep(Duration::from_millis(10)).await;
    };
    drill.mesh.stop(new);
    drill.running.remove(new);
    drill.sleep(LONG + 30).await;
    require_status(drill, &format!("/v1/responses/{id}"), "completed").await?;
    require_counts(drill, &started, (1, 1, 0)).await
}

/// Each call costs one nano-dollar.
async fn add_models(drill: &Drill) -> StepResult<Started> {
    let started = Started::default();
    let server = drill.world.machine("slow").start();
    serve(&server, slow_server(&server, &started));
    let url = "http://slow:80";
    let price = json!({"input": 0, "output": 0, "call": "0.000000001"});
    let catalog = json!({
        "providers": [{"name": "vendor", "dialect": "responses", "base_url": url, "credential": "secret"}],
        "models": [
            {"name": "hosted", "provider": "vendor", "price": price, "output_cap": 100},
            {"name": "own", "dialect": "responses", "price": price, "output_cap": 100, "serving": {"probe": false},
                "replicas": [{"name": "eu", "region": "eu", "url": url}]},
        ],
    });
    drill.mesh.apply(CENTRAL, &catalog.to_string()).await?;
    Ok(started)
}

async fn require_counts(drill: &mut Drill, started: &Started, expected: (usize, u64, usize)) -> StepResult {
    let cost: u64 = drill.mesh.operator().lifetime_usage(CENTRAL).await?.iter().map(|row| row.cost.0).sum();
    let ends = started.lock().clone();
    let counts = (ends.len(), cost, ends.iter().filter(|end| end.is_none()).count());
    drill.require("settled", counts == expected, format!("runs, charges and cancellations are {counts:?}"));
    Ok(())
}

async fn require_status(drill: &mut Drill, path: &str, status: &str) -> StepResult {
    for edge in drill.running.clone() {
        let response: Value = serde_json::from_slice(drill.send(edge, Method::GET, path).await?.body())?;
        drill.require(
            "settled",
            text(&response, "/status") == status,
            format!("{path} at {edge} is not {status}: {response}"),
        );
    }
    Ok(())
}

/// A server of the Responses API that takes as many seconds as its input says, in the background if it is asked to.
fn slow_server(host: &Host, started: &Started) -> Handler {
    let host = host.clone();
    let started = Arc::clone(started);
    let respond = move |request: Request<Bytes>| {
        let host = host.clone();
        let body: Value = serde_json::from_slice(request.body()).unwrap_or_default();
        let path = request.uri().path();
        let mut all = started.lock();
        let seconds = text(&body, "/input").parse().ok().map(Duration::from_secs);
        let named = path.split('/').find_map(|segment| segment.strip_prefix("resp_")?.parse::<usize>().ok());
        let number = named.unwrap_or_else(|| all.len());
        all.extend(seconds.map(|seconds| Some(host.now() + seconds)));
        if let Some(end) = all.get_mut(number).filter(|_end| path.ends_with("/cancel")) {
            *end = None;
        }
        let end = all.get(number).copied().flatten();
        let wait = seconds.filter(|_seconds| body.get("background").is_none());
        async move {
            host.sleep(wait.unwrap_or_default()).await;
            let is_done = |end: Mono| wait.is_some() || host.now() >= end;
            let status = end.map_or("cancelled", |end| if is_done(end) { "completed" } else { "queued" });
            let usage = (status == "completed").then(|| json!({"input_tokens": 7, "output_tokens": 3}));
            let response = json!({
                "id": format!("resp_{number}"), "object": "response", "background": wait.is_none(),
                "status": status, "output": [], "usage": usage,
            });
            Ok(test_kit::response(200, "application/json", test_kit::body::full(response.to_string())))
        }
    };
    Handler::new(respond).without_polls()
}
