//! Both revisions on both sides, and the sessions of the older one.

use futures_util::future::join_all;
use http::Method;
use http_body_util::BodyExt as _;
use hyper::body::Incoming;

use super::*;
use crate::peering::Pair;
use crate::server::Behaviour;

#[tokio::test]
async fn clients_of_both_revisions_call_servers_of_both_at_both_endpoints() {
    let gateway = TestGateway::start(|_catalog| {}).await;
    for (path, tool) in
        [("/mcp", "old__echo"), ("/mcp", "new__echo"), ("/mcp/old", "echo"), ("/mcp/new", "echo")]
    {
        let stateless = McpClient { path, ..gateway.client.clone() };
        for client in [stateless.in_new_session().await, stateless] {
            let response = client.send(client.tool_call(tool, "hi")).await;
            let answer = last_message(&response.text());
            assert_eq!((text(&answer), &answer["id"]), ("hi", &json!(1)));
            assert_eq!(response.headers["x-portolan-cost"], "0.0000001");
            assert!(!response.headers.contains_key("mcp-session-id"));
        }
    }
    assert_eq!((gateway.old.calls(), gateway.new.calls()), (4, 4));
}

#[tokio::test]
async fn a_stateless_server_gets_the_headers_that_an_older_client_does_not_send() {
    let gateway = TestGateway::start(|_catalog| {}).await;
    let client = gateway.client.in_new_session().await;

    client
        .send(client.request("tools/call", json!({"name": "new__cut", "arguments": {"zone": "a\nb"}})))
        .await;

    let (headers, _message) = gateway.new.received("tools/call").remove(0);
    let sent = ["mcp-protocol-version", "mcp-name", "mcp-param-zone"].map(|name| &headers[name]);
    assert_eq!(sent, ["2026-07-28", "cut", "=?base64?YQpi?="]);
}

#[tokio::test]
async fn a_session_returns_to_its_replica_from_any_edge() {
    let servers = join_all([true; 3].map(MockMcpServer::start)).await;
    let pair = Pair::with(Behaviour::Complete, |catalog| {
        add_server(catalog, "old", &servers[0]);
        add_replica(catalog, "old", &servers[1], "there");
        add_replica(catalog, "old", &servers[2], "there");
    })
    .await;
    let (here, there) = tokio::join!(McpClient::when_ready(&pair.here), McpClient::when_ready(&pair.there));
    let there = there.in_new_session().await;
    let here = McpClient { session: there.session.clone(), ..here };

    for client in [&here, &there].repeat(8) {
        assert_eq!(text(&client.call("old__echo").await), "hi");
    }

    let calls: Vec<_> = servers.iter().map(MockMcpServer::calls).collect();
    assert!(calls == [0, 16, 0] || calls == [0, 0, 16], "{calls:?}");
}

#[tokio::test]
async fn a_session_belongs_to_one_key_and_ends_at_its_server() {
    let gateway = TestGateway::start(|_catalog| {}).await;
    let client = gateway.client.in_new_session().await;
    assert_eq!(client.send(client.with_key("sk-other").request("ping", json!({}))).await.status, 404);

    assert_eq!(client.send(without_body(&client, Method::DELETE)).await.status, 200);

    assert_eq!(client.send(client.tool_call("old__echo", "")).await.status, 404);
}

#[tokio::test]
async fn a_session_whose_replica_was_replaced_ends() {
    let gateway = TestGateway::start(|_catalog| {}).await;
    let other = MockMcpServer::start(true).await;
    let client = gateway.client.in_new_session().await;

    gateway
        .reconfigure(|catalog| {
            add_replica(catalog, "old", &other, "here");
            catalog.models.get_mut("old").unwrap().replicas.remove(0);
        })
        .await;

    assert_eq!(client.send(client.tool_call("old__echo", "")).await.status, 404);
    assert_eq!(text(&client.in_new_session().await.call("old__echo").await), "hi");
}

#[tokio::test]
async fn stateless_requests_share_one_session_for_each_end_user_and_outlast_a_restart() {
    let gateway = TestGateway::start(|_catalog| {}).await;
    let client = &gateway.client;
    let calls = ["ann", "bob"].repeat(5).into_iter().map(|user| {
        let mut request = client.tool_call("old__echo", user);
        request.headers_mut().insert("x-portolan-user", user.parse().unwrap());
        client.send(request)
    });
    join_all(calls).await;
    client.call("old__echo").await;
    assert_eq!(gateway.old.state.lock().sessions.len(), 4, "two users, the key itself and the lists");

    gateway.old.state.lock().sessions.clear();

    assert_eq!(text(&client.call("old__echo").await), "hi");
    assert_eq!(gateway.old.calls(), 12);
}

#[tokio::test]
async fn neither_an_event_stream_nor_the_answer_to_a_tools_question_needs_a_slot() {
    let gateway = TestGateway::start(|catalog| {
        catalog.keys.get_mut("k1").unwrap().limits.concurrency = Some(1);
        catalog.models.get_mut("old").unwrap().replicas[0].concurrency = Some(1);
    })
    .await;
    let client = gateway.client.in_new_session().await;
    let mut events =
        client.http.open(Transport::Plain1, without_body(&client, Method::GET)).await.into_body();
    assert_eq!(next_message(&mut events).await["params"]["data"], "hi");

    assert_eq!(text(&answer_question(&client, "Ann").await), "Ann");

    gateway.world.draining.stop();
    soon(events.collect()).await.unwrap();
}

#[tokio::test]
async fn a_polled_call_runs_once_at_a_url_that_has_a_query_and_redirects() {
    let gateway = TestGateway::start(|catalog| {
        let url = &mut catalog.models.get_mut("old").unwrap().replicas[0].url;
        *url = url.replace("/rpc/", "/rpc?read_only=true");
    })
    .await;

    assert_eq!(text(&gateway.client.call("old__polled").await), "hi");
    assert_eq!(text(&gateway.client.in_new_session().await.call("old__polled").await), "hi");
    assert_eq!(gateway.old.calls(), 2);
    assert_eq!(gateway.old.state.lock().query.as_deref(), Some("read_only=true"));
}

/// Calls the tool `ask`, answers its elicitation, and returns its result.
pub(super) async fn answer_question(client: &McpClient, name: &str) -> Value {
    let mut call = client.http.open(Transport::Plain1, client.tool_call("old__ask", "")).await.into_body();
    let question = next_message(&mut call).await;
    let answer = json!({"jsonrpc": "2.0", "id": question["id"], "result": {"action": "accept", "content": {"name": name}}});
    assert_eq!(client.send(client.post(answer.to_string())).await.status, 202);
    next_message(&mut call).await
}

pub(super) fn without_body(client: &McpClient, method: Method) -> Request<Full<Bytes>> {
    let mut request = client.post("");
    *request.method_mut() = method;
    request
}

pub(super) async fn next_message(body: &mut Incoming) -> Value {
    let mut read = String::new();
    while !read.ends_with("}\n\n") {
        read += str::from_utf8(soon(body.frame()).await.unwrap().unwrap().data_ref().unwrap()).unwrap();
    }
    last_message(&read)
}
