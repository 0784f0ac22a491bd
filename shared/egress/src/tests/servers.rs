//! Health checks, metrics, adapters and empty answers, against imitations of each kind of model server.

use runtime::Lock;
use wire::catalog::{BalancePolicy, ServingPolicy};

use super::*;
use crate::{BasicCheck, HealthProbe};

const CHAT: &str = "POST /v1/chat/completions";
const MODELS: &str = "GET /v1/models";
const SECRET: &str = "secret-of-the-replica";
const EMPTY: &str = r#"{"choices":[{"index":0,"message":{"role":"assistant","content":""},"finish_reason":"stop"}],"usage":{"prompt_tokens":9,"completion_tokens":0}}"#;

#[tokio::test(start_paused = true)]
async fn an_idle_server_that_loads_on_demand_gets_no_inference_and_no_scrape() {
    for (entry, is_on_demand) in [
        (r#""id":"m:latest","owned_by":"library""#, true),
        (r#""id":"m","owned_by":"llama-swap""#, true),
        (r#""id":"m","owned_by":"organization_owner""#, true),
        (r#""id":"m","owned_by":"llamacpp","status":{"value":"unloaded"}"#, true),
        (r#""id":"m","owned_by":"vllm""#, false),
    ] {
        let pool = Pool::start(1, |_| {}).await;
        pool.route(0, MODELS, ok(&format!(r#"{{"data":[{{{entry}}}]}}"#)));
        if entry.contains("library") {
            pool.route(0, "GET /api/ps", ok(r#"{"models":[]}"#));
        }
        assert_eq!(pool.after(60).await, (true, String::new()), "{entry}");
        assert_eq!(pool.seen(0, CHAT).is_empty(), is_on_demand, "{entry}");
        assert_eq!(pool.seen(0, "GET /metrics").len(), usize::from(!is_on_demand), "{entry}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_server_without_the_model_is_out_with_its_message_until_it_has_it() {
    for (on_demand, route) in [(false, CHAT), (true, "POST /api/show")] {
        let pool = Pool::start(1, |spec| serving(spec).on_demand = Some(on_demand)).await;
        pool.route(
            0,
            route,
            with_status("404 Not Found", "", r#"{"error":{"message":"model 'm' not found"}}"#),
        );
        let (is_ready, problem) = pool.after(25).await;
        assert!(!is_ready && problem.contains("model 'm' not found"), "{problem}");
        pool.route(0, route, ok(ANSWER));
        assert_eq!(pool.after(40).await, (true, String::new()));
    }
}

#[tokio::test(start_paused = true)]
async fn a_model_that_takes_no_text_is_checked_while_idle() {
    let transcribes: fn(&mut Upstream) = |spec| {
        spec.basic_check.as_mut().unwrap().sample = Some((probe(Operation::Transcriptions), Vec::new()));
    };
    for (route, adjust) in [
        ("POST /v1/audio/transcriptions", transcribes),
        ("GET /health", |_| {}),
        ("GET /v2/models/m/ready", |spec| spec.dialect = Dialect::Triton),
        ("GET /ping", |spec| serving(spec).health_path = Some("/ping".to_owned())),
    ] {
        let pool = Pool::start(1, |spec| {
            spec.probe = None;
            adjust(spec);
        })
        .await;
        for _round in 0..2 {
            pool.route(0, route, ok(r#"{"text":""}"#));
            assert_eq!(pool.after(20).await, (true, String::new()), "{route}");
            pool.route(
                0,
                route,
                with_status("500 Oops", "", r#"{"error":{"message":"the engine is dead"}}"#),
            );
            let (is_ready, problem) = pool.after(25).await;
            assert!(!is_ready && problem.contains("the engine is dead"), "{route}: {problem}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_scrape_has_the_credential_and_its_failures_are_reported_without_it() {
    let pool = Pool::start(1, |spec| serving(spec).metrics_path = Some("/stats".to_owned())).await;
    pool.route(0, "GET /stats", with_status("401 No", "", &format!("wrong: {SECRET}")));
    let (is_ready, problem) = pool.after(2).await;
    assert!(is_ready && problem.contains("status 401: wrong") && !problem.contains(SECRET), "{problem}");
    assert!(pool.seen(0, "GET /stats")[0].contains(&format!("authorization: Bearer {SECRET}")));
    pool.route(0, "GET /stats", ok("go_threads 4"));
    assert!(pool.after(2).await.1.contains("no known metric"));
    pool.route(0, "GET /stats", ok("vllm:kv_cache_usage_perc 0.5"));
    assert_eq!((pool.after(2).await.1, pool.egress.replica_memory()[0].1), (String::new(), 50));
}

#[tokio::test(start_paused = true)]
async fn an_adapters_calls_reach_only_servers_that_list_it_under_their_own_name_for_it() {
    let pool =
        Pool::start(2, |spec| spec.lora_adapters = Arc::new([("sql".into(), "/sql".into())].into())).await;
    let ask_adapter = || {
        let head =
            CallHead { wildcard_match: Some("sql".to_owned()), queue_timeout_ms: 5_000, ..call(false) };
        pool.egress.serve(head, Bytes::from(r#"{"model":"sql"}"#).into(), None)
    };
    pool.route(0, MODELS, ok(r#"{"data":[{"id":"m","owned_by":"llamacpp"}]}"#));
    pool.route(1, MODELS, ok(r#"{"data":[{"id":"m","owned_by":"sglang"}]}"#));
    assert_eq!(ask_adapter().await.unwrap_err().failure.code, Code::ModelNotFound);
    assert_eq!(pool.seen(1, "POST /load_lora_adapter").len(), 1);
    pool.route(1, MODELS, ok(r#"{"data":[{"id":"sql","root":"/sql","owned_by":"sglang"}]}"#));
    assert!(pool.after(3).await.1.starts_with("sql: /v1/load_lora_adapter: status 404"));
    for _ in 0..6 {
        ask_adapter().await.unwrap();
    }
    assert_eq!(
        pool.seen(1, CHAT).iter().filter(|request| request.ends_with(r#"{"model":"m:sql"}"#)).count(),
        6
    );
    assert!(pool.seen(0, CHAT).is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_replica_with_empty_answers_is_out_unless_its_peers_have_them_too() {
    let events = format!("{STREAM}{:x}\r\n{FINISH}{DONE}\r\n{LAST_CHUNK}", FINISH.len() + DONE.len());
    for (stream, answer) in [(false, ok(EMPTY)), (true, ok(EMPTY)), (true, sent(&events))] {
        for (broken, expected) in [(1, 3), (2, 2), (4, 4)] {
            let turns = BalancePolicy::RoundRobin(());
            let pool = Pool::start(4, |spec| serving(spec).balance = turns).await;
            let in_service = || pool.egress.instances().iter().filter(|one| one.serving).count();
            (0..broken).for_each(|server| pool.route(server, CHAT, answer.clone()));
            for _ in 0..40 {
                read(ask(&pool.egress, stream).await.unwrap()).await;
            }
            assert_eq!(in_service(), expected);
            for (probed, expected) in [(EMPTY, expected), (ANSWER, 4)] {
                (0..broken).for_each(|server| pool.route(server, CHAT, ok(probed)));
                pool.after(40).await;
                assert_eq!(in_service(), expected);
            }
        }
    }
}

/// REQ RES-11
#[tokio::test(start_paused = true)]
async fn new_calls_leave_a_silent_replica_and_waiting_ones_move_only_if_it_does_no_work() {
    const IDLE: &str = "vllm:num_requests_running 0\nvllm:num_requests_waiting 0\n";
    const FULL: &str = "vllm:num_requests_running 1\nvllm:num_requests_waiting 9\n";
    for (case, route, response, is_hung) in [
        (
            "asleep",
            "GET /metrics",
            ok(&format!("{FULL}vllm:engine_sleep_state{{sleep_state=\"awake\"}} 0")),
            true,
        ),
        ("no tokens", "GET /metrics", ok(&format!("{FULL}vllm:generation_tokens_total 7")), true),
        ("no requests", "GET /metrics", ok(IDLE), true),
        ("stopped", "", Step::Hang, true),
        ("full", "GET /metrics", ok(FULL), false),
    ] {
        let pool = Pool::start(2, take_turns).await;
        pool.route(0, MODELS, ok(r#"{"data":[{"id":"m","owned_by":"vllm"}]}"#));
        pool.route(0, "GET /metrics", ok(IDLE));
        assert_eq!(pool.unanswered(20).await, [0; 0]);
        pool.route(0, CHAT, Step::Hang);
        pool.route(0, route, response);
        let waiting = pool.unanswered(70).await;
        assert!(waiting.iter().all(|second| *second < 10), "{case}: {waiting:?}");
        assert_eq!((waiting.is_empty(), pool.after(0).await.0), (is_hung, !is_hung), "{case}");
        pool.route(0, CHAT, ok(ANSWER));
        pool.route(0, "GET /metrics", ok(IDLE));
        pool.after(40).await;
        let before = pool.seen(0, CHAT).len();
        assert!(pool.unanswered(10).await.is_empty() && pool.seen(0, CHAT).len() >= before + 3, "{case}");
    }
}

#[tokio::test(start_paused = true)]
async fn new_calls_leave_a_silent_replica_without_probes_after_two_minutes() {
    let pool = Pool::start(2, |spec| {
        take_turns(spec);
        spec.probe = None;
    })
    .await;
    pool.unanswered(20).await;
    pool.route(0, CHAT, Step::Hang);
    let waiting = pool.unanswered(150).await;
    assert!(waiting.last().is_some_and(|second| (120..130).contains(second)), "{waiting:?}");
    pool.route(0, CHAT, ok(ANSWER));
    let before = pool.seen(0, CHAT).len();
    assert!(pool.unanswered(60).await.is_empty() && pool.seen(0, CHAT).len() >= before + 5);
}

/// Responses by the start of the request; the last match counts.
type Routes = Arc<Lock<Vec<(&'static str, Step)>>>;

#[tokio::test(start_paused = true)]
async fn a_recognized_engine_gets_a_salt_and_priorities_in_its_own_direction() {
    let low_first = r#"{"enable_priority_scheduling":true,"schedule_low_priority_values_first":true}"#;
    for (owner, options, expected) in [
        ("vllm", "{}", [None, Some(1)]),
        ("sglang", "{}", [None, None]),
        ("sglang", r#"{"enable_priority_scheduling":true}"#, [Some(0), Some(-1)]),
        ("sglang", low_first, [Some(0), Some(1)]),
        ("llamacpp", "{}", [Some(7), Some(7)]),
    ] {
        let pool = Pool::start(1, |spec| spec.serving = Arc::default()).await;
        pool.route(0, MODELS, ok(&format!(r#"{{"data":[{{"id":"m","owned_by":"{owner}"}}]}}"#)));
        pool.route(0, "GET /server_info", ok(options));
        pool.after(12).await;
        for (priority, expected) in Priority::ALL.into_iter().zip(expected) {
            let body = Bytes::from(r#"{"priority":7}"#);
            pool.egress.serve(CallHead { priority, ..call(false) }, body.into(), None).await.unwrap();
            let request = pool.seen(0, CHAT).pop().unwrap();
            let sent: serde_json::Value = request.lines().last().unwrap().parse().unwrap();
            assert_eq!(sent["priority"].as_i64(), expected, "{owner} {options}");
            assert_eq!(sent["cache_salt"].is_string(), owner != "llamacpp");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_unrecognized_server_gets_a_salt_at_once_unless_it_answers_only_without_one() {
    let net = network::MemoryNetwork::new();
    let is_strict = Arc::new(Lock::new(false));
    let refuses = Arc::clone(&is_strict);
    let fake = FakeUpstream::reading(&net, move |request| {
        let is_refused = request.contains("invalid") || (*refuses.lock() && request.contains("cache_salt"));
        vec![if is_refused { with_status("400 Bad Request", "", "{}") } else { ok(ANSWER) }]
    })
    .await;
    let host = net.host();
    let egress = egress(&host, &[]);
    egress.install(vec![Upstream { serving: Arc::default(), ..upstream("r", &fake) }]);
    // Whether the call succeeds, and whether each of its requests has a salt.
    let send = async |body: &'static str| {
        let before = fake.requests().len();
        let is_served = egress.serve(call(false), Bytes::from(body).into(), None).await.is_ok();
        (
            is_served,
            fake.requests()[before..].iter().map(|sent| sent.contains("cache_salt")).collect::<Vec<_>>(),
        )
    };
    assert_eq!(send(r#"{"invalid":1}"#).await, (false, vec![true, false]));
    assert_eq!(send("{}").await, (true, vec![true]));
    assert_eq!(send(r#"{"invalid":1}"#).await, (false, vec![true]));
    *is_strict.lock() = true;
    host.sleep(Duration::from_secs(61)).await;
    assert_eq!([send("{}").await, send("{}").await], [(true, vec![true, false]), (true, vec![false])]);
    *is_strict.lock() = false;
    host.sleep(Duration::from_secs(61)).await;
    assert_eq!(send("{}").await, (true, vec![true]));
}

#[tokio::test(start_paused = true)]
async fn a_refusal_with_another_cause_is_not_repeated_without_the_salt() {
    for (message, requests) in [
        ("invalid_encrypted_content", 1),
        ("previous_response_not_found", 1),
        ("The maximum context length is 8192 tokens", 1),
        ("Unknown field cache_salt, and the context length is 8192", 2),
        ("Bad request", 2),
    ] {
        let net = network::MemoryNetwork::new();
        let error = format!(r#"{{"error":{{"message":"{message}"}}}}"#);
        let fake =
            FakeUpstream::reading(&net, move |_request| vec![with_status("400 Bad Request", "", &error)])
                .await;
        let host = net.host();
        let egress = egress(&host, &[]);
        egress.install(vec![Upstream { serving: Arc::default(), ..upstream("r", &fake) }]);
        let failure = egress.serve(call(false), Bytes::from("{}").into(), None).await.err().unwrap();
        assert!(format!("{failure:?}").contains(message), "{failure:?}");
        assert_eq!(fake.requests().len(), requests, "{message}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_later_tenant_of_a_name_has_another_salt() {
    let pool = Pool::start(1, |spec| spec.serving = Arc::default()).await;
    let later = vec![(crate::call::engine::TENANT_GENERATION.to_owned(), b"7".to_vec())];
    for headers in [Vec::new(), Vec::new(), later] {
        pool.egress.serve(CallHead { headers, ..call(false) }, Bytes::from("{}").into(), None).await.unwrap();
    }
    let sent = pool.seen(0, CHAT);
    let bodies: Vec<_> = sent.iter().map(|request| request.lines().last().unwrap()).collect();
    assert!(bodies[0] == bodies[1] && bodies[0] != bodies[2] && !sent[2].contains("generation"), "{sent:?}");
}

#[tokio::test(start_paused = true)]
async fn an_engines_api_is_called_with_a_bearer_token_only_if_it_takes_a_salt() {
    for (field, is_called) in [("cache_salt", true), ("other", false)] {
        let pool = Pool::start(1, |spec| {
            spec.serving = Arc::default();
            Arc::make_mut(&mut spec.profile).traits.service = Some("vllm".into());
        })
        .await;
        let body = serde_json::json!({"content": {"application/json": {"schema": {"$ref": "#/request"}}}});
        let document = serde_json::json!({
            "paths": {"/v1/messages": {"post": {"requestBody": body}}},
            "request": {"properties": {field: {}, "chat_template_kwargs": {}}},
        });
        pool.route(0, "GET /openapi.json", ok(&document.to_string()));
        pool.after(2).await;
        let head = CallHead { dialect: Dialect::Anthropic, ..call(false) };
        assert_eq!(pool.egress.has_detected_api(&head.model, Dialect::Anthropic), is_called);
        assert!(!pool.egress.has_detected_api(&head.model, Dialect::Responses));
        drop(pool.egress.serve(head, Bytes::from("{}").into(), None).await);
        let is_complete =
            |sent: &String| sent.contains("authorization: Bearer") && sent.contains("cache_salt");
        assert_eq!(pool.seen(0, "POST /v1/messages").first().map(is_complete), is_called.then_some(true));
    }
}

/// The replicas of one model.
struct Pool {
    host: Host,
    egress: Egress,
    servers: Vec<(FakeUpstream, Routes)>,
}

impl Pool {
    async fn start(count: usize, adjust: impl Fn(&mut Upstream)) -> Self {
        let net = network::MemoryNetwork::new();
        let mut servers = Vec::new();
        let mut specs = Vec::new();
        for number in 0..count {
            let routes: Routes =
                Arc::new(Lock::new(vec![("", with_status("404 Not Found", "", "")), (CHAT, ok(ANSWER))]));
            let served = Arc::clone(&routes);
            let fake = FakeUpstream::reading(&net, move |request| {
                vec![
                    served
                        .lock()
                        .iter()
                        .rfind(|(start, _step)| request.starts_with(start))
                        .unwrap()
                        .1
                        .clone(),
                ]
            })
            .await;
            let mut spec = Upstream {
                keys: Vec::new(),
                credential: Some(Credential::new(Auth::Dialect, SECRET)),
                probe: Some(probe(Operation::Chat)),
                basic_check: Some(BasicCheck { sample: None, timeout: Duration::from_secs(5) }),
                ..upstream(&format!("r{number}"), &fake)
            };
            adjust(&mut spec);
            specs.push(spec);
            servers.push((fake, routes));
        }
        let egress = egress(&net.host(), &[]);
        egress.install(specs);
        Self { host: net.host(), egress, servers }
    }

    fn route(&self, server: usize, start: &'static str, response: Step) {
        self.servers[server].1.lock().push((start, response));
    }

    fn seen(&self, server: usize, start: &str) -> Vec<String> {
        self.servers[server].0.requests().into_iter().filter(|request| request.starts_with(start)).collect()
    }

    /// Sends a call every second. Returns the seconds of those that have no answer at the end, and leaves them open.
    async fn unanswered(&self, seconds: usize) -> Vec<usize> {
        let waiting = Arc::new(Lock::new(Vec::from_iter(0..seconds)));
        for second in 0..seconds {
            let egress = self.egress.clone();
            let waiting = Arc::clone(&waiting);
            let head = CallHead {
                timeouts: Timeouts { first_byte_ms: 600_000, ..Timeouts::default() },
                ..call(false)
            };
            drop(self.host.spawn("call", async move {
                if egress.serve(head, Bytes::from("{}").into(), None).await.is_ok() {
                    waiting.lock().retain(|other| *other != second);
                }
            }));
            self.host.sleep(Duration::from_secs(1)).await;
        }
        waiting.lock().clone()
    }

    /// Lets time pass. Returns whether the first replica is then in service, and the messages of all problems.
    async fn after(&self, seconds: u64) -> (bool, String) {
        self.host.sleep(Duration::from_secs(seconds)).await;
        (
            self.egress.instances()[0].serving,
            self.egress.problems().into_iter().map(|one| one.message).collect(),
        )
    }
}

/// Round robin ignores load, so only silence keeps calls from a replica.
fn take_turns(spec: &mut Upstream) {
    serving(spec).balance = BalancePolicy::RoundRobin(());
}

fn serving(spec: &mut Upstream) -> &mut ServingPolicy {
    Arc::make_mut(&mut spec.serving)
}

fn probe(operation: Operation) -> HealthProbe {
    HealthProbe { operation, body: "{}".into(), timeouts: Timeouts::default() }
}
