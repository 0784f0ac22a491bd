//! Lets another process take over a response that a provider runs.
//!
//! The client's request is saved, encrypted, as soon as the provider has accepted it. If this process then stops, crashes
//! or loses its link to the node that calls the provider, its call ends without a charge and without a cancellation. The
//! process with the next [claim](super::claim) takes the request through the whole pipeline again, but only polls the
//! provider. Of a response that is not stored, only the provider's id is saved, so that it can be cancelled.

use std::sync::{Arc, OnceLock};
use std::time::Duration;
use std::{fmt, io};

use base::{Code, Feature, KeyHash, ModelName, Mono, RequestId, TenantId};
use bytes::Bytes;
use edge_call::dispatch::copies::responding_upstream;
use edge_call::settle::{CallHook, OpenCall};
use edge_front::ingress;
use edge_link::budget::spool::intents::PreparedReceipt;
use edge_route::arrival::origin::Resumption;
use edge_route::arrival::submitter;
use edge_route::context::NodeContext;
use edge_route::request::CallRequest;
use runtime::{BoxFuture, Lock, StopHandle, StopToken};
use serde::{Deserialize, Serialize};
use wire::call::{BackgroundMode, CallTail, ProviderResponse, SessionOwner};
use wire::codec;
use wire::ledger::Receipt;
use wire::responses::{StoreRecord, UpstreamCopy};

use super::claim::{Claim, DrainPermit};
use super::{BackgroundResponses, locator_id, saved_id};
use crate::store::storage::Precondition;
use crate::store::{REQUEST_SUFFIX, new_pending_key, sealed};

/// A saved response of this age fails if it cannot be resumed.
pub const MAX_WAIT: Duration = Duration::from_secs(86_400);
/// The field with the name of the request's API key, which outlasts a rotation. No header can have this name.
pub const KEY_NAME: &str = ":key";

/// The stored form of a saved response.
#[derive(Serialize, Deserialize)]
pub struct SuspendedResponse {
    pub id: String,
    pub request: RepeatableRequest,
    pub state: Resumption,
}

impl SuspendedResponse {
    /// `None` if the key is gone, or the bytes are damaged.
    pub fn decrypt(node: &NodeContext, tenant: &TenantId, body: &[u8]) -> Option<Self> {
        codec::decode_state(&sealed::decrypt(node, tenant, body)?).ok()
    }
}

/// The parts of a client's request that another process needs to make it again.
#[derive(Serialize, Deserialize)]
pub struct RepeatableRequest {
    pub path: String,
    pub api_key: KeyHash,
    /// Empty if the response is not stored.
    pub body: Bytes,
    /// A locator that names the first runner. From level 5 on, it has the provider's copy.
    pub locator: StoreRecord,
}

/// Follows a call in order to save and suspend it. It is dropped once the response is stored and settled.
pub(super) struct Suspension {
    service: Arc<BackgroundResponses>,
    /// Signalled when a stopping edge should leave the response.
    pub(super) due: StopToken,
    pub(super) settled: StopHandle,
    request: RequestId,
    locator: StoreRecord,
    locator_number: u32,
    is_stored: bool,
    /// `None` once it is saved, or need not be.
    unsaved: Lock<Option<(RepeatableRequest, Fields)>>,
    /// Set if a provider runs the response.
    target: Lock<Option<(ModelName, UpstreamCopy)>>,
    /// Set once the request is saved.
    claim: OnceLock<Arc<Claim>>,
    phase: Lock<Phase>,
    awaited: DrainPermit,
}

type Fields = Vec<(String, Vec<u8>)>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Running,
    /// A later call follows the response, and pays for it.
    Suspended,
    /// It has ended here, and the next claim must cancel it at its provider.
    Orphaned,
    /// It has ended here, and this call pays for it.
    Ended,
    /// It has ended here, and an earlier call is its payer.
    Prepaid,
}

impl Suspension {
    /// `None` if this edge cannot save responses. Only a response that is stored has a `body`.
    pub(super) fn prepare(
        service: &Arc<BackgroundResponses>,
        CallRequest { arrival, caller, .. }: &CallRequest,
        mode: BackgroundMode,
        locator: &StoreRecord,
        body: Option<Bytes>,
    ) -> Option<Arc<Self>> {
        let node = &service.store.node;
        let jobs = service.saved.as_ref()?;
        // Otherwise the response gets the time of the drain: its stream would break, or only this edge could resume it.
        let is_unnoticed = service.store.bucket.is_some() && mode == BackgroundMode::Polled;
        let location = arrival.connection.location;
        let mut fields = submitter::describe(&arrival.uri, &arrival.headers, location, caller);
        fields.extend(ingress::tags::as_header(&arrival.attribution.tags));
        fields.push((KEY_NAME.to_owned(), caller.principal().key.as_str().into()));
        let is_stored = body.is_some();
        let api_key = arrival.key.ok()?;
        let path = arrival.uri.path().to_owned();
        let request =
            RepeatableRequest { path, api_key, body: body.unwrap_or_default(), locator: locator.clone() };
        let resumption = arrival.resumption();
        let unsaved = resumption.is_none().then_some((request, if is_stored { fields } else { Vec::new() }));
        Some(Arc::new(Self {
            service: Arc::clone(service),
            due: if is_unnoticed { node.draining.clone() } else { service.interrupted.subscribe() },
            settled: StopHandle::new().0,
            request: arrival.request,
            locator: locator.clone(),
            locator_number: resumption.map_or(0, |one| one.locator),
            is_stored,
            unsaved: Lock::new(unsaved),
            target: Lock::default(),
            claim: resumption.and_then(|one| jobs.get(&one.key)).map_or_else(OnceLock::new, OnceLock::from),
            phase: Lock::new(Phase::Running),
            awaited: Arc::new(service.enter()),
        }))
    }

    /// Saves the response that its client knows as `id` and `response`, or `is_told` so already. The call must not be
    /// polled meanwhile, or it could be settled.
    ///
    /// # Errors
    /// A response that is to be stored could not be saved.
    pub(super) async fn save(
        &self,
        provider_id: String,
        (id, response): (String, Bytes),
        is_told: bool,
    ) -> io::Result<()> {
        let node = &self.service.store.node;
        let host = &node.host;
        let jobs = self.service.saved.as_ref();
        let unsaved = self.unsaved.lock().take();
        let target = self.target.lock().take();
        let (Some(jobs), Some((mut request, fields)), Some((model, copy))) = (jobs, unsaved, target) else {
            return Ok(());
        };
        let key = if let SessionOwner::Provider(key) = &copy.holder { key.clone() } else { None };
        if host.formats().supports(Feature::DurableResponses) {
            request.locator.copy = Some(Box::new(UpstreamCopy { id: provider_id.clone(), ..copy }));
        }
        let at_provider = ProviderResponse { id: provider_id, key };
        let response = if self.is_stored { response } else { Bytes::new() };
        let state =
            Resumption { model, at_provider, response, locator: 2, fields, key: String::new(), caller: None };
        let text = codec::encode_state(&SuspendedResponse { id: id.clone(), request, state })
            .map_err(io::Error::other)?;
        let tenant = self.locator.tenant_id();
        node.masking_keys.wait_for_delivery(host).await;
        let Some(body) = sealed::encrypt(node, &tenant, text) else { return Ok(()) };

        let key = new_pending_key(host, &tenant, REQUEST_SUFFIX);
        let writing = async {
            let claim = jobs.claim(&key, None, Arc::clone(&self.awaited)).await;
            let claim = claim.ok_or_else(|| io::Error::other("the claim was not written"))?;
            // Unless it is suspended, the response ends with this call.
            claim.set_ended(true);
            self.service.store.storage.write(&key, &body, Precondition::Absent).await?;
            // Once the id below exists, a later call can pay.
            if self.is_stored {
                self.service.intents.waive(self.request);
            }
            if is_told && self.is_stored {
                self.service.add_locator(&self.locator, vec![saved_id(&id)]).await?;
            }
            drop(self.claim.set(claim));
            io::Result::Ok(())
        };
        let written =
            writing.await.inspect_err(|error| tracing::warn!(%error, "cannot save a background response"));
        if self.is_stored { written } else { Ok(()) }
    }

    /// Leaves the response `id` to another process, unless it must stay here.
    pub(super) async fn suspend(&self, id: &str) -> bool {
        if self.is_stored {
            self.leave(Phase::Suspended);
        }
        if !self.has_left() {
            return false;
        }
        drop(self.service.add_locator(&self.locator, vec![locator_id(id, self.locator_number + 1)]).await);
        true
    }

    /// Whether the response is left to a later call.
    pub(super) fn has_left(&self) -> bool {
        *self.phase.lock() == Phase::Suspended
    }

    /// The response has ended here, and its result is stored.
    pub(super) fn on_stored(&self) {
        if let Some(claim) = self.claim.get() {
            claim.set_ended(!matches!(*self.phase.lock(), Phase::Suspended | Phase::Orphaned));
        }
    }

    /// Ends [`Phase::Running`], if the response is saved.
    fn leave(&self, phase: Phase) {
        let mut current = self.phase.lock();
        if let Some(claim) = self.claim.get().filter(|_claim| *current == Phase::Running) {
            self.enter(claim, &mut current, phase);
        }
    }

    fn enter(&self, claim: &Claim, current: &mut Phase, phase: Phase) {
        *current = phase;
        if matches!(phase, Phase::Suspended | Phase::Orphaned) {
            claim.set_ended(false);
        }
        if phase == Phase::Suspended {
            self.service.store.metrics.count_background("suspended");
        }
    }
}

impl CallHook for Suspension {
    fn on_response_started(&self, open: &OpenCall) {
        let Some((attempt, _bound)) = &open.attempts.last else { return };
        let model = &attempt.candidate.model;
        if attempt.path.is_provider() && open.arrival.background_at(model).is_some() {
            *self.target.lock() = responding_upstream(open).map(|copy| (model.name.clone(), copy));
        }
    }

    fn is_resumable(&self) -> bool {
        self.is_stored && self.claim.get().is_some()
    }

    fn on_ending(
        self: Arc<Self>,
        open: &OpenCall,
        tail: &CallTail,
        ended: Mono,
    ) -> Option<BoxFuture<'static, ()>> {
        if !self.service.store.node.host.formats().supports(Feature::DurableResponses) {
            return None;
        }
        // A node that loses its link to this one lets the response run on.
        if tail.code == Some(Code::MeshUnreachable) {
            self.leave(if self.is_stored { Phase::Suspended } else { Phase::Orphaned });
        }
        let claim = self.claim.get().filter(|_claim| self.is_stored && !self.is_suspended()).cloned()?;
        let receipt = open.late_receipt(tail, ended)?;
        self.service.intents.prepare(PreparedReceipt { key: claim.payer_key.clone(), receipt });
        self.leave(Phase::Ended);
        Some(Box::pin(async move {
            let phase = match claim.become_payer(self.request).await {
                Some(true) => Phase::Ended,
                Some(false) => Phase::Prepaid,
                None => Phase::Suspended,
            };
            self.enter(&claim, &mut self.phase.lock(), phase);
        }))
    }

    fn is_suspended(&self) -> bool {
        if self.is_stored
            && self.claim.get().is_some_and(|one| !one.is_valid(self.service.store.node.host.now()))
        {
            self.leave(Phase::Suspended);
        }
        matches!(*self.phase.lock(), Phase::Suspended | Phase::Prepaid)
    }

    fn on_settled(&self, _open: &OpenCall, _receipt: &Receipt, _ended: Mono) {
        *self.unsaved.lock() = None;
        self.leave(Phase::Ended);
        self.settled.stop();
    }
}

/// Shows nothing of the request.
impl fmt::Debug for Suspension {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Suspension(..)")
    }
}
