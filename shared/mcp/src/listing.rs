//! Fetches all pages of one list from one server, and prepares its entries for merging.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base::WallMs;

use super::access::ItemKind;
use super::digest::ToolDigest;
use super::error::{METHOD_NOT_FOUND, ServerError};
use super::handshake::{ALL_CAPABILITIES, ServerConnection};
use super::jsonrpc::MessageId;
use super::names::APP_SCHEME;
use super::param_headers::ParamHeaders;
use super::repair::repair;
use super::transport::{ServerResponse, UpstreamRequest};
use super::value::{Json, MAX_ELEMENTS, Object};
use super::version::{self, META_CAPABILITIES, ProtocolVersion};

/// Maximum number of pages of a list. It also ends a cycle of cursors.
const MAX_PAGES: usize = 100;

/// Maximum size of all responses for a list, in bytes.
const MAX_LIST_BYTES: usize = 16 << 20;

/// Maximum size of an entry, in bytes.
const MAX_ENTRY_BYTES: usize = 256 << 10;

/// Maximum length of a server's cursor, in bytes.
const MAX_CURSOR_BYTES: usize = 8192;

/// Upper limit of a list's `ttlMs`, and so of the time for which a client may keep a list from before a change of its
/// allow-lists.
pub(super) const MAX_TTL: Duration = Duration::from_secs(300);

/// The lists of a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ListKind {
    Tools,
    Prompts,
    Resources,
    ResourceTemplates,
    /// The tasks of one session. No copy of them is kept.
    Tasks,
}

impl ListKind {
    pub(super) const ALL: [Self; 4] = [Self::Tools, Self::Prompts, Self::Resources, Self::ResourceTemplates];

    pub(super) fn parse(method: &str, client: ProtocolVersion) -> Option<Self> {
        let tasks = (!client.is_stateless()).then_some(Self::Tasks);
        Self::ALL.into_iter().chain(tasks).find(|kind| kind.method() == method)
    }

    /// The JSON-RPC method that fetches the list.
    pub const fn method(self) -> &'static str {
        match self {
            Self::Tools => "tools/list",
            Self::Prompts => "prompts/list",
            Self::Resources => "resources/list",
            Self::ResourceTemplates => "resources/templates/list",
            Self::Tasks => "tasks/list",
        }
    }

    /// The member of the result that holds the entries.
    pub(super) const fn member(self) -> &'static str {
        match self {
            Self::Tools => "tools",
            Self::Prompts => "prompts",
            Self::Resources => "resources",
            Self::ResourceTemplates => "resourceTemplates",
            Self::Tasks => "tasks",
        }
    }

    /// The member of an entry that identifies it.
    pub(super) const fn key(self) -> &'static str {
        match self {
            Self::Tools | Self::Prompts => "name",
            Self::Resources => "uri",
            Self::ResourceTemplates => "uriTemplate",
            Self::Tasks => "taskId",
        }
    }

    pub(super) const fn item(self) -> ItemKind {
        match self {
            Self::Tools | Self::Tasks => ItemKind::Tool,
            Self::Prompts => ItemKind::Prompt,
            Self::Resources | Self::ResourceTemplates => ItemKind::Resource,
        }
    }
}

/// One complete list of one server. Clones share the entries.
#[derive(Clone, Debug)]
pub struct Listing {
    pub(super) kind: ListKind,
    /// By the server's own name or URI.
    pub(super) entries: Arc<BTreeMap<String, Entry>>,
    expires: WallMs,
    skipped: usize,
}

impl Listing {
    /// The end of the shortest `ttlMs` of the pages, at most five minutes after the fetch. A page without one expires at
    /// once. An expired list is still used, but clients are told not to cache it.
    pub const fn expires(&self) -> WallMs {
        self.expires
    }

    /// The name or URI, the digest and the JSON definition of each entry.
    pub fn entries(&self) -> impl ExactSizeIterator<Item = (&str, ToolDigest, &str)> {
        self.entries.iter().map(|(name, entry)| (name.as_str(), entry.digest, &*entry.definition))
    }

    /// A number that changes with the entries.
    pub fn fingerprint(&self) -> u64 {
        self.entries.values().map(|entry| entry.digest.short()).fold(0, u64::wrapping_add)
    }

    /// The number of entries that were left out as malformed, too large or repeated.
    pub const fn skipped(&self) -> usize {
        self.skipped
    }
}

/// A tool, prompt, resource or template.
#[derive(Debug)]
pub(super) struct Entry {
    /// The JSON object as the server sent it.
    pub(super) definition: Box<str>,
    /// The form for clients, if they would reject the server's.
    pub(super) repaired: Option<Box<str>>,
    /// Whether `_meta` names the page of an MCP App.
    pub(super) has_app: bool,
    pub(super) digest: ToolDigest,
    pub(super) param_headers: ParamHeaders,
}

impl Entry {
    fn read(kind: ListKind, definition: &str) -> Option<(String, Self)> {
        (definition.len() <= MAX_ENTRY_BYTES).then_some(())?;
        let members = Object::parse(definition).filter(|members| !members.has_case_variant(&[kind.key()]))?;
        let name =
            members.text(kind.key()).filter(|name| (1..=kind.item().max_bytes()).contains(&name.len()))?;
        let digest = ToolDigest::of(definition)?;
        let param_headers = if kind == ListKind::Tools {
            // Clients reject a whole list for one tool without a schema.
            ParamHeaders::of_schema(
                members.get("inputSchema").filter(|schema| schema.is_object())?.as_raw()?,
            )?
        } else {
            ParamHeaders::default()
        };
        let original: serde_json::Map<String, serde_json::Value> = serde_json::from_str(definition).ok()?;
        let valid = repair(kind, &original)?;
        let has_app = valid.get("_meta").is_some_and(|meta| meta.to_string().contains(APP_SCHEME));
        let repaired =
            (valid != original).then(|| serde_json::Value::Object(valid).to_string().into_boxed_str());
        Some((
            name.into_owned(),
            Self { definition: definition.into(), repaired, has_app, digest, param_headers },
        ))
    }
}

/// A fetch that waits for its next page.
#[derive(Debug)]
pub struct ListFetch {
    kind: ListKind,
    connection: ServerConnection,
    unique: u128,
    /// The JSON object that a stateless request declares.
    capabilities: String,
    entries: BTreeMap<String, Entry>,
    expires: WallMs,
    skipped: usize,
    pages: usize,
    bytes: usize,
}

/// The next step of a fetch.
#[derive(Debug)]
pub enum ListStep {
    /// Send the request, and pass its response to [`ListFetch::advance`].
    Send(Box<ListFetch>, UpstreamRequest),
    /// The list is complete.
    Done(Listing),
}

impl ListFetch {
    /// Starts a fetch. Its request ids are made from `unique`, which must not repeat within a session.
    pub fn start(kind: ListKind, connection: ServerConnection, unique: u128) -> ListStep {
        Self::start_with(kind, connection, unique, "{}")
    }

    /// Starts a fetch of the tools for a client with every capability. A session must be one of [`crate::Handshake::survey`].
    pub fn survey(connection: ServerConnection, unique: u128) -> ListStep {
        Self::start_with(ListKind::Tools, connection, unique, ALL_CAPABILITIES)
    }

    pub(super) fn start_with(
        kind: ListKind,
        connection: ServerConnection,
        unique: u128,
        capabilities: &str,
    ) -> ListStep {
        let capabilities = capabilities.to_owned();
        let entries = BTreeMap::new();
        let expires = WallMs::from_millis(u64::MAX);
        Self { kind, connection, unique, capabilities, entries, expires, skipped: 0, pages: 0, bytes: 0 }
            .send(None)
    }

    /// Reads a page. A server that lacks the method has an empty list.
    ///
    /// # Errors
    /// [`ServerError`] for a failed response, or a list of more than 100 pages, 10,000 entries or 16 MiB.
    pub fn advance(mut self, response: &ServerResponse<'_>, now: WallMs) -> Result<ListStep, ServerError> {
        self.bytes = self.bytes.saturating_add(response.body.len());
        check_limit(self.bytes, MAX_LIST_BYTES, "bytes in a list")?;
        let status = response.check_status(&self.connection);
        let cursor =
            match response.read_result(&self.id(), |page| status.and_then(|()| self.add_page(page, now))) {
                Err(ServerError::Rpc(METHOD_NOT_FOUND)) if self.pages == 0 => {
                    self.expires = now.plus(MAX_TTL);
                    None
                }
                other => status.and(other)?,
            };
        self.pages += 1;
        let Some(cursor) = cursor else {
            let Self { kind, entries, expires, skipped, .. } = self;
            return Ok(ListStep::Done(Listing { kind, entries: Arc::new(entries), expires, skipped }));
        };
        check_limit(self.pages + 1, MAX_PAGES, "pages of a list")?;
        check_limit(cursor.len(), MAX_CURSOR_BYTES, "bytes in a cursor")?;
        Ok(self.send(Some(cursor)))
    }

    fn send(self, cursor: Option<String>) -> ListStep {
        let request = self.page_request(cursor);
        ListStep::Send(Box::new(self), request)
    }

    fn page_request(&self, cursor: Option<String>) -> UpstreamRequest {
        let mut params = Object::default();
        if let Some(cursor) = cursor {
            params.set("cursor", cursor);
        }
        if self.connection.version.is_stateless() {
            let mut meta = Object::default();
            version::set_gateway_meta(&mut meta);
            params.set("_meta", meta.with(META_CAPABILITIES, Json::Raw(&self.capabilities)));
        }
        self.connection.request(&self.id(), self.kind.method(), params)
    }

    fn id(&self) -> MessageId {
        MessageId::Text(format!("{:032x}-{}", self.unique, self.pages).into())
    }

    /// Returns the cursor of the next page.
    fn add_page(&mut self, mut page: Object<'_>, now: WallMs) -> Result<Option<String>, ServerError> {
        let ttl = page.get("ttlMs").and_then(Json::as_integer).and_then(|ms| u64::try_from(ms).ok());
        self.expires = self.expires.min(now.plus(Duration::from_millis(ttl.unwrap_or(0)).min(MAX_TTL)));
        let entries =
            page.get_mut(self.kind.member()).and_then(Json::array_mut).ok_or(ServerError::Malformed)?;
        check_limit(self.entries.len() + self.skipped + entries.len(), MAX_ELEMENTS, "entries of a list")?;
        for entry in entries {
            match entry.as_raw().and_then(|definition| Entry::read(self.kind, definition)) {
                Some((name, entry)) if !self.entries.contains_key(&name) => {
                    self.entries.insert(name, entry);
                }
                Some(_) | None => self.skipped += 1,
            }
        }
        Ok(page.text("nextCursor").filter(|cursor| !cursor.is_empty()).map(Into::into))
    }
}

const fn check_limit(count: usize, limit: usize, unit: &'static str) -> Result<(), ServerError> {
    if count > limit { Err(ServerError::TooLarge { limit, unit }) } else { Ok(()) }
}
