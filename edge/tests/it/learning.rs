//! Learned routing and its feedback endpoint (REQ RTE-12).

use serde_json::json;
use wire::catalog::Catalog;

use super::caller::Transport;
use super::peering::Pair;
use super::server::Behaviour;
use super::stage;
use super::world::TestEdge;

const CHAT: &str = r#"{"model":"any","messages":[{"role":"user","content":"hi"}]}"#;

#[tokio::test]
async fn ratings_sent_to_another_edge_move_calls_to_the_model_that_clients_prefer() {
    let pair = Pair::with(Behaviour::Complete, |catalog| {
        let replicas = "replicas: [{name: a, region: here, url: 'http://127.0.0.1:1'}]";
        let learning = stage::catalog(&format!(
            "models: [{{name: remote, {replicas}}}, {{name: near, {replicas}}}]\n\
             groups: [{{name: any, models: [{{model: remote, quality: 90}}, {{model: near, quality: 60}}], \
             score: {{quality: 1}}, learn: {{explore_percent: 0}}}}]"
        ));
        *catalog = Catalog { models: catalog.models.clone(), ..learning };
    })
    .await;
    let mut remote_calls = Vec::new();
    let mut id = String::new();
    for _ in 0..40 {
        let answer = pair.here.caller().chat(CHAT).await;
        let is_remote = pair.server.requests().len() > remote_calls.iter().filter(|was| **was).count();
        remote_calls.push(is_remote);
        answer.headers["x-request-id"].to_str().unwrap().clone_into(&mut id);
        assert_eq!(rate(&pair.there, "sk-test", &id, if is_remote { 0.0 } else { 1.0 }).await, 200);
    }
    assert!(
        remote_calls[0] && remote_calls[20..].iter().filter(|was| **was).count() <= 1,
        "{remote_calls:?}"
    );

    assert_eq!(rate(&pair.here, "sk-test", &id, 1.0).await, 200);
    assert_eq!(rate(&pair.here, "sk-test", &id, 2.0).await, 400);
    assert_eq!(rate(&pair.here, "sk-wrong", &id, 1.0).await, 401);
    for edge in [&pair.here, &pair.there] {
        assert_eq!(rate(edge, "sk-other", &id, 1.0).await, 404);
    }
}

async fn rate(edge: &TestEdge, key: &'static str, id: &str, score: f64) -> u16 {
    let caller = edge.caller().with_key(key);
    let request = caller.post("/v1/feedback", json!({"request_id": id, "score": score}).to_string());
    caller.over(Transport::Plain1, request).await.status.as_u16()
}
