//! An ejected instance is probed by one call at a time, and returns to service.

use runtime::Lock;

use super::*;

/// A failing instance `a` and a healthy instance `b`.
struct Pair {
    host: Host,
    sick: FakeUpstream,
    egress: Egress,
    does: Arc<Lock<Vec<Step>>>,
}

impl Pair {
    /// `a` has failed three times.
    async fn start() -> Self {
        let net = network::MemoryNetwork::new();
        let does = Arc::new(Lock::new(vec![with_status("500 Oops", "", "{}")]));
        let shown = Arc::clone(&does);
        let sick = FakeUpstream::start(&net, move |_request| shown.lock().clone()).await;
        let well = FakeUpstream::start(&net, |_request| vec![ok(ANSWER)]).await;
        let egress = egress(&net.host(), &[&sick, &well]);
        let pair = Self { host: net.host(), sick, egress, does };
        while pair.serving() {
            pair.calls(1).await;
        }
        assert_eq!(pair.asked(), 3);
        pair
    }

    fn serving(&self) -> bool {
        self.egress.instances()[0].serving
    }

    fn asked(&self) -> usize {
        self.sick.requests().len()
    }

    /// Sends `number` concurrent calls and returns how many got a prompt response.
    async fn calls(&self, number: usize) -> usize {
        let calls: Vec<_> = (0..number)
            .map(|_call| {
                let host = self.host.clone();
                let egress = self.egress.clone();
                self.host.spawn("call", async move {
                    let answered = host.timeout(Duration::from_millis(50), ask(&egress, false)).await;
                    answered.is_ok_and(|exchange| exchange.is_ok())
                })
            })
            .collect();
        let mut answered = 0;
        for call in calls {
            answered += usize::from(call.await.unwrap());
        }
        answered
    }

    async fn pause(&self, seconds: u64) {
        self.host.sleep(Duration::from_secs(seconds)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn its_pause_over_one_call_finds_out_and_the_others_go_elsewhere() {
    let pair = Pair::start().await;
    assert_eq!((pair.calls(5).await, pair.asked()), (5, 3), "within its pause");
    *pair.does.lock() = vec![Step::Hang];
    pair.pause(1).await;
    assert_eq!((pair.calls(5).await, pair.asked()), (4, 4), "one of five asks it");
    assert!(!pair.serving());
}

#[tokio::test(start_paused = true)]
async fn an_answer_brings_it_back_and_its_share_follows() {
    let pair = Pair::start().await;
    *pair.does.lock() = vec![ok(ANSWER)];
    pair.pause(1).await;
    assert_eq!((pair.calls(1).await, pair.asked(), pair.serving()), (1, 4, true));
    pair.pause(8).await;
    assert_eq!(pair.calls(8).await, 8);
    assert!(pair.asked() > 6, "it takes its share again: {}", pair.asked());
}

#[tokio::test(start_paused = true)]
async fn a_failure_keeps_it_out_for_longer() {
    let pair = Pair::start().await;
    pair.pause(1).await;
    assert_eq!((pair.calls(1).await, pair.asked(), pair.serving()), (1, 4, false));
    pair.host.sleep(Duration::from_millis(900)).await;
    assert_eq!((pair.calls(5).await, pair.asked()), (5, 4), "its second pause is at least a second");
    pair.pause(1).await;
    assert_eq!((pair.calls(1).await, pair.asked()), (1, 5));
}

#[tokio::test(start_paused = true)]
async fn a_caller_that_leaves_while_it_finds_out_lets_the_next_find_out() {
    let pair = Pair::start().await;
    *pair.does.lock() = vec![Step::Hang];
    pair.pause(1).await;
    assert_eq!((pair.calls(1).await, pair.asked()), (0, 4), "it left after a moment");
    assert_eq!((pair.egress.instances()[0].outstanding, pair.serving()), (0, false));
    *pair.does.lock() = vec![ok(ANSWER)];
    assert_eq!((pair.calls(1).await, pair.asked(), pair.serving()), (1, 5, true));
}

/// A server with a health check, whose behaviour the test controls.
async fn probed() -> (Host, FakeUpstream, Egress, Arc<Lock<Vec<Step>>>) {
    let net = network::MemoryNetwork::new();
    let does = Arc::new(Lock::new(vec![ok(ANSWER)]));
    let shown = Arc::clone(&does);
    let fake = FakeUpstream::start(&net, move |_request| shown.lock().clone()).await;
    let egress = egress(&net.host(), &[]);
    let probe =
        crate::HealthProbe { operation: Operation::Chat, body: "{}".into(), timeouts: Timeouts::default() };
    egress.install(vec![Upstream { probe: Some(probe), ..upstream("a", &fake) }]);
    (net.host(), fake, egress, does)
}

#[tokio::test(start_paused = true)]
async fn one_tenants_errors_take_a_server_from_others_only_if_probes_fail_too() {
    let (host, _fake, egress, does) = probed().await;
    egress
        .serve(CallHead { tenant: "other".parse().unwrap(), ..call(false) }, Bytes::new().into(), None)
        .await
        .unwrap();
    *does.lock() = vec![with_status("500 Oops", "", "{}")];
    for _ in 0..20 {
        assert_eq!(ask(&egress, false).await.unwrap_err().failure.code, Code::UpstreamError);
    }
    host.sleep(Duration::from_secs(3)).await;
    assert!(!egress.instances()[0].serving);
}

#[tokio::test(start_paused = true)]
async fn a_server_that_hangs_is_out_although_its_callers_leave_before_any_timeout() {
    let (host, _fake, egress, does) = probed().await;
    *does.lock() = vec![Step::Hang];
    for _ in 0..4 {
        let head = CallHead { timeouts: Timeouts::default(), ..call(false) };
        drop(host.timeout(Duration::from_millis(7_900), egress.serve(head, Bytes::new().into(), None)).await);
    }
    assert!(!egress.instances()[0].serving);
}

#[tokio::test(start_paused = true)]
async fn one_tenant_takes_no_server_from_others_however_its_calls_fail() {
    let out_of_memory = with_status("500 Oops", "", r#"{"error":{"message":"CUDA out of memory"}}"#);
    for harm in [Step::Close, Step::Hang, out_of_memory] {
        let net = network::MemoryNetwork::new();
        let fake = FakeUpstream::reading(&net, move |request| {
            vec![if request.contains("harm") { harm.clone() } else { ok(ANSWER) }]
        })
        .await;
        let egress = egress(&net.host(), &[]);
        let probe = crate::HealthProbe {
            operation: Operation::Chat,
            body: "{}".into(),
            timeouts: Timeouts::default(),
        };
        egress.install(vec![Upstream { probe: Some(probe), ..upstream("a", &fake) }]);
        let timeouts = Timeouts { first_byte_ms: 5_000, ..Timeouts::default() };
        let harmful = || CallHead { tenant: "other".parse().unwrap(), timeouts, ..call(false) };
        for _ in 0..3 {
            ask(&egress, false).await.unwrap();
            let calls = (0..4).map(|_| egress.serve(harmful(), Bytes::from("harm").into(), None));
            assert!(futures_util::future::join_all(calls).await.iter().all(Result::is_err));
            assert!(egress.instances()[0].serving);
        }
    }
}
