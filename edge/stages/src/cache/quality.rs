//! Tells a usable response from a degraded one, which a client would retry and so must not be stored.

use base::Tokens;
use dialect::canon::{ChatChoice, ContentPart, StopReason};
use dialect::{ClientApi, UpstreamApi};
use edge_route::convert::ParsedCall;
use memchr::memmem;
use serde::de::IgnoredAny;
use serde_json::Value;
use wire::catalog::Operation;
use wire::siblings::ResponseForm;

use super::reshape;

/// The members that carry an upstream's own stop reason, where the client's API has no word for it.
const NATIVE_REASONS: [&str; 3] =
    ["\"native_finish_reason\":\"", "\"native_stop_reason\":\"", "\"native_reason\":\""];

/// Upstreams' words for the regular end of an answer.
const REGULAR_ENDS: [&str; 12] = [
    "stop",
    "stop_sequence",
    "eos",
    "eos_token",
    "end",
    "end_turn",
    "complete",
    "completed",
    "tool_call",
    "tool_calls",
    "tool_use",
    "unreported",
];

/// The fields in which each API names the format of the answer, and their values for JSON.
const FORMAT_FIELDS: [&str; 5] = [
    "/response_format/type",
    "/text/format/type",
    "/output_config/format/type",
    "/output_format/type",
    "/generationConfig/responseMimeType",
];
const JSON_FORMATS: [&str; 3] = ["json_object", "json_schema", "application/json"];

/// The members that hold the results of operations other than chat.
const RESULT_MEMBERS: [&str; 6] = ["data", "results", "embedding", "embeddings", "values", "text"];

/// The parts of a request that decide whether its response is usable.
#[derive(Clone, Copy, Debug)]
pub(super) struct ExpectedAnswer {
    api: ClientApi,
    operation: Operation,
    /// The client's own limit of output tokens, per choice.
    cap: Option<Tokens>,
    is_json: bool,
}

impl ExpectedAnswer {
    pub(super) fn of(call: &ParsedCall) -> Self {
        Self {
            api: call.form().api,
            operation: call.operation(),
            cap: call.client_cap(),
            is_json: asks_for_json(call.client_json()),
        }
    }

    /// Whether `body`, with `output` tokens, is a usable answer. One that cannot be read is not.
    pub(super) fn is_met_by(self, form: ResponseForm, body: &[u8], output: Tokens) -> bool {
        if !matches!(self.operation, Operation::Chat | Operation::Completions) {
            return !body.trim_ascii().is_empty()
                && json::whole_value(body).is_none_or(|json| has_results(json, 4));
        }
        let reader = reshape::reader_of(self.api);
        let merged =
            (form != ResponseForm::Whole).then(|| reader.stream_to_response(body).unwrap_or_default());
        let choices = self.choices(reader, merged.as_deref().unwrap_or(body)).unwrap_or_default();
        // An answer that ends at the client's own limit is what it asked for.
        let is_at_cap = self.cap.is_some_and(|cap| cap.0.saturating_mul(choices.len() as u64) == output.0);
        !choices.is_empty()
            && choices.iter().all(|one| self.is_usable(one, is_at_cap))
            && !has_irregular_end(body)
    }

    fn choices(self, reader: UpstreamApi, whole: &[u8]) -> Option<Vec<ChatChoice>> {
        if self.operation == Operation::Chat {
            return Some(reader.read_response(whole).ok()?.choices);
        }
        let completion = |choice: &Value| {
            let text = ContentPart::Text { text: choice.get("text")?.as_str()?.to_owned(), cache: false };
            let stop = choice.get("finish_reason").and_then(Value::as_str).map(|reason| match reason {
                "length" => StopReason::Length,
                other => StopReason::Other(other.to_owned()),
            });
            Some(ChatChoice { parts: vec![text], stop, logprobs: None })
        };
        serde_json::from_slice::<Value>(whole)
            .ok()?
            .get("choices")?
            .as_array()?
            .iter()
            .map(completion)
            .collect()
    }

    fn is_usable(self, choice: &ChatChoice, is_at_cap: bool) -> bool {
        let is_json = |text: &str| serde_json::from_str::<IgnoredAny>(text).is_ok();
        let mut answer = String::new();
        let mut has_other_output = false;
        for part in &choice.parts {
            match part {
                ContentPart::Text { text, .. } => answer.push_str(text),
                ContentPart::Refusal { .. } => return false,
                ContentPart::ToolCall(call)
                    if !call.arguments.trim().is_empty() && !is_json(&call.arguments) =>
                {
                    return false;
                }
                ContentPart::ToolCall(_) | ContentPart::ToolResult(_) | ContentPart::Media(_) => {
                    has_other_output = true;
                }
                ContentPart::Reasoning { .. } | ContentPart::EncryptedReasoning { .. } => {}
            }
        }
        let is_whole = match &choice.stop {
            None | Some(StopReason::End | StopReason::Sequence(_)) => true,
            Some(StopReason::ToolCalls) => has_other_output,
            Some(StopReason::Length) => is_at_cap && !has_other_output,
            Some(StopReason::ContextWindow | StopReason::ContentFilter | StopReason::Pause) => false,
            Some(StopReason::Other(reason)) => is_regular(reason.as_bytes()),
        };
        let has_text = match self.operation {
            // White space can be a whole completion of code.
            Operation::Completions => !answer.is_empty(),
            _chat if self.is_json => is_json(&answer),
            _chat => !answer.trim().is_empty(),
        };
        is_whole && (has_other_output || has_text)
    }
}

fn asks_for_json(request: &json::IndexedJson) -> bool {
    let format = |path: &str| path.split('/').skip(1).try_fold(request.root()?, json::index::Value::get);
    FORMAT_FIELDS.into_iter().filter_map(format).any(|given| JSON_FORMATS.iter().any(|name| given.is(name)))
}

fn is_regular(reason: &[u8]) -> bool {
    reason.is_empty() || REGULAR_ENDS.iter().any(|known| known.as_bytes().eq_ignore_ascii_case(reason))
}

fn has_irregular_end(body: &[u8]) -> bool {
    NATIVE_REASONS.iter().any(|member| {
        let reason = |at: usize| body.get(at + member.len()..)?.split(|byte| *byte == b'"').next();
        memmem::find_iter(body, member).filter_map(reason).any(|reason| !is_regular(reason))
    })
}

/// Whether the JSON `text` has no error, and no result that is empty or null, down to `depth`. Servers write NaN as null.
fn has_results(text: &str, depth: u8) -> bool {
    let Some(depth) = depth.checked_sub(1) else { return true };
    if let Some(members) = json::RawObject::parse(text.as_bytes()) {
        let mut results = RESULT_MEMBERS.iter().filter_map(|name| json::utf8(members.original(name)?));
        return !members.is_empty()
            && members.get("error").is_none()
            && results.all(|result| has_results(result, depth));
    }
    match text.strip_prefix('[').map(str::trim_start) {
        Some(items) if items.starts_with('{') => json::elements(text.as_bytes())
            .is_some_and(|items| items.into_iter().all(|item| has_results(item, depth))),
        Some(items) => !items.starts_with(']') && !items.starts_with("null"),
        None => text != "null" && text != "\"\"",
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const CHAT: ExpectedAnswer =
        ExpectedAnswer { api: ClientApi::Openai, operation: Operation::Chat, cap: None, is_json: false };
    const EVENTS: ResponseForm = ResponseForm::Events { has_usage: true };

    #[test]
    fn a_chat_answer_must_be_whole_and_of_the_requested_form() {
        let text = |text: &str| json!({"content": text});
        let call = |arguments: &str| json!({"tool_calls": [{"id": "c", "type": "function", "function": {"name": "f", "arguments": arguments}}]});
        let capped = |cap| ExpectedAnswer { cap: Some(Tokens(cap)), ..CHAT };
        let as_json = ExpectedAnswer { is_json: true, ..CHAT };
        for (expected, message, finish, is_usable) in [
            (CHAT, text("a"), "stop", true),
            (CHAT, text(" "), "stop", false),
            (CHAT, json!({"reasoning_content": "Hm"}), "stop", false),
            (CHAT, json!({"refusal": "No"}), "stop", false),
            (CHAT, text("a"), "content_filter", false),
            (CHAT, text("a"), "abort", false),
            (CHAT, text("a"), "length", false),
            (capped(9), text("a"), "length", false),
            (capped(5), text("a"), "length", true),
            (as_json, call("{}"), "tool_calls", true),
            (CHAT, call("{"), "tool_calls", false),
            (as_json, text("{}"), "stop", true),
            (as_json, text("Sure: {"), "stop", false),
        ] {
            let body =
                json!({"choices": [{"index": 0, "message": message, "finish_reason": finish}]}).to_string();
            let stream = UpstreamApi::Openai.response_to_stream(body.as_bytes(), true).unwrap_or_default();
            assert_eq!(
                expected.is_met_by(ResponseForm::Whole, body.as_bytes(), Tokens(5)),
                is_usable,
                "{body}"
            );
            assert_eq!(expected.is_met_by(EVENTS, &stream, Tokens(5)), is_usable, "stream of {body}");
        }
    }

    #[test]
    fn other_operations_need_all_their_results() {
        for (operation, body, is_usable) in [
            (Operation::Embeddings, r#"{"data":[{"embedding":[0.5]},{"embedding":"AAAA"}]}"#, true),
            (Operation::Embeddings, r#"{"data":[{"embedding":[0.5]},{"embedding":[null]}]}"#, false),
            (Operation::Embeddings, r#"{"embedding":{"values":[ ]}}"#, false),
            (Operation::Rerank, r#"{"results":[]}"#, false),
            (Operation::Images, r#"{"error":{"message":"busy"}}"#, false),
            (Operation::Speech, "RIFF", true),
            (Operation::Speech, "", false),
            (Operation::Completions, r#"{"choices":[{"text":"a","finish_reason":"stop"}]}"#, true),
            (Operation::Completions, r#"{"choices":[{"text":"a"},{"text":""}]}"#, false),
            (
                Operation::Completions,
                r#"{"choices":[{"text":"a","native_finish_reason":"RECITATION"}]}"#,
                false,
            ),
            (
                Operation::Completions,
                "data: {\"choices\":[{\"index\":0,\"text\":\"a\"}]}\n\ndata: {\"choices\":[{\"index\":0,\"text\":\"\"}]}\n\ndata: [DONE]\n\n",
                true,
            ),
        ] {
            let form = if body.starts_with("data:") { EVENTS } else { ResponseForm::Whole };
            assert_eq!(
                ExpectedAnswer { operation, ..CHAT }.is_met_by(form, body.as_bytes(), Tokens(5)),
                is_usable,
                "{body}"
            );
        }
    }
}
