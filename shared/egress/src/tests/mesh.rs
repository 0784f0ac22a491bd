//! Calls between two nodes, over real sockets.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use ::mesh::{
    ConnectionPurpose, ExpectedPeer, MeshConnection, MeshEndpoint, NodeCredentials, NodeIdentity, pki,
};
use base::{Mono, WallMs};
use runtime::{HostClock, HostParts};
use wire::control::StreamPurpose;

use super::*;
use crate::{MemoryBudget, PendingTail};

const DAY: Duration = Duration::from_secs(24 * 3600);

fn endpoint(host: &Host, authority: &pki::IssuedCertificate, node: &str) -> MeshEndpoint {
    let identity: NodeIdentity = format!("portolan://test/{node}").parse().unwrap();
    let issued = pki::issue(host, authority, &identity, DAY).unwrap();
    let credentials =
        NodeCredentials::from_pem(host, &issued.certificate, &issued.key, &authority.certificate).unwrap();
    let at: SocketAddr = (Ipv4Addr::LOCALHOST, 0).into();
    MeshEndpoint::bind(host, at, credentials).unwrap()
}

/// A connection to a node that serves model `m` from `fake`.
async fn connected(host: &Host, fake: &FakeUpstream) -> (MeshConnection, Egress) {
    let serving = egress(host, &[fake]);
    (reached(host, &serving).await, serving)
}

/// A connection to a node that serves the upstreams of `serving`.
pub(super) async fn reached(host: &Host, serving: &Egress) -> MeshConnection {
    reached_on(host, host, serving).await
}

/// Like `reached`, with a separate host for the serving node.
async fn reached_on(host: &Host, far: &Host, serving: &Egress) -> MeshConnection {
    let [near, far] = pair(host, far);
    let at = far.local_addr().unwrap();
    let answering = serving.clone();
    let spawner = host.clone();
    drop(host.spawn("serving", async move {
        let connection = far.accept().await.unwrap();
        while let Ok((StreamPurpose::Call, sender, receiver)) = connection.accept_stream().await {
            let egress = answering.clone();
            let connection = connection.clone();
            drop(spawner.spawn("call", async move {
                crate::serve_forwarded(&egress, &connection, sender, receiver).await
            }));
        }
    }));
    let expect = ExpectedPeer::role(base::Role::Edge);
    near.connect(at, &expect, ConnectionPurpose::Calls).await.unwrap()
}

/// The endpoints of two edges of a mesh.
fn pair(near: &Host, far: &Host) -> [MeshEndpoint; 2] {
    let authority = pki::create_authority(near, &node("test"), DAY).unwrap();
    [endpoint(near, &authority, "edge/eu/e1"), endpoint(far, &authority, "edge/us/e2")]
}

async fn forward(host: &Host, connection: &MeshConnection, stream: bool) -> CallResult {
    let egress = Egress::new(host, options());
    egress.forward(connection, call(stream), Bytes::from_static(BODY.as_bytes()).into(), None).await
}

#[tokio::test]
async fn a_call_is_served_by_another_node() {
    let host = Host::real();
    let fake = FakeUpstream::start_on(
        &host,
        |request| if request == 0 { vec![ok(ANSWER)] } else { healthy_stream() },
    );
    let fake = fake.await;
    let (connection, _serving) = connected(&host, &fake).await;

    let (body, tail) = read(forward(&host, &connection, false).await.unwrap()).await;
    assert_eq!((body.as_str(), tail.outcome, tail.usage.is_some()), (ANSWER, Outcome::Complete, true));
    let (body, tail) = read(forward(&host, &connection, true).await.unwrap()).await;
    assert_eq!((body, tail.outcome), ([TEXT, FINISH, DONE].concat(), Outcome::Complete));
    assert_eq!(hops(&tail), [("a", Ok(200))]);
    assert!(fake.requests().iter().all(|request| request.ends_with(BODY) && !request.contains("vk-1")));
}

#[tokio::test]
async fn calls_beyond_the_window_wait_until_the_peer_starts_earlier_ones() {
    let host = Host::real();
    let fake = FakeUpstream::start_on(
        &host,
        |request| if request == 0 { vec![ok(ANSWER)] } else { vec![Step::Hang] },
    )
    .await;
    let (connection, _serving) = connected(&host, &fake).await;
    let near = Egress::new(&host, options());
    let mut head = call(false);
    let try_enter =
        || futures_util::FutureExt::now_or_never(near.enter_window(&connection, &mut call(false)));

    let fill = || std::iter::from_fn(try_enter).take(100_000).filter_map(Result::unwrap).collect::<Vec<_>>();
    let send = |batch| {
        near.forward_in_window(
            &connection,
            call(false),
            Bytes::from_static(BODY.as_bytes()).into(),
            None,
            batch,
        )
    };
    let mut batches = fill();
    assert!((16..5_000).contains(&batches.len()), "{} batches", batches.len());
    assert_eq!(read(send(batches.pop()).await.unwrap()).await.0, ANSWER);

    batches.extend(fill());
    tokio::select! {
        biased;
        entered = near.enter_window(&connection, &mut head) => assert!(entered.is_ok()),
        _ended = futures_util::future::select_all(batches.drain(14..).map(Some).map(send)) => panic!("the start of the call freed no room"),
    }
}

#[tokio::test]
async fn a_pause_that_one_edge_is_asked_for_reaches_central_and_the_other_edges() {
    let host = Host::real();
    let limiting = |_request| vec![with_status("429 Slow", "retry-after: 50\r\n", "{}")];
    let fake = FakeUpstream::start_on(&host, limiting).await;
    let authority = pki::create_authority(&host, &node("test"), DAY).unwrap();
    let hub = endpoint(&host, &authority, "central/eu/c1");
    let central = egress(&host, &[&fake]);
    let edges = [(); 2].map(|()| egress(&host, &[&fake]));
    let mut exchanges = Vec::new();
    for (edge, name) in edges.iter().zip(["edge/eu/e1", "edge/us/e2"]) {
        let near = endpoint(&host, &authority, name);
        let expect = ExpectedPeer::role(base::Role::Central);
        let dialling = near.connect(hub.local_addr().unwrap(), &expect, ConnectionPurpose::Calls);
        let (dialled, accepted) = futures_util::future::join(dialling, hub.accept()).await;
        let dialled = dialled.unwrap();
        let accepted = accepted.unwrap();
        let edge = edge.clone();
        let central = central.clone();
        exchanges.push(host.spawn("edge", async move {
            let _endpoint = near;
            let stream = dialled.open(StreamPurpose::KeyPauses(())).await?;
            edge.exchange_pauses(base::Role::Edge, dialled.peer(), stream, |_provider| true).await
        }));
        exchanges.push(host.spawn("central", async move {
            let (_purpose, sender, receiver) = accepted.accept_stream().await?;
            central
                .exchange_pauses(base::Role::Central, accepted.peer(), (sender, receiver), |_provider| true)
                .await
        }));
    }
    ask(&edges[0], false).await.unwrap_err();
    let is_paused = async {
        while edges[1].keys()[0].models.is_empty() {
            tokio::task::yield_now().await;
        }
    };
    host.timeout(Duration::from_secs(10), is_paused).await.unwrap();
    for other in [&central, &edges[1]] {
        let failure = ask(other, false).await.unwrap_err().failure;
        assert_eq!((failure.code, fake.requests().len()), (Code::UpstreamRateLimited, 1));
        assert!(failure.retry_after_ms.is_some_and(|wait| wait > 30_000), "{failure:?}");
    }
    exchanges.iter().for_each(runtime::Task::abort);
}

#[tokio::test]
async fn a_node_that_closes_as_soon_as_it_has_answered_loses_nothing_of_the_answer() {
    let host = Host::real();
    let fake = FakeUpstream::start_on(&host, |_request| healthy_stream()).await;
    let [near, far] = pair(&host, &host);
    let serving = egress(&host, &[&fake]);
    let at = far.local_addr().unwrap();
    let draining = host.spawn("serving", async move {
        let connection = far.accept().await.unwrap();
        let (_call, sender, receiver) = connection.accept_stream().await.unwrap();
        crate::serve_forwarded(&serving, &connection, sender, receiver).await.unwrap();
        far.close("drained").await;
    });
    let connection =
        near.connect(at, &ExpectedPeer::role(base::Role::Edge), ConnectionPurpose::Calls).await.unwrap();

    let reply = forward(&host, &connection, true).await.unwrap();
    draining.await.unwrap();

    let (body, tail) = read(reply).await;
    assert_eq!((body, tail.outcome), ([TEXT, FINISH, DONE].concat(), Outcome::Complete));
}

#[tokio::test]
async fn what_was_asked_while_the_node_stood_still_is_not_served() {
    let host = Host::real();
    let fake = FakeUpstream::start_on(&host, |_request| vec![ok(ANSWER)]).await;
    let clock = Arc::new(JumpingClock { clock: Arc::clone(&host.parts().clock), ms: AtomicU64::new(0) });
    let far = Host::from_parts(HostParts { clock: clock.clone(), ..host.parts().clone() });
    let serving = egress(&host, &[&fake]);
    let connection = reached_on(&host, &far, &serving).await;
    for (stood_still_ms, served) in [(4_000, true), (15_000, false)] {
        clock.ms.fetch_add(stood_still_ms, Ordering::Relaxed);
        let exchange = forward(&host, &connection, false).await;
        assert_eq!(exchange.is_ok(), served, "{stood_still_ms} ms");
    }
    assert!(connection.closed().await.to_string().contains("stalled"));
    assert_eq!(fake.requests().len(), 1);

    let again = reached_on(&host, &far, &serving).await;
    assert!(forward(&host, &again, false).await.is_ok(), "a new connection is none that waited");
}

/// A clock that jumps, as seen by a process that was paused.
#[derive(Debug)]
struct JumpingClock {
    clock: Arc<dyn HostClock>,
    ms: AtomicU64,
}

impl HostClock for JumpingClock {
    fn mono(&self) -> Mono {
        self.clock.mono() + Duration::from_millis(self.ms.load(Ordering::Relaxed))
    }

    fn wall(&self) -> WallMs {
        self.clock.wall()
    }
}

#[tokio::test]
async fn a_node_without_room_for_a_body_or_an_answer_says_so_and_has_room_again() {
    let host = Host::real();
    let fake = FakeUpstream::start_on(&host, |_request| vec![ok(ANSWER)]).await;
    for (bodies, answers, code) in [
        (BODY.len() - 1, ANSWER.len(), Some(Code::ModelOverloaded)),
        (BODY.len(), ANSWER.len() - 1, Some(Code::Overloaded)),
        (BODY.len(), ANSWER.len(), None),
    ] {
        let bodies = MemoryBudget::new(bodies);
        let answers = MemoryBudget::new(answers);
        let serving = Egress::new(
            &host,
            EgressOptions { bodies: bodies.clone(), responses: answers.clone(), ..options() },
        );
        serving.install(vec![upstream("a", &fake)]);
        let connection = reached(&host, &serving).await;
        for _again in 0..2 {
            match forward(&host, &connection, false).await {
                Ok(reply) => assert_eq!((read(reply).await.0.as_str(), None), (ANSWER, code)),
                Err(failed) => assert_eq!(Some(failed.failure.code), code),
            }
            let given_back = async {
                while bodies.used() + answers.used() > 0 {
                    host.sleep(Duration::from_millis(1)).await;
                }
            };
            host.timeout(Duration::from_secs(5), given_back).await.expect("the room is given back");
        }
    }
}

#[tokio::test]
async fn a_failure_at_another_node_is_told_with_its_tale() {
    let host = Host::real();
    let fake = FakeUpstream::start_on(&host, |request| match request {
        0 => vec![with_status("429 Slow", "retry-after: 1\r\n", "{}")],
        _later => vec![sent(STREAM), chunk(TEXT), Step::Close],
    });
    let fake = fake.await;
    let (connection, serving) = connected(&host, &fake).await;

    let started = host.now();
    let failed = forward(&host, &connection, true).await.unwrap_err();
    assert_eq!(failed.failure.code, Code::UpstreamRateLimited);
    // The hint is the part of the upstream's second that is left.
    let left = Duration::from_millis(failed.failure.retry_after_ms.unwrap().into());
    assert!(left <= Duration::from_secs(1) && left + host.now().since(started) >= Duration::from_secs(1));
    assert_eq!(hops(&failed.tail), [("a", Err(Code::UpstreamRateLimited))]);
    serving.install(Vec::new());
    assert_eq!(forward(&host, &connection, true).await.unwrap_err().failure.code, Code::NoTarget);
    serving.install(vec![upstream("b", &fake)]);
    let (body, tail) = read(forward(&host, &connection, true).await.unwrap()).await;
    assert_eq!((body.as_str(), tail.code), (TEXT, Some(Code::UpstreamCut)));
}

#[tokio::test]
async fn leaving_cancels_the_call_at_the_other_node() {
    let host = Host::real();
    for first in [Vec::new(), vec![sent(STREAM), chunk(TEXT)]] {
        let begins = !first.is_empty();
        let script = move |_request| [first.clone(), vec![Step::Hang]].concat();
        let fake = FakeUpstream::start_on(&host, script).await;
        let (connection, serving) = connected(&host, &fake).await;
        let leaving = async {
            let mut reply = forward(&host, &connection, true).await.unwrap();
            reply.body.next().await.unwrap();
        };
        if begins {
            leaving.await;
        } else {
            assert!(host.timeout(Duration::from_millis(100), leaving).await.is_err());
        }
        host.timeout(Duration::from_secs(1), fake.left()).await.unwrap();
        assert_eq!(serving.instances()[0].outstanding, 0);
    }
}

#[tokio::test]
async fn the_other_node_says_how_far_a_call_came_that_was_left_in_its_line_or_behind_it() {
    let host = Host::real();
    let fake = FakeUpstream::start_on(&host, |_request| vec![Step::Hang]).await;
    let serving = Egress::new(&host, options());
    serving.install(vec![Upstream { limits: at_once(Some(1)), ..upstream("a", &fake) }]);
    let connection = reached(&host, &serving).await;
    let asked = |many| fake.requests().len() == many;
    let line = serving.shared.queue(&"m".parse().unwrap()).unwrap();
    {
        let mut held = std::pin::pin!(forward(&host, &connection, false));
        let begun = until(&host, || asked(1));
        tokio::select! {
            biased;
            _ = &mut held => panic!("answered"),
            () = begun => {}
        }
        let waits = asked_of(leave(&host, &connection, 60_000, || !line.is_empty()).await);
        let tail = waits.wait().await.expect("it says so");
        assert_eq!((tail.outcome, tail.code), (Outcome::CallerGone, Some(Code::CallerGone)));
        assert_eq!((tail.reached_upstream, hops(&tail)), (false, Vec::new()));
        assert!(line.is_empty());
    }
    // The slot is free, so the next call reaches an upstream before it is cancelled.
    let working = asked_of(leave(&host, &connection, 60_000, || asked(2)).await);
    let tail = working.wait().await.expect("it says so");
    assert_eq!((tail.reached_upstream, hops(&tail)), (true, vec![("a", Err(Code::CallerGone))]));
    host.timeout(Duration::from_secs(1), fake.left()).await.unwrap();

    // Likewise for a call that may not queue.
    let unqueued = asked_of(leave(&host, &connection, 0, || asked(3)).await);
    assert!(unqueued.wait().await.expect("it says so").reached_upstream);
}

#[tokio::test]
async fn a_node_that_says_nothing_leaves_it_open_how_far_a_call_came() {
    let host = Host::real();
    let [near, far] = pair(&host, &host);
    let expect = ExpectedPeer::role(base::Role::Edge);
    let at = far.local_addr().unwrap();
    let (connection, other) = tokio::join!(near.connect(at, &expect, ConnectionPurpose::Calls), far.accept());
    let connection = connection.unwrap();
    let other = other.unwrap();
    let read = AtomicU64::new(0);
    // Drops the stream once it is reset, as older releases do.
    let older = async {
        let (_opening, _sender, mut receiver) = other.accept_stream().await.unwrap();
        while let Ok(Some(_frame)) = receiver.recv().await {
            read.fetch_add(1, Ordering::Relaxed);
        }
    };
    let leaving = leave(&host, &connection, 60_000, || read.load(Ordering::Relaxed) == 3);
    let heard = async { asked_of(leaving.await).wait().await };
    assert_eq!(tokio::join!(older, heard).1, None);

    // Reset before the whole request was read: the tail reports that no upstream was reached.
    let (sender, mut receiver) = connection.open(StreamPurpose::Call).await.unwrap();
    let (_opening, answering, reading) = other.accept_stream().await.unwrap();
    drop(sender);
    let serving = Egress::new(&host, options());
    crate::serve_forwarded(&serving, &other, answering, reading).await.unwrap();
    let tail: CallTail = receiver.expect(::wire::frame::FrameKind::TAIL).await.unwrap();
    assert_eq!((tail.outcome, tail.reached_upstream), (Outcome::CallerGone, false));
}

/// The progress of a forwarded call that may queue for `queue_timeout_ms` and is cancelled once `then` holds.
async fn leave(
    host: &Host,
    connection: &MeshConnection,
    queue_timeout_ms: u32,
    then: impl Fn() -> bool,
) -> CallProgress {
    let egress = Egress::new(host, options());
    let mut left = CallProgress::not_started();
    let head = CallHead { queue_timeout_ms, ..call(true) };
    let forwarded =
        egress.forward(connection, head, Bytes::from_static(BODY.as_bytes()).into(), Some(&mut left));
    tokio::select! {
        biased;
        _ = forwarded => panic!("answered"),
        () = until(host, then) => {}
    }
    left
}

async fn until(host: &Host, holds: impl Fn() -> bool) {
    let looking = async {
        while !holds() {
            host.sleep(Duration::from_millis(1)).await;
        }
    };
    host.timeout(Duration::from_secs(5), looking).await.expect("in time");
}

fn asked_of(left: CallProgress) -> PendingTail {
    let CallProgress::Pending(asked) = left else { panic!("{left:?}") };
    *asked
}

#[tokio::test]
async fn leaving_after_the_finish_still_learns_what_was_used() {
    let host = Host::real();
    let script = |_request| {
        let late = Step::Wait(Duration::from_millis(50));
        vec![sent(STREAM), chunk(TEXT), chunk(FINISH), late, chunk(USAGE), chunk(DONE), sent(LAST_CHUNK)]
    };
    let fake = FakeUpstream::start_on(&host, script).await;
    let (connection, _serving) = connected(&host, &fake).await;
    let mut reply = forward(&host, &connection, true).await.unwrap();
    let mut got = Vec::new();
    while !got.ends_with(FINISH.as_bytes()) {
        got.extend(reply.body.next().await.unwrap());
    }
    let tail = reply.body.cancel(|_unsent| {}).await;
    assert_eq!((tail.outcome, tail.usage.is_some()), (Outcome::Complete, true));
}

#[tokio::test]
async fn leaving_a_stream_at_a_node_that_sends_no_tail_ends_without_usage() {
    let host = Host::real();
    let [near, far] = pair(&host, &host);
    let expect = ExpectedPeer::role(base::Role::Edge);
    let at = far.local_addr().unwrap();
    let (connection, other) = tokio::join!(near.connect(at, &expect, ConnectionPurpose::Calls), far.accept());
    let connection = connection.unwrap();
    let other = other.unwrap();
    // Drops the stream once it is reset, as the first release does.
    let older = async {
        let (_opening, mut sender, mut receiver) = other.accept_stream().await.unwrap();
        let head =
            ::wire::call::ReplyHead { status: 200, headers: Vec::new(), provider_key: None, replica: None };
        sender.send(::wire::frame::FrameKind::REPLY_HEAD, &head).await.unwrap();
        sender.send_data(Bytes::from_static(TEXT.as_bytes())).await.unwrap();
        while let Ok(Some(_frame)) = receiver.recv().await {}
    };
    let leaving = async {
        let mut reply = forward(&host, &connection, true).await.unwrap();
        reply.body.next().await.unwrap();
        reply.body.cancel(|_unsent| {}).await
    };
    let ((), tail) = tokio::join!(older, leaving);
    assert_eq!((tail.usage, tail.reached_upstream, tail.code), (None, true, Some(Code::MeshUnreachable)));
}

#[tokio::test]
async fn losing_the_other_node_mid_stream_is_a_cut() {
    let host = Host::real();
    let fake = FakeUpstream::start_on(&host, |_request| vec![sent(STREAM), chunk(TEXT), Step::Hang]).await;
    let (connection, _serving) = connected(&host, &fake).await;
    let mut reply = forward(&host, &connection, true).await.unwrap();
    reply.body.next().await.unwrap();
    connection.close("gone");
    assert_eq!(reply.body.next().await, None);
    let tail = reply.body.tail();
    assert_eq!((tail.outcome, tail.code), (Outcome::Cut, Some(Code::MeshUnreachable)));
    let failed = forward(&host, &connection, true).await.unwrap_err();
    assert_eq!((failed.failure.code, failed.tail.reached_upstream), (Code::MeshUnreachable, false));
}
