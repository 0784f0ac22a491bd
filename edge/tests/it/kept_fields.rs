//! Each field that the compatibility table lists as kept reaches its target through an edge.

use bytes::Bytes;
use dialect::fit::{FitTarget, fit_call};
use dialect::{ClientApi, UpstreamApi, UrlParams};
use wire::catalog::Dialect;
use wire::catalog::traits::ModelTraits;

use super::stage::{JSON, PRICE, TwoEdgeSetup};

/// The traits of a model that accepts all that its API can express.
const TRAITS: &str = "{system_messages: anywhere, strict_tools: true, cache_marks: 4, signature_family: own, \
                      reasoning: ['off', adaptive, effort, budget]}";

/// Each target's dialect and a response, in the order of the table's columns.
const TARGETS: [(&str, &str); 7] = [
    (
        "openai",
        r#"{"choices":[{"index":0,"message":{"role":"assistant","content":"a"},"finish_reason":"stop"}]}"#,
    ),
    ("anthropic", r#"{"content":[{"type":"text","text":"a"}],"stop_reason":"end_turn"}"#),
    ("gemini", r#"{"candidates":[{"content":{"parts":[{"text":"a"}]},"finishReason":"STOP"}]}"#),
    (
        "responses",
        r#"{"status":"completed","output":[{"type":"message","content":[{"type":"output_text","text":"a"}]}]}"#,
    ),
    ("bedrock", r#"{"output":{"message":{"content":[{"text":"a"}]}},"stopReason":"end_turn"}"#),
    ("cohere", r#"{"message":{"content":[{"type":"text","text":"a"}]},"finish_reason":"COMPLETE"}"#),
    ("ollama", r#"{"message":{"content":"a"},"done":true,"done_reason":"stop"}"#),
];

/// Each client's path and request, in the order of the table's columns. A sample fills one `<slot>`.
const CLIENTS: [(&str, &str); 4] = [
    (
        "/v1/chat/completions",
        r#"{<top>"model":"m","max_tokens":9000,"messages":[{<message>"role":"user",
        "content":[<part>{"type":"text","text":"a"}]},{<answer>"role":"assistant","content":"b"},
        {"role":"user","content":"c"}<end>]}"#,
    ),
    (
        "/v1/messages",
        r#"{<top>"model":"m","max_tokens":9000,"tools":[{<tool>"name":"f","input_schema":{"type":"object",
        "properties":{},"additionalProperties":false}},{"name":"g","input_schema":{"type":"object"}}],"messages":[
        {"role":"user","content":[<part>{"type":"text","text":"a"}]},
        {"role":"assistant","content":[<answer>{"type":"tool_use","id":"c","name":"f","input":{}}]},
        {"role":"user","content":[{<result>"type":"tool_result","tool_use_id":"c","content":[<output>{"type":"text","text":"b"}]}]},
        {"role":"assistant","content":"c"},{"role":"user","content":"d"}]}"#,
    ),
    (
        "/v1beta/models/m:generateContent",
        r#"{<top>"tools":[{"functionDeclarations":[{"name":"f"},{"name":"g"}]}],"contents":[
        {"parts":[<part>{"text":"a"}]},{"role":"model","parts":[<answer>{"text":"b"}]},{"parts":[{"text":"c"}]}]}"#,
    ),
    ("/v1/responses", ""),
];

/// One line per row of the table: its name, the client in whose API the sample is, the slot, and the sample.
const SAMPLES: &str = r#"system midway|0|end|,{"role":"system","content":"s"},{"role":"user","content":"d"}
speaker name|0|message|"name":"ann",
prefill|0|end|,{"role":"assistant","content":"d"}
image bytes|0|part|{"type":"image_url","image_url":{"url":"data:image/png;base64,iVBORw0KGgo="}},
image url|0|part|{"type":"image_url","image_url":{"url":"https://a.test/a.png"}},
image detail|0|part|{"type":"image_url","image_url":{"url":"https://a.test/a.png","detail":"low"}},
audio|0|part|{"type":"input_audio","input_audio":{"data":"SUQzAAAA","format":"mp3"}},
video|2|part|{"inlineData":{"mimeType":"video/mp4","data":"AAAA"}},
file bytes|2|part|{"inlineData":{"mimeType":"application/pdf","data":"JVBERi0xLjQK"}},
file url|2|part|{"fileData":{"mimeType":"application/pdf","fileUri":"https://a.test/a.pdf"}},
file text|2|part|{"inlineData":{"mimeType":"text/plain","data":"d29yZHMK"}},
cache mark|0|message|"cache_control":{"type":"ephemeral"},
tools|0|top|"tools":[{"type":"function","function":{"name":"f"}}],
tool strict|1|tool|"strict":true,
tool choice none|1|top|"tool_choice":{"type":"none"},
tool choice any|1|top|"tool_choice":{"type":"any"},
tool choice named|1|top|"tool_choice":{"type":"tool","name":"f"},
tool choice several|2|top|"toolConfig":{"functionCallingConfig":{"mode":"ANY","allowedFunctionNames":["f","g"]}},
parallel tools|1|top|"tool_choice":{"type":"auto","disable_parallel_tool_use":true},
tool result media|1|output|{"type":"image","source":{"type":"base64","media_type":"image/png","data":"iVBORw0KGgo="}},
tool failed|1|result|"is_error":true,
thought text|2|answer|{"text":"hm","thought":true},
thought signature|1|answer|{"type":"thinking","thinking":"hm","signature":"by:own:c2ln"},
sealed thought|1|answer|{"type":"redacted_thinking","data":"by:own:c2ln"},
refusal|0|answer|"refusal":"no",
stops|0|top|"stop":["x"],
temperature|0|top|"temperature":0.5,
top p|0|top|"top_p":0.5,
top k|0|top|"top_k":5,
min p|0|top|"min_p":0.5,
seed|0|top|"seed":5,
frequency penalty|0|top|"frequency_penalty":0.5,
presence penalty|0|top|"presence_penalty":0.5,
repetition penalty|0|top|"repetition_penalty":0.5,
logit bias|0|top|"logit_bias":{"5":1},
thinking off|0|top|"reasoning_effort":"none",
thinking adaptive|0|top|"thinking":{"type":"adaptive"},
thinking effort|0|top|"reasoning_effort":"low",
thinking budget|0|top|"thinking":{"type":"enabled","budget_tokens":2000},
json object|0|top|"response_format":{"type":"json_object"},
json schema|0|top|"response_format":{"type":"json_schema","json_schema":{"name":"r","schema":{"type":"object","properties":{},"additionalProperties":false}}},
answers|0|top|"n":2,
logprobs|0|top|"logprobs":true,
user|0|top|"user":"ann",
metadata|0|top|"metadata":{"k":"v"},"#;

/// The request of the client `source` with one slot filled, in the API of `client`.
fn request(source: usize, client: usize, slot: &str, sample: &str) -> Vec<u8> {
    let filled = CLIENTS[source].1.replace(&format!("<{slot}>"), sample);
    let body: String = filled.split(['<', '>']).step_by(2).collect();
    if client == source {
        return body.into_bytes();
    }
    let api = ClientApi::ALL[source];
    let place = UrlParams { model: "m", stream: false };
    let mut call = api.read_call(place, body.as_bytes(), &mut api.losses()).unwrap();
    if ClientApi::ALL[client] == ClientApi::Gemini {
        // Such a client gives the type of a URL, and turns reasoning off with a budget.
        let traits = call.traits.resolved("gemini-2.5-flash", "");
        let traits = ModelTraits { sampling: None, ..traits };
        fit_call(
            &mut call,
            FitTarget { client: api, dialect: Dialect::Gemini, traits: &traits },
            &mut api.losses(),
        )
        .unwrap();
    }
    UpstreamApi::ALL[client].write_call(&call, Some(9_000), &mut api.losses()).unwrap()
}

/// The body that reaches the model, or the edge's response if none does.
async fn forwarded(
    stage: &TwoEdgeSetup,
    path: &str,
    body: Vec<u8>,
    answer: &'static str,
) -> Result<Bytes, String> {
    let mut asking = Box::pin(stage.send(stage.post(path, body)));
    let asked = tokio::select! {
        biased;
        response = &mut asking => return Err(format!("{response:?}")),
        asked = stage.next_request() => asked,
    };
    let (sent, reply) = asked.answer(JSON);
    reply.write(answer);
    drop(reply);
    let response = asking.await;
    if response.status == 200 { Ok(sent.into_body()) } else { Err(format!("{response:?}")) }
}

#[tokio::test]
async fn every_kept_field_changes_what_its_target_receives() {
    let table = dialect::support_table();
    let mut failures = Vec::new();
    let rows: Vec<Vec<&str>> =
        table.lines().map(|row| row.split('|').skip(1).map(str::trim).collect()).collect();
    for (target, (dialect, answer)) in TARGETS.into_iter().enumerate() {
        let model =
            format!("dialect: {dialect}, context: 200000, output_cap: 9000, traits: {TRAITS}, {PRICE}");
        let stage = TwoEdgeSetup::start(&model).await;
        let mut plain = std::collections::BTreeMap::new();
        for row in rows.iter().filter(|row| row[5 + target] == "kept") {
            let sample = SAMPLES.lines().find(|line| line.split('|').next() == Some(row[0]));
            let sample: Vec<_> =
                sample.unwrap_or_else(|| panic!("{} has no sample", row[0])).split('|').collect();
            let source: usize = sample[1].parse().unwrap();
            for (client, (path, _request)) in CLIENTS.into_iter().enumerate() {
                // Each API wraps earlier reasoning in its own way, which the tests of conversations cover.
                if row[1 + client] == "–" || (client != source && row[0].contains("thought")) {
                    continue;
                }
                let with = request(source, client, sample[2], sample[3]);
                let without = request(source, client, "", "");
                if client != source && with == without {
                    continue;
                }
                let before = match plain.remove(&(source, client)) {
                    Some(known) => known,
                    None => forwarded(&stage, path, without, answer).await,
                };
                let sent = forwarded(&stage, path, with, answer).await;
                if before.is_err() || sent.is_err() || sent == before {
                    failures.push(format!("{} from {path} to {dialect}: {sent:?}", row[0]));
                }
                plain.insert((source, client), before);
            }
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}
