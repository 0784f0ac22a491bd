//! Allow-lists of tools, prompts and resources.
//!
//! A pattern is `SERVER/NAME`, with the server's own name or URI of the item, so it means the same at both endpoints.
//! `SERVER` may be `*`, and `NAME` may end with `*`. No other wildcard exists: a suffix such as `*.md` would match any
//! URI with the fragment `#.md`.

use std::borrow::Cow;

use wire::catalog::policy::mcp::McpAccess;

use super::names::ServerName;

/// Maximum number of patterns of an allow-list.
const MAX_PATTERNS: usize = 1024;

/// Maximum length of a tool's or a prompt's name without its prefix, in bytes.
const MAX_NAME_BYTES: usize = 256;

/// Maximum length of a URI or a URI template without its prefix, in bytes.
const MAX_URI_BYTES: usize = 4096;

/// Maximum number of times that a URI may be percent-encoded.
const MAX_ENCODINGS: usize = 3;

/// The kind of item that a pattern of an allow-list covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::VariantArray)]
pub enum ItemKind {
    /// Tools, by name.
    Tool,
    /// Prompts and the completions of their arguments, by name.
    Prompt,
    /// Resources by URI. A template and its completions are allowed if a pattern covers all URIs that start like it.
    Resource,
}

impl ItemKind {
    pub(super) const ALL: [Self; 3] = base::variants();

    /// Maximum length of an item's name or URI, in bytes.
    pub(super) const fn max_bytes(self) -> usize {
        match self {
            Self::Tool | Self::Prompt => MAX_NAME_BYTES,
            Self::Resource => MAX_URI_BYTES,
        }
    }
}

/// Validates the patterns of one tenant, app or key as they are added.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AllowList(pub(super) McpAccess);

/// A pattern cannot be added to an [`AllowList`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AllowListError {
    #[error("a pattern is SERVER/NAME, where SERVER is a server's name or `*`")]
    Form,
    #[error("a name may have `*` only at its end")]
    Wildcard,
    #[error("a resource's pattern cannot be a template; end it with `*` before the first variable")]
    Template,
    #[error("a name may have at most {0} bytes")]
    TooLong(usize),
    #[error("an allow-list may have at most {MAX_PATTERNS} patterns")]
    TooMany,
}

impl AllowList {
    /// Adds a pattern such as `github/get_*` or `docs/file:///public/*`.
    ///
    /// # Errors
    /// [`AllowListError`]; the list is unchanged.
    pub fn allow(&mut self, kind: ItemKind, pattern: &str) -> Result<(), AllowListError> {
        let parts = pattern.split_once('/').filter(|(_server, name)| !name.is_empty());
        let (server, name) = parts.ok_or(AllowListError::Form)?;
        if server != "*" && server.parse::<ServerName>().is_err() {
            return Err(AllowListError::Form);
        }
        let name = name.trim_suffix('*');
        let McpAccess { tools, prompts, resources } = &mut self.0;
        if name.contains('*') {
            Err(AllowListError::Wildcard)
        } else if kind == ItemKind::Resource && name.contains('{') {
            Err(AllowListError::Template)
        } else if name.len() > kind.max_bytes() {
            Err(AllowListError::TooLong(kind.max_bytes()))
        } else if tools.len() + prompts.len() + resources.len() == MAX_PATTERNS {
            Err(AllowListError::TooMany)
        } else {
            let patterns = match kind {
                ItemKind::Tool => tools,
                ItemKind::Prompt => prompts,
                ItemKind::Resource => resources,
            };
            patterns.push(pattern.to_owned());
            Ok(())
        }
    }
}

/// A caller's permissions: the intersection of its allow-lists.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Access<'a> {
    /// A tenant without a list may use nothing.
    pub tenant: Option<&'a McpAccess>,
    /// An app without a list may use what its tenant may.
    pub app: Option<&'a McpAccess>,
    /// A key without a list may use what its app may.
    pub key: Option<&'a McpAccess>,
}

impl Access<'_> {
    /// Whether the caller may list and use the item that `server` calls `name`. A URI that may refer to a parent
    /// directory is never allowed.
    pub fn allows(&self, kind: ItemKind, server: &ServerName, name: &str) -> bool {
        let matches = |pattern: &str| {
            pattern.strip_suffix('*').map_or(name == pattern, |prefix| name.starts_with(prefix))
        };
        name.len() <= kind.max_bytes()
            && self.all_lists(|list| name_patterns(list, kind, server).any(matches))
            && (kind != ItemKind::Resource || !may_traverse(name.as_bytes()))
    }

    /// Whether each of the caller's lists has a pattern of this kind for `server`.
    pub(super) fn reaches(&self, kind: ItemKind, server: &ServerName) -> bool {
        self.all_lists(|list| name_patterns(list, kind, server).next().is_some())
    }

    fn all_lists(&self, test: impl Fn(&McpAccess) -> bool) -> bool {
        self.tenant.is_some_and(&test) && self.app.is_none_or(&test) && self.key.is_none_or(&test)
    }
}

/// The `NAME` of each pattern that applies to `server`.
fn name_patterns<'a>(
    list: &'a McpAccess,
    kind: ItemKind,
    server: &'a ServerName,
) -> impl Iterator<Item = &'a str> {
    let patterns = match kind {
        ItemKind::Tool => &list.tools,
        ItemKind::Prompt => &list.prompts,
        ItemKind::Resource => &list.resources,
    };
    patterns.iter().filter_map(|pattern| {
        pattern.strip_prefix(server.as_str()).or_else(|| pattern.strip_prefix('*'))?.strip_prefix('/')
    })
}

/// Whether a server might resolve `uri` to something outside its prefix, after any percent-decoding. URL parsers read a
/// backslash as a slash, and drop tabs, line breaks and final spaces.
fn may_traverse(uri: &[u8]) -> bool {
    let mut text = Cow::Borrowed(uri);
    for _round in 0..=MAX_ENCODINGS {
        let is_parent = |segment: &[u8]| segment.iter().filter(|byte| **byte > b' ').eq(b"..");
        if text.split(|byte| b"/\\?#;&=:\0".contains(byte)).any(is_parent) {
            return true;
        }
        match percent_decode(&text) {
            Some(decoded) => text = decoded.into(),
            None => return false,
        }
    }
    true
}

/// Decodes the valid escapes of `text` and drops its tabs and line breaks. `None` if that changes nothing.
fn percent_decode(text: &[u8]) -> Option<Vec<u8>> {
    let parts = text.split(|byte| b"\t\r\n".contains(byte));
    let decoded: Vec<u8> = parts.flat_map(percent_encoding::percent_decode).collect();
    (decoded.len() < text.len()).then_some(decoded)
}
