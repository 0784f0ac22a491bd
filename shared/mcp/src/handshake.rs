//! Finds the revision that a server speaks, and opens a session if that revision has them.

use std::sync::Arc;

use bytes::Bytes;
use wire::call::SessionOwner;

use super::error::ServerError;
use super::headers::VERSION_HEADER;
use super::jsonrpc::{self, MessageId};
use super::session::SessionId;
use super::transport::{HttpMethod, ServerResponse, UpstreamRequest};
use super::value::{Json, Object};
use super::version::{self, IMPLEMENTATION, ProtocolVersion};

/// Longer instructions or capabilities of a server are left out.
const MAX_DESCRIPTION_BYTES: usize = 64 << 10;

/// The capabilities of a client that can do everything. Servers offer some tools only to such clients.
pub(super) const ALL_CAPABILITIES: &str = concat!(
    r#"{"sampling":{"context":{},"tools":{}},"elicitation":{"form":{},"url":{}},"roots":{},"#,
    r#""tasks":{"requests":{"sampling":{"createMessage":{}},"elicitation":{"create":{}}}},"#,
    r#""extensions":{"io.modelcontextprotocol/tasks":{},"#,
    r#""io.modelcontextprotocol/ui":{"mimeTypes":["text/html;profile=mcp-app"]}}}"#,
);

/// The id of the one request of a handshake that a session sees.
fn handshake_id() -> MessageId {
    MessageId::Text("portolan-handshake".into())
}

/// The protocol version and session id that each request to a server carries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerConnection {
    /// The agreed revision.
    pub version: ProtocolVersion,
    /// `None` if the server keeps no sessions.
    pub session_id: Option<SessionId>,
    /// The upstream that has the session.
    pub owner: Option<SessionOwner>,
}

impl ServerConnection {
    /// The request that ends the session, if there is one.
    pub fn close(&self) -> Option<UpstreamRequest> {
        self.session_id.is_some().then(|| UpstreamRequest::new(HttpMethod::Delete, self))
    }

    /// A request that tests the session. `unique` must not repeat within it.
    pub fn ping(&self, unique: u128) -> UpstreamRequest {
        self.request(&MessageId::Text(format!("{unique:032x}").into()), "ping", Object::default())
    }

    /// A request of the gateway's own. A stateless one declares no capabilities, unless `params` has a `_meta`.
    pub(super) fn request(&self, id: &MessageId, method: &str, mut params: Object<'_>) -> UpstreamRequest {
        if self.version.is_stateless() && !params.has("_meta") {
            let mut meta = Object::default();
            version::set_gateway_meta(&mut meta);
            params.set("_meta", meta);
        }
        UpstreamRequest::post(self, &jsonrpc::request(id, method, params), &Bytes::new())
    }

    pub(super) fn notify(&self, method: &str, params: Object<'_>) -> UpstreamRequest {
        UpstreamRequest::post(self, &jsonrpc::notification(method, params), &Bytes::new())
    }
}

/// The features that a server declares.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ServerCapabilities {
    pub tools: bool,
    pub prompts: bool,
    pub resources: bool,
    /// `resources.subscribe`.
    pub subscriptions: bool,
    pub completions: bool,
}

impl ServerCapabilities {
    fn read(result: &mut Object<'_>, version: ProtocolVersion) -> Result<Self, ServerError> {
        let declared = result.object_mut("capabilities").ok_or(ServerError::Malformed)?;
        Ok(Self {
            tools: declared.has("tools"),
            prompts: declared.has("prompts"),
            resources: declared.has("resources"),
            completions: declared.has("completions"),
            subscriptions: !version.is_stateless()
                && declared.object_mut("resources").is_some_and(|resources| resources.is_true("subscribe")),
        })
    }
}

/// The parts of a server's answer to a handshake that clients may get.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ServerDescription {
    /// A model reads these, so they need an approval as tools do.
    pub(super) instructions: Option<Arc<str>>,
    /// The JSON object `capabilities`.
    pub(super) declared: Option<Arc<str>>,
}

impl ServerDescription {
    /// The description without its instructions, which a server may have written for one user.
    #[must_use]
    pub fn without_instructions(self) -> Self {
        Self { instructions: None, ..self }
    }

    fn read(result: &Object<'_>) -> Self {
        let kept =
            |text: &str| (1..=MAX_DESCRIPTION_BYTES).contains(&text.len()).then(|| Arc::<str>::from(text));
        Self {
            instructions: result.text("instructions").as_deref().and_then(kept),
            declared: result.get("capabilities").and_then(Json::as_raw).and_then(kept),
        }
    }

    pub(super) fn capabilities(&self) -> Option<Object<'_>> {
        Object::parse(self.declared.as_deref()?)
    }
}

/// The result of a handshake.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConnectedServer {
    /// The revision and the session.
    pub connection: ServerConnection,
    /// The server's features.
    pub capabilities: ServerCapabilities,
    /// The server's instructions, and its features as it wrote them.
    pub description: ServerDescription,
}

/// A handshake that waits for the response to its last request.
#[derive(Debug)]
pub struct Handshake(Stage);

#[derive(Debug)]
enum Stage {
    Discover,
    Initialize,
    Initialized(ConnectedServer),
}

/// The next step of a handshake, which sends at most three requests.
#[derive(Debug)]
pub enum HandshakeStep {
    /// Send the request, and pass its response to [`Handshake::advance`].
    Send(Handshake, UpstreamRequest),
    /// The server is ready for requests.
    Done(ConnectedServer),
}

impl Handshake {
    /// Starts with a server of unknown revision: tries `server/discover`, and then [`Self::initialize`].
    pub fn discover() -> HandshakeStep {
        let connection =
            ServerConnection { version: ProtocolVersion::V2026_07_28, session_id: None, owner: None };
        let request = connection.request(&handshake_id(), "server/discover", Object::default());
        HandshakeStep::Send(Self(Stage::Discover), request)
    }

    /// Opens a session without client capabilities, so that the server needs nothing from a client.
    pub fn initialize() -> HandshakeStep {
        Self::initialize_with(ProtocolVersion::V2025_11_25, "{}", None)
    }

    /// Opens a session with every client capability, to learn of the tools that need one.
    pub fn survey() -> HandshakeStep {
        Self::initialize_with(ProtocolVersion::V2025_11_25, ALL_CAPABILITIES, None)
    }

    /// Opens a session; `capabilities` and `client` are JSON objects.
    pub(super) fn initialize_with(
        version: ProtocolVersion,
        capabilities: &str,
        client: Option<&str>,
    ) -> HandshakeStep {
        let params = Object::default()
            .with("protocolVersion", version.as_str())
            .with("capabilities", Json::Raw(capabilities))
            .with("clientInfo", client.map_or(IMPLEMENTATION, Json::Raw));
        let mut request = ServerConnection { version, session_id: None, owner: None }.request(
            &handshake_id(),
            "initialize",
            params,
        );
        // No version has been agreed yet, and a server refuses a header with one that it does not know.
        request.headers.retain(|(name, _value)| name != VERSION_HEADER);
        HandshakeStep::Send(Self(Stage::Initialize), request)
    }

    /// Reads the response to the last request.
    ///
    /// # Errors
    /// [`ServerError`] if the server refuses the handshake or answers outside the protocol.
    pub fn advance(self, response: &ServerResponse<'_>) -> Result<HandshakeStep, ServerError> {
        match self.0 {
            // These statuses say nothing about the server's revision.
            Stage::Discover if matches!(response.status, 401 | 429 | 502..=504) => {
                Err(ServerError::Status(response.status))
            }
            Stage::Discover => {
                Ok(read_discovery(response).map_or_else(|_other| Self::initialize(), HandshakeStep::Done))
            }
            Stage::Initialize => {
                let server = read_initialization(response)?;
                let request = server.connection.notify("notifications/initialized", Object::default());
                Ok(HandshakeStep::Send(Self(Stage::Initialized(server)), request))
            }
            Stage::Initialized(server) => {
                response.check_status(&server.connection).map(|()| HandshakeStep::Done(server))
            }
        }
    }
}

fn read_discovery(response: &ServerResponse<'_>) -> Result<ConnectedServer, ServerError> {
    let version = ProtocolVersion::V2026_07_28;
    let connection = ServerConnection { version, session_id: None, owner: None };
    response.check_status(&connection)?;
    let (description, capabilities) = response.read_result(&handshake_id(), |mut result| {
        let offered =
            result.get_mut("supportedVersions").and_then(Json::array_mut).ok_or(ServerError::Malformed)?;
        if !offered.iter().any(|one| one.as_str().as_deref() == Some(version.as_str())) {
            return Err(ServerError::UnsupportedVersion);
        }
        Ok((ServerDescription::read(&result), ServerCapabilities::read(&mut result, version)?))
    })?;
    Ok(ConnectedServer { connection, capabilities, description })
}

fn read_initialization(response: &ServerResponse<'_>) -> Result<ConnectedServer, ServerError> {
    if !(200..300).contains(&response.status) {
        return Err(ServerError::Status(response.status));
    }
    response.read_result(&handshake_id(), |mut result| {
        let named = result.text("protocolVersion").ok_or(ServerError::Malformed)?;
        let version = ProtocolVersion::parse(named.as_bytes()).filter(|version| !version.is_stateless());
        let version = version.ok_or(ServerError::UnsupportedVersion)?;
        let session_id =
            response.session_id.map(|id| SessionId::parse(id).ok_or(ServerError::Malformed)).transpose()?;
        let description = ServerDescription::read(&result);
        let capabilities = ServerCapabilities::read(&mut result, version)?;
        let owner = session_id.as_ref().and(response.sender).cloned();
        Ok(ConnectedServer {
            connection: ServerConnection { version, session_id, owner },
            capabilities,
            description,
        })
    })
}
