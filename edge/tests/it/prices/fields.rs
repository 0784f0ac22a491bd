//! Request fields that affect the price: the upstream request, the losses reported to the client, the hold and the
//! charge.

use base::{NanoUsd, ServiceTier};
use edge_core::plan::RouteTable;
use serde_json::{Value, json};
use wire::catalog::Model;

use crate::stage::{EVENTS, JSON, PRICE, TwoEdgeSetup, catalog};

const CHAT: &str = "/v1/chat/completions";
const MESSAGES: &str = "/v1/messages";
const GENERATE: &str = "/v1beta/models/m:generateContent";
const LIMITS: &str = "output_cap: 50, context: 1000";

/// An input token costs 1 nano-dollar and an output token 10, so 10 input and 2 output tokens cost 30 at the standard
/// tier.
const TIERED: &str = "price: {input: 0.001, output: 0.01, web_search: 0.000001, \
                      service_tiers: {flex: {times: 0.5}, priority: {times: 3}, fast: {times: 2}}}";

#[tokio::test]
async fn a_field_without_a_price_is_dropped_and_reported() {
    let mut rig = Rig::start(PRICE).await;
    let function = json!({"type": "function", "function": {"name": "web_search"}});
    for (fields, lost, left) in [
        (json!({"service_tier": "priority"}), "service_tier", json!({})),
        (json!({"service_tier": "scale"}), "service_tier", json!({})),
        (json!({"models": ["dear"]}), "models", json!({})),
        (json!({"plugins": [{"id": "web"}]}), "plugins", json!({})),
        (json!({"web_search_options": {}}), "web_search_options", json!({})),
        (
            json!({"extra_body": {"model": "dear", "x": 1}}),
            "extra_body.model",
            json!({"extra_body": {"x": 1}}),
        ),
        (json!({"max_tokens": 0}), "max_tokens", json!({"max_tokens": 50})),
        (json!({"tools": [{"type": "browser_search"}, function]}), "tools[0]", json!({"tools": [function]})),
        (json!({"tools": [{"type": "web_search"}], "tool_choice": "required"}), "tools[0]", json!({})),
        (json!({"service_tier": "flex", "models": []}), "", json!({"service_tier": "flex", "models": []})),
    ] {
        let seen = rig.call(CHAT, &fields, completion(None)).await;
        assert_eq!((seen.sent, seen.lost.as_str(), seen.cost), (request(CHAT, &left), lost, 30), "{fields}");
    }
}

#[tokio::test]
async fn anthropics_and_geminis_own_fields_without_a_price_are_dropped_too() {
    let mut rig = Rig::start(&format!("{PRICE}, dialect: anthropic")).await;
    let search = json!({"type": "web_search_20250305", "name": "s"});
    let bash = json!({"type": "bash_20250124"});
    let forced = json!({"tools": [bash, search], "tool_choice": {"type": "tool", "name": "s"}});
    for (fields, lost, left) in [
        (json!({"speed": "fast"}), "speed", json!({})),
        (json!({"fallbacks": "default"}), "fallbacks", json!({})),
        (json!({"tools": [{"type": "advisor_20260301", "model": "dear"}]}), "tools[0]", json!({})),
        (forced, "tools[1] tool_choice", json!({"tools": [bash]})),
        (
            json!({"inference_geo": "us", "max_tokens": 0}),
            "",
            json!({"inference_geo": "us", "max_tokens": 0}),
        ),
    ] {
        let seen = rig.call(MESSAGES, &fields, message(&json!({}))).await;
        assert_eq!((seen.sent, seen.lost.as_str()), (request(MESSAGES, &left), lost), "{fields}");
    }
    let mut rig = Rig::start(&format!("{PRICE}, dialect: gemini")).await;
    let capped = json!({"generationConfig": {"maxOutputTokens": 50}});
    for (fields, lost, left) in [
        (json!({"service_tier": "PRIORITY"}), "service_tier", json!({})),
        (json!({"tools": {"google_search": {}}}), "tools[0].google_search", json!({})),
        (
            json!({"tools": [{"googleMaps": {}, "urlContext": {}}]}),
            "tools[0].googleMaps",
            json!({"tools": [{"urlContext": {}}]}),
        ),
        (json!({"generationConfig": {"maxOutputTokens": 0}}), "generationConfig.maxOutputTokens", capped),
    ] {
        let seen = rig.call(GENERATE, &fields, generated(&json!({}))).await;
        assert_eq!((seen.sent, seen.lost.as_str()), (request(GENERATE, &left), lost), "{fields}");
    }
}

#[tokio::test]
async fn an_operator_can_refuse_unpriced_fields_and_allow_some() {
    let mut rig = Rig::start(&format!("{PRICE}, request: {{unpriced: refuse, allow: [models]}}")).await;
    let seen = rig.call(CHAT, &json!({"models": ["dear"]}), completion(None)).await;
    assert_eq!((&seen.sent["models"], seen.lost.as_str()), (&json!(["dear"]), ""));
    for path in [CHAT, MESSAGES] {
        let body = request(path, &json!({"service_tier": "priority"})).to_string();
        let refused = rig.stage.send(rig.stage.post(path, body)).await;
        assert!(refused.status == 400 && refused.text().contains("`service_tier` can change"), "{refused:?}");
    }
    assert!(rig.stage.has_no_request().await);
}

#[test]
fn fields_that_name_a_model_are_withheld_beside_a_private_one() {
    use wire::catalog::UnpricedAction::{Allow, Drop};
    let model = |name: &str, host: &str, more: &str| {
        let replicas = format!("[{{name: {name}, region: there, url: 'http://{host}'}}]");
        format!(
            "{{name: {name}, {more}{PRICE}, {LIMITS}, request: {{unpriced: allow}}, replicas: {replicas}}}"
        )
    };
    let models =
        [model("shared", "a", ""), model("tuned", "a", "tenants: [other], "), model("apart", "b", "")];
    let catalog = catalog(&format!("models: [{}]", models.join(", ")));
    let table = RouteTable::compile(&catalog, &"here".parse().unwrap());
    for (name, action) in [("shared", Drop), ("tuned", Allow), ("apart", Allow)] {
        let request = &table.model(name).unwrap().model.request;
        let actions = ["models", "fallbacks", "web_search"].map(|field| request.unpriced.action_for(field));
        assert_eq!(actions, [action, action, Allow], "{name}");
        assert_eq!(request.remove.contains("lora_path"), action == Drop, "{name}");
    }
}

#[tokio::test]
async fn the_choice_of_an_adapter_is_sent_unless_the_model_removes_it() {
    for (more, sent, lost) in
        [("", json!("tuned"), ""), (", request: {remove: [lora_path]}", Value::Null, "lora_path")]
    {
        let mut rig = Rig::start(&format!("{PRICE}{more}")).await;
        let seen = rig.call(CHAT, &json!({"lora_path": "tuned"}), completion(None)).await;
        assert_eq!((&seen.sent["lora_path"], seen.lost.as_str()), (&sent, lost));
    }
}

#[tokio::test]
async fn a_priced_tier_is_sent_and_charged_as_the_response_names_it() {
    let mut rig = Rig::start(TIERED).await;
    for (path, asked, sent, served, cost) in [
        (CHAT, json!("fast"), "fast", Some("priority"), 90),
        (CHAT, json!("priority"), "priority", Some("default"), 30),
        (CHAT, json!("priority"), "priority", None, 90),
        (CHAT, json!("flex"), "flex", Some("flex"), 15),
        (CHAT, json!("auto"), "default", None, 30),
        (CHAT, Value::Null, "default", None, 30),
        (GENERATE, json!("priority"), "priority", Some("priority"), 90),
    ] {
        let seen = rig.call(path, &json!({"service_tier": asked}), completion(served)).await;
        assert_eq!(
            (&seen.sent["service_tier"], seen.lost.as_str(), seen.cost),
            (&json!(sent), "", cost),
            "{asked}"
        );
    }
    let mut last = completion(Some("flex"));
    last["choices"] = json!([{"index": 0, "delta": {"content": "a"}, "finish_reason": "stop"}]);
    let seen = rig.stream(CHAT, &json!({"service_tier": "priority"}), &[last]).await;
    assert_eq!((seen.cost, seen.tier), (15, Some(ServiceTier::Flex)));
}

#[tokio::test]
async fn the_surcharge_of_a_geography_is_charged_as_the_response_names_it() {
    let mut rig = Rig::start(&format!("{TIERED}, dialect: anthropic, request: {{unpriced: refuse}}")).await;
    let us = json!({"inference_geo": "us"});
    assert_eq!(rig.call(MESSAGES, &us, message(&us)).await.cost, 30, "an older receipt cannot state it");
    rig.stage.use_newest_level();
    for (asked, served, cost) in [
        (json!({"inference_geo": "us"}), json!({"inference_geo": "us"}), 33),
        (json!({"inference_geo": "us"}), json!({}), 33),
        (json!({"inference_geo": "us"}), json!({"inference_geo": "global"}), 30),
        (
            json!({"inference_geo": "us", "speed": "fast"}),
            json!({"inference_geo": "us", "speed": "fast"}),
            66,
        ),
        (json!({}), json!({"inference_geo": "us"}), 33),
        (json!({}), json!({"inference_geo": "not_available"}), 30),
    ] {
        assert_eq!(rig.call(MESSAGES, &asked, message(&served)).await.cost, cost, "{asked} {served}");
    }
    let start =
        json!({"type": "message_start", "message": {"usage": {"input_tokens": 10, "inference_geo": "us"}}});
    let end =
        json!({"type": "message_delta", "delta": {"stop_reason": "end_turn"}, "usage": {"output_tokens": 2}});
    assert_eq!(rig.stream(MESSAGES, &json!({}), &[start, end]).await.cost, 33);
    assert_eq!(rig.stage.receipt(rig.receipts).await.usage.regional, Some(true));
}

#[tokio::test]
async fn a_hold_covers_the_geography_that_a_request_an_operator_or_a_workspace_chooses() {
    for (model, fields) in [
        ("upstream_model: other", json!({"inference_geo": "us"})),
        ("request: {set: {inference_geo: us}}", json!({})),
        ("upstream_model: claude-opus-5", json!({})),
    ] {
        let mut rig =
            Rig::start(&format!("price: {{input: 0, output: 0.01}}, dialect: anthropic, {model}")).await;
        rig.stage.use_newest_level();
        rig.call(MESSAGES, &fields, message(&json!({"output_tokens": 5, "inference_geo": "us"}))).await;
        let receipt = rig.stage.receipt(1).await;
        assert_eq!((receipt.cost.0, receipt.charges[0].overrun.0), (55, 0), "{model}");
    }
}

#[tokio::test]
async fn a_priced_tier_survives_conversion_in_both_directions() {
    let response = json!({"status": "completed", "service_tier": "flex", "usage": {"input_tokens": 10, "output_tokens": 2},
        "output": [{"type": "message", "content": [{"text": "a"}]}]});
    let conversed = json!({"output": {"message": {"content": [{"text": "a"}]}}, "stopReason": "end_turn",
        "serviceTier": {"type": "flex"}, "usage": {"inputTokens": 10, "outputTokens": 2}});
    let gemini = generated(&json!({"serviceTier": "flex"}));
    let completed = json!({"type": "response.completed", "response": response});
    for (dialect, member, answer, event) in [
        ("responses", "/service_tier", response, Some(completed)),
        ("bedrock", "/serviceTier/type", conversed, None),
        ("gemini", "/serviceTier", gemini.clone(), Some(gemini)),
    ] {
        let mut rig = Rig::start(&format!("{TIERED}, dialect: {dialect}")).await;
        let fields = json!({"service_tier": "priority", "max_tokens": 20});
        let mut all = vec![rig.call(CHAT, &fields, answer).await];
        if let Some(event) = event {
            all.push(rig.stream(CHAT, &fields, &[event]).await);
        }
        for seen in all {
            let sent = seen.sent.pointer(member);
            assert_eq!(
                (sent, seen.lost.as_str(), seen.cost),
                (Some(&json!("priority")), "", 15),
                "{dialect}"
            );
        }
    }
}

#[tokio::test]
async fn searches_fast_mode_long_caching_and_compaction_are_charged() {
    let mut rig = Rig::start(&format!("{TIERED}, dialect: anthropic")).await;
    let fields = json!({"speed": "fast", "tools": [{"type": "web_search_20250305", "name": "s"}]});
    let first = json!({"speed": "fast", "cache_creation_input_tokens": 5, "cache_creation": {"ephemeral_1h_input_tokens": 4}});
    let last = json!({"output_tokens": 2, "server_tool_use": {"web_search_requests": 3}, "iterations": [
        {"type": "compaction", "input_tokens": 100, "output_tokens": 7}, {"type": "message", "input_tokens": 10, "output_tokens": 2}]});
    let events = [
        json!({"type": "message_start", "message": message(&first)}),
        json!({"type": "message_delta", "delta": {"stop_reason": "end_turn"}, "usage": last}),
        json!({"type": "message_stop"}),
    ];
    let whole = rig.call(MESSAGES, &fields, message(&merged(first, &last))).await;
    for seen in [whole, rig.stream(MESSAGES, &fields, &events).await] {
        assert_eq!((&seen.sent["speed"], &seen.sent["tools"][0]["max_uses"]), (&json!("fast"), &json!(5)));
        assert_eq!(
            (seen.lost.as_str(), seen.cost),
            ("tools[0].max_uses", 2 * (110 + 1 + 4 * 2 + 9 * 10) + 3_000)
        );
    }
}

#[tokio::test]
async fn geminis_images_and_allowed_searches_are_charged() {
    let price = "price: {input: 0.001, output: 0.01, image_output: 0.1, web_search: 0.000001}";
    let mut rig = Rig::start(&format!("{price}, dialect: gemini, request: {{allow: [web_search]}}")).await;
    let mut answer = generated(&json!({"candidatesTokensDetails": [{"modality": "IMAGE", "tokenCount": 1}]}));
    answer["candidates"][0]["groundingMetadata"] = json!({"webSearchQueries": ["a", "", "b"]});
    let seen = rig.call(GENERATE, &json!({"tools": [{"googleSearch": {}}]}), answer).await;
    assert_eq!((seen.lost.as_str(), seen.cost), ("", 10 + 10 + 100 + 2_000));
}

#[tokio::test]
async fn each_extra_is_held_before_the_request_is_sent() {
    let hour = json!({"type": "ephemeral", "ttl": "1h"});
    let compact = |from| json!({"context_management": {"edits": [{"type": "compact_20260112", "trigger": {"value": from}}]}});
    let price = "price: {input: 0.001, output: 0, web_search: 0.000001, service_tiers: {fast: {times: 2}}}";
    let long = json!({"system": "x".repeat(2_000)});
    for (fields, fits) in [
        (compact(50_000), true),
        (compact(500), false),
        (json!({"speed": "fast"}), false),
        (json!({"cache_control": hour}), false),
        (json!({"tools": [{"type": "web_search_20250305", "max_uses": 1}]}), false),
    ] {
        let model = format!("{price}, {LIMITS}, dialect: anthropic");
        let stage = TwoEdgeSetup::with(&model, "http", 1_500, |_config| {}).await;
        let body = request(MESSAGES, &merged(fields.clone(), &long)).to_string();
        let answer = match fits {
            true => stage.exchange(stage.post(MESSAGES, body), JSON, message(&json!({})).to_string()).await.0,
            false => stage.send(stage.post(MESSAGES, body)).await,
        };
        assert_eq!(answer.status, if fits { 200 } else { 402 }, "{fields}");
    }
}

#[test]
fn an_image_is_bounded_by_the_setting_or_else_the_family_within_the_context() {
    for (fields, most) in [
        ("upstream_model: eu.anthropic.Claude-sonnet-4-6", 4_800),
        ("upstream_model: gemini-3-flash", 4_400),
        ("upstream_model: gpt-4o-2024-08-06", 1_445),
        ("upstream_model: gpt-4o-mini", 48_169),
        ("upstream_model: gpt-5.5, context: 20000", 20_000),
        ("upstream_model: gpt-5.5, image_tokens: 900", 900),
        ("upstream_model: my-deployment", 48_169),
    ] {
        assert_eq!(hosted("openai", fields).image_bound().0, most, "{fields}");
    }
}

#[test]
fn an_offered_model_has_the_default_prices_of_its_provider() {
    let model = hosted("anthropic", &format!("{PRICE}, {LIMITS}, dialect: anthropic"));
    let price = &model.price.unwrap().versions[0];
    let fast = price.service_price(ServiceTier::Fast).unwrap().rates;
    assert_eq!((fast.output.0, fast.web_search), (2 * price.rates.output.0, Some(NanoUsd(10_000_000))));
}

/// A model of a provider with this preset, as an edge offers it.
fn hosted(preset: &str, fields: &str) -> Model {
    let catalog = catalog(&format!(
        "providers: [{{name: p, preset: {preset}, base_url: 'http://127.0.0.1:1'}}]\nmodels: [{{name: m, provider: p, {fields}}}]"
    ));
    let offers = RouteTable::compile(&catalog, &"here".parse().unwrap());
    offers.find("m").unwrap().candidates().next().unwrap().model.clone()
}

/// A model, and the number of its receipts.
struct Rig {
    stage: TwoEdgeSetup,
    receipts: usize,
}

/// One request as the server, the caller and the ledger saw it.
struct Seen {
    sent: Value,
    /// The paths of the fields reported as lost, separated by blanks.
    lost: String,
    cost: u64,
    tier: Option<ServiceTier>,
}

impl Rig {
    async fn start(model: &str) -> Self {
        let stage = TwoEdgeSetup::start(&format!("{model}, {LIMITS}")).await;
        // Below level 2 a peer's report has no tier, searches or cache lifetimes.
        Self { stage, receipts: 0 }
    }

    async fn call(&mut self, path: &str, fields: &Value, answer: Value) -> Seen {
        self.exchange(path, &request(path, fields), JSON, answer.to_string()).await
    }

    async fn stream(&mut self, path: &str, fields: &Value, events: &[Value]) -> Seen {
        let body = merged(request(path, fields), &json!({"stream": true}));
        self.exchange(path, &body, EVENTS, events.iter().map(|event| format!("data: {event}\n\n")).collect())
            .await
    }

    async fn exchange(&mut self, path: &str, body: &Value, kind: &str, answer: String) -> Seen {
        let (told, sent) = self.stage.exchange(self.stage.post(path, body.to_string()), kind, answer).await;
        assert_eq!(told.status, 200, "{told:?}");
        self.receipts += 1;
        let receipt = self.stage.receipt(self.receipts).await;
        let lost = told.headers.get("x-portolan-lost").map_or("", |lost| lost.to_str().unwrap());
        let paths: Vec<_> = lost.split("; ").filter_map(|loss| loss.split(' ').next()).collect();
        let sent = serde_json::from_slice(sent.body()).unwrap();
        Seen { sent, lost: paths.join(" "), cost: receipt.cost.0, tier: receipt.usage.service_tier }
    }
}

fn request(path: &str, fields: &Value) -> Value {
    let plain = match path {
        GENERATE => {
            json!({"contents": [{"role": "user", "parts": [{"text": "hi"}]}], "generationConfig": {"maxOutputTokens": 5}})
        }
        _messages => json!({"model": "m", "max_tokens": 5, "messages": [{"role": "user", "content": "hi"}]}),
    };
    merged(plain, fields)
}

fn completion(tier: Option<&str>) -> Value {
    json!({"choices": [{"index": 0, "message": {"role": "assistant", "content": "a"}, "finish_reason": "stop"}],
        "service_tier": tier, "usage": {"prompt_tokens": 10, "completion_tokens": 2}})
}

fn message(usage: &Value) -> Value {
    let usage = merged(json!({"input_tokens": 10, "output_tokens": 2}), usage);
    json!({"type": "message", "content": [{"type": "text", "text": "a"}], "stop_reason": "end_turn", "usage": usage})
}

fn generated(usage: &Value) -> Value {
    let usage = merged(json!({"promptTokenCount": 10, "candidatesTokenCount": 2}), usage);
    json!({"candidates": [{"content": {"parts": [{"text": "a"}]}, "finishReason": "STOP"}], "usageMetadata": usage})
}

fn merged(mut object: Value, more: &Value) -> Value {
    object.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    object
}
