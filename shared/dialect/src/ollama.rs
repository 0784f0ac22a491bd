//! Ollama's own API, `/api/chat` and `/api/embed`, by the types of its Python SDK as of December 2026. A whole answer has the
//! shape of a stream's last line.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};

use crate::adapter::json::{count, items, list, object, text};
use crate::adapter::{NO_PARAMETER, NOT_TAKEN, error_member, functions, openai_messages};
use crate::canon::{
    Call, Effort, Facet, Fidelity, Format, Losses, Opening, Sequence, Stop, Thinking, ToolChoice, Unfit,
    Usage,
};
use crate::openai::{self, StreamFault};

/// Reads one answer. Its calls of tools have no ids, and are named after it.
#[derive(Debug)]
pub(crate) struct Reader {
    prefix: String,
    calls: u32,
}

/// What becomes of a facet at such a target.
pub(crate) const fn fidelity(facet: Facet) -> Fidelity {
    match facet {
        Facet::TopK
        | Facet::MinP
        | Facet::RepetitionPenalty
        | Facet::ThinkingOff
        | Facet::ThinkingAdaptive => Fidelity::Kept,
        Facet::ToolChoiceNone => Fidelity::Changed("no tools are offered"),
        Facet::ThinkingEffort => Fidelity::Changed("as low, medium or high"),
        Facet::Refusal => Fidelity::Changed("as text"),
        Facet::ThinkingBudget => Fidelity::Dropped("the model thinks as much as it likes"),
        Facet::ImageUrl
        | Facet::Audio
        | Facet::FileBytes
        | Facet::ToolChoiceAny
        | Facet::ToolChoiceNamed
        | Facet::ToolChoiceSeveral
        | Facet::Answers
        | Facet::Logprobs => NOT_TAKEN,
        Facet::SpeakerName
        | Facet::ImageDetail
        | Facet::ToolStrict
        | Facet::ParallelTools
        | Facet::LogitBias
        | Facet::User
        | Facet::Metadata
        | Facet::ServiceTier => NO_PARAMETER,
        alike => openai::chat::fidelity(alike),
    }
}

pub(crate) fn write_call(call: &Call, losses: &mut Losses) -> Result<Value, Unfit> {
    call.meet(fidelity, losses)?;
    let (messages, mut names) = (openai_messages(call, losses)?, BTreeMap::new());
    let messages: Option<Value> = messages.iter().map(|one| message(one, &mut names)).collect();
    let messages = messages.ok_or_else(|| {
        Unfit::new(
            losses.field(Facet::Tools),
            "were called with arguments that are no JSON; mend the earlier turn",
        )
    })?;
    let format = match &call.format {
        Format::Text => Value::Null,
        Format::Json => json!("json"),
        Format::Schema(of) => of.schema.clone(),
    };
    Ok(object([
        ("model", json!(call.model)),
        ("stream", json!(call.stream)),
        ("messages", messages),
        ("tools", if call.tool_choice == Some(ToolChoice::None) { Value::Null } else { functions(call) }),
        ("format", format),
        ("think", call.thinking.map(think).unwrap_or_default()),
        ("options", options(call).into()),
    ]))
}

impl Reader {
    /// Of the answer that has this id.
    pub(crate) fn new(id: &str) -> Self {
        Self { prefix: id.chars().rev().filter(char::is_ascii_alphanumeric).take(16).collect(), calls: 0 }
    }

    pub(crate) fn read(&mut self, line: &Value, said: &mut Sequence) -> Result<(), StreamFault> {
        if let Some(error) = error_member(line) {
            return Err(StreamFault::Error(error));
        }
        said.say(Opening::Thought, text(line, "/message/thinking"))?;
        said.say(Opening::Text, text(line, "/message/content"))?;
        for call in items(line, "/message/tool_calls") {
            let id = format!("call_{}_{}", self.prefix, self.calls);
            said.call(&id, &id, text(call, "/function/name"))?;
            said.arguments(
                &id,
                &call
                    .pointer("/function/arguments")
                    .filter(|all| !all.is_null())
                    .map(Value::to_string)
                    .unwrap_or_default(),
            )?;
            said.close(&id);
            self.calls += 1;
        }
        if line.get("done") == Some(&Value::Bool(true)) {
            // A count of zero is left out.
            let input = count(line, "/prompt_eval_count").unwrap_or(0);
            said.used(count(line, "/eval_count").map(|output| Usage { input, output, ..Usage::default() }));
            said.stop(match text(line, "/done_reason") {
                "stop" => Stop::End,
                "length" => Stop::Length,
                _not_an_answer => return Err(StreamFault::Malformed),
            });
            said.end();
        }
        Ok(())
    }
}

/// `names` are those of the tools that were called so far, by the ids of their calls.
fn message<'a>(message: &'a Value, names: &mut BTreeMap<&'a str, &'a str>) -> Option<Value> {
    let (parts, calls) = (items(message, "/content"), items(message, "/tool_calls"));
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

fn think(thinking: Thinking) -> Value {
    match thinking {
        Thinking::Off => json!(false),
        Thinking::Adaptive | Thinking::Budget(_) => json!(true),
        Thinking::Effort(Effort::Minimal | Effort::Low) => json!("low"),
        Thinking::Effort(Effort::Medium) => json!("medium"),
        Thinking::Effort(Effort::High | Effort::Max) => json!("high"),
    }
}

fn options(call: &Call) -> Map<String, Value> {
    let numbers = call.sampling.numbers().map(|(facet, name, number)| {
        (if facet == Facet::RepetitionPenalty { "repeat_penalty" } else { name }, json!(number))
    });
    // To this API a cap of 0 is none.
    let all = numbers.into_iter().chain([
        ("num_predict", json!(call.max_tokens.map(|cap| cap.max(1)))),
        ("stop", list(call.stops.clone())),
    ]);
    all.filter(|(_name, value)| !value.is_null()).map(|(name, value)| (name.to_owned(), value)).collect()
}
