//! Low-rank adapters on an imitation of vLLM's adapter routes (REQ PLC-9).

use std::collections::BTreeMap;
use std::sync::Arc;

use runtime::{Host, Lock};
use serde_json::{Value, json};
use test_kit::{Handler, TestServer, body, response};

use super::server::COMPLETION;
use super::stage::{self, until};
use super::world::TestEdge;

const CHAT: &str = r#"{"model":"sql","messages":[{"role":"user","content":"hi"}]}"#;

/// The server's models and their paths.
type Models = Arc<Lock<BTreeMap<String, String>>>;

#[tokio::test]
async fn an_adapter_is_loaded_before_its_first_call_replaced_and_unloaded() {
    let (url, models, _server) = start_server().await;
    let world = TestEdge::start(&url, |_, catalog| *catalog = config(&url, Some("/v1"))).await;
    let has = async |path: Option<&str>| {
        until(async || (models.lock().get("sql").map(String::as_str) == path).then_some(())).await;
    };
    has(Some("/v1")).await;
    assert_eq!(world.caller().chat(CHAT).await.status, 200);
    let record = &world.records(1).await[0];
    // The call is queued, which adds a hop, if it arrives before the edge has seen the adapter in the server's list.
    let answered = record["hops"].as_array().unwrap().last().unwrap();
    assert_eq!((&record["model"], &answered["upstream"]), (&json!("sql"), &json!("a")));

    world.install(2, config(&url, Some("/v2"))).await;
    has(Some("/v2")).await;
    assert_eq!(world.caller().chat(CHAT).await.status, 200);
    world.install(3, config(&url, None)).await;
    has(None).await;
    assert_eq!(models.lock().keys().collect::<Vec<_>>(), ["foreign", "llama"]);
}

#[tokio::test]
async fn an_adapter_that_does_not_load_leaves_its_base_in_service() {
    let (url, _models, _server) = start_server().await;
    let world = TestEdge::start(&url, |_, catalog| *catalog = config(&url, Some("/missing"))).await;
    for _ in 0..8 {
        assert_eq!(world.caller().chat(CHAT).await.status, 404);
    }
    assert_eq!(world.edge.ejected_instances(), 0);
    assert_eq!(world.caller().chat(CHAT.replace("sql", "llama")).await.status, 200);
}

#[tokio::test]
async fn a_route_passes_over_an_adapter_that_no_replica_has() {
    let (url, _models, _server) = start_server().await;
    let text = format!(
        "models: [{{name: llama, replicas: [{{name: a, region: here, url: '{url}'}}]}}, {{name: sql, lora: {{base: llama, path: /missing}}}}]
routes: [{{name: either, targets: [sql, llama]}}]"
    );
    let world = TestEdge::start(&url, |_, catalog| *catalog = stage::catalog(&text)).await;
    assert_eq!(world.caller().chat(CHAT.replace("sql", "either")).await.status, 200);
}

#[tokio::test]
#[ignore = "waits for the next poll"]
async fn a_restarted_server_gets_its_adapter_back() {
    let (url, models, _server) = start_server().await;
    let _world = TestEdge::start(&url, |_, catalog| *catalog = config(&url, Some("/v1"))).await;
    for _start in 0..2 {
        assert_eq!(until(async || models.lock().remove("sql")).await, "/v1");
    }
}

fn config(url: &str, path: Option<&str>) -> wire::catalog::Catalog {
    let adapter =
        path.map(|path| format!(", {{name: sql, lora: {{base: llama, path: {path}}}}}")).unwrap_or_default();
    stage::catalog(&format!(
        "models: [{{name: llama, replicas: [{{name: a, region: here, url: '{url}'}}]}}{adapter}]"
    ))
}

async fn start_server() -> (String, Models, TestServer) {
    let host = Host::real();
    let models = ["llama", "foreign"].map(|name| (name.to_owned(), "/".to_owned()));
    let models: Models = Arc::new(Lock::new(models.into()));
    let served = Arc::clone(&models);
    let handler = Handler::immediate(move |request| {
        let json = serde_json::from_slice(request.body()).unwrap_or_default();
        let (status, text) = answer(&mut served.lock(), request.uri().path(), &json);
        response(status, "application/json", body::full(text))
    });
    let server = TestServer::start(&host, handler).await;
    (server.url(), models, server)
}

fn answer(models: &mut BTreeMap<String, String>, path: &str, body: &Value) -> (u16, String) {
    let text = |field: &str| body[field].as_str().unwrap_or_default().to_owned();
    let error = |status, message: &str| {
        (status, json!({"object": "error", "message": message, "code": status}).to_string())
    };
    match path {
        "/v1/models" => {
            let data: Vec<_> = models.iter().map(|(id, root)| json!({"id": id, "root": root})).collect();
            (200, json!({"object": "list", "data": data}).to_string())
        }
        "/v1/load_lora_adapter" if models.contains_key(&text("lora_name")) => error(400, "already loaded"),
        "/v1/load_lora_adapter" if text("lora_path") != "/missing" => {
            models.insert(text("lora_name"), text("lora_path"));
            (200, "Success".to_owned())
        }
        "/v1/unload_lora_adapter" if models.remove(&text("lora_name")).is_some() => {
            (200, "Success".to_owned())
        }
        "/v1/chat/completions" if models.contains_key(&text("model")) => (200, COMPLETION.to_owned()),
        _other => error(404, "The model does not exist."),
    }
}
