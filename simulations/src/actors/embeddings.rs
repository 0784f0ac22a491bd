//! Clients of an embeddings model that declares batching, and the model server's side of their requests. A text starts
//! with its call's number and its position, and its vector is those two numbers.

use std::time::Duration;

use bytes::Bytes;
use http::header::{AUTHORIZATION, CONTENT_TYPE, HOST};
use http::{Request, StatusCode};
use http_body_util::Full;
use runtime::{Host, StopToken};
use serde_json::{Value, json};
use simulation_hooks::Random;

use crate::backend::Backend;
use crate::deployment::{CALLS, MODELS};
use crate::history::{EmbeddingsCall, HistoryRecorder, ObservedCall, ServedEmbeddings};
use crate::http::exchange;
use crate::scenario::Topology;

/// The first call's number, far above those of chat calls.
const FIRST_CALL: u64 = 1 << 30;
/// The server's time for any request.
const FIXED_COST: Duration = Duration::from_millis(80);
/// A client gives up after this long.
const PATIENCE: Duration = Duration::from_secs(25);
const INVALID_WORD: &str = "invalid";

/// The configuration of the model `vectors`, at every server that is not a provider.
pub fn embeddings_model(topology: &Topology, ground: &dyn Backend) -> String {
    let servers = topology.server.iter().filter(|server| !server.provider);
    let replicas: Vec<_> = servers
        .map(|one| json!({"name": one.name, "region": one.region, "url": format!("http://{}:{MODELS}", ground.address(&one.name))}))
        .collect();
    let model = json!({"name": "vectors", "operations": ["embeddings"], "price": {"input": 1}, "batching": {}, "timeouts": topology.timeouts, "replicas": replicas});
    json!({"models": [model]}).to_string()
}

/// Answers a request. One invalid text fails all of it, with an error that quotes every text.
pub(super) async fn embed(host: &Host, recorder: &HistoryRecorder, body: &[u8]) -> (StatusCode, Value) {
    let input =
        serde_json::from_slice::<Value>(body).ok().and_then(|mut body| Some(body.get_mut("input")?.take()));
    let input = input.unwrap_or_default();
    let texts: Vec<&str> =
        input.as_array().into_iter().flatten().chain([&input]).filter_map(Value::as_str).collect();
    host.sleep(FIXED_COST).await;
    if texts.iter().any(|text| text.contains(INVALID_WORD)) {
        let error = json!({"message": format!("cannot embed {input}"), "type": "invalid_request_error"});
        return (StatusCode::BAD_REQUEST, json!({"error": error}));
    }
    let vectors: Vec<_> = texts.iter().map(|text| vector_of(text)).collect();
    let tokens = texts.iter().map(|text| text.split(' ').count() as u64).sum();
    if let Some(calls) = calls_of(&vectors) {
        recorder.write(|history| history.served_embeddings.push(ServedEmbeddings { calls, tokens }));
    }
    let data: Value = vectors
        .iter()
        .enumerate()
        .map(|(at, vector)| json!({"index": at, "embedding": vector.unwrap_or_default()}))
        .collect();
    (
        StatusCode::OK,
        json!({"object": "list", "data": data, "usage": {"prompt_tokens": tokens, "total_tokens": tokens}}),
    )
}

/// The call's number and the position that a client's text starts with.
fn vector_of(text: &str) -> Option<[u64; 2]> {
    let mut numbers = text.split(' ').map(|word| word.parse().ok());
    Some([numbers.next()??, numbers.next()??])
}

/// The calls in a request. `None` for an edge's health check, which no client pays for.
fn calls_of(vectors: &[Option<[u64; 2]>]) -> Option<Vec<u64>> {
    let mut calls: Vec<u64> = vectors.iter().flatten().map(|[call, _position]| *call).collect();
    calls.dedup();
    (!calls.is_empty()).then_some(calls)
}

/// A client that calls one edge. A twentieth of its calls are invalid, and it leaves a tenth early.
#[derive(Debug)]
pub struct EmbeddingsClient {
    /// Its machine.
    pub host: Host,
    /// The edge's name.
    pub edge: String,
    /// Its API key.
    pub key: &'static str,
    /// The source of its choices.
    pub random: Random,
    /// The run's history.
    pub recorder: HistoryRecorder,
}

impl EmbeddingsClient {
    /// Makes one call after another until `stop`.
    pub async fn run(mut self, stop: StopToken) {
        while !stop.is_requested() {
            self.host.sleep(Duration::from_millis(100 + self.random.below(400))).await;
            let texts = 1 + self.random.below(3);
            let is_invalid = self.random.below(20) == 0;
            let call = EmbeddingsCall { texts, is_invalid, ..EmbeddingsCall::default() };
            let (at, id) = self.recorder.write(|history| {
                let at = history.embeddings.len();
                let id = FIRST_CALL + at as u64;
                history.embeddings.push(EmbeddingsCall { id, ..call });
                (at, id)
            });
            let response = self.ask(id, texts, is_invalid).await;
            let ended = Some(self.recorder.now());
            self.recorder.write(|history| {
                if let Some(call) = history.embeddings.get_mut(at) {
                    (call.ended, call.response) = (ended, response);
                }
            });
        }
    }

    async fn ask(&mut self, id: u64, texts: u64, is_invalid: bool) -> Option<(u16, String)> {
        let word = if is_invalid { INVALID_WORD } else { "word" };
        let text =
            |at| (0..=self.random.below(30)).fold(format!("{id} {at}"), |text, _more| text + " " + word);
        let body = json!({"model": "vectors", "input": (0..texts).map(text).collect::<Value>()});
        let request = Request::post("/v1/embeddings")
            .header(HOST, &self.edge)
            .header(CONTENT_TYPE, "application/json")
            .header(AUTHORIZATION, format!("Bearer {}", self.key))
            .header("traceparent", ObservedCall::traceparent(id))
            .body(Full::new(Bytes::from(body.to_string())))
            .ok()?;
        let leaves = self.random.below(10) == 0;
        let patience = if leaves { Duration::from_millis(self.random.below(200)) } else { PATIENCE };
        let stream = self
            .host
            .timeout(Duration::from_secs(1), self.host.connect(&self.edge, CALLS))
            .await
            .ok()?
            .ok()?;
        let response = exchange(&self.host, stream, request, patience).await.ok()?;
        Some((response.status().as_u16(), String::from_utf8_lossy(response.body()).into_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_has_each_of_its_calls_once_and_a_health_check_has_none() {
        let calls = |texts: &[&str]| calls_of(&texts.iter().map(|text| vector_of(text)).collect::<Vec<_>>());
        assert_eq!(calls(&["7 0 word", "7 1 word", "9 0 word word"]), Some(vec![7, 9]));
        assert_eq!(calls(&["ping"]), None);
    }
}
