//! Replicas that refuse calls as overloaded.

use base::Mono;
use futures_util::future::join_all;
use runtime::Lock;

use super::*;

const WORK: Duration = Duration::from_secs(1);
const QUEUE_FULL: &str =
    r#"{"error":{"message":"The request queue is full.","type":"SERVICE_UNAVAILABLE","code":503}}"#;

#[tokio::test(start_paused = true)]
async fn the_excess_of_a_busy_server_waits_however_it_is_refused() {
    let refusals: [fn() -> Vec<Step>; 4] = [
        unavailable,
        || vec![with_status("503 Busy", "retry-after: 1\r\n", QUEUE_FULL)],
        || vec![with_status("429 Busy", "", r#"{"error":"Model is overloaded","error_type":"overloaded"}"#)],
        || vec![sent(STREAM), chunk(&format!("data: {QUEUE_FULL}\n\n")), sent(LAST_CHUNK)],
    ];
    for (case, refusal) in refusals.into_iter().enumerate() {
        for concurrency in [None, Some(6)] {
            let net = network::MemoryNetwork::new();
            let (_fake, egress) = replica(&net, 2, concurrency, refusal).await;
            let began = net.host().now();
            assert_eq!(burst(&egress, 12, 20_000).await, [Ok(()); 12], "case {case}, {concurrency:?}");
            assert!(egress.instances()[0].serving && net.host().now() < began + 9 * WORK, "case {case}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_call_that_may_not_wait_finds_a_busy_server_full() {
    let net = network::MemoryNetwork::new();
    let (_fake, egress) = replica(&net, 1, None, unavailable).await;
    assert_eq!(burst(&egress, 2, 0).await, [Ok(()), Err((Code::ModelOverloaded, false))]);
}

#[tokio::test(start_paused = true)]
async fn a_server_that_refuses_everything_is_ejected() {
    for concurrency in [None, Some(6)] {
        let net = network::MemoryNetwork::new();
        let (_fake, egress) = replica(&net, 0, concurrency, unavailable).await;
        let began = net.host().now();
        assert!(burst(&egress, 12, 20_000).await.iter().all(Result::is_err));
        assert!(!egress.instances()[0].serving && net.host().now() < began + 5 * WORK, "{concurrency:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn one_call_that_is_always_refused_holds_up_no_others() {
    let net = network::MemoryNetwork::new();
    let (_fake, egress) = replica(&net, 64, None, unavailable).await;
    let refused = egress.serve(
        CallHead { queue_timeout_ms: 20_000, ..call(true) },
        Bytes::from_static(b"{\"refused\":1}").into(),
        None,
    );
    let later = async {
        net.host().sleep(WORK / 2).await;
        burst(&egress, 8, 0).await
    };
    let (_earlier, refused, later) = futures_util::future::join3(burst(&egress, 2, 0), refused, later).await;
    assert_eq!(later, [Ok(()); 8]);
    assert_eq!(refused.unwrap_err().failure.upstream_status, Some(503));
}

fn unavailable() -> Vec<Step> {
    vec![with_status("503 Busy", "", QUEUE_FULL)]
}

/// A server that runs `slots` calls at once, and answers others with `refusal`.
async fn replica(
    net: &network::MemoryNetwork,
    slots: usize,
    concurrency: Option<u32>,
    refusal: fn() -> Vec<Step>,
) -> (FakeUpstream, Egress) {
    let host = net.host();
    let ends = Lock::new(vec![Mono::ZERO; slots]);
    let fake = FakeUpstream::reading(net, move |request| {
        let mut ends = ends.lock();
        let free = ends.iter_mut().find(|end| **end <= host.now() && !request.contains("refused"));
        let Some(end) = free else { return refusal() };
        *end = host.now() + WORK;
        [Step::Wait(WORK)].into_iter().chain(healthy_stream()).collect()
    })
    .await;
    let egress = Egress::new(&net.host(), options());
    egress.install(vec![Upstream { keys: Vec::new(), limits: at_once(concurrency), ..upstream("a", &fake) }]);
    (fake, egress)
}

/// Sends streams at once. A failure has its code, and whether it counts as having reached the server.
async fn burst(egress: &Egress, count: usize, queue_timeout_ms: u32) -> Vec<Result<(), (Code, bool)>> {
    let one = |_| async move {
        let head = CallHead { queue_timeout_ms, ..call(true) };
        let reply = egress.serve(head, Bytes::from_static(BODY.as_bytes()).into(), None).await;
        read(reply.map_err(|error| (error.failure.code, error.tail.reached_upstream))?).await;
        Ok(())
    };
    join_all((0..count).map(one)).await
}
