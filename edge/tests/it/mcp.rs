//! The MCP gateway of an edge with two servers: `old` has sessions (2025-11-25), and `new` has none (2026-07-28).

mod access;
mod billing;
mod catalogs;
mod guardrails;
mod identity;
mod large;
mod server;
mod sessions;

use std::sync::Arc;

use base::NanoUsd;
use bytes::Bytes;
use http::Request;
use http_body_util::Full;
use serde_json::{Value, json};
use test_kit::{TestResponse, fixtures};
use wire::catalog::policy::mcp::{McpAccess, McpApproval, McpServer};
use wire::catalog::{Catalog, Dialect, Model, Operation, Replica};
use wire::credentials::{KeySecret, UpstreamCredentials, UpstreamId};
use wire::edge_query::{EdgeQuery, McpServerStatus, McpStatus, McpStatusQuery};

use super::caller::{TestClient, Transport};
use super::stage::{self, soon, until};
use super::world::TestEdge;
use server::MockMcpServer;

struct TestGateway {
    world: TestEdge,
    old: MockMcpServer,
    new: MockMcpServer,
    /// A client of 2026-07-28 at `/mcp`.
    client: McpClient,
}

impl TestGateway {
    async fn start(adjust: impl FnOnce(&mut Catalog)) -> Self {
        let old = MockMcpServer::start(true).await;
        let new = MockMcpServer::start(false).await;
        let world = TestEdge::start("http://127.0.0.1:1", |_config, catalog| {
            *catalog = stage::catalog("");
            add_server(catalog, "old", &old);
            add_server(catalog, "new", &new);
            adjust(catalog);
        })
        .await;
        Self { client: McpClient::when_ready(&world).await, world, old, new }
    }

    async fn reconfigure(&self, change: impl FnOnce(&mut Catalog)) {
        let snapshot = self.world.edge.snapshots.load();
        let mut catalog = snapshot.catalog().clone();
        change(&mut catalog);
        self.world.install(snapshot.stamp().revision.0 + 1, catalog).await;
        self.world.edge.pools_installed().await;
    }
}

#[tokio::test]
async fn a_server_that_forbids_discovery_gets_the_older_handshake() {
    let filtered = MockMcpServer::start(true).await;
    filtered.state.lock().discovery_status = Some(403);
    let gateway = TestGateway::start(|catalog| add_server(catalog, "filtered", &filtered)).await;
    assert_eq!(text(&gateway.client.in_new_session().await.call("filtered__echo").await), "hi");
}

/// The status of one server or of all, as central gets it.
async fn status(world: &TestEdge, server: Option<&str>, refresh: bool) -> Vec<McpServerStatus> {
    let query =
        McpStatusQuery { server: server.map(|name| name.parse().unwrap()), epoch: base::Epoch(0), refresh };
    world.queries.query::<McpStatus>("here", &EdgeQuery::Mcp(query)).await.servers
}

/// Adds a server whose `echo` costs 100 and whose other tools cost 7, and lets the tenant `acme` use everything.
fn add_server(catalog: &mut Catalog, name: &str, server: &MockMcpServer) {
    let model = Model {
        dialect: Dialect::Mcp,
        operations: vec![Operation::Mcp],
        ..fixtures::model(name, &server.url)
    };
    catalog.models.insert(model.name.clone(), model);
    *settings(catalog, name) = McpServer {
        default_price: NanoUsd(7),
        prices: [("echo".to_owned(), NanoUsd(100))].into(),
        approval: McpApproval::Any,
        ..McpServer::default()
    };
    Arc::make_mut(&mut catalog.tenants.get_mut("acme").unwrap().policy).caller.mcp = Some(tools(&["*/*"]));
}

fn add_replica(catalog: &mut Catalog, name: &str, server: &MockMcpServer, region: &str) {
    let replicas = &mut catalog.models.get_mut(name).unwrap().replicas;
    let name = format!("more-{}", replicas.len()).parse().unwrap();
    let region = region.parse().unwrap();
    replicas.push(Replica { name, region, url: server.url.clone(), ..replicas[0].clone() });
}

fn settings<'a>(catalog: &'a mut Catalog, server: &str) -> &'a mut McpServer {
    Arc::make_mut(
        Arc::make_mut(&mut catalog.models.get_mut(server).unwrap().policy).mcp.get_or_insert_default(),
    )
}

fn tools(patterns: &[&str]) -> Arc<McpAccess> {
    Arc::new(McpAccess {
        tools: patterns.iter().map(|one| (*one).to_owned()).collect(),
        ..McpAccess::default()
    })
}

/// A client of 2025-11-25 if it has a session, and else of 2026-07-28.
#[derive(Clone)]
struct McpClient {
    http: TestClient,
    path: &'static str,
    session: Option<String>,
}

impl McpClient {
    async fn when_ready(world: &TestEdge) -> Self {
        let secret = KeySecret { version: [0; 12], secret: Some("the mesh's secret".to_owned()) };
        let keys = [("current".parse().unwrap(), secret)].into();
        let issued = UpstreamCredentials { url: String::new(), auth: wire::catalog::Auth::Dialect, keys };
        world.install_credentials([(UpstreamId::McpSessions, issued)].into()).await;
        world.edge.pools_installed().await;
        let is_up = |server: &McpServerStatus| server.protocol.is_some() && server.error.is_none();
        until(async || status(world, None, false).await.iter().all(is_up).then_some(())).await;
        until(async || world.edge.is_mcp_warm().then_some(())).await;
        Self { http: world.caller(), path: "/mcp", session: None }
    }

    fn with_key(&self, key: &'static str) -> Self {
        Self { http: self.http.with_key(key), ..self.clone() }
    }

    async fn in_new_session(&self) -> Self {
        let params = json!({"protocolVersion": "2025-11-25", "capabilities": {"elicitation": {}}});
        let message = json!({"jsonrpc": "2.0", "id": 0, "method": "initialize", "params": params});
        let response = self.send(self.http.post(self.path, message.to_string())).await;
        Self {
            session: Some(response.headers["mcp-session-id"].to_str().unwrap().to_owned()),
            ..self.clone()
        }
    }

    fn post(&self, body: impl Into<Bytes>) -> Request<Full<Bytes>> {
        let mut request = self.http.post(self.path, body);
        let version = if self.session.is_some() { "2025-11-25" } else { "2026-07-28" };
        request.headers_mut().insert("mcp-protocol-version", version.parse().unwrap());
        if let Some(session) = &self.session {
            request.headers_mut().insert("mcp-session-id", session.parse().unwrap());
        }
        request
    }

    fn request(&self, method: &str, mut params: Value) -> Request<Full<Bytes>> {
        if self.session.is_none() {
            params["_meta"] = json!({
                "io.modelcontextprotocol/protocolVersion": "2026-07-28",
                "io.modelcontextprotocol/clientCapabilities": {},
            });
        }
        let mut request =
            self.post(json!({"jsonrpc": "2.0", "id": 1, "method": method, "params": params}).to_string());
        request.headers_mut().insert("mcp-method", method.parse().unwrap());
        if let Some(name) = params["name"].as_str() {
            request.headers_mut().insert("mcp-name", name.parse().unwrap());
        }
        request
    }

    fn tool_call(&self, tool: &str, text: &str) -> Request<Full<Bytes>> {
        self.request("tools/call", json!({"name": tool, "arguments": {"text": text}}))
    }

    async fn send(&self, request: Request<Full<Bytes>>) -> TestResponse {
        soon(Box::pin(self.http.over(Transport::Plain1, request))).await
    }

    /// The last message of the response to a call with the text `hi`.
    async fn call(&self, tool: &str) -> Value {
        last_message(&self.send(self.tool_call(tool, "hi")).await.text())
    }

    async fn tools(&self) -> Vec<String> {
        let list = self.send(self.request("tools/list", json!({}))).await.json();
        list["result"]["tools"]
            .as_array()
            .unwrap()
            .iter()
            .map(|tool| tool["name"].as_str().unwrap().to_owned())
            .collect()
    }
}

fn last_message(body: &str) -> Value {
    serde_json::from_str(body.rsplit("data: ").next().unwrap())
        .unwrap_or_else(|error| panic!("{error} in {body:?}"))
}

#[track_caller]
fn text(message: &Value) -> &str {
    message["result"]["content"][0]["text"].as_str().unwrap_or_else(|| panic!("{message}"))
}

#[track_caller]
fn error(message: &Value) -> &str {
    message["error"]["message"].as_str().unwrap_or_else(|| panic!("{message}"))
}
