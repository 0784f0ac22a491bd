//! The records of recent requests, as central's search gets them.

use base::{Amount, RequestId, Unit, WallMs};
use telemetry::recent::{
    FindQuery, FindReply, RecentQuery, RequestMark, SearchQuery, SearchReply, TenantScope,
};
use test_kit::{TestResponse, fixtures};
use wire::ledger::Outcome;

use super::server::{Behaviour, MockServer};
use super::world::TestEdge;

const CHAT: &str = r#"{"model":"tiny","messages":[{"role":"user","content":"my secret plan for Monday"}]}"#;

async fn find_from(world: &TestEdge, response: &TestResponse, reader: &str) -> FindReply {
    world.quiet().await;
    let request: RequestId = response.headers["x-request-id"].to_str().unwrap().parse().unwrap();
    let query = FindQuery { request, tenants: TenantScope::default(), reads_failure_log: true };
    world.queries.recent(reader, &RecentQuery::Find(query)).await
}

async fn find(world: &TestEdge, response: &TestResponse) -> FindReply {
    find_from(world, response, "here").await
}

#[tokio::test]
async fn a_success_has_its_stages_in_order_its_decision_and_its_hold() {
    let server = MockServer::start(&runtime::Host::real(), Behaviour::Slow).await;
    let budget = fixtures::budget("acme-day", Unit::Requests);
    let world = TestEdge::start(&server.url, |_, catalog| {
        catalog.budgets.insert(budget.name.clone(), budget.clone());
    })
    .await;
    let _central = world.fund(&budget);

    let (row, timeline) = find(&world, &world.caller().chat(CHAT).await).await.recent.unwrap();

    assert_eq!((row.outcome, row.status, row.attempts, row.weight), (Outcome::Complete, Some(200), 1, 1));
    let attempt = &timeline.attempts[0];
    let hop = &timeline.attempts[0].hops[0];
    let stages = [timeline.identified_us, timeline.routed_us, timeline.admitted_us].map(Option::unwrap);
    let sending = [attempt.start_us, hop.start_us, hop.connected_us, hop.end_us, attempt.end_us];
    assert!(stages.into_iter().chain(sending).chain(row.total_us).is_sorted(), "{timeline:?}");
    assert!(hop.end_us - hop.start_us >= 20_000, "the server takes 20 ms: {hop:?}");
    assert_eq!(timeline.decision.as_ref().unwrap()["candidates"][0]["model"], "tiny");
    let hold = &timeline.holds[0];
    assert_eq!((hold.budget.as_str(), hold.held, hold.charged), ("acme-day", Amount(1), Amount(1)));
}

#[tokio::test]
async fn failures_and_refusals_have_their_reasons_and_no_prompt() {
    const ECHO: &str = r#"{"error":{"message":"kaboom at 'my secret plan for Monday'"}}"#;
    let server = MockServer::start(&runtime::Host::real(), Behaviour::Fail(500, ECHO)).await;
    let world = TestEdge::start(&server.url, |_, _| {}).await;
    let caller = world.caller();

    let (row, timeline) = find(&world, &caller.chat(CHAT).await).await.recent.unwrap();
    let hops: Vec<_> = timeline.attempts.iter().flat_map(|attempt| &attempt.hops).collect();
    assert_eq!((row.status, usize::from(row.attempts)), (Some(502), hops.len()));
    assert_eq!(hops[0].message.as_deref(), Some("kaboom at '[request text]'"));

    let response = caller.chat(CHAT.replace("tiny", "nonsense")).await;
    let refused = find(&world, &response).await;
    assert_eq!(refused.recent.unwrap().0.marks, [RequestMark::Refused]);
    assert_eq!(response.json()["error"]["message"], refused.refusal.unwrap().message);

    let anonymous = find(&world, &caller.with_key("sk-unknown").chat(CHAT).await).await;
    assert_eq!((anonymous.recent.unwrap().0.tenant, anonymous.failure.unwrap().status), (None, 401));

    let all = SearchQuery { to: WallMs::from_millis(u64::MAX), limit: 10, ..SearchQuery::default() };
    let found: SearchReply = world.queries.recent("here", &RecentQuery::Search(all)).await;
    let counts = found.histogram[0];
    assert_eq!((counts.complete, counts.failed, counts.refused), (0, 1, 2));
}

#[tokio::test]
async fn neither_a_recent_record_nor_the_failure_log_leaves_the_tenants_regions() {
    let server = MockServer::start(&runtime::Host::real(), Behaviour::Complete).await;
    for bytes in [1 << 20, 0] {
        let world = TestEdge::start(&server.url, |config, catalog| {
            config.record.recent.bytes = bytes;
            let steering = std::sync::Arc::make_mut(&mut catalog.tenants.get_mut("acme").unwrap().steering);
            steering.residency = std::iter::once("here".parse().unwrap()).collect();
        })
        .await;
        let response = world.caller().chat(CHAT.replace("tiny", "nonsense")).await;

        let at_home = find(&world, &response).await;
        assert_eq!((at_home.recent.is_some(), at_home.refusal.is_some()), (bytes > 0, true));
        assert_eq!(find_from(&world, &response, "there").await, FindReply::withheld());

        let all = SearchQuery { to: WallMs::from_millis(u64::MAX), limit: 10, ..SearchQuery::default() };
        let of_globex =
            SearchQuery { tenants: TenantScope(Some(["globex".parse().unwrap()].into())), ..all.clone() };
        for (reader, query, expected) in
            [("here", &all, (1, 0)), ("there", &all, (0, 1)), ("here", &of_globex, (0, 0))]
        {
            let found: SearchReply = world.queries.recent(reader, &RecentQuery::Search(query.clone())).await;
            assert_eq!((found.rows.len(), found.withheld), expected, "{bytes} bytes, {reader}: {found:?}");
        }
    }
}
