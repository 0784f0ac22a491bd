//! Background responses that a provider runs. The simulator covers those of stopped and lost edges.

use bytes::Bytes;
use dialect::openai::responses::background::{CREATED, event, final_event};
use http::{Method, Request};
use serde_json::{Value, json};
use test_kit::TestResponse;
use wire::ledger::Outcome;

use crate::caller::Transport;
use crate::stage::{EVENTS, JSON, PRICE, TwoEdgeSetup, soon, until};

const CREATE: &str = r#"{"model": "m", "input": "hi", "background": true}"#;
const OWN: &str = "/v1/responses/resp_1";

#[tokio::test]
async fn a_polled_response_keeps_its_hold_until_it_ends_and_is_charged_its_usage() {
    let stage = start().await;
    let created = create(&stage).await;
    assert_eq!(elsewhere(&stage, Method::GET, OWN).await.json()["status"], "in_progress");
    assert_eq!(stage.send(stage.here.caller().with_key("sk-other").get(OWN)).await.status, 404);
    assert_eq!(stage.here.edge.budgets.open_calls(), 1);

    answer(&stage, 503, "{}".into()).await;
    let poll = answer(&stage, 200, response("completed")).await;
    assert_eq!(
        (poll.uri().path(), &poll.headers()["authorization"]),
        (OWN, &created.headers()["authorization"])
    );
    let ended = until(async || {
        Some(elsewhere(&stage, Method::GET, OWN).await.json()).filter(|one| one["status"] != "in_progress")
    })
    .await;
    assert_eq!(ended["output"][0]["content"][0]["text"], "hello", "{ended}");
    let receipt = stage.receipt(1).await;
    assert_eq!((receipt.outcome, receipt.cost.0, receipt.estimated), (Outcome::Complete, 37, false));
    assert_eq!(stage.here.edge.budgets.open_calls(), 0);
}

#[tokio::test]
async fn a_cancellation_at_another_edge_reaches_the_provider_and_a_deletion_leaves_nothing() {
    let stage = start().await;
    create(&stage).await;
    let cancel = async {
        for _again in 0..2 {
            assert_eq!(
                elsewhere(&stage, Method::POST, &format!("{OWN}/cancel")).await.json()["status"],
                "cancelled"
            );
        }
    };
    let serve = async {
        while !answer(&stage, 400, "{}".into()).await.uri().path().ends_with("resp_1/cancel") {}
        // The response had just completed, as one more poll shows.
        answer(&stage, 200, response("completed")).await;
    };
    tokio::join!(cancel, serve);
    let receipt = stage.receipt(1).await;
    assert_eq!((receipt.outcome, receipt.cost.0), (Outcome::CallerGone, 37));
    let (deleted, sent) =
        tokio::join!(elsewhere(&stage, Method::DELETE, OWN), answer(&stage, 200, "{}".into()));
    assert_eq!((deleted.status.as_u16(), sent.method(), sent.uri().path()), (200, &Method::DELETE, OWN));
    assert_eq!(stage.send(stage.here.caller().get(OWN)).await.status, 404);
}

#[tokio::test]
async fn a_stream_outlasts_the_connections_to_its_client_and_to_its_provider() {
    let stage = start().await;
    let request = stage.post("/v1/responses", CREATE.replace("true", r#"true, "stream": true"#));
    let begin = async {
        let (_request, events) = stage.next_request().await.answer(EVENTS);
        events.write(event(CREATED, 0, &response("queued"))).write("data: {\"half");
        events
    };
    let (mut told, events) = tokio::join!(stage.open(request), begin);
    told.until("resp_1").await;
    drop(told);
    events.break_off();

    let (resumed, events) = stage.next_request().await.answer(EVENTS);
    assert_eq!(resumed.uri().query(), Some("stream=true&starting_after=0"));
    let rest =
        [event("response.in_progress", 1, &response("in_progress")), final_event(2, &response("completed"))]
            .concat();
    events.write(rest.clone());
    let told = elsewhere(&stage, Method::GET, &format!("{OWN}?stream=true&starting_after=0")).await;
    assert_eq!(told.text(), String::from_utf8(rest).unwrap());
    assert_eq!(stage.receipt(1).await.cost.0, 37);
}

#[tokio::test]
async fn a_provider_without_background_mode_gets_a_plain_stream() {
    let stage = start().await;
    let serve = async {
        loop {
            let next = stage.next_request().await;
            if !String::from_utf8_lossy(next.request.body()).contains("background") {
                let (request, writer) = next.answer(JSON);
                writer.write(response("completed"));
                return request;
            }
            let (_request, writer) = next.head(400, &[("content-type", JSON)]);
            writer.write(r#"{"error": {"message": "Unknown field: background"}}"#);
        }
    };
    let (told, plain) = tokio::join!(stage.send(stage.post("/v1/responses", CREATE)), serve);
    let plain: Value = serde_json::from_slice(plain.body()).unwrap();
    assert_eq!(
        json!([plain["background"], plain["stream"], told.json()["background"]]),
        json!([null, true, true])
    );
    assert_eq!(stage.receipt(1).await.cost.0, 37);
}

#[tokio::test]
async fn a_response_that_fails_at_its_provider_keeps_its_reason_and_is_free() {
    let stage = start().await;
    create(&stage).await;
    let error = json!({"code": "invalid_prompt", "message": "The image is damaged."});
    let failed =
        json!({"id": "resp_1", "object": "response", "background": true, "status": "failed", "error": error});
    answer(&stage, 200, failed.to_string().into()).await;
    let told = elsewhere(&stage, Method::GET, &format!("{OWN}?stream=true")).await.text();
    assert!(told.contains("response.failed") && told.contains("The image is damaged."), "{told}");
    assert_eq!(stage.receipt(1).await.cost.0, 0);
}

async fn start() -> TwoEdgeSetup {
    TwoEdgeSetup::at_provider("responses", &format!("{PRICE}, output_cap: 1000"), 15_000).await
}

/// Creates a queued response, and returns the provider's request.
async fn create(stage: &TwoEdgeSetup) -> Request<Bytes> {
    let (told, sent) = stage.exchange(stage.post("/v1/responses", CREATE), JSON, response("queued")).await;
    let body: Value = serde_json::from_slice(sent.body()).unwrap();
    assert_eq!(json!([body["background"], body["stream"]]), json!([true, false]));
    assert_eq!(told.text(), response("queued"));
    sent
}

async fn answer(stage: &TwoEdgeSetup, status: u16, body: Bytes) -> Request<Bytes> {
    let (request, writer) = stage.next_request().await.head(status, &[("content-type", JSON)]);
    writer.write(body);
    request
}

async fn elsewhere(stage: &TwoEdgeSetup, method: Method, path: &str) -> TestResponse {
    let mut request = stage.there.caller().get(path);
    *request.method_mut() = method;
    soon(stage.there.caller().over(Transport::Plain1, request)).await
}

fn response(status: &str) -> Bytes {
    let mut response =
        json!({"id": "resp_1", "object": "response", "background": true, "status": status, "output": []});
    if status == "completed" {
        let content = json!([{"type": "output_text", "text": "hello"}]);
        response["output"] =
            json!([{"id": "msg_1", "type": "message", "role": "assistant", "content": content}]);
        response["usage"] = json!({"input_tokens": 7, "output_tokens": 3, "total_tokens": 10});
    }
    response.to_string().into()
}
