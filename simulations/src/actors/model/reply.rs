//! Parses chat requests and builds responses in OpenAI's format. Handles only JSON, not timing or connections.

use serde_json::{Value, json};

use super::UsageReporting;

/// What stands before a call's number in prompts and answers.
const CALL: &str = "call-";
/// Every token of an answer but the first.
const WORD: &str = " word";

/// The fields of a chat request that the server reads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ParsedChatRequest {
    /// The call whose number stands in the prompt.
    pub(super) call: Option<u64>,
    pub(super) model: String,
    /// The most tokens wanted.
    pub(super) most: u64,
    pub(super) input: u64,
    pub(super) tools: bool,
    /// The start of the answer, which the server continues.
    prefill: Option<String>,
    /// The placeholder of an address in the prompt, with the space before it. The answer repeats it.
    placeholder: String,
    pub(super) stream: bool,
    include_usage: bool,
}

/// The response to one request.
#[derive(Clone, Debug)]
pub(super) struct ChatReply {
    server: String,
    ask: ParsedChatRequest,
    tokens: u64,
    usage: UsageReporting,
    /// Dollars per million input and output tokens, if the usage has a cost.
    prices: Option<[u64; 2]>,
}

impl ParsedChatRequest {
    pub(super) fn read(body: &[u8]) -> Option<Self> {
        let request: Value = serde_json::from_slice(body).ok()?;
        let messages = request.get("messages")?.as_array()?;
        let text_of = |is_assistant: bool| -> String {
            let own = messages.iter().filter(|message| {
                message.get("role").is_some_and(|role| role == "assistant") == is_assistant
            });
            own.filter_map(|message| message.get("content")?.as_str()).collect()
        };
        let cap =
            ["max_tokens", "max_completion_tokens"].iter().filter_map(|name| request.get(*name)?.as_u64());
        let flag = |at: &str| request.pointer(at).and_then(Value::as_bool).unwrap_or(false);
        let said = text_of(false);
        let prefill = flag("/continue_final_message").then(|| text_of(true));
        Some(Self {
            call: call_in(&said),
            model: request.get("model")?.as_str()?.to_owned(),
            most: cap.min().unwrap_or(u64::MAX),
            input: (said.len() as u64).div_ceil(4) + prefill.as_deref().map_or(0, tokens_in),
            tools: request.get("tools").is_some(),
            stream: flag("/stream"),
            include_usage: flag("/stream_options/include_usage"),
            prefill,
            placeholder: said.find(" EMAIL_").and_then(|at| said.get(at..)).unwrap_or_default().to_owned(),
        })
    }

    /// Whether the prompt and the requested output fit a window of `context` tokens. Without a cap, one token must fit.
    pub(super) const fn fits(&self, context: u64) -> bool {
        let output = if self.most == u64::MAX { 1 } else { self.most };
        self.input.saturating_add(output) <= context
    }

    /// The tokens of the prefill, if there is one.
    pub(super) fn resent(&self) -> Option<u64> {
        self.prefill.as_deref().map(tokens_in)
    }
}

/// The tokens in the text of an answer.
fn tokens_in(answer: &str) -> u64 {
    1 + answer.matches(WORD).count() as u64
}

/// The number of the call in a text.
pub(super) fn call_in(text: &str) -> Option<u64> {
    let after = text.get(text.find(CALL)? + CALL.len()..)?;
    let digits = after.len() - after.trim_start_matches(|c: char| c.is_ascii_digit()).len();
    after.get(..digits)?.parse().ok()
}

impl ChatReply {
    pub(super) fn new(server: &str, ask: ParsedChatRequest, tokens: u64, usage: UsageReporting) -> Self {
        Self { server: server.to_owned(), ask, tokens, usage, prices: None }
    }

    pub(super) fn with_cost(self, prices: Option<[u64; 2]>) -> Self {
        Self { prices, ..self }
    }

    pub(super) const fn len(&self) -> u64 {
        self.tokens
    }

    pub(super) const fn is_stream(&self) -> bool {
        self.ask.stream
    }

    /// The usage that the answer tells, if it does.
    pub(super) fn usage(&self) -> Option<(u64, u64)> {
        match self.usage {
            UsageReporting::True => Some((self.ask.input, self.tokens)),
            UsageReporting::None => None,
            UsageReporting::Truncated(most) => Some((self.ask.input.min(most), self.tokens)),
            UsageReporting::Lie(drawn) => {
                Some((drawn % (self.ask.input + 1), (drawn >> 32) % self.ask.most.min(64) + 1))
            }
        }
    }

    /// The same for streams, which tell it only when asked to.
    pub(super) fn told_in_stream(&self) -> Option<(u64, u64)> {
        self.usage().filter(|_usage| self.ask.include_usage)
    }

    pub(super) fn whole(&self) -> Value {
        let text: String = (0..self.tokens).map(|at| self.token(at)).collect();
        let message = json!({"role": "assistant", "content": text, "refusal": null});
        let mut answer = json!({
            "id": "chatcmpl-simulated",
            "object": "chat.completion",
            "created": 0,
            "model": self.ask.model,
            "choices": [{"index": 0, "message": message, "logprobs": null, "finish_reason": "stop"}],
        });
        if let (Some(answer), Some(usage)) = (answer.as_object_mut(), self.usage()) {
            answer.insert("usage".to_owned(), usage_json(usage, self.prices));
        }
        // An answer without text names its call elsewhere.
        if let Some(answer) = answer.as_object_mut().filter(|_| self.tokens == 0) {
            answer.insert("system_fingerprint".to_owned(), self.token(0).into());
        }
        answer
    }

    pub(super) const fn input(&self) -> u64 {
        self.ask.input
    }

    /// An event with only the role, and with `usage` if that is set.
    pub(super) fn role(&self, usage: Option<(u64, u64)>) -> String {
        let delta = json!({"role": "assistant", "content": ""});
        self.chunk(&json!([{"index": 0, "delta": delta, "finish_reason": null}]), usage)
    }

    /// The event of the token at `at`.
    pub(super) fn event(&self, at: u64) -> String {
        let delta = if at == 0 {
            json!({"role": "assistant", "content": self.token(at)})
        } else {
            json!({"content": self.token(at)})
        };
        self.chunk(&json!([{"index": 0, "delta": delta, "finish_reason": null}]), None)
    }

    /// The events after the last token.
    pub(super) fn closing(&self) -> String {
        self.finish() + &self.after_finish()
    }

    /// The event with the finish reason.
    pub(super) fn finish(&self) -> String {
        self.chunk(&json!([{"index": 0, "delta": {}, "finish_reason": "stop"}]), None)
    }

    /// The usage, if it is reported, and `[DONE]`.
    pub(super) fn after_finish(&self) -> String {
        let usage = self.told_in_stream().map(|usage| self.chunk(&json!([]), Some(usage)));
        usage.unwrap_or_default() + "data: [DONE]\n\n"
    }

    fn chunk(&self, choices: &Value, usage: Option<(u64, u64)>) -> String {
        let mut chunk = json!({
            "id": "chatcmpl-simulated",
            "object": "chat.completion.chunk",
            "created": 0,
            "model": self.ask.model,
            "choices": choices,
        });
        if let (Some(chunk), Some(usage)) = (chunk.as_object_mut(), usage) {
            chunk.insert("usage".to_owned(), usage_json(usage, self.prices));
        }
        format!("data: {chunk}\n\n")
    }

    fn token(&self, at: u64) -> String {
        if let Some(prefill) = &self.ask.prefill {
            // Every second call's server repeats the prefill, as some releases of llama.cpp do.
            let echoes = at == 0 && self.ask.call.is_some_and(|call| call % 2 == 1);
            return [if echoes { prefill.as_str() } else { "" }, WORD].concat();
        }
        match (at, self.ask.call) {
            (0, Some(call)) => format!("{CALL}{call} by {}{}", self.server, self.ask.placeholder),
            (0, None) => format!("by {}", self.server),
            _ => WORD.to_owned(),
        }
    }
}

fn usage_json((input, output): (u64, u64), prices: Option<[u64; 2]>) -> Value {
    let mut usage =
        json!({"prompt_tokens": input, "completion_tokens": output, "total_tokens": input + output});
    if let (Some(usage), Some([input_price, output_price])) = (usage.as_object_mut(), prices) {
        usage.insert("cost".to_owned(), ((input * input_price + output * output_price) as f64 / 1e6).into());
    }
    usage
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_names_the_call_and_tells_the_usage() {
        let body = br#"{"model":"m","stream":true,"stream_options":{"include_usage":true},"max_tokens":9,
            "messages":[{"role":"user","content":"call-17: where are you?"}]}"#;
        let ask = ParsedChatRequest::read(body).unwrap();
        assert_eq!((ask.call, ask.most), (Some(17), 9));
        let reply = ChatReply::new("model-eu", ask, 3, UsageReporting::True);
        assert_eq!(call_in(&reply.event(0)), Some(17));
        assert!(reply.closing().contains("\"completion_tokens\":3"), "{}", reply.closing());
    }
}
