//! Batches of OpenAI's Batch API: the request, its status, and the operations on it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::{Code, KeyHash, RequestId, ServiceTier};
use bytes::Bytes;
use dialect::canon::{ConversionError, ObjectReader};
use dialect::{ClientApi, ClientFormat};
use edge_front::ingress::{CallKind, CallTarget};
use edge_front::rejection::Rejection;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use wire::catalog::Operation;
use wire::stored::ObjectOwner;

use super::content::Checksums;
use super::locate::new_id;
use super::store::{RETENTION_S, StoredEntry, StoredObject};
use super::{StoredObjects, files, leases, runner};

pub(super) const PREFIX: &str = "batch_";

/// Maximum unfinished batches in one store: for each edge that runs them, and per tenant.
const MAX_RUNNING: (usize, usize) = (128, 16);

/// The API allows 16 metadata values of 512 characters.
const MAX_REQUEST_BYTES: usize = 16 * 1024;

const ENDPOINTS: [(&str, ClientApi, CallKind); 8] = [
    ("/v1/chat/completions", ClientApi::Openai, CallKind::Chat),
    ("/v1/responses", ClientApi::Responses, CallKind::Chat),
    ("/v1/messages", ClientApi::Anthropic, CallKind::Chat),
    ("/v1/embeddings", ClientApi::Openai, CallKind::Embed),
    ("/v1/completions", ClientApi::Openai, CallKind::Other(Operation::Completions)),
    ("/v1/moderations", ClientApi::Openai, CallKind::Other(Operation::Moderations)),
    ("/v1/rerank", ClientApi::Openai, CallKind::Other(Operation::Rerank)),
    ("/v1/images/generations", ClientApi::Openai, CallKind::Other(Operation::Images)),
];

/// The parameters of a request to create a batch.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct BatchRequest {
    pub(crate) input_file_id: String,
    pub(super) endpoint: String,
    hours: u64,
    /// Retention of the result files, in seconds.
    #[serde(rename = "kept_s")]
    pub(super) retention_s: u64,
    metadata: Option<Map<String, Value>>,
    /// `None` leaves the tier to each provider's settings.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) service_tier: Option<ServiceTier>,
}

/// The stored state of one batch.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct BatchJob {
    pub(super) order: BatchRequest,
    /// The key with which the calls are made.
    pub(super) api_key: KeyHash,
    /// The end user and scenario headers of the creating request.
    #[serde(rename = "behalf")]
    pub(super) attribution: Vec<(String, Vec<u8>)>,
    /// The time at which each status after the first was reached.
    pub(super) history: BTreeMap<BatchStatus, u64>,
    /// Number of calls in the input file.
    pub(super) total: usize,
    /// Validation errors of the input file.
    pub(super) errors: Vec<Value>,
    pub(super) progress: BatchProgress,
    /// In a bucket, the fencing token of the runner that may change `progress`.
    #[serde(default)]
    pub(super) runner: u64,
    /// The handover that brought this copy. Its runner leaves the tombstone for the sender's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) adoption: Option<String>,
}

/// A batch's status. The greatest one reached is current.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum BatchStatus {
    Validating,
    InProgress,
    Cancelling,
    Completed,
    Failed,
    Expired,
    Cancelled,
}

/// Progress through the input file. Lines are identified by byte offset. Every line before `next` is open, deferred or
/// in the results.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct BatchProgress {
    pub(super) next: u64,
    /// Lines whose calls may have been dispatched.
    pub(super) open: BTreeMap<u64, RequestId>,
    /// Lines whose calls were temporarily rejected, at no cost.
    pub(super) deferred: BTreeSet<u64>,
    /// The files of successes and of failures.
    pub(super) results: [ResultFile; 2],
    /// The final status, once no further call may be made.
    #[serde(default)]
    pub(super) ending: Option<BatchStatus>,
}

/// The id and current size of a batch's file of successes or of failures.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ResultFile {
    pub(super) id: String,
    pub(super) lines: u64,
    pub(super) bytes: u64,
    #[serde(default)]
    pub(super) checksums: Checksums,
    /// In a bucket, the last of those bytes, which are in no part yet.
    #[serde(skip)]
    pub(super) tail: Bytes,
}

impl BatchRequest {
    pub(crate) fn read(body: &[u8]) -> Result<Self, ConversionError> {
        let json = Some(body)
            .filter(|body| body.len() <= MAX_REQUEST_BYTES)
            .and_then(|body| serde_json::from_slice(body).ok())
            .filter(Value::is_object);
        let mut fields = ObjectReader::new(
            "",
            json.ok_or_else(|| ConversionError::new("", "the body must be a JSON object of at most 16 KiB"))?,
        )?;
        let input_file_id = fields.require_string("input_file_id")?;
        let endpoint = fields.require_string("endpoint")?;
        let hours = fields
            .require_string("completion_window")?
            .strip_suffix('h')
            .and_then(|hours| hours.parse().ok())
            .filter(|hours| (1..=168).contains(hours));
        let hours = hours.ok_or_else(|| {
            ConversionError::new("completion_window", "must be from 1h to 168h, such as 24h")
        })?;
        let seconds = fields
            .object("output_expires_after")?
            .map(|mut after| after.count("seconds"))
            .transpose()?
            .flatten();
        let retention_s = files::retention_secs("output_expires_after.seconds", seconds)?;
        let metadata = fields.object("metadata")?.map(ObjectReader::into_remaining);
        if metadata.iter().flat_map(Map::values).any(|note| !note.is_string()) {
            return Err(ConversionError::new("metadata", "must hold strings only"));
        }
        let service_tier = match fields.string("service_tier")?.as_deref() {
            None | Some("auto") => None,
            Some("flex") => Some(ServiceTier::Flex),
            Some("default") => Some(ServiceTier::Standard),
            Some(_other) => {
                return Err(ConversionError::new("service_tier", "must be flex, default or auto"));
            }
        };
        if let Some(unknown) = fields.into_remaining().keys().next() {
            return Err(ConversionError::new(unknown, "is not a field of a batch; remove it"));
        }
        let order = Self { input_file_id, endpoint, hours, retention_s, metadata, service_tier };
        order.call_target().map(|_known| order).ok_or_else(|| {
            ConversionError::new(
                "endpoint",
                format!("must be one of {}", ENDPOINTS.map(|(path, ..)| path).join(", ")),
            )
        })
    }

    pub(super) fn call_target(&self) -> Option<CallTarget> {
        let (_path, api, verb) = ENDPOINTS.into_iter().find(|(path, ..)| *path == self.endpoint)?;
        Some(CallTarget { form: ClientFormat { api, ..ClientFormat::default() }, verb, model: String::new() })
    }
}

impl BatchJob {
    pub(super) fn status(&self) -> BatchStatus {
        self.history.keys().next_back().copied().unwrap_or(BatchStatus::Validating)
    }

    pub(super) fn is_finished(&self) -> bool {
        self.status() > BatchStatus::Cancelling
    }

    pub(super) fn is_run_by(&self, runner: u64) -> bool {
        self.runner == runner || base::mutant!(BatchUnfenced)
    }

    pub(super) const fn expires_at(&self, entry: &StoredEntry) -> u64 {
        entry.created_at + self.order.hours * 3_600
    }

    pub(super) fn to_json(&self, entry: &StoredEntry) -> Value {
        let Self { order, progress: BatchProgress { results: [successes, failures], .. }, .. } = self;
        let at = |status| self.history.get(&status);
        let file =
            |results: &ResultFile| (self.is_finished() && results.lines > 0).then(|| results.id.clone());
        json!({
            "id": entry.id, "object": "batch", "status": self.status(), "metadata": order.metadata,
            "endpoint": order.endpoint, "completion_window": format!("{}h", order.hours),
            "input_file_id": order.input_file_id, "output_file_id": file(successes), "error_file_id": file(failures),
            "errors": (!self.errors.is_empty()).then(|| json!({"object": "list", "data": self.errors})),
            "request_counts": {"total": self.total, "completed": successes.lines, "failed": failures.lines},
            "created_at": entry.created_at, "expires_at": self.expires_at(entry), "in_progress_at": at(BatchStatus::InProgress),
            "completed_at": at(BatchStatus::Completed), "failed_at": at(BatchStatus::Failed), "expired_at": at(BatchStatus::Expired),
            "cancelling_at": at(BatchStatus::Cancelling), "cancelled_at": at(BatchStatus::Cancelled),
        })
    }
}

pub(super) async fn submit(
    objects: Arc<StoredObjects>,
    owner: ObjectOwner,
    api_key: KeyHash,
    order: BatchRequest,
    attribution: Vec<(String, Vec<u8>)>,
) -> Result<Value, Rejection> {
    let store = objects.store_of(&owner, &order.input_file_id).await?;
    store.refresh_all(Some(&owner.tenant)).await?;
    let _changing = store.lock_changes().await;
    store.find(&owner, files::PREFIX, &order.input_file_id)?;
    store.check_unmoved(&order.input_file_id)?;
    let siblings =
        if store.storage.bucket().is_some() { objects.edge.responses.peers.siblings("").len() } else { 0 };
    let running = store.running();
    if running.len() >= MAX_RUNNING.0 * (1 + siblings)
        || running.iter().filter(|entry| entry.owner.tenant == owner.tenant).count() >= MAX_RUNNING.1
    {
        return Err(Rejection::new(
            Code::QueueFull,
            "Too many batches are in progress. Wait for one to finish, or cancel one.",
        ));
    }
    let results =
        [(); 2].map(|()| ResultFile { id: new_id(&objects.edge, files::PREFIX), ..ResultFile::default() });
    let batch = BatchJob {
        order,
        api_key,
        attribution,
        history: BTreeMap::new(),
        total: 0,
        runner: 0,
        adoption: None,
        errors: Vec::new(),
        progress: BatchProgress { results, ..BatchProgress::default() },
    };
    let entry =
        store.entry(new_id(&objects.edge, PREFIX), owner, RETENTION_S, StoredObject::Batch(Box::new(batch)));
    let json = store.add(entry.clone(), &objects.config, leases::renew(store, &entry)).await?;
    runner::start(&objects, &entry);
    Ok(json)
}

/// Cancels a batch; a finished one is unchanged.
pub(super) async fn cancel(
    objects: Arc<StoredObjects>,
    owner: ObjectOwner,
    id: String,
) -> Result<Value, Rejection> {
    let store = objects.store_of(&owner, &id).await?;
    let entry = store.find(&owner, PREFIX, &id)?;
    if entry.running().is_none() {
        return Ok(entry.to_json());
    }
    leases::request_cancellation(store, &entry).await?;
    let cancel = |batch: &mut BatchJob| {
        if batch.status() < BatchStatus::Cancelling {
            batch.history.insert(BatchStatus::Cancelling, store.now());
        }
    };
    Ok(store.update(&id, None, &cancel).await.map_err(|error| store.explain(&id, error))?.to_json())
}
