//! Stores a response, and the ids that it gives to its tenant, as it passes to the client. Each is durable before
//! the client receives it. If it cannot be saved, the client gets an error instead.

use std::io;
use std::sync::{Arc, OnceLock};

use base::{Feature, ModelName};
use bytes::Bytes;
use dialect::canon::LossReport;
use dialect::openai::responses::background::FINAL_EVENTS;
use dialect::view::ids::{MAX_IDS, RequestIds};
use dialect::{ClientApi, ClientFormat};
use edge_call::dispatch::copies::responding_upstream;
use edge_call::settle::{CallHook, OpenCall};
use edge_front::identity::Caller;
use edge_front::ingress::event_stream::is_event_stream;
use edge_front::ingress::{BodyEnd, ResponseBody, headers};
use edge_front::rejection::{HandlerResult, Rejection};
use json::RawObject;
use json::framing::sse;
use memchr::memmem;
use runtime::Lock;
use wire::responses::{StoreRecord, StoredTurn, UpstreamCopy};

use super::expand::{self, Expansion, GATEWAY_MARK, PREVIOUS};
use crate::store::capacity::Demand;
use crate::store::{MAX_ID_BYTES, ResponseStore, sealed};

/// Records one call's response.
#[derive(Debug)]
pub struct ResponseRecorder {
    store: Arc<ResponseStore>,
    caller: Caller,
    api: ClientApi,
    ids: RequestIds,
    expansion: Option<Box<Expansion>>,
    /// The model of the latest attempt.
    model: Lock<Option<ModelName>>,
    /// Set, without an id, once an upstream with the Responses API has begun to respond.
    upstream: Lock<Option<UpstreamCopy>>,
    /// The upstream's id for a background response, whose client may have got an id of the gateway.
    pub(crate) upstream_id: OnceLock<String>,
    /// The records that must be durable before the client gets more of the response.
    unsaved: Lock<Vec<Arc<StoreRecord>>>,
}

impl ResponseRecorder {
    /// `None` if there is nothing to record, report or repeat in the response.
    pub(super) fn new(
        store: &Arc<ResponseStore>,
        caller: &Caller,
        api: ClientApi,
        ids: RequestIds,
        mut expansion: Option<Box<Expansion>>,
    ) -> Option<Arc<Self>> {
        let is_plain = |one: &Expansion| !one.store && one.chain.is_empty() && one.losses.is_empty();
        expansion.take_if(|one| is_plain(one) && !caller.shares_providers() && !caller.is_end_user());
        if let Some(unstored) = expansion.as_mut().filter(|one| !one.store) {
            // The items would hold the request's body in memory until the response ends.
            unstored.input = Vec::new();
        }
        (ids.creates || expansion.is_some()).then(|| {
            let store = Arc::clone(store);
            let caller = caller.clone();
            Arc::new(Self {
                store,
                caller,
                api,
                ids,
                expansion,
                model: Lock::default(),
                upstream: Lock::default(),
                upstream_id: OnceLock::new(),
                unsaved: Lock::default(),
            })
        })
    }

    /// Passes a response through.
    pub async fn tee(self: Arc<Self>, result: HandlerResult) -> HandlerResult {
        let response = result?;
        // A cached response was recorded when it was new, and may have been deleted since.
        let is_cached = response.headers().get(headers::FALLBACK).is_some_and(|kind| kind == "cached");
        if !response.status().is_success() || is_cached {
            return Ok(response);
        }
        if let Some(body) = response.body().as_buffered() {
            let size = body.len() + self.expansion.as_deref().map_or(0, Expansion::input_bytes);
            let recorder = Arc::clone(&self);
            let body = body.clone();
            let recording = self.store.node.host.compute_if_large(size, move || {
                recorder.record_ids(&body);
                recorder.on_response(&body, true)
            });
            let patched = recording.await?;
            self.persist().await.map_err(|_failed| unsaved())?;
            return Ok(match patched {
                Some(patched) => response.map(|_original| ResponseBody::buffered(patched)),
                None => response,
            });
        }
        if !is_event_stream(response.headers()) {
            return Ok(response);
        }
        let stall_monitor = self.store.node.stall_monitor.clone();
        Ok(response.map(|mut body| {
            ResponseBody::streaming(&stall_monitor, |sender| async move {
                loop {
                    let events = match body.next_chunk().await {
                        Ok(Some(events)) => events,
                        Ok(None) => return BodyEnd::Complete,
                        Err(_aborted) => return BodyEnd::Aborted,
                    };
                    let recorder = Arc::clone(&self);
                    let recording = self
                        .store
                        .node
                        .host
                        .compute_if_large(events.len(), move || recorder.on_events(events));
                    let Ok(events) = recording.await else { return BodyEnd::Aborted };
                    if self.persist().await.is_err() {
                        let form = ClientFormat { api: self.api, ..ClientFormat::default() };
                        sender.send(unsaved().event(form)).await;
                        return BodyEnd::Complete;
                    }
                    sender.send(events).await;
                }
            })
        }))
    }

    async fn persist(&self) -> io::Result<()> {
        let unsaved = std::mem::take(&mut *self.unsaved.lock());
        if unsaved.is_empty() { Ok(()) } else { Box::pin(self.store.save(unsaved)).await }
    }

    /// Takes whole events, and returns those to send.
    fn on_events(&self, events: Bytes) -> Bytes {
        let mark: &[u8] = match self.api {
            ClientApi::Responses => b"\"response\"",
            ClientApi::Openai => b"\"audio\"",
            ClientApi::Anthropic | ClientApi::Gemini => b"id\"",
        };
        if memmem::find(&events, mark).is_none() {
            return events;
        }
        let mut out = Vec::with_capacity(events.len());
        let mut read = 0;
        for event in sse::split_events(&events) {
            read += event.len();
            out.extend_from_slice(self.on_event(&event).as_deref().unwrap_or(&event));
        }
        out.extend_from_slice(events.get(read..).unwrap_or_default());
        out.into()
    }

    /// Returns a replacement if the event must change.
    fn on_event(&self, event: &[u8]) -> Option<Vec<u8>> {
        let event = sse::read_event(event);
        // JSON has line breaks only between tokens.
        let data = event.data.lines().join(&b' ');
        if self.api != ClientApi::Responses {
            self.record_ids(&data);
            return None;
        }
        let mut payload = RawObject::parse_unique(&data)?;
        let is_final = payload.string("type").is_some_and(|kind| FINAL_EVENTS.contains(&kind.as_str()));
        let response = payload.get("response")?;
        if is_final {
            self.record_ids(response);
        }
        payload.set("response", self.on_response(response, is_final)?);
        let kind = event.kind.map(|kind| [b"event: ".as_slice(), kind, b"\n"].concat()).unwrap_or_default();
        Some([kind.as_slice(), b"data: ", &payload.write(), b"\n\n"].concat())
    }

    /// Stores a final response object. Returns a replacement if it does not repeat the request's
    /// `previous_response_id`, or has the wrong `store`.
    fn on_response(&self, json: &[u8], is_final: bool) -> Option<Bytes> {
        let expansion = self.expansion.as_deref()?;
        let mut response = RawObject::parse_unique(json)?;
        let id = response.string("id").filter(|id| (1..=MAX_ID_BYTES).contains(&id.len()))?;
        let echoed = response.get("store");
        let mut is_patched = false;
        if let Some(previous) =
            expansion.previous().filter(|id| response.string(PREVIOUS).as_ref() != Some(id))
        {
            response.set(PREVIOUS, json::quoted(previous));
            is_patched = true;
        }
        let original = response.clone();
        let written = |response: &RawObject<'_>, is_patched: bool| is_patched.then(|| response.write());
        if !expansion.store {
            if is_final
                && !id.contains(GATEWAY_MARK)
                && self.store.check_room(&self.caller.principal().tenant_id, Demand::Items).is_ok()
            {
                let items = original.elements("output").into_iter().flatten();
                self.store_ids(items.filter_map(expand::checked_id).take(MAX_IDS));
            }
            return written(&original, is_patched);
        }
        let is_denied = echoed == Some(b"false");
        if is_denied {
            response.set("store", "true");
        }
        let patched = written(&response, is_patched || is_denied);
        if !is_final {
            return patched;
        }
        let is_at_provider = !id.contains(GATEWAY_MARK) && !is_denied;
        let copy = self.copy(&id, echoed);
        let items = original.elements("output").into_iter().flatten();
        let items = items
            .filter_map(|item| RawObject::parse_unique(item)?.string("id"))
            .filter(|id| id.len() <= MAX_ID_BYTES);
        let ids: Vec<_> = [id].into_iter().chain(items.take(MAX_IDS)).collect();
        let response = patched.clone().unwrap_or_else(|| Bytes::copy_from_slice(json));
        let held_by = self.holder(echoed.is_some()).filter(|_model| is_at_provider);
        let turn = turn(expansion, ids.first(), response, held_by);
        let turn = match &expansion.placeholders {
            Some(placeholders) => {
                sealed::seal(&self.store.node, &self.caller.principal().tenant_id, turn, placeholders)
            }
            None => Some(turn),
        };
        if turn.is_some() {
            self.store(ids, turn, copy);
            return patched;
        }
        if is_at_provider {
            self.store(ids, None, copy);
        }
        written(&original, is_patched)
    }

    /// The upstream's copy of the response `id`, unless the `store` that it has `echoed` shows that there is none. A
    /// model server must have confirmed that it stores responses.
    fn copy(&self, id: &str, echoed: Option<&[u8]>) -> Option<UpstreamCopy> {
        let upstream = self.upstream.lock().clone()?;
        let is_stored = echoed.map_or_else(|| upstream.provider.is_some(), |store| store != b"false");
        let id = self.upstream_id.get().map_or(id, String::as_str);
        let is_readable = self.store.node.host.formats().supports(Feature::DurableResponses);
        (is_stored && is_readable && !id.contains(GATEWAY_MARK))
            .then(|| UpstreamCopy { id: id.to_owned(), ..upstream })
    }

    /// The serving model, if its next request is sure to reach the account or server that has stored the response. A
    /// model server must have confirmed that it stores responses.
    fn holder(&self, is_confirmed: bool) -> Option<ModelName> {
        let (name, catalog) = (self.model.lock().clone()?, self.caller.snapshot().catalog());
        let model = &self.caller.routes().model(name.as_str())?.model;
        let is_single = match (&model.provider, model.replicas.len()) {
            (Some(provider), 0) => catalog.providers.get(provider)?.keys.len() <= 1,
            (None, 1) => is_confirmed && !model.replicas.iter().any(wire::catalog::Replica::is_discovering),
            _several => false,
        };
        is_single.then_some(name)
    }

    fn record_ids(&self, json: &[u8]) {
        if self.ids.creates {
            self.store_ids(self.ids.created(self.api, json).into_iter());
        }
    }

    /// Records ids as the caller's. One that a cached response repeats stays with its first owner.
    fn store_ids(&self, ids: impl Iterator<Item = String>) {
        let owner = self.caller.owner();
        let new: Vec<_> = ids
            .filter(|id| self.store.get(&owner, id).is_none() && !self.store.contains(&owner.tenant, id))
            .collect();
        if !new.is_empty() {
            self.store(new, None, None);
        }
    }

    fn store(&self, ids: Vec<String>, turn: Option<StoredTurn>, copy: Option<UpstreamCopy>) {
        let owner = Some(self.caller.owner());
        let expansion = self.expansion.as_ref().filter(|_expansion| owner.is_some());
        self.unsaved.lock().push(Arc::new(StoreRecord {
            tenant: self.caller.principal().tenant.clone(),
            residency: self.caller.residency().clone(),
            created: self.store.node.host.wall(),
            ids,
            turn,
            owner,
            confinements: expansion.map(|one| one.confinements.clone()).unwrap_or_default(),
            runner: None,
            copy: copy.map(Box::new),
        }));
    }
}

impl CallHook for ResponseRecorder {
    fn on_response_started(&self, open: &OpenCall) {
        *self.upstream.lock() = responding_upstream(open);
    }

    /// Notes an attempt's model, and adds the unresolved references to its losses.
    fn on_attempt(&self, model: &ModelName, losses: &mut LossReport) {
        *self.model.lock() = Some(model.clone());
        for (path, note) in self.expansion.iter().flat_map(|expansion| &expansion.losses) {
            losses.drop(path.as_str(), note);
        }
    }
}

fn unsaved() -> Rejection {
    let message = "The model has answered, but this node cannot store the response. Send the request again.";
    Rejection::new(base::Code::StorageFull, message)
}

/// The turn to store under `id`. Its items are copied, so that they do not hold on to the request's body.
fn turn(
    expansion: &Expansion,
    id: Option<&String>,
    response: Bytes,
    held_by: Option<ModelName>,
) -> StoredTurn {
    // A server that repeats its ids would make the turn replace its own predecessor, so it takes over the history.
    let repeats = expansion.chain.iter().any(|earlier| earlier.ids.first() == id);
    let (previous, history) = if repeats {
        (expansion.provider_root().filter(|root| Some(*root) != id), expand::history(&expansion.chain))
    } else {
        (expansion.previous(), Vec::new())
    };
    let input = history.iter().chain(&expansion.input).map(|item| Bytes::copy_from_slice(item)).collect();
    StoredTurn { previous: previous.cloned(), input, response, held_by, sealed: None }
}
