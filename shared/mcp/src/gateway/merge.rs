//! Merges the servers' lists into the one that a caller may see.
//!
//! Entries are ordered by server and name, and a cursor names the last entry of its page. So any node can serve the next
//! page, and no entry is repeated or skipped because another came or went. Every list is `private`: even one from which
//! nothing was removed must not reach a caller with other allow-lists.

use std::ops::Bound::{self, Excluded, Unbounded};
use std::time::Duration;

use base::base64;

use super::{Gateway, Request};
use crate::access::ItemKind;
use crate::catalog::ListState;
use crate::error::McpError;
use crate::listing::{Entry, ListKind, MAX_TTL};
use crate::names::ServerName;
use crate::signed::IdKind;
use crate::transport::Reply;
use crate::value::{Json, Object};
use crate::version::ProtocolVersion;

/// Maximum number of entries of a page. It is high because some clients read only the first page.
const MAX_PAGE_ENTRIES: usize = 1000;

/// A page ends with the entry that takes it past this size in bytes.
const FULL_PAGE_BYTES: usize = 2 << 20;

/// Maximum length of a cursor, in bytes. It holds the longest URI.
const MAX_CURSOR_BYTES: usize = 8192;

/// The last entry of a page.
struct Cursor {
    server: ServerName,
    name: String,
}

impl Cursor {
    fn encode(server: &ServerName, name: &str) -> String {
        base64::encode_url(format!("{server}/{name}"))
    }

    fn decode(text: &str) -> Option<Self> {
        (text.len() <= MAX_CURSOR_BYTES).then_some(())?;
        let decoded = String::from_utf8(base64::decode_url(text).ok()?).ok()?;
        let (server, name) = decoded.split_once('/')?;
        Some(Self { server: server.parse().ok()?, name: name.to_owned() })
    }

    /// The start of the next page in the list of `server`; `None` if that list is over.
    fn start(&self, server: &ServerName) -> Option<Bound<&str>> {
        (*server >= self.server)
            .then(|| if *server == self.server { Excluded(&*self.name) } else { Unbounded })
    }
}

impl<'a> Gateway<'a> {
    pub(super) fn merge(&self, kind: ListKind, request: &Request<'_>) -> Result<Reply, McpError> {
        let cursor = request.params.has("cursor").then(|| {
            let cursor = request.params.text("cursor").and_then(|text| Cursor::decode(&text));
            cursor.ok_or_else(|| McpError::invalid_params("The cursor is not one of this list."))
        });
        let cursor = cursor.transpose()?;
        let mut page = Vec::new();
        let mut bytes = 0;
        let mut last = None;
        let mut result = Object::default();
        for (server, name, entry) in self.entries(kind, cursor.as_ref()) {
            if let Some((server, name)) =
                last.filter(|_| page.len() == MAX_PAGE_ENTRIES || bytes > FULL_PAGE_BYTES)
            {
                result.set("nextCursor", Cursor::encode(server, name));
                break;
            }
            page.extend(
                definition(entry, request.version)
                    .and_then(|members| self.rename(kind, server, (name, entry), members))
                    .map(Json::from),
            );
            (bytes, last) = (bytes + entry.definition.len(), Some((server, name)));
        }
        result.set(kind.member(), Json::Array(page));
        if request.version.is_stateless() {
            result.set("ttlMs", Json::Integer(self.ttl(kind).as_millis().try_into().unwrap_or(0)));
            result.set("cacheScope", "private");
        }
        Ok(request.answer(result))
    }

    /// Gives an entry the names under which the client uses it.
    fn rename<'e>(
        &self,
        kind: ListKind,
        server: &ServerName,
        (name, entry): (&str, &Entry),
        mut members: Object<'e>,
    ) -> Option<Object<'e>> {
        let rename_page = |holder: &mut Object<'e>, key: &'static str| {
            if let Some(uri) = holder.text(key) {
                holder.set(key, self.endpoint.public_name(ItemKind::Resource, server, &uri));
            }
        };
        if entry.has_app
            && let Some(meta) = members.object_mut("_meta")
        {
            rename_page(meta, "ui/resourceUri");
            rename_page(meta, "openai/outputTemplate");
            if let Some(ui) = meta.object_mut("ui") {
                rename_page(ui, "resourceUri");
            }
        }
        let public = if kind == ListKind::Tasks {
            self.signer().sign(IdKind::Task, server, name)?
        } else {
            self.endpoint.public_name(kind.item(), server, name)
        };
        Some(members.with(kind.key(), public))
    }

    /// Numbers that change with the caller's tools, prompts and resources.
    pub fn fingerprints(&self) -> [u64; 3] {
        let of = |kind| {
            self.entries(kind, None).map(|(.., entry)| entry.digest.short()).fold(0, u64::wrapping_add)
        };
        [
            of(ListKind::Tools),
            of(ListKind::Prompts),
            of(ListKind::Resources) ^ of(ListKind::ResourceTemplates),
        ]
    }

    /// The allowed and approved entries after `cursor`.
    fn entries(
        &self,
        kind: ListKind,
        cursor: Option<&Cursor>,
    ) -> impl Iterator<Item = (&'a ServerName, &'a str, &'a Entry)> {
        let access = self.access;
        let lists = self.visible_servers().filter_map(move |(server, catalog)| {
            let ListState::Known(listing) = catalog.list_state(kind) else { return None };
            let start = cursor.map_or(Some(Unbounded), |cursor| cursor.start(server))?;
            let entries = listing.entries.range::<str, _>((start, Unbounded)).filter(move |(name, entry)| {
                (kind == ListKind::Tasks || access.allows(kind.item(), server, name))
                    && (kind != ListKind::Tools || catalog.is_approved(name, entry.digest))
            });
            Some(entries.map(move |(name, entry)| (server, name.as_str(), entry)))
        });
        lists.flatten()
    }

    /// The time until the first of the merged lists expires. It is zero while one is missing, so that the client asks
    /// again.
    fn ttl(&self, kind: ListKind) -> Duration {
        let servers =
            self.visible_servers().filter(|(server, _catalog)| self.access.reaches(kind.item(), server));
        let remaining = servers.map(|(_server, catalog)| match catalog.list_state(kind) {
            ListState::Known(listing) => listing.expires().since(self.now),
            ListState::NotOffered => MAX_TTL,
            ListState::Unavailable => Duration::ZERO,
        });
        remaining.fold(MAX_TTL, Duration::min)
    }
}

/// The members of an entry for a client. Before the stateless revision, an output schema had to describe an object.
fn definition(entry: &Entry, client: ProtocolVersion) -> Option<Object<'_>> {
    let mut members = Object::parse(entry.repaired.as_ref().unwrap_or(&entry.definition))?;
    let describes_object =
        |schema: &Json<'_>| Some(Object::parse(schema.as_raw()?)?.text("type")? == "object");
    if !client.is_stateless() && members.get("outputSchema").and_then(describes_object) != Some(true) {
        members.remove("outputSchema");
    }
    Some(members)
}
