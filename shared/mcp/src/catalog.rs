//! The catalog of one MCP server: its revision, its lists and its approved tools.
//!
//! Requests are decided from catalogs alone, so a client sees a tool only in the form whose digest was compared. For one
//! request, a copy may hold the lists that the server gives that client.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::digest::ToolDigest;
use super::handshake::ConnectedServer;
use super::listing::{ListKind, Listing};
use super::review::variant_name;

/// The approval policy for a server's tools. Clients see and call only approved tools.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ToolApproval {
    /// Every tool, in whatever form the server lists it.
    Any,
    /// The tools with these names and digests. A new or changed tool is hidden and refused.
    Pinned(Arc<BTreeMap<String, ToolDigest>>),
}

/// The last known state of a server.
#[derive(Clone, Debug)]
pub struct ServerCatalog {
    /// The operator's approvals.
    pub approval: ToolApproval,
    /// The result of the gateway's own handshake; `None` until the server is reached. Its session is never used for
    /// a client's request.
    pub connected: Option<ConnectedServer>,
    /// Whether the server is told about callers, so that no caller may get the gateway's copy of a list.
    pub is_personal: bool,
    /// Whether clients are offered the stateless revision even if the server lacks it.
    pub keeps_stateless: bool,
    listings: BTreeMap<ListKind, Listing>,
}

impl ServerCatalog {
    /// A server that has not been reached yet.
    pub const fn new(approval: ToolApproval) -> Self {
        Self {
            approval,
            connected: None,
            is_personal: false,
            keeps_stateless: false,
            listings: BTreeMap::new(),
        }
    }

    /// The lists that the server declares, which are the ones to fetch.
    pub fn offered_lists(&self) -> impl Iterator<Item = ListKind> {
        ListKind::ALL.into_iter().filter(|kind| self.offers(*kind) == Some(true))
    }

    /// The last fetched list of a kind.
    pub fn listing(&self, kind: ListKind) -> Option<&Listing> {
        self.listings.get(&kind)
    }

    /// Replaces the list of its kind.
    pub fn set_listing(&mut self, listing: Listing) {
        self.listings.insert(listing.kind, listing);
    }

    /// Forgets all lists.
    pub fn clear_listings(&mut self) {
        self.listings.clear();
    }

    /// The name, digest and JSON definition of each listed tool that is not approved in its present form.
    pub fn pending_tools(&self) -> impl Iterator<Item = (&str, ToolDigest, &str)> {
        let tools = self.listing(ListKind::Tools).into_iter().flat_map(|listing| listing.entries.iter());
        tools
            .filter(|(name, tool)| !self.is_approved(name, tool.digest))
            .map(|(name, tool)| (name.as_str(), tool.digest, &*tool.definition))
    }

    /// Whether this form of a tool is approved, under its name or as a variant.
    pub fn is_approved(&self, name: &str, digest: ToolDigest) -> bool {
        match &self.approval {
            ToolApproval::Any => true,
            ToolApproval::Pinned(digests) => {
                digests.get(name) == Some(&digest)
                    || digests.get(&variant_name(name, digest)) == Some(&digest)
            }
        }
    }

    pub(super) fn list_state(&self, kind: ListKind) -> ListState<'_> {
        match (self.offers(kind), self.listing(kind)) {
            (Some(true), Some(listing)) => ListState::Known(listing),
            (Some(false), _) => ListState::NotOffered,
            (Some(true), None) | (None, _) => ListState::Unavailable,
        }
    }

    /// `None` while the server is unreachable.
    pub(super) fn offers(&self, kind: ListKind) -> Option<bool> {
        let ConnectedServer { capabilities, description, .. } = self.connected.as_ref()?;
        Some(match kind {
            ListKind::Tools => capabilities.tools,
            ListKind::Tasks => description.capabilities().is_some_and(|declared| declared.has("tasks")),
            ListKind::Prompts => capabilities.prompts,
            ListKind::Resources | ListKind::ResourceTemplates => capabilities.resources,
        })
    }
}

pub(super) enum ListState<'a> {
    Known(&'a Listing),
    NotOffered,
    /// The server is unreachable, or the list has not been fetched.
    Unavailable,
}
