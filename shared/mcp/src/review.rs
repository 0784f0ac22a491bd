//! The items that need an approval but are not in the gateway's copy of a server's tools: its instructions, and the tools
//! that it offers only to some clients or users. A further form of a tool is approved under the name `TOOL@DIGITS`.

use std::collections::BTreeMap;
use std::time::Duration;

use base::WallMs;

use super::catalog::{ServerCatalog, ToolApproval};
use super::digest::ToolDigest;
use super::handshake::ConnectedServer;
use super::listing::{ListKind, Listing};

/// The name under which a server's instructions are approved.
const INSTRUCTIONS: &str = "@instructions";

/// Limits of the items that are kept for one server.
const MAX_ITEMS: usize = 1024;
const MAX_BYTES: usize = 4 << 20;

/// An item that no client has been offered for this long is forgotten.
const RETENTION: Duration = Duration::from_secs(7 * 24 * 3_600);

/// The definitions that one server has shown to clients, for operators to review.
#[derive(Debug, Default)]
pub struct SeenTools {
    items: BTreeMap<(String, ToolDigest), (String, WallMs)>,
    bytes: usize,
}

impl SeenTools {
    /// Keeps the tools of `listing` that `catalog` lacks. Returns whether any is new.
    pub fn add_tools(&mut self, catalog: &ServerCatalog, listing: &Listing, now: WallMs) -> bool {
        let before = self.items.len();
        for (name, digest, definition) in listing.entries() {
            if catalog.digest_of(name) != Some(digest) {
                self.add(name, digest, definition, now);
            }
        }
        self.items.len() > before
    }

    /// Keeps the instructions of a handshake.
    pub fn add_instructions(&mut self, catalog: &ServerCatalog, connected: &ConnectedServer, now: WallMs) {
        if let Some((digest, definition)) = instructions_item(connected)
            && (catalog.is_personal || catalog.digest_of(INSTRUCTIONS) != Some(digest))
        {
            self.add(INSTRUCTIONS, digest, &definition, now);
        }
    }

    /// Whether a client has been offered a tool of this name.
    pub fn has(&self, name: &str) -> bool {
        self.items.keys().any(|(known, _digest)| known == name)
    }

    /// Forgets the items that have not been seen for a week.
    pub fn expire(&mut self, now: WallMs) {
        self.items.retain(|_key, (_definition, seen)| now.since(*seen) < RETENTION);
        self.bytes = self.items.values().map(|(definition, _seen)| definition.len()).sum();
    }

    /// The name for approvals, the digest and the JSON definition of each item beyond the tools of `catalog`.
    pub fn beyond(&self, catalog: &ServerCatalog) -> Vec<(String, ToolDigest, String)> {
        let own = catalog.connected.as_ref().and_then(instructions_item);
        let mut all =
            Vec::from_iter(own.map(|(digest, definition)| (INSTRUCTIONS.to_owned(), digest, definition)));
        let mut previous = None;
        for ((name, digest), (definition, _seen)) in &self.items {
            let listed = catalog.digest_of(name);
            let is_first = previous.replace(name) != Some(name);
            let approved = match &catalog.approval {
                ToolApproval::Pinned(digests) => digests.get(name).copied(),
                ToolApproval::Any => None,
            };
            let approved = approved.filter(|known| self.items.contains_key(&(name.clone(), *known)));
            let is_main = listed.or(approved).map_or(is_first, |main| main == *digest);
            if listed != Some(*digest) {
                all.push((
                    if is_main { name.clone() } else { variant_name(name, *digest) },
                    *digest,
                    definition.clone(),
                ));
            }
        }
        all
    }

    fn add(&mut self, name: &str, digest: ToolDigest, definition: &str, now: WallMs) {
        let key = (name.to_owned(), digest);
        if let Some((_definition, seen)) = self.items.get_mut(&key) {
            *seen = now;
        } else if self.items.len() < MAX_ITEMS && self.bytes + definition.len() <= MAX_BYTES {
            self.bytes += definition.len();
            self.items.insert(key, (definition.to_owned(), now));
        }
    }
}

impl ServerCatalog {
    /// The instructions of a handshake with this server, if they are approved.
    pub(super) fn instructions<'c>(&self, connected: &'c ConnectedServer) -> Option<&'c str> {
        let (digest, _definition) = instructions_item(connected)?;
        connected.description.instructions.as_deref().filter(|_text| self.is_approved(INSTRUCTIONS, digest))
    }

    fn digest_of(&self, name: &str) -> Option<ToolDigest> {
        if name == INSTRUCTIONS {
            return Some(instructions_item(self.connected.as_ref()?)?.0);
        }
        Some(self.listing(ListKind::Tools)?.entries.get(name)?.digest)
    }
}

pub(super) fn variant_name(name: &str, digest: ToolDigest) -> String {
    format!("{name}@{:08x}", digest.short() >> 32)
}

/// Instructions in the form of a tool's definition. It has no schema, so no tool has the same digest.
fn instructions_item(connected: &ConnectedServer) -> Option<(ToolDigest, String)> {
    let text = connected.description.instructions.as_deref()?;
    let definition = serde_json::json!({"name": INSTRUCTIONS, "description": text}).to_string();
    Some((ToolDigest::of(&definition)?, definition))
}
