//! The event stream of a client's session, which joins those of its servers.

use std::sync::Arc;
use std::time::Duration;

use base::Code;
use bytes::Bytes;
use futures_util::stream::{self, BoxStream};
use futures_util::{FutureExt as _, StreamExt as _};
use http::Response;
use mcp::{ServerName, StreamRelay, UpstreamRequest};

use super::reply::{self, McpResult};
use super::stream::{KEEP_ALIVE, ServerStream};
use super::{McpRequest, access, is_offered};
use crate::ingress::event_stream::is_event_stream;
use crate::ingress::{BodyEnd, ResponseBody};
use crate::pipeline::convert::mcp::LISTEN_MS;
use crate::pipeline::destination::clearance::Clearance;
use crate::pipeline::mcp_servers::link::ServerLink;
use crate::rejection::Rejection;

impl McpRequest<'_> {
    /// The stream ends with that of any server, and when the caller's permissions change. The client then opens another.
    pub(super) fn listen(
        &mut self,
        mut streams: Vec<(ServerName, UpstreamRequest, StreamRelay)>,
    ) -> McpResult<Response<ResponseBody>> {
        streams.retain(|(server, ..)| !self.has_limited_keys(server));
        let edge = Arc::clone(self.edge);
        let slots =
            edge.mcp.listening.for_tenant(&self.request.caller.principal().tenant).reserve(streams.len());
        // After this status a client goes on without the stream.
        let slots = slots.ok().filter(|_| !streams.is_empty()).ok_or_else(|| {
            Rejection::new(Code::MethodNotAllowed, "No event stream is available for this session.")
                .allow("POST, DELETE")
        })?;
        let is_permitted = self.permission_check(streams.iter().map(|(server, ..)| server.clone()).collect());
        let streams = streams.into_iter().map(|(server, request, relay)| {
            open(self.link(&server), request, relay).flatten_stream().boxed()
        });
        let (mut events, guard) = (stream::select_all(streams), self.guard(""));
        let ends = edge.host.now() + Duration::from_millis(LISTEN_MS.into());
        Ok(reply::event_stream(ResponseBody::streaming(
            &self.edge.node.stall_monitor,
            move |sender| async move {
                let (_slots, mut next) = (slots, Some(KEEP_ALIVE));
                while let Some(event) = next.filter(|_| is_permitted()) {
                    // A blocked message answers no request, so it is left out.
                    let event = guard.filter_event(event).await.unwrap_or(KEEP_ALIVE);
                    sender.send(event).await;
                    next = tokio::select! {
                        biased;
                        () = edge.node.draining.requested() => None,
                        Some(event) = events.next() => event,
                        () = edge.host.sleep(edge.node.limits.keep_alive) => (edge.host.now() < ends).then_some(KEEP_ALIVE),
                    };
                }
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
        let (edge, before, connection) = (
            Arc::clone(self.edge),
            self.request.caller.clone(),
            Arc::clone(&self.request.arrival.connection),
        );
        let (key, token) = (self.request.arrival.key, self.request.arrival.token.clone());
        let clearance = Clearance::of(&before, None);
        move || {
            edge.authenticate(edge.token_verifier.confirm(key, token.as_ref()), &connection).is_ok_and(
                |now| {
                    access(&now) == access(&before)
                        && now.principal().tenant_id == before.principal().tenant_id
                        && clearance.check(&now).is_ok()
                        && now.residency() == before.residency()
                        && servers.iter().all(|server| is_offered(&now, server))
                },
            )
        }
    }
}

/// A server's events, and `None` at their end. A server that refuses the stream yields nothing.
async fn open(
    link: ServerLink,
    request: UpstreamRequest,
    relay: StreamRelay,
) -> BoxStream<'static, Option<Bytes>> {
    match link.send(&request).await {
        Ok((response, _path)) if response.status == 200 && is_event_stream(&response.headers) => {
            let state = (link, ServerStream::new(response.body, relay));
            stream::unfold(state, |(link, mut events)| async move {
                let event = events.next(&link).await;
                Some((event, (link, events)))
            })
            .boxed()
        }
        Ok(_) | Err(_) => stream::empty().boxed(),
    }
}
