//! Resolves what a request refers to by id, and records what its response may later be referred to by.
//!
//! This stage works on the client's JSON, before conversion and after it, so it does not depend on the target.
//! [`expand`] replaces `previous_response_id` and item references with stored items. [`ownership`] refuses the ids of
//! objects at providers unless they are the tenant's. [`record`] stores the response.

pub mod expand;
mod ownership;
mod record;

use std::sync::Arc;

use bytes::Bytes;
use dialect::ClientApi;
use dialect::view::ids::RequestIds;
use edge_front::identity::Caller;
use edge_front::ingress::CallKind;
use edge_front::rejection::Rejection;
use edge_route::arrival::Arrival;
use edge_route::arrival::origin::CallOrigin;
use edge_route::context::NodeContext;
use edge_route::convert::continuation::Continuation;
use edge_route::convert::{ParsedCall, large};
use edge_route::request::CallRequest;
use edge_route::routing::Router;
use edge_route::routing::rules::confinement;
use edge_route::upload::hold_copy;
use json::IndexedJson;
use runtime::Host;
use wire::call::BackgroundMode;
use wire::catalog::{Model, Operation, Residency};

use crate::store::ResponseStore;
use crate::store::capacity::{Demand, StoreFull};
use expand::Expansion;
pub use record::ResponseRecorder;

/// The references of one request.
#[derive(Debug, Default)]
pub struct References {
    ids: RequestIds,
    /// Set for the Responses API.
    expansion: Option<Box<Expansion>>,
    /// Set if the response is to run in the background.
    pub background: Option<BackgroundMode>,
    /// Whether the store was already found to have room for the response.
    has_room: bool,
}

/// Parses a JSON call, with the stored items that it refers to.
pub async fn read_call(
    store: &ResponseStore,
    arrival: &Arrival,
    caller: &Caller,
    json: &IndexedJson,
) -> Result<(Box<ParsedCall>, References), Rejection> {
    let host = &store.node.host;
    let target = &arrival.target;
    let api = arrival.target.form.api;
    let mut references = References::default();
    let call = if api == ClientApi::Responses {
        Box::pin(read_expanded(store, arrival, caller, json, &mut references)).await?
    } else if arrival.operation == Operation::Infer {
        Box::pin(large::read_tensors(host, arrival, caller.owner(), json)).await?
    } else {
        large::read_call(host, target, json).await?
    };
    if arrival.operation != Operation::Infer && target.verb != CallKind::CountTokens {
        references.ids = large::read_with(host, json, move |json| Ok(RequestIds::scan(api, json))).await?;
    }
    Ok((call, references))
}

/// Parses a request of the Responses API, with the stored items in its input.
async fn read_expanded(
    store: &ResponseStore,
    arrival: &Arrival,
    caller: &Caller,
    json: &IndexedJson,
    references: &mut References,
) -> Result<Box<ParsedCall>, Rejection> {
    let host = &store.node.host;
    let target = &arrival.target;
    let Ok(mut request) = large::read_with(host, json, read_request).await else {
        // The parser describes what is wrong with the body.
        large::read_call(host, target, json).await?;
        return Err(expand::malformed());
    };
    // The line of a batch runs in the background as it is.
    let may_detach = matches!(arrival.origin, CallOrigin::Client | CallOrigin::Resumption(_))
        && target.verb == CallKind::Chat;
    references.background = request.background().filter(|_mode| may_detach);
    let is_detached = references.background.is_some();
    let is_stored = target.verb == CallKind::Chat && request.is_stored();
    let is_excluded = is_stored && !expand::stores_responses(store, caller);
    // Most clients never refer to a response again, so a full store refuses only those that show that they will.
    let room = (is_stored && !is_excluded && !request.needs_store())
        .then(|| store.check_room(&caller.principal().tenant_id, Demand::Turn(json.body().len())));
    references.has_room = room == Some(Ok(()));
    let is_full = matches!(room, Some(Err(full)) if full != StoreFull::DiskFailed);
    // What the gateway does not store, no upstream may either.
    let is_unstored = is_excluded || is_full;
    if is_unstored || request.background().is_some() {
        let edited =
            large::read_with(host, json, move |_json| request.rewrite(is_detached, is_unstored)).await?;
        let edited = IndexedJson::new(hold_copy(&store.node, caller, edited)?);
        request = large::read_with(host, &edited, read_request).await?;
    }
    let (expanded, mut expansion) = request.expand(store, caller).await?;
    if is_full {
        store.metrics.count("full");
        expansion.losses.insert(0, (expand::STORE.to_owned(), "the gateway's store is full"));
    } else if is_excluded && json.get(expand::STORE).is_some_and(json::index::Value::is_true) {
        expansion.losses.insert(0, (expand::STORE.to_owned(), "the gateway does not store your responses"));
    }
    // A compaction cannot be retrieved or continued by its id.
    expansion.store &= target.verb == CallKind::Chat;
    let mut call = large::read_call(host, target, &expanded).await?;
    if let Some((model, stored, own)) = expansion.unexpanded.take()
        && let Ok(unexpanded) = large::read_call(host, target, &own.into()).await
    {
        call.set_continuation(Continuation { model, call: *unexpanded, stored });
    }
    references.expansion = Some(Box::new(expansion));
    Ok(call)
}

fn read_request(json: &IndexedJson) -> Result<expand::Request, Rejection> {
    expand::Request::read(json).ok_or_else(expand::malformed)
}

/// Checks the provider ids in a client event of a Realtime session with `model`.
pub async fn check_event(
    store: &ResponseStore,
    caller: &Caller,
    (call, model): (&ParsedCall, &Model),
    event: &[u8],
) -> Result<(), Rejection> {
    let ids = if caller.shares_providers() || caller.is_end_user() {
        RequestIds::scan_event(event)
    } else {
        RequestIds::default()
    };
    if ids.is_empty() {
        return Ok(());
    }
    let granted = Box::pin(ownership::check(&ids, store, caller, call)).await?;
    let is_granted = |id: &str| caller.storage().is_some_and(|storage| storage.is_granted(id, model));
    granted.iter().find(|id| !is_granted(id)).map_or(Ok(()), |id| Err(ownership::refusal(&ids, store, id)))
}

impl References {
    /// Whether the request reads or creates objects that are stored at the edge or at a provider.
    fn has_stored_state(&self) -> bool {
        !self.ids.is_empty()
            || self.background.is_some()
            || self
                .expansion
                .as_ref()
                .is_some_and(|one| one.store || one.has_references || !one.chain.is_empty())
    }

    /// Whether the request is for a background response that will be stored.
    pub fn is_stored_background(&self) -> bool {
        self.background.is_some() && self.expansion.as_ref().is_some_and(|one| one.store)
    }

    /// Refuses a request whose response, or the ids in it, could not be stored.
    async fn check_room(&self, store: &ResponseStore, caller: &Caller) -> Result<(), Rejection> {
        let stored = self.expansion.as_ref().filter(|one| one.store);
        let turn = stored.filter(|_one| !self.has_room).map(|one| Demand::Turn(one.input_bytes()));
        let ids = (self.ids.creates || self.background.is_some()).then_some(Demand::Ids);
        // Any other response goes to disk while the bucket is down.
        if stored.is_some_and(|one| one.is_store_explicit || self.background.is_some()) {
            store.check_bucket().map_err(|error| Rejection::from(error).with_param(expand::STORE))?;
        }
        for demand in [turn, ids].into_iter().flatten() {
            store.loaded().await;
            store
                .check_room(&caller.principal().tenant_id, demand)
                .inspect_err(|_full| store.metrics.count("full"))?;
        }
        Ok(())
    }

    /// `caller` within the residency of the stored items that the request uses, if they have one.
    pub fn restrict(&self, caller: &Caller) -> Option<Caller> {
        let expansion = self.expansion.as_ref().filter(|one| one.residency.regions().is_some())?;
        let mut caller = caller.clone();
        caller.restrict(&expansion.residency, Vec::new());
        Some(caller)
    }

    /// Keeps the call where rules have confined its stored items, and has its own rule's confinement stored.
    pub fn confine(&mut self, router: &Router, request: &mut CallRequest, call: &ParsedCall) {
        if let Some(expansion) = &mut self.expansion {
            confinement::apply(router, request, call, &mut expansion.confinements);
        }
    }

    /// The confinements of the stored items that the request uses.
    pub(crate) fn confinements(&self) -> &[wire::responses::Confinement] {
        self.expansion.as_ref().map_or(&[], |one| &one.confinements)
    }

    /// The number of stored items that precede the request's own.
    pub(crate) fn history_len(&self) -> usize {
        self.expansion.as_ref().map_or(0, |one| one.history_len)
    }

    /// Has the turn stored with the values of `placeholders`, and so encrypted.
    pub(crate) fn set_placeholders(&mut self, placeholders: Option<&Arc<guardrails::Placeholders>>) {
        self.expansion.iter_mut().for_each(|one| one.placeholders = placeholders.cloned());
    }

    /// Takes the items to store from an `edited` copy of the expanded body.
    pub async fn replace_input(&mut self, host: &Host, edited: &IndexedJson) -> Result<(), Rejection> {
        let Some(expansion) = &mut self.expansion else { return Ok(()) };
        let edited = large::read_with(host, edited, read_request).await?;
        expansion.replace_input(edited).ok_or_else(expand::malformed)
    }

    /// An `edited` copy of the expanded body, with `previous_response_id` in place of the history again.
    pub(crate) async fn without_history(
        &self,
        node: &Arc<NodeContext>,
        caller: &Caller,
        edited: &Bytes,
    ) -> Result<Bytes, Rejection> {
        let expansion = self.expansion.as_ref().ok_or_else(expand::malformed)?;
        expansion.without_history(node, caller, edited).await
    }

    /// Checks the request's provider ids, and restricts `caller` to the regions and models that its references allow.
    /// Returns a recorder if the response matters to later requests.
    pub async fn authorize(
        self,
        store: &Arc<ResponseStore>,
        CallRequest { arrival, caller, details }: &mut CallRequest,
        call: &ParsedCall,
    ) -> Result<Option<Arc<ResponseRecorder>>, Rejection> {
        details.has_stored_state = self.has_stored_state();
        if self.expansion.is_none() && self.ids.is_empty() {
            return Ok(None);
        }
        // A resumed response was acknowledged before.
        if arrival.resumption().is_none() {
            Box::pin(self.check_room(store, caller)).await?;
        }
        let Self { ids, expansion, .. } = self;
        let granted = Box::pin(ownership::check(&ids, store, caller, call)).await?;
        let residency = expansion.as_ref().map_or_else(Residency::default, |one| one.residency.clone());
        caller.restrict(&residency, granted);
        Ok(ResponseRecorder::new(store, caller, call.form().api, ids, expansion))
    }
}
