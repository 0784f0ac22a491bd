//! Two edges, a budget, and a model `m` in the other region whose server is the test itself, which receives and answers
//! each request.

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use base::{Amount, Unit};
use bytes::Bytes;
use central_core::yaml::{self, SourceFile};
use edge::config::Config;
use futures_util::stream;
use guardrails::{Action, Builtin, Detector, RuleSet, RuleSpec};
use http::{Request, Response};
use http_body::Frame;
use http_body_util::{BodyExt as _, Full, StreamBody};
use hyper::body::Incoming;
use runtime::{AbortOnDrop, Host};
use test_kit::{Body, Handler, HttpOptions, TestResponse, TestServer, fixtures, listen};
use tokio::sync::{Mutex, mpsc, oneshot};
use wire::catalog::{Budget, Catalog, Change, Window};
use wire::ledger::Receipt;

use super::caller::Transport;
use super::world::TestEdge;

/// One nano-dollar per input token, ten per output token.
pub(super) const PRICE: &str = "price: {input: 0.001, output: 0.01}";
pub(super) const JSON: &str = "application/json";
pub(super) const EVENTS: &str = "text/event-stream";

pub(super) struct TwoEdgeSetup {
    pub(super) here: TestEdge,
    pub(super) there: TestEdge,
    asked: Mutex<mpsc::UnboundedReceiver<UpstreamRequest>>,
    _central: AbortOnDrop<()>,
}

/// A request at the model's server.
pub(super) struct UpstreamRequest {
    pub(super) request: Request<Bytes>,
    reply: oneshot::Sender<Response<Body>>,
}

/// A response body, which ends cleanly when this is dropped.
pub(super) struct UpstreamBody(pub(super) mpsc::UnboundedSender<io::Result<Frame<Bytes>>>);

impl TwoEdgeSetup {
    /// Starts the setup. `model` holds the model's fields, as in a configuration file.
    pub(super) async fn start(model: &str) -> Self {
        Self::with(model, "http", u64::MAX / 4, |_config| {}).await
    }

    /// Starts the setup with a strict budget of `limit` nano-dollars.
    pub(super) async fn with(
        model: &str,
        scheme: &str,
        limit: u64,
        adjust: impl FnOnce(&mut Config),
    ) -> Self {
        let host = Host::real();
        let (address, asked) = serve(&host).await;
        let budget =
            Budget { limit: Amount(limit), window: Window::Total, ..fixtures::budget("all", Unit::NanoUsd) };
        // The test takes each request at the server for its own. On a slow machine, one would be a health check.
        // A cache salt would be added to each body, and a refused request sent again without it.
        let serving =
            if model.contains("serving:") { "" } else { "serving: {probe: false, cache_salt: false}, " };
        let mut catalog = catalog(&format!(
            "models: [{{name: m, {serving}{model}, replicas: [{{name: one, region: there, url: '{scheme}://{address}'}}]}}]"
        ));
        catalog.budgets.insert(budget.name.clone(), budget.clone());
        let mesh =
            mesh::pki::create_authority(&host, &"test".parse().unwrap(), Duration::from_secs(3_600)).unwrap();
        let here = TestEdge::join(&mesh, "here", catalog.clone(), |config, _| adjust(config)).await;
        let there = TestEdge::join(&mesh, "there", catalog, |_, _| {}).await;
        for world in [&here, &there] {
            world.edge.snapshots.install_nodes(vec![here.address.clone(), there.address.clone()]);
        }
        let central = here.fund(&budget);
        until(async || (here.reaches("there") && there.reaches("here")).then_some(())).await;
        Self { here, there, asked: Mutex::new(asked), _central: central }
    }

    /// Starts the setup at the newest level, with `m` at a provider that has the keys `a` and `b`.
    pub(super) async fn at_provider(dialect: &str, model: &str, limit: u64) -> Self {
        let stage = Self::with("serving: {probe: false}", "http", limit, |_config| {}).await;
        let before = stage.here.edge.snapshots.load().catalog().clone();
        let url = &before.models.get("m").unwrap().replicas[0].url;
        let keys = "[{name: a, credential: secret-a}, {name: b, credential: secret-b}]";
        let mut moved = catalog(&format!(
            "providers: [{{name: p, dialect: {dialect}, base_url: '{url}', keys: {keys}, direct: [here, there]}}]\n\
             models: [{{name: m, provider: p, {model}}}]"
        ));
        moved.budgets.clone_from(&before.budgets);
        for world in [&stage.here, &stage.there] {
            world.host.formats().raise(base::level::NEWEST_LEVEL);
            world.install(2, moved.clone()).await;
            world.install_provider_keys().await;
            world.edge.pools_installed().await;
        }
        stage
    }

    /// Lets both edges use the newest format level.
    pub(super) fn use_newest_level(&self) {
        for world in [&self.here, &self.there] {
            world.host.formats().raise(base::level::NEWEST_LEVEL);
        }
    }

    pub(super) fn post(&self, path: &str, body: impl Into<Bytes>) -> Request<Full<Bytes>> {
        self.here.caller().post(path, body)
    }

    /// A multipart request. Each part is given as the rest of its `Content-Disposition` header and its content.
    pub(super) fn form(&self, path: &str, parts: &[(&str, &[u8])]) -> Request<Full<Bytes>> {
        let part = |(name, content): &(&str, &[u8])| {
            [
                format!("--B0\r\ncontent-disposition: form-data; name={name}\r\n\r\n").as_bytes(),
                content,
                b"\r\n",
            ]
            .concat()
        };
        let body = [parts.iter().map(part).collect::<Vec<_>>().concat(), b"--B0--\r\n".to_vec()].concat();
        with(self.post(path, body), "content-type", "multipart/form-data; boundary=B0")
    }

    pub(super) async fn send(&self, request: Request<Full<Bytes>>) -> TestResponse {
        soon(self.open(request)).await.read().await
    }

    /// Retries a call that is rejected because the disk was slow to record credit.
    pub(super) async fn open(&self, request: Request<Full<Bytes>>) -> OpenResponse {
        self.open_over(Transport::Plain1, request).await
    }

    pub(super) async fn open_over(&self, over: Transport, request: Request<Full<Bytes>>) -> OpenResponse {
        until(async || {
            let response = self.here.caller().open(over, request.clone()).await;
            (response.headers().get("retry-after").is_none_or(|wait| wait != "1"))
                .then_some(OpenResponse(response))
        })
        .await
    }

    /// The next request at the server.
    pub(super) async fn next_request(&self) -> UpstreamRequest {
        soon(self.asked.lock().await.recv()).await.unwrap()
    }

    pub(super) async fn has_no_request(&self) -> bool {
        self.asked.lock().await.is_empty()
    }

    /// Makes a call that the server answers as given. Returns the client's response and the server's request.
    pub(super) async fn exchange(
        &self,
        request: Request<Full<Bytes>>,
        kind: &str,
        answer: impl Into<Bytes>,
    ) -> (TestResponse, Request<Bytes>) {
        let serving = async {
            let (request, writer) = self.next_request().await.answer(kind);
            writer.write(answer);
            request
        };
        tokio::join!(self.send(request), serving)
    }

    /// The `nth` receipt, counted from 1.
    pub(super) async fn receipt(&self, nth: usize) -> Receipt {
        until(async || {
            self.here.edge.budgets.batch(base::Incarnation(1), 0, 100)?.receipts.get(nth - 1).cloned()
        })
        .await
    }
}

/// A response whose head has arrived.
pub(super) struct OpenResponse(pub(super) Response<Incoming>);

impl OpenResponse {
    pub(super) async fn read(self) -> TestResponse {
        soon(TestResponse::read(self.0)).await.unwrap()
    }

    /// Reads until `wanted` has been received.
    pub(super) async fn until(&mut self, wanted: &str) -> String {
        let mut read = String::new();
        while !read.contains(wanted) {
            read +=
                &String::from_utf8_lossy(soon(self.0.frame()).await.unwrap().unwrap().data_ref().unwrap());
        }
        read
    }
}

impl UpstreamRequest {
    pub(super) fn answer(self, kind: &str) -> (Request<Bytes>, UpstreamBody) {
        self.head(200, &[("content-type", kind)])
    }

    pub(super) fn head(self, status: u16, headers: &[(&str, &str)]) -> (Request<Bytes>, UpstreamBody) {
        let (writer, mut said) = mpsc::unbounded_channel();
        let head = headers
            .iter()
            .fold(Response::builder().status(status), |head, (name, value)| head.header(*name, *value));
        drop(self.reply.send(
            head.body(StreamBody::new(stream::poll_fn(move |cx| said.poll_recv(cx))).boxed_unsync()).unwrap(),
        ));
        (self.request, UpstreamBody(writer))
    }
}

impl UpstreamBody {
    pub(super) fn write(&self, bytes: impl Into<Bytes>) -> &Self {
        drop(self.0.send(Ok(Frame::data(bytes.into()))));
        self
    }

    pub(super) fn break_off(self) {
        drop(self.0.send(Err(io::ErrorKind::ConnectionReset.into())));
    }

    /// Waits until the mesh has cancelled the call.
    pub(super) async fn cancelled(self) {
        soon(self.0.closed()).await;
    }
}

pub(super) fn with<B>(mut request: Request<B>, name: &'static str, value: &str) -> Request<B> {
    request.headers_mut().insert(name, value.parse().unwrap());
    request
}

/// Awaits `work` with a timeout that only a bug exceeds.
pub(super) async fn soon<T>(work: impl Future<Output = T>) -> T {
    Host::real().timeout(Duration::from_secs(40), Box::pin(work)).await.expect("it never came")
}

pub(super) async fn until<T>(mut look: impl AsyncFnMut() -> Option<T>) -> T {
    soon(async {
        loop {
            if let Some(seen) = look().await {
                return seen;
            }
            Host::real().sleep(Duration::from_millis(5)).await;
        }
    })
    .await
}

/// Compiles the built-in detectors, which the whole process shares. Unoptimized, that takes seconds of processor time, and
/// the content log's first entry would spend them within a test's deadline.
pub(super) fn compile_detectors() {
    let mask = |builtin: Builtin| RuleSpec::new(builtin.as_str(), Detector::Builtin(builtin), Action::Mask);
    RuleSet::compile(&Builtin::ALL.map(mask)).unwrap();
}

/// A configuration with the objects in `yaml` and a second tenant, whose key is `sk-other`.
pub(super) fn catalog(yaml: &str) -> Catalog {
    let other = format!(
        "tenants: [{{name: other}}]\napps: [{{tenant: other, name: web}}]\nkeys: [{{name: k3, tenant: other, app: web, secret: {:x<48}}}]",
        "sk-"
    );
    let sources = [SourceFile { name: "test".into(), text: format!("{other}\n{yaml}") }];
    let mut catalog = fixtures::catalog();
    let parsed =
        yaml::read(&sources, &catalog, &BTreeSet::new(), &|_secret| fixtures::hash("sk-other")).unwrap();
    parsed.objects.into_iter().for_each(|object| catalog.apply(Change::Put(object)));
    assert_eq!(central_core::catalog::check(&catalog), []);
    catalog
}

async fn serve(host: &Host) -> (SocketAddr, mpsc::UnboundedReceiver<UpstreamRequest>) {
    let (requests, received) = mpsc::unbounded_channel();
    let handler = Handler::new(move |request| {
        let (reply, replied) = oneshot::channel();
        drop(requests.send(UpstreamRequest { request, reply }));
        async move { replied.await.map_err(io::Error::other) }
    });
    let options = HttpOptions { allows_http2: true, ..HttpOptions::default() };
    (
        TestServer::on(host, listen(host).await, options, handler.without_polls()).detached().address(),
        received,
    )
}
