//! Embeddings calls that share upstream requests. A text is a number, and its vector is that number.

use base::{Tokens, Usage};
use futures_util::future::join_all;
use serde_json::{Value, json};
use wire::catalog::policy::inference::{BatchTerms, Batching};

use super::*;

/// The server's time for a request of any size.
const COST: Duration = Duration::from_millis(20);
/// Texts that fail their whole request with status 400 and 500.
const REFUSED: u64 = 400;
const FATAL: u64 = 500;

/// An egress whose model has one server. That reports 10 tokens per text and 1 per request.
struct Setup {
    host: Host,
    fake: FakeUpstream,
    egress: Egress,
}

impl Setup {
    async fn start(cost: Duration, adjust: impl FnOnce(&mut Upstream)) -> Self {
        let net = network::MemoryNetwork::new();
        let fake = FakeUpstream::reading(&net, move |request| {
            let texts = texts(request);
            let data: Value = texts
                .iter()
                .enumerate()
                .map(|(at, text)| json!({"index": at, "embedding": [text]}))
                .collect();
            let answer = match [REFUSED, FATAL].into_iter().find(|status| texts.contains(status)) {
                Some(status) => with_status(
                    &format!("{status} No"),
                    "",
                    &json!({"error": {"message": format!("bad {texts:?}")}}).to_string(),
                ),
                None => {
                    ok(&json!({"data": data, "usage": {"prompt_tokens": 10 * texts.len() + 1}}).to_string())
                }
            };
            vec![Step::Wait(cost), answer]
        })
        .await;
        let host = net.host();
        let mut server = upstream("a", &fake);
        let egress = Egress::new(&host, options());
        adjust(&mut server);
        egress.install(vec![server]);
        Self { host, fake, egress }
    }

    async fn embed(&self, call: CallHead, text: u64, progress: Option<&mut CallProgress>) -> CallResult {
        let body = json!({"model": "m", "input": [text.to_string()]}).to_string();
        self.egress.serve(call, Bytes::from(body).into(), progress).await
    }

    /// Makes calls at the same moment. The first finds the server idle.
    async fn embed_all(&self, calls: impl IntoIterator<Item = (CallHead, u64)>) -> Vec<CallResult> {
        join_all(calls.into_iter().map(|(call, text)| self.embed(call, text, None))).await
    }

    /// The texts of each request that the server has received.
    fn requests(&self) -> Vec<Vec<u64>> {
        self.fake.requests().iter().map(|request| texts(request)).collect()
    }
}

fn texts(request: &str) -> Vec<u64> {
    let body: Value = request.split_once("\r\n\r\n").unwrap().1.parse().unwrap();
    body["input"].as_array().unwrap().iter().map(|text| text.as_str().unwrap().parse().unwrap()).collect()
}

fn batched() -> CallHead {
    let terms = BatchTerms { limits: Batching::default(), held_input: None };
    CallHead { operation: Operation::Embeddings, batch: Some(terms), ..call(false) }
}

/// The vector and the usage of a call, which its body and its tail must agree on.
async fn result(exchange: CallResult) -> (u64, Usage) {
    let (body, tail) = read(exchange.unwrap()).await;
    let body: Value = body.parse().unwrap();
    let usage = tail.usage.unwrap();
    assert_eq!(
        (&body["usage"]["prompt_tokens"], &body["data"][0]["index"]),
        (&json!(usage.input.0), &json!(0))
    );
    assert_eq!(body["data"].as_array().unwrap().len(), 1);
    (body["data"][0]["embedding"][0].as_u64().unwrap(), usage)
}

#[tokio::test(start_paused = true)]
async fn a_lone_call_does_not_wait_and_those_behind_it_share_a_request_and_its_usage() {
    let setup = Setup::start(COST, |_server| {}).await;
    let began = setup.host.now();
    assert_eq!(result(setup.embed(batched(), 9, None).await).await.1, Usage::of_text(Tokens(11), Tokens(0)));
    assert_eq!(setup.host.now().since(began), COST);

    let sized = |tenant: &str, input, held_input: Option<u64>| CallHead {
        tenant: tenant.parse().unwrap(),
        input: Tokens(input),
        batch: Some(BatchTerms { limits: Batching::default(), held_input: held_input.map(Tokens) }),
        ..batched()
    };
    let calls = [batched(), sized("a", 1, None), sized("b", 3, None), sized("c", 6, Some(7))];
    let results = join_all(setup.embed_all(calls.into_iter().zip(0..)).await.into_iter().map(result)).await;
    let seen: Vec<_> =
        results.iter().map(|(vector, usage)| (*vector, usage.input.0, usage.busy_ms)).collect();
    assert_eq!(seen, [(0, 11, 0), (1, 6, 2), (2, 18, 6), (3, 7, 12)]);
    assert_eq!(setup.requests(), [vec![9], vec![0], vec![1, 2, 3]]);
    assert_eq!(setup.host.now().since(began), 3 * COST);
}

#[tokio::test(start_paused = true)]
async fn a_batch_is_sent_when_it_is_full_or_has_waited_and_holds_only_compatible_calls() {
    let setup = Setup::start(Duration::from_secs(1), |_server| {}).await;
    let urgent = (0..35).map(|text| (batched(), text));
    let calls = urgent.chain([(CallHead { priority: Priority::Batch, ..batched() }, 35)]);
    let watching = async {
        setup.host.sleep(Duration::from_millis(49)).await;
        assert_eq!(setup.requests(), [vec![0], (1..=32).collect()]);
        setup.host.sleep(Duration::from_millis(2)).await;
        let mut later = setup.requests().split_off(2);
        later.sort();
        assert_eq!(later, [vec![33, 34], vec![35]]);
    };
    assert!(tokio::join!(setup.embed_all(calls), watching).0.iter().all(Result::is_ok));
}

#[tokio::test(start_paused = true)]
async fn a_bad_text_fails_only_its_own_call_even_at_a_server_with_one_slot() {
    for bad in [REFUSED, FATAL] {
        let setup = Setup::start(COST, |server| server.limits = at_once(Some(1))).await;
        let mut results = setup.embed_all([0, 1, bad, 3].map(|text| (batched(), text))).await;
        let failed = results.remove(2).unwrap_err();
        assert_eq!((&*failed.notes[0].message, failed.tail.usage), (&*format!("bad [{bad}]"), None));
        for (exchange, text) in results.into_iter().zip([0, 1, 3]) {
            assert_eq!(result(exchange).await, (text, Usage::of_text(Tokens(11), Tokens(0))));
        }
        assert_eq!(setup.requests()[1], [1, bad, 3]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_batch_that_a_provider_may_bill_is_left_to_the_edges_whose_retries_go_alone() {
    let setup = Setup::start(COST, |server| server.at = ServeAt::Provider).await;
    let calls = |attempt, texts: [u64; 3]| {
        texts.map(|text| (CallHead { serve_at: ServeAt::Provider, attempt, ..batched() }, text))
    };
    for failed in setup.embed_all(calls(1, [0, 1, FATAL])).await.into_iter().skip(1) {
        let failed = failed.unwrap_err();
        assert_eq!((failed.failure.code, failed.tail.reached_upstream), (Code::UpstreamError, true));
        assert!(!format!("{failed:?}").contains("bad ["));
    }
    assert!(setup.embed_all(calls(2, [0, 1, 2])).await.iter().all(Result::is_ok));
    assert_eq!(setup.requests().iter().map(Vec::len).collect::<Vec<_>>(), [1, 2, 1, 1, 1]);
}

#[tokio::test(start_paused = true)]
async fn a_client_that_leaves_or_times_out_neither_fails_nor_charges_the_others() {
    let setup = Setup::start(COST, |_server| {}).await;
    let leave = async |text, after| {
        let mut progress = CallProgress::Unknown;
        assert!(setup.host.timeout(after, setup.embed(batched(), text, Some(&mut progress))).await.is_err());
        progress
    };
    let hurried = CallHead { timeouts: Timeouts { total_ms: 25, ..Timeouts::default() }, ..batched() };
    let staying = setup.embed_all([(batched(), 0), (batched(), 1), (hurried, 2)]);
    let (mut results, early, late) =
        tokio::join!(biased; staying, leave(3, COST / 2), leave(4, COST * 3 / 2));
    assert!(!told(early).reached_upstream);
    let CallProgress::Pending(pending) = late else { panic!("{late:?}") };
    assert_eq!(pending.wait().await.unwrap().usage.unwrap().input, Tokens(10));
    assert_eq!(results.remove(2).unwrap_err().failure.code, Code::DeadlineExceeded);
    let (vector, usage) = result(results.remove(1)).await;
    assert_eq!((vector, usage.input), (1, Tokens(11)));
    assert_eq!(setup.requests(), [vec![0], vec![1, 2, 4]]);
}

#[tokio::test(start_paused = true)]
async fn batching_multiplies_the_throughput_of_a_server_with_a_fixed_cost_per_call() {
    let mut took = Vec::new();
    for batch in [None, batched().batch] {
        let setup = Setup::start(COST, |server| server.limits = at_once(Some(1))).await;
        let began = setup.host.now();
        let client = async |text| {
            for _call in 0..5 {
                let call = CallHead { batch, queue_timeout_ms: 20_000, ..batched() };
                assert_eq!(result(setup.embed(call, text, None).await).await.0, text);
            }
        };
        join_all((0..16).map(client)).await;
        took.push(setup.host.now().since(began));
    }
    assert_eq!(took[0], 80 * COST);
    assert!(took[1] <= 11 * COST, "{took:?}");
}

/// Runs 16 clients of 10 calls each, which start further apart than a call waits for others. Returns the time that all
/// took, and the longest call.
async fn staggered_clients(setup: &Setup) -> (Duration, Duration) {
    let host = &setup.host;
    let began = setup.host.now();
    let client = async |text: u64| {
        host.sleep(Duration::from_millis(60 * text)).await;
        let mut longest = Duration::ZERO;
        for _call in 0..10 {
            let call = CallHead { queue_timeout_ms: 20_000, ..batched() };
            let sent = host.now();
            assert_eq!(result(setup.embed(call, text, None).await).await.0, text);
            longest = longest.max(host.now().since(sent));
        }
        longest
    };
    let longest = join_all((0..16).map(client)).await.into_iter().max().unwrap();
    (host.now().since(began), longest)
}

#[tokio::test(start_paused = true)]
async fn batches_grow_at_a_server_that_queues_but_never_wait_longer_at_one_that_does_not() {
    let cost = Duration::from_millis(200);
    let serial = Setup::start(cost, |server| server.limits = at_once(Some(1))).await;
    let (took, _longest) = staggered_clients(&serial).await;
    assert!(took <= 160 * cost / 3, "{took:?}: {:?}", serial.requests());

    let parallel = Setup::start(cost, |server| server.limits = at_once(Some(16))).await;
    let (_took, longest) = staggered_clients(&parallel).await;
    assert!(longest <= cost + Duration::from_millis(52), "{longest:?}");
}

#[tokio::test(start_paused = true)]
async fn a_capture_never_holds_the_input_of_another_tenant() {
    let setup = Setup::start(COST, |_server| {}).await;
    let of = |tenant: &str| CallHead { tenant: tenant.parse().unwrap(), ..batched() };
    // The capture starts while a call of its tenant already waits in a batch.
    let start = async {
        setup.host.sleep(COST / 20).await;
        capture::run(&setup.egress, &wire::capture::CaptureCommand::Start(capture::spec("acme")));
        setup.embed_all([(of("acme"), 3), (of("globex"), 4)]).await
    };
    let (early, late) =
        tokio::join!(setup.embed_all([(of("globex"), 0), (of("globex"), 1), (of("acme"), 2)]), start);
    join_all(early.into_iter().chain(late).map(result)).await;

    assert!(setup.requests().iter().any(|texts| texts.starts_with(&[1, 2])), "{:?}", setup.requests());
    let captured = capture::exchanges(&setup.egress);
    let inputs: Vec<_> = captured.iter().map(|one| texts(&format!("\r\n\r\n{}", one.request.body))).collect();
    assert_eq!(inputs, [vec![3]]);
}
