//! Writes a prefill into a request that is already in its upstream's API, and lowers the output cap by its tokens.
//!
//! | Upstream | Form |
//! |---|---|
//! | vLLM, llama.cpp | A final assistant message, `continue_final_message: true` and `add_generation_prompt: false`. vLLM rejects both being true, and the second defaults to true. |
//! | Anthropic | A final assistant message. |
//! | Text completions | The text is appended to `prompt`. |

use base::Tokens;
use bytes::Bytes;
use json::RawObject;
use serde_json::{Value, json};
use wire::catalog::policy::PrefillStyle;

use super::{Obstacle, StreamShape};

const CAP_FIELDS: [&str; 2] = ["max_tokens", "max_completion_tokens"];

/// The cap of a text completion that sets none, in OpenAI's API and in vLLM.
const DEFAULT_COMPLETION_CAP: u64 = 16;

/// Fields that constrain the output whenever they are set.
const GRAMMAR_FIELDS: [&str; 9] = [
    "grammar",
    "json_schema",
    "guided_json",
    "guided_regex",
    "guided_choice",
    "guided_grammar",
    "structural_tag",
    "structured_outputs",
    "output_format",
];

/// Fields that refer to the start of the output or to the prompt's end, both of which a prefill moves.
const POSITIONAL_FIELDS: [&str; 6] =
    ["echo", "suffix", "min_tokens", "prediction", "audio", "truncate_prompt_tokens"];

/// The text of an interrupted answer, as the next upstream gets it.
#[derive(Clone, Debug)]
pub struct Prefill {
    pub(super) shape: StreamShape,
    pub(super) style: PrefillStyle,
    /// Never ends in whitespace: Anthropic's API rejects that, many chat templates trim it, and it splits the token that
    /// it would have begun.
    pub(super) text: String,
    /// The output tokens that the text has used.
    pub(super) tokens: Tokens,
}

impl Prefill {
    /// Returns `body` with the prefill and a lower cap. All other values keep their bytes.
    ///
    /// # Errors
    /// The [`Obstacle`] in the request, or [`Obstacle::OutputCap`] if less than `min_cap` of its cap remains.
    pub fn apply(&self, body: &[u8], min_cap: Tokens) -> Result<Bytes, Obstacle> {
        let mut request = RawObject::parse(body).ok_or(Obstacle::Request)?;
        check(&request)?;
        self.lower_caps(&mut request, min_cap)?;
        match self.shape {
            _any if self.text.is_empty() => {}
            StreamShape::Completions => self.extend_prompt(&mut request)?,
            StreamShape::Chat | StreamShape::Messages => self.extend_messages(&mut request)?,
        }
        Ok(request.write())
    }

    fn lower_caps(&self, request: &mut RawObject<'_>, min_cap: Tokens) -> Result<(), Obstacle> {
        let given = |name| Some((name, field(request, name).as_u64()?));
        let mut caps: Vec<_> = CAP_FIELDS.into_iter().filter_map(given).collect();
        if caps.is_empty() && (self.shape, self.style) == (StreamShape::Completions, PrefillStyle::Vllm) {
            caps.push(("max_tokens", DEFAULT_COMPLETION_CAP));
        }
        for (name, cap) in caps {
            let rest = cap.checked_sub(self.tokens.0).filter(|rest| *rest >= min_cap.0.max(1));
            request.set(name, rest.ok_or(Obstacle::OutputCap)?.to_string());
        }
        Ok(())
    }

    fn extend_prompt(&self, request: &mut RawObject<'_>) -> Result<(), Obstacle> {
        let prompt = field(request, "prompt");
        let prompt = match prompt.as_array().map(Vec::as_slice) {
            None => &prompt,
            Some([only]) => only,
            Some(_several) => return Err(Obstacle::Request),
        };
        request.set(
            "prompt",
            json::quoted(&[prompt.as_str().ok_or(Obstacle::Request)?, self.text.as_str()].concat()),
        );
        Ok(())
    }

    fn extend_messages(&self, request: &mut RawObject<'_>) -> Result<(), Obstacle> {
        let mut messages = request.elements("messages").ok_or(Obstacle::Request)?;
        let last: Value =
            messages.last().and_then(|last| serde_json::from_slice(last).ok()).unwrap_or_default();
        // Without the flag, vLLM answers a final assistant message in a new turn.
        let was_prefilled = last.get("role").is_some_and(|role| role == "assistant")
            && (self.style != PrefillStyle::Vllm || field(request, "continue_final_message") == true);
        let message = if was_prefilled {
            messages.pop();
            self.appended_to(last)?
        } else {
            json!({"role": "assistant", "content": self.text})
        };
        request.set("messages", json::array(messages.into_iter().chain([message.to_string().as_bytes()])));
        if self.shape == StreamShape::Chat {
            request.set("continue_final_message", "true");
            request.set("add_generation_prompt", "false");
        }
        Ok(())
    }

    /// The client's own prefill followed by the text.
    fn appended_to(&self, mut message: Value) -> Result<Value, Obstacle> {
        let own = match message.get_mut("content") {
            Some(Value::Array(parts)) => parts.last_mut().and_then(|part| part.get_mut("text")),
            content => content,
        };
        let Some(Value::String(own)) = own else { return Err(Obstacle::Request) };
        // The first upstream may have repeated the client's prefill, or the model may have; the events do not tell.
        let may_be_echo = !own.trim().is_empty() && self.text.trim_start().starts_with(own.trim());
        if self.style == PrefillStyle::LlamaCpp && may_be_echo {
            return Err(Obstacle::Request);
        }
        own.push_str(&self.text);
        Ok(message)
    }
}

fn check(request: &RawObject<'_>) -> Result<(), Obstacle> {
    let is_set = |name: &&str| request.get(name).is_some_and(|raw| !matches!(raw, b"false" | b"0" | b"\"\""));
    // The name of a setting that is a word, or an object with a `type`.
    let kind = |name| {
        let value = field(request, name);
        value.get("type").unwrap_or(&value).as_str().map(str::to_owned)
    };
    let is_other_than =
        |name, plain: &[&str]| is_set(&name) && kind(name).is_none_or(|kind| !plain.contains(&kind.as_str()));
    if ["n", "best_of"].into_iter().any(|name| field(request, name).as_u64().is_some_and(|count| count > 1)) {
        Err(Obstacle::Choices)
    } else if GRAMMAR_FIELDS.iter().any(is_set)
        || is_other_than("response_format", &["text"])
        || is_other_than("tool_choice", &["auto", "none"])
        || field(request, "output_config").get("format").is_some_and(|format| !format.is_null())
    {
        Err(Obstacle::Constrained)
    } else if is_other_than("thinking", &["disabled"]) {
        Err(Obstacle::Reasoning)
    } else if POSITIONAL_FIELDS.iter().any(is_set) {
        Err(Obstacle::Request)
    } else {
        Ok(())
    }
}

/// The parsed value of a field that has not been replaced; null if there is none.
fn field(request: &RawObject<'_>, name: &str) -> Value {
    request.original(name).and_then(|raw| serde_json::from_slice(raw).ok()).unwrap_or_default()
}
