//! The event stream of a client's session or subscription, which joins those of its servers.

use std::sync::Arc;

use base::{Code, KeyHash};
use bytes::Bytes;
use edge_front::identity::Caller;
use edge_front::ingress::{BodyEnd, ResponseBody};
use edge_front::rejection::Rejection;
use edge_route::destination::Clearance;
use futures_util::StreamExt as _;
use futures_util::future::join_all;
use futures_util::stream::{self, BoxStream};
use http::Response;
use mcp::{Endpoint, Gateway, Listening, ServerName, StreamRelay, UpstreamRequest};

use super::identity::forwarding;
use super::reply::{self, McpResult};
use super::stream::{KEEP_ALIVE, ServerStream};
use super::{McpRequest, SERVER_WAIT, access, is_offered};
use crate::mcp_servers::link::ServerLink;
use crate::services::Edge;

impl McpRequest<'_> {
    /// The stream ends when the node drains, and when the caller's permissions or a server's `forward` change. The client
    /// then opens another.
    pub(super) async fn listen(
        &mut self,
        mut streams: Vec<(ServerName, UpstreamRequest, StreamRelay)>,
        listening: Listening,
        endpoint: &Endpoint,
    ) -> McpResult<Response<ResponseBody>> {
        let Listening { first, last, on_change, resumes } = listening;
        streams.retain(|(server, ..)| resumes.is_some() || !self.has_limited_keys(server));
        let edge = Arc::clone(self.edge);
        let slots = edge
            .mcp
            .listening
            .for_tenant(&self.request.caller.principal().tenant)
            .reserve(streams.len().max(1));
        // After this status a client goes on without the stream.
        let slots = slots.ok().filter(|_| first.is_some() || !streams.is_empty()).ok_or_else(|| {
            Rejection::new(Code::MethodNotAllowed, "No event stream is available for this session.")
                .allow("POST, DELETE")
        })?;
        let is_permitted = self.permission_check(streams.iter().map(|(server, ..)| server.clone()).collect());
        let mut opened = Vec::new();
        for (server, request, relay) in streams {
            let link = self.link(&server);
            opened.push((ServerStream::requested(&link, request, relay, resumes.is_some()), link));
        }
        let mut connecting = Vec::new();
        for (stream, _link) in &mut opened {
            connecting.push(stream.connect());
        }
        drop(edge.host.timeout(SERVER_WAIT, join_all(connecting)).await);
        let mut events = stream::select_all(opened.into_iter().map(events_of));
        let guard = self.guard("");
        let mut lists = ListWatcher {
            caller: self.request.caller.clone(),
            endpoint: endpoint.clone(),
            on_change,
            known: [0; 3],
        };
        lists.known = lists.fingerprints(&edge);
        Ok(reply::event_stream(ResponseBody::streaming(
            &self.edge.node.stall_monitor,
            move |sender| async move {
                let _slots = slots;
                let mut due = edge.host.now() + edge.node.limits.keep_alive;
                sender.send(first.unwrap_or(KEEP_ALIVE)).await;
                loop {
                    let next = tokio::select! {
                        biased;
                        () = edge.node.draining.requested() => break,
                        () = edge.host.sleep_until(due) => None,
                        event = events.next(), if !events.is_empty() => event,
                    };
                    if !is_permitted() || (resumes.is_some() && events.is_empty()) {
                        break;
                    }
                    let Some(event) = next else {
                        due = edge.host.now() + edge.node.limits.keep_alive;
                        sender.send(lists.changes(&edge)).await;
                        continue;
                    };
                    match (guard.filter_event(event).await, &resumes) {
                        (Ok(event), _) => {
                            sender.send(event).await;
                        }
                        (Err(blocked), Some(reply_to)) => {
                            sender.send(reply_to.refusal(blocked.code(), blocked.message()).event()).await;
                            break;
                        }
                        // This message answers no request, so it is left out.
                        (Err(_blocked), None) => {}
                    }
                }
                sender.send(last.unwrap_or(KEEP_ALIVE)).await;
                BodyEnd::Complete
            },
        )))
    }

    /// Whether an idle stream would take a slot of a provider key from tool calls.
    fn has_limited_keys(&self, server: &ServerName) -> bool {
        let catalog = self.request.caller.snapshot().catalog();
        let provider = catalog
            .models
            .get(server.as_str())
            .and_then(|model| catalog.providers.get(model.provider.as_ref()?));
        provider.is_some_and(|provider| provider.keys.iter().any(|key| key.concurrency.is_some()))
    }

    /// Returns a test of whether the caller still has the permissions that it has now.
    fn permission_check(&self, servers: Vec<ServerName>) -> impl Fn() -> bool + use<> {
        let edge = Arc::clone(self.edge);
        let before = self.request.caller.clone();
        let connection = Arc::clone(&self.request.arrival.connection);
        let key = self.request.arrival.key;
        let token = self.request.arrival.token.clone();
        let clearance = Clearance::of(&before, None);
        move || {
            edge.authenticate(edge.token_verifier.confirm(key, token.as_ref()), &connection).is_ok_and(
                |now| {
                    access(&now) == access(&before)
                        && now.principal().tenant_id == before.principal().tenant_id
                        && clearance.check(&now).is_ok()
                        && now.residency() == before.residency()
                        && servers.iter().all(|server| {
                            is_offered(&now, server)
                                && forwarding(&now, server) == forwarding(&before, server)
                        })
                },
            )
        }
    }
}

/// Announces the changes of lists that no server announces, such as an approval.
struct ListWatcher {
    caller: Caller,
    endpoint: Endpoint,
    on_change: [Option<Bytes>; 3],
    known: [u64; 3],
}

impl ListWatcher {
    /// A keep-alive, followed by a notification for each list that has changed since the last call.
    fn changes(&mut self, edge: &Edge) -> Bytes {
        let current = self.fingerprints(edge);
        let mut events = KEEP_ALIVE.to_vec();
        for ((known, current), event) in self.known.iter_mut().zip(current).zip(&self.on_change) {
            if std::mem::replace(known, current) != current {
                events.extend_from_slice(event.as_deref().unwrap_or_default());
            }
        }
        events.into()
    }

    fn fingerprints(&self, edge: &Edge) -> [u64; 3] {
        let servers = edge.mcp.catalogs();
        let session_keys = edge.mcp.session_keys();
        let gateway = Gateway {
            endpoint: &self.endpoint,
            servers: &servers,
            is_offered: &|server| is_offered(&self.caller, server),
            access: access(&self.caller),
            caller: &KeyHash([0; 32]),
            session_keys: &session_keys,
            now: edge.host.wall(),
        };
        gateway.fingerprints()
    }
}

fn events_of(opened: (ServerStream, ServerLink)) -> BoxStream<'static, Bytes> {
    stream::unfold(opened, |(mut events, link)| async move {
        let event = events.next(&link).await?;
        Some((event, (events, link)))
    })
    .boxed()
}
