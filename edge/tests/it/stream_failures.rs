//! The error that a client gets when a provider fails a stream that has started.

use serde_json::{Value, json};

use crate::stage::{EVENTS, PRICE, TwoEdgeSetup};

#[tokio::test]
async fn a_failed_response_keeps_its_id_and_numbers_and_only_a_reason_that_concerns_the_request() {
    for (code, is_shown) in [("invalid_prompt", true), ("server_error", false)] {
        let stage =
            TwoEdgeSetup::at_provider("responses", &format!("{PRICE}, output_cap: 99"), 1 << 40).await;
        let request = stage.post("/v1/responses", r#"{"model":"m","input":"hi","stream":true}"#);
        let event = |event: Value| format!("event: {}\ndata: {event}\n\n", event["type"].as_str().unwrap());
        let serving = async {
            let (sent, writer) = stage.next_request().await.answer(EVENTS);
            let response =
                json!({"id": "resp_1", "object": "response", "status": "in_progress", "output": []});
            writer.write(event(
                json!({"type": "response.created", "sequence_number": 0, "response": response}),
            ));
            writer.write(event(
                json!({"type": "response.output_text.delta", "sequence_number": 1, "delta": "word"}),
            ));
            (sent, writer)
        };
        let (mut open, (sent, writer)) = tokio::join!(stage.open(request), serving);
        let start = open.until("word").await;
        let key = sent.headers()["authorization"].to_str().unwrap().trim_start_matches("Bearer ");
        let error = json!({"code": code, "message": format!("Flagged for {key}")});
        writer.write(event(
            json!({"type": "response.failed", "response": {"status": "failed", "error": error}}),
        ));

        let all = [start, open.read().await.text()].concat();
        let events: Vec<Value> =
            all.lines().filter_map(|line| line.strip_prefix("data: ")?.parse().ok()).collect();
        assert_eq!(
            events.iter().map(|event| event["sequence_number"].clone()).collect::<Value>(),
            json!([0, 1, 2, 3])
        );
        assert_eq!(events[3]["response"]["id"], events[0]["response"]["id"]);
        assert!(all.contains("Flagged") == is_shown && !all.contains(key), "{all}");
    }
}
