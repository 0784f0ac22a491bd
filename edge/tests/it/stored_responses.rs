//! Stored responses and the ownership of provider ids, with two tenants and two edges.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use edge::config::{BucketConfig, Config};
use http::Method;
use mesh::pki::{self, IssuedCertificate};
use runtime::{Host, Lock};
use serde_json::{Value, json};
use test_kit::bucket::TestBucket;
use test_kit::{TestResponse, TestServer};
use wire::catalog::Catalog;
use wire::responses::{StoreQuery, StoreRecord, StoreRequest};

use super::caller::{TestClient, Transport};
use super::server::{Behaviour, MockServer};
use super::stage::{self, OpenResponse, until};
use super::world::TestEdge;

const OTHER: &str = "sk-other";

/// A response of a Responses upstream that stores it, with a reasoning item and a container.
const NATIVE: &str = r#"{"id":"resp_1","object":"response","created_at":1,"model":"m","status":"completed","store":true,"output":[{"type":"reasoning","id":"rs_1","summary":[]},{"type":"message","id":"msg_1","role":"assistant","status":"completed","content":[{"type":"output_text","text":"native","annotations":[]}]}],"usage":{"input_tokens":7,"output_tokens":3,"total_tokens":10}}"#;

const SPOKEN: &str = r#"{"id":"c1","object":"chat.completion","choices":[{"index":0,"message":{"role":"assistant","audio":{"id":"audio_1"}},"finish_reason":"stop"}],"usage":{"prompt_tokens":7,"completion_tokens":3}}"#;

#[tokio::test]
async fn a_chain_reaches_a_chat_model_as_the_whole_conversation() {
    let mesh = Mesh::start().await;
    let edge = mesh.edge("here", "", |_| {}).await;
    let first = respond(&edge.caller(), json!({"input": "one", "instructions": "be brief"})).await.json();
    assert_eq!(first["store"], true);

    // The next turn is sent as soon as the client has seen the final event.
    mesh.server.does(Behaviour::Words(&["streamed"]));
    let body = json!({"model": "m", "input": "two", "previous_response_id": first["id"], "stream": true});
    let request = edge.caller().post("/v1/responses", body.to_string());
    let events =
        OpenResponse(edge.caller().open(Transport::Plain1, request).await).until("response.completed").await;
    let objects =
        events.lines().filter_map(|line| serde_json::from_str::<Value>(line.strip_prefix("data: ")?).ok());
    let objects: Vec<_> = objects.filter_map(|event| event.get("response").cloned()).collect();
    assert!(
        objects.iter().all(|one| one["previous_response_id"] == first["id"] && one["store"] == true),
        "{events}"
    );
    let second = objects.last().unwrap();

    mesh.server.does(Behaviour::Complete);
    let third = follow(&edge.caller(), second, "three").await.json();
    assert_eq!(third["previous_response_id"], second["id"]);
    assert_eq!(mesh.last_texts(), ["one", "hello", "two", "streamed", "three"]);
    for response in [&first, second, &third] {
        assert_eq!(&send(&edge.caller(), Method::GET, &path(response)).await.json(), response);
    }
    let stored = record(&edge, &third).await.unwrap();
    assert_eq!(stored.turn.as_ref().unwrap().input, [r#"{"role":"user","content":"three"}"#]);
}

#[tokio::test]
async fn unknown_foreign_unstored_and_deleted_responses_get_the_same_error() {
    let mesh = Mesh::start().await;
    let edge = mesh.edge("here", "", |_| {}).await;
    let own = edge.caller();
    let other = edge.caller().with_key(OTHER);
    let stored = respond(&own, json!({"input": "secret"})).await.json();
    let unstored = respond(&own, json!({"input": "hi", "store": false})).await.json();
    assert_eq!(unstored["store"], false);

    let unknown = follow(&own, &json!({"id": "resp_none"}), "hi").await;
    assert_eq!(unknown.error(), (400, "previous_response_not_found".into()));
    assert_eq!(unknown.json()["error"]["param"], "previous_response_id");
    assert_eq!(follow(&other, &stored, "hi").await.body, unknown.body);
    assert_eq!(follow(&own, &unstored, "hi").await.body, unknown.body);
    assert_eq!(follow(&own, &stored["output"][0], "hi").await.body, unknown.body);
    for (method, below) in [(Method::GET, ""), (Method::GET, "/input_items"), (Method::DELETE, "")] {
        assert_eq!(send(&other, method, &(path(&stored) + below)).await.error(), (404, "not_found".into()));
    }
    assert_eq!(send(&own, Method::DELETE, &path(&stored)).await.json()["deleted"], true);
    assert_eq!(follow(&own, &stored, "hi").await.body, unknown.body);
    assert_eq!(mesh.server.requests().len(), 2);
}

#[tokio::test]
async fn an_item_reference_is_resolved_for_its_tenant_and_otherwise_dropped_and_reported() {
    let mesh = Mesh::start().await;
    let edge = mesh.edge("here", "", |_| {}).await;
    let id = respond(&edge.caller(), json!({"input": "one"})).await.json()["output"][0]["id"].clone();
    for reference in [json!({"type": "item_reference", "id": id}), json!({"id": id})] {
        let body = json!({"input": [{"role": "user", "content": "one"}, reference, {"role": "user", "content": "two"}]});
        let own = respond(&edge.caller(), body.clone()).await;
        assert_eq!(
            (own.headers.get("x-portolan-lost"), mesh.last_texts()),
            (None, ["one", "hello", "two"].map(String::from).to_vec())
        );
        let other = respond(&edge.caller().with_key(OTHER), body).await;
        assert_eq!(other.headers["x-portolan-lost"], "input[1] (no such item is stored)");
        assert!(!mesh.last_texts().concat().contains("hello"));
    }
}

#[tokio::test]
async fn input_items_are_listed_in_pages() {
    let mesh = Mesh::start().await;
    let edge = mesh.edge("here", "", |_| {}).await;
    let first = respond(&edge.caller(), json!({"input": "one"})).await.json();
    let items = path(&follow(&edge.caller(), &first, "two").await.json()) + "/input_items";
    let list = async |query: &str| send(&edge.caller(), Method::GET, &format!("{items}?{query}")).await;
    let texts = |page: &Value| {
        page["data"]
            .as_array()
            .unwrap()
            .iter()
            .map(|item| item["content"][0]["text"].clone())
            .collect::<Value>()
    };
    let page = list("limit=2").await.json();
    assert_eq!((texts(&page), &page["has_more"]), (json!(["two", "hello"]), &json!(true)));
    let page = list(&format!("after={}", page["last_id"].as_str().unwrap())).await.json();
    assert_eq!((texts(&page), &page["has_more"]), (json!(["one"]), &json!(false)));
    assert_eq!(texts(&list("order=asc").await.json()), json!(["one", "hello", "two"]));
    for (query, param) in [("limit=101", "limit"), ("order=up", "order"), ("after=none", "after")] {
        assert_eq!(list(query).await.json()["error"]["param"], param);
    }
}

#[tokio::test]
async fn a_full_store_refuses_its_tenant_before_any_call_and_chains_are_bounded() {
    let mesh = Mesh::start().await;
    let limit =
        |config: &mut Config| (config.responses.tenant_bytes, config.responses.chain_length) = (100_000, 2);
    let edge = mesh.edge("here", "", limit).await;
    let own = edge.caller();
    let other = edge.caller().with_key(OTHER);
    let kept = respond(&other, json!({"input": "small"})).await.json();
    let large = json!({"input": "x".repeat(40_000), "store": true});
    let stored = [respond(&own, large.clone()).await.json(), respond(&own, large.clone()).await.json()];
    let refused = respond(&own, large.clone()).await;
    assert_eq!((refused.error(), mesh.server.requests().len()), ((503, "storage_unavailable".into()), 3));
    assert!(refused.text().contains("`tenant_bytes`"), "{}", refused.text());
    assert_eq!(respond(&own, json!({"input": large["input"], "store": false})).await.status, 200);
    for response in &stored {
        assert_eq!(&send(&own, Method::GET, &path(response)).await.json(), response);
    }
    assert_eq!(follow(&own, &stored[1], &"x".repeat(40_000)).await.error(), (413, "body_too_large".into()));
    let metrics = send(&own, Method::GET, "/metrics").await.text();
    assert!(metrics.contains(r#"portolan_store_events_total{event="full"} 1"#), "{metrics}");
    assert!(metrics.contains(r#"portolan_store_records{kind="responses"} 3"#));
    assert_eq!(send(&own, Method::DELETE, &path(&stored[0])).await.status, 200);
    assert_eq!(respond(&own, large).await.status, 200);

    let second = follow(&other, &kept, "two").await.json();
    let third = follow(&other, &second, "three").await.json();
    assert!(follow(&other, &third, "four").await.text().contains("more than 2 responses"));
}

#[tokio::test]
async fn a_full_store_evicts_nothing_and_serves_unstored_the_requests_that_do_not_need_it() {
    let mesh = Mesh::start().await;
    // Small responses count 16 KiB each, so three fit.
    let edge = mesh.edge("here", "", |config| config.responses.stored_bytes = 48 << 10).await;
    let client = edge.caller();
    let mut stored = Vec::new();
    for _response in 0..3 {
        stored.push(respond(&client, json!({"input": "hi"})).await.json());
    }
    for refused in [
        respond(&client, json!({"input": "hi", "store": true})).await,
        follow(&client, &stored[0], "hi").await,
    ] {
        assert_eq!(refused.error(), (503, "storage_unavailable".into()));
        assert!(refused.text().contains("`stored_bytes`"), "{}", refused.text());
    }
    assert_eq!(mesh.server.requests().len(), 3);

    let unstored = respond(&client, json!({"input": "hi"})).await;
    assert_eq!(unstored.headers["x-portolan-lost"], "store (the gateway's store is full)");
    assert_eq!(unstored.json()["store"], false);
    assert_eq!(send(&client, Method::GET, &path(&unstored.json())).await.status, 404);
    mesh.server.does(Behaviour::Fail(200, NATIVE));
    respond(&client, json!({"model": "native", "input": "hi"})).await;
    assert_eq!(mesh.server.requests().pop().unwrap()["store"], false);
    mesh.server.does(Behaviour::Complete);
    for response in &stored {
        assert_eq!(&send(&client, Method::GET, &path(response)).await.json(), response);
    }

    assert_eq!(send(&client, Method::DELETE, &path(&stored[0])).await.status, 200);
    let later = respond(&client, json!({"input": "hi"})).await.json();
    assert_eq!(send(&client, Method::GET, &path(&later)).await.json(), later);
}

#[tokio::test]
async fn nothing_is_stored_where_the_edge_or_the_tenant_has_turned_it_off() {
    let mesh = Mesh::start().await;
    let off = mesh.edge("here", "", |config| config.responses.store = false).await;
    let opted_out = mesh.edge("there", "store_responses: false", |_| {}).await;
    for edge in [off, opted_out] {
        let answer = respond(&edge.caller(), json!({"input": "hi", "store": true})).await;
        assert_eq!(answer.headers["x-portolan-lost"], "store (the gateway does not store your responses)");
        assert_eq!(answer.json()["store"], false);
        assert_eq!(
            follow(&edge.caller(), &answer.json(), "hi").await.error().1,
            "previous_response_not_found"
        );
    }
}

#[tokio::test]
async fn a_conversation_moves_between_edges_and_is_deleted_at_all() {
    let mesh = Mesh::start().await;
    let [here, there] = mesh.pair("").await;
    let first = respond(&here.caller(), json!({"input": "one"})).await.json();
    let second = follow(&here.caller(), &first, "two").await.json();
    assert_eq!(
        follow(&there.caller().with_key(OTHER), &second, "hi").await.error().1,
        "previous_response_not_found"
    );
    let third = follow(&there.caller(), &second, "three").await.json();
    assert_eq!(mesh.last_texts(), ["one", "hello", "two", "hello", "three"]);
    respond(
        &here.caller(),
        json!({"input": [{"role": "user", "content": "four"}, {"id": third["output"][0]["id"]}]}),
    )
    .await;
    assert_eq!(mesh.last_texts(), ["four", "hello"]);

    assert_eq!(send(&there.caller(), Method::DELETE, &path(&first)).await.status, 200);
    for edge in [&here, &there] {
        assert_eq!(send(&edge.caller(), Method::GET, &path(&first)).await.status, 404);
        assert_eq!(follow(&edge.caller(), &third, "hi").await.error().1, "previous_response_not_found");
    }

    // An edge that is down may have the response, so the client is told to retry.
    let last = respond(&here.caller(), json!({"input": "one"})).await.json();
    here.running.abandon().await;
    assert_eq!(follow(&there.caller(), &last, "hi").await.error(), (502, "mesh_unreachable".into()));
}

#[tokio::test]
async fn a_tenant_that_sends_many_unknown_ids_is_limited_and_others_are_not() {
    let mesh = Mesh::start().await;
    let [here, there] = mesh.pair("").await;
    let remote = respond(&there.caller().with_key(OTHER), json!({"input": "one"})).await.json();
    let local = respond(&here.caller(), json!({"input": "one"})).await.json();
    let unknown = (0..4_000).map(|nth: u32| json!({"id": nth.to_string()}));
    let input: Vec<_> = unknown.chain([json!({"role": "user", "content": "hi"})]).collect();
    let caller = here.caller();
    let ask = || respond(&caller, json!({"input": input}));
    let refused = until(async || {
        let answers = futures_util::future::join_all([ask(), ask(), ask()]).await;
        answers.into_iter().find(|answer| answer.status != 200)
    })
    .await;
    assert_eq!(refused.headers["x-portolan-error"], "rate_limited");
    assert!(refused.headers.contains_key("retry-after"));
    assert_eq!(follow(&caller, &local, "two").await.status, 200);
    assert_eq!(follow(&here.caller().with_key(OTHER), &remote, "two").await.status, 200);
}

#[tokio::test]
async fn a_response_stays_within_the_residency_of_its_call() {
    let mesh = Mesh::start().await;
    let [here, there] = mesh.pair("").await;
    here.install(2, mesh.catalog("callers: [{from: [unknown], residency: [here]}]")).await;
    let first = respond(&here.caller(), json!({"input": "one"})).await.json();
    here.install(3, mesh.catalog("")).await;
    assert_eq!(follow(&there.caller(), &first, "two").await.error().1, "previous_response_not_found");

    // Neither is its history sent to a model elsewhere, and its successor inherits the restriction.
    let remote = json!({"model": "remote", "input": "two", "previous_response_id": first["id"]});
    assert_eq!(respond(&here.caller(), remote).await.error().1, "residency_denied");
    let second = follow(&here.caller(), &first, "two").await.json();
    assert_eq!(send(&there.caller(), Method::GET, &path(&second)).await.status, 404);

    here.install(4, mesh.catalog("residency: [there]")).await;
    let is_empty = || {
        let page = here.edge.metrics.exporter().render(None).unwrap().text;
        page.contains("portolan_store_bytes{kind=\"responses\"} 0\n")
    };
    assert!(!is_empty());
    here.edge.permit_erasure("acme".parse().unwrap()).await;
    assert!(is_empty());
    // Without the restriction, a record that remained would be found again.
    here.install(5, mesh.catalog("")).await;
    assert_eq!(record(&here, &first).await, None);
}

#[tokio::test]
async fn responses_survive_a_restart_unless_they_were_deleted_or_damaged() {
    let mesh = Mesh::start().await;
    let data = tempfile::tempdir().unwrap();
    let mut edge = mesh.edge("here", "", |config| config.data = data.path().join("before")).await;
    let long = "x".repeat(40_000);
    let first = respond(&edge.caller(), json!({"input": long})).await.json();
    let deleted = respond(&edge.caller(), json!({"input": "gone"})).await.json();
    let disk = edge.host.disk().clone();
    let files = async |dir: &Path| {
        disk.list(dir).await.unwrap().iter().filter(|name| name.ends_with(".record")).count()
    };
    let before = data.path().join("before/responses");
    let after = data.path().join("after/responses");
    assert_eq!(files(&before).await, 2);
    let second = follow(&edge.caller(), &first, "two").await.json();
    send(&edge.caller(), Method::DELETE, &path(&deleted)).await;
    edge.draining.stop();
    edge.running.drain().await;

    // The first edge still locks its data directory.
    disk.create_dir_all(&data.path().join("after")).await.unwrap();
    disk.rename(&before, &after).await.unwrap();
    runtime::write_atomic(&*disk, &after.join(format!("{:032x}.record", 10)), "damaged".into())
        .await
        .unwrap();
    let edge = mesh.edge("here", "", |config| config.data = data.path().join("after")).await;
    assert_eq!(send(&edge.caller(), Method::GET, &path(&deleted)).await.status, 404);
    assert_eq!(files(&after).await, 3, "two responses and a tombstone");
    follow(&edge.caller(), &second, "three").await;
    assert_eq!(mesh.last_texts(), [&long, "hello", "two", "hello", "three"]);
}

#[tokio::test]
async fn a_response_that_cannot_be_written_is_not_acknowledged_and_the_next_is_refused_before_any_call() {
    let mesh = Mesh::start().await;
    for stream in [false, true] {
        let data = tempfile::tempdir().unwrap();
        let edge = mesh.edge("here", "", |config| config.data = data.path().to_owned()).await;
        assert_eq!(send(&edge.caller(), Method::GET, "/v1/responses/resp_none").await.status, 404);
        let obstacle = data.path().join("responses");
        runtime::write_atomic(&**edge.host.disk(), &obstacle, "no directory".into()).await.unwrap();
        mesh.server.does(if stream { Behaviour::Words(&["streamed"]) } else { Behaviour::Complete });
        let failed = respond(&edge.caller(), json!({"input": "one", "stream": stream})).await.text();
        assert!(
            failed.contains("cannot store the response") && !failed.contains("response.completed"),
            "{failed}"
        );

        mesh.server.does(Behaviour::Complete);
        let calls = mesh.server.requests().len();
        let refused = respond(&edge.caller(), json!({"input": "two"})).await;
        assert_eq!(
            (refused.error().1.as_str(), mesh.server.requests().len()),
            ("storage_unavailable", calls)
        );
        assert_eq!(respond(&edge.caller(), json!({"input": "two", "store": false})).await.status, 200);
        edge.host.disk().remove(&obstacle).await.unwrap();
        until(async || (respond(&edge.caller(), json!({"input": "two"})).await.status == 200).then_some(()))
            .await;
    }
}

#[tokio::test]
async fn a_tenant_with_too_many_provider_ids_is_refused_new_ones_and_keeps_the_others() {
    let mesh = Mesh::start().await;
    let edge = mesh.edge("here", "", |config| config.responses.tenant_bytes = 2_048).await;
    mesh.server.does(Behaviour::Fail(200, SPOKEN));
    let speak = json!({"model": "m", "modalities": ["text", "audio"], "messages": [{"role": "user", "content": "hi"}]});
    for status in [200, 503] {
        assert_eq!(edge.caller().chat(speak.to_string()).await.status, status);
    }
    let again = json!({"model": "m", "messages": [{"role": "assistant", "audio": {"id": "audio_1"}}]});
    assert_eq!(edge.caller().chat(again.to_string()).await.status, 200);
    assert_eq!(edge.caller().with_key(OTHER).chat(speak.to_string()).await.status, 200);
}

#[tokio::test]
async fn an_id_from_a_response_is_its_tenants_at_every_edge_and_no_grant_overrides_that() {
    let mesh = Mesh::start().await;
    let [here, there] = mesh.pair("provider_ids: [{ids: ['*']}]").await;
    mesh.server.does(Behaviour::Fail(200, SPOKEN));
    let speak = json!({"model": "m", "modalities": ["text", "audio"], "messages": [{"role": "user", "content": "hi"}]});
    assert_eq!(here.caller().with_key(OTHER).chat(speak.to_string()).await.text(), SPOKEN);
    let again =
        |id| json!({"model": "m", "messages": [{"role": "assistant", "audio": {"id": id}}]}).to_string();
    for edge in [&there, &here] {
        let refused = edge.caller().chat(again("audio_1")).await;
        assert_eq!(
            (refused.status.as_u16(), &refused.json()["error"]["param"]),
            (400, &json!("messages.audio.id"))
        );
        assert_eq!(edge.caller().with_key(OTHER).chat(again("audio_1")).await.status, 200);
        assert_eq!(edge.caller().with_key(OTHER).chat(again("audio_2")).await.status, 400);
    }
    assert_eq!(mesh.server.requests().len(), 3);
}

#[tokio::test]
async fn an_id_from_outside_the_gateway_needs_a_grant_for_the_model() {
    let mesh = Mesh::start().await;
    let edge = mesh.edge("here", "provider_ids: [{model: m, ids: [file-1, 'file-a*']}]", |_| {}).await;
    for (key, model, id, status) in [
        ("sk-test", "m", "file-1", 200),
        ("sk-test", "m", "file-ab", 200),
        ("sk-test", "m", "file-12", 400),
        ("sk-test", "native", "file-1", 400),
        (OTHER, "m", "file-1", 400),
    ] {
        assert_eq!(
            with_file(&edge.caller().with_key(key), model, id).await.status,
            status,
            "{key} {model} {id}"
        );
    }
    assert_eq!(mesh.server.requests().len(), 2);
    assert_eq!(with_file(&edge.caller(), "both", "file-1").await.status, 200);
    assert_eq!((mesh.server.requests().len(), &mesh.server.requests()[2]["model"]), (3, &json!("m")));
}

#[tokio::test]
async fn a_url_in_a_bucket_needs_a_grant() {
    let mesh = Mesh::start().await;
    let edge = mesh.edge("here", "provider_ids: [{ids: ['gs://ours/*']}]", |_| {}).await;
    for (url, status) in [("gs://ours/a.png", 200), ("gs://theirs/a.png", 400), ("s3://ours/a.png", 400)] {
        let image = json!({"type": "image_url", "image_url": {"url": url}});
        let body = json!({"model": "m", "messages": [{"role": "user", "content": [image]}]});
        assert_eq!(edge.caller().chat(body.to_string()).await.status, status, "{url}");
    }
    assert_eq!(mesh.server.requests().len(), 1);
}

#[tokio::test]
async fn the_upstream_that_has_a_response_is_sent_its_id_and_any_other_the_history() {
    let mesh = Mesh::start().await;
    let edge = mesh.edge("here", "", |_| {}).await;
    mesh.server.does(Behaviour::Fail(200, NATIVE));
    let first = respond(&edge.caller(), json!({"model": "native", "input": "one"})).await;
    assert_eq!(first.text(), NATIVE);
    let next =
        |model| json!({"model": model, "input": "two", "previous_response_id": "resp_1", "store": false});
    assert_eq!(respond(&edge.caller(), next("native")).await.json()["previous_response_id"], "resp_1");
    let sent = mesh.server.requests().pop().unwrap();
    assert_eq!((&sent["previous_response_id"], &sent["input"]), (&json!("resp_1"), &json!("two")));

    let other = edge.caller().with_key(OTHER);
    assert_eq!(respond(&other, next("native")).await.error().1, "previous_response_not_found");
    let summary = json!([{"type": "summary_text", "text": "s"}]);
    let items = json!([{"role": "user", "content": "hi"}, {"id": "msg_1"}, {"type": "reasoning", "id": "rs_1", "summary": summary}]);
    respond(&other, json!({"model": "native", "input": items, "store": false})).await;
    assert_eq!(
        mesh.server.requests().pop().unwrap()["input"],
        json!([items[0], {"type": "reasoning", "summary": summary}])
    );
    let conversation =
        respond(&other, json!({"model": "native", "input": "hi", "conversation": "conv_1"})).await;
    assert_eq!(conversation.json()["error"]["param"], "conversation");

    mesh.server.does(Behaviour::Complete);
    respond(&edge.caller(), next("m")).await;
    assert_eq!(mesh.last_texts(), ["one", "native", "two"]);
}

#[tokio::test]
async fn what_the_gateway_may_not_store_is_not_stored_at_the_upstream() {
    let mesh = Mesh::start().await;
    let off = mesh.edge("here", "", |config| config.responses.store = false).await;
    let opted_out = mesh.edge("here/2", "store_responses: false", |_| {}).await;
    mesh.server.does(Behaviour::Fail(200, NATIVE));
    let sent = async |client: TestClient, body| {
        assert_eq!(respond(&client, body).await.status, 200);
        mesh.server.requests().pop().unwrap()["store"].clone()
    };
    let plain = json!({"model": "native", "input": "one"});
    for edge in [&off, &opted_out] {
        assert_eq!(sent(edge.caller(), plain.clone()).await, false);
        for store in [json!(true), Value::Null, json!("true"), json!(1)] {
            assert_eq!(
                sent(edge.caller(), json!({"model": "native", "input": "one", "store": store})).await,
                false
            );
        }
    }
    assert_eq!(sent(opted_out.caller().with_key(OTHER), plain).await, Value::Null);
}

#[tokio::test]
async fn the_items_of_an_unstored_response_keep_their_ids_for_its_tenant() {
    let mesh = Mesh::start().await;
    let edge = mesh.edge("here", "", |_| {}).await;
    mesh.server.does(Behaviour::Fail(200, NATIVE));
    // A lookup waits until the store has loaded. Before that, it records no items.
    assert_eq!(
        follow(&edge.caller(), &json!({"id": "resp_none"}), "zero").await.error().1,
        "previous_response_not_found"
    );
    let first =
        respond(&edge.caller(), json!({"model": "native", "input": "one", "store": false})).await.json();
    let next = json!({"model": "native", "input": first["output"], "store": false});
    respond(&edge.caller(), next).await;
    assert_eq!(mesh.server.requests()[1]["input"], first["output"]);
    assert_eq!(follow(&edge.caller(), &first, "two").await.error().1, "previous_response_not_found");
}

#[tokio::test]
async fn a_response_belongs_to_its_app_at_every_edge() {
    let mesh = Mesh::start().await;
    let edges = mesh.pair("").await;
    let mut catalog = mesh.catalog("");
    let own = catalog.keys.values().find(|key| key.tenant.as_str() == "acme").unwrap().clone();
    let mut app = catalog.apps.get(&(own.tenant.clone(), own.app.clone())).unwrap().clone();
    app.name = "second".parse().unwrap();
    let name = app.name.clone();
    let hash = test_kit::fixtures::hash("sk-second");
    catalog.apps.insert((own.tenant.clone(), name.clone()), app);
    catalog.keys.insert(name.clone(), wire::catalog::Key { app: name.clone(), name, hash, ..own });
    let first = respond(&edges[0].caller(), json!({"input": "one"})).await.json();

    for edge in &edges {
        edge.install(9, catalog.clone()).await;
        let second = edge.caller().with_key("sk-second");
        assert_eq!(send(&second, Method::GET, &format!("{}/input_items", path(&first))).await.status, 404);
        assert_ne!(follow(&second, &first, "two").await.status, 200);
    }
    let deleted = send(&edges[1].caller().with_key("sk-second"), Method::DELETE, &path(&first)).await;
    assert_eq!(deleted.status, 404);
    assert_eq!(send(&edges[1].caller(), Method::GET, &path(&first)).await.status, 200);
}

#[tokio::test]
async fn an_app_cannot_read_the_responses_of_an_earlier_app_of_its_name() {
    let mesh = Mesh::start().await;
    let edge = mesh.edge("here", "", |_| {}).await;
    let mut catalog = mesh.catalog("");
    let earlier = respond(&edge.caller(), json!({"input": "one"})).await.json();
    let id: (base::TenantName, base::Name) = ("acme".parse().unwrap(), "web".parse().unwrap());
    catalog.apps.get_mut(&id).unwrap().generation = 7;
    edge.install(2, catalog).await;
    let own = respond(&edge.caller(), json!({"input": "one"})).await.json();
    for (response, status) in [(earlier, 404), (own, 200)] {
        assert_eq!(send(&edge.caller(), Method::GET, &path(&response)).await.status, status);
    }
}

#[tokio::test]
async fn a_bucket_keeps_the_owners_of_provider_ids_and_no_response_of_a_tenant_that_leaves_the_region() {
    let mesh = Mesh::start().await;
    let bucket = Arc::<Lock<TestBucket>>::default();
    let (settings, _resources) = serve_bucket(&bucket).await;
    let with_bucket = |config: &mut Config| config.bucket = Some(settings.clone());
    // Neither edge knows of the other.
    let first = mesh.edge("here", "", with_bucket).await;
    let second = mesh.edge("here/2", "provider_ids: [{ids: ['*']}]", with_bucket).await;
    let response = respond(&first.caller(), json!({"input": "one"})).await.json();
    assert_eq!(follow(&second.caller().with_key(OTHER), &response, "two").await.status, 400);
    let by_item = json!({"input": [{"role": "user", "content": "two"}, {"id": response["output"][0]["id"]}]});
    respond(&second.caller(), by_item).await;
    assert_eq!(mesh.last_texts(), ["two", "hello"]);
    assert_eq!(send(&second.caller(), Method::DELETE, &path(&response)).await.status, 200);
    let responses = || bucket.lock().objects.keys().filter(|key| key.contains("/responses/")).count();
    assert_eq!(responses(), 2, "the second response and its item remain");

    mesh.server.does(Behaviour::Fail(200, SPOKEN));
    let speak = json!({"model": "m", "modalities": ["text", "audio"], "messages": [{"role": "user", "content": "hi"}]});
    first.caller().with_key(OTHER).chat(speak.to_string()).await;
    let again = json!({"model": "m", "messages": [{"role": "assistant", "audio": {"id": "audio_1"}}]});
    assert_eq!(second.caller().chat(again.to_string()).await.status, 400);
    assert_eq!(second.caller().with_key(OTHER).chat(again.to_string()).await.status, 200);

    second.install(2, mesh.catalog("residency: [there]")).await;
    until(async || {
        second.edge.permit_erasure("acme".parse().unwrap()).await;
        (responses() == 0).then_some(())
    })
    .await;
}

#[tokio::test]
async fn an_edge_serves_without_a_bucket_whose_layout_is_too_new_and_leaves_it_alone() {
    let mesh = Mesh::start().await;
    let bucket = Arc::<Lock<TestBucket>>::default();
    let (settings, _resources) = serve_bucket(&bucket).await;
    let with_bucket = |config: &mut Config| config.bucket = Some(settings.clone());
    let mark = |layout: &'static str| {
        let object = (layout.into(), String::new(), base::WallMs::default());
        bucket.lock().objects.insert("test/here/layout".to_owned(), object);
    };
    let has_response = || bucket.lock().objects.keys().any(|key| key.contains("/responses/"));
    mark(r#"{"version": 99, "min_version": 99}"#);
    let edge = mesh.edge("here", "", with_bucket).await;
    let response = respond(&edge.caller(), json!({"input": "one"})).await;
    assert_eq!(response.status, 200);
    let refused = respond(&edge.caller(), json!({"input": "two", "store": true})).await;
    assert_eq!(refused.json()["error"]["code"], "storage_unavailable");
    assert_eq!(bucket.lock().objects.len(), 1);

    mark(r#"{"version": 99, "min_version": 1}"#);
    until(async || has_response().then_some(())).await;
}

/// Returns an edge's settings for `bucket`, and what they refer to.
async fn serve_bucket(bucket: &Arc<Lock<TestBucket>>) -> (BucketConfig, (TestServer, tempfile::TempDir)) {
    let host = Host::real();
    let server = TestServer::start(&host, TestBucket::handler(bucket, &host)).await;
    let dir = tempfile::tempdir().unwrap();
    let key = dir.path().join("key");
    runtime::write_atomic(&**host.disk(), &key, "id:secret\r\n".into()).await.unwrap();
    let file = format!(
        "data = 'd'\ncentral = ['127.0.0.1:1']\nmesh = {{listen = '127.0.0.1:0', credentials = 'c'}}\n\
         [[ingress]]\nlisten = '127.0.0.1:0'\n[bucket]\nname = 'b'\nendpoint = '{}'\ncredential_file = '{}'",
        server.url(),
        key.display()
    );
    (Config::parse("edge.toml", &file).unwrap().bucket.unwrap(), (server, dir))
}

/// A mesh whose models are all served by one scripted server.
struct Mesh {
    authority: IssuedCertificate,
    server: MockServer,
    level: u16,
}

impl Mesh {
    async fn start() -> Self {
        let host = Host::real();
        let authority = pki::create_authority(&host, &"test".parse().unwrap(), Duration::from_secs(3_600));
        Self {
            authority: authority.unwrap(),
            server: MockServer::start(&host, Behaviour::Complete).await,
            level: 4,
        }
    }

    /// `acme` holds further fields of that tenant.
    fn catalog(&self, acme: &str) -> Catalog {
        let replica = |region| format!("{{name: {region}, region: {region}, url: '{}'}}", self.server.url);
        let here = replica("here");
        let there = replica("there");
        let mut catalog = stage::catalog(&format!(
            "models: [{{name: m, replicas: [{here}, {there}]}}, {{name: remote, replicas: [{there}]}}, {{name: native, dialect: responses, replicas: [{here}]}}]\n\
             routes: [{{name: both, targets: [native, m]}}]"
        ));
        let file = central_core::yaml::SourceFile {
            name: "acme".into(),
            text: format!("tenants: [{{name: acme, {acme}}}]"),
        };
        let parsed =
            central_core::yaml::read(&[file], &catalog, &std::collections::BTreeSet::new(), &|_secret| {
                test_kit::fixtures::hash(OTHER)
            });
        parsed
            .unwrap()
            .objects
            .into_iter()
            .for_each(|object| catalog.apply(wire::catalog::Change::Put(object)));
        catalog.models.remove("tiny");
        catalog
    }

    async fn edge(&self, region: &str, acme: &str, adjust: impl FnOnce(&mut Config)) -> TestEdge {
        let host = Host::real();
        host.formats().raise(self.level);
        TestEdge::join_on(host, &self.authority, region, self.catalog(acme), |config, _| adjust(config)).await
    }

    async fn pair(&self, acme: &str) -> [TestEdge; 2] {
        let edges = [self.edge("here", acme, |_| {}).await, self.edge("there", acme, |_| {}).await];
        for edge in &edges {
            edge.edge.snapshots.install_nodes(edges.iter().map(|edge| edge.address.clone()).collect());
        }
        until(async || (edges[0].reaches("there") && edges[1].reaches("here")).then_some(())).await;
        edges
    }

    /// The texts of the messages in the server's last chat request.
    fn last_texts(&self) -> Vec<String> {
        let text = |message: &Value| {
            let content = &message["content"];
            content.as_str().map_or_else(|| content.to_string(), str::to_owned)
        };
        self.server.requests().pop().unwrap()["messages"].as_array().unwrap().iter().map(text).collect()
    }
}

async fn respond(client: &TestClient, mut body: Value) -> TestResponse {
    body.as_object_mut().unwrap().entry("model").or_insert_with(|| "m".into());
    client.over(Transport::Plain1, client.post("/v1/responses", body.to_string())).await
}

async fn follow(client: &TestClient, previous: &Value, input: &str) -> TestResponse {
    respond(client, json!({"input": input, "previous_response_id": previous["id"]})).await
}

async fn with_file(client: &TestClient, model: &str, id: &str) -> TestResponse {
    let content = json!([{"type": "file", "file": {"file_id": id}}]);
    client.chat(json!({"model": model, "messages": [{"role": "user", "content": content}]}).to_string()).await
}

async fn send(client: &TestClient, method: Method, path: &str) -> TestResponse {
    let mut request = client.get(path);
    *request.method_mut() = method;
    client.over(Transport::Plain1, request).await
}

fn path(response: &Value) -> String {
    format!("/v1/responses/{}", response["id"].as_str().unwrap())
}

/// The stored record of a response of the tenant `acme`.
async fn record(edge: &TestEdge, response: &Value) -> Option<StoreRecord> {
    let query = StoreQuery::Find(vec![response["id"].as_str().unwrap().to_owned()]);
    edge.queries
        .stored(&StoreRequest {
            tenant: "acme".parse().unwrap(),
            query,
            caller: Some(wire::stored::ObjectOwner {
                tenant: "acme".parse::<base::TenantName>().unwrap().into(),
                app: "web".parse().unwrap(),
                user: None,
            }),
            has_bucket: false,
        })
        .await
        .records
        .pop()
}
