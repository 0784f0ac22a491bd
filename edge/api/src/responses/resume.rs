//! Resumes the saved background responses that no process follows, or else cancels them at their providers.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use base::{Backoff, Feature, Mono, RequestId, TenantId, WallMs};
use dialect::openai::responses::background;
use dialect::{ClientApi, ClientFormat};
use edge_call::dispatch::copies::CopyAction;
use edge_front::identity::{self, AuthError};
use edge_front::ingress::{CallKind, CallTarget, ConnectionInfo, RequestBody, headers};
use edge_front::rejection::Rejection;
use edge_link::budget::spool::intents::PreparedReceipt;
use edge_pipeline as pipeline;
use edge_pipeline::services::Edge;
use edge_route::arrival::origin::{CallOrigin, Resumption};
use edge_route::arrival::{RequestHead, submitter};
use edge_stages::background::claim::{SavedJobs, TAKEOVER};
use edge_stages::background::suspension::{KEY_NAME, MAX_WAIT, SuspendedResponse};
use edge_stages::background::{locator_id, saved_id};
use edge_stages::store::bucket::tenants::SUSPENDED;
use edge_stages::store::lookup::{Lookup, LookupError};
use edge_stages::store::{CLAIM_SUFFIX, COPIES_SUFFIX, REQUEST_SUFFIX, parse_pending_key};
use prometheus_client::metrics::gauge::Gauge;
use wire::call::SessionOwner;
use wire::responses::{StoreRecord, StoredTurn, UpstreamCopy};

const INTERVAL: Duration = Duration::from_secs(5);
/// The most responses that an edge claims in one interval.
const MAX_CLAIMS: usize = 128;
const RETRY: Backoff = Backoff { first: Duration::from_secs(1), cap: Duration::from_secs(60) };
/// Any refusal is retried this often, because this edge's configuration may lag behind.
const MIN_RETRIES: u32 = 4;

/// When each version of a claim was first seen, by key and version.
type FirstSeen = BTreeMap<(String, String), Mono>;

/// A saved response that this process has claimed.
struct Candidate {
    edge: Arc<Edge>,
    tenant: TenantId,
    key: String,
    saved_at: WallMs,
}

/// Looks for saved responses, and deletes the upstreams' copies of erased ones, until the node drains.
pub async fn watch(edge: Arc<Edge>) {
    let resuming = async {
        let Some(jobs) = &edge.background.saved else { return };
        let mut seen = FirstSeen::new();
        while edge.host.timeout(INTERVAL, edge.node.draining.requested()).await.is_err() {
            let taken = Box::pin(take(&edge, jobs, &seen)).await;
            // After an outage, every runner has the whole timeout again.
            seen = taken
                .inspect_err(|error| tracing::debug!(%error, "cannot list the saved responses"))
                .unwrap_or_default();
        }
    };
    let deleting = async {
        tokio::select! {
            biased;
            () = edge.node.draining.requested() => {}
            () = Box::pin(super::erased::delete_copies(&edge)) => {}
        }
    };
    futures_util::future::join3(Box::pin(bill_prepared(&edge)), resuming, deleting).await;
}

/// Spools the receipts of the calls that had become payers when an earlier process crashed. It must start before any call ends.
async fn bill_prepared(edge: &Edge) {
    let budgets = &edge.admission.budgets;
    for PreparedReceipt { key, receipt } in budgets.intents().prepared() {
        loop {
            match edge.responses.storage.get(&key).await {
                Ok(Some(payer)) if payer.body == receipt.request.to_string() => {
                    if budgets.bill_late(receipt.clone()).await.is_ok() {
                        break;
                    }
                }
                Ok(_other) => break budgets.intents().attempt_ended(receipt.request),
                Err(_unavailable) => {}
            }
            if edge.host.timeout(INTERVAL, edge.node.draining.requested()).await.is_ok() {
                return;
            }
        }
    }
}

/// Resumes the responses that have no runner, and removes the expired keys that belong to none.
async fn take(edge: &Arc<Edge>, jobs: &Arc<SavedJobs>, before: &FirstSeen) -> io::Result<FirstSeen> {
    let storage = &edge.responses.storage;
    let asked = edge.host.now();
    let versions: BTreeMap<_, _> = match storage.bucket() {
        Some(bucket) => {
            bucket.list(SUSPENDED).await?.into_iter().map(|one| (one.key, Some(one.etag))).collect()
        }
        None => storage.list(SUSPENDED).await?.into_iter().map(|key| (key, None)).collect(),
    };
    let now = edge.host.now();
    let mut seen = FirstSeen::new();
    let mut expired = Vec::new();
    let mut claims = 0;
    for key in versions.keys() {
        let Some((tenant, saved_at)) = parse_pending_key(key) else { continue };
        if !key.ends_with(REQUEST_SUFFIX) {
            let has_request =
                key.rsplit_once('@').is_some_and(|(request, _end)| versions.contains_key(request));
            let is_needed = has_request || key.ends_with(COPIES_SUFFIX);
            expired.extend((!is_needed && storage.now().since(saved_at) >= MAX_WAIT).then(|| key.clone()));
            continue;
        }
        let candidate = Candidate { edge: Arc::clone(edge), tenant, key: key.clone(), saved_at };
        let is_waiting = !edge.snapshots.has_tenant(&candidate.tenant) && !candidate.is_erased();
        if is_waiting || jobs.is_held(key) || claims >= MAX_CLAIMS || edge.why_not_ready().is_some() {
            continue;
        }
        let claim_key = format!("{key}{CLAIM_SUFFIX}");
        let version = versions.get(&claim_key).cloned().flatten();
        if let Some(version) = &version {
            let entry = (key.clone(), version.clone());
            let since = before.get(&entry).copied();
            seen.insert(entry, since.unwrap_or(now));
            let Some(since) = since else { continue };
            // An edge of an earlier release does not renew its claims.
            let is_renewed = edge.host.formats().supports(Feature::DurableResponses);
            let is_abandoned = asked.since(since) >= if is_renewed { TAKEOVER } else { MAX_WAIT };
            if !is_abandoned && !storage.get(&claim_key).await?.is_some_and(|claim| jobs.is_own(&claim.body))
            {
                continue;
            }
        }
        let Some(awaited) = edge.settlement.pending.try_enter() else { break };
        let Some(claim) = jobs.claim(key, version, Arc::new(Some(awaited))).await else {
            continue;
        };
        claims += 1;
        drop(edge.host.spawn("resumption", async move {
            if Box::pin(candidate.resume()).await.is_some() {
                claim.set_ended(true);
            }
        }));
    }
    storage.delete(&expired).await.map(|()| seen)
}

impl Candidate {
    /// `Some` if the response is over. Otherwise a call follows it now, or it is left to the next claim.
    async fn resume(&self) -> Option<()> {
        let Some(object) = self.edge.responses.storage.get(&self.key).await.ok()? else { return Some(()) };
        let Some(job) = SuspendedResponse::decrypt(&self.edge.node, &self.tenant, &object.body) else {
            return self.is_expired().then_some(());
        };
        let mut retries = 0;
        loop {
            let refusal = match Box::pin(self.continue_job(&job)).await {
                Ok(true) => return None,
                Ok(false) => break,
                Err(refusal) => refusal,
            };
            if retries >= MIN_RETRIES
                && (self.is_expired() || !matches!(refusal.status(), 402 | 429 | 502..=504))
            {
                tracing::warn!(
                    id = job.id,
                    code = refusal.code().as_str(),
                    "cannot resume a background response"
                );
                self.store_failure(&job, &refusal).await.ok()?;
                break;
            }
            self.back_off(&mut retries).await?;
        }
        self.clear_provider(&job).await
    }

    /// Returns whether a call follows the response. Otherwise it has a result, was deleted, or is not stored.
    async fn continue_job(
        &self,
        job @ SuspendedResponse { id, request, state }: &SuspendedResponse,
    ) -> Result<bool, Rejection> {
        let store = &self.edge.responses;
        let locator = &request.locator;
        let Some(owner) = locator.owner.as_ref().filter(|_owner| !request.body.is_empty()) else {
            return Ok(false);
        };
        let mut lookup = Lookup::for_owner(store, owner, &locator.residency);
        match lookup.head(id).await {
            Ok(result) if result.created >= locator.created => return Ok(false),
            Ok(_) | Err(LookupError::NotFound | LookupError::Unreachable) => {}
            Err(error) => return Err(error.into()),
        }
        if self.is_deleted(job) {
            return Ok(false);
        }
        let mut number = state.locator;
        while lookup.exists(&locator_id(id, number)).await? {
            number += 2;
        }
        let left = locator_id(id, number.saturating_sub(1));
        if !lookup.exists(&left).await? {
            // Without either, the first runner may not have told its client, or may have gone on and charged it.
            if !lookup.exists(&saved_id(id)).await? {
                return Err(LookupError::Unreachable.into());
            }
            self.edge.background.add_locator(locator, vec![left]).await?;
        }
        let state = Resumption { locator: number, key: self.key.clone(), ..state.clone() };
        Box::pin(self.call(job, state)).await.map(|()| true)
    }

    async fn call(
        &self,
        SuspendedResponse { request, .. }: &SuspendedResponse,
        mut state: Resumption,
    ) -> Result<(), Rejection> {
        let edge = &self.edge;
        let (mut parts, location) = submitter::restore(&request.path, &state.fields);
        parts.headers.remove(headers::PRIORITY);
        let key_name = submitter::field(&state.fields, KEY_NAME).unwrap_or_default();
        let caller = identity::identify_again(request.api_key, key_name, &edge.snapshots)
            .filter(|caller| request.locator.belongs_to(&caller.owner()))
            .ok_or(AuthError::NoSuchKey)?;
        state.caller = Some(Box::new(caller.with_location(location, &edge.node.region)?));
        let form = ClientFormat { api: ClientApi::Responses, ..ClientFormat::default() };
        let head = RequestHead {
            request: RequestId::new(edge.host.wall(), edge.host.random_u128()),
            key: Ok(request.api_key),
            target: CallTarget { form, verb: CallKind::Chat, model: String::new() },
            connection: Arc::new(ConnectionInfo {
                http: "background",
                alt_svc: None,
                metrics: edge_front::config::MetricsAccess::Off,
                is_tls: false,
                connections: Gauge::default(),
                location,
                share: None,
                peer: None,
            }),
            headers: parts.headers,
        };
        let user = submitter::user(&state.fields);
        let mut arrival = edge.arrive(head, CallOrigin::Resumption(Box::new(state)))?;
        arrival.uri = parts.uri;
        arrival.attribution.default_user(user);
        pipeline::call_boxed(edge, arrival, RequestBody::Buffered(Some(request.body.clone()))).await.map(drop)
    }

    /// Stores the response as failed. It has no content, so this needs no key.
    async fn store_failure(&self, job: &SuspendedResponse, refusal: &Rejection) -> io::Result<()> {
        let store = &self.edge.responses;
        let locator = &job.request.locator;
        let model = locator.runner.as_ref().map_or("", |runner| runner.model.as_str());
        let queued = background::queued(&job.id, model, locator.created.as_millis() / 1_000);
        let why = format!(
            "The response could not be resumed after its node had stopped ({}).",
            refusal.code().as_str()
        );
        let response = background::with_status(&queued, "failed", Some(&why));
        let turn = StoredTurn { previous: None, input: Vec::new(), response, held_by: None, sealed: None };
        let created = self.edge.host.wall();
        let record = StoreRecord {
            ids: vec![job.id.clone()],
            created,
            turn: Some(turn),
            runner: None,
            ..locator.clone()
        };
        store.metrics.count_background("interrupted");
        store.save(vec![Arc::new(record)]).await
    }

    /// Cancels the response at its provider, and deletes it there if its client has. `None` if the node drains first.
    async fn clear_provider(&self, job: &SuspendedResponse) -> Option<()> {
        let edge = &self.edge;
        let Resumption { model, at_provider, .. } = &job.state;
        let copy = job.request.locator.copy.as_deref().cloned().unwrap_or_else(|| UpstreamCopy {
            id: at_provider.id.clone(),
            model: model.clone(),
            provider: None,
            holder: SessionOwner::Provider(at_provider.key.clone()),
        });
        let mut retries = 0;
        for action in
            std::iter::once(CopyAction::Cancel).chain(self.is_deleted(job).then_some(CopyAction::Delete))
        {
            while let Err(code) =
                edge.dispatcher.act_on_copy(&edge.node, (&self.tenant.name, None), &copy, action).await
            {
                if retries >= MIN_RETRIES && self.is_expired() {
                    tracing::warn!(
                        id = job.id,
                        code = code.as_str(),
                        "cannot end a background response at its provider"
                    );
                    break;
                }
                self.back_off(&mut retries).await?;
            }
        }
        Some(())
    }

    fn is_deleted(&self, SuspendedResponse { id, request, .. }: &SuspendedResponse) -> bool {
        let locator = &request.locator;
        let has_deleted = |owner| self.edge.responses.has_deleted(owner, id, locator.created);
        self.is_erased() || locator.owner.as_ref().is_some_and(has_deleted)
    }

    /// Whether the tenant is gone, and is not waited for.
    fn is_erased(&self) -> bool {
        let snapshots = &self.edge.snapshots;
        !snapshots.has_tenant(&self.tenant) && (self.is_expired() || snapshots.may_erase(&self.tenant))
    }

    fn is_expired(&self) -> bool {
        self.edge.responses.storage.now().since(self.saved_at) >= MAX_WAIT
    }

    /// `None` once the node drains.
    async fn back_off(&self, retries: &mut u32) -> Option<()> {
        let host = &self.edge.host;
        *retries += 1;
        host.timeout(RETRY.delay(*retries, host.random_u64()), self.edge.node.draining.requested())
            .await
            .err()
            .map(drop)
    }
}
