//! The gateway's answers to `initialize` and `server/discover`.
//!
//! Sampling, elicitation, roots, subscriptions and tasks need the same revision at both ends. So a client with a
//! handshake gets a session with every server that can keep one, and discovery sends a client to the handshake where it
//! would otherwise lose features.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use ring::aead::NONCE_LEN;

use super::{Gateway, Request};
use crate::error::McpError;
use crate::handshake::{ConnectedServer, Handshake, HandshakeStep};
use crate::jsonrpc::{self, MessageId};
use crate::names::{Endpoint, ServerName};
use crate::session::ClientSession;
use crate::tasks::TASKS_EXTENSION;
use crate::transport::{Reply, UpstreamRequest};
use crate::value::{Json, Object};
use crate::version::{IMPLEMENTATION, META_CAPABILITIES, ProtocolVersion};

/// The extensions that work at the joined endpoint.
const JOINED_EXTENSIONS: [&str; 2] = [TASKS_EXTENSION, "io.modelcontextprotocol/ui"];

/// The client capabilities that an older server can use only in the client's own session.
const SESSION_CAPABILITIES: [&str; 3] = ["sampling", "elicitation", "roots"];

/// Maximum size of a client's capabilities and of its `clientInfo`, in bytes. They are copied for each server.
pub(super) const MAX_CAPABILITIES_BYTES: usize = 16 << 10;

static NO_HANDSHAKES: BTreeMap<ServerName, ConnectedServer> = BTreeMap::new();

/// A client's `initialize`, which waits for the handshakes with the servers that keep sessions.
#[derive(Debug)]
pub struct Initialization<'a> {
    gateway: Gateway<'a>,
    id: MessageId,
    version: ProtocolVersion,
    /// A JSON object.
    capabilities: String,
    /// The JSON object `clientInfo`.
    client: Option<String>,
}

impl<'a> Initialization<'a> {
    pub(super) fn new(gateway: Gateway<'a>, mut request: Request<'_>) -> Result<Self, McpError> {
        let declared = request.params.take_object("capabilities");
        let Some(declared) = declared.filter(|_declared| request.params.text("protocolVersion").is_some())
        else {
            return Err(McpError::invalid_params("`initialize` needs `protocolVersion` and `capabilities`."));
        };
        let capabilities = Json::from(declared).to_text();
        let client = request
            .params
            .take_object("clientInfo")
            .filter(|info| info.text("name").is_some() && info.text("version").is_some());
        let client =
            client.map(|info| Json::from(info).to_text()).filter(|text| text.len() <= MAX_CAPABILITIES_BYTES);
        if capabilities.len() > MAX_CAPABILITIES_BYTES {
            return Err(McpError::invalid_params(format!(
                "`capabilities` exceeds {MAX_CAPABILITIES_BYTES} bytes."
            )));
        }
        Ok(Self { gateway, id: request.id, version: request.version, capabilities, client })
    }

    /// The handshakes to run, in parallel and with one short deadline. A stateless server may refuse its own.
    pub fn handshakes(&self) -> impl Iterator<Item = (&'a ServerName, HandshakeStep)> {
        self.gateway.visible_servers().filter_map(|(server, catalog)| {
            let known = &catalog.connected.as_ref()?.connection;
            (known.session_id.is_some() || known.version.is_stateless() || catalog.is_personal)
                .then_some(())?;
            Some((
                server,
                Handshake::initialize_with(self.version, &self.capabilities, self.client.as_deref()),
            ))
        })
    }

    /// Answers the client, given the handshakes that succeeded. `nonce` must be random.
    ///
    /// The returned requests close the sessions for which the session id has no room. A
    /// server without a session in the id stays usable: see [`crate::Forward::connection`].
    ///
    /// # Errors
    /// An internal error if the cipher fails.
    pub fn finish(
        self,
        connected: &BTreeMap<ServerName, ConnectedServer>,
        lifetime: Duration,
        nonce: [u8; NONCE_LEN],
    ) -> Result<(Vec<(ServerName, UpstreamRequest)>, Reply), McpError> {
        let Gateway { session_keys, caller, endpoint, now, .. } = self.gateway;
        let mut session = ClientSession::new(now.plus(lifetime));
        let mut closing = Vec::new();
        for (server, ConnectedServer { connection, .. }) in connected {
            if !session.add(server, connection) {
                closing.extend(connection.close().map(|request| (server.clone(), request)));
            }
        }
        let Some(session_id) = session_keys.seal(session, caller, endpoint, nonce) else {
            return Err(McpError::internal("The session could not be created.").answering(Some(&self.id)));
        };
        let result = self
            .gateway
            .describe(connected, self.version)
            .with("protocolVersion", self.version.as_str())
            .with("serverInfo", IMPLEMENTATION);
        let body = jsonrpc::result(&self.id, result).write(&Bytes::new());
        Ok((closing, Reply { status: 200, session_id: Some(session_id), body }))
    }
}

impl Gateway<'_> {
    /// The result of `server/discover`.
    pub(super) fn discovery(&self, request: &Request<'_>) -> Object<'_> {
        let declared = declared_capabilities(&request.params).unwrap_or_default();
        let needs_session = SESSION_CAPABILITIES.into_iter().any(|name| declared.has(name));
        let loses_features = self.visible_servers().any(|(_server, catalog)| {
            !catalog.keeps_stateless
                && catalog.connected.as_ref().is_some_and(|known| match self.endpoint {
                    Endpoint::Single(_) => !known.connection.version.is_stateless(),
                    Endpoint::Joined => needs_session && known.connection.session_id.is_some(),
                })
        });
        let versions = if loses_features && !self.session_keys.is_empty() {
            ProtocolVersion::with_handshake()
        } else {
            ProtocolVersion::supported()
        };
        self.describe(&NO_HANDSHAKES, request.version)
            .with("supportedVersions", versions)
            .with("ttlMs", Json::Integer(0))
            .with("cacheScope", "private")
    }

    /// The members `capabilities` and `instructions`. `opened` are the client's own handshakes.
    fn describe<'d>(
        &'d self,
        opened: &'d BTreeMap<ServerName, ConnectedServer>,
        client: ProtocolVersion,
    ) -> Object<'d> {
        let mut texts = Vec::new();
        let mut same_revision = Vec::new();
        for (server, catalog) in self.visible_servers() {
            let Some(known) = opened.get(server).or(catalog.connected.as_ref()) else { continue };
            texts.extend(catalog.instructions(known).map(|text| match self.endpoint {
                Endpoint::Single(_) => text.to_owned(),
                Endpoint::Joined => {
                    format!("# Tools and prompts whose names start with {server}__\n\n{text}")
                }
            }));
            if known.connection.version.is_stateless() == client.is_stateless() {
                same_revision.push(known);
            }
        }
        let only = same_revision.first().copied().filter(|_known| *self.endpoint != Endpoint::Joined);
        let capabilities = only
            .and_then(|known| known.description.capabilities())
            .unwrap_or_else(|| joined_capabilities(&same_revision, client));
        let result = Object::default().with("capabilities", capabilities);
        if texts.is_empty() { result } else { result.with("instructions", texts.join("\n\n")) }
    }
}

/// The capabilities in the parameters of a stateless request.
pub(super) fn declared_capabilities<'p>(params: &Object<'p>) -> Option<Object<'p>> {
    params.get("_meta")?.clone().object_mut()?.take_object(META_CAPABILITIES)
}

/// Declares every kind of list, whichever servers are reachable at the time, because a client keeps the answer.
fn joined_capabilities<'d>(servers: &[&'d ConnectedServer], client: ProtocolVersion) -> Object<'d> {
    let list = || Object::default().with("listChanged", Json::Raw("true"));
    let subscribes = servers.iter().any(|server| client.is_stateless() || server.capabilities.subscriptions);
    let resources = if subscribes { list().with("subscribe", Json::Raw("true")) } else { list() };
    let mut joined = Object::default()
        .with("tools", list())
        .with("prompts", list())
        .with("resources", resources)
        .with("completions", Object::default())
        .with("logging", Object::default());
    let mut extensions = Object::default();
    for mut declared in servers.iter().copied().filter_map(|server| server.description.capabilities()) {
        if declared.has("tasks") {
            joined.set("tasks", Json::Raw(r#"{"list":{},"cancel":{},"requests":{"tools":{"call":{}}}}"#));
        }
        let mut own = declared.take_object("extensions").unwrap_or_default();
        for name in JOINED_EXTENSIONS {
            if let Some(settings) = own.take_object(name) {
                extensions.set(name, settings);
            }
        }
    }
    if extensions.is_empty() { joined } else { joined.with("extensions", extensions) }
}
