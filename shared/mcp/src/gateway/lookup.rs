//! Finds what must be asked of servers before a request can be decided.
//!
//! A server's lists may depend on the client's capabilities, its user and the state of its session. So a client's list
//! is always fetched for it, and so is the list for an item that the gateway's copy lacks. Nothing of this is cached, which
//! makes all nodes answer alike.

use super::route::{named_item, naming_member};
use super::{Gateway, initialize};
use crate::access::ItemKind;
use crate::catalog::{ListState, ServerCatalog};
use crate::client::ClientMessage;
use crate::forward::ForwardedMethod;
use crate::handshake::ServerConnection;
use crate::headers::RequestHeaders;
use crate::listing::{ListFetch, ListKind, ListStep};
use crate::names::ServerName;
use crate::value::{Json, Object};

/// A server whose catalog is not enough for a request.
#[derive(Debug)]
pub struct Lookup {
    /// The server to ask.
    pub server: ServerName,
    /// The list to fetch; `None` if only the server's revision is unknown.
    pub kind: Option<ListKind>,
    /// The server's own name of the item that the request uses, if it uses one.
    pub item: Option<String>,
    /// The client's own session with the server.
    pub session: Option<ServerConnection>,
    capabilities: String,
}

impl Lookup {
    /// Starts the fetch of the list, as [`ListFetch::start`] does. `None` if there is none to fetch.
    pub fn start(&self, connection: ServerConnection, unique: u128) -> Option<ListStep> {
        Some(ListFetch::start_with(self.kind?, connection, unique, &self.capabilities))
    }
}

impl Gateway<'_> {
    /// The lookups for `message`. A call of a known tool has none.
    pub fn lookups(&self, headers: &RequestHeaders<'_>, message: &ClientMessage<'_>) -> Vec<Lookup> {
        let Some(method) = message.method().filter(|_method| message.is_request()) else { return Vec::new() };
        let mut params = match message.message.members.get("params") {
            Some(Json::Object(params)) => params.clone(),
            Some(_) | None => Object::default(),
        };
        let list = ListKind::parse(method, message.version);
        let mut lookups = if list.is_some()
            || matches!(method, "initialize" | "server/discover" | "subscriptions/listen")
        {
            self.visible_servers()
                .filter(|(server, _catalog)| list.is_none_or(|kind| self.access.reaches(kind.item(), server)))
                .filter_map(|server| lookup(server, list, None))
                .collect()
        } else {
            Vec::from_iter(
                ForwardedMethod::parse(method).and_then(|method| self.item_lookup(method, &mut params)),
            )
        };
        if lookups.is_empty() || method == "initialize" {
            return lookups;
        }
        if message.version.is_stateless() {
            let declared = initialize::declared_capabilities(&params).map(|all| Json::from(all).to_text());
            if let Some(declared) = declared.filter(|text| text.len() <= initialize::MAX_CAPABILITIES_BYTES) {
                for one in &mut lookups {
                    one.capabilities.clone_from(&declared);
                }
            }
        } else {
            let Ok(session) = self.session(headers) else { return Vec::new() };
            for one in &mut lookups {
                one.session = session.connection(&one.server);
            }
        }
        lookups
    }

    fn item_lookup(&self, method: ForwardedMethod, params: &mut Object<'_>) -> Option<Lookup> {
        if method.names_task() {
            let (server, id) = self.task(&params.text("taskId")?)?;
            return lookup(server, None, Some(&id));
        }
        let (kind, holder) = named_item(method, params).ok()?;
        let public = holder.text(naming_member(kind))?;
        let ((server, catalog), name) = self.allowed_item(kind, &public)?;
        let list = match kind {
            ItemKind::Tool => Some(ListKind::Tools),
            ItemKind::Prompt => Some(ListKind::Prompts),
            ItemKind::Resource => None,
        };
        lookup((server, catalog), list.filter(|list| !has_item(catalog, *list, &name)), Some(&*name))
    }
}

fn has_item(catalog: &ServerCatalog, list: ListKind, name: &str) -> bool {
    let ListState::Known(listing) = catalog.list_state(list) else { return false };
    listing
        .entries
        .get(name)
        .is_some_and(|entry| list != ListKind::Tools || catalog.is_approved(name, entry.digest))
}

fn lookup(
    (server, catalog): (&ServerName, &ServerCatalog),
    kind: Option<ListKind>,
    item: Option<&str>,
) -> Option<Lookup> {
    let kind = kind.filter(|kind| catalog.offers(*kind) != Some(false));
    (kind.is_some() || catalog.connected.is_none()).then(|| Lookup {
        server: server.clone(),
        kind,
        item: item.map(str::to_owned),
        session: None,
        capabilities: "{}".to_owned(),
    })
}
