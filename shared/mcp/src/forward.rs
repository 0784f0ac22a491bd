//! Writes an allowed request for its server, in the server's revision.

use std::borrow::Cow;
use std::fmt;

use base::Hex128;
use bytes::Bytes;

use super::error::McpError;
use super::exchange::{Exchange, Peers};
use super::gateway::Request;
use super::handshake::ServerConnection;
use super::headers::{self, NAME_HEADER};
use super::jsonrpc::MessageId;
use super::listing::Entry;
use super::names::{Endpoint, ServerName};
use super::param_headers::ParamValue;
use super::signed::IdSigner;
use super::tasks::{self, TASKS_EXTENSION};
use super::transport::UpstreamRequest;
use super::value::{Json, Object};
use super::version::{self, META_CAPABILITIES, META_CLIENT, META_LOG_LEVEL, META_VERSION, ProtocolVersion};

/// The methods that go to one server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ForwardedMethod {
    CallTool,
    GetPrompt,
    ReadResource,
    Complete,
    Subscribe,
    Unsubscribe,
    GetTask,
    TaskResult,
    UpdateTask,
    CancelTask,
}

impl ForwardedMethod {
    const NAMES: [(Self, &'static str); 10] = [
        (Self::CallTool, "tools/call"),
        (Self::GetPrompt, "prompts/get"),
        (Self::ReadResource, "resources/read"),
        (Self::Complete, "completion/complete"),
        (Self::Subscribe, "resources/subscribe"),
        (Self::Unsubscribe, "resources/unsubscribe"),
        (Self::GetTask, "tasks/get"),
        (Self::TaskResult, "tasks/result"),
        (Self::UpdateTask, "tasks/update"),
        (Self::CancelTask, "tasks/cancel"),
    ];

    pub(super) fn parse(method: &str) -> Option<Self> {
        Self::NAMES.into_iter().find_map(|(known, name)| (name == method).then_some(known))
    }

    pub(super) fn as_str(self) -> &'static str {
        Self::NAMES.into_iter().find_map(|(known, name)| (known == self).then_some(name)).unwrap_or_default()
    }

    pub(super) const fn names_task(self) -> bool {
        matches!(self, Self::GetTask | Self::TaskResult | Self::UpdateTask | Self::CancelTask)
    }

    pub(super) const fn is_subscription(self) -> bool {
        matches!(self, Self::Subscribe | Self::Unsubscribe)
    }

    pub(super) const fn exists_in(self, version: ProtocolVersion) -> bool {
        !(self.is_subscription() && version.is_stateless())
    }

    /// The parameter that `Mcp-Name` repeats.
    pub(super) const fn name_param(self) -> Option<&'static str> {
        match self {
            Self::CallTool | Self::GetPrompt => Some("name"),
            Self::ReadResource => Some("uri"),
            Self::Complete
            | Self::Subscribe
            | Self::Unsubscribe
            | Self::GetTask
            | Self::TaskResult
            | Self::UpdateTask
            | Self::CancelTask => None,
        }
    }
}

/// A request that the caller may make, and its server.
#[derive(Clone)]
pub struct Forward<'a> {
    pub(super) endpoint: &'a Endpoint,
    pub(super) server: &'a ServerName,
    /// The connection of the gateway's own handshake.
    pub(super) known: &'a ServerConnection,
    /// The client's own session with the server.
    pub(super) session: Option<ServerConnection>,
    pub(super) method: ForwardedMethod,
    /// The server's own name or URI of the item, which `request` already has.
    pub(super) name: Cow<'a, str>,
    pub(super) tool: Option<&'a Entry>,
    pub(super) param_values: Vec<ParamValue<'a>>,
    pub(super) request: Request<'a>,
    pub(super) signer: IdSigner,
}

impl<'a> Forward<'a> {
    /// The server that gets the request.
    pub const fn server(&self) -> &'a ServerName {
        self.server
    }

    /// The server's own name of the tool, if the request is a tool call. Such a call is billable, and must not be
    /// retried or hedged once it may have reached the server. Other requests are free and may be repeated.
    pub fn billable_tool(&self) -> Option<&str> {
        (self.method == ForwardedMethod::CallTool).then_some(&self.name)
    }

    /// The connection for [`Self::prepare`]. `None` if the server needs a session and the client has none with it; then
    /// one from [`super::Handshake::initialize`] is needed. Servers keep state in sessions, so that one may be reused
    /// only for the same key.
    pub fn connection(&self) -> Option<ServerConnection> {
        self.session.clone().or_else(|| self.known.session_id.is_none().then(|| self.known.clone()))
    }

    /// Whether the client cancels a request by closing its connection, as in the stateless revision.
    pub const fn is_cancelled_by_disconnect(&self) -> bool {
        self.request.version.is_stateless()
    }

    /// Takes the client's input from `edited`, a copy of its message in which a guardrail has masked text. The name that
    /// was checked stays, and headers that repeat arguments get the masked values.
    ///
    /// # Errors
    /// The copy is malformed, or a repeated argument has become too long.
    pub fn replace_input(&mut self, edited: &'a Bytes) -> Result<(), McpError> {
        let Request { id, params, .. } = &mut self.request;
        let masked = str::from_utf8(edited).ok().and_then(|text| Object::parse(text)?.take_object("params"));
        let mut masked = masked
            .ok_or_else(|| McpError::internal("The masked request is malformed.").answering(Some(id)))?;
        for name in ["arguments", "inputResponses", "argument", "context"] {
            if let Some(value) = masked.remove(name) {
                params.set(name, value);
            }
        }
        if let Some(tool) = self.tool {
            let values = tool.param_headers.values(params.get("arguments").and_then(Json::as_raw));
            self.param_values = values.map_err(|error| error.answering(Some(id)))?;
        }
        Ok(())
    }

    /// Writes the request, and returns the reader of its response. `unique` must not repeat within a session: it
    /// replaces the client's id where several clients may share a session, since their ids may collide.
    ///
    /// # Errors
    /// The request continues an `input_required` result, which the server's revision does not have.
    pub fn prepare(
        self,
        connection: ServerConnection,
        unique: u128,
    ) -> Result<(UpstreamRequest, Exchange), McpError> {
        let Request { version: client, id, mut envelope, mut params, source } = self.request;
        let owns_session = self.session.as_ref() == Some(&connection);
        let is_stateless = connection.version.is_stateless();
        if !is_stateless && (params.has("inputResponses") || params.has("requestState")) {
            let message = "The server's protocol version has no `inputResponses` or `requestState`.";
            return Err(McpError::invalid_params(message).answering(Some(&id)));
        }
        // The revisions have different kinds of tasks, so between them the request runs at once.
        if client.is_stateless() || is_stateless {
            params.remove("task");
        }
        tasks::restore_related(&self.signer, self.server, &mut params);
        let mut meta = params.take_object("_meta").unwrap_or_default();
        let min_log_severity = match meta.text(META_LOG_LEVEL) {
            _any if !client.is_stateless() => Some(0),
            level => level.and_then(|level| version::log_severity(&level)),
        };
        translate_meta(&mut meta, client, connection.version, &self.signer);
        if !meta.is_empty() {
            params.set("_meta", meta);
        }
        let sent_id = if owns_session || is_stateless {
            id.clone()
        } else {
            MessageId::Text(Hex128(unique).to_string().into())
        };
        envelope.set("id", sent_id.to_json());
        let mut request = UpstreamRequest::post(&connection, &envelope.with("params", params), source);
        if is_stateless {
            add_repeated_headers(
                &mut request,
                (self.method.name_param().is_some() || self.method.names_task()).then_some(&*self.name),
                &self.param_values,
            );
        }
        let endpoint = self.endpoint.clone();
        let server = self.server.clone();
        let peers = Peers {
            endpoint,
            server,
            connection,
            client,
            owns_session,
            min_log_severity,
            signer: self.signer,
        };
        Ok((request, Exchange { peers, method: self.method, client_id: id, sent_id }))
    }
}

impl fmt::Debug for Forward<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Forward")
            .field("server", self.server)
            .field("method", &self.method)
            .finish_non_exhaustive()
    }
}

fn translate_meta(
    meta: &mut Object<'_>,
    client: ProtocolVersion,
    server: ProtocolVersion,
    signer: &IdSigner,
) {
    match (client.is_stateless(), server.is_stateless()) {
        (_, false) => {
            for key in [META_VERSION, META_CAPABILITIES, META_CLIENT, META_LOG_LEVEL] {
                meta.remove(key);
            }
        }
        // The client could not answer an `input_required` result, so the server is told of no capabilities.
        (false, true) => version::set_gateway_meta(meta),
        (true, true) if !signer.keys.is_empty() => {}
        // Without a key, the id of a task could not be signed.
        (true, true) => {
            let capabilities = meta.get_mut(META_CAPABILITIES).and_then(Json::object_mut);
            if let Some(extensions) = capabilities.and_then(|declared| declared.object_mut("extensions")) {
                extensions.remove(TASKS_EXTENSION);
            }
        }
    }
}

/// Adds the headers that repeat parts of the body.
fn add_repeated_headers(request: &mut UpstreamRequest, name: Option<&str>, params: &[ParamValue<'_>]) {
    if let Some(name) = name {
        request.add_header(NAME_HEADER, headers::encode_value(name));
    }
    for param in params {
        if let Some(text) = &param.text {
            request.add_header(param.header.to_owned(), headers::encode_value(text));
        }
    }
}
