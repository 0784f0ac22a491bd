//! A gateway with two servers, `old` (2025-11-25, with sessions) and `new` (2026-07-28), for the tests of each topic.

mod access;
mod calls;
mod features;
mod frozen;
mod fuzz;
mod handshakes;
mod lists;
mod reading;
mod sessions;
mod streams;

use std::collections::BTreeMap;
use std::time::Duration;

use base::{KeyHash, WallMs};
use bytes::Bytes;
use serde_json::{Value, json};
use wire::call::SessionOwner;
use wire::catalog::policy::mcp::McpAccess;

use super::version::{META_CAPABILITIES, META_VERSION};
use super::*;

const NOW: WallMs = WallMs::from_millis(1_000_000);
const LIFETIME: Duration = Duration::from_secs(3600);

/// The id that a server sees in a session that clients share.
const SHARED_ID: &str = "000000000000000000000000000000ab";

const ALL_CAPABILITIES: ServerCapabilities = ServerCapabilities {
    tools: true,
    prompts: true,
    resources: true,
    subscriptions: true,
    completions: true,
};

struct Fixture {
    endpoint: Endpoint,
    servers: BTreeMap<ServerName, ServerCatalog>,
    allowed: McpAccess,
    caller: KeyHash,
    keys: SessionKeys,
    now: WallMs,
}

/// A client's HTTP request.
#[derive(Clone)]
struct Post {
    headers: Vec<(String, String)>,
    body: Bytes,
}

impl Fixture {
    fn new() -> Self {
        let region = json!({"type": "object", "properties": {
            "region": {"type": "string", "x-mcp-header": "Region"},
            "page": {"type": "object", "properties": {"size": {"type": "integer", "x-mcp-header": "Size"}}},
        }});
        let lists = [
            (ListKind::Tools, json!([tool("echo"), tool("drop"), {"name": "locate", "inputSchema": region}])),
            (ListKind::Prompts, json!([{"name": "greet"}, {"name": "secret"}])),
            (
                ListKind::Resources,
                json!([{"uri": "file:///pub/a", "name": "a"}, {"uri": "file:///etc/b", "name": "b"}]),
            ),
            (
                ListKind::ResourceTemplates,
                json!([{"uriTemplate": "file:///pub/{x}"}, {"uriTemplate": "file:///{x}"}]),
            ),
        ];
        let servers = [("old", session("catalog")), ("new", stateless())].map(|(server, connection)| {
            let mut catalog = ServerCatalog::new(ToolApproval::Any);
            catalog.connected = Some(connected(connection));
            for (kind, entries) in &lists {
                catalog.set_listing(listing(*kind, &json!({kind.member(): entries, "ttlMs": 60_000})));
            }
            (name(server), catalog)
        });
        let allowed = allow_list(&ItemKind::ALL.map(|kind| (kind, "*/*")));
        let caller = KeyHash([1; 32]);
        let keys = SessionKeys::new(&[7; 32], None);
        Self { endpoint: Endpoint::Joined, servers: servers.into(), allowed, caller, keys, now: NOW }
    }

    fn single(server: &str) -> Self {
        Self { endpoint: Endpoint::Single(name(server)), ..Self::new() }
    }

    fn catalog(&mut self, server: &str) -> &mut ServerCatalog {
        self.servers.get_mut(server).unwrap()
    }

    fn gateway(&self) -> Gateway<'_> {
        let Self { endpoint, servers, allowed, caller, keys, now } = self;
        let access = Access { tenant: Some(allowed), ..Access::default() };
        Gateway {
            endpoint,
            servers,
            is_offered: &|_server| true,
            access,
            caller,
            session_keys: keys,
            now: *now,
        }
    }

    fn decide<'a>(&'a self, post: &'a Post) -> Result<Decision<'a>, McpError> {
        let headers = post.read_headers()?;
        self.gateway().post(&headers, ClientMessage::read(&headers, &post.body)?)
    }

    /// The status and body of a request that the gateway answers itself.
    fn reply(&self, post: &Post) -> (u16, Value) {
        match self.decide(post) {
            Ok(Decision::Reply(reply)) => shown(&reply),
            Err(error) => shown(&error.reply()),
            Ok(other) => panic!("{other:?}"),
        }
    }

    fn error(&self, post: &Post) -> (u16, i64) {
        let (status, body) = self.reply(post);
        (status, body["error"]["code"].as_i64().unwrap_or_else(|| panic!("{body}")))
    }

    fn forward(&self, post: &Post) -> (UpstreamRequest, Exchange) {
        let Decision::Forward(forward) = self.decide(post).unwrap() else { panic!("not forwarded") };
        let connection = forward.connection().unwrap_or_else(|| session("shared"));
        forward.prepare(connection, 0xab).unwrap()
    }

    fn notified(&self, post: &Post) -> (Vec<(ServerName, UpstreamRequest)>, Reply) {
        let Decision::Notify(requests, reply) = self.decide(post).unwrap() else {
            panic!("nobody is notified")
        };
        (requests, reply)
    }

    /// Opens a session in which each server with sessions has issued the id `own`.
    fn open_session(&self) -> SessionId {
        self.initialize("own").1.session_id.unwrap()
    }

    fn initialize(&self, issued: &str) -> (Vec<(ServerName, UpstreamRequest)>, Reply) {
        let post = Post::initialize("2025-11-25", json!({}));
        let Decision::Initialize(opening) = self.decide(&post).unwrap() else { panic!("no initialization") };
        let accepting = opening.handshakes().filter(|(server, _step)| server.as_str() != "new");
        let opened = accepting.map(|(server, _step)| (server.clone(), connected(session(issued)))).collect();
        opening.finish(&opened, LIFETIME, [3; 12]).unwrap()
    }

    /// A request of a client of 2025-11-25, in a new session.
    fn in_session(&self, method: &str, params: Value) -> Post {
        self.message_in_session(&request(method, params))
    }

    fn message_in_session(&self, message: &Value) -> Post {
        Post::raw(message.to_string())
            .header("mcp-protocol-version", "2025-11-25")
            .header("mcp-session-id", self.open_session().as_str())
    }
}

impl Post {
    fn raw(body: impl Into<Bytes>) -> Self {
        Self { headers: Vec::new(), body: body.into() }
            .header("content-type", "application/json; charset=utf-8")
            .header("accept", "application/json, text/event-stream")
    }

    fn initialize(version: &str, capabilities: Value) -> Self {
        let mut params = json!({"protocolVersion": version});
        params["capabilities"] = capabilities;
        Self::raw(request("initialize", params).to_string())
    }

    /// A request of a client of 2026-07-28.
    fn stateless(method: &str, mut params: Value) -> Self {
        params["_meta"][META_VERSION] = json!("2026-07-28");
        params["_meta"].as_object_mut().unwrap().entry(META_CAPABILITIES).or_insert_with(|| json!({}));
        let named =
            params.get("name").or_else(|| params.get("uri")).and_then(Value::as_str).map(encode_value);
        let post = Self::raw(request(method, params).to_string());
        let post = post.header("mcp-protocol-version", "2026-07-28").header("mcp-method", method);
        named.into_iter().fold(post, |post, named| post.header("mcp-name", &named))
    }

    fn call(tool: &str) -> Self {
        Self::stateless("tools/call", json!({"name": tool}))
    }

    fn header(self, name: &str, value: &str) -> Self {
        let mut post = self.without(name);
        post.headers.push((name.to_owned(), value.to_owned()));
        post
    }

    fn without(mut self, name: &str) -> Self {
        self.headers.retain(|(known, _value)| known != name);
        self
    }

    fn read_headers(&self) -> Result<RequestHeaders<'_>, McpError> {
        let headers = self.headers.iter().map(|(name, value)| (name.as_str(), value.as_bytes()));
        RequestHeaders::read(headers, &["https://app.example".to_owned()])
    }
}

fn name(server: &str) -> ServerName {
    server.parse().unwrap()
}

fn tool(name: &str) -> Value {
    json!({"name": name, "description": "A tool.", "inputSchema": {"type": "object"}})
}

fn request(method: &str, params: Value) -> Value {
    let mut message = json!({"jsonrpc": "2.0", "id": 1, "method": method});
    message["params"] = params;
    message
}

fn connected(connection: ServerConnection) -> ConnectedServer {
    ConnectedServer { connection, capabilities: ALL_CAPABILITIES, description: ServerDescription::default() }
}

fn stateless() -> ServerConnection {
    ServerConnection { version: ProtocolVersion::V2026_07_28, session_id: None, owner: None }
}

fn session(id: &str) -> ServerConnection {
    ServerConnection {
        version: ProtocolVersion::V2025_11_25,
        session_id: SessionId::parse(id.as_bytes()),
        owner: None,
    }
}

fn allow_list(patterns: &[(ItemKind, &str)]) -> McpAccess {
    let mut list = AllowList::default();
    for (kind, pattern) in patterns {
        list.allow(*kind, pattern).unwrap();
    }
    list.0
}

fn listing(kind: ListKind, page: &Value) -> Listing {
    fetch(kind, |_params| page.clone()).unwrap()
}

/// Fetches a list from a server whose result depends on the request's parameters.
fn fetch(kind: ListKind, mut serve: impl FnMut(&Value) -> Value) -> Result<Listing, ServerError> {
    let mut step = ListFetch::start(kind, stateless(), 9);
    loop {
        match step {
            ListStep::Done(listing) => return Ok(listing),
            ListStep::Send(fetch, request) => {
                let body = answer(&request, &serve(&parsed(&request.body)["params"]));
                step = fetch.advance(&response(200, &body), NOW)?;
            }
        }
    }
}

/// The message that answers `request` with `result`.
fn answer(request: &UpstreamRequest, result: &Value) -> Bytes {
    json!({"jsonrpc": "2.0", "id": parsed(&request.body)["id"], "result": result}).to_string().into()
}

fn response(status: u16, body: &Bytes) -> ServerResponse<'_> {
    ServerResponse { status, session_id: None, sender: None, body }
}

fn parsed(body: &Body) -> Value {
    let bytes = body.to_bytes();
    if bytes.is_empty() { Value::Null } else { serde_json::from_slice(&bytes).unwrap() }
}

fn shown(reply: &Reply) -> (u16, Value) {
    (reply.status, parsed(&reply.body))
}

fn header<'a>(request: &'a UpstreamRequest, name: &str) -> Option<&'a str> {
    request.headers.iter().find(|(known, _value)| known == name).map(|(_name, value)| &**value)
}

/// The names or URIs in the list that a stateless client gets.
fn listed(fixture: &Fixture, kind: ListKind) -> Vec<String> {
    let (_status, body) = fixture.reply(&Post::stateless(kind.method(), json!({})));
    let entries = body["result"][kind.member()].as_array().unwrap();
    entries.iter().map(|entry| entry[kind.key()].as_str().unwrap().to_owned()).collect()
}
