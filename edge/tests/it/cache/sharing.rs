//! Identical requests in flight share one upstream call.

use futures_util::future::join_all;

use super::*;
use crate::server::{LAST, word};
use crate::stage::{OpenResponse, until};

#[tokio::test]
async fn fifty_identical_requests_make_one_upstream_call() {
    let (world, server) = start(CACHE, Behaviour::Late).await;
    let caller = world.caller();
    let release = async {
        until(async || (world.in_progress() == 50).then_some(())).await;
        server.go_on();
    };
    let (responses, ()) = tokio::join!(join_all((0..50).map(|_| caller.chat(CHAT))), release);
    assert!(responses.iter().all(|response| response.text() == COMPLETION));
    let paid = world.receipts(50).await.iter().map(|receipt| receipt.cost.0).sum::<u64>();
    assert_eq!((server.requests().len(), paid), (1, 37));
}

#[tokio::test]
async fn a_waiting_request_takes_over_when_the_first_client_disconnects() {
    let (world, server) = start(CACHE, Behaviour::Complete).await;
    server.does_in_turn(&[Behaviour::Silent, Behaviour::Complete]);
    let [first, second] = [world.caller(), world.caller()];
    let first = world.host.spawn("first", async move { first.chat(CHAT).await }).abort_on_drop();
    server.open(1).await;
    let disconnect = async {
        until(async || (world.in_progress() == 2).then_some(())).await;
        drop(first);
    };
    let (response, ()) = tokio::join!(stage::soon(second.chat(CHAT)), disconnect);
    assert_eq!((status(&response), response.text().as_str()), ("fwd=miss", COMPLETION));
}

#[tokio::test]
async fn a_stream_is_shared_from_its_start_and_outlives_its_first_client() {
    let rest = [word("two")].into_iter().chain(LAST.map(str::to_owned)).collect();
    let (world, server) = start(CACHE, Behaviour::Paused(vec![word("one")], rest)).await;
    let first = open(&world).await;
    let second = open(&world).await;
    assert_eq!(second.0.headers()["cache-status"], "portolan; fwd=miss; collapsed");
    drop(first);
    server.go_on();
    assert_eq!(second.read().await.text(), [&word("two"), LAST[0], LAST[2]].concat());
    assert_eq!(status(&world.caller().chat(STREAM).await), "hit");
    let amounts: Vec<_> = world.receipts(3).await.iter().map(|one| (one.cost.0, one.routing.saved)).collect();
    assert_eq!(amounts, [(27, None), (0, Some(NanoUsd(27))), (0, Some(NanoUsd(27)))]);
    assert_eq!(server.requests().len(), 1);
}

#[tokio::test]
async fn a_shared_stream_is_cancelled_with_its_last_client() {
    let (world, server) = start(CACHE, Behaviour::Hang(&["one"])).await;
    drop((open(&world).await, open(&world).await));
    stage::soon(server.open(0)).await;
    assert!(world.receipts(2).await.iter().all(|receipt| receipt.outcome == Outcome::CallerGone));
    assert_eq!(open(&world).await.0.headers()["cache-status"], "portolan; fwd=miss");
}

#[tokio::test]
async fn a_truncated_stream_fails_for_all_its_clients_and_is_not_stored() {
    let (world, server) = start(CACHE, Behaviour::Break(&["one"])).await;
    let both = [open(&world).await, open(&world).await];
    server.go_on();
    for response in both {
        assert!(response.read().await.text().contains("upstream_cut"));
    }
    let shared = &world.receipts(2).await[1];
    assert_eq!(
        (shared.outcome, shared.cost, shared.routing.saved),
        (Outcome::Cut, NanoUsd(0), Some(NanoUsd(0)))
    );
    assert_eq!(send(&world, STREAM, "cache-control", "only-if-cached").await.status, 504);
}

#[tokio::test]
async fn a_blocked_stream_is_blocked_for_all_its_clients_and_is_not_stored() {
    let rest = [word("bluebird.")].into_iter().chain(LAST.map(str::to_owned)).collect();
    let (world, server) = start(CACHE, Behaviour::Paused(vec![word("one. ")], rest)).await;
    let guardrails = "guardrails: [{name: g, rules: [{name: w, words: [bluebird], action: block}]}]";
    world.install(2, catalog(&server, &format!("{CACHE}, guardrails: [g]"), "", guardrails)).await;
    let both = [open(&world).await, open(&world).await];
    server.go_on();
    for response in both {
        let text = response.read().await.text();
        assert!(text.contains("guardrail_blocked") && !text.contains("bluebird"), "{text}");
    }
    assert!(world.receipts(2).await.iter().all(|receipt| receipt.code == Some(base::Code::GuardrailBlocked)));
    assert_eq!(send(&world, STREAM, "cache-control", "only-if-cached").await.status, 504);
}

/// A stream whose first word has arrived.
async fn open(world: &TestEdge) -> OpenResponse {
    let caller = world.caller();
    let mut response = OpenResponse(caller.open(Transport::Plain1, caller.post(PATH, STREAM)).await);
    response.until("one").await;
    response
}
