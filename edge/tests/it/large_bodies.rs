//! Work on a large body becomes jobs of the compute pool, and work on a small one does not. The tests count jobs.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use runtime::{BoxFuture, Host, HostParts, RequestJobs, TaskSpawner};
use serde_json::{Value, json};
use tokio::task::AbortHandle;
use wire::catalog::Catalog;
use wire::idempotency::IdempotencyFallback;

use super::caller::Transport;
use super::server::{Behaviour, COMPLETION, MockServer};
use super::stage::{self, PRICE, soon, until};
use super::world::TestEdge;

const CHAT: &str = "/v1/chat/completions";

/// Counts the jobs of requests, which alone ask for the queue of turns.
#[derive(Debug)]
pub(super) struct JobCounter {
    tasks: Arc<dyn TaskSpawner>,
    count: AtomicUsize,
    /// The job of this number never ends.
    stuck: AtomicUsize,
    kept: runtime::Lock<Vec<StuckJob>>,
}

struct StuckJob {
    work: Box<dyn FnOnce() + Send>,
}

impl std::fmt::Debug for StuckJob {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("StuckJob")
    }
}

impl JobCounter {
    /// The number of jobs since the last call.
    pub(super) fn take(&self) -> usize {
        self.count.swap(0, Ordering::Relaxed)
    }
}

impl TaskSpawner for JobCounter {
    fn spawn(&self, name: &'static str, task: BoxFuture<'static, ()>) -> AbortHandle {
        self.tasks.spawn(name, task)
    }

    fn compute(&self, work: Box<dyn FnOnce() + Send>) {
        if self.count.load(Ordering::Relaxed) == self.stuck.load(Ordering::Relaxed) {
            self.take();
            self.kept.lock().push(StuckJob { work });
        } else {
            self.tasks.compute(work);
        }
    }

    fn request_jobs(&self) -> Option<&RequestJobs> {
        self.count.fetch_add(1, Ordering::Relaxed);
        self.tasks.request_jobs()
    }
}

/// Starts an edge that takes large bodies.
pub(super) async fn counting_edge(catalog: Catalog) -> (TestEdge, Arc<JobCounter>) {
    let real = Host::real().parts().clone();
    let jobs = Arc::new(JobCounter {
        tasks: Arc::clone(&real.tasks),
        count: AtomicUsize::new(0),
        stuck: AtomicUsize::new(usize::MAX),
        kept: runtime::Lock::default(),
    });
    let host = Host::from_parts(HostParts { tasks: Arc::<JobCounter>::clone(&jobs), ..real });
    let starting = TestEdge::start_on(host, "http://127.0.0.1:1", |config, own| {
        config.node_limits.body_bytes = 1 << 20;
        *own = catalog;
    });
    (Box::pin(starting).await, jobs)
}

pub(super) fn large_text() -> String {
    "word ".repeat(runtime::MAX_INLINE_BYTES / 5 + 1)
}

struct Setup {
    world: TestEdge,
    jobs: Arc<JobCounter>,
    model: MockServer,
}

impl Setup {
    async fn start() -> Self {
        let model = MockServer::start(&Host::real(), Behaviour::Complete).await;
        let guard = MockServer::start(&Host::real(), Behaviour::Fail(200, r#"{"action":"NONE"}"#)).await;
        let at =
            format!("serving: {{probe: false}}, replicas: [{{name: a, region: here, url: '{}'}}]", model.url);
        let mut catalog = stage::catalog(&format!(
            r#"models: [{{name: m, {PRICE}, {at}}}, {{name: chosen, {PRICE}, {at}}}, {{name: t, dialect: kserve, price: {{input: 0}}, {at}}}]
guardrails: [{{name: g, stages: [request], external: {{api: litellm, url: '{}', timeout_ms: 30000}}}}]
routes:
- {{name: guarded, targets: [m], guardrails: [g]}}
- name: ruled
  targets: [m]
  rules:
  - {{name: never, when: 'request.body.max_tokens == 1', deny: Too short.}}
  - name: all-facts
    when: 'request.body.max_tokens == 9 && "text" in prompt.modalities && prompt.tokens > 0 && !request.stream && request.headers["content-type"] == "application/json"'
    targets: [chosen]"#,
            guard.url
        ));
        catalog.tenants.get_mut("acme").unwrap().idempotency_fallback = IdempotencyFallback::Local;
        let (world, jobs) = counting_edge(catalog).await;
        Self { world, jobs, model }
    }

    /// Returns the response, and the number of jobs that it took.
    async fn post(&self, path: &str, body: Value) -> (Value, usize) {
        let caller = self.world.caller();
        let response =
            soon(Box::pin(caller.over(Transport::Plain1, caller.post(path, body.to_string())))).await;
        assert_eq!(response.status, 200, "{path}: {}", response.text());
        (response.json(), self.jobs.take())
    }

    fn answer_with(&self, text: &str) {
        self.model.does(Behaviour::Fail(200, COMPLETION.replace("hello", text).leak()));
    }

    /// The jobs of each kind of work on `text`.
    async fn jobs_for(&self, text: &str) -> [(&'static str, usize); 7] {
        self.answer_with("hello");
        let plain = self.post(CHAT, chat("m", text)).await.1;
        let rules = self.post(CHAT, chat("ruled", text)).await.1 - plain;
        assert_eq!(self.model.requests().pop().unwrap()["model"], "chosen");
        let guard = self.post(CHAT, chat("guarded", text)).await.1 - plain;
        let unstored =
            self.post("/v1/responses", json!({"model": "m", "input": text, "store": false})).await.1;
        let (first, stored) = self.post("/v1/responses", json!({"model": "m", "input": text})).await;
        let next = json!({"model": "m", "input": "More.", "previous_response_id": first["id"]});
        let history = self.post("/v1/responses", next).await.1 - unstored;
        assert!(self.model.requests().pop().unwrap().to_string().contains(text), "the history is missing");
        self.answer_with(text);
        let checked = self.post(CHAT, chat("m", "hi")).await.1;
        let (message, translated) = self.post("/v1/messages", chat("m", "hi")).await;
        assert!(message["content"][0]["text"] == text, "the translation differs");
        self.model.does(Behaviour::Fail(200, r#"{"outputs":[]}"#));
        let inputs = json!({"inputs": [{"name": "x", "datatype": "BYTES", "shape": [1], "data": [text]}]});
        let tensors = self.post("/v2/models/t/infer", inputs).await.1;
        [
            ("rules", rules),
            ("guard", guard),
            ("storing", stored - unstored),
            ("history", history),
            ("response", checked),
            ("translation", translated - checked),
            ("tensors", tensors),
        ]
    }
}

fn chat(model: &str, text: &str) -> Value {
    json!({"model": model, "max_tokens": 9, "messages": [{"role": "user", "content": text}]})
}

#[tokio::test]
async fn each_kind_of_work_becomes_jobs_only_for_a_large_body() {
    let setup = Box::pin(Setup::start()).await;
    let small = Box::pin(setup.jobs_for("A few words.")).await;
    assert!(small.iter().all(|(_work, jobs)| *jobs == 0), "{small:?}");
    let large = Box::pin(setup.jobs_for(&large_text())).await;
    // A guard's texts are listed and then sent. Tensors are read and then written.
    let least = |work: &str| if matches!(work, "guard" | "tensors") { 2 } else { 1 };
    assert!(large.iter().all(|(work, jobs)| *jobs >= least(work)), "{large:?}");
}

#[tokio::test]
async fn a_client_that_leaves_during_a_job_on_its_response_is_charged_and_frees_its_slot() {
    let setup = Box::pin(Setup::start()).await;
    let _central = setup.world.fund_all(&[]);
    setup.answer_with(&large_text());
    // The first job finds the usage, and the second translates.
    for job in [1, 2] {
        setup.jobs.stuck.store(job, Ordering::Relaxed);
        let caller = setup.world.caller();
        let request = caller.post("/v1/messages", chat("m", "hi").to_string());
        tokio::select! {
            biased;
            response = Box::pin(caller.over(Transport::Plain1, request)) => panic!("job {job} did not hold up status {}", response.status),
            () = until(async || (setup.jobs.kept.lock().len() == job).then_some(())) => {}
        }
        let receipt = setup.world.receipts(job).await.pop().unwrap();
        assert!(receipt.cost.0 > 0 && !receipt.estimated, "job {job}: {receipt:?}");
        setup.world.quiet().await;
    }
}

#[tokio::test]
async fn a_paid_response_is_replayed_to_a_client_that_left_while_it_was_stored() {
    let setup = Box::pin(Setup::start()).await;
    setup.answer_with(&large_text());
    let body = json!({"model": "m", "input": "hi"});
    let last_job = setup.post("/v1/responses", body.clone()).await.1;
    setup.jobs.stuck.store(last_job, Ordering::Relaxed);
    let caller = setup.world.caller();
    let send = || {
        let mut request = caller.post("/v1/responses", body.to_string());
        request.headers_mut().insert("idempotency-key", "once".parse().unwrap());
        Box::pin(caller.over(Transport::Plain1, request))
    };
    let job = tokio::select! {
        biased;
        response = send() => panic!("no job held up status {}", response.status),
        job = until(async || setup.jobs.kept.lock().pop()) => job,
    };
    // The edge has seen the disconnect when the scrape's is its only connection.
    until(async || {
        let page = Box::pin(caller.over(Transport::Plain1, caller.get("/metrics"))).await.text();
        page.lines().any(|line| line == r#"portolan_connections{version="1.1"} 1"#).then_some(())
    })
    .await;
    (job.work)();
    let retry = until(async || Some(send().await).filter(|retry| retry.status == 200)).await;
    assert!(retry.text().contains(&large_text()));
    assert_eq!(setup.model.requests().len(), 2);
}

#[tokio::test]
async fn a_job_removes_the_quotes_of_a_large_request_from_the_recorded_error() {
    let setup = Box::pin(Setup::start()).await;
    setup.model.does(Behaviour::Fail(400, r#"{"error":{"message":"Refused:word word word word word"}}"#));
    let response = Box::pin(setup.world.caller().chat(chat("m", &large_text()).to_string())).await;
    let record = setup.world.records(1).await.pop().unwrap().to_string();
    assert!(record.contains("Refused:[request text]") && !record.contains("word word"), "{record}");
    // The other jobs add the cache salt, remove it after the refusal, and look for a repair.
    assert_eq!((response.status.as_u16(), setup.jobs.take()), (400, 4));
}
