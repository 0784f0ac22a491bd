//! A stopping edge leaves a response that a provider runs to another process.
//!
//! It stores the client's request, encrypted, and then a locator, which commits the suspension. Its call ends without a
//! charge and without a cancellation. The other process takes the request through the whole pipeline again, but only polls
//! the provider.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use base::{Feature, KeyHash, ModelName, Mono, Name};
use bytes::Bytes;
use json::RawObject;
use runtime::{Lock, StopToken};
use serde::{Deserialize, Serialize};
use tokio::sync::OwnedSemaphorePermit;
use wire::call::{BackgroundMode, ProviderResponse};
use wire::codec;
use wire::ledger::Receipt;
use wire::responses::StoreRecord;

use super::BackgroundResponses;
use crate::pipeline::arrival::origin::Resumption;
use crate::pipeline::arrival::submitter;
use crate::pipeline::request::CallRequest;
use crate::pipeline::settle::{CallHook, OpenCall};
use crate::pipeline::store::bucket::tenants::{self, SUSPENDED};
use crate::pipeline::store::sealed;
use crate::pipeline::store::storage::Precondition;
use crate::{identity, ingress};

/// A response fails if no process has resumed it within this time.
pub(crate) const MAX_WAIT: Duration = Duration::from_secs(3_600);
/// The end of the key of a [`SuspendedResponse`]. After the tenant, the key has the time in milliseconds and a random number.
pub(crate) const REQUEST_SUFFIX: &str = "@request";

/// The stored form of a suspended response.
#[derive(Serialize, Deserialize)]
pub(crate) struct SuspendedResponse {
    pub(crate) id: String,
    pub(crate) request: RepeatableRequest,
    pub(crate) state: Resumption,
}

/// The parts of a client's request that another process needs to make it again.
#[derive(Serialize, Deserialize)]
pub(crate) struct RepeatableRequest {
    pub(crate) path: String,
    pub(crate) api_key: KeyHash,
    pub(crate) body: Bytes,
    /// A locator that names the suspending process.
    pub(crate) locator: StoreRecord,
}

/// Follows a call in order to suspend it.
pub(super) struct Suspension {
    pub(super) due: StopToken,
    /// `None` once the call is settled.
    request: Lock<Option<RepeatableRequest>>,
    /// The model and the provider's key, if a provider runs the response.
    target: Lock<Option<(ModelName, Option<Name>)>>,
    fields: Vec<(String, Vec<u8>)>,
    locator_number: u32,
    is_committed: AtomicBool,
    /// Makes a drain wait until the call is settled.
    awaited: Lock<Option<OwnedSemaphorePermit>>,
}

impl Suspension {
    /// `None` if this edge cannot suspend responses.
    pub(super) fn prepare(
        service: &BackgroundResponses,
        CallRequest { arrival, caller, .. }: &CallRequest,
        mode: BackgroundMode,
        locator: &StoreRecord,
        body: Bytes,
    ) -> Option<Arc<Self>> {
        let node = &service.store.node;
        // Otherwise the response gets the time of the drain: its stream would break, or only this edge could resume it.
        let is_unnoticed = service.suspended.as_ref()?.bucket().is_some() && mode == BackgroundMode::Polled;
        let mut fields = submitter::describe(
            &node.host,
            &arrival.uri,
            &arrival.headers,
            arrival.connection.location,
            caller,
        );
        fields.extend(ingress::tags::as_header(&arrival.attribution.tags));
        let request = RepeatableRequest {
            path: arrival.uri.path().to_owned(),
            api_key: arrival.key.ok()?,
            body,
            locator: locator.clone(),
        };
        Some(Arc::new(Self {
            due: if is_unnoticed { node.draining.clone() } else { service.interrupted.subscribe() },
            request: Lock::new(Some(request)),
            fields: arrival.resumption().map_or(fields, |one| one.fields.clone()),
            target: Lock::default(),
            locator_number: arrival.resumption().map_or(0, |one| one.locator),
            is_committed: AtomicBool::new(false),
            awaited: Lock::new(service.enter()),
        }))
    }

    /// `None` if the response stays here. The call must not be polled meanwhile, or it could be settled.
    pub(super) async fn suspend(
        &self,
        service: &BackgroundResponses,
        provider_id: String,
        response: Bytes,
    ) -> Option<()> {
        let node = &service.store.node;
        let host = &node.host;
        let storage = service
            .suspended
            .as_ref()
            .filter(|_storage| host.formats().supports(Feature::BackgroundResumption))?;
        let (model, key) = self.target.lock().take()?;
        let request = self.request.lock().take()?;
        // A key that has ended could not pay for the later call.
        identity::identify(Ok(request.api_key), &node.snapshots, host.now(), || host.wall()).ok()?;
        let tenant = request.locator.tenant_id();
        let id = RawObject::parse(&response)?.string("id")?;
        let at_provider = ProviderResponse { id: provider_id, key };
        let fields = self.fields.clone();
        let state = Resumption { model, at_provider, response, locator: self.locator_number + 2, fields };
        let suspended = SuspendedResponse { id, request, state };
        node.masking_keys.wait_for_delivery(host).await;
        let body = sealed::encrypt(node, &tenant, codec::encode_state(&suspended).ok()?)?;
        let name = format!("{}@{:016x}{REQUEST_SUFFIX}", host.wall().as_millis(), host.random_u64());
        let written =
            storage.put(&tenant, &tenants::key(SUSPENDED, &tenant, &name), &body, Precondition::Absent).await;
        written.inspect_err(|error| tracing::warn!(%error, "cannot suspend a background response")).ok()?;
        self.is_committed.store(true, Ordering::Relaxed);
        service.add_locator(&suspended.request.locator, &suspended.id, self.locator_number + 1).await;
        service.store.metrics.count_background("suspended");
        Some(())
    }
}

impl CallHook for Suspension {
    fn on_response_started(&self, open: &OpenCall) {
        let Some((attempt, _bound)) = &open.attempts.last else { return };
        let model = &attempt.candidate.model;
        if attempt.path.is_provider() && open.arrival.background_at(model).is_some() {
            *self.target.lock() = Some((model.name.clone(), open.attempts.provider_key.clone()));
        }
    }

    fn is_suspended(&self) -> bool {
        self.is_committed.load(Ordering::Relaxed)
    }

    fn on_settled(&self, _open: &OpenCall, _receipt: &Receipt, _ended: Mono) {
        *self.request.lock() = None;
        *self.awaited.lock() = None;
    }
}

/// Shows nothing of the request.
impl fmt::Debug for Suspension {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Suspension(..)")
    }
}
