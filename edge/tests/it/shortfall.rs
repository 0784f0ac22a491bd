//! Calls whose worst-case hold does not fit their budget. The model writes up to 64,000 tokens at $15 a million, and a call to it
//! costs 45 micro-dollars.

use std::time::Duration;

use base::{Amount, NanoUsd, Price, Rates, Tokens, Unit};
use futures_util::future::join_all;
use runtime::AbortOnDrop;
use test_kit::{TestResponse, fixtures};
use wire::catalog::{Budget, CreditPolicy, WhenShort, Window};

use super::server::{Behaviour, MockServer};
use super::world::TestEdge;

const CHAT: &str = r#"{"model":"tiny","messages":[{"role":"user","content":"hi"}]}"#;
const TOKEN: u64 = 15_000;
const DOLLAR: u64 = 1_000_000_000;

#[tokio::test]
async fn five_dollars_serve_twenty_calls_at_once_with_their_full_cap() {
    let (answers, caps) = burst(5 * DOLLAR, WhenShort::Queue, (20, 5), |waiting| waiting == 15).await;
    assert!(answers.iter().all(|answer| answer.status == 200 && notice(answer).is_none()));
    assert_eq!(caps, [64_000; 20]);
}

#[tokio::test]
async fn calls_share_a_short_budget_with_lower_caps() {
    for policy in [WhenShort::Auto, WhenShort::LowerCap] {
        // Under `lower_cap`, the first five calls hold all but 50 cents until a call with a lowered cap has started too.
        let (answers, caps) = burst(53 * DOLLAR / 10, policy, (20, 6), |_waiting| true).await;
        assert!(answers.iter().all(|answer| answer.status == 200), "{policy:?}");
        let lowered = caps.iter().filter(|cap| **cap < 64_000).count();
        assert_eq!(answers.iter().filter_map(notice).count(), lowered);
        let (whole, least) = if policy == WhenShort::Auto { (0, 16_384) } else { (5, 4_096) };
        assert!(lowered > 0 && caps[..whole].iter().all(|cap| *cap == 64_000), "{caps:?}");
        assert!(caps.iter().all(|cap| *cap >= least), "{caps:?}");
    }
}

#[tokio::test]
async fn shares_fall_so_that_a_burst_whose_least_caps_fit_is_served_without_a_wait() {
    // The least cap holds $0.246, so 64 of them hold $15.73.
    let (answers, caps) = burst(20 * DOLLAR, WhenShort::Auto, (64, 64), |waiting| waiting == 0).await;
    assert!(answers.iter().all(|answer| answer.status == 200));
    assert_eq!((caps.iter().max(), caps.iter().min()), (Some(&64_000), Some(&16_384)));
    let large: u64 = caps.iter().filter(|cap| **cap > 16_384).sum();
    assert!(large * TOKEN <= 20 * DOLLAR / 8, "{caps:?}");
}

#[tokio::test]
async fn a_lowered_cap_fits_beside_the_holds_in_flight() {
    let server = MockServer::start(&runtime::Host::real(), Behaviour::Late).await;
    let (world, _central) = world(&server, 27 * DOLLAR / 10, WhenShort::LowerCap).await;
    let caller = world.caller();
    // No call ends before all three have started, so the third cannot wait for the others' holds.
    let release = async {
        while server.requests().len() < 3 {
            world.host.sleep(Duration::from_millis(5)).await;
        }
        server.go_on();
    };
    let calls = async { tokio::join!(join_all((0..3).map(|_call| caller.chat(CHAT))), release).0 };
    let answers = world.host.timeout(Duration::from_secs(15), calls).await.unwrap();
    assert!(answers.iter().all(|answer| answer.status == 200));
    let mut caps = caps(&server);
    caps.sort_unstable();
    assert_eq!(caps, [26_000, 64_000, 64_000], "half of the $0.78 that two holds leave");
}

#[tokio::test]
async fn a_budget_smaller_than_one_hold_lowers_the_cap_and_says_so() {
    let server = MockServer::start(&runtime::Host::real(), Behaviour::Complete).await;
    let (world, _central) = world(&server, DOLLAR / 5, WhenShort::Auto).await;
    let answer = world.caller().chat(CHAT).await;
    assert_eq!((answer.status.as_u16(), notice(&answer)), (200, Some("all; did=lower_cap; output_cap=6666")));
    assert_eq!(server.requests()[0]["max_tokens"], 6_666);
    let record = world.records(1).await.remove(0);
    assert_eq!(record["lowered_output_cap"], 6_666);
    assert_eq!(record["downgrade"], serde_json::json!(["output_cap"]));
}

#[tokio::test]
async fn a_budget_refuses_only_when_it_pays_for_no_useful_answer() {
    let server = MockServer::start(&runtime::Host::real(), Behaviour::Complete).await;
    let (world, _central) = world(&server, 70 * TOKEN, WhenShort::Auto).await;
    let caller = world.caller();
    for served in 1..=3 {
        assert_eq!(caller.chat(CHAT).await.status, 200);
        world.receipts(served).await;
    }
    assert_eq!(caller.chat(CHAT).await.error(), (402, "budget_exceeded".to_owned()));
    assert_eq!(caps(&server), [70, 67, 64]);
}

#[tokio::test]
async fn a_budget_that_only_queues_never_lowers_a_cap() {
    let server = MockServer::start(&runtime::Host::real(), Behaviour::Complete).await;
    let (world, _central) = world(&server, DOLLAR / 2, WhenShort::Queue).await;
    assert_eq!(world.caller().chat(CHAT).await.error(), (402, "budget_exceeded".to_owned()));
}

#[tokio::test]
async fn the_cap_that_a_refusal_advises_is_admitted() {
    let server = MockServer::start(&runtime::Host::real(), Behaviour::Complete).await;
    let (world, _central) = world(&server, DOLLAR / 2, WhenShort::Queue).await;
    let refusal = world.caller().chat(CHAT).await;
    assert!(refusal.text().contains("send `max_tokens` of at most 33269."), "{refusal:?}");
    let capped = r#"{"model":"tiny","max_tokens":33269,"messages":[{"role":"user","content":"hi"}]}"#;
    assert_eq!(world.caller().chat(capped).await.status, 200);
}

/// Sends `count` calls at once. The server responds once it has received `started` of them and the number of waiting
/// calls satisfies the predicate.
async fn burst(
    limit: u64,
    policy: WhenShort,
    (count, started): (usize, usize),
    is_wanted: impl Fn(usize) -> bool,
) -> (Vec<TestResponse>, Vec<u64>) {
    let server = MockServer::start(&runtime::Host::real(), Behaviour::Late).await;
    let (world, _central) = world(&server, limit, policy).await;
    let caller = world.caller();
    let release = async {
        let waiting = || world.edge.budgets.capacity(base::BudgetId(1), world.host.now()).waiting;
        while server.requests().len() < started || !is_wanted(waiting()) {
            world.host.sleep(Duration::from_millis(5)).await;
        }
        server.go_on();
    };
    let calls = async { tokio::join!(join_all((0..count).map(|_call| caller.chat(CHAT))), release).0 };
    (world.host.timeout(Duration::from_secs(30), calls).await.unwrap(), caps(&server))
}

async fn world(server: &MockServer, limit: u64, when_short: WhenShort) -> (TestEdge, AbortOnDrop<()>) {
    let budget = Budget {
        window: Window::Total,
        limit: Amount(limit),
        credit: CreditPolicy { when_short, standing_ms: None },
        ..fixtures::budget("all", Unit::NanoUsd)
    };
    let world = TestEdge::start(&server.url, |_, catalog| {
        catalog.budgets.insert(budget.name.clone(), budget.clone());
        let model = catalog.models.get_mut("tiny").unwrap();
        model.output_cap = Some(Tokens(64_000));
        model.price = Some(Price::flat(Rates { output: NanoUsd(15 * DOLLAR), ..Rates::default() }));
    })
    .await;
    let central = world.fund(&budget);
    (world, central)
}

fn caps(server: &MockServer) -> Vec<u64> {
    server.requests().iter().map(|asked| asked["max_tokens"].as_u64().unwrap()).collect()
}

fn notice(answer: &TestResponse) -> Option<&str> {
    answer.headers.get("x-portolan-budget").map(|value| value.to_str().unwrap())
}
