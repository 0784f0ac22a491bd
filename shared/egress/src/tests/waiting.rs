//! Queueing for an instance slot.

use upstream::QueueLimits;

use super::*;

/// A model whose only slot is occupied.
async fn held(net: &network::MemoryNetwork, most_waiting: usize) -> (FakeUpstream, Egress, UpstreamResponse) {
    let fake = FakeUpstream::start(net, |_request| vec![sent(STREAM), chunk(TEXT), Step::Hang]).await;
    let egress = Egress::new(
        &net.host(),
        EgressOptions {
            queue_limits: QueueLimits {
                total: most_waiting,
                per_tenant: most_waiting,
                batch_aging: Duration::from_secs(10),
            },
            ..options()
        },
    );
    egress.install(vec![Upstream { limits: at_once(Some(1)), ..upstream("a", &fake) }]);
    let held = ask(&egress, true).await.unwrap();
    (fake, egress, held)
}

/// Starts a call that may queue. It is queued when this returns.
async fn waits(
    net: &network::MemoryNetwork,
    egress: &Egress,
    queue_timeout_ms: u32,
) -> runtime::Task<CallResult> {
    let egress = egress.clone();
    let head = CallHead { queue_timeout_ms, ..call(true) };
    let task = net
        .host()
        .spawn("waits", async move { egress.serve(head, Bytes::from_static(b"{}").into(), None).await });
    net.host().sleep(Duration::from_millis(1)).await;
    task
}

#[tokio::test(start_paused = true)]
async fn who_came_first_is_first_and_a_new_call_takes_no_place_before_them() {
    let net = network::MemoryNetwork::new();
    let (_fake, egress, held) = held(&net, 8).await;
    let first = waits(&net, &egress, 60_000).await;
    let second = waits(&net, &egress, 60_000).await;

    drop(held);
    // The slot is free, but belongs to the queued call.
    let refused = ask(&egress, true).await.unwrap_err();
    assert_eq!(refused.failure.code, Code::ModelOverloaded);
    let served = first.await.unwrap().unwrap();
    drop(served);
    drop(second.await.unwrap().unwrap());
    assert!(ask(&egress, true).await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn a_wait_has_an_end_and_the_line_a_bound() {
    let net = network::MemoryNetwork::new();
    let (_fake, egress, _held) = held(&net, 1).await;
    let begun = net.host().now();
    let waiting = waits(&net, &egress, 700).await;
    let refused = waits(&net, &egress, 700).await.await.unwrap().unwrap_err();
    assert_eq!((refused.failure.code, refused.failure.code.status()), (Code::QueueFull, 429));
    assert_eq!(refused.failure.retry_after_ms, Some(1_000));
    assert!(net.host().now().since(begun) < Duration::from_millis(10), "the line is full");

    let refused = waiting.await.unwrap().unwrap_err();
    assert_eq!((refused.failure.code, refused.tail.reached_upstream), (Code::ModelOverloaded, false));
    assert_eq!(net.host().now().since(begun).as_millis() / 10, 70);
}

#[tokio::test(start_paused = true)]
async fn who_leaves_the_line_holds_nobody_up() {
    let net = network::MemoryNetwork::new();
    let (_fake, egress, held) = held(&net, 8).await;
    let leaver = waits(&net, &egress, 60_000).await.abort_on_drop();
    let stayer = waits(&net, &egress, 60_000).await;
    drop(leaver);
    let begun = net.host().now();
    drop(held);
    drop(stayer.await.unwrap().unwrap());
    assert!(net.host().now().since(begun) < Duration::from_millis(10));

    // A call that is cancelled after it was handed a slot passes the slot on.
    let held = ask(&egress, true).await.unwrap();
    let leaver = waits(&net, &egress, 60_000).await.abort_on_drop();
    let stayer = waits(&net, &egress, 60_000).await;
    drop(held);
    drop(leaver);
    drop(stayer.await.unwrap().unwrap());
    assert!(net.host().now().since(begun) < Duration::from_millis(600));
}

#[tokio::test(start_paused = true)]
async fn who_leaves_the_line_has_reached_what_was_tried_before_it_and_no_more() {
    let net = network::MemoryNetwork::new();
    let (full, egress, _held) = held(&net, 8).await;
    let bad = FakeUpstream::start(&net, |_request| vec![with_status("500 No", "", "{}")]).await;
    for tried in [false, true] {
        let full = Upstream { limits: at_once(Some(1)), ..upstream("a", &full) };
        egress.install([full].into_iter().chain(tried.then(|| upstream("b", &bad))).collect());
        let head = CallHead { queue_timeout_ms: 60_000, ..call(true) };
        let mut left = CallProgress::not_started();
        let waiting = egress.serve(head, Bytes::from_static(b"{}").into(), Some(&mut left));
        net.host().timeout(Duration::from_millis(50), waiting).await.unwrap_err();
        let tail = told(left);
        let before = if tried { vec![("b", Err(Code::UpstreamError))] } else { Vec::new() };
        assert_eq!((tail.reached_upstream, hops(&tail)), (tried, before));
    }
}

#[tokio::test(start_paused = true)]
async fn more_room_is_noticed_without_a_call_that_ends() {
    let net = network::MemoryNetwork::new();
    let (fake, egress, _held) = held(&net, 8).await;
    let waiting = waits(&net, &egress, 60_000).await;
    egress.install(vec![Upstream { limits: at_once(Some(2)), ..upstream("a", &fake) }]);
    let begun = net.host().now();
    assert!(waiting.await.unwrap().is_ok());
    assert!(net.host().now().since(begun) < Duration::from_secs(1));
}

#[tokio::test(start_paused = true)]
async fn an_instance_over_its_rate_is_passed_over_and_else_waited_for_until_the_rate_lets_the_call_pass() {
    let net = network::MemoryNetwork::new();
    let slow = FakeUpstream::start(&net, |_request| vec![ok(ANSWER)]).await;
    let other = FakeUpstream::start(&net, |_request| vec![ok(ANSWER)]).await;
    let egress = Egress::new(&net.host(), options());
    // Each call reserves 100 tokens and uses 11.
    let limits =
        UpstreamLimits { requests_per_min: Some(2), tokens_per_min: Some(150), ..UpstreamLimits::default() };
    egress.install(vec![Upstream { limits, ..upstream("a", &slow) }, upstream("b", &other)]);
    // The rate limit admits the call between two pool sweeps.
    net.host().sleep(Duration::from_millis(137)).await;
    for _call in 0..6 {
        read(ask(&egress, false).await.unwrap()).await;
    }
    assert_eq!((slow.requests().len(), other.requests().len()), (2, 4));

    egress.install(vec![Upstream { limits, ..upstream("a", &slow) }]);
    let begun = net.host().now();
    let refused = ask(&egress, false).await.unwrap_err();
    assert_eq!(refused.failure.code, Code::ModelOverloaded);
    let wait = refused.failure.retry_after_ms.unwrap();
    assert!((29_000..=30_000).contains(&wait), "{wait}");
    let short = CallHead { queue_timeout_ms: 60_000, ..call(false) };
    let told = egress.serve(short, Bytes::from_static(b"{}").into(), None).await.unwrap_err().failure;
    assert_eq!((told.code, told.retry_after_ms), (Code::RateLimited, Some(wait)), "only a stream queues");
    let waiting = waits(&net, &egress, 60_000).await;
    assert!(waiting.await.unwrap().is_ok());
    let waited = net.host().now().since(begun);
    assert!(waited >= Duration::from_millis(wait.into()), "{waited:?}");
    assert!(waited < Duration::from_millis(wait.into()) + Duration::from_millis(10), "{waited:?}");
}

/// Starts a queued call that records when it is served. Dropping it earlier dequeues it.
async fn passes_by(
    net: &network::MemoryNetwork,
    egress: &Egress,
    head: CallHead,
    served: &Served,
) -> runtime::AbortOnDrop<()> {
    let egress = egress.clone();
    let served = Arc::clone(served);
    let who = head.key.to_string();
    let task = net.host().spawn("passes by", async move {
        let answered = egress.serve(head, Bytes::from_static(b"{}").into(), None).await;
        if answered.is_ok() {
            served.lock().push(who);
        }
    });
    net.host().sleep(Duration::from_millis(1)).await;
    task.abort_on_drop()
}

type Served = Arc<runtime::Lock<Vec<String>>>;

fn patient(tenant: &str, who: &str, priority: Priority) -> CallHead {
    let tenant = tenant.parse().unwrap();
    let key = who.parse().unwrap();
    CallHead { tenant, key, priority, queue_timeout_ms: 60_000, ..call(true) }
}

#[tokio::test(start_paused = true)]
async fn tenants_take_turns_and_batch_work_yields() {
    let net = network::MemoryNetwork::new();
    let (_fake, egress, held) = held(&net, 16).await;
    let served = Served::default();
    let mut waiting = Vec::new();
    for (tenant, who, priority) in [
        ("many", "batch", Priority::Batch),
        ("many", "m1", Priority::Interactive),
        ("many", "m2", Priority::Interactive),
        ("many", "m3", Priority::Interactive),
        ("few", "f1", Priority::Interactive),
    ] {
        waiting.push(passes_by(&net, &egress, patient(tenant, who, priority), &served).await);
    }
    drop(held);
    net.host().sleep(Duration::from_millis(50)).await;
    assert_eq!(*served.lock(), ["f1", "m1", "m2", "m3", "batch"]);
}

/// Covers every combination of six calls that stay, cancel before a slot is free, or cancel after being handed one.
#[tokio::test(start_paused = true)]
async fn no_place_is_lost_however_calls_leave() {
    for pattern in 0..3usize.pow(6) {
        let net = network::MemoryNetwork::new();
        let (_fake, egress, held) = held(&net, 8).await;
        let served = Served::default();
        let mut stayers = Vec::new();
        let mut early = Vec::new();
        let mut late = Vec::new();
        let mut expected = Vec::new();
        for nth in 0..6u32 {
            let who = format!("k{nth}");
            let waiting =
                passes_by(&net, &egress, patient("acme", &who, Priority::Interactive), &served).await;
            match pattern / 3usize.pow(nth) % 3 {
                0 => {
                    expected.push(who);
                    stayers.push(waiting);
                }
                1 => early.push(waiting),
                _ => late.push(waiting),
            }
        }
        drop(early);
        // No queued call runs between the hand-over and its cancellation.
        drop(held);
        drop(late);
        net.host().sleep(Duration::from_millis(50)).await;
        assert_eq!(*served.lock(), expected, "pattern {pattern}");
        assert_eq!(egress.instances()[0].outstanding, 0, "pattern {pattern}");
        assert!(ask(&egress, true).await.is_ok(), "pattern {pattern}");
    }
}
