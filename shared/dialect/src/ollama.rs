//! Ollama's native API (`/api/chat` and `/api/embed`), following the types of its Python SDK as of December 2026. A
//! non-streaming response has the same shape as a stream's last line.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};

use crate::adapter::values::{count, items, list, object, text};
use crate::adapter::{NO_PARAMETER, UNSUPPORTED, embedded_error, openai_functions, openai_messages};
use crate::canon::{
    ApiFeature, ChatCall, ConversionError, Effort, EventBuilder, FeatureSupport, LossReport, PartStart,
    ReasoningConfig, ReportedUsage, ResponseFormat, StopReason, ToolChoice,
};
use crate::openai::{self, StreamReadError};

/// Reads one response. Ollama's tool calls have no ids, so they are derived from the response id.
#[derive(Debug)]
pub(crate) struct OllamaReader {
    prefix: String,
    calls: u32,
}

/// Returns how an upstream of this API supports a feature.
pub(crate) const fn feature_support(feature: ApiFeature) -> FeatureSupport {
    match feature {
        ApiFeature::TopK
        | ApiFeature::MinP
        | ApiFeature::RepetitionPenalty
        | ApiFeature::ThinkingOff
        | ApiFeature::ThinkingAdaptive => FeatureSupport::Kept,
        ApiFeature::ToolChoiceNone => FeatureSupport::Changed("no tools are offered"),
        ApiFeature::ThinkingEffort => FeatureSupport::Changed("as low, medium or high"),
        ApiFeature::Refusal => FeatureSupport::Changed("as text"),
        ApiFeature::ThinkingBudget => FeatureSupport::Dropped("the model chooses how much to reason"),
        ApiFeature::ImageUrl
        | ApiFeature::Audio
        | ApiFeature::FileBytes
        | ApiFeature::ToolChoiceAny
        | ApiFeature::ToolChoiceNamed
        | ApiFeature::ToolChoiceSeveral
        | ApiFeature::Answers
        | ApiFeature::Logprobs => UNSUPPORTED,
        ApiFeature::SpeakerName
        | ApiFeature::ImageDetail
        | ApiFeature::ToolStrict
        | ApiFeature::ParallelTools
        | ApiFeature::LogitBias
        | ApiFeature::User
        | ApiFeature::Metadata
        | ApiFeature::ServiceTier => NO_PARAMETER,
        other_feature => openai::chat::feature_support(other_feature),
    }
}

pub(crate) fn write_call(call: &ChatCall, losses: &mut LossReport) -> Result<Value, ConversionError> {
    call.check_features(feature_support, losses)?;
    let messages = openai_messages(call, losses)?;
    let mut names = BTreeMap::new();
    let messages: Option<Value> = messages.iter().map(|one| message(one, &mut names)).collect();
    let messages = messages.ok_or_else(|| {
        ConversionError::new(
            losses.field_path(ApiFeature::Tools),
            "has an earlier call whose arguments are not valid JSON; fix that message",
        )
    })?;
    let format = match &call.format {
        ResponseFormat::Text => Value::Null,
        ResponseFormat::Json => json!("json"),
        ResponseFormat::Schema(of) => of.schema.clone(),
    };
    Ok(object([
        ("model", json!(call.model)),
        ("stream", json!(call.stream)),
        ("messages", messages),
        (
            "tools",
            if call.tool_choice == Some(ToolChoice::None) { Value::Null } else { openai_functions(call) },
        ),
        ("format", format),
        ("think", call.thinking.map(think).unwrap_or_default()),
        ("options", options(call).into()),
    ]))
}

impl OllamaReader {
    /// Creates a reader for the response with this id.
    pub(crate) fn new(id: &str) -> Self {
        Self { prefix: id.chars().rev().filter(char::is_ascii_alphanumeric).take(16).collect(), calls: 0 }
    }

    pub(crate) fn read(&mut self, line: &Value, builder: &mut EventBuilder) -> Result<(), StreamReadError> {
        if let Some(error) = embedded_error(line) {
            return Err(StreamReadError::Error(error));
        }
        builder.push_text(PartStart::Reasoning, text(line, "/message/thinking"))?;
        builder.push_text(PartStart::Text, text(line, "/message/content"))?;
        for call in items(line, "/message/tool_calls") {
            let id = format!("call_{}_{}", self.prefix, self.calls);
            builder.start_tool_call(&id, &id, text(call, "/function/name"))?;
            builder.push_arguments(
                &id,
                &call
                    .pointer("/function/arguments")
                    .filter(|all| !all.is_null())
                    .map(Value::to_string)
                    .unwrap_or_default(),
            )?;
            builder.close(&id);
            self.calls += 1;
        }
        if line.get("done") == Some(&Value::Bool(true)) {
            // Ollama omits zero counts.
            let input = count(line, "/prompt_eval_count").unwrap_or(0);
            builder.push_usage(count(line, "/eval_count").map(|output| ReportedUsage {
                input,
                output,
                ..ReportedUsage::default()
            }));
            builder.stop(match text(line, "/done_reason") {
                "stop" => StopReason::End,
                "length" => StopReason::Length,
                _not_an_answer => return Err(StreamReadError::Malformed),
            });
            builder.end();
        }
        Ok(())
    }
}

/// Converts an OpenAI message. `names` maps the ids of earlier tool calls to their tool names.
fn message<'a>(message: &'a Value, names: &mut BTreeMap<&'a str, &'a str>) -> Option<Value> {
    let parts = items(message, "/content");
    let calls = items(message, "/tool_calls");
    let texts: Vec<_> = parts
        .iter()
        .map(|part| text(part, "/text"))
        .chain([text(message, "/content")])
        .filter(|text| !text.is_empty())
        .collect();
    let images = parts.iter().filter_map(|part| Some(text(part, "/image_url/url").split_once(',')?.1));
    names.extend(calls.iter().map(|call| (text(call, "/id"), text(call, "/function/name"))));
    let call = |call| {
        Some(
            json!({"function": {"name": text(call, "/function/name"), "arguments": text(call, "/function/arguments").parse::<Value>().ok()?}}),
        )
    };
    Some(object([
        ("role", json!(text(message, "/role"))),
        ("content", json!(texts.join("\n"))),
        ("images", list(images.collect())),
        ("tool_calls", list(calls.iter().map(call).collect::<Option<_>>()?)),
        ("tool_name", json!(names.get(text(message, "/tool_call_id")))),
    ]))
}

fn think(thinking: ReasoningConfig) -> Value {
    match thinking {
        ReasoningConfig::Off => json!(false),
        ReasoningConfig::Adaptive | ReasoningConfig::Budget(_) => json!(true),
        ReasoningConfig::Effort(Effort::Minimal | Effort::Low) => json!("low"),
        ReasoningConfig::Effort(Effort::Medium) => json!("medium"),
        ReasoningConfig::Effort(Effort::High | Effort::ExtraHigh | Effort::Max) => json!("high"),
    }
}

fn options(call: &ChatCall) -> Map<String, Value> {
    let numbers = call.sampling.numbers().map(|(feature, name, number)| {
        (if feature == ApiFeature::RepetitionPenalty { "repeat_penalty" } else { name }, json!(number))
    });
    // This API treats a cap of 0 as no cap.
    let all = numbers.into_iter().chain([
        ("num_predict", json!(call.max_tokens.map(|cap| cap.max(1)))),
        ("stop", list(call.stops.clone())),
    ]);
    all.filter(|(_name, value)| !value.is_null()).map(|(name, value)| (name.to_owned(), value)).collect()
}
