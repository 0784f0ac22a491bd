//! Version 2 of Cohere's API, by the types of its Python SDK as of December 2026. Its messages are OpenAI's, nearly.

use serde_json::{Value, json};

use crate::adapter::json::{count, items, list, object, text};
use crate::adapter::{NO_PARAMETER, NOT_TAKEN, failure, functions, openai_messages};
use crate::canon::{
    Call, Embed, Facet, Fidelity, Format, Losses, Opening, Sequence, Stop, Thinking, ToolChoice, Unfit, Usage,
};
use crate::openai::{self, StreamFault};

/// What becomes of a facet at such a target.
pub(crate) const fn fidelity(facet: Facet) -> Fidelity {
    match facet {
        Facet::TopK | Facet::ThinkingOff | Facet::ThinkingAdaptive | Facet::ThinkingBudget => Fidelity::Kept,
        Facet::ToolChoiceNamed => Fidelity::Changed("this tool alone is offered, and must be called"),
        Facet::ToolStrict => Fidelity::Changed("holds for all tools at once"),
        Facet::Refusal => Fidelity::Changed("as text"),
        Facet::Audio | Facet::FileBytes | Facet::Answers | Facet::Logprobs => NOT_TAKEN,
        Facet::SpeakerName
        | Facet::ParallelTools
        | Facet::LogitBias
        | Facet::ThinkingEffort
        | Facet::User
        | Facet::Metadata
        | Facet::ServiceTier => NO_PARAMETER,
        alike => openai::chat::fidelity(alike),
    }
}

pub(crate) fn write_call(call: &Call, losses: &mut Losses) -> Result<Value, Unfit> {
    call.meet(fidelity, losses)?;
    let choice = match call.tool_choice {
        None | Some(ToolChoice::Auto) => None,
        Some(ToolChoice::None) => Some("NONE"),
        Some(ToolChoice::Any | ToolChoice::Named(_)) => Some("REQUIRED"),
    };
    Ok(object([
        ("model", json!(call.model)),
        ("stream", json!(call.stream)),
        ("messages", openai_messages(call, losses)?.iter().map(message).collect()),
        ("tools", functions(call)),
        ("tool_choice", json!(choice)),
        ("strict_tools", json!(call.tools.iter().any(|tool| tool.strict == Some(true)).then_some(true))),
        ("max_tokens", json!(call.max_tokens)),
        ("stop_sequences", list(call.stops.clone())),
        ("temperature", json!(call.sampling.temperature)),
        ("p", json!(call.sampling.top_p)),
        ("k", json!(call.sampling.top_k)),
        ("seed", json!(call.sampling.seed)),
        ("frequency_penalty", json!(call.sampling.frequency_penalty)),
        ("presence_penalty", json!(call.sampling.presence_penalty)),
        ("response_format", format(&call.format)),
        ("thinking", thinking(call.thinking)),
    ]))
}

/// The API demands to know what vectors are for; where the caller's API cannot say it, they are of documents.
pub(crate) fn write_embed(embed: &Embed, texts: Value) -> Value {
    let purpose = match embed.task.as_deref() {
        Some("RETRIEVAL_QUERY" | "CODE_RETRIEVAL_QUERY" | "QUESTION_ANSWERING" | "FACT_VERIFICATION") => {
            "search_query"
        }
        Some("CLASSIFICATION") => "classification",
        Some("CLUSTERING" | "SEMANTIC_SIMILARITY") => "clustering",
        Some(_) | None => "search_document",
    };
    object([
        ("model", json!(embed.model)),
        ("texts", texts),
        ("input_type", json!(purpose)),
        ("embedding_types", json!(["float"])),
        ("output_dimension", json!(embed.dimensions)),
        ("truncate", json!("NONE")),
    ])
}

pub(crate) fn read_answer(body: &Value, said: &mut Sequence) -> Result<(), StreamFault> {
    said.say(Opening::Thought, text(body, "/message/tool_plan"))?;
    items(body, "/message/content").iter().try_for_each(|block| prose(block, said))?;
    for (index, call) in items(body, "/message/tool_calls").iter().enumerate() {
        tool_call(&index.to_string(), call, said)?;
    }
    finish(body, said)
}

pub(crate) fn read_event(event: &Value, said: &mut Sequence) -> Result<(), StreamFault> {
    let (key, at) = (count(event, "/index").unwrap_or_default().to_string(), |pointer| {
        event.pointer(pointer).unwrap_or(&Value::Null)
    });
    match text(event, "/type") {
        "content-start" | "content-delta" => prose(at("/delta/message/content"), said)?,
        "tool-plan-delta" => said.say(Opening::Thought, text(event, "/delta/message/tool_plan"))?,
        "tool-call-start" | "tool-call-delta" => tool_call(&key, at("/delta/message/tool_calls"), said)?,
        "tool-call-end" => said.close(&key),
        "message-end" => finish(at("/delta"), said)?,
        _other => {}
    }
    Ok(())
}

/// What the model said beside its calls is their plan.
fn message(message: &Value) -> Value {
    let member = |name| message.get(name).cloned().unwrap_or_default();
    let name = if message.get("tool_calls").is_some() && member("content").is_string() {
        "tool_plan"
    } else {
        "content"
    };
    object([
        ("role", member("role")),
        (name, member("content")),
        ("tool_calls", member("tool_calls")),
        ("tool_call_id", member("tool_call_id")),
    ])
}

fn format(format: &Format) -> Value {
    match format {
        Format::Text => Value::Null,
        Format::Json => json!({"type": "json_object"}),
        Format::Schema(of) => json!({"type": "json_object", "json_schema": of.schema}),
    }
}

fn thinking(thinking: Option<Thinking>) -> Value {
    match thinking {
        None | Some(Thinking::Effort(_)) => Value::Null,
        Some(Thinking::Off) => json!({"type": "disabled"}),
        Some(Thinking::Adaptive) => json!({"type": "enabled"}),
        Some(Thinking::Budget(tokens)) => json!({"type": "enabled", "token_budget": tokens}),
    }
}

fn prose(block: &Value, said: &mut Sequence) -> Result<(), StreamFault> {
    said.say(Opening::Thought, text(block, "/thinking"))?;
    said.say(Opening::Text, text(block, "/text"))
}

fn tool_call(key: &str, call: &Value, said: &mut Sequence) -> Result<(), StreamFault> {
    said.call(key, text(call, "/id"), text(call, "/function/name"))?;
    said.arguments(key, text(call, "/function/arguments"))
}

/// Billed units leave out the tokens of Cohere's own template.
fn finish(body: &Value, said: &mut Sequence) -> Result<(), StreamFault> {
    let usage = |of| {
        let [input, output] =
            ["input", "output"].map(|side| count(body, &format!("/usage/{of}/{side}_tokens")));
        Some(Usage { input: input?, output: output?, ..Usage::default() })
    };
    said.used(["billed_units", "tokens"].into_iter().find_map(usage));
    said.stop(match text(body, "/finish_reason") {
        "COMPLETE" => Stop::End,
        "STOP_SEQUENCE" => Stop::Sequence(None),
        "MAX_TOKENS" => Stop::Length,
        "TOOL_CALL" => Stop::Tools,
        "" => return Err(StreamFault::Malformed),
        other => {
            return Err(failure(
                format!("the model stopped with {other} {}", text(body, "/error")),
                (other == "TIMEOUT").then_some(504),
            ));
        }
    });
    said.end();
    Ok(())
}
