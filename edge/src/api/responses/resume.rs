//! Resumes the background responses that stopping edges have suspended.
//!
//! A response is charged by the call that resumes it, so at most one may. An edge first creates a *claim* beside the
//! request, and only then reads the request. It deletes the two in the other order. No edge takes over another's claim.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use base::{Backoff, RequestId, TenantId, WallMs};
use bytes::Bytes;
use dialect::{ClientApi, ClientFormat};
use prometheus_client::metrics::gauge::Gauge;
use wire::codec;

use crate::ingress::{CallKind, CallTarget, ConnectionInfo, RequestBody, headers};
use crate::pipeline;
use crate::pipeline::arrival::origin::CallOrigin;
use crate::pipeline::arrival::{RequestHead, submitter};
use crate::pipeline::background::locator_id;
use crate::pipeline::background::suspension::{MAX_WAIT, REQUEST_SUFFIX, SuspendedResponse};
use crate::pipeline::services::Edge;
use crate::pipeline::store::bucket::tenants::{SUSPENDED, split_key};
use crate::pipeline::store::lookup::{Lookup, LookupError};
use crate::pipeline::store::sealed;
use crate::pipeline::store::storage::{Precondition, Storage};
use crate::rejection::Rejection;

const CLAIM_SUFFIX: &str = "@claim";
const INTERVAL: Duration = Duration::from_secs(5);
/// The most responses that an edge claims in one interval.
const MAX_CLAIMS: usize = 128;
const RETRY: Backoff = Backoff { first: Duration::from_secs(1), cap: Duration::from_secs(60) };
/// Any refusal is retried this often, because this edge's configuration may lag behind.
const MIN_RETRIES: u32 = 4;

/// A suspended response that had no claim when it was listed.
struct Candidate {
    edge: Arc<Edge>,
    storage: Storage,
    tenant: TenantId,
    key: String,
    suspended_at: WallMs,
}

/// Looks for suspended responses until the node drains.
pub(crate) async fn watch(edge: Arc<Edge>) {
    let Some(storage) = &edge.background.suspended else { return };
    while edge.host.timeout(INTERVAL, edge.node.draining.requested()).await.is_err() {
        match storage.list(SUSPENDED).await {
            // Only an earlier process can have written to the disk.
            Ok(keys) if keys.is_empty() && storage.bucket().is_none() => return,
            Ok(keys) => Box::pin(take(&edge, storage, &keys.into_iter().collect())).await,
            Err(error) => tracing::debug!(%error, "cannot list the suspended responses"),
        }
    }
}

/// Resumes the responses that have no claim, and removes expired keys.
async fn take(edge: &Arc<Edge>, storage: &Storage, keys: &BTreeSet<String>) {
    let mut expired = Vec::new();
    let mut claims = 0;
    for key in keys {
        let Some((tenant, rest)) = split_key(key) else { continue };
        let Some(Ok(millis)) = rest.split('@').next().map(str::parse) else { continue };
        let suspended_at = WallMs::from_millis(millis);
        if storage.now().since(suspended_at) >= MAX_WAIT {
            // A claim stays for as long as its request does.
            if !key.strip_suffix(CLAIM_SUFFIX).is_some_and(|request| keys.contains(request)) {
                expired.push(key.clone());
            }
        } else if key.ends_with(REQUEST_SUFFIX)
            && !keys.contains(&format!("{key}{CLAIM_SUFFIX}"))
            && claims < MAX_CLAIMS
            && edge.why_not_ready().is_none()
            && edge.snapshots.has_tenant(&tenant)
            && let Some(awaited) = edge.settlement.pending.try_enter()
        {
            let candidate = Candidate {
                edge: Arc::clone(edge),
                storage: storage.clone(),
                tenant,
                key: key.clone(),
                suspended_at,
            };
            if candidate.claim().await {
                claims += 1;
                drop(edge.host.spawn("resumption", async move {
                    Box::pin(candidate.run()).await;
                    drop(awaited);
                }));
            }
        }
    }
    drop(storage.delete(&expired).await);
}

impl Candidate {
    /// A write that seems to have failed may have taken effect, so only the stored token decides.
    async fn claim(&self) -> bool {
        let key = &format!("{}{CLAIM_SUFFIX}", self.key);
        let token = Bytes::from(self.edge.host.random_u128().to_string());
        drop(self.storage.put(&self.tenant, key, &token, Precondition::Absent).await);
        self.retry(|| self.storage.get(key)).await.flatten().is_some_and(|claim| claim.body == token)
    }

    async fn run(self) {
        let request = [self.key.clone()];
        let claim = [format!("{}{CLAIM_SUFFIX}", self.key)];
        let is_over = self.resume().await.is_some();
        if !is_over || self.retry(|| self.storage.delete(&request)).await.is_some() {
            drop(self.storage.delete(&claim).await);
        }
    }

    /// Resumes the response, or fails it. `None` if it is left to another process.
    async fn resume(&self) -> Option<()> {
        let object = self.retry(|| self.storage.get(&self.key)).await??;
        let text = sealed::decrypt(&self.edge.node, &self.tenant, &object.body)?;
        let suspended: SuspendedResponse = codec::decode_state(&text).ok()?;
        let mut retries = 0;
        while let Err(refusal) = self.call(&suspended).await {
            if retries >= MIN_RETRIES && !matches!(refusal.status(), 402 | 429 | 502..=504) {
                tracing::warn!(
                    id = suspended.id,
                    code = refusal.code().as_str(),
                    "cannot resume a background response"
                );
                // The locator names a process that has stopped, so the response has failed.
                self.edge
                    .background
                    .add_locator(&suspended.request.locator, &suspended.id, suspended.state.locator)
                    .await;
                self.edge.responses.metrics.count_background("interrupted");
                break;
            }
            self.back_off(&mut retries).await?;
        }
        Some(())
    }

    async fn call(
        &self,
        SuspendedResponse { id, request, state }: &SuspendedResponse,
    ) -> Result<(), Rejection> {
        let edge = &self.edge;
        let caller = edge.identify(Ok(request.api_key))?;
        let commit = locator_id(id, state.locator.saturating_sub(1));
        let mut lookup = Lookup::new(&edge.responses, &caller);
        lookup.find(vec![commit.clone()]).await?;
        lookup.get(&commit).ok_or(LookupError::Unreachable)?;

        let (mut parts, location) = submitter::restore(&request.path, &state.fields);
        parts.headers.remove(headers::PRIORITY);
        let form = ClientFormat { api: ClientApi::Responses, ..ClientFormat::default() };
        let head = RequestHead {
            request: RequestId::new(edge.host.wall(), edge.host.random_u128()),
            key: Ok(request.api_key),
            target: CallTarget { form, verb: CallKind::Chat, model: String::new() },
            connection: Arc::new(ConnectionInfo {
                http: "background",
                alt_svc: None,
                metrics: crate::config::MetricsAccess::Off,
                is_tls: false,
                connections: Gauge::default(),
                location,
                share: None,
                peer: None,
            }),
            headers: parts.headers,
        };
        let mut arrival = edge.arrive(head, CallOrigin::Resumption(Box::new(state.clone())))?;
        arrival.uri = parts.uri;
        arrival.attribution.default_user(submitter::user(&state.fields));
        pipeline::call_boxed(edge, arrival, RequestBody::Buffered(Some(request.body.clone()))).await.map(drop)
    }

    async fn retry<T, F: Future<Output = io::Result<T>>>(
        &self,
        mut operation: impl FnMut() -> F,
    ) -> Option<T> {
        let mut retries = 0;
        loop {
            if let Ok(value) = operation().await {
                return Some(value);
            }
            self.back_off(&mut retries).await?;
        }
    }

    /// `None` once the node drains or the response has expired.
    async fn back_off(&self, retries: &mut u32) -> Option<()> {
        let host = &self.edge.host;
        *retries += 1;
        host.timeout(RETRY.delay(*retries, host.random_u64()), self.edge.node.draining.requested())
            .await
            .err()?;
        (self.storage.now().since(self.suspended_at) < MAX_WAIT).then_some(())
    }
}
