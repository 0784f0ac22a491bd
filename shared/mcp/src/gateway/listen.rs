//! The streams that a client opens for messages outside a request: the GET of a session, and `subscriptions/listen`.

use bytes::Bytes;

use super::{Decision, Gateway, Request};
use crate::access::ItemKind;
use crate::error::{INVALID_REQUEST, McpError, ReplyTo};
use crate::exchange::Peers;
use crate::handshake::ServerConnection;
use crate::jsonrpc::{self, MessageId};
use crate::names::ServerName;
use crate::relay::StreamRelay;
use crate::session::ClientSession;
use crate::signed::IdKind;
use crate::transport::{HttpMethod, UpstreamRequest};
use crate::value::{Json, Object};
use crate::version::ProtocolVersion;

const SUBSCRIPTION_ID: &str = "io.modelcontextprotocol/subscriptionId";

/// Each kind of item, with its member in a subscription's filter and the notification that its list has changed.
const LISTS: [(ItemKind, &str, &str); 3] = [
    (ItemKind::Tool, "toolsListChanged", "notifications/tools/list_changed"),
    (ItemKind::Prompt, "promptsListChanged", "notifications/prompts/list_changed"),
    (ItemKind::Resource, "resourcesListChanged", "notifications/resources/list_changed"),
];

/// The events that the gateway itself adds to a client's stream.
#[derive(Debug, Default)]
pub struct Listening {
    /// The event to send once the servers' streams are open.
    pub first: Option<Bytes>,
    /// The event to send when the gateway ends the stream.
    pub last: Option<Bytes>,
    /// The event to send when each of [`Gateway::fingerprints`] changes.
    pub on_change: [Option<Bytes>; 3],
    /// Set if the stream is the rest of a response, with which it ends.
    pub resumes: Option<ReplyTo>,
}

impl<'a> Gateway<'a> {
    pub(super) fn listen(
        &self,
        session: &ClientSession,
        client: ProtocolVersion,
        last_event: Option<&[u8]>,
    ) -> Result<Decision<'a>, McpError> {
        if let Some(id) = last_event {
            return self
                .resume(session, client, id)
                .ok_or_else(|| McpError::invalid_request("Last-Event-ID names no event of this session."));
        }
        let streams: Vec<_> = self
            .connections(session)
            .map(|(server, connection)| {
                let request = UpstreamRequest::new(HttpMethod::Get, &connection);
                (
                    server.clone(),
                    request.clone(),
                    StreamRelay::for_session(self.peers(server, connection, client), request),
                )
            })
            .collect();
        if streams.is_empty() {
            return Err(McpError::new(405, INVALID_REQUEST, "This session has no event stream."));
        }
        let on_change =
            LISTS.map(|(.., method)| Some(event(&jsonrpc::notification(method, Object::default()))));
        Ok(Decision::Listen(streams, Box::new(Listening { on_change, ..Listening::default() })))
    }

    fn resume(&self, session: &ClientSession, client: ProtocolVersion, id: &[u8]) -> Option<Decision<'a>> {
        let (server, position) = self.signer().verify(IdKind::Event, str::from_utf8(id).ok()?)?;
        let (server, _catalog) = self.visible_server(server)?;
        let (mut relay, reply_to) =
            StreamRelay::resumed(self.peers(server, session.connection(server)?, client), position)?;
        let (request, _pause) = relay.resumption()?;
        let listening = Listening { resumes: Some(reply_to), ..Listening::default() };
        Some(Decision::Listen(vec![(server.clone(), request, relay)], Box::new(listening)))
    }

    /// Passes to each stateless server its allowed part of the filter. The acknowledgement leaves out the rest.
    pub(super) fn subscribe(&self, mut request: Request<'_>) -> Result<Decision<'a>, McpError> {
        let mut wanted = request
            .params
            .take_object("notifications")
            .ok_or_else(|| McpError::invalid_params("`notifications` must be an object."))?;
        let items = self.subscribed_items(&mut wanted);
        let mut streams = Vec::new();
        for (server, catalog) in self.visible_servers() {
            let Some(known) =
                catalog.connected.as_ref().filter(|known| known.connection.version.is_stateless())
            else {
                continue;
            };
            let own = items
                .iter()
                .filter(|item| item.server == server)
                .map(|item| (item.member, item.own.as_str()));
            let filter = write_filter(&wanted, &|kind| self.access.reaches(kind, server), own.collect());
            if filter.is_empty() {
                continue;
            }
            let mut params = Object::default().with("notifications", filter);
            if let Some(meta) = request.params.get("_meta") {
                params.set("_meta", meta.clone());
            }
            let opening = known.connection.request(&request.id, "subscriptions/listen", params);
            let peers = self.peers(server, known.connection.clone(), request.version);
            streams.push((server.clone(), opening.clone(), StreamRelay::for_session(peers, opening)));
        }
        let honored = items.iter().filter(|item| streams.iter().any(|(server, ..)| server == item.server));
        let honored = write_filter(
            &wanted,
            &|_kind| true,
            honored.map(|item| (item.member, item.public.as_str())).collect(),
        );
        let acknowledgement = of_subscription(&request.id).with("notifications", honored);
        let listening = Listening {
            first: Some(event(&jsonrpc::notification(
                "notifications/subscriptions/acknowledged",
                acknowledgement,
            ))),
            last: Some(event(&jsonrpc::result(
                &request.id,
                of_subscription(&request.id).with("resultType", "complete"),
            ))),
            on_change: LISTS.map(|(_kind, member, method)| {
                wanted
                    .is_true(member)
                    .then(|| event(&jsonrpc::notification(method, of_subscription(&request.id))))
            }),
            resumes: None,
        };
        Ok(Decision::Listen(streams, Box::new(listening)))
    }

    /// The resources and tasks of a filter that the caller may use.
    fn subscribed_items(&self, wanted: &mut Object<'_>) -> Vec<SubscribedItem<'a>> {
        let mut items = Vec::new();
        for member in ["resourceSubscriptions", "taskIds"] {
            let Some(names) = wanted.get_mut(member).and_then(Json::array_mut) else { continue };
            for public in names.iter().filter_map(Json::as_str) {
                let found = if member == "taskIds" {
                    self.task(&public)
                } else {
                    self.allowed_item(ItemKind::Resource, &public)
                        .map(|(server, own)| (server, own.into_owned()))
                };
                if let Some(((server, _catalog), own)) = found {
                    items.push(SubscribedItem { member, server, own, public: public.into_owned() });
                }
            }
        }
        items
    }

    fn peers(&self, server: &ServerName, connection: ServerConnection, client: ProtocolVersion) -> Peers {
        let endpoint = self.endpoint.clone();
        let server = server.clone();
        let signer = self.signer();
        Peers { endpoint, server, connection, client, owns_session: true, min_log_severity: Some(0), signer }
    }
}

struct SubscribedItem<'a> {
    /// The member of the filter that lists the item.
    member: &'static str,
    server: &'a ServerName,
    own: String,
    public: String,
}

fn write_filter<'f>(
    wanted: &Object<'_>,
    allows: &dyn Fn(ItemKind) -> bool,
    items: Vec<(&'static str, &'f str)>,
) -> Object<'f> {
    let mut filter = Object::default();
    for (kind, member, _method) in LISTS {
        if wanted.is_true(member) && allows(kind) {
            filter.set(member, Json::Raw("true"));
        }
    }
    for (member, name) in items {
        match filter.get_mut(member).and_then(Json::array_mut) {
            Some(names) => names.push(name.into()),
            None => filter.set(member, Json::Array(vec![name.into()])),
        }
    }
    filter
}

fn of_subscription<'o>(id: &MessageId) -> Object<'o> {
    Object::default().with("_meta", Object::default().with(SUBSCRIPTION_ID, id.to_json()))
}

fn event(message: &Object<'_>) -> Bytes {
    message.write_event(&Bytes::new()).to_bytes()
}
