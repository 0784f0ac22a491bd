//! Hosted tools and reported costs through a peer under a strict budget, also when the client leaves early.

use serde_json::{Value, json};

use crate::stage::{EVENTS, JSON, OpenResponse, TwoEdgeSetup, UpstreamBody, catalog};

const RESPONSES: &str = "/v1/responses";
const CHAT: &str = "/v1/chat/completions";

/// Tokens are free, and the fees are in nano-dollars.
const TOOL_MODEL: &str = "dialect: responses, output_cap: 50, context: 1000, price: {input: 0, output: 0, tools: \
    {code_execution: 0.000000300, file_search: 0.000000025, image_generation: 0.000002000, \
    image_generation_low: 0.000000100, other: 0.000000007, grounded_prompt: 0.000000035}}";

#[tokio::test]
async fn a_priced_tool_is_sent_held_and_charged_by_its_unit() {
    let stage = start(TOOL_MODEL).await;
    let cases = [
        (json!({"type": "file_search"}), "", 3 * 25),
        (json!({"type": "code_interpreter", "container": {"type": "auto"}}), "", 300),
        (
            json!({"type": "code_interpreter", "container": {"type": "auto", "memory_limit": "16g"}}),
            "",
            16 * 300,
        ),
        (json!({"type": "image_generation"}), "low", 3 * 100),
        (json!({"type": "image_generation"}), "medium", 3 * 2_000),
        (json!({"type": "web_search"}), "", 35),
        (json!({"type": "novel"}), "", 3 * 7),
    ];
    for (nth, (tool, quality, cost)) in (1..).zip(cases) {
        let call = json!({"type": format!("{}_call", tool["type"].as_str().unwrap()), "quality": quality});
        let usage = json!({"input_tokens": 10, "output_tokens": 2, "cost": 5});
        let answer = json!({"status": "completed", "output": [call, call, call], "usage": usage});
        let request = json!({"model": "m", "input": "hi", "tools": [tool]}).to_string();
        let (_told, sent) = stage.exchange(stage.post(RESPONSES, request), JSON, answer.to_string()).await;
        assert_eq!(serde_json::from_slice::<Value>(sent.body()).unwrap()["tools"][0], tool);
        let receipt = stage.receipt(nth).await;
        assert_eq!((receipt.cost.0, receipt.charges[0].overrun.0), (cost, 0), "{tool}");
    }
}

#[tokio::test]
async fn a_client_that_leaves_with_an_image_pays_for_it() {
    let stage = start(TOOL_MODEL).await;
    let request =
        json!({"model": "m", "input": "hi", "stream": true, "tools": [{"type": "image_generation"}]});
    let done = json!({"type": "response.output_item.done", "item": {"type": "image_generation_call", "result": "AAAA"}});
    let receipt = leave_after(&stage, RESPONSES, &request, &[done], "AAAA").await;
    assert!(receipt.cost.0 == 2_000 && receipt.estimated && receipt.usage.input.0 > 0, "{receipt:?}");
}

#[tokio::test]
async fn a_reported_cost_is_the_charge_even_if_the_end_marker_never_comes() {
    let stage = start("output_cap: 50, price: {input: 0.001, output: 0.01, reported_cost: true}").await;
    let mut request = json!({"model": "m", "messages": [{"role": "user", "content": "hi"}]});
    let whole = request.to_string();
    (request["stream"], request["stream_options"]) = (json!(true), json!({"include_usage": true}));
    let choices = json!([{"delta": {"content": "a"}, "finish_reason": "stop"}]);
    let usage = json!({"prompt_tokens": 10, "completion_tokens": 40, "cost": 77e-9});
    let events = [json!({"choices": choices}), json!({"choices": [], "usage": usage})];
    let receipt = leave_after(&stage, CHAT, &request, &events, "prompt_tokens").await;
    assert_eq!((receipt.cost.0, receipt.usage.output.0, receipt.estimated), (77, 40, false));
    let without_cost = json!({"choices": choices, "usage": {"prompt_tokens": 10, "completion_tokens": 2}});
    stage.exchange(stage.post(CHAT, whole), JSON, without_cost.to_string()).await;
    assert_eq!(stage.receipt(2).await.cost.0, 30);
}

#[tokio::test]
async fn a_tool_that_a_message_defines_needs_a_price_too() {
    let stage = start(&TOOL_MODEL.replace("responses", "anthropic")).await;
    let request = |tool: &str| {
        let block = json!({"type": "tool_addition", "tool": {"type": "tool_definition", "definition": {"type": tool}}});
        let messages = json!([{"role": "user", "content": "hi"}, {"role": "system", "content": [block]}]);
        stage.post("/v1/messages", json!({"model": "m", "max_tokens": 5, "messages": messages}).to_string())
    };
    let refused = stage.send(request("advisor_20260301")).await;
    assert!(refused.status == 400 && refused.text().contains("messages[1]"), "{refused:?}");
    let answer = json!({"content": [{"type": "server_tool_use", "name": "bash_code_execution"}], "usage": {"input_tokens": 9}});
    let (told, _sent) = stage.exchange(request("code_execution_20260120"), JSON, answer.to_string()).await;
    assert_eq!(told.headers["x-portolan-cost"].to_str().unwrap().trim_end_matches('0'), "0.0000003");
}

#[tokio::test]
async fn a_stream_that_the_edge_stops_pays_for_the_usage_and_tools_that_its_peer_saw() {
    let stage = start(&TOOL_MODEL.replace("responses", "anthropic")).await;
    let request = json!({"model": "m", "stream": true, "messages": [{"role": "user", "content": "hi"}]});
    let content = json!([{"type": "web_search_tool_result"}, {"type": "text", "text": "found"}]);
    let first =
        json!({"type": "message_start", "message": {"content": content, "usage": {"input_tokens": 900}}});
    let (mut response, body) = Box::pin(open_stream(&stage, CHAT, &request, &[first])).await;
    response.until("found").await;
    // No block has this index, so the event cannot be translated.
    body.write(format!("data: {}\n\n", json!({"type": "content_block_stop", "index": 9})));
    response.until("upstream_invalid").await;
    let receipt = stage.receipt(1).await;
    assert_eq!((receipt.usage.input.0, receipt.cost.0), (900, 35), "{receipt:?}");
}

#[test]
fn a_model_has_the_tool_fees_of_its_preset_except_those_that_it_names() {
    use base::HostedTool::{Advisor, FileSearch, ImageGenerationLow};
    let catalog = catalog(
        "providers: [{name: p, preset: openai, base_url: 'http://127.0.0.1:1'}]\n\
         models: [{name: m, provider: p, price: {input: 1, output: 1, tools: {image_generation: 0.1}}}]",
    );
    let mut model = catalog.models.get("m").unwrap().clone();
    model.inherit_pricing(catalog.providers.get("p").unwrap());
    let price = &model.price.unwrap().versions[0];
    let fees = [FileSearch, ImageGenerationLow, Advisor].map(|tool| price.extras.fee(tool).map(|fee| fee.0));
    assert_eq!((fees, price.prices_searches()), ([Some(2_500_000), Some(100_000_000), None], true));
}

async fn start(model: &str) -> TwoEdgeSetup {
    let stage = Box::pin(TwoEdgeSetup::start(model)).await;
    stage.use_newest_level();
    stage
}

/// The receipt of a stream whose client leaves at `marker`, while the upstream stays silent after `events`.
async fn leave_after(
    stage: &TwoEdgeSetup,
    path: &str,
    request: &Value,
    events: &[Value],
    marker: &str,
) -> wire::ledger::Receipt {
    let (mut response, _body) = Box::pin(open_stream(stage, path, request, events)).await;
    response.until(marker).await;
    drop(response);
    stage.receipt(1).await
}

async fn open_stream(
    stage: &TwoEdgeSetup,
    path: &str,
    request: &Value,
    events: &[Value],
) -> (OpenResponse, UpstreamBody) {
    let serving = async {
        let (_request, body) = stage.next_request().await.answer(EVENTS);
        for event in events {
            body.write(format!("data: {event}\n\n"));
        }
        body
    };
    tokio::join!(Box::pin(stage.open(stage.post(path, request.to_string()))), serving)
}
