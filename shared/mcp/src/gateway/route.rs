//! Finds the server for a request that names a tool, a prompt or a resource, and checks that the caller may use it.
//!
//! The allow-lists are checked before the catalog, so the error for a denied name does not depend on whether it exists.

use std::borrow::Cow;

use super::{Decision, Gateway, Request};
use crate::access::ItemKind;
use crate::catalog::{ListState, ServerCatalog};
use crate::error::McpError;
use crate::forward::{Forward, ForwardedMethod};
use crate::handshake::ConnectedServer;
use crate::headers::RequestHeaders;
use crate::listing::{Entry, ListKind};
use crate::names::ServerName;
use crate::param_headers::ParamValue;
use crate::session::ClientSession;
use crate::signed::IdKind;
use crate::value::{Json, Object};
use crate::version::ProtocolVersion;

/// Room for a server's prefix in the length of a name, in bytes.
const MAX_PREFIX_BYTES: usize = 64;

/// An item that the caller may use.
struct Target<'a> {
    server: &'a ServerName,
    connected: &'a ConnectedServer,
    /// The server's own name or URI of the item.
    name: Cow<'a, str>,
    /// `None` for a resource, which need not be listed.
    entry: Option<&'a Entry>,
}

impl<'a> Gateway<'a> {
    /// Routes a request about a task that this caller started.
    pub(super) fn route_task(
        &self,
        method: ForwardedMethod,
        mut request: Request<'a>,
        session: Option<&ClientSession>,
    ) -> Result<Decision<'a>, McpError> {
        let task = request.params.text("taskId").and_then(|signed| self.task(&signed));
        let ((server, catalog), id) = task.ok_or_else(|| McpError::invalid_params("Unknown task."))?;
        let known = &catalog.connected.as_ref().ok_or_else(|| unavailable(server))?.connection;
        request.params.set("taskId", id.clone());
        Ok(Decision::Forward(Box::new(Forward {
            endpoint: self.endpoint,
            server,
            known,
            session: session.and_then(|session| session.connection(server)),
            method,
            name: id.into(),
            tool: None,
            param_values: Vec::new(),
            request,
            signer: self.signer(),
        })))
    }

    /// The server of a task, and its own id of it.
    pub(super) fn task(&self, signed: &str) -> Option<((&'a ServerName, &'a ServerCatalog), String)> {
        let (server, id) = self.signer().verify(IdKind::Task, signed)?;
        let server = self
            .visible_server(server)
            .filter(|(server, _catalog)| self.access.reaches(ItemKind::Tool, server))?;
        Some((server, id.to_owned()))
    }

    pub(super) fn route(
        &self,
        headers: &RequestHeaders<'_>,
        method: ForwardedMethod,
        mut request: Request<'a>,
        session: Option<&ClientSession>,
    ) -> Result<Decision<'a>, McpError> {
        let (kind, holder) = named_item(method, &mut request.params)?;
        let member = naming_member(kind);
        let public = holder.text(member).filter(|name| name.len() <= kind.max_bytes() + MAX_PREFIX_BYTES);
        let public = public.ok_or_else(|| {
            McpError::invalid_params(format!(
                "`{member}` must be a string of at most {} bytes.",
                kind.max_bytes()
            ))
        })?;
        let Target { server, connected, name, entry } = self.target(kind, public, request.version)?;
        holder.set(member, Json::Text(name.clone()));
        let session = session.and_then(|session| session.connection(server));
        if method == ForwardedMethod::Complete && !connected.capabilities.completions {
            let no_values = Object::default().with("completion", Json::Raw(r#"{"values":[]}"#));
            return Ok(Decision::Reply(request.answer(no_values)));
        }
        if method.is_subscription() && session.is_none() {
            let message =
                "Subscriptions need a session with the resource's server, and this session has none.";
            return Err(McpError::method_not_found(request.version, message));
        }
        let tool = entry.filter(|_entry| method == ForwardedMethod::CallTool);
        let param_values = match tool {
            Some(tool) => check_arguments(headers, tool, &request)?,
            None => Vec::new(),
        };
        let endpoint = self.endpoint;
        let known = &connected.connection;
        Ok(Decision::Forward(Box::new(Forward {
            endpoint,
            server,
            known,
            session,
            method,
            name,
            tool,
            param_values,
            request,
            signer: self.signer(),
        })))
    }

    fn target(
        &self,
        kind: ItemKind,
        public: Cow<'a, str>,
        client: ProtocolVersion,
    ) -> Result<Target<'a>, McpError> {
        let unknown = || match kind {
            ItemKind::Tool => McpError::invalid_params(format!("Unknown tool: {public}")),
            ItemKind::Prompt => McpError::invalid_params(format!("Unknown prompt: {public}")),
            ItemKind::Resource => McpError::unknown_resource(client, &public),
        };
        let allowed = match &public {
            Cow::Borrowed(public) => self.allowed_item(kind, public),
            Cow::Owned(public) => {
                self.allowed_item(kind, public).map(|(server, name)| (server, Cow::Owned(name.into_owned())))
            }
        };
        let ((server, catalog), name) = allowed.ok_or_else(unknown)?;
        let unavailable = || unavailable(server);
        let connected = catalog.connected.as_ref().ok_or_else(unavailable)?;
        let listed = |list| match catalog.list_state(list) {
            ListState::Known(listing) => listing.entries.get(&*name).ok_or_else(unknown),
            ListState::NotOffered => Err(unknown()),
            ListState::Unavailable => Err(unavailable()),
        };
        let entry = match kind {
            ItemKind::Tool => Some(listed(ListKind::Tools)?),
            ItemKind::Prompt => Some(listed(ListKind::Prompts)?),
            ItemKind::Resource if connected.capabilities.resources => None,
            ItemKind::Resource => return Err(unknown()),
        };
        if kind == ItemKind::Tool && entry.is_some_and(|tool| !catalog.is_approved(&name, tool.digest)) {
            let message =
                format!("The tool {public} is new or has changed, and waits for an operator's approval.");
            return Err(McpError::invalid_params(message));
        }
        Ok(Target { server, connected, name, entry })
    }

    pub(super) fn allowed_item<'n>(
        &self,
        kind: ItemKind,
        public: &'n str,
    ) -> Option<((&'a ServerName, &'a ServerCatalog), Cow<'n, str>)>
    where
        'a: 'n,
    {
        let (server, name) = match self.endpoint.resolve(kind, public) {
            Some(resolved) => resolved,
            None if kind == ItemKind::Tool => (self.server_of_app_tool(public)?.as_str(), public.into()),
            None => return None,
        };
        let (server, catalog) =
            self.servers.get_key_value(server).filter(|(server, _catalog)| (self.is_offered)(server))?;
        self.access.allows(kind, server, &name).then_some(((server, catalog), name))
    }

    /// The page of an MCP App calls its server's tools by their own names. This is the only such server with the tool.
    fn server_of_app_tool(&self, name: &str) -> Option<&'a ServerName> {
        let mut servers = self.visible_servers().filter(|(_server, catalog)| {
            catalog.listing(ListKind::Tools).is_some_and(|tools| {
                tools.entries.contains_key(name) && tools.entries.values().any(|tool| tool.has_app)
            })
        });
        let (server, _catalog) = servers.next()?;
        servers.next().is_none().then_some(server)
    }
}

fn unavailable(server: &ServerName) -> McpError {
    McpError::internal(format!("The MCP server {server} is unavailable."))
}

pub(super) fn naming_member(kind: ItemKind) -> &'static str {
    if kind == ItemKind::Resource { "uri" } else { "name" }
}

/// The kind of item that a request names, and the object that has its `name` or `uri`.
pub(super) fn named_item<'p, 'a>(
    method: ForwardedMethod,
    params: &'p mut Object<'a>,
) -> Result<(ItemKind, &'p mut Object<'a>), McpError> {
    match method {
        ForwardedMethod::CallTool
        | ForwardedMethod::GetTask
        | ForwardedMethod::TaskResult
        | ForwardedMethod::UpdateTask
        | ForwardedMethod::CancelTask => Ok((ItemKind::Tool, params)),
        ForwardedMethod::GetPrompt => Ok((ItemKind::Prompt, params)),
        ForwardedMethod::ReadResource | ForwardedMethod::Subscribe | ForwardedMethod::Unsubscribe => {
            Ok((ItemKind::Resource, params))
        }
        ForwardedMethod::Complete => completed_item(params).ok_or_else(|| {
            McpError::invalid_params(
                "`ref` must be a `ref/prompt` with a `name`, or a `ref/resource` with a `uri`.",
            )
        }),
    }
}

/// A reference with both a name and a URI is refused, since a server might use the one that was not checked.
fn completed_item<'p, 'a>(params: &'p mut Object<'a>) -> Option<(ItemKind, &'p mut Object<'a>)> {
    let reference =
        params.object_mut("ref").filter(|members| !members.has_case_variant(&["type", "name", "uri"]))?;
    match &*reference.text("type")? {
        "ref/prompt" if !reference.has("uri") => Some((ItemKind::Prompt, reference)),
        "ref/resource" if !reference.has("name") => Some((ItemKind::Resource, reference)),
        _other => None,
    }
}

/// Checks a call's arguments against its `Mcp-Param-*` headers, and returns the values of those headers.
fn check_arguments<'a>(
    headers: &RequestHeaders<'_>,
    tool: &'a Entry,
    request: &Request<'_>,
) -> Result<Vec<ParamValue<'a>>, McpError> {
    let arguments = request.params.get("arguments").filter(|_arguments| request.params.has("arguments"));
    if arguments.is_some_and(|arguments| !arguments.is_object()) {
        return Err(McpError::invalid_params("`arguments` must be an object."));
    }
    let values = tool.param_headers.values(arguments.and_then(Json::as_raw))?;
    values.iter().try_for_each(|value| value.check(headers, request.version.is_stateless()))?;
    Ok(values)
}
