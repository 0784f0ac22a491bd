//! Tests regions with real processes: operator orders, residency, signals, and placement with each driver.

mod placement;
mod server;
mod steering;

use serde_json::{Value, json};
use test_kit::TestResponse;
use tests::client::post;
use tests::configure::TenantConfig;
use tests::mesh::{self, Mesh};
use tests::until::until;

const SPEED: &str =
    "speed: {first_token_ms: 20, prefill_tokens_per_s: 20000, decode_tokens_per_s: 100, slots: 16}";

/// A mesh with the tenant `t`.
fn start() -> Mesh {
    let mesh = Mesh::start(env!("CARGO_BIN_EXE_node"));
    TenantConfig::new("t").apply(&mesh);
    mesh
}

/// Applies a file, and waits until every edge has it.
async fn apply(mesh: &Mesh, yaml: &str) {
    let file = mesh.dir().join("regions.yaml");
    mesh::rewrite(&file, yaml);
    mesh.operate(&["config", "apply", "-f", file.to_str().unwrap()]).unwrap();
    let epoch = shown(mesh, "config history", |_| true).await[0]["epoch"].as_u64().unwrap();
    shown(mesh, "status", |status| {
        status["edges"].as_array().unwrap().iter().all(|edge| edge["epoch"].as_u64() >= Some(epoch))
    })
    .await;
}

fn operate(mesh: &Mesh, command: &str) -> Result<String, String> {
    mesh.operate(&command.split(' ').collect::<Vec<_>>())
}

/// Waits until a command shows what is `wanted`.
async fn shown(mesh: &Mesh, command: &str, wanted: impl Fn(&Value) -> bool) -> Value {
    until(command, async || {
        serde_json::from_str(&operate(mesh, &format!("{command} --json")).ok()?).ok().filter(&wanted)
    })
    .await
}

async fn send(mesh: &Mesh, region: &str, text: &str, stream: bool) -> Option<TestResponse> {
    let body = json!({"model": "m", "messages": [{"role": "user", "content": text}], "stream": stream, "max_tokens": 1});
    mesh.client()
        .send(
            &mesh.plain(region),
            post("/v1/chat/completions", &TenantConfig::new("t").key(), body.to_string()),
        )
        .await
        .ok()
}

/// Who answers a call for the model `m`, or the code of its refusal.
async fn outcome(mesh: &Mesh, region: &str) -> String {
    said(send(mesh, region, "secret", false).await)
}

fn said(answer: Option<TestResponse>) -> String {
    answer
        .map(|answer| {
            answer.json()["choices"][0]["message"]["content"]
                .as_str()
                .map_or_else(|| answer.code(), str::to_owned)
        })
        .unwrap_or_default()
}

async fn comes(mesh: &Mesh, region: &str, wanted: &str) {
    until(&format!("{wanted} in {region}"), async || (outcome(mesh, region).await == wanted).then_some(()))
        .await;
}
