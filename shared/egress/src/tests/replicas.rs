//! Tags, standby replicas, limits on streams, and a model's queue settings.

use wire::catalog::policy::ReplicaPolicy;
use wire::catalog::policy::replica::{QueueSettings, ReplicaTags};

use super::*;

fn gpu(kind: &str) -> ReplicaTags {
    [("gpu".to_owned(), kind.to_owned())].into()
}

fn tagged(name: &str, fake: &FakeUpstream, kind: &str) -> Upstream {
    let policy = Arc::new(ReplicaPolicy { tags: gpu(kind), ..ReplicaPolicy::default() });
    Upstream { policy, ..upstream(name, fake) }
}

async fn serve(egress: &Egress, head: CallHead) -> CallResult {
    egress.serve(head, Bytes::from_static(BODY.as_bytes()).into(), None).await
}

async fn endless(net: &network::MemoryNetwork) -> FakeUpstream {
    FakeUpstream::start(net, |_request| vec![sent(STREAM), chunk(TEXT), Step::Hang]).await
}

/// Starts a call that may queue. It is queued when this returns.
async fn queued(net: &network::MemoryNetwork, egress: &Egress, head: CallHead) -> runtime::Task<CallResult> {
    let egress = egress.clone();
    let head = CallHead { queue_timeout_ms: 60_000, ..head };
    let task = net.host().spawn("waits", async move { serve(&egress, head).await });
    net.host().sleep(Duration::from_millis(1)).await;
    task
}

/// REQ RTE-14
#[tokio::test(start_paused = true)]
async fn a_call_is_neither_sent_nor_retried_at_a_replica_without_its_tags() {
    let net = network::MemoryNetwork::new();
    let failing = FakeUpstream::start(&net, |_request| vec![with_status("500 Oops", "", "{}")]).await;
    let other = FakeUpstream::start(&net, |_request| vec![ok(ANSWER)]).await;
    let egress = Egress::new(&net.host(), options());
    egress.install(vec![tagged("a", &other, "l4"), tagged("b", &failing, "h100"), upstream("c", &other)]);
    let failed = serve(&egress, CallHead { replica_tags: gpu("h100"), ..call(false) }).await.unwrap_err();
    assert_eq!(hops(&failed.tail), [("b", Err(Code::UpstreamError))]);
    let unserved = serve(&egress, CallHead { replica_tags: gpu("t4"), ..call(false) }).await.unwrap_err();
    assert_eq!((unserved.failure.code, other.requests().len()), (Code::NoTarget, 0));
}

#[tokio::test(start_paused = true)]
async fn calls_that_wait_for_a_tag_do_not_block_the_other_replicas() {
    let net = network::MemoryNetwork::new();
    let busy = endless(&net).await;
    let idle = endless(&net).await;
    let egress = Egress::new(&net.host(), options());
    egress.install(vec![
        Upstream { limits: at_once(Some(1)), ..tagged("a", &busy, "h100") },
        upstream("b", &idle),
    ]);
    let head = || CallHead { replica_tags: gpu("h100"), ..call(true) };
    let held = serve(&egress, head()).await.unwrap();
    let waiting = queued(&net, &egress, head()).await;
    let _served = ask(&egress, true).await.unwrap();
    drop(held);
    let _next = waiting.await.unwrap().unwrap();
    assert_eq!((busy.requests().len(), idle.requests().len()), (2, 1));
}

/// REQ PLC-9, LIM-1
#[tokio::test(start_paused = true)]
async fn a_standby_takes_the_streams_beyond_a_replicas_limit() {
    let net = network::MemoryNetwork::new();
    let regular = endless(&net).await;
    let standby = endless(&net).await;
    let egress = Egress::new(&net.host(), options());
    let policy = Arc::new(ReplicaPolicy { standby: true, ..ReplicaPolicy::default() });
    let limits = UpstreamLimits { streams: Some(2), ..UpstreamLimits::default() };
    egress.install(vec![
        Upstream { policy, ..upstream("a", &standby) },
        Upstream { limits, ..upstream("b", &regular) },
    ]);
    let counts = || (regular.requests().len(), standby.requests().len());
    let first = ask(&egress, true).await.unwrap();
    let _second = ask(&egress, true).await.unwrap();
    assert_eq!(counts(), (2, 0));
    let _third = ask(&egress, true).await.unwrap();
    assert_eq!(counts(), (2, 1));
    drop(first);
    let _fourth = ask(&egress, true).await.unwrap();
    assert_eq!(counts(), (3, 1));
}

/// REQ LIM-3
#[tokio::test(start_paused = true)]
async fn a_models_queue_depth_applies_and_can_be_changed() {
    let net = network::MemoryNetwork::new();
    let fake = endless(&net).await;
    let egress = Egress::new(&net.host(), options());
    let install = |depth| {
        let queue = QueueSettings { depth: Some(depth), ..QueueSettings::default() };
        egress.install(vec![Upstream { limits: at_once(Some(1)), queue, ..upstream("a", &fake) }]);
    };
    install(0);
    let held = ask(&egress, true).await.unwrap();
    let refused = async || queued(&net, &egress, call(true)).await.await.unwrap().unwrap_err().failure.code;
    assert_eq!(refused().await, Code::QueueFull);
    install(1);
    let waiting = queued(&net, &egress, call(true)).await;
    assert_eq!(refused().await, Code::QueueFull);
    drop(held);
    assert!(waiting.await.unwrap().is_ok());
}

/// REQ LIM-1
#[tokio::test(start_paused = true)]
async fn a_stream_does_not_queue_for_a_daily_limit() {
    let net = network::MemoryNetwork::new();
    let fake = endless(&net).await;
    let egress = Egress::new(&net.host(), options());
    let limits = UpstreamLimits { tokens_per_day: Some(100), ..UpstreamLimits::default() };
    egress.install(vec![Upstream { limits, ..upstream("a", &fake) }]);
    let _held = ask(&egress, true).await.unwrap();
    let refused = queued(&net, &egress, call(true)).await.await.unwrap().unwrap_err();
    assert_eq!(refused.failure.code, Code::RateLimited);
}
