//! Translates a server's event stream for a client.
//!
//! Within the client's own session, the events of a response get ids by which the client can resume it at any node, and
//! a server's request reaches the client under an id that names the server. Otherwise the gateway answers the request.

use std::fmt;
use std::time::Duration;

use base::base64;
use bytes::Bytes;
use json::framing::sse::{EventAction, SseSplitter};

use super::error::{McpError, ReplyTo};
use super::exchange::{Exchange, Final, Outcome, Peers};
use super::forward::ForwardedMethod;
use super::jsonrpc::{self, Message, MessageId, MessageKind};
use super::listing::ListKind;
use super::names::Endpoint;
use super::resume::StreamPosition;
use super::signed::IdKind;
use super::transport::{self, Body, HttpMethod, UpstreamRequest};
use super::value::{Json, Object};
use super::{MAX_MESSAGE_BYTES, results, tasks, version};

/// Maximum number of a server's requests that the gateway answers on one stream.
const MAX_ANSWERS: usize = 1024;

/// Maximum length of the id of a server's request, in bytes. With its prefix it must be a valid id again.
const MAX_RELAYED_ID_BYTES: usize = 256;

/// The requests that a client with a session gets at the joined endpoint. `tasks/list` would show one server the tasks of
/// another.
const RELAYED_REQUESTS: [&str; 6] = [
    "tasks/get",
    "tasks/result",
    "tasks/cancel",
    "sampling/createMessage",
    "elicitation/create",
    "roots/list",
];

/// Replaces an event without a message, so that the client's connection is as active as the server's.
const KEEPALIVE: Bytes = Bytes::from_static(b":\n\n");

/// An effect of a server's stream.
#[derive(Debug)]
pub enum RelayEvent {
    /// Send this complete event to the client.
    ToClient(Body),
    /// This event has only an id. A client needs it to resume the stream, unless another event follows soon.
    Position(Bytes),
    /// Send this request to the stream's server, and ignore its response.
    ToServer(UpstreamRequest),
    /// The server's list has changed and should be fetched again.
    ListChanged(ListKind),
    /// The stream is over and nothing follows. A stream that answers no request ends with [`Outcome::Unknown`].
    Finished(Outcome),
}

/// Reads one stream of one server. Each event may have up to [`MAX_MESSAGE_BYTES`].
pub struct StreamRelay {
    splitter: SseSplitter,
    translator: Translator,
}

#[derive(Debug)]
struct Translator {
    source: StreamSource,
    answers: usize,
    position: StreamPosition,
    is_finished: bool,
}

#[derive(Debug)]
enum StreamSource {
    Request(Exchange),
    /// The messages that belong to no request, and the request that opens their stream.
    Session(Peers, Box<UpstreamRequest>),
}

impl StreamRelay {
    pub(super) fn for_request(exchange: Exchange) -> Self {
        Self::new(StreamSource::Request(exchange))
    }

    pub(super) fn for_session(peers: Peers, opening: UpstreamRequest) -> Self {
        Self::new(StreamSource::Session(peers, Box::new(opening)))
    }

    /// Continues a response after the event whose verified id is `position`.
    pub(super) fn resumed(peers: Peers, position: &str) -> Option<(Self, ReplyTo)> {
        let text = String::from_utf8(base64::decode_url(position).ok()?).ok()?;
        let mut lines = text.split('\n');
        let method = ForwardedMethod::parse(lines.next()?)?;
        let id = MessageId::read(&Json::Raw(lines.next()?))?;
        let mut relay =
            Self::for_request(Exchange { peers, method, client_id: id.clone(), sent_id: id.clone() });
        relay.translator.position.last_id = Some(lines.next()?.to_owned());
        Some((relay, ReplyTo(Some(id))))
    }

    /// The request that continues a stream that has ended early, and the pause that the server wants before it.
    pub fn resumption(&mut self) -> Option<(UpstreamRequest, Option<Duration>)> {
        self.splitter = SseSplitter::new(MAX_MESSAGE_BYTES);
        self.translator.answers = 0;
        let position = &self.translator.position;
        let connection = &self.translator.peers().connection;
        let resumed = position
            .resume(UpstreamRequest::new(HttpMethod::Get, connection))
            .filter(|_request| !connection.version.is_stateless());
        let request = match &self.translator.source {
            StreamSource::Request(_) => resumed?,
            // Some servers send nothing new on a resumed stream of this kind, so only those that ask to be polled get one.
            StreamSource::Session(_, opening) => resumed
                .filter(|_request| position.retry.is_some())
                .unwrap_or_else(|| UpstreamRequest::clone(opening)),
        };
        Some((request, position.retry))
    }

    fn new(source: StreamSource) -> Self {
        let translator =
            Translator { source, answers: 0, position: StreamPosition::default(), is_finished: false };
        Self { splitter: SseSplitter::new(MAX_MESSAGE_BYTES), translator }
    }

    /// Reads the next bytes of the stream.
    pub fn push(&mut self, read: &Bytes, mut out: impl FnMut(RelayEvent)) {
        let translator = &mut self.translator;
        if translator.is_finished {
            return;
        }
        let inspect = |event: &[u8]| {
            let mut id = translator.position.observe(event).then(|| translator.id_line()).flatten();
            translator.event(event, read, &mut |effect| out(with_id(effect, &mut id)));
            if translator.is_finished { EventAction::Stop } else { EventAction::Drop }
        };
        if self.splitter.push(read, inspect, drop).is_err() {
            translator.abort(&mut out);
        }
    }

    /// Ends the stream after its last byte, a failure or a timeout. A request without a response gets an error, so that
    /// each stream reports [`RelayEvent::Finished`] exactly once.
    pub fn finish(mut self, mut out: impl FnMut(RelayEvent)) {
        if !self.translator.is_finished {
            self.translator.abort(&mut out);
        }
    }
}

impl fmt::Debug for StreamRelay {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StreamRelay").field("translator", &self.translator).finish_non_exhaustive()
    }
}

impl Translator {
    const fn peers(&self) -> &Peers {
        match &self.source {
            StreamSource::Request(exchange) => &exchange.peers,
            StreamSource::Session(peers, _) => peers,
        }
    }

    /// The field `id` for the last event, if the client can resume the stream.
    fn id_line(&self) -> Option<String> {
        let StreamSource::Request(Exchange { peers, method, client_id, .. }) = &self.source else {
            return None;
        };
        let last = self.position.last_id.as_ref().filter(|_id| peers.owns_session)?;
        let position =
            base64::encode_url(format!("{}\n{}\n{last}", method.as_str(), client_id.to_json().to_text()));
        Some(format!("id: {}\n", peers.signer.sign(IdKind::Event, &peers.server, &position)?))
    }

    fn event(&mut self, event: &[u8], read: &Bytes, out: &mut impl FnMut(RelayEvent)) {
        let Some(payload) = transport::event_payload(event) else {
            return out(RelayEvent::ToClient(KEEPALIVE.into()));
        };
        let Some(mut message) = Message::from_server(&payload) else { return self.abort(out) };
        if let Some(params) = message.members.object_mut("params") {
            tasks::sign_related(self.peers(), params);
        }
        let is_single = self.peers().endpoint != Endpoint::Joined;
        match (&message.kind, &self.source) {
            (MessageKind::Notification { method }, _) => {
                let changed = changed_lists(method);
                changed.iter().for_each(|kind| out(RelayEvent::ListChanged(*kind)));
                // A stateless client gets these only on the stream on which it asked for them.
                let is_told = !self.peers().client.is_stateless() || self.peers().owns_session;
                if (changed.is_empty() || is_told)
                    && translate_notification(self.peers(), method, &mut message.members).is_some()
                {
                    out(RelayEvent::ToClient(message.members.write_event(read)));
                }
            }
            (MessageKind::Request { id, method }, _) => match relayed_id(self.peers(), id) {
                Some(id) if RELAYED_REQUESTS.contains(&&**method) || (is_single && method != "ping") => {
                    out(RelayEvent::ToClient(message.members.with("id", id).write_event(read)));
                }
                Some(_) | None => self.answer(id, method, out),
            },
            // Some servers replay the answers to other requests too.
            (
                MessageKind::Result { id } | MessageKind::Error { id: Some(id), .. },
                StreamSource::Request(exchange),
            ) if *id != exchange.sent_id && self.position.last_id.is_some() => {}
            (MessageKind::Result { .. } | MessageKind::Error { .. }, StreamSource::Request(exchange)) => {
                let (message, outcome) = exchange.translate(message);
                self.end(Some(message), outcome, read, out);
            }
            (MessageKind::Result { .. } | MessageKind::Error { .. }, StreamSource::Session(..)) => {}
        }
    }

    /// Answers a server's request in place of the client. A stateless server has no requests.
    fn answer(&mut self, id: &MessageId, method: &str, out: &mut impl FnMut(RelayEvent)) {
        self.answers += 1;
        let connection = &self.peers().connection;
        if self.answers > MAX_ANSWERS || connection.version.is_stateless() {
            return self.abort(out);
        }
        let refusal = "The gateway cannot pass this request to its client.";
        let refusal = McpError::method_not_found(connection.version, refusal).answering(Some(id));
        let message =
            if method == "ping" { jsonrpc::result(id, Object::default()) } else { refusal.to_message() };
        out(RelayEvent::ToServer(UpstreamRequest::post(connection, &message, &Bytes::new())));
    }

    fn abort(&mut self, out: &mut impl FnMut(RelayEvent)) {
        let error = match &self.source {
            StreamSource::Request(exchange) => Some(Err(exchange.lost())),
            StreamSource::Session(..) => None,
        };
        self.end(error, Outcome::Unknown, &Bytes::new(), out);
    }

    fn end(
        &mut self,
        last: Option<Final<'_>>,
        outcome: Outcome,
        read: &Bytes,
        out: &mut impl FnMut(RelayEvent),
    ) {
        match last {
            Some(Ok(message)) => out(RelayEvent::ToClient(message.write_event(read))),
            Some(Err(error)) => out(RelayEvent::ToClient(error.to_message().write_event(read))),
            None => {}
        }
        self.is_finished = true;
        out(RelayEvent::Finished(outcome));
    }
}

/// Gives an event for the client its `id` field.
fn with_id(effect: RelayEvent, id: &mut Option<String>) -> RelayEvent {
    let RelayEvent::ToClient(mut event) = effect else { return effect };
    match id.take() {
        Some(id) if event.last == KEEPALIVE => return RelayEvent::Position(format!("{id}data: \n\n").into()),
        Some(id) => event.leading.insert(0, id.into()),
        None => {}
    }
    RelayEvent::ToClient(event)
}

/// The lists that a notification invalidates.
fn changed_lists(method: &str) -> &'static [ListKind] {
    match method {
        "notifications/tools/list_changed" => &[ListKind::Tools],
        "notifications/prompts/list_changed" => &[ListKind::Prompts],
        "notifications/resources/list_changed" => &[ListKind::Resources, ListKind::ResourceTemplates],
        _other => &[],
    }
}

/// Edits a notification for the client. `None` if the client does not get it.
fn translate_notification(peers: &Peers, method: &str, members: &mut Object<'_>) -> Option<()> {
    let params = members.object_mut("params");
    match method {
        "notifications/message" => {
            (version::log_severity(&params?.text("level")?)? >= peers.min_log_severity?).then_some(())
        }
        "notifications/cancelled" => {
            let params = params?;
            params.set("requestId", relayed_id(peers, &MessageId::read(params.get("requestId")?)?)?);
            Some(())
        }
        "notifications/resources/updated" => {
            results::prefix_uri(peers, params.filter(|_params| peers.owns_session)?);
            Some(())
        }
        "notifications/elicitation/complete" => peers.owns_session.then_some(()),
        "notifications/tasks/status" | "notifications/tasks" => {
            results::translate_task_state(peers, params.filter(|_params| peers.owns_session)?);
            Some(())
        }
        "notifications/subscriptions/acknowledged" => None,
        _progress_or_unknown => Some(()),
    }
}

/// The id under which the client sees a server's request: `SERVER:n:NUMBER` or `SERVER:s:STRING`. `None` if the client
/// cannot answer the request.
fn relayed_id(peers: &Peers, id: &MessageId) -> Option<Json<'static>> {
    let server = (peers.owns_session && !peers.client.is_stateless()).then_some(&peers.server)?;
    match id {
        MessageId::Number(number) => Some(format!("{server}:n:{number}").into()),
        MessageId::Text(text) => {
            (text.len() <= MAX_RELAYED_ID_BYTES).then(|| format!("{server}:s:{text}").into())
        }
    }
}

/// The server's name and its own id of the request that a client answers.
pub(super) fn resolve_request_id(relayed: &MessageId) -> Option<(&str, MessageId)> {
    let MessageId::Text(text) = relayed else { return None };
    let (server, id) = text.split_once(':')?;
    match id.split_once(':')? {
        ("n", number) => Some((server, MessageId::Number(number.parse().ok()?))),
        ("s", text) => Some((server, MessageId::Text(text.into()))),
        _other => None,
    }
}
