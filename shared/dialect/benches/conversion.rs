//! Measures conversion overhead for each pair of APIs: a 2 KB request, its response, and one stream event. Also
//! measures an event that is only metered, as when client and upstream use the same API.

#![expect(clippy::unwrap_used, reason = "a benchmark panics if its setup fails")]

use bytes::Bytes;
use criterion::{BatchSize, Criterion, Throughput, criterion_group, criterion_main};
use dialect::canon::{
    ChatCall, ChatChoice, ChatResponse, ChatRole, ChatTurn, ContentPart, ReportedUsage, StopReason, ToolCall,
    ToolDefinition, ToolResult,
};
use dialect::fit::{FitTarget, fit_call, fit_passthrough};
use dialect::openai::responses::EchoedSettings;
use dialect::{
    ClientApi, ClientFormat, ResponseDefaults, StreamTranslator, UpstreamApi, UpstreamStreamMeter, UrlParams,
};
use json::framing::sse::SseSplitter;
use wire::catalog::Dialect;
use wire::catalog::traits::ModelTraits;

const PAIRS: [(ClientApi, UpstreamApi); 4] = [
    (ClientApi::Openai, UpstreamApi::Openai),
    (ClientApi::Anthropic, UpstreamApi::Anthropic),
    (ClientApi::Gemini, UpstreamApi::Gemini),
    (ClientApi::Responses, UpstreamApi::Responses),
];
const EVENTS: u64 = 1_000;
const LIMIT: usize = 1 << 20;
const CHUNK: &str = concat!(
    r#"data: {"id":"chatcmpl-0123456789","object":"chat.completion.chunk","created":1700000000,"model":"some-model","#,
    r#""choices":[{"index":0,"delta":{"content":" harbour"},"finish_reason":null}]}"#,
    "\n\n"
);

fn calls(criterion: &mut Criterion) {
    let words = "The pilot walked down to the pier and counted the boats. ".repeat(6);
    let turn = |role| ChatTurn { role, name: None, parts: vec![ContentPart::text(&words)] };
    let turns = [ChatRole::User, ChatRole::Assistant].into_iter().cycle().take(5).map(turn).collect();
    let call = ChatCall { model: "m".into(), turns, max_tokens: Some(256), ..ChatCall::default() };
    let choices = vec![ChatChoice {
        parts: vec![ContentPart::text(&words)],
        stop: Some(StopReason::End),
        logprobs: None,
    }];
    let answer = ChatResponse { choices, usage: Some(ReportedUsage::default()), ..ChatResponse::default() };
    let stamp = stamp();
    for (api, own) in PAIRS {
        let asked = own.write_call(&call, None, &mut api.losses()).unwrap();
        let (dialect, traits) = model_of(own);
        criterion.bench_function(&format!("call/{api:?} checked in place"), |bencher| {
            bencher.iter(|| {
                fit_passthrough(
                    &asked.clone().into(),
                    FitTarget { client: api, dialect, traits: &traits },
                    &mut api.losses(),
                )
            });
        });
        let with_tools = own.write_call(&tool_loop(), None, &mut api.losses()).unwrap();
        for (theirs, target) in PAIRS.into_iter().filter(|(theirs, _target)| *theirs != api) {
            let answered = theirs.write_response(&answer, &stamp);
            let (dialect, traits) = model_of(target);
            for (kind, asked) in [("", &asked), (" with tools", &with_tools)] {
                criterion.bench_function(&format!("call/{api:?} at {target:?}{kind}"), |bencher| {
                    bencher.iter(|| {
                        let mut losses = api.losses();
                        let mut call = api
                            .read_call(UrlParams { model: "m", stream: false }, asked, &mut losses)
                            .unwrap();
                        json::shape::check(asked, json::shape::ShapeCheck::UniqueKeys).unwrap();
                        fit_call(&mut call, FitTarget { client: api, dialect, traits: &traits }, &mut losses)
                            .unwrap();
                        target.write_call(&call, None, &mut losses).unwrap()
                    });
                });
            }
            criterion.bench_function(&format!("response/{target:?} to {api:?}"), |bencher| {
                bencher.iter(|| api.write_response(&target.read_response(&answered).unwrap(), &stamp));
            });
        }
    }
}

/// A request of about 2 KB with a tool, and two calls of it with their results.
fn tool_loop() -> ChatCall {
    let words = "The pilot walked down to the pier and counted the boats.\n".repeat(6);
    let schema = r#"{"type":"object","properties":{"path":{"type":"string"}},"required":["path"]}"#;
    let name = String::from("read_file");
    let description = Some("Returns the text of a file.".into());
    let tool = ToolDefinition {
        name: name.clone(),
        description,
        schema: schema.parse().ok(),
        strict: None,
        cache: false,
    };
    let turn = |role, part| ChatTurn { role, name: None, parts: vec![part] };
    let mut turns = vec![turn(ChatRole::User, ContentPart::text(&words))];
    for id in ["call_1", "call_2"] {
        let arguments = r#"{"path":"logs/pier.txt"}"#.into();
        let call = ToolCall { id: id.into(), name: name.clone(), arguments, signature: None, cache: false };
        let parts = vec![ContentPart::text(&words)];
        let result = ToolResult { id: id.into(), name: name.clone(), parts, failed: None, cache: false };
        turns.push(turn(ChatRole::Assistant, ContentPart::ToolCall(call)));
        turns.push(turn(ChatRole::User, ContentPart::ToolResult(result)));
    }
    ChatCall { model: "m".into(), turns, tools: vec![tool], max_tokens: Some(256), ..ChatCall::default() }
}

/// The dialect and the traits of a hosted model that speaks `api`.
fn model_of(api: UpstreamApi) -> (Dialect, ModelTraits) {
    let (dialect, name) = match api {
        UpstreamApi::Openai => (Dialect::Openai, "gpt-5.5"),
        UpstreamApi::Responses => (Dialect::Responses, "gpt-5.5"),
        UpstreamApi::Anthropic => (Dialect::Anthropic, "claude-opus-4-8"),
        UpstreamApi::Gemini => (Dialect::Gemini, "gemini-3-pro"),
    };
    (dialect, ModelTraits::default().resolved(name, ""))
}

fn events(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("event");
    group.throughput(Throughput::Elements(EVENTS));
    for (theirs, target) in PAIRS {
        let mut source = translator(UpstreamApi::Openai, theirs);
        let stream: Vec<_> = (0..EVENTS).map(|_nth| source.push(&CHUNK.into()).unwrap()).collect();
        group.bench_function(format!("{target:?} followed"), |bencher| {
            bencher.iter(|| {
                let mut splitter = SseSplitter::new(LIMIT);
                let mut meter = UpstreamStreamMeter::new(target, false);
                stream
                    .iter()
                    .for_each(|read| splitter.push(read, |event| meter.inspect(event), drop).unwrap());
                assert!(meter.started() && meter.fault().is_none());
            });
        });
        // Within one API, events pass through unchanged; only Gemini's may need reframing.
        for api in ClientApi::ALL.into_iter().filter(|api| *api != theirs || theirs == ClientApi::Gemini) {
            group.bench_function(format!("{target:?} to {api:?}"), |bencher| {
                let told = |translator| translate(translator, &stream);
                bencher.iter_batched(|| translator(target, api), told, BatchSize::SmallInput);
            });
        }
    }
    group.finish();
}

/// Measures the deltas of tool arguments and of reasoning. Gemini's streams have no argument deltas.
fn other_deltas(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("event");
    group.throughput(Throughput::Elements(EVENTS));
    let chunk = |delta: &str| Bytes::from(CHUNK.replace(r#""content":" harbour""#, delta));
    let start = r#""tool_calls":[{"index":0,"id":"call_1","function":{"name":"read_file"}}]"#;
    let arguments = r#""tool_calls":[{"index":0,"function":{"arguments":"\"pier\","}}]"#;
    let reasoning = r#""reasoning_content":" harbour""#;
    for (kind, first, next) in [("arguments", start, arguments), ("reasoning", reasoning, reasoning)] {
        for (theirs, target) in
            PAIRS.into_iter().filter(|pair| kind != "arguments" || pair.0 != ClientApi::Gemini)
        {
            let mut source = translator(UpstreamApi::Openai, theirs);
            let deltas = (0..EVENTS).map(|nth| chunk(if nth == 0 { first } else { next }));
            let stream: Vec<_> = deltas.map(|read| source.push(&read).unwrap()).collect();
            for api in ClientApi::ALL.into_iter().filter(|api| *api != theirs) {
                group.bench_function(format!("{target:?} to {api:?}, {kind}"), |bencher| {
                    bencher.iter_batched(
                        || translator(target, api),
                        |translator| translate(translator, &stream),
                        BatchSize::SmallInput,
                    );
                });
            }
        }
    }
    group.finish();
}

/// Returns the number of bytes written.
fn translate(mut translator: StreamTranslator, stream: &[Bytes]) -> usize {
    stream.iter().map(|read| translator.push(read).unwrap().len()).sum()
}

fn translator(target: UpstreamApi, api: ClientApi) -> StreamTranslator {
    StreamTranslator::new(target, ClientFormat { api, ..ClientFormat::default() }, &stamp(), LIMIT)
}

fn stamp() -> ResponseDefaults {
    ResponseDefaults {
        id: "id".into(),
        created: 1_700_000_000,
        model: "m".into(),
        echo: EchoedSettings::default(),
    }
}

criterion_group!(benches, calls, events, other_deltas);
criterion_main!(benches);
