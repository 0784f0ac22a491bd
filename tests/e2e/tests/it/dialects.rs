//! Tests OpenAI clients with Anthropic models (through central) and Gemini models (through another region): responses,
//! tools and streams arrive in the client's API, and receipts are exact to the nano-dollar.

use serde_json::{Value, json};
use test_kit::TestResponse;
use tests::client::TestClient;
use tests::configure::TenantConfig;
use tests::faulty::FaultyUpstream;
use tests::foreign::DialectServer;
use tests::mesh::Mesh;
use tests::until::until;

/// By its usage: 3 plain, 5 cached and 2 written tokens of input, 9 of output.
const CLAUDE_COST: u64 = 3 * 3_000 + 5 * 300 + 2 * 3_750 + 9 * 15_000;
/// 5 plain and 5 cached tokens of input, 9 of output, of which 4 are thoughts.
const GEMINI_COST: u64 = 5 * 1_250 + 5 * 125 + 5 * 10_000 + 4 * 12_000;
const EMBED_COST: u64 = 4 * 150;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn openai_callers_use_models_of_other_apis_and_pay_what_they_used() {
    let mesh = Mesh::start(env!("CARGO_BIN_EXE_node"));
    let server = DialectServer::start().await;
    let plain = FaultyUpstream::start().await;
    let story = TenantConfig::new("abroad").with(&catalog(&server.url(), &plain.url()));
    story.apply(&mesh);
    let asking = DialectClient { client: mesh.client(), url: mesh.plain("eu"), key: story.key() };
    until("the edge knows the models", async || {
        let embedded = asking.embed("vectors").await;
        (asking.chat("claude", json!({})).await.status == 200
            && asking.chat("gemini", json!({})).await.status == 200
            && embedded.status == 200)
            .then_some(())
    })
    .await;

    for (model, cost, path) in [
        ("claude", CLAUDE_COST, "/v1/messages"),
        ("gemini", GEMINI_COST, "/v1beta/models/gemini-2.5-flash:generateContent"),
    ] {
        answers(&mesh, &server, &asking, (model, cost, path)).await;
        streams(&mesh, &asking, (model, cost)).await;
        responds(&mesh, &asking, (model, cost)).await;
    }

    let vectors = asking.embed("vectors").await;
    assert_eq!(vectors.json()["data"][1]["embedding"], json!([0.5, -0.25]), "{vectors:?}");
    assert_eq!(recorded(&mesh, &vectors).await["cost"], EMBED_COST);

    // What the API cannot express is named, and goes to a model of another one where the route has it.
    let refused = asking.chat("claude", json!({"n": 2})).await;
    let error = refused.json();
    assert_eq!((refused.status.as_u16(), &error["error"]["param"]), (400, &json!("n")), "{error}");
    assert_eq!(plain.calls(), 0);
    let answered = asking.chat("either", json!({"n": 2})).await;
    assert_eq!((answered.status.as_u16(), plain.calls()), (200, 1), "{answered:?}");
    // 529 moves the call on, too.
    let moved = asking.writer("either", "busy", json!({})).await;
    assert_eq!((moved.status.as_u16(), plain.calls()), (200, 2), "{moved:?}");
    let response = asking.respond(json!({"model": "plain", "input": "hi"})).await.json();
    assert_eq!(response["status"], "completed", "{response}");

    let books = until("every receipt is applied", async || {
        let books: Value =
            serde_json::from_str(&mesh.operate(&["budgets", "ledger", "check", "--json"]).unwrap()).unwrap();
        let row = books["rows"].as_array()?.iter().find(|row| row["name"] == "abroad-all")?;
        let costs = records(&mesh).iter().filter_map(|record| record["cost"].as_u64()).sum::<u64>();
        (row["receipts"] == costs).then(|| books.clone())
    })
    .await;
    assert_eq!(books["balanced"], true, "{books}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_private_api_is_served_by_configuration_alone_on_every_path() {
    let mesh = Mesh::start(env!("CARGO_BIN_EXE_node"));
    let server = tests::private::start().await;
    let url = server.url();
    let example =
        include_str!("../../../../deploy/examples/private-api.yaml").replace("http://127.0.0.1:18301", &url);
    let replicas = format!("replicas: [{{name: a, region: eu, url: '{url}/open'}}]");
    let near = example
        .split_once("models:")
        .unwrap()
        .1
        .replace("pythia", "near")
        .replace("provider: oracle", &replicas);
    let story = TenantConfig::new("private").with(&example).with(&near);
    story.apply(&mesh);

    for (region, model) in [("eu", "near"), ("us", "near"), ("eu", "pythia")] {
        let asking = DialectClient { client: mesh.client(), url: mesh.plain(region), key: story.key() };
        let served = async |words, more: Value| {
            until("it is served", async || {
                Some(asking.writer(model, words, more.clone()).await).filter(|answer| answer.status == 200)
            })
            .await
        };
        let whole = served("Good day", json!({"seed": 1})).await;
        assert_eq!(whole.json()["choices"][0]["message"]["content"], "Good day");
        assert!(whole.headers["x-portolan-lost"].as_bytes().starts_with(b"seed"));
        let stream = served("Good day", json!({"stream": true})).await;
        assert_eq!(
            [&whole.headers["content-type"], &stream.headers["content-type"]],
            ["application/json", "text/event-stream"]
        );
        assert!(stream.body.ends_with(b"data: [DONE]\n\n"), "{stream:?}");
        for answer in [&whole, &stream].into_iter().filter(|_answer| region == "eu") {
            assert_eq!(recorded(&mesh, answer).await["cost"], 3 * 1_000 + 2 * 2_000);
        }
        let response = asking.respond(json!({"model": model, "input": "Good day"})).await.json();
        assert_eq!(response["output"][0]["content"][0]["text"], "Good day", "{response}");

        let wrong = asking.writer(model, "wrong", json!({})).await;
        assert_eq!(
            (wrong.status.as_u16(), &wrong.json()["error"]["message"]),
            (400, &json!("heat is too high"))
        );
        let cut = format!("{:?}", served("cut", json!({"stream": true})).await.body);
        assert!(cut.contains("upstream_cut") && !cut.contains("[DONE]"), "{cut}");
        let busy = asking.writer(model, "busy", json!({"stream": true})).await;
        assert!(busy.status.is_server_error() && !format!("{busy:?}").contains("inner"), "{busy:?}");
    }
}

#[test]
fn fixtures_pass_with_their_mapping_and_fail_with_another() {
    let examples = concat!(env!("CARGO_MANIFEST_DIR"), "/../../deploy/examples");
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("models.yaml");
    let fixtures = format!("{examples}/private-api.fixtures.yaml");
    let example = tests::mesh::text(format!("{examples}/private-api.yaml").as_ref());
    for (meaning, code, told) in [
        ("length", 0, "PASS a stream\n"),
        ("stop", 6, "FAIL a stream\n  finish: expected \"length\", got \"stop\""),
    ] {
        tests::mesh::rewrite(&file, &example.replace("LIMIT: length", &format!("LIMIT: {meaning}")));
        let ran = std::process::Command::new(env!("CARGO_BIN_EXE_node"))
            .args(["models", "test", &fixtures, "-f"])
            .arg(&file)
            .output()
            .unwrap();
        assert!(
            ran.status.code() == Some(code) && String::from_utf8_lossy(&ran.stdout).contains(told),
            "{ran:?}"
        );
    }
}

#[test]
fn fixtures_hold_mappings_of_vectors_and_sound() {
    let dir = tempfile::tempdir().unwrap();
    let models = "models:
      - {name: e, dialect: mapped, operations: [embeddings], mapping: {call: {t: '{{input}}'}, answer: {text: /v}}}
      - {name: s, dialect: mapped, operations: [speech], mapping: {call: {t: '{{input}}'}, answer: {text: /v}}}";
    let fixtures = "fixtures:
      - {name: a, model: e, call: {input: hi}, expect: {sent: {t: [hi]}}}
      - {name: b, model: e, answer: {v: [[0.5]]}, expect: {vectors: [[0.5]]}}
      - {name: c, model: s, call: {input: hi}, expect: {sent: {t: hi}}}
      - {name: d, model: s, answer: {v: AAAA}, expect: {audio_bytes: 4}}";
    tests::mesh::rewrite(&dir.path().join("m.yaml"), models);
    tests::mesh::rewrite(&dir.path().join("f.yaml"), fixtures);
    let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_node"));
    let ran = command.args(["models", "test", "f.yaml", "-f", "m.yaml"]).current_dir(&dir).output().unwrap();
    let told = "PASS a\nPASS b\nPASS c\nFAIL d\n  audio_bytes: expected 4, got 3\n";
    assert_eq!(String::from_utf8_lossy(&ran.stdout), told, "{ran:?}");
}

/// Whole answers, and what the server was asked.
async fn answers(
    mesh: &Mesh,
    server: &DialectServer,
    asking: &DialectClient,
    (model, cost, path): (&str, u64, &str),
) {
    let answer = asking.chat(model, json!({"seed": 7})).await;
    let body = answer.json();
    assert_eq!(body["object"], "chat.completion", "{body}");
    assert_eq!(body["choices"][0]["message"]["content"], "all is well", "{body}");
    assert_eq!(body["choices"][0]["finish_reason"], "stop");
    assert_eq!([&body["usage"]["prompt_tokens"], &body["usage"]["completion_tokens"]], [10, 9]);
    assert_eq!(body["usage"]["prompt_tokens_details"]["cached_tokens"], 5, "{body}");
    let asked = server.last_request();
    assert_eq!(asked.path, path);
    let record = recorded(mesh, &answer).await;
    assert_eq!(record["cost"], cost, "{record}");
    let lost = record["lost"].as_array().cloned().unwrap_or_default();
    let of_seed = lost.iter().any(|field| field.as_str().unwrap().starts_with("seed"));
    assert_eq!(of_seed, model == "claude", "{record}");
    if model == "claude" {
        assert_eq!((asked.key.as_deref(), &asked.body["max_tokens"]), (Some("sk-ant-canary"), &json!(64)));
        assert_eq!(asked.body["model"], "claude-sonnet-4-5", "{}", asked.body);
    }

    let body = asking.chat(model, tools()).await.json();
    let call = &body["choices"][0]["message"]["tool_calls"][0];
    assert_eq!(call["function"], json!({"name": "weather", "arguments": "{\"city\":\"Köln\"}"}), "{body}");
    assert_eq!(body["choices"][0]["finish_reason"], "tool_calls");
}

/// Streams: words, calls of tools, and one that breaks.
async fn streams(mesh: &Mesh, asking: &DialectClient, (model, cost): (&str, u64)) {
    let streams = json!({"stream": true});
    let answer = asking.chat(model, streams.clone()).await;
    let chunks = chunks(&answer);
    assert_eq!(text(&chunks), "all is well");
    assert!(chunks.iter().all(|chunk| chunk["usage"].is_null()), "no usage was asked for: {chunks:?}");
    assert_eq!(recorded(mesh, &answer).await["cost"], cost);

    let mut with_tools = tools();
    with_tools["stream"] = true.into();
    with_tools["stream_options"] = json!({"include_usage": true});
    let chunks = self::chunks(&asking.chat(model, with_tools).await);
    let calls = chunks.iter().filter_map(|chunk| chunk["choices"][0]["delta"]["tool_calls"][0].as_object());
    let arguments: String = calls.filter_map(|call| call["function"]["arguments"].as_str()).collect();
    assert_eq!(arguments, "{\"city\":\"Köln\"}", "{chunks:?}");
    let usage = &chunks.last().unwrap()["usage"];
    assert_eq!([&usage["prompt_tokens"], &usage["completion_tokens"]], [10, 9], "{chunks:?}");

    let broken = asking.writer(model, "break", streams).await;
    let said = String::from_utf8(broken.body.to_vec()).unwrap();
    assert!(said.contains("all is well") && !said.contains("[DONE]"), "{said}");
    let last = said.trim_end().rsplit("data: ").next().unwrap();
    let last: Value = serde_json::from_str(last).unwrap();
    assert!(last["error"]["code"].is_string(), "{said}");
}

/// The Responses API: a call of a function, its result answered as a stream, a stream that breaks, and stored state.
async fn responds(mesh: &Mesh, asking: &DialectClient, (model, cost): (&str, u64)) {
    let tools = json!([{"type": "function", "name": "weather"}]);
    let answer = asking.respond(json!({"model": model, "input": "hi", "tools": tools, "store": true})).await;
    assert_eq!(recorded(mesh, &answer).await["cost"], cost);
    assert_eq!(answer.headers.get("x-portolan-lost"), None);
    let body = answer.json();
    assert_eq!(body["store"], true);
    let call = body["output"].as_array().unwrap().last().unwrap();
    assert_eq!([&call["arguments"], &body["tools"][0]["name"]], ["{\"city\":\"Köln\"}", "weather"], "{body}");

    let last = |answer: &TestResponse| -> Value {
        serde_json::from_str(String::from_utf8_lossy(&answer.body).rsplit("data: ").next().unwrap()).unwrap()
    };
    let result = json!({"type": "function_call_output", "call_id": call["call_id"], "output": "sun"});
    let input = json!([{"role": "user", "content": "hi"}, call, result]);
    let answer = asking.respond(json!({"model": model, "input": input, "stream": true})).await;
    assert_eq!(recorded(mesh, &answer).await["cost"], cost);
    let response = &last(&answer)["response"];
    assert_eq!(
        [&response["status"], &response["output"][0]["content"][0]["text"]],
        ["completed", "all is well"]
    );
    assert_eq!(response["usage"]["input_tokens_details"]["cached_tokens"], 5, "{response}");

    let broken = asking.respond(json!({"model": model, "input": "break", "stream": true})).await;
    assert_eq!(last(&broken)["type"], "response.failed", "{broken:?}");
    let next = json!({"model": model, "input": [result], "previous_response_id": body["id"]});
    let continued = asking.respond(next).await.json();
    assert_eq!(continued["output"][0]["content"][0]["text"], "all is well", "{continued}");
    assert_eq!(continued["previous_response_id"], body["id"]);
    let refused =
        asking.respond(json!({"model": model, "input": "hi", "previous_response_id": "resp_unknown"})).await;
    assert!(
        refused.status == 400 && refused.json()["error"]["param"] == "previous_response_id",
        "{refused:?}"
    );
}

struct DialectClient {
    client: TestClient,
    url: String,
    key: String,
}

impl DialectClient {
    async fn chat(&self, model: &str, more: Value) -> TestResponse {
        self.writer(model, "hi", more).await
    }

    async fn writer(&self, model: &str, words: &str, more: Value) -> TestResponse {
        let mut body = json!({"model": model, "messages": [{"role": "user", "content": words}]});
        body.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        self.client.post(&self.url, "/v1/chat/completions", &self.key, body.to_string()).await.unwrap()
    }

    async fn respond(&self, body: Value) -> TestResponse {
        self.client.post(&self.url, "/v1/responses", &self.key, body.to_string()).await.unwrap()
    }

    async fn embed(&self, model: &str) -> TestResponse {
        let body = json!({"model": model, "input": ["a", "b"]}).to_string();
        self.client.post(&self.url, "/v1/embeddings", &self.key, body).await.unwrap()
    }
}

fn tools() -> Value {
    json!({"tools": [{"type": "function", "function": {
        "name": "weather",
        "parameters": {"type": "object", "properties": {"city": {"type": "string"}}, "required": ["city"]},
    }}]})
}

/// The chunks of a stream that ended well.
fn chunks(answer: &TestResponse) -> Vec<Value> {
    let stream = String::from_utf8(answer.body.to_vec()).unwrap();
    assert!(answer.status == 200 && stream.trim_end().ends_with("data: [DONE]"), "{stream}");
    let payloads = stream.lines().filter_map(|line| line.strip_prefix("data: "));
    payloads
        .filter(|payload| *payload != "[DONE]")
        .map(|payload| serde_json::from_str(payload).unwrap())
        .collect()
}

fn text(chunks: &[Value]) -> String {
    chunks.iter().filter_map(|chunk| chunk["choices"][0]["delta"]["content"].as_str()).collect()
}

/// What the edge in Europe wrote of a call.
async fn recorded(mesh: &Mesh, answer: &TestResponse) -> Value {
    assert_eq!(answer.status, 200, "{answer:?}");
    until("the record is written", async || {
        let request = answer.headers["x-request-id"].to_str().unwrap();
        records(mesh).into_iter().find(|record| record["request"] == request)
    })
    .await
}

/// All that it wrote.
fn records(mesh: &Mesh) -> Vec<Value> {
    let text = tests::mesh::text_so_far(&mesh.dir().join("mesh/records/edge-eu/calls-0.jsonl"));
    text.lines().filter_map(|line| serde_json::from_str(line).ok()).collect()
}

fn catalog(foreign: &str, plain: &str) -> String {
    format!(
        "providers:
  - {{name: anthropic, dialect: anthropic, base_url: \"{foreign}\", credential: sk-ant-canary}}
models:
  - name: claude
    upstream_model: claude-sonnet-4-5
    dialect: anthropic
    price: {{input: 3, cached_input: 0.3, cache_write: 3.75, output: 15}}
    context: 200000
    output_cap: 64
    provider: anthropic
  - name: gemini
    upstream_model: gemini-2.5-flash
    dialect: gemini
    price: {{input: 1.25, cached_input: 0.125, output: 10, reasoning: 12}}
    context: 1000000
    output_cap: 64
    replicas: [{{name: google, region: us, url: \"{foreign}\"}}]
  - name: vectors
    upstream_model: gemini-embedding-001
    dialect: gemini
    operations: [embeddings]
    price: {{input: 0.15}}
    context: 2048
    replicas: [{{name: google, region: us, url: \"{foreign}\"}}]
  - name: plain
    price: {{input: 1, output: 2}}
    context: 8192
    output_cap: 64
    replicas: [{{name: a, region: eu, url: \"{plain}\"}}]
    # The test counts this server's calls, and an idle replica would be probed.
    serving: {{probe: false}}
routes:
  - {{name: either, strategy: ordered, targets: [claude, plain]}}
budgets:
  - {{name: abroad-all, tenant: abroad, unit: usd, window: month, limit: 5}}"
    )
}
