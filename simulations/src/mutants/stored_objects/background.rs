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

/// The seconds of a response that ends within a drain, and of one that does not.
const SHORT: u64 = 20;
const ENDLESS: u64 = 3_000;

/// The end of each response that the server has started; `None` once it is cancelled.
type Started = Arc<Lock<Vec<Option<Mono>>>>;

pub(super) async fn play(drill: &mut Drill) -> StepResult {
    let [stopped, restarted, lost, remote] = EDGES;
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
    drill.start(&EDGES, BUCKET).await?;
    let mut expected = Vec::new();
    for (edge, seconds, status) in [
        (stopped, ENDLESS, "failed"),
        (restarted, ENDLESS, "failed"),
        (lost, ENDLESS, "failed"),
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
            expected.push((path, status));
        }
    }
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
    drill.start(&[lost], BUCKET).await?;
    drill.sleep(10).await;

    // Each call costs one nano-dollar. The provider must be told of each of its four responses that did not complete.
    let cost: u64 = drill.mesh.operator().lifetime_usage(CENTRAL).await?.iter().map(|row| row.cost.0).sum();
    let ends = started.lock().clone();
    let counts = (ends.len(), cost, ends.iter().filter(|end| end.is_none()).count());
    drill.require(
        "settled",
        counts == (10, 10, 4),
        format!("runs, charges and cancellations are {counts:?}"),
    );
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
