//! Guardrails, system prompts and the content log. This file has the setup that their tests share.

mod content_log;
mod conversations;
mod documents;
mod entries;
mod external;
mod prompts;
mod reuse;
mod reversible;
mod rules;
mod tags;

use std::collections::BTreeSet;

use base::{Amount, Unit};
use central_core::yaml::{self, SourceFile};
use edge::config::Config;
use runtime::{AbortOnDrop, Host};
use serde_json::{Value, json};
use test_kit::{TestResponse, fixtures};
use wire::catalog::{Budget, Change};

use super::caller::Transport;
use super::server::{Behaviour, COMPLETION, MockServer};
use super::stage::{OpenResponse, PRICE, catalog, compile_detectors, soon, until};
use super::world::TestEdge;

const CHAT: &str = "/v1/chat/completions";
const MAIL: &str = "ann@example.com";

/// Masks addresses, and blocks the word "zebra".
const RULES: &str =
    "rules: [{name: mail, detect: email, action: mask}, {name: word, words: [zebra], action: block}]";

const NATIVE: &str = r#"{"id":"resp_1","object":"response","created_at":1,"model":"m","status":"completed","store":true,"instructions":"House.","output":[{"type":"message","id":"msg_1","role":"assistant","status":"completed","content":[{"type":"output_text","text":"native","annotations":[]}]}],"usage":{"input_tokens":7,"output_tokens":3,"total_tokens":10}}"#;

/// An edge under a strict budget, with the server of the models `m` and `native`, and that of a guard and of `judge`.
struct GuardedEdge {
    world: TestEdge,
    model: MockServer,
    guard: MockServer,
    _central: AbortOnDrop<()>,
}

impl GuardedEdge {
    /// `fields` define the guardrail `g` of the tenant `acme`.
    async fn guarding(fields: &str) -> Self {
        Self::start(&tenant_guardrail(fields)).await
    }

    async fn start(yaml: &str) -> Self {
        Self::with(yaml, |_config| {}).await
    }

    async fn with(yaml: &str, adjust: impl FnOnce(&mut Config)) -> Self {
        compile_detectors();
        let host = Host::real();
        let model = MockServer::start(&host, Behaviour::Complete).await;
        let guard = MockServer::start(&host, reply(&json!({"action": "NONE"}))).await;
        let budget = Budget { limit: Amount(1 << 40), ..fixtures::budget("all", Unit::NanoUsd) };
        let at = |url: &str| {
            format!("{PRICE}, output_cap: 64, replicas: [{{name: a, region: here, url: '{url}'}}]")
        };
        let world = TestEdge::start_on(host, &model.url, |config, all| {
            adjust(config);
            *all = catalog(&format!(
                "models: [{{name: m, {0}}}, {{name: native, dialect: responses, {0}}}, {{name: judge, operations: [moderations], {1}}}]",
                at(&model.url),
                at(&guard.url)
            ));
            all.budgets.insert(budget.name.clone(), budget.clone());
        })
        .await;
        let setup = Self { _central: world.fund(&budget), world, model, guard };
        setup.apply(yaml).await;
        setup
    }

    /// Applies objects, in which `MODEL` and `GUARD` stand for the servers' URLs.
    async fn apply(&self, yaml: &str) {
        apply(&self.world, &yaml.replace("MODEL", &self.model.url).replace("GUARD", &self.guard.url)).await;
    }

    async fn open(&self, path: &str, body: &Value) -> OpenResponse {
        let caller = self.world.caller();
        OpenResponse(soon(caller.open(Transport::Plain1, caller.post(path, body.to_string()))).await)
    }

    async fn post(&self, path: &str, body: &Value) -> TestResponse {
        self.open(path, body).await.read().await
    }

    async fn get(&self, path: &str) -> String {
        let caller = self.world.caller();
        caller.over(Transport::Plain1, caller.get(path)).await.text()
    }

    async fn chat(&self, text: &str) -> TestResponse {
        self.post(CHAT, &chat("m", text, false)).await
    }

    /// The last request that the model received.
    fn sent(&self) -> Value {
        self.model.requests().pop().unwrap()
    }

    async fn record(&self, response: &TestResponse) -> Value {
        let id = response.headers["x-request-id"].to_str().unwrap();
        until(async || self.world.records(1).await.into_iter().find(|record| record["request"] == id)).await
    }
}

fn tenant_guardrail(fields: &str) -> String {
    format!("guardrails: [{{name: g, {fields}}}]\ntenants: [{{name: acme, guardrails: [g]}}]")
}

async fn apply(world: &TestEdge, yaml: &str) {
    let snapshot = world.edge.snapshots.load();
    let files = [SourceFile { name: "test".into(), text: yaml.to_owned() }];
    let mut all = snapshot.catalog().clone();
    let parsed = yaml::read(&files, &all, &BTreeSet::new(), &|_secret| fixtures::hash("sk-test")).unwrap();
    parsed.objects.into_iter().for_each(|object| all.apply(Change::Put(object)));
    world.install(snapshot.stamp().revision.0 + 1, all).await;
    world.edge.pools_installed().await;
}

fn chat(model: &str, text: &str, stream: bool) -> Value {
    json!({"model": model, "max_tokens": 50, "stream": stream, "messages": [{"role": "user", "content": text}]})
}

/// The same request to `m` in each API and framing.
fn in_each_api(text: &str, stream: bool) -> Vec<(&'static str, Value)> {
    let gemini: &[&str] = match stream {
        true => &["/v1beta/models/m:streamGenerateContent?alt=sse", "/v1beta/models/m:streamGenerateContent"],
        false => &["/v1beta/models/m:generateContent"],
    };
    let mut calls = vec![
        (CHAT, chat("m", text, stream)),
        ("/v1/messages", chat("m", text, stream)),
        ("/v1/responses", json!({"model": "m", "stream": stream, "input": text})),
    ];
    calls.extend(gemini.iter().map(|path| (*path, json!({"contents": [{"parts": [{"text": text}]}]}))));
    calls
}

fn reply(body: &Value) -> Behaviour {
    Behaviour::Fail(200, body.to_string().leak())
}

/// A chat completion with this text, which costs 37 nano-dollars.
fn answer(text: &str) -> Behaviour {
    Behaviour::Fail(200, COMPLETION.replace("hello", text).leak())
}

/// The text of a chat completion's events.
fn streamed_text(events: &str) -> String {
    let chunks = events.lines().filter_map(|line| line.strip_prefix("data: ")?.parse::<Value>().ok());
    chunks.filter_map(|chunk| chunk["choices"][0]["delta"]["content"].as_str().map(str::to_owned)).collect()
}

#[track_caller]
fn assert_masked(text: &str) {
    assert!(text.contains("[EMAIL]") && !text.contains("ann@") && !text.contains("ple.com"), "{text}");
}

#[track_caller]
fn assert_blocked(response: &TestResponse) {
    assert_eq!(response.status, 400, "{}", response.text());
    assert_eq!(response.headers["x-portolan-error"], "guardrail_blocked");
    assert!(!response.text().contains("zebra"), "{}", response.text());
}
