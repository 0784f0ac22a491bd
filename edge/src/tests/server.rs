//! A scripted model server that records its requests.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use runtime::{Host, Lock};
use tokio::sync::{broadcast, watch};

use crate::ingress::{BodyEnd, BodySender, ResponseBody, StallMonitor};

/// The server's behaviour for subsequent calls.
#[derive(Clone, Debug)]
pub(super) enum Behaviour {
    /// A whole chat completion.
    Complete,
    /// An event stream of these words, a finish, usage and the end mark.
    Words(&'static [&'static str]),
    /// Streams these words, then sends nothing more.
    Hang(&'static [&'static str]),
    /// These words; after [`MockServer::go_on`], the connection breaks.
    Break(&'static [&'static str]),
    /// A complete chat completion, after [`MockServer::go_on`].
    Late,
    /// A complete chat completion that takes 20 ms.
    Slow,
    /// Streams these events, then ends the stream.
    Events(&'static [&'static str]),
    /// The first events; after [`MockServer::go_on`], the second ones and the end.
    Paused(Vec<String>, Vec<String>),
    /// One word, and then each event that the test sends.
    Fed(broadcast::Sender<Bytes>),
    /// Streams events endlessly, as fast as they are read.
    Flood,
    /// Never responds.
    Silent,
    /// An error of this status and body.
    Fail(u16, &'static str),
}

/// A model server controlled by the test.
#[derive(Clone, Debug)]
pub(super) struct MockServer {
    pub(super) url: String,
    state: Arc<State>,
}

#[derive(Debug)]
struct State {
    /// The behaviours of the next calls. The last one repeats.
    acts: Lock<Vec<Behaviour>>,
    asked: Lock<Vec<Bytes>>,
    headers: Lock<Vec<http::HeaderMap>>,
    open: watch::Sender<u32>,
    flooded: AtomicUsize,
    go_on: watch::Sender<bool>,
}

impl MockServer {
    pub(super) async fn start(host: &Host, act: Behaviour) -> Self {
        let listener = host.listen(SocketAddr::from(([127, 0, 0, 1], 0))).await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let state = Arc::new(State {
            acts: Lock::new(vec![act]),
            asked: Lock::default(),
            headers: Lock::default(),
            open: watch::channel(0).0,
            flooded: AtomicUsize::new(0),
            go_on: watch::channel(false).0,
        });
        let (of, shared) = (host.clone(), Arc::clone(&state));
        drop(host.spawn("server", async move {
            while let Ok((stream, _)) = listener.accept().await {
                let state = Arc::clone(&shared);
                let service = service_fn(move |request| serve(Arc::clone(&state), request));
                let connection = http1::Builder::new().serve_connection(TokioIo::new(stream), service);
                drop(of.spawn("served", async move { drop(connection.await) }));
            }
        }));
        Self { url, state }
    }

    pub(super) fn does(&self, act: Behaviour) {
        self.does_in_turn(&[act]);
    }

    /// Sets the behaviour of each of the next calls. The last one repeats.
    pub(super) fn does_in_turn(&self, acts: &[Behaviour]) {
        *self.state.acts.lock() = acts.to_vec();
    }

    /// Releases the paused responses.
    pub(super) fn go_on(&self) {
        self.state.go_on.send_replace(true);
    }

    /// The request bodies received.
    pub(super) fn asked(&self) -> Vec<serde_json::Value> {
        self.state.asked.lock().iter().map(|body| serde_json::from_slice(body).unwrap()).collect()
    }

    /// The request bodies received, unparsed.
    pub(super) fn asked_bytes(&self) -> Vec<Bytes> {
        self.state.asked.lock().clone()
    }

    /// The request headers received.
    pub(super) fn headers(&self) -> Vec<http::HeaderMap> {
        self.state.headers.lock().clone()
    }

    /// Bytes of endless streams that were read from it.
    pub(super) fn flooded(&self) -> usize {
        self.state.flooded.load(Ordering::Relaxed)
    }

    /// Waits until exactly `wanted` responses are in progress.
    pub(super) async fn open(&self, wanted: u32) {
        self.state.open.subscribe().wait_for(|open| *open == wanted).await.unwrap();
    }
}

/// Counts a response while it is in progress.
struct OpenResponseGuard(Arc<State>);

impl OpenResponseGuard {
    fn new(state: &Arc<State>) -> Self {
        state.open.send_modify(|open| *open += 1);
        Self(Arc::clone(state))
    }
}

impl Drop for OpenResponseGuard {
    fn drop(&mut self) {
        self.0.open.send_modify(|open| *open -= 1);
    }
}

async fn serve(state: Arc<State>, request: Request<Incoming>) -> Result<Response<ResponseBody>, Infallible> {
    let open = OpenResponseGuard::new(&state);
    let (head, body) = request.into_parts();
    state.headers.lock().push(head.headers);
    let body = body.collect().await.unwrap().to_bytes();
    state.asked.lock().push(body);
    let act = {
        let mut acts = state.acts.lock();
        if acts.len() > 1 { acts.remove(0) } else { acts[0].clone() }
    };
    Ok(match act {
        Behaviour::Complete if head.uri.path().ends_with("embeddings") => json(200, EMBEDDING),
        Behaviour::Complete => json(200, COMPLETION),
        Behaviour::Late => {
            open.0.go_on.subscribe().wait_for(|go_on| *go_on).await.unwrap();
            json(200, COMPLETION)
        }
        Behaviour::Slow => {
            Host::real().sleep(std::time::Duration::from_millis(20)).await;
            json(200, COMPLETION)
        }
        Behaviour::Fail(status, body) => json(status, body),
        Behaviour::Silent => {
            let _open = open;
            std::future::pending().await
        }
        Behaviour::Events(given) => flow(open, |_state, sender| async move {
            for event in given {
                sender.send(Bytes::from_static(event.as_bytes())).await;
            }
            BodyEnd::Complete
        }),
        Behaviour::Paused(first, second) => flow(open, |state, sender| async move {
            sender.send(first.concat().into()).await;
            state.go_on.subscribe().wait_for(|go_on| *go_on).await.unwrap();
            for event in second {
                sender.send(event.into()).await;
            }
            BodyEnd::Complete
        }),
        Behaviour::Fed(events) => flow(open, |_state, sender| async move {
            let mut events = events.subscribe();
            sender.send(word("first").into()).await;
            while let Ok(event) = events.recv().await {
                sender.send(event).await;
            }
            BodyEnd::Aborted
        }),
        Behaviour::Flood => flow(open, |state, sender| async move {
            let event: Bytes = word(&"x".repeat(16 * 1024)).into();
            loop {
                sender.send(event.clone()).await;
                state.flooded.fetch_add(event.len(), Ordering::Relaxed);
            }
        }),
        Behaviour::Words(words) => events(open, words, Ending::Whole),
        Behaviour::Hang(words) => events(open, words, Ending::Hang),
        Behaviour::Break(words) => events(open, words, Ending::Break),
    })
}

pub(super) const COMPLETION: &str = r#"{"id":"c1","object":"chat.completion","created":1,"model":"tiny","choices":[{"index":0,"message":{"role":"assistant","content":"hello"},"finish_reason":"stop"}],"usage":{"prompt_tokens":7,"completion_tokens":3,"total_tokens":10},"x_unknown":{"kept":true}}"#;

const EMBEDDING: &str = r#"{"object":"list","data":[{"object":"embedding","index":0,"embedding":[0.5]}],"model":"tiny","usage":{"prompt_tokens":2,"total_tokens":2}}"#;

pub(super) const LAST: [&str; 3] = [
    "data: {\"id\":\"c1\",\"object\":\"chat.completion.chunk\",\"choices\":[{\"index\":0,\"delta\":{},\"finish_reason\":\"stop\"}]}\n\n",
    "data: {\"id\":\"c1\",\"object\":\"chat.completion.chunk\",\"choices\":[],\"usage\":{\"prompt_tokens\":7,\"completion_tokens\":2,\"total_tokens\":9}}\n\n",
    "data: [DONE]\n\n",
];

enum Ending {
    Whole,
    Hang,
    Break,
}

fn json(status: u16, body: &'static str) -> Response<ResponseBody> {
    let response = Response::builder().status(status).header("content-type", "application/json");
    response.body(ResponseBody::buffered(Bytes::from_static(body.as_bytes()))).unwrap()
}

pub(super) fn word(word: &str) -> String {
    format!(
        "data: {{\"id\":\"c1\",\"object\":\"chat.completion.chunk\",\"choices\":[{{\"index\":0,\"delta\":{{\"content\":\"{word}\"}},\"finish_reason\":null}}]}}\n\n"
    )
}

fn events(open: OpenResponseGuard, words: &'static [&'static str], ending: Ending) -> Response<ResponseBody> {
    flow(open, move |state, sender| async move {
        for text in words {
            sender.send(word(text).into()).await;
        }
        match ending {
            Ending::Whole => {
                for event in LAST {
                    sender.send(Bytes::from_static(event.as_bytes())).await;
                }
                BodyEnd::Complete
            }
            Ending::Hang => std::future::pending().await,
            Ending::Break => {
                state.go_on.subscribe().wait_for(|go_on| *go_on).await.unwrap();
                BodyEnd::Aborted
            }
        }
    })
}

/// An event stream written by `produce`. The response counts as open while `produce` runs.
fn flow<F>(
    open: OpenResponseGuard,
    produce: impl FnOnce(Arc<State>, BodySender) -> F,
) -> Response<ResponseBody>
where
    F: Future<Output = BodyEnd> + Send + 'static,
{
    let answer = ResponseBody::streaming(&StallMonitor::default(), move |sender| {
        let producing = produce(Arc::clone(&open.0), sender);
        async move {
            let _open = open;
            producing.await
        }
    });
    Response::builder().header("content-type", "text/event-stream").body(answer).unwrap()
}
