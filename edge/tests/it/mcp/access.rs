//! Allow-lists, residency, authentication and bad input.

use super::*;
use crate::peering::Pair;
use crate::server::Behaviour;

#[tokio::test]
async fn a_caller_lists_and_calls_only_what_its_tenant_app_and_key_allow() {
    let gateway = TestGateway::start(|_catalog| {}).await;
    let client = gateway.client.in_new_session().await;
    let stranger = gateway.client.with_key("sk-other");
    gateway
        .reconfigure(|catalog| {
            let app = catalog.apps.get_mut(&("acme".parse().unwrap(), "web".parse().unwrap())).unwrap();
            Arc::make_mut(app.policy.get_or_insert_default()).mcp = Some(tools(&["old/*"]));
            for key in ["k1", "k3"] {
                Arc::make_mut(catalog.keys.get_mut(key).unwrap().policy.get_or_insert_default()).mcp =
                    Some(tools(&["*/ec*"]));
            }
        })
        .await;

    assert_eq!(client.tools().await, ["old__echo"]);
    assert!(stranger.tools().await.is_empty());
    for (caller, tool) in [(&client, "new__echo"), (&client, "old__cut"), (&stranger, "old__echo")] {
        assert_eq!(error(&caller.call(tool).await), format!("Unknown tool: {tool}"));
    }
    assert_eq!(gateway.old.calls() + gateway.new.calls(), 0);
    assert_eq!(text(&client.call("old__echo").await), "hi");
}

#[tokio::test]
async fn a_server_of_another_tenant_or_outside_the_residency_does_not_exist() {
    let server = MockMcpServer::start(true).await;
    let pair = Pair::with(Behaviour::Complete, |catalog| {
        add_server(catalog, "far", &server);
        add_server(catalog, "private", &server);
        catalog.models.get_mut("far").unwrap().replicas[0].region = "there".parse().unwrap();
        Arc::make_mut(&mut catalog.models.get_mut("private").unwrap().policy).audience.0 =
            ["other".parse().unwrap()].into();
        Arc::make_mut(&mut catalog.tenants.get_mut("acme").unwrap().steering).residency =
            ["here".parse().unwrap()].into_iter().collect();
    })
    .await;
    let (client, _there) =
        tokio::join!(McpClient::when_ready(&pair.here), McpClient::when_ready(&pair.there));
    let handshakes = server.received("initialize").len();

    let client = client.in_new_session().await;

    assert!(client.tools().await.is_empty());
    for tool in ["far__echo", "private__echo"] {
        assert_eq!(error(&client.call(tool).await), format!("Unknown tool: {tool}"));
    }
    assert_eq!((server.calls(), server.received("initialize").len()), (0, handshakes));
}

#[tokio::test]
async fn a_server_is_no_model() {
    let TestGateway { client, world: _world, old: _old, new: _new } = TestGateway::start(|_catalog| {}).await;

    assert!(!client.send(client.http.get("/v1/models")).await.text().contains("\"new\""));
    let chat = client.http.chat(r#"{"model":"new","messages":[{"role":"user","content":"hi"}]}"#).await;
    assert_eq!(chat.error(), (404, "model_not_found".to_owned()));
}

#[tokio::test]
async fn bad_requests_get_errors_of_the_protocol() {
    let gateway = TestGateway::start(|_catalog| {}).await;
    let client = &gateway.client;
    let with_header = |name: &'static str, value: &str| {
        let mut request = client.tool_call("new__echo", "hi");
        request.headers_mut().insert(name, value.parse().unwrap());
        request
    };
    for (request, expected) in [
        (client.post("{"), (400, -32700)),
        (client.post("[]"), (400, -32600)),
        (client.post(" ".repeat(70_000)), (413, -32000)),
        (client.request("tasks/list", json!({})), (404, -32601)),
        (client.http.get("/mcp"), (405, -32600)),
        (with_header("mcp-name", "new__cut"), (400, -32020)),
        (with_header("origin", "https://page.example"), (403, -32600)),
        (with_header("authorization", "Bearer sk-revoked"), (401, -32000)),
    ] {
        let response = client.send(request).await;
        assert_eq!((response.status.as_u16(), response.json()["error"]["code"].as_i64().unwrap()), expected);
    }
    assert_eq!(gateway.new.calls(), 0);
}

#[tokio::test]
async fn lists_and_calls_count_against_the_rate_limit() {
    let gateway =
        TestGateway::start(|catalog| catalog.keys.get_mut("k1").unwrap().limits.requests_per_min = Some(2))
            .await;
    let client = &gateway.client;
    client.tools().await;
    assert_eq!(text(&client.call("new__echo").await), "hi");

    for request in [client.tool_call("new__echo", "hi"), client.request("tools/list", json!({}))] {
        let refused = client.send(request).await;
        assert!(refused.headers.contains_key("retry-after"));
        assert_eq!(refused.json()["error"]["data"]["code"], "rate_limited");
    }
}

#[tokio::test]
async fn a_client_without_a_token_is_led_to_the_issuers_of_this_resource() {
    const METADATA: &str = "/.well-known/oauth-protected-resource/mcp/new";
    let gateway = TestGateway::start(|_catalog| {}).await;
    let client = McpClient { path: "/mcp/new", ..gateway.client.with_key("") };
    assert_eq!(client.send(client.post("")).await.headers["www-authenticate"], "Bearer");
    assert_eq!(client.send(client.http.get(METADATA)).await.status, 404);

    let issuers = stage::catalog(
        "issuers:
  - {name: a, url: 'https://a.example', audiences: ['https://localhost/mcp/new'], clients: [{name: c, tenant: other, app: web}]}
  - {name: b, url: 'https://b.example', audiences: [api], clients: [{name: c, tenant: other, app: web}]}",
    );
    gateway.reconfigure(|catalog| catalog.issuers = issuers.issuers).await;

    let challenge = format!(r#"Bearer resource_metadata="https://localhost{METADATA}""#);
    assert_eq!(client.send(client.post("")).await.headers["www-authenticate"], challenge);
    let document = client.send(client.http.get(METADATA)).await.json();
    assert_eq!(document["resource"], "https://localhost/mcp/new");
    assert_eq!(document["authorization_servers"], json!(["https://a.example"]));
}
