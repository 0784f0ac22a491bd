//! In-process test servers: one for any JSON API, and a model that responds with its name.

use std::sync::Arc;

use futures_util::FutureExt as _;
use http::request::Parts;
use runtime::{Host, Lock};
use serde_json::{Value, json};
use test_kit::{Handler, HttpOptions, TestServer, body, response};
use tokio::sync::watch;

/// Serves JSON requests at the address `at`. `answer` returns the status, and JSON or an event stream.
pub(crate) async fn serve_json<F>(
    at: &str,
    answer: impl Fn(Parts, Value) -> F + Send + Sync + 'static,
) -> TestServer
where
    F: Future<Output = (u16, String)> + Send + 'static,
{
    let handler = Handler::new(move |request| {
        let (head, sent) = request.into_parts();
        answer(head, serde_json::from_slice(&sent).unwrap_or_default()).map(|(status, text)| {
            let media_type = if text.starts_with("data:") { "text/event-stream" } else { "application/json" };
            Ok(response(status, media_type, body::full(text)))
        })
    });
    let host = Host::real();
    TestServer::on(&host, host.listen(at.parse().unwrap()).await.unwrap(), HttpOptions::default(), handler)
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ModelBehaviour {
    Well,
    Failing,
    /// It answers no call that says `wait`.
    Holding,
    /// Its metrics tell of a long queue.
    Busy,
    /// It reports far more output than was allowed.
    Greedy,
}

pub(crate) struct MockModel {
    pub(crate) server: TestServer,
    pub(crate) mood: watch::Sender<ModelBehaviour>,
    heard: Arc<Lock<Vec<Value>>>,
}

impl MockModel {
    pub(crate) async fn start(name: &str) -> Self {
        Self::start_at("127.0.0.1:0", name).await
    }

    pub(crate) async fn start_at(at: &str, name: &str) -> Self {
        let (mood, moods) = watch::channel(ModelBehaviour::Well);
        let heard = Arc::<Lock<Vec<_>>>::default();
        let name = name.to_owned();
        let log = Arc::clone(&heard);
        let server = serve_json(at, move |head, body| {
            let mut moods = moods.clone();
            let said = json!({"role": "assistant", "content": name});
            let text = body["messages"][0]["content"].clone();
            log.lock().push(text.clone());
            async move {
                let mood = moods.wait_for(|mood| *mood != ModelBehaviour::Holding || text != "wait").await.map_or(ModelBehaviour::Failing, |mood| *mood);
                let answer = |field: &str| json!({"choices": [{"index": 0, field: said, "finish_reason": "stop"}], "usage": {"prompt_tokens": 1, "completion_tokens": if mood == ModelBehaviour::Greedy { 500 } else { 1 }}});
                match mood {
                    ModelBehaviour::Busy if head.uri == "/metrics" => (200, "vllm:num_requests_waiting 500\nvllm:kv_cache_usage_perc 0.9".to_owned()),
                    ModelBehaviour::Failing => (500, "{}".to_owned()),
                    _ if body["stream"] == true => (200, format!("data: {}\n\ndata: [DONE]\n\n", answer("delta"))),
                    _ => (200, answer("message").to_string()),
                }
            }
        }).await;
        Self { server, mood, heard }
    }

    /// How many calls said `text`.
    pub(crate) fn heard(&self, text: &str) -> usize {
        self.heard.lock().iter().filter(|said| *said == text).count()
    }

    pub(crate) fn replica(&self, region: &str) -> String {
        format!("{{name: {}, region: {region}, url: 'http://{}'}}", self.name(), self.server.address())
    }

    /// As a replica.
    pub(crate) fn name(&self) -> String {
        format!("r{}", self.server.address().port())
    }
}
