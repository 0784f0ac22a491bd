//! A scripted model server that records its requests.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use futures_util::{Stream, StreamExt as _, stream};
use http::{Request, Response};
use runtime::{Host, Lock};
use test_kit::{Body, Handler, TestServer, body, response};
use tokio::sync::{broadcast, watch};

type Chunks = stream::Iter<std::vec::IntoIter<io::Result<Bytes>>>;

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
    server: Arc<TestServer>,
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
        let state = Arc::new(State {
            acts: Lock::new(vec![act]),
            asked: Lock::default(),
            headers: Lock::default(),
            open: watch::channel(0).0,
            flooded: AtomicUsize::new(0),
            go_on: watch::channel(false).0,
        });
        let shared = Arc::clone(&state);
        let handler = Handler::new(move |request| serve(Arc::clone(&shared), request));
        let server = Arc::new(TestServer::start(host, handler.without_polls()).await.detached());
        Self { url: server.url(), server, state }
    }

    /// The number of connections accepted so far.
    pub(super) fn connections(&self) -> usize {
        self.server.connections()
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

    /// The request bodies received. A health check may have none.
    pub(super) fn requests(&self) -> Vec<serde_json::Value> {
        self.state
            .asked
            .lock()
            .iter()
            .filter(|body| !body.is_empty())
            .map(|body| serde_json::from_slice(body).unwrap())
            .collect()
    }

    /// The request bodies received, unparsed.
    pub(super) fn request_bytes(&self) -> Vec<Bytes> {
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

async fn serve(state: Arc<State>, request: Request<Bytes>) -> io::Result<Response<Body>> {
    let open = OpenResponseGuard::new(&state);
    let (head, body) = request.into_parts();
    state.headers.lock().push(head.headers);
    state.asked.lock().push(body);
    let act = {
        let mut acts = state.acts.lock();
        if acts.len() > 1 { acts.remove(0) } else { acts[0].clone() }
    };
    Ok(match act {
        Behaviour::Complete if head.uri.path().ends_with("embeddings") => json(200, EMBEDDING),
        Behaviour::Complete => json(200, COMPLETION),
        Behaviour::Late => {
            released(state).await;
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
        Behaviour::Events(given) => events(open, chunks(given.iter().copied())),
        Behaviour::Paused(first, second) => {
            let later = stream::once(async move {
                released(state).await;
                chunks(second)
            });
            events(open, chunks([first.concat()]).chain(later.flatten()))
        }
        Behaviour::Fed(sender) => {
            let fed = stream::unfold(sender.subscribe(), |mut fed| async move {
                Some((fed.recv().await.map_err(io::Error::other), fed))
            });
            events(open, words(&["first"]).chain(fed))
        }
        Behaviour::Flood => {
            let event: Bytes = word(&"x".repeat(16 * 1024)).into();
            let endless = stream::repeat_with(move || {
                state.flooded.fetch_add(event.len(), Ordering::Relaxed);
                Ok(event.clone())
            });
            events(open, endless)
        }
        Behaviour::Words(texts) => events(open, words(texts).chain(chunks(LAST))),
        Behaviour::Hang(texts) => events(open, words(texts).chain(stream::pending())),
        Behaviour::Break(texts) => {
            let reset = stream::once(async move {
                released(state).await;
                Err(io::ErrorKind::ConnectionReset.into())
            });
            events(open, words(texts).chain(reset))
        }
    })
}

/// Waits for [`MockServer::go_on`].
async fn released(state: Arc<State>) {
    state.go_on.subscribe().wait_for(|go_on| *go_on).await.unwrap();
}

pub(super) const COMPLETION: &str = r#"{"id":"c1","object":"chat.completion","created":1,"model":"tiny","choices":[{"index":0,"message":{"role":"assistant","content":"hello"},"finish_reason":"stop"}],"usage":{"prompt_tokens":7,"completion_tokens":3,"total_tokens":10},"x_unknown":{"kept":true}}"#;

const EMBEDDING: &str = r#"{"object":"list","data":[{"object":"embedding","index":0,"embedding":[0.5]}],"model":"tiny","usage":{"prompt_tokens":2,"total_tokens":2}}"#;

pub(super) const LAST: [&str; 3] = [
    "data: {\"id\":\"c1\",\"object\":\"chat.completion.chunk\",\"choices\":[{\"index\":0,\"delta\":{},\"finish_reason\":\"stop\"}]}\n\n",
    "data: {\"id\":\"c1\",\"object\":\"chat.completion.chunk\",\"choices\":[],\"usage\":{\"prompt_tokens\":7,\"completion_tokens\":2,\"total_tokens\":9}}\n\n",
    "data: [DONE]\n\n",
];

fn json(status: u16, text: &'static str) -> Response<Body> {
    response(status, "application/json", body::full(text))
}

pub(super) fn word(word: &str) -> String {
    format!(
        "data: {{\"id\":\"c1\",\"object\":\"chat.completion.chunk\",\"choices\":[{{\"index\":0,\"delta\":{{\"content\":\"{word}\"}},\"finish_reason\":null}}]}}\n\n"
    )
}

fn words(texts: &'static [&'static str]) -> Chunks {
    chunks(texts.iter().copied().map(word))
}

fn chunks(texts: impl IntoIterator<Item: Into<Bytes>>) -> Chunks {
    stream::iter(texts.into_iter().map(|text| Ok(text.into())).collect::<Vec<_>>())
}

/// An event stream, which counts as open until it ends or is dropped.
fn events(
    open: OpenResponseGuard,
    chunks: impl Stream<Item = io::Result<Bytes>> + Send + 'static,
) -> Response<Body> {
    let counted = chunks.inspect(move |_chunk| {
        let _open = &open;
    });
    response(200, "text/event-stream", body::chunked(counted))
}

#[tokio::test]
async fn polls_get_404_and_are_not_recorded() {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    let host = Host::real();
    let mock = MockServer::start(&host, Behaviour::Complete).await;
    for path in ["/v1/models", "/api/ps", "/metrics"] {
        let mut socket = host.connect("127.0.0.1", mock.server.address().port()).await.unwrap();
        let request = format!("GET {path} HTTP/1.1\r\nhost: x\r\n\r\n");
        socket.write_all(request.as_bytes()).await.unwrap();
        let mut status = [0_u8; 12];
        socket.read_exact(&mut status).await.unwrap();
        assert_eq!(&status, b"HTTP/1.1 404");
    }
    assert!(mock.headers().is_empty());
}
