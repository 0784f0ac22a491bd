//! Parsing and export of the `mcp` of a model, which describes a server, and of a tenant, app or key, which is an
//! allow-list.

use std::collections::BTreeMap;
use std::sync::Arc;

use mcp::{AllowList, ItemKind, ToolDigest};
use settings::scalar::{DOLLARS, FLAG, STRING, between};
use settings::shape::Shape::{MapOf, OneOf};
use settings::shape::{DECIMAL, TEXT, TEXTS};
use settings::{FieldReader, SettingValue, dollars, text};
use wire::catalog::Dialect;
use wire::catalog::policy::mcp::{McpAccess, McpApproval, McpForwarding, McpServer, McpTokenUse};

use super::access::list_json;
use super::values::{header_name, map_json, variant};
use crate::tool_approvals::{MAX_TOOLS, check_tool_name};

/// Maximum number of forwarded claims, and of forwarded headers.
const MAX_FORWARDED: usize = 16;

/// The headers in which a client sends its key or token for the gateway.
const CLIENT_CREDENTIALS: [&str; 8] = [
    "x-portolan-api-key",
    "authorization",
    "proxy-authorization",
    "x-api-key",
    "x-goog-api-key",
    "api-key",
    "cookie",
    "sec-websocket-protocol",
];

/// Gives a URL with a query the slash that ends its host.
pub(super) fn with_query(url: String) -> String {
    let Some((base, query)) = url.split_once('?') else { return url };
    format!("{base}{}?{query}", if base.matches('/').count() == 2 { "/" } else { "" })
}

/// Reads the settings of a model. An MCP server always has some.
pub(super) fn server(
    fields: &mut FieldReader<'_, '_>,
    dialect: Option<Dialect>,
) -> Option<Option<Arc<McpServer>>> {
    let given = fields.mapping("mcp", server_settings)?;
    Some(given.or_else(|| (dialect == Some(Dialect::Mcp)).then(McpServer::default)).map(Arc::new))
}

section! {
    fn server_settings(fields) -> McpServer as "mcp_server";
    [export_first: default_price prices approval]
    { fields.reject_blank(&["default_price", "prices"]); }
    /// Dollars per call of a tool that `prices` does not list.
    default_price: or_shown(DOLLARS, McpServer::default().default_price);
    /// Dollars per call, by the server's own name of the tool. Range: 0 to 4096.
    prices: custom(MapOf(&DECIMAL), by_tool(fields, "prices", dollars), |all| map_json(all, DOLLARS.export));
    /// Approved digests by tool, as `portolan mcp tools SERVER` shows them. Range: 0 to 4096.
    approved: custom(
        MapOf(&TEXT),
        by_tool(fields, "approved", digest),
        |all| map_json(all, |digest| ToolDigest(*digest).to_string().into())
    );
    /// With `pinned`, a new or changed tool waits for approval. `any` offers every tool.
    approval: or_shown(OneOf(&["pinned", "any"]).parsed_by(variant::<McpApproval>), McpApproval::default());
    /// Seconds between fetches of the server's lists.
    refresh_s: or_shown(range!(u32, 1, 3_600, between, ""), McpServer::default().refresh_s);
    /// The facts about each caller that the server gets. Default: none.
    forward: nested(McpForwarding, forwarding);
    /// Offers clients revision 2026-07-28 even if the server lacks it. They then get no sampling, elicitation or roots.
    keep_stateless: or(FLAG, false);
    api_approved: computed(Some(BTreeMap::new()));
}

section! {
    fn forwarding(fields) -> McpForwarding;
    /// Sends the caller's tenant, app, key and user in `x-portolan-*` headers.
    identity: or(FLAG, false);
    /// Headers for the server, each with the claim of the caller's JWT that fills it. Range: 0 to 16.
    claims: custom(MapOf(&TEXT), by_header(fields, "claims", text), |all| map_json(all, STRING.export));
    /// Headers for the server, each with the client's header that fills it. Range: 0 to 16.
    headers: custom(MapOf(&TEXT), by_header(fields, "headers", client_header), |all| map_json(all, STRING.export));
    {
        let both = claims.as_ref().zip(headers.as_ref());
        if both.is_some_and(|(claims, headers)| claims.keys().any(|name| headers.contains_key(name))) {
            fields.invalid("headers", "has a header of `claims`, so a client could forge the claim; remove one");
        }
    }
    /// Makes the server's bearer token from the caller's JWT: by RFC 8693 or Entra ID's flow with the provider's `oauth2`
    /// client, or unchanged.
    token: optional(OneOf(&["exchange", "on_behalf_of", "unchanged"]).parsed_by(variant::<McpTokenUse>));
}

fn by_header(
    fields: &mut FieldReader<'_, '_>,
    name: &'static str,
    read: fn(&SettingValue) -> Result<String, String>,
) -> Option<BTreeMap<String, String>> {
    let entries = fields.entries(name, server_header, read)?;
    if entries.len() > MAX_FORWARDED {
        fields.invalid(name, format!("has {} entries; the limit is {MAX_FORWARDED}", entries.len()));
    }
    Some(entries)
}

fn server_header(value: &SettingValue) -> Result<String, String> {
    let name = header_name(value)?;
    if name.starts_with("mcp-")
        || name.starts_with("x-portolan-")
        || ["accept", "content-type", "last-event-id"].contains(&name.as_str())
    {
        return Err("is a header of the protocol or the gateway; choose another".to_owned());
    }
    Ok(name)
}

fn client_header(value: &SettingValue) -> Result<String, String> {
    let name = header_name(value)?;
    if CLIENT_CREDENTIALS.contains(&name.as_str()) {
        return Err(
            "may hold the client's key for the gateway; have clients send another header, or set `token`"
                .to_owned(),
        );
    }
    Ok(name)
}

fn by_tool<T>(
    fields: &mut FieldReader<'_, '_>,
    name: &'static str,
    read: fn(&SettingValue) -> Result<T, String>,
) -> Option<BTreeMap<String, T>> {
    let entries =
        fields.entries(name, |key| text(key).and_then(|tool| check_tool_name(&tool).map(|()| tool)), read)?;
    if entries.len() > MAX_TOOLS {
        fields.invalid(name, format!("has {} entries; the limit is {MAX_TOOLS}", entries.len()));
    }
    Some(entries)
}

fn digest(value: &SettingValue) -> Result<[u8; 32], String> {
    let digest = text(value)?.parse::<ToolDigest>();
    digest.map(|digest| digest.0).map_err(|error| format!("{error}; `portolan mcp tools SERVER` shows it"))
}

section! {
    /// Reads the allow-list of a tenant, app or key.
    pub(super) fn access(fields) -> McpAccess as "mcp_access";
    { let mut all = AllowList::default(); }
    /// Patterns `SERVER/NAME`, such as `github/get_*`. `SERVER` can be `*`, and `NAME` can end with `*`.
    tools: custom(TEXTS, patterns(fields, "tools", ItemKind::Tool, &mut all), |list| list);
    /// Patterns `SERVER/NAME`, such as `github/get_*`. `SERVER` can be `*`, and `NAME` can end with `*`.
    prompts: custom(TEXTS, patterns(fields, "prompts", ItemKind::Prompt, &mut all), |list| list_json(list));
    /// Patterns `SERVER/URI`.
    resources: custom(TEXTS, patterns(fields, "resources", ItemKind::Resource, &mut all), |list| list_json(list));
}

fn patterns(
    fields: &mut FieldReader<'_, '_>,
    list: &'static str,
    kind: ItemKind,
    all: &mut AllowList,
) -> Option<Vec<String>> {
    let patterns = fields.list(list, text)?.unwrap_or_default();
    for (at, pattern) in patterns.iter().enumerate() {
        all.allow(kind, pattern)
            .map_err(|error| fields.invalid(&format!("{list}[{at}]"), error.to_string()))
            .ok()?;
    }
    Some(patterns)
}
