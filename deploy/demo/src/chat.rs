//! Parses chat requests and builds the demo model's replies. No timing or I/O.

use serde_json::{Map, Value, json};

use super::problem::DemoError;
use super::{CACHED_MARKER, CONTEXT_TOKENS, FAIL_MARKER, FLAKY_MARKER};

/// Maximum number of words echoed from the last user message. Long prompts thus produce long replies.
const ECHO_WORDS: usize = 1_000;

/// Per-message token overhead, as in OpenAI's chat format.
const MESSAGE_TOKENS: u64 = 4;

/// The `system_fingerprint` of responses.
const FINGERPRINT: &str = "fp_portolan_demo";

/// The fields of a chat request that the demo model uses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct DemoChatRequest {
    pub(super) model: String,
    pub(super) stream: bool,
    /// Whether the stream ends with a usage chunk.
    pub(super) include_usage: bool,
    /// The chance of failure that the messages ask for.
    pub(super) failure_percent: u64,
    max_tokens: u64,
    prompt_tokens: u64,
    cached_tokens: u64,
    last_user_message: String,
}

/// The server's identity, included in every reply.
#[derive(Clone, Copy, Debug)]
pub(super) struct ServerIdentity<'a> {
    pub(super) name: &'a str,
    pub(super) region: &'a str,
}

/// A reply, generated completely before its first token is sent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct DemoReply {
    id: String,
    created_s: u64,
    model: String,
    include_usage: bool,
    tokens: Vec<String>,
    truncated: bool,
    prompt_tokens: u64,
    cached_tokens: u64,
}

impl DemoChatRequest {
    pub(super) fn parse(request: &Map<String, Value>) -> Result<Self, DemoError> {
        let model = request.get("model").and_then(Value::as_str);
        let model =
            model.ok_or_else(|| DemoError::invalid_param("model", "You must provide a model parameter."))?;
        let messages = request.get("messages").and_then(Value::as_array).filter(|list| !list.is_empty());
        let messages = messages
            .ok_or_else(|| DemoError::invalid_param("messages", "'messages' must be a list of messages."))?;
        let mut prompt_tokens = 0u64;
        let mut cached_tokens = 0u64;
        let mut failure_percent = 0;
        let mut last_user_message = String::new();
        for message in messages {
            let text = text(message)?;
            prompt_tokens =
                prompt_tokens.saturating_add(MESSAGE_TOKENS).saturating_add(estimate_tokens(&text));
            if text.contains(CACHED_MARKER) {
                cached_tokens = cached_tokens.saturating_add(estimate_tokens(&text));
            }
            if text.contains(FAIL_MARKER) {
                failure_percent = 100;
            } else if text.contains(FLAKY_MARKER) {
                failure_percent = failure_percent.max(50);
            }
            if message.get("role").and_then(Value::as_str) == Some("user") {
                last_user_message = text;
            }
        }
        if prompt_tokens > CONTEXT_TOKENS {
            return Err(DemoError::context_too_long(prompt_tokens));
        }
        let options = request.get("stream_options").and_then(|options| options.get("include_usage"));
        Ok(Self {
            model: model.to_owned(),
            stream: flag(request.get("stream"), "stream")?,
            include_usage: flag(options, "stream_options")?,
            failure_percent,
            max_tokens: max_tokens(request)?,
            prompt_tokens,
            cached_tokens,
            last_user_message,
        })
    }
}

fn flag(value: Option<&Value>, param: &'static str) -> Result<bool, DemoError> {
    match value {
        None | Some(Value::Null) => Ok(false),
        Some(Value::Bool(flag)) => Ok(*flag),
        Some(_) => {
            Err(DemoError::invalid_param(param, format!("Invalid type for '{param}': expected a boolean.")))
        }
    }
}

fn max_tokens(request: &Map<String, Value>) -> Result<u64, DemoError> {
    let mut least = u64::MAX;
    for param in ["max_tokens", "max_completion_tokens"] {
        match request.get(param) {
            None | Some(Value::Null) => {}
            Some(value) => {
                let requested = value.as_u64().filter(|count| *count > 0);
                let invalid = || {
                    DemoError::invalid_param(param, format!("'{param}' must be an integer of at least 1."))
                };
                least = least.min(requested.ok_or_else(invalid)?);
            }
        }
    }
    Ok(least)
}

/// A message's string content, or its text parts joined.
fn text(message: &Value) -> Result<String, DemoError> {
    match message.get("content") {
        Some(Value::String(text)) => Ok(text.clone()),
        Some(Value::Array(parts)) => {
            let texts = parts.iter().filter_map(|part| part.get("text").and_then(Value::as_str));
            Ok(texts.collect::<Vec<_>>().join(" "))
        }
        None | Some(Value::Null) if message.is_object() => Ok(String::new()),
        _ => Err(DemoError::invalid_param(
            "messages",
            "Each message must be an object with text or parts as content.",
        )),
    }
}

/// Estimates one token per four bytes, the average for English text.
fn estimate_tokens(text: &str) -> u64 {
    u64::try_from(text.len().div_ceil(4)).unwrap_or(u64::MAX)
}

impl DemoReply {
    /// Builds the reply to `request`. `id` is random; `created_s` is the Unix time in seconds.
    pub(super) fn new(
        request: &DemoChatRequest,
        server: ServerIdentity<'_>,
        id: u64,
        created_s: u64,
    ) -> Self {
        let greeting = format!(
            "I am {}, a demo model server in region {}, answering as {}.",
            server.name, server.region, request.model
        );
        let echo = if request.last_user_message.is_empty() { "" } else { " You said:" };
        let words = greeting.split_whitespace().chain(echo.split_whitespace());
        let mut words = words.chain(request.last_user_message.split_whitespace().take(ECHO_WORDS));
        let limit = usize::try_from(request.max_tokens).unwrap_or(usize::MAX);
        let mut tokens: Vec<String> = words.by_ref().take(limit).map(|word| format!(" {word}")).collect();
        if let Some(first) = tokens.first_mut() {
            first.remove(0);
        }
        Self {
            id: format!("chatcmpl-{id:016x}"),
            created_s,
            model: request.model.clone(),
            include_usage: request.include_usage,
            truncated: words.next().is_some(),
            tokens,
            prompt_tokens: request.prompt_tokens,
            cached_tokens: request.cached_tokens,
        }
    }

    /// The number of tokens in the reply.
    pub(super) const fn len(&self) -> usize {
        self.tokens.len()
    }

    /// The non-streaming response body.
    pub(super) fn completion(&self) -> Value {
        json!({
            "id": self.id,
            "object": "chat.completion",
            "created": self.created_s,
            "model": self.model,
            "system_fingerprint": FINGERPRINT,
            "choices": [{
                "index": 0,
                "message": {"role": "assistant", "content": self.tokens.concat(), "refusal": null},
                "logprobs": null,
                "finish_reason": self.finish_reason(),
            }],
            "usage": self.usage(),
        })
    }

    /// The first chunk of the stream, which carries the role.
    pub(super) fn opening(&self) -> Value {
        self.choice(&json!({"role": "assistant", "content": ""}), None)
    }

    /// The chunk for the token with index `at`, if any.
    pub(super) fn token(&self, at: usize) -> Option<Value> {
        self.tokens.get(at).map(|token| self.choice(&json!({"content": token}), None))
    }

    /// The final chunks: the finish reason, and usage if requested.
    pub(super) fn closing(&self) -> Vec<Value> {
        let mut chunks = vec![self.choice(&json!({}), Some(self.finish_reason()))];
        if self.include_usage {
            chunks.push(self.chunk(&json!([]), Some(self.usage())));
        }
        chunks
    }

    fn choice(&self, delta: &Value, finish_reason: Option<&str>) -> Value {
        let choice = json!({"index": 0, "delta": delta, "logprobs": null, "finish_reason": finish_reason});
        self.chunk(&json!([choice]), None)
    }

    /// If usage was requested, chunks that do not carry it have `"usage": null`.
    fn chunk(&self, choices: &Value, usage: Option<Value>) -> Value {
        let mut chunk = Map::new();
        chunk.insert("id".to_owned(), Value::from(self.id.as_str()));
        chunk.insert("object".to_owned(), Value::from("chat.completion.chunk"));
        chunk.insert("created".to_owned(), Value::from(self.created_s));
        chunk.insert("model".to_owned(), Value::from(self.model.as_str()));
        chunk.insert("system_fingerprint".to_owned(), Value::from(FINGERPRINT));
        chunk.insert("choices".to_owned(), choices.clone());
        if self.include_usage {
            chunk.insert("usage".to_owned(), usage.unwrap_or(Value::Null));
        }
        Value::Object(chunk)
    }

    fn usage(&self) -> Value {
        let completion = u64::try_from(self.len()).unwrap_or(u64::MAX);
        json!({
            "prompt_tokens": self.prompt_tokens,
            "completion_tokens": completion,
            "total_tokens": self.prompt_tokens.saturating_add(completion),
            "prompt_tokens_details": {"cached_tokens": self.cached_tokens, "audio_tokens": 0},
            "completion_tokens_details": {"reasoning_tokens": 0, "audio_tokens": 0},
        })
    }

    const fn finish_reason(&self) -> &'static str {
        if self.truncated { "length" } else { "stop" }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const VOICE: ServerIdentity<'static> = ServerIdentity { name: "alder", region: "north" };

    fn read(request: &Value) -> Result<DemoChatRequest, DemoError> {
        DemoChatRequest::parse(request.as_object().unwrap())
    }

    #[test]
    fn a_prompt_beyond_the_context_is_refused_as_real_servers_do() {
        let long = "word ".repeat(9_000);
        let problem =
            read(&json!({"model": "m", "messages": [{"role": "user", "content": long}]})).unwrap_err();
        assert_eq!(problem.body_json()["error"]["code"], "context_length_exceeded");
    }

    #[test]
    fn a_reply_names_the_server_and_stops_at_the_cap() {
        let mut request =
            json!({"model": "m", "messages": [{"role": "user", "content": "Bonjour tout le monde"}]});
        let whole = DemoReply::new(&read(&request).unwrap(), VOICE, 7, 1).completion();
        let text = whole["choices"][0]["message"]["content"].as_str().unwrap();
        assert!(text.starts_with("I am alder, a demo model server in region north"), "{text}");
        assert!(text.ends_with("You said: Bonjour tout le monde"), "{text}");
        assert_eq!(whole["choices"][0]["finish_reason"], "stop");
        assert_eq!(whole["usage"]["prompt_tokens"], 4 + 6);

        request["max_tokens"] = json!(3);
        let truncated = DemoReply::new(&read(&request).unwrap(), VOICE, 7, 1).completion();
        assert_eq!(truncated["choices"][0]["message"]["content"], "I am alder,");
        assert_eq!(truncated["choices"][0]["finish_reason"], "length");
        assert_eq!(truncated["usage"]["completion_tokens"], 3);
    }

    #[test]
    fn markers_ask_for_failures_and_cached_input() {
        let with = |marker: &str| {
            let messages = json!([{"role": "system", "content": marker}, {"role": "user", "content": "hi"}]);
            read(&json!({"model": "m", "messages": messages})).unwrap()
        };
        let chances = ["", CACHED_MARKER, FLAKY_MARKER, FAIL_MARKER].map(|text| with(text).failure_percent);
        assert_eq!(chances, [0, 0, 50, 100]);
        for (marker, cached) in [("plain", 0), (CACHED_MARKER, 4)] {
            let usage = DemoReply::new(&with(marker), VOICE, 7, 1).usage();
            assert_eq!(usage["prompt_tokens_details"]["cached_tokens"], cached);
        }
    }

    #[test]
    fn parts_of_the_wrong_type_are_refused_by_name() {
        let base = json!({"model": "m", "messages": [{"role": "user", "content": "hi"}]});
        for (param, value) in [
            ("stream", json!("yes")),
            ("max_tokens", json!(0)),
            ("max_completion_tokens", json!(-1)),
            ("messages", json!([])),
            ("messages", json!(["hi"])),
            ("model", json!(null)),
        ] {
            let mut request = base.clone();
            request[param] = value;
            let problem = read(&request).unwrap_err();
            assert_eq!(problem.body_json()["error"]["param"], param);
        }
    }
}
