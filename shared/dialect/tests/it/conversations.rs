//! Conversations of several turns, from every client API to every kind of target.

#![expect(clippy::unwrap_used, reason = "a helper's failure is the test's failure")]
#![expect(clippy::indexing_slicing, reason = "a missing field is the test's failure")]

mod agreement;
mod caching;
mod frozen;
mod history;
mod mutated;
mod passthrough;
mod reasoning;

use bytes::Bytes;
use dialect::canon::{ChatChoice, ChatResponse, ContentPart, LossReport, StopReason, ToolCall, signature};
use dialect::fit::{FitTarget, fit_call};
use dialect::history::{HistoryTarget, ResponseTagger};
use dialect::{ApiAdapter, ClientApi, ResponseDefaults, UpstreamApi, UrlParams};
use serde_json::{Value, json};
use wire::catalog::Dialect;
use wire::catalog::traits::ModelTraits;

/// A model behind some API.
#[derive(Clone, Debug)]
struct Target {
    dialect: Dialect,
    traits: ModelTraits,
}

const CLAUDE: &str = "family=claude signature_family=anthropic earlier_reasoning=signed cache_marks=4";

impl Target {
    fn new(dialect: Dialect, traits: &str) -> Self {
        Self { dialect, traits: ModelTraits::default() }.with(traits)
    }

    fn with(mut self, traits: &str) -> Self {
        for (name, value) in traits.split(' ').filter_map(|pair| pair.split_once('=')) {
            self.traits.set(name, value).unwrap();
        }
        self
    }

    fn claude() -> Self {
        Self::new(Dialect::Anthropic, CLAUDE)
    }

    fn bedrock() -> Self {
        Self::new(Dialect::Bedrock, CLAUDE)
    }

    fn gemini() -> Self {
        Self::new(Dialect::Gemini, "family=gemini signature_family=gemini signed_tool_calls=true")
    }

    fn gpt() -> Self {
        Self::new(Dialect::Responses, "family=gpt-5 signature_family=openai")
    }

    fn deepseek() -> Self {
        Self::new(Dialect::Openai, "family=deepseek earlier_reasoning=required")
    }

    fn chat() -> Self {
        Self::new(Dialect::Openai, "service=openai")
    }

    const fn history(&self, client: ClientApi) -> HistoryTarget<'_> {
        HistoryTarget { client, dialect: self.dialect, traits: &self.traits }
    }

    const fn speaks(&self, client: ClientApi) -> bool {
        matches!(
            (client, self.dialect),
            (ClientApi::Openai, Dialect::Openai)
                | (ClientApi::Anthropic, Dialect::Anthropic)
                | (ClientApi::Gemini, Dialect::Gemini)
        )
    }

    /// Returns what the target is sent, as the edge prepares it.
    fn receive(&self, client: ClientApi, body: &Value) -> Sent {
        self.receive_held(client, body, false)
    }

    fn receive_held(&self, client: ClientApi, body: &Value, one_hour_held: bool) -> Sent {
        let body = Bytes::from(body.to_string());
        let mut losses = client.losses();
        let bytes = if self.speaks(client) {
            dialect::history::patch(&body.into(), self.history(client), &mut losses).body().to_vec()
        } else {
            let mut call =
                client.read_call(UrlParams { model: "m", stream: false }, &body, &mut losses).unwrap();
            dialect::history::fit(&mut call, self.history(client), one_hour_held, &mut losses);
            fit_call(
                &mut call,
                FitTarget { client, dialect: self.dialect, traits: &self.traits },
                &mut losses,
            )
            .unwrap();
            let api = match self.dialect {
                Dialect::Anthropic => UpstreamApi::Anthropic,
                Dialect::Gemini => UpstreamApi::Gemini,
                Dialect::Responses => UpstreamApi::Responses,
                _other => UpstreamApi::Openai,
            };
            match ApiAdapter::for_dialect(self.dialect, None) {
                Some(adapter) => adapter.write_call(&call, &mut losses).unwrap(),
                None => api.write_call(&call, Some(4_096), &mut losses).unwrap(),
            }
        };
        let text = String::from_utf8(bytes).unwrap();
        Sent { json: serde_json::from_str(&text).unwrap(), text, losses }
    }

    /// The model reasons and calls a tool. Its secret, which it needs back, is `SECRET` and the step.
    fn step(&self, step: usize) -> ChatResponse {
        let secret = format!("SECRET{step}");
        let thought = format!("thought {step}");
        let (text, signature, call_signature) = match self.dialect {
            Dialect::Anthropic | Dialect::Bedrock => (thought, Some(secret), None),
            Dialect::Responses => (thought, Some(signature::join_item("rs_1", &secret)), None),
            Dialect::Gemini => (thought, None, Some(secret)),
            _plain => (secret, None, None),
        };
        let call = ToolCall {
            id: format!("call_{step}"),
            name: "read".into(),
            arguments: format!(r#"{{"path":"file{step}","lines":9}}"#),
            signature: call_signature,
            cache: false,
        };
        response(vec![ContentPart::Reasoning { text, signature }, ContentPart::ToolCall(call)])
    }

    /// Returns a response as the client receives it.
    fn deliver(&self, client: ClientApi, mut response: ChatResponse) -> Value {
        if !self.speaks(client) {
            ResponseTagger::new(self.history(client)).tag_response(&mut response);
        }
        serde_json::from_slice(&client.write_response(&response, &stamp())).unwrap()
    }
}

/// A request as its target receives it.
struct Sent {
    text: String,
    json: Value,
    losses: LossReport,
}

impl Sent {
    fn reports(&self, words: &str) -> bool {
        self.losses.listed().iter().any(|loss| loss.to_string().contains(words))
    }
}

fn response(parts: Vec<ContentPart>) -> ChatResponse {
    let choice = ChatChoice { parts, stop: Some(StopReason::ToolCalls), logprobs: None };
    ChatResponse { choices: vec![choice], ..ChatResponse::default() }
}

fn stamp() -> ResponseDefaults {
    let echo = dialect::openai::responses::EchoedSettings::default();
    ResponseDefaults { id: "id".into(), created: 1, model: "m".into(), echo }
}

/// An agent that sends back as little as real ones do.
struct Agent {
    api: ClientApi,
    body: Value,
}

impl Agent {
    fn new(api: ClientApi) -> Self {
        let system = "Follow the rules. ".repeat(120);
        let ask = json!([{"role": "user", "content": "go"}]);
        let schema = json!({"type": "object", "properties": {"path": {"type": "string"}, "lines": {"type": "integer"}}});
        let body = match api {
            ClientApi::Openai => json!({
                "model": "m",
                "tools": [{"type": "function", "function": {"name": "read", "parameters": schema}}],
                "messages": [{"role": "system", "content": system}, ask[0]],
            }),
            ClientApi::Anthropic => json!({
                "model": "m", "max_tokens": 4_096, "system": system, "tools": [{"name": "read", "input_schema": schema}], "messages": ask,
            }),
            ClientApi::Gemini => json!({
                "systemInstruction": {"parts": [{"text": system}]},
                "tools": [{"functionDeclarations": [{"name": "read", "parametersJsonSchema": schema}]}],
                "contents": [{"role": "user", "parts": [{"text": "go"}]}],
            }),
            ClientApi::Responses => json!({
                "model": "m", "instructions": system, "tools": [{"type": "function", "name": "read", "parameters": schema}], "input": ask,
            }),
        };
        Self { api, body }
    }

    fn history(&mut self) -> &mut Vec<Value> {
        let name =
            ["messages", "contents", "input"].into_iter().find(|name| self.body.get(name).is_some()).unwrap();
        self.body[name].as_array_mut().unwrap()
    }

    /// Lets the target answer with a tool call, and appends that and the tool's result.
    fn run(&mut self, target: &Target, step: usize) {
        let mut answer = target.deliver(self.api, target.step(step));
        let result = format!("line {step} ").repeat(60);
        let items = match self.api {
            ClientApi::Openai => {
                let mut message = answer["choices"][0]["message"].take();
                let call = message["tool_calls"][0].clone();
                if !target.speaks(self.api) {
                    let known = json!({"id": call["id"], "type": "function", "function": call["function"]});
                    message = json!({"role": "assistant", "content": null, "tool_calls": [known]});
                }
                vec![message, json!({"role": "tool", "tool_call_id": call["id"], "content": result})]
            }
            ClientApi::Anthropic => {
                let id = &answer["content"].as_array().unwrap().last().unwrap()["id"];
                let result = json!({"type": "tool_result", "tool_use_id": id, "content": result});
                vec![
                    json!({"role": "assistant", "content": answer["content"]}),
                    json!({"role": "user", "content": [result]}),
                ]
            }
            ClientApi::Gemini => {
                let mut content = answer["candidates"][0]["content"].take();
                content["parts"].as_array_mut().unwrap().retain(|part| part.get("functionCall").is_some());
                let result = json!({"functionResponse": {"name": "read", "response": {"output": result}}});
                vec![content, json!({"role": "user", "parts": [result]})]
            }
            ClientApi::Responses => {
                let mut items = answer["output"].as_array().unwrap().clone();
                let id = items.last().unwrap()["call_id"].clone();
                items.push(json!({"type": "function_call_output", "call_id": id, "output": result}));
                items
            }
        };
        self.history().extend(items);
    }
}
