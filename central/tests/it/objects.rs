//! Tests of the routes for single objects, of the OpenAPI document's route and of the rate limit.

use bytes::Bytes;
use http::{HeaderMap, Request};
use http_body_util::Full;
use serde_json::{Value, json};
use test_kit::Connection;

use crate::world::TestMesh;
use crate::{FILE, files};

/// One connection of an operator.
struct Client(Connection);

struct Reply {
    status: u16,
    headers: HeaderMap,
    body: Value,
}

impl Reply {
    fn header(&self, name: &str) -> &str {
        self.headers[name].to_str().unwrap()
    }

    fn code(&self) -> (u16, &str) {
        (self.status, self.body["code"].as_str().unwrap_or_default())
    }
}

impl Client {
    async fn connect(world: &TestMesh, name: &str) -> Self {
        Self(world.connect_operator(name).await)
    }

    /// `line` is the method and the path. Every response must be JSON.
    async fn send(&mut self, line: &str, if_match: Option<&str>, body: String) -> Reply {
        let (method, path) = line.split_once(' ').unwrap();
        let mut request = Request::builder().method(method).uri(path).header("host", "admin");
        if let Some(tag) = if_match {
            request = request.header("if-match", tag);
        }
        let response = self.0.exchange(request.body(Full::new(Bytes::from(body))).unwrap()).await.unwrap();
        Reply { status: response.status.as_u16(), body: response.json(), headers: response.headers }
    }

    async fn call(&mut self, line: &str) -> Reply {
        self.send(line, None, String::new()).await
    }

    async fn write(&mut self, line: &str, body: &Value) -> Reply {
        self.send(line, None, body.to_string()).await
    }
}

async fn start() -> (TestMesh, Client) {
    let world = TestMesh::configured(&|_config| ()).await;
    let mut client = Client::connect(&world, "op").await;
    assert_eq!(client.write("POST /v1/apply", &files(FILE)).await.status, 200);
    (world, client)
}

#[tokio::test]
async fn objects_are_created_read_replaced_and_deleted() {
    let (world, mut client) = start().await;
    let secret = "sk-9876543210abcdef9876543210";
    let objects = [
        ("tenants/t", json!({"name": "t"})),
        ("apps/t/web", json!({"tenant": "t", "name": "web"})),
        ("keys/web", json!({"name": "web", "tenant": "t", "app": "web", "secret": secret})),
        ("providers/q", json!({"name": "q", "base_url": "http://127.0.0.1:9", "credential": secret})),
        (
            "models/org/llama:8b",
            json!({"name": "org/llama:8b", "provider": "q", "price": {"input": 0.15, "output": 2}}),
        ),
        ("groups/best", json!({"name": "best", "models": ["org/llama:8b"]})),
        ("routes/chat", json!({"name": "chat", "targets": ["best"]})),
        ("budgets/t", json!({"name": "t", "tenant": "t", "unit": "requests", "window": "day", "limit": 5})),
        ("role_bindings/ci", json!({"name": "ci", "role": "member", "tenant": "t", "tokens": ["ci"]})),
    ];
    for (path, object) in &objects {
        let list = path.split('/').next().unwrap();
        let created = client.write(&format!("POST /v1/catalog/{list}"), object).await;
        assert_eq!(created.status, 201, "{path}: {}", created.body);
        assert_eq!(created.header("location"), format!("/v1/catalog/{path}"));
        assert!(!created.body.to_string().contains(secret), "{path}");
        let read = client.call(&format!("GET /v1/catalog/{path}")).await;
        assert_eq!((&read.body, read.header("etag")), (&created.body["object"], created.header("etag")));
        assert_eq!(read.body["owner"], "api", "{path}");
        let again = client.write(&format!("POST /v1/catalog/{list}"), object).await;
        assert_eq!(again.code(), (409, "conflict"), "{path}");
        let replaced = client.write(&format!("PUT /v1/catalog/{path}"), &read.body).await;
        assert_eq!(
            (replaced.status, &replaced.body["changed"]),
            (200, &json!(false)),
            "{path}: {}",
            replaced.body
        );
    }
    assert_eq!(client.call("GET /v1/catalog/models/org%2Fllama%3A8b").await.status, 200);
    let page = client.call("GET /v1/catalog/keys?limit=1").await.body;
    assert_eq!((&page["items"][0]["name"], &page["next"]), (&json!("k"), &json!("k")));
    let page = client.call("GET /v1/catalog/keys?limit=1&cursor=k").await.body;
    assert_eq!((&page["items"][0]["name"], &page["next"]), (&json!("web"), &Value::Null));

    let in_use = client.call("DELETE /v1/catalog/providers/q").await;
    assert_eq!(in_use.code(), (422, "invalid"));
    assert_eq!(in_use.body["faults"][0]["what"], "is used by model org/llama:8b");
    for (path, _object) in objects.iter().rev() {
        let deleted = client.call(&format!("DELETE /v1/catalog/{path}")).await;
        assert_eq!(
            (deleted.status, &deleted.body["changed"]),
            (200, &json!(true)),
            "{path}: {}",
            deleted.body
        );
        assert_eq!(client.call(&format!("GET /v1/catalog/{path}")).await.code(), (404, "not_found"));
    }
    drop(client);
    world.stop().await;
}

#[tokio::test]
async fn a_change_respects_the_owner_the_version_and_a_dry_run() {
    let (world, mut client) = start().await;
    const ACME: &str = "/v1/catalog/tenants/acme";
    let patch = json!({"weight": 3});
    assert_eq!(client.write(&format!("PATCH {ACME}"), &patch).await.code(), (409, "conflict"));
    assert_eq!(client.call("DELETE /v1/catalog/budgets/b").await.code(), (409, "conflict"));
    let dry = client.write(&format!("PATCH {ACME}?force=true&dry_run=true"), &patch).await.body;
    assert_eq!(dry["plan"]["steps"][0]["fields"], json!([{"field": "weight", "before": "1", "after": "3"}]));
    assert_eq!((&dry["changed"], &dry["epoch"]), (&json!(false), &json!(1)));

    let before = client.call(&format!("GET {ACME}")).await;
    assert_eq!(before.body["weight"], 1);
    // A change of another object leaves the version valid.
    assert_eq!(client.write("POST /v1/catalog/tenants", &json!({"name": "other"})).await.status, 201);
    let line = format!("PATCH {ACME}?note=more%20weight");
    let body = json!({"weight": 3, "owner": "api"}).to_string();
    let first = client.send(&line, Some(before.header("etag")), body.clone()).await;
    assert_eq!((first.status, &first.body["object"]["weight"]), (200, &json!(3)), "{}", first.body);
    let second = client.send(&line, Some(before.header("etag")), body).await;
    assert_eq!(second.code(), (412, "precondition_failed"));
    let stale = client.send(&format!("DELETE {ACME}"), Some(before.header("etag")), String::new()).await;
    assert_eq!(stale.code(), (412, "precondition_failed"));
    let epochs = client.call("GET /v1/epochs").await.body;
    assert_eq!(
        (&epochs[0]["note"], &epochs[1]["note"]),
        (&json!("more weight"), &json!("create tenant other"))
    );

    let replacement = json!({"name": "acme"}).to_string();
    let replaced = client.send(&format!("PUT {ACME}"), Some(first.header("etag")), replacement).await.body;
    assert_eq!((&replaced["object"]["weight"], &replaced["object"]["owner"]), (&json!(1), &json!("api")));
    drop(client);
    world.stop().await;
}

#[tokio::test]
async fn malformed_requests_get_the_error_body_and_change_nothing() {
    let (world, client) = start().await;
    drop(client);
    let nested = format!("{}1{}", "{\"a\":".repeat(200), "}".repeat(200));
    for (line, body, status) in [
        ("POST /v1/catalog/tenants", "", 400),
        ("POST /v1/catalog/tenants", "{\"name\": ", 400),
        ("POST /v1/catalog/tenants", "[\"t\"]", 400),
        ("POST /v1/catalog/tenants", nested.as_str(), 400),
        ("POST /v1/catalog/tenants", r#"{"name": "a/b"}"#, 422),
        ("POST /v1/catalog/tenants", r#"{"name": "t", "weight": null}"#, 422),
        ("POST /v1/catalog/tenants", r#"{"name": "t", "wieght": 2}"#, 422),
        ("POST /v1/catalog/tenants?dryrun=true", r#"{"name": "t"}"#, 400),
        ("POST /v1/catalog/apps", r#"{"tenant": "none", "name": "web"}"#, 422),
        ("PUT /v1/catalog/tenants/acme?force=true", r#"{"name": "renamed"}"#, 422),
        ("PUT /v1/catalog/tenants/none", r#"{"name": "none"}"#, 404),
        ("PATCH /v1/catalog/tenants/acme?force=true", r#"{"name": null}"#, 422),
        ("GET /v1/catalog/tenants/%ff", "", 400),
        ("GET /v1/catalog/keys?limit=0", "", 400),
        ("GET /v1/catalog/keys?cursor=%00", "", 400),
        ("GET /v1/catalog/colours", "", 404),
        ("DELETE /v1/catalog/keys", "", 405),
        ("POST /v1/keys/k/rotate", "[]", 400),
        ("POST /v1/keys", r#"{"name": "n", "tenant": "acme", "app": "a", "limits": []}"#, 400),
        ("POST /v1/rollback", "[9]", 400),
        ("POST /v1/apply", r#"[[["f", "colours: []"]]]"#, 400),
    ] {
        let reply = Client::connect(&world, "op").await.send(line, None, body.to_owned()).await;
        assert_eq!(reply.status, status, "{line}: {}", reply.body);
        assert!(
            reply.body["code"].is_string() && reply.body["message"].is_string(),
            "{line}: {}",
            reply.body
        );
    }
    assert_eq!(Client::connect(&world, "op").await.call("GET /v1/catalog/tenants").await.body["epoch"], 1);
    world.stop().await;
}

#[tokio::test]
async fn a_caller_over_the_rate_limit_is_told_when_to_retry() {
    let world = TestMesh::configured(&|config| config.admin_requests_per_s = 1).await;
    let mut busy = Client::connect(&world, "busy").await;
    let mut served = 0;
    let refused = loop {
        let reply = busy.call("GET /v1/regions").await;
        if reply.status != 200 || served > 100 {
            break reply;
        }
        served += 1;
    };
    assert!(served >= 10, "the burst is ten seconds' worth, but {served} requests were served");
    assert_eq!((refused.code(), refused.header("retry-after")), ((429, "rate_limited"), "1"));
    let document = Client::connect(&world, "other").await.call("GET /v1/openapi.json").await;
    assert_eq!(document.body["openapi"], "3.1.0");
    assert_eq!(document.header("content-type"), "application/json");
    drop(busy);
    world.stop().await;
}
