//! A model server that follows OpenAI's API and counts one token per word, except for one fault.

use std::sync::Arc;

use bytes::Bytes;
use http::{Request, Response};
use runtime::{Host, Lock};
use serde_json::{Value, json};
use test_kit::{Body, Handler, TestServer, body};

/// The server's context in tokens.
const CONTEXT: usize = 400;

/// The one thing that a server gets wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    None,
    RejectsKey,
    UnknownModel,
    Overloaded,
    /// Only the next call fails.
    FailsOnce,
    EmptyAnswer,
    CutsStreams,
    NoStreamUsage,
    NoUsage,
    IgnoresCap,
    IgnoresTools,
    BadToolArguments,
    RejectsToolResults,
    SmallContext,
    TruncatesPrompts,
    LargeContext,
    UnknownContextError,
    /// Answers an invalid request with this status.
    InvalidGets(u16),
    InflatesUsage,
    LowQuota,
    SameVectors,
    WrongTensor,
}

/// A running server.
#[derive(Clone, Debug)]
pub(super) struct FaultyServer {
    pub(super) url: String,
    /// The fault, and the number of requests so far.
    state: Arc<Lock<(Fault, usize)>>,
}

impl FaultyServer {
    pub(super) async fn start() -> Self {
        let state = Arc::new(Lock::new((Fault::None, 0)));
        let shared = Arc::clone(&state);
        let handler = Handler::immediate(move |request| Self::serve(&shared, request));
        Self { url: TestServer::start(&Host::real(), handler.without_polls()).await.detached().url(), state }
    }

    pub(super) fn has(&self, fault: Fault) {
        self.state.lock().0 = fault;
    }

    pub(super) fn requests(&self) -> usize {
        self.state.lock().1
    }

    fn serve(state: &Lock<(Fault, usize)>, request: Request<Bytes>) -> Response<Body> {
        let (head, body) = request.into_parts();
        let fault = {
            let mut state = state.lock();
            let fault = state.0;
            *state = (if fault == Fault::FailsOnce { Fault::None } else { fault }, state.1 + 1);
            fault
        };
        let (status, text) =
            respond(fault, head.uri.path(), &body).map_or_else(|error| error, |text| (200, text));
        let media_type = match text.bytes().next() {
            Some(b'd') => "text/event-stream",
            Some(b'{') => "application/json",
            _other => "audio/mpeg",
        };
        let response = Response::builder()
            .status(status)
            .header("content-type", media_type)
            .header("x-ratelimit-limit-requests", if fault == Fault::LowQuota { "100" } else { "100000" })
            .header("x-ratelimit-remaining-requests", "99")
            .header("x-ratelimit-reset-requests", "1s");
        response.body(body::full(text)).unwrap()
    }
}

fn error(status: u16, code: &str) -> Result<String, (u16, String)> {
    Err((status, json!({"error": {"code": code, "message": "Refused."}}).to_string()))
}

fn respond(fault: Fault, path: &str, body: &[u8]) -> Result<String, (u16, String)> {
    let request: Value = serde_json::from_slice(body).unwrap_or_default();
    let is_invalid = request["top_p"].is_string() || request["encoding_format"] == "none";
    match (fault, path.rsplit('/').next().unwrap()) {
        (Fault::RejectsKey, _) => error(401, "invalid_api_key"),
        (Fault::UnknownModel, _) => error(404, "model_not_found"),
        (Fault::Overloaded | Fault::FailsOnce, _) => error(503, "busy"),
        (Fault::InvalidGets(status), _) if is_invalid => error(status, "oops"),
        _ if is_invalid => error(400, "invalid_value"),
        (_, "completions") if request["prompt"].is_string() => completion(fault, &request),
        (_, "completions") => chat(fault, &request),
        (Fault::EmptyAnswer, "speech") => Ok("<html>Sign in</html>".to_owned()),
        (Fault::EmptyAnswer, _) => {
            Ok(json!({"results": [{}], "data": [{}], "usage": {"total_tokens": 9}}).to_string())
        }
        (_, "rerank") if request["query"].is_string() => {
            let mut ranking = json!({"results": [{"index": 0, "relevance_score": 0.5}]});
            if fault != Fault::NoUsage {
                ranking["usage"] = json!({"total_tokens": 9});
            }
            Ok(ranking.to_string())
        }
        (_, "moderations") => Ok(json!({"results": [{"flagged": false}]}).to_string()),
        (_, "generations") if request["size"].is_null() => {
            Ok(json!({"data": [{"b64_json": "cG5n"}]}).to_string())
        }
        (_, "speech") if request["response_format"].is_null() => Ok("ID3\0\0".to_owned()),
        (_, "infer")
            if ["WAVEfmt ", "PNG"]
                .iter()
                .any(|magic| memchr::memmem::find(body, magic.as_bytes()).is_some()) =>
        {
            Ok(json!({"outputs": [{"name": "y", "datatype": "BYTES", "shape": [1], "data": ["cat"]}]})
                .to_string())
        }
        (_, "embeddings") => {
            let inputs = request["input"].as_array().map_or(1, Vec::len);
            let vector = |at: usize| json!({"index": at, "embedding": [1, if fault == Fault::SameVectors { 0 } else { at }]});
            let tokens = request["input"].to_string().split(' ').count();
            let usage = json!({"prompt_tokens": tokens, "total_tokens": tokens});
            Ok(json!({"object": "list", "data": (0..inputs).map(vector).collect::<Value>(), "usage": usage})
                .to_string())
        }
        (_, "transcriptions") if memchr::memmem::find(body, b"WAVEfmt ").is_some() => {
            Ok(json!({"text": ""}).to_string())
        }
        (_, "infer") if request["inputs"][1]["data"] == json!([0]) => error(400, "division_by_zero"),
        (_, "infer") if request["inputs"][0]["data"] == json!([0, 0, 0]) => {
            let datatype = if fault == Fault::WrongTensor { "INT32" } else { "FP32" };
            Ok(json!({"model_name": "m", "outputs": [{"name": "y", "datatype": datatype, "shape": [1], "data": [1]}]}).to_string())
        }
        _ => error(400, "invalid_value"),
    }
}

/// The chat response to the prompt, with each choice's `text` instead of its message.
fn completion(fault: Fault, request: &Value) -> Result<String, (u16, String)> {
    let messages = json!([{"role": "user", "content": request["prompt"]}]);
    let response = chat(fault, &json!({"messages": messages, "stream": request["stream"]}))?;
    let convert = |line: &str| {
        let (prefix, json) = line.strip_prefix("data: ").map_or(("", line), |json| ("data: ", json));
        let Ok(mut document) = json.parse::<Value>() else { return line.to_owned() };
        if let Some(choice) = document.pointer_mut("/choices/0") {
            let text = choice["message"]["content"].as_str().or_else(|| choice["delta"]["content"].as_str());
            *choice = json!({"index": 0, "text": text.unwrap_or_default(), "finish_reason": choice["finish_reason"]});
        }
        format!("{prefix}{document}")
    };
    Ok(response.split('\n').map(convert).collect::<Vec<_>>().join("\n"))
}

fn chat(fault: Fault, request: &Value) -> Result<String, (u16, String)> {
    let messages = request["messages"].as_array().unwrap();
    let words = |message: &Value| message["content"].as_str().unwrap_or_default().split_whitespace().count();
    let input = match (fault, messages.iter().map(words).sum::<usize>() + 3) {
        (Fault::TruncatesPrompts, input) => input.min(CONTEXT / 2),
        (Fault::InflatesUsage, input) if request["stream"] == true => input + 5_000,
        (Fault::SmallContext, input) if input > CONTEXT / 2 => return error(400, "context_length_exceeded"),
        (Fault::UnknownContextError, input) if input > CONTEXT => return error(500, "oops"),
        (fault, input) if input > CONTEXT && fault != Fault::LargeContext => {
            return error(400, "context_length_exceeded");
        }
        (_, input) => input,
    };
    let has_result = messages.iter().any(|message| message["role"] == "tool");
    let prompt = messages[0]["content"].as_str().unwrap();
    let is_counting = prompt.starts_with("Count") || prompt.starts_with("1, 2,");
    let (mut message, output, finish) = match fault {
        Fault::RejectsToolResults if has_result => return error(400, "invalid_value"),
        Fault::EmptyAnswer => (json!({"content": ""}), 1, "stop"),
        Fault::IgnoresCap if is_counting => (json!({"content": "1, ".repeat(60)}), 60, "stop"),
        _ if is_counting => (json!({"content": "1, ".repeat(16)}), 16, "length"),
        _ if request["tool_choice"] == "required" && fault != Fault::IgnoresTools => {
            let arguments =
                if fault == Fault::BadToolArguments { "{\"city\":" } else { "{\"city\":\"Lisbon\"}" };
            let call = json!({"id": "c1", "type": "function", "function": {"name": "get_weather", "arguments": arguments}});
            (json!({"content": null, "tool_calls": [call]}), 5, "tool_calls")
        }
        _ => (json!({"content": "ready"}), 1, "stop"),
    };
    message["role"] = json!("assistant");
    let usage = json!({"prompt_tokens": input, "completion_tokens": output, "total_tokens": input + output});
    if request["stream"] != true {
        let choice = json!({"index": 0, "message": message, "finish_reason": finish});
        return Ok(
            json!({"id": "c", "object": "chat.completion", "choices": [choice], "usage": usage}).to_string()
        );
    }
    let mut events = vec![
        json!({"choices": [{"index": 0, "delta": message}]}).to_string(),
        json!({"choices": [{"index": 0, "delta": {}, "finish_reason": finish}]}).to_string(),
        json!({"choices": [], "usage": usage}).to_string(),
        "[DONE]".to_owned(),
    ];
    match fault {
        Fault::CutsStreams => events.truncate(1),
        Fault::NoStreamUsage => drop(events.remove(2)),
        _ => {}
    }
    Ok(events.iter().map(|event| format!("data: {event}\n\n")).collect::<Vec<_>>().concat())
}
