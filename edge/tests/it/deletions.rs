//! The deletion of a response reaches the provider's account or the replica that has a copy.

use bytes::Bytes;
use http::{Method, Request};
use serde_json::json;
use test_kit::TestResponse;

use crate::caller::Transport;
use crate::stage::{JSON, PRICE, TwoEdgeSetup, catalog, soon};
use crate::world::TestEdge;

const CREATE: &str = r#"{"model": "m", "input": "hi"}"#;

#[tokio::test]
async fn a_deletion_at_another_edge_uses_the_key_that_made_the_response() {
    let stage = at_provider().await;
    let mut made = Vec::new();
    for id in ["resp_1", "resp_2", "resp_3", "resp_4"] {
        made.push((id, create(&stage, id, true).await));
    }
    for (id, created) in made {
        let (told, sent) = delete(&stage, id, 200).await;
        assert_eq!((told, sent.method(), sent.uri().path()), (200, &Method::DELETE, path(id).as_str()));
        assert_eq!(sent.headers()["authorization"], created.headers()["authorization"]);
        assert_eq!(send(&stage.here, Method::GET, id).await.status, 404);
    }
}

#[tokio::test]
async fn a_deletion_that_the_provider_refuses_deletes_nothing_and_one_that_it_cannot_find_succeeds() {
    let stage = at_provider().await;
    create(&stage, "resp_1", true).await;
    assert_eq!(delete(&stage, "resp_1", 409).await.0, 503);
    assert_eq!(send(&stage.here, Method::GET, "resp_1").await.status, 200);
    assert_eq!(delete(&stage, "resp_1", 404).await.0, 200);
    assert_eq!(send(&stage.there, Method::DELETE, "resp_1").await.status, 404);
}

#[tokio::test]
async fn deletions_that_a_provider_does_not_implement_succeed_and_leave_it_in_service() {
    let stage = at_provider().await;
    let ids: Vec<_> = (0..12).map(|number| format!("resp_{number}")).collect();
    for id in &ids {
        create(&stage, id, true).await;
    }
    let refusing = async {
        loop {
            stage.next_request().await.head(501, &[("content-type", JSON)]).1.write("{}");
        }
    };
    let deleting = async {
        for id in &ids {
            assert_eq!(send(&stage.here, Method::DELETE, id).await.status, 200, "{id}");
        }
    };
    tokio::select! {
        biased;
        () = deleting => {}
        () = refusing => {}
    }
    create(&stage, "resp_last", true).await;
}

#[tokio::test]
async fn a_provider_that_has_stored_nothing_gets_no_deletion() {
    let stage = at_provider().await;
    create(&stage, "resp_1", false).await;
    assert_eq!(send(&stage.here, Method::DELETE, "resp_1").await.status, 200);
    assert!(stage.has_no_request().await);
}

#[tokio::test]
async fn a_deletion_reaches_the_replica_in_another_region_that_made_the_response() {
    let stage = TwoEdgeSetup::start(PRICE).await;
    stage.use_newest_level();
    let url = stage.here.edge.snapshots.load().catalog().models.get("m").unwrap().replicas[0].url.clone();
    let replicas =
        ["a", "b", "c"].map(|name| format!("{{name: {name}, region: there, url: '{url}/{name}'}}"));
    let model = format!(
        "{{name: m, dialect: responses, serving: {{probe: false}}, replicas: [{}]}}",
        replicas.join(", ")
    );
    for edge in [&stage.here, &stage.there] {
        edge.install(2, catalog(&format!("models: [{model}]"))).await;
        edge.edge.pools_installed().await;
    }
    for id in ["resp_1", "resp_2", "resp_3", "resp_4", "resp_5"] {
        let created = create(&stage, id, true).await;
        let (told, sent) = delete(&stage, id, 200).await;
        assert_eq!((told, sent.uri().path()), (200, format!("{}/{id}", created.uri().path()).as_str()));
    }
}

#[tokio::test]
async fn the_provider_is_told_of_the_responses_of_a_tenant_that_opts_out() {
    let stage = at_provider().await;
    create(&stage, "resp_1", true).await;
    let mut catalog = stage.here.edge.snapshots.load().catalog().clone();
    std::sync::Arc::make_mut(&mut catalog.tenants.get_mut("acme").unwrap().storage).discards_responses = true;
    stage.here.install(3, catalog).await;
    stage.here.edge.permit_erasure("acme".parse().unwrap()).await;
    let (sent, _body) = stage.next_request().await.answer(JSON);
    assert_eq!((sent.method(), sent.uri().path()), (&Method::DELETE, "/v1/responses/resp_1"));
}

async fn at_provider() -> TwoEdgeSetup {
    TwoEdgeSetup::at_provider("responses", &format!("{PRICE}, output_cap: 1000"), 1_000_000).await
}

/// Returns the upstream's request.
async fn create(stage: &TwoEdgeSetup, id: &str, store: bool) -> Request<Bytes> {
    let content = json!([{"type": "output_text", "text": "hello"}]);
    let response = json!({
        "id": id, "object": "response", "status": "completed", "store": store,
        "output": [{"id": format!("msg_{id}"), "type": "message", "role": "assistant", "content": content}],
        "usage": {"input_tokens": 7, "output_tokens": 3, "total_tokens": 10},
    });
    let (told, sent) = stage.exchange(stage.post("/v1/responses", CREATE), JSON, response.to_string()).await;
    assert_eq!(told.json()["id"], id);
    sent
}

/// Deletes at the edge that did not make the response. Returns the client's status and the upstream's request.
async fn delete(stage: &TwoEdgeSetup, id: &str, upstream_status: u16) -> (u16, Request<Bytes>) {
    let answer = async {
        let (request, body) = stage.next_request().await.head(upstream_status, &[("content-type", JSON)]);
        body.write("{}");
        request
    };
    let (told, sent) = tokio::join!(send(&stage.there, Method::DELETE, id), answer);
    (told.status.as_u16(), sent)
}

async fn send(edge: &TestEdge, method: Method, id: &str) -> TestResponse {
    let mut request = edge.caller().get(&path(id));
    *request.method_mut() = method;
    soon(edge.caller().over(Transport::Plain1, request)).await
}

fn path(id: &str) -> String {
    format!("/v1/responses/{id}")
}
