//! Checks of models that generate text: streaming, the output cap and tools.

use serde_json::{Value, json};
use wire::catalog::{Dialect, Operation};

use super::caller::ModelCaller;
use super::requests::{merged, output_cap, with_text};
use super::{Checked, Verdict};

/// The cap that the model is asked to exceed. It is the lowest that every API accepts.
const SMALL_CAP: u64 = 16;
/// The cap of a tool call, and of one that follows reasoning.
const TOOL_CAPS: (u64, u64) = (128, 1_024);
const TOOL_NAME: &str = "get_weather";

pub(super) async fn streaming(caller: &mut ModelCaller<'_>) -> Checked {
    const FIX: &str =
        "check that the server streams, and that no proxy before it cuts or rewrites event streams";
    let sent = caller.send(&json!({"stream": true, "stream_options": {"include_usage": true}})).await;
    let answer = sent.map_err(|problem| problem.verdict(FIX))?;
    let completion = answer.completion();
    let request = answer.receipt.request;
    completion.check().map_err(|why| Verdict::fail(format!("the stream {why}"), FIX).of(request))?;
    Ok(Verdict::pass(format!("a complete stream of {} events", answer.documents().len())).of(request))
}

pub(super) async fn output_cap_holds(caller: &mut ModelCaller<'_>) -> Checked {
    const FIX: &str = "holds rely on the cap; set `request.cap_field` to the field that the server reads, or fix the server";
    let prompt = match caller.operation {
        Operation::Chat => "Count from 1 to 60, with a comma after each number.",
        _completions => "1, 2, 3, 4, 5, 6, 7, 8,",
    };
    let cap = json!({"max_tokens": output_cap(caller.model, SMALL_CAP)});
    let sent = caller.send(&merged(with_text(caller.operation, prompt), cap)).await;
    let answer = sent.map_err(|problem| problem.verdict(FIX))?;
    let completion = answer.completion();
    let receipt = &answer.receipt;
    let cap = answer.bound.output.map_or(SMALL_CAP, |cap| cap.0);
    // A word has at least one token, whatever the upstream reports.
    let words = completion.text.split_whitespace().count() as u64;
    let written = if receipt.estimated { words } else { receipt.usage.output.0.max(words) };
    let verdict = if written > cap {
        // The billing check would report the same call again.
        caller.billed.pop();
        Verdict::fail(format!("the upstream wrote {written} tokens or more under a cap of {cap}"), FIX)
    } else if completion.is_capped {
        Verdict::pass(format!("the answer stopped at the cap of {cap} tokens"))
    } else {
        Verdict::skipped(format!("the answer ended by itself within the cap of {cap} tokens"))
    };
    Ok(verdict.of(receipt.request))
}

/// Asks for a tool call, and sends its result back.
pub(super) async fn tools(caller: &mut ModelCaller<'_>) -> Checked {
    const FIX: &str = "enable tool calls at the server, or set `traits: {tools: false}` so that routes send tools elsewhere";
    let snapshot = caller.store.load();
    let provider = caller.model.provider.as_ref().and_then(|name| snapshot.catalog().providers.get(name));
    let traits = caller.model.resolved_traits(provider);
    if !traits.accepts_tools() || caller.model.dialect == Dialect::Mapped {
        return Ok(Verdict::skipped("the model takes no tools"));
    }
    let cap = output_cap(
        caller.model,
        if traits.reasons_by_default == Some(true) { TOOL_CAPS.1 } else { TOOL_CAPS.0 },
    );
    let parameters =
        json!({"type": "object", "properties": {"city": {"type": "string"}}, "required": ["city"]});
    let function =
        json!({"name": TOOL_NAME, "description": "Returns the weather in a city.", "parameters": parameters});
    let tools = json!([{"type": "function", "function": function}]);
    let question = json!({"role": "user", "content": "Use the tool to get the weather in Lisbon."});
    let request =
        json!({"messages": [question], "tools": tools, "tool_choice": "required", "max_tokens": cap});
    let answer = caller.send(&request).await.map_err(|problem| problem.verdict(FIX))?;
    let completion = answer.completion();
    let request = answer.receipt.request;
    let call = match completion.tool_calls.first() {
        None if completion.is_capped => Err(format!("wrote {cap} tokens without a tool call")),
        None => Err("called no tool although one was required".to_owned()),
        Some(call) => check_call(call).map(|()| call).map_err(str::to_owned),
    };
    let call = call.map_err(|why| Verdict::fail(format!("the model {why}"), FIX).of(request))?;
    let asked = json!({"role": "assistant", "content": null, "tool_calls": [call]});
    let result = json!({"role": "tool", "tool_call_id": call.get("id"), "content": "Sunny, 21 degrees."});
    let sent = caller.send(&json!({"messages": [question, asked, result], "tools": tools})).await;
    sent.map_err(|problem| {
        problem.verdict(
            "the upstream rejects a tool's result; check the server's chat template and the model's `traits`",
        )
    })?;
    Ok(Verdict::pass("the model called the tool and accepted its result").of(request))
}

fn check_call(call: &Value) -> Result<(), &'static str> {
    let text = |pointer| call.pointer(pointer).and_then(Value::as_str).unwrap_or_default();
    let arguments: Value = serde_json::from_str(text("/function/arguments")).unwrap_or_default();
    if text("/function/name") != TOOL_NAME {
        Err("called a tool that was not offered")
    } else if text("/id").is_empty() {
        Err("made a tool call without an id")
    } else if !arguments.is_object() {
        Err("made a tool call whose arguments are not a JSON object")
    } else {
        Ok(())
    }
}
