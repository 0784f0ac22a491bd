//! The content log holds only redacted texts, of the tenants that have one, in their regions.

use wire::edge_query::{ContentEntry, ContentLogQuery, ContentReply, EdgeQuery};

use super::*;

const LOGGED: &str = "tenants: [{name: acme, content_log: {regions: [here, there]}}]";

#[tokio::test]
async fn calls_in_each_api_are_logged_redacted_and_pass_unchanged() {
    let setup = GuardedEdge::start(LOGGED).await;
    setup.world.caller().with_key("sk-other").chat(chat("m", "private", false).to_string()).await;
    for (stream, act) in
        [(false, answer("to ann@example.com")), (true, Behaviour::Words(&["to ann@exam", "ple.com"]))]
    {
        setup.model.does(act);
        for (path, body) in in_each_api(MAIL, stream) {
            let response = setup.post(path, &body).await;
            assert!(response.text().contains("ann@") && setup.sent().to_string().contains(MAIL));
            let entry = entry_of(&setup, &response).await;
            let texts =
                json!([[{"kind": "user", "text": "[EMAIL]"}], [{"kind": "assistant", "text": "to [EMAIL]"}]]);
            assert_eq!(json!([entry.input, entry.output]), texts, "{path}");
        }
    }
    let stored = on_disk(&setup).await;
    assert_masked(&stored);
    assert_eq!(stored.lines().count(), 9);
    let page = search(&setup, &ContentLogQuery { limit: 4, ..query() }, "here").await;
    assert!(page.more && page.entries.len() == 4 && page.entries.is_sorted_by(|one, next| one.at >= next.at));
    assert_eq!(
        search(&setup, &ContentLogQuery { key: "k2".parse().ok(), ..query() }, "here").await.entries,
        []
    );
}

#[tokio::test]
async fn a_blocked_request_is_logged_without_the_blocked_value() {
    let setup = GuardedEdge::guarding(RULES).await;
    setup.apply(&LOGGED.replace("acme", "acme, guardrails: [g]")).await;
    let entry = entry_of(&setup, &setup.chat("a zebra for ann@example.com").await).await;
    assert_eq!(
        (entry.input[0].text.as_str(), entry.blocked_by),
        ("a [REDACTED] for [EMAIL]", "g".parse().ok())
    );
    setup.apply("guardrails: [{name: g, external: {api: presidio, url: 'GUARD'}}]").await;
    assert_eq!(entry_of(&setup, &setup.chat("Ann Smith").await).await.input, []);
}

#[tokio::test]
async fn entries_are_read_only_within_the_logs_regions_and_the_calls_residency() {
    let setup = GuardedEdge::start(LOGGED).await;
    entry_of(&setup, &setup.chat("one").await).await;
    setup.apply(&LOGGED.replace("acme", "acme, residency: [here]")).await;
    entry_of(&setup, &setup.chat("two").await).await;
    for (reader, shown, withheld) in [("here", 2, 0), ("there", 1, 1), ("far", 0, 2)] {
        let reply = search(&setup, &query(), reader).await;
        assert_eq!((reply.entries.len(), reply.withheld), (shown, withheld));
    }
    let deleted: ContentReply =
        setup.world.queries.query("here", &EdgeQuery::DeleteContentLog(query().tenant)).await;
    assert_eq!(deleted.error, None);
    assert_eq!(on_disk(&setup).await, "");
}

#[tokio::test]
async fn an_edge_outside_the_logs_regions_writes_nothing_and_shows_nothing() {
    let setup = GuardedEdge::start(LOGGED).await;
    entry_of(&setup, &setup.chat("one").await).await;
    setup.apply(&LOGGED.replace("[here, ", "[")).await;
    assert_eq!(setup.chat("two").await.status, 200);
    assert!(
        setup
            .get("/metrics")
            .await
            .contains(r#"portolan_content_log_entries_total{result="out_of_region"} 1"#)
    );
    assert_eq!(search(&setup, &query(), "there").await.entries, []);
    assert_eq!(on_disk(&setup).await.lines().count(), 1);
}

#[tokio::test]
async fn a_log_survives_a_file_that_omits_its_setting() {
    let setup = GuardedEdge::start(LOGGED).await;
    setup.apply(&LOGGED.replace("acme", "other")).await;
    setup.chat("kept").await;
    setup.world.caller().with_key("sk-other").chat(chat("m", "swept", false).to_string()).await;
    until(async || (on_disk(&setup).await.lines().count() == 2).then_some(())).await;
    setup.apply("tenants: [{name: acme}, {name: other, content_log: {regions: [there]}}]").await;
    assert_eq!(search(&setup, &query(), "here").await.entries, []);
    setup.apply(LOGGED).await;
    assert_eq!(search(&setup, &query(), "here").await.entries.len(), 1);
    assert!(on_disk(&setup).await.contains("swept"));
}

#[tokio::test]
async fn a_log_that_cannot_be_written_fails_no_call() {
    let setup = GuardedEdge::start(LOGGED).await;
    let in_the_way = setup.world.dir.path().join("data/content");
    runtime::write_atomic(&**setup.world.host.disk(), &in_the_way, "a file".into()).await.unwrap();
    assert_eq!(setup.chat("one").await.text(), COMPLETION);
    let line = r#"portolan_content_log_entries_total{result="failed"} 1"#;
    until(async || setup.get("/metrics").await.contains(line).then_some(())).await;
}

#[tokio::test]
async fn an_entry_with_a_long_response_is_marked_truncated() {
    let setup = GuardedEdge::start(LOGGED).await;
    for words in [10_000, 300_000] {
        setup.model.does(answer(&"some text ".repeat(words)));
        let entry = entry_of(&setup, &setup.chat("hi").await).await;
        assert!(entry.truncated && entry.output.iter().all(|one| one.text.len() <= 64 * 1024));
    }
}

fn query() -> ContentLogQuery {
    ContentLogQuery {
        tenant: "acme".parse().unwrap(),
        request: None,
        key: None,
        since: None,
        until: None,
        limit: 100,
    }
}

async fn search(setup: &GuardedEdge, query: &ContentLogQuery, reader: &str) -> ContentReply {
    setup.world.queries.query(reader, &EdgeQuery::ContentLog(query.clone())).await
}

async fn entry_of(setup: &GuardedEdge, response: &TestResponse) -> ContentEntry {
    let query = ContentLogQuery {
        request: response.headers["x-request-id"].to_str().unwrap().parse().ok(),
        ..query()
    };
    until(async || search(setup, &query, "here").await.entries.pop()).await
}

async fn on_disk(setup: &GuardedEdge) -> String {
    let disk = setup.world.host.disk();
    let dir = setup.world.dir.path().join("data/content");
    let mut all = String::new();
    // The first write creates the directory.
    for name in disk.list(&dir).await.unwrap_or_default() {
        all += &String::from_utf8_lossy(&disk.read(&dir.join(name)).await.unwrap_or_default());
    }
    all
}
