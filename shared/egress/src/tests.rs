//! Tests against scripted upstreams, on an in-memory network with a paused clock. This file has the shared helpers.

mod auth;
mod batching;
mod blocks;
mod busy;
mod cancelling;
mod capture;
mod collector;
mod content;
mod dialects;
mod failing;
mod identities;
mod keep_alive;
mod keys;
mod mesh;
mod multiplexing;
mod network;
mod overhead;
mod probing;
mod proxies;
mod replicas;
mod secured;
mod servers;
mod streaming;
mod tracing;
mod waiting;

use std::sync::Arc;
use std::time::Duration;

use base::{Code, Name, Priority, RequestId};
use bytes::Bytes;
use runtime::Host;
use wire::call::{CallHead, CallTail, ServeAt};
use wire::catalog::{Auth, Dialect, Operation, RequestOverrides, Timeouts};
use wire::ledger::Outcome;

use self::network::{FakeUpstream, Step};
use crate::{
    CallProgress, CallResult, Credential, Egress, EgressOptions, KeySettings, Upstream, UpstreamKey,
    UpstreamLimits, UpstreamResponse,
};

const BODY: &str = r#"{"model":"m","messages":[{"role":"user","content":"hi"}], "x_unknown" : 1.50}"#;
const ANSWER: &str = r#"{"id":"c","choices":[{"index":0,"message":{"role":"assistant","content":"hello"},"finish_reason":"stop"}],"usage":{"prompt_tokens":9,"completion_tokens":2,"total_tokens":11},"x":1.50}"#;

const TEXT: &str = "data: {\"choices\":[{\"index\":0,\"delta\":{\"content\":\"A\"}}]}\n\n";
const FINISH: &str = "data: {\"choices\":[{\"index\":0,\"delta\":{},\"finish_reason\":\"stop\"}]}\n\n";
const USAGE: &str = "data: {\"choices\":[],\"usage\":{\"prompt_tokens\":9,\"completion_tokens\":2}}\n\n";
const DONE: &str = "data: [DONE]\n\n";

/// The response head of a chunked event stream.
const STREAM: &str =
    "HTTP/1.1 200 OK\r\ncontent-type: text/event-stream\r\ntransfer-encoding: chunked\r\n\r\n";
const LAST_CHUNK: &str = "0\r\n\r\n";

fn ok(body: &str) -> Step {
    with_status("200 OK", "", body)
}

fn with_status(status: &str, headers: &str, body: &str) -> Step {
    let length = body.len();
    Step::Send(format!(
        "HTTP/1.1 {status}\r\ncontent-type: application/json\r\ncontent-length: {length}\r\n{headers}\r\n{body}"
    ))
}

fn chunk(text: &str) -> Step {
    Step::Send(format!("{:x}\r\n{text}\r\n", text.len()))
}

fn sent(text: &str) -> Step {
    Step::Send(text.to_owned())
}

fn healthy_stream() -> Vec<Step> {
    let mut steps = vec![sent(STREAM)];
    steps.extend([TEXT, FINISH, USAGE, DONE].map(chunk));
    steps.push(sent(LAST_CHUNK));
    steps
}

fn call(stream: bool) -> CallHead {
    CallHead {
        stream,
        headers: vec![
            ("content-type".to_owned(), b"application/json".to_vec()),
            ("authorization".to_owned(), b"Bearer vk-1".to_vec()),
            ("cookie".to_owned(), b"s=6".to_vec()),
        ],
        traceparent: Some("00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01".to_owned()),
        ..test_kit::fixtures::call_head()
    }
}

fn at_once(concurrency: Option<u32>) -> UpstreamLimits {
    UpstreamLimits { concurrency, ..UpstreamLimits::default() }
}

fn options() -> EgressOptions {
    EgressOptions { min_idle: 0, ..EgressOptions::new(node("n1")) }
}

fn node(name: &str) -> Name {
    name.parse().unwrap()
}

fn upstream(name: &str, fake: &FakeUpstream) -> Upstream {
    Upstream {
        at: ServeAt::Replicas,
        model: "m".parse().unwrap(),
        name: node(name),
        dialect: Dialect::Openai,
        adapter: None,
        schema: Arc::default(),
        tokens_per_s: None,
        request: RequestOverrides::default(),
        upstream_model: "m".to_owned(),
        origin: fake.url().parse().unwrap(),
        keys: vec![key("sk-ours", 1)],
        credential: None,
        limits: UpstreamLimits::default(),
        region: None,
        // With a salt, bodies would not arrive as they were sent.
        serving: Arc::new(wire::catalog::ServingPolicy { cache_salt: Some(false), ..Default::default() }),
        profile: Arc::default(),
        probe: None,
        basic_check: None,
        lora_adapters: Arc::default(),
        policy: Arc::default(),
        queue: wire::catalog::policy::replica::QueueSettings::default(),
    }
}

/// A key with the given weight, named after its secret.
fn key(secret: &str, weight: u32) -> UpstreamKey {
    let settings = KeySettings { name: node(secret), weight, limits: UpstreamLimits::default() };
    UpstreamKey { settings, credential: Credential::new(Auth::Dialect, secret) }
}

/// An egress whose model `m` is served by `fakes`, named a, b, c.
fn egress(host: &Host, fakes: &[&FakeUpstream]) -> Egress {
    let egress = Egress::new(host, options());
    let names = ["a", "b", "c"];
    egress.install(names.iter().zip(fakes).map(|(name, fake)| upstream(name, fake)).collect());
    egress
}

async fn ask(egress: &Egress, stream: bool) -> CallResult {
    egress.serve(call(stream), Bytes::from_static(BODY.as_bytes()).into(), None).await
}

/// Reads the rest of a response, and its tail.
async fn read(mut reply: UpstreamResponse) -> (String, CallTail) {
    let mut all = Vec::new();
    while let Some(item) = reply.body.next().await {
        assert!(!item.is_empty());
        all.extend_from_slice(&item);
    }
    (String::from_utf8(all).unwrap(), reply.body.tail())
}

/// The upstream and result of each attempt.
fn hops(tail: &CallTail) -> Vec<(&str, Result<u16, Code>)> {
    tail.hops.iter().map(|hop| (hop.upstream.as_str(), hop.result)).collect()
}

/// The tail of a call that was cancelled at this node.
fn told(left: CallProgress) -> CallTail {
    let CallProgress::Known(tail) = left else { panic!("{left:?}") };
    assert_eq!((tail.outcome, tail.code), (Outcome::CallerGone, Some(Code::CallerGone)));
    tail
}

#[tokio::test(start_paused = true)]
async fn a_call_crosses_untouched_but_for_credentials() {
    let net = network::MemoryNetwork::new();
    let fake = FakeUpstream::start(&net, |_request| {
        vec![with_status(
            "200 OK",
            "set-cookie: a=b\r\nx-ms: 7\r\nopenai-processing-ms: 7\r\nconnection: keep-alive\r\n",
            ANSWER,
        )]
    })
    .await;
    let egress = egress(&net.host(), &[&fake]);

    let reply = ask(&egress, false).await.unwrap();

    let names: Vec<_> = reply.headers.keys().map(|name| name.as_str().to_owned()).collect();
    assert_eq!(
        (reply.status, names),
        (200, vec!["content-type".to_owned(), "openai-processing-ms".to_owned()])
    );
    let (body, tail) = read(reply).await;
    assert_eq!(body, ANSWER);
    let usage = tail.usage.unwrap();
    assert_eq!((tail.outcome, usage.input.0, usage.output.0), (Outcome::Complete, 9, 2));
    assert_eq!(hops(&tail), [("a", Ok(200))]);
    let request = fake.requests().remove(0);
    assert!(request.starts_with("POST /v1/chat/completions HTTP/1.1\r\n"), "{request}");
    assert!(request.ends_with(BODY), "{request}");
    assert!(request.contains("authorization: Bearer sk-ours\r\n") && request.contains("traceparent: 00-"));
    assert!(!request.contains("vk-1") && !request.contains("cookie"), "{request}");
}

#[tokio::test(start_paused = true)]
async fn a_model_without_a_server_is_said_so() {
    let net = network::MemoryNetwork::new();
    let failed = ask(&egress(&net.host(), &[]), false).await.unwrap_err();
    assert_eq!((failed.failure.code, failed.tail.reached_upstream), (Code::NoTarget, false));
}

#[tokio::test(start_paused = true)]
async fn a_full_instance_takes_no_more_and_takes_again() {
    let net = network::MemoryNetwork::new();
    let fake = FakeUpstream::start(&net, |_request| vec![sent(STREAM), chunk(TEXT), Step::Hang]).await;
    let egress = Egress::new(&net.host(), options());
    egress.install(vec![Upstream { limits: at_once(Some(1)), ..upstream("a", &fake) }]);

    let held = ask(&egress, true).await.unwrap();
    let refused = ask(&egress, true).await.unwrap_err();

    assert_eq!(refused.failure.code, Code::ModelOverloaded);
    assert!(refused.failure.retry_after_ms.is_some());
    drop(held);
    assert!(ask(&egress, true).await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn a_new_set_keeps_what_did_not_change() {
    let net = network::MemoryNetwork::new();
    let fake = FakeUpstream::start(&net, |_request| vec![ok(ANSWER)]).await;
    let egress = egress(&net.host(), &[&fake]);
    read(ask(&egress, false).await.unwrap()).await;

    egress.install(vec![Upstream { limits: at_once(Some(5)), ..upstream("a", &fake) }]);
    read(ask(&egress, false).await.unwrap()).await;

    assert_eq!(fake.connections(), 1);
    egress.install(Vec::new());
    assert!(!egress.serves(ServeAt::Replicas, &"m".parse().unwrap()));
}

#[tokio::test(start_paused = true)]
async fn connections_stand_before_the_first_call() {
    let net = network::MemoryNetwork::new();
    let fake = FakeUpstream::start(&net, |_request| vec![ok(ANSWER)]).await;
    let egress = Egress::new(&net.host(), EgressOptions { min_idle: 1, ..options() });
    egress.install(vec![upstream("a", &fake)]);
    net.host().sleep(Duration::from_millis(10)).await;

    assert_eq!((fake.connections(), egress.instances()[0].idle), (1, 1));
    read(ask(&egress, false).await.unwrap()).await;
    assert_eq!(fake.connections(), 1);
    assert_eq!(Arc::strong_count(&egress.shared), 1);
}
