//! LiteLLM's generic guardrail API, as the `generic_guardrail_api` module of its source defines it.
//!
//! The parser is stricter than LiteLLM's, which lets a text pass if the action is missing or unknown.

use std::collections::BTreeMap;
use std::fmt;

use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::{ResponseError, check_count, parse};

/// The path below the guard's base URL.
pub const PATH: &str = "/beta/litellm_basic_guardrail_api";

/// The header that carries the guard's API key.
pub const API_KEY_HEADER: &str = "x-api-key";

/// A longer reason for a block is cut to this many bytes.
pub const MAX_REASON_BYTES: usize = 1_024;

/// One call of a guard.
#[derive(Clone, Copy, Default)]
#[expect(missing_debug_implementations, reason = "it holds prompts and completions")]
pub struct GuardRequest<'a> {
    /// The source of the texts.
    pub input_type: InputType,
    /// The texts, which the guard may rewrite.
    pub texts: &'a [&'a str],
    /// Images as URLs or in base64. They can only be blocked.
    pub images: &'a [&'a str],
    /// Tool calls. The guard may rewrite those strings of their arguments that are in `texts` too.
    pub tool_calls: &'a [ToolCall<'a>],
    /// The definitions of the offered tools, as in chat completions. They can only be blocked.
    pub tools: &'a [Value],
    /// The texts, images and calls as messages of chat completions.
    pub messages: &'a [Value],
    /// Headers of the client's request, without credentials.
    pub headers: Option<&'a BTreeMap<String, String>>,
    /// The model that the client asked for.
    pub model: Option<&'a str>,
    /// The id of the model call.
    pub call_id: Option<&'a str>,
    /// The id of the trace that the call belongs to.
    pub trace_id: Option<&'a str>,
    /// The name of the caller's key, sent as `user_api_key_alias`.
    pub key_name: Option<&'a str>,
    /// The caller's tenant, sent as `user_api_key_team_id`.
    pub tenant: Option<&'a str>,
    /// The end user that the client named, sent as `user_api_key_end_user_id`.
    pub end_user: Option<&'a str>,
    /// The guard's own settings, sent as `additional_provider_specific_params`.
    pub parameters: Option<&'a Map<String, Value>>,
}

/// The source of a guard request's texts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum InputType {
    /// The client's request, before the model.
    #[default]
    Request,
    /// The model's response.
    Response,
}

/// A call of a tool by the model.
#[derive(Clone, Copy)]
#[expect(missing_debug_implementations, reason = "it holds a part of a completion")]
pub struct ToolCall<'a> {
    /// The call's id.
    pub id: &'a str,
    /// The tool's name.
    pub name: &'a str,
    /// The arguments as JSON text.
    pub arguments: &'a str,
}

/// A guard's response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GuardResponse {
    /// The guard's decision.
    pub verdict: Verdict,
    /// For each text, the characters at its end that a stream holds back until the next call. They are all 0 unless the
    /// guard says otherwise, and may exceed the text's length.
    pub holdback_chars: Vec<usize>,
}

/// A guard's decision. `Debug` leaves out its texts.
#[derive(Clone, PartialEq, Eq)]
pub enum Verdict {
    /// The texts pass unchanged.
    Pass,
    /// The call is refused, with the guard's reason. The reason may quote the texts, so it must not be logged.
    Block(Option<String>),
    /// These texts replace those of the request, one for one. At least one differs.
    Rewrite(Vec<String>),
}

#[derive(Deserialize)]
struct RawResponse {
    action: String,
    blocked_reason: Option<String>,
    texts: Option<Vec<String>>,
    images: Option<Vec<String>>,
    structured_messages: Option<Vec<Value>>,
    tool_calls: Option<Vec<Value>>,
    tools: Option<Vec<Value>>,
    stream_holdback_chars: Option<Vec<usize>>,
}

impl ToolCall<'_> {
    /// The call as chat completions write it.
    pub fn to_json(&self) -> Value {
        json!({"id": self.id, "type": "function", "function": {"name": self.name, "arguments": self.arguments}})
    }
}

impl GuardRequest<'_> {
    /// The JSON body. Absent fields are `null`, as LiteLLM sends them.
    pub fn body(&self) -> Vec<u8> {
        let caller = [
            ("user_api_key_alias", self.key_name),
            ("user_api_key_team_id", self.tenant),
            ("user_api_key_end_user_id", self.end_user),
        ];
        let caller: Map<_, _> =
            caller.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?.into()))).collect();
        let tool_calls: Vec<_> = self.tool_calls.iter().map(ToolCall::to_json).collect();
        let body = json!({
            "input_type": match self.input_type {
                InputType::Request => "request",
                InputType::Response => "response",
            },
            "litellm_call_id": self.call_id,
            "litellm_trace_id": self.trace_id,
            "model": self.model,
            "texts": self.texts,
            "images": (!self.images.is_empty()).then_some(self.images),
            "tool_calls": (!tool_calls.is_empty()).then_some(tool_calls),
            "tools": (!self.tools.is_empty()).then_some(self.tools),
            "structured_messages": (!self.messages.is_empty()).then_some(self.messages),
            "request_headers": self.headers,
            "request_data": caller,
            "additional_provider_specific_params": self.parameters.cloned().unwrap_or_default(),
        });
        body.to_string().into_bytes()
    }

    /// Parses the guard's response. As in LiteLLM, returned texts apply under the action `NONE` too.
    ///
    /// # Errors
    /// [`ResponseError`] if the response is malformed, or asks for a change that cannot be applied.
    pub fn parse_response(&self, body: &[u8]) -> Result<GuardResponse, ResponseError> {
        let mut raw: RawResponse = parse(body)?;
        let no_holdback = vec![0; self.texts.len()];
        let has_intervened = match raw.action.as_str() {
            "NONE" => false,
            "GUARDRAIL_INTERVENED" => true,
            "BLOCKED" => {
                raw.blocked_reason
                    .iter_mut()
                    .for_each(|text| text.truncate(text.floor_char_boundary(MAX_REASON_BYTES)));
                return Ok(GuardResponse {
                    verdict: Verdict::Block(raw.blocked_reason),
                    holdback_chars: no_holdback,
                });
            }
            _ => return Err(ResponseError::UnknownAction),
        };
        let changes_images = non_empty(raw.images).is_some_and(|images| images != self.images);
        if changes_images {
            return Err(ResponseError::UnsupportedChange);
        }
        let holdback_chars = non_empty(raw.stream_holdback_chars).unwrap_or(no_holdback);
        check_count(self.texts.len(), holdback_chars.len())?;
        if let Some(texts) = raw.texts.as_ref().filter(|texts| !texts.is_empty()) {
            check_count(self.texts.len(), texts.len())?;
        }
        let returned = [
            non_empty(raw.texts).map(|texts| (json!(self.texts), Value::from(texts))),
            non_empty(raw.structured_messages).map(|messages| (json!(self.messages), messages.into())),
            non_empty(raw.tool_calls)
                .map(|calls| (self.tool_calls.iter().map(ToolCall::to_json).collect(), calls.into())),
            non_empty(raw.tools).map(|tools| (json!(self.tools), tools.into())),
        ];
        if has_intervened && returned.iter().all(Option::is_none) {
            return Err(ResponseError::UnsupportedChange);
        }
        let mut changes = self.texts.iter().map(|text| ((*text).to_owned(), None)).collect();
        for (sent, returned) in returned.iter().flatten() {
            find_changes(sent, returned, &mut changes).ok_or(ResponseError::UnsupportedChange)?;
        }
        let changed =
            |text: &&str| changes.get(*text).cloned().flatten().unwrap_or_else(|| (*text).to_owned());
        let texts: Vec<_> = self.texts.iter().map(changed).collect();
        let verdict = if texts == self.texts { Verdict::Pass } else { Verdict::Rewrite(texts) };
        Ok(GuardResponse { verdict, holdback_chars })
    }
}

/// Records the replacement of each key of `changes` that differs in `returned`. `None` if anything else differs, apart
/// from members that the guard added and the `id` and `type` that it may leave out of a call.
fn find_changes(
    sent: &Value,
    returned: &Value,
    changes: &mut BTreeMap<String, Option<String>>,
) -> Option<()> {
    match (sent, returned) {
        _equal if sent == returned => Some(()),
        (Value::Array(sent), Value::Array(returned)) if sent.len() == returned.len() => {
            sent.iter().zip(returned).try_for_each(|(sent, returned)| find_changes(sent, returned, changes))
        }
        (Value::Object(members), Value::Object(returned)) => {
            members.iter().try_for_each(|(key, sent)| match returned.get(key) {
                None if sent.is_null() || (key != "function" && members.contains_key("function")) => Some(()),
                returned => find_changes(sent, returned?, changes),
            })
        }
        (Value::String(sent), Value::String(returned)) => match changes.get_mut(sent) {
            Some(change) => {
                *change = Some(returned.clone());
                Some(())
            }
            None => find_changes(&sent.parse().ok()?, &returned.parse().ok()?, changes),
        },
        (Value::Number(sent), Value::String(_)) if changes.contains_key(&sent.to_string()) => {
            find_changes(&sent.to_string().into(), returned, changes)
        }
        _other => None,
    }
}

impl fmt::Debug for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Pass => "Pass",
            Self::Block(_) => "Block",
            Self::Rewrite(_) => "Rewrite",
        })
    }
}

/// LiteLLM reads an empty list as an absent one.
fn non_empty<T>(list: Option<Vec<T>>) -> Option<Vec<T>> {
    list.filter(|list| !list.is_empty())
}
