//! In-process test servers: a generic HTTP server, and a model that responds with its name.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use http::Response;
use http::request::Parts;
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use runtime::{AbortOnDrop, Host, Lock};
use serde_json::{Value, json};
use tokio::sync::watch;

/// An HTTP server that closes its connections on drop.
pub(crate) struct TestServer {
    pub(crate) at: SocketAddr,
    _serving: AbortOnDrop<()>,
}

impl TestServer {
    pub(crate) async fn start<F>(at: &str, answer: impl Fn(Parts, Value) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = (u16, String)> + Send + 'static,
    {
        let listener = Host::real().listen(at.parse().unwrap()).await.unwrap();
        let (at, answer) = (listener.local_addr().unwrap(), Arc::new(answer));
        let service = hyper::service::service_fn(move |request: http::Request<Incoming>| {
            let (answer, (head, body)) = (Arc::clone(&answer), request.into_parts());
            async move {
                let body = body.collect().await.unwrap_or_default().to_bytes();
                let (status, text) = answer(head, serde_json::from_slice(&body).unwrap_or_default()).await;
                let media_type =
                    if text.starts_with("data:") { "text/event-stream" } else { "application/json" };
                Ok::<_, Infallible>(
                    Response::builder()
                        .status(status)
                        .header("content-type", media_type)
                        .body(Full::new(Bytes::from(text)))
                        .unwrap(),
                )
            }
        });
        let serving = Host::real().spawn("server", async move {
            let (http, mut open) = (hyper::server::conn::http1::Builder::new(), FuturesUnordered::new());
            loop {
                tokio::select! {
                    biased;
                    Some(_ended) = open.next() => {}
                    Ok((stream, _)) = listener.accept() => open.push(http.serve_connection(TokioIo::new(stream), service.clone())),
                }
            }
        });
        Self { at, _serving: serving.abort_on_drop() }
    }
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
        let ((mood, moods), heard, name) =
            (watch::channel(ModelBehaviour::Well), Arc::<Lock<Vec<_>>>::default(), name.to_owned());
        let log = Arc::clone(&heard);
        let server = TestServer::start(at, move |head, body| {
            let (mut moods, said, text) = (moods.clone(), json!({"role": "assistant", "content": name}), body["messages"][0]["content"].clone());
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
        format!("{{name: {}, region: {region}, url: 'http://{}'}}", self.name(), self.server.at)
    }

    /// As a replica.
    pub(crate) fn name(&self) -> String {
        format!("r{}", self.server.at.port())
    }
}
