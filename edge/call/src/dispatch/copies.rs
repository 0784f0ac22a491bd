//! Cancels or deletes a response at the provider's account or the replica that has it. Such a request has no receipt.

use std::sync::Arc;

use base::{Code, Name, Priority, RequestId, TenantName};
use bytes::Bytes;
use edge_core::plan::{ModelCandidate, TargetAttempt};
use edge_front::identity::Caller;
use edge_front::snapshot::ConfigSnapshot;
use edge_route::context::NodeContext;
use edge_route::convert::mcp::McpSender;
use edge_route::destination::Destination;
use edge_route::routing::CallRoute;
use egress::Payload;
use json::RawObject;
use runtime::Host;
use wire::call::{CallHead, CallPurpose, KeyChoice, RequestLine, SessionOwner};
use wire::catalog::{Dialect, Model, Operation, Provider, Residency, Timeouts};
use wire::responses::UpstreamCopy;

use super::Dispatcher;
use crate::settle::OpenCall;

const TIMEOUT_MS: u32 = 15_000;

/// A request about a response at an upstream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CopyAction {
    Cancel,
    Delete,
}

/// The place of a call's response, without its id, if the upstream that is responding may store it.
pub fn responding_upstream(open: &OpenCall) -> Option<UpstreamCopy> {
    let (attempt, _bound) = open.attempts.last.as_ref()?;
    let model = &attempt.candidate.model;
    let (provider, holder) = if attempt.path.is_provider() {
        (model.provider.clone(), SessionOwner::Provider(open.attempts.provider_key.clone()))
    } else {
        (None, SessionOwner::Replica(open.attempts.replica.clone()?))
    };
    let copy =
        UpstreamCopy { id: String::new(), model: attempt.candidate.pool_name().clone(), provider, holder };
    (model.dialect == Dialect::Responses).then_some(copy)
}

/// A request of the Responses API with `store: false`.
pub(super) async fn unstored(host: &Host, body: &Payload) -> Option<Payload> {
    let parts = body.as_bytes().map(std::slice::from_ref).or_else(|| body.parts())?.to_vec();
    let editing = host.compute_if_large(parts.iter().map(Bytes::len).sum(), move || {
        let whole = parts.concat();
        let mut members = RawObject::parse(&whole)?;
        members.set("store", "false");
        Some(members.write())
    });
    editing.await.ok()?.map(Payload::from)
}

impl Dispatcher {
    /// Succeeds also if the upstream lacks the response or the route, or if the configuration no longer leads to it.
    /// Only a `client` can have the credential of a provider that takes its clients' own.
    ///
    /// # Errors
    /// The code of a failure after which the upstream may still have the response.
    pub async fn act_on_copy(
        &self,
        node: &NodeContext,
        (tenant, client): (&TenantName, Option<&Caller>),
        copy: &UpstreamCopy,
        action: CopyAction,
    ) -> Result<(), Code> {
        let snapshot = node.snapshots.load();
        let Some(candidate) = find_model(&snapshot, copy) else { return Ok(()) };
        let credential = client.and_then(|caller| caller.credential_at(candidate));
        // The message has no content, so no residency applies.
        let anywhere = Residency::default();
        let destination = Destination::for_cleanup(candidate);
        // A plan has paths only for an operation that the model offers.
        let offered = candidate.model.operations.first().copied().unwrap_or(Operation::Chat);
        let mut route = CallRoute::to_server(node, destination, offered, &anywhere, Vec::new());
        if route.restrict_to(&copy.holder).is_none()
            || (candidate.client_provider.is_some() && credential.is_none())
        {
            return Ok(());
        }
        let provider =
            candidate.model.provider.as_ref().and_then(|name| snapshot.catalog().providers.get(name));
        let provider = provider.filter(|_provider| matches!(copy.holder, SessionOwner::Provider(_)));
        let line = request_line(&candidate.model, provider, copy, action);
        let keys = only_key(provider, &copy.holder);
        let sender = McpSender {
            caller: None,
            request: RequestId::new(self.host.wall(), self.host.random_u128()),
            tenant: tenant.clone(),
            key: Name::mesh(),
            priority: Priority::Interactive,
            weight: 1,
            residency: anywhere,
        };
        let timeouts = Timeouts { total_ms: TIMEOUT_MS, ..candidate.model.timeouts };
        let head = |attempt: &TargetAttempt, elapsed, queue_timeout| {
            Some(CallHead {
                model: candidate.pool_name().clone(),
                operation: Operation::Passthrough,
                keys: keys.clone(),
                credential: credential.clone(),
                purpose: CallPurpose::Passthrough(Box::new(line.clone())),
                ..sender.head(attempt, timeouts, elapsed, queue_timeout)?
            })
        };
        let status = match Box::pin(self.dispatch_unread(&head, Bytes::new(), false, &mut route, None)).await
        {
            Ok((mut response, _path)) => {
                while response.body.next().await.is_some() {}
                response.status
            }
            Err(failed) => failed.failure.upstream_status.ok_or(failed.failure.code)?,
        };
        match status {
            200..300 | 404 | 405 | 410 | 501 => Ok(()),
            // The response has ended.
            400 if action == CopyAction::Cancel => Ok(()),
            _other => Err(Code::UpstreamError),
        }
    }
}

/// The model that made the response, or else another of its provider.
fn find_model<'a>(snapshot: &'a ConfigSnapshot, copy: &UpstreamCopy) -> Option<&'a Arc<ModelCandidate>> {
    let routes = snapshot.all_routes();
    let has_provider = |model: &Model| copy.provider.is_some() && model.provider == copy.provider;
    let own =
        routes.model(copy.model.as_str()).filter(|one| copy.provider.is_none() || has_provider(&one.model));
    own.or_else(|| {
        let mut others = snapshot.catalog().models.values().filter(|model| has_provider(model));
        others.find_map(|model| routes.model(model.name.as_str()))
    })
}

/// The target is below the path of responses, and has the same query.
fn request_line(
    model: &Model,
    provider: Option<&Provider>,
    copy: &UpstreamCopy,
    action: CopyAction,
) -> RequestLine {
    let main =
        provider.map_or_else(|| (*model.request).clone(), |one| model.request.merged_over(&one.request));
    let other = model.profile.apis.overrides(Dialect::Responses, (model.dialect, &main));
    let request = other.filter(|_other| model.dialect != Dialect::Responses).unwrap_or(main);
    let responses = request.path(Operation::Chat, false).map_or("/v1/responses", String::as_str);
    let (path, query) = responses.split_at(responses.find('?').unwrap_or(responses.len()));
    let (method, below) = if action == CopyAction::Cancel { ("POST", "/cancel") } else { ("DELETE", "") };
    let id = signing::percent_encode(&copy.id);
    let replica = if let SessionOwner::Replica(name) = &copy.holder { Some(name.clone()) } else { None };
    RequestLine {
        method: method.to_owned(),
        target: format!("{}/{id}{below}{query}", path.trim_end_matches('/')),
        replica,
    }
}

/// Excludes all keys but the holder's. If that one is gone, its successor probably has the same account.
fn only_key(provider: Option<&Provider>, holder: &SessionOwner) -> KeyChoice {
    let names = provider.iter().flat_map(|one| &one.keys).map(|key| key.name.clone());
    let (own, others): (Vec<_>, Vec<_>) =
        names.partition(|name| matches!(holder, SessionOwner::Provider(Some(key)) if key == name));
    KeyChoice { preferred: Vec::new(), excluded: if own.is_empty() { Vec::new() } else { others } }
}
