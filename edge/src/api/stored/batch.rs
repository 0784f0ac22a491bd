//! A batch of OpenAI's API: what was ordered, how it stands, and what callers may do with it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::{Code, KeyHash, RequestId};
use dialect::canon::{ConversionError, ObjectReader};
use dialect::{ClientApi, ClientFormat};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use wire::catalog::Operation;

use super::store::{MIN_ACCOUNTED_BYTES, ObjectOwner, ObjectStore, RETENTION_S, StoredEntry, StoredObject};
use super::{StoredObjects, files, new_id, runner};
use crate::ingress::{CallKind, CallTarget};
use crate::rejection::Rejection;

pub(super) const PREFIX: &str = "batch_";

/// Most batches that are not over at one edge: of all tenants, and of one.
const MAX_RUNNING: (usize, usize) = (128, 16);

/// Longest order in bytes; the API allows 16 notes of 512 characters.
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

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct BatchRequest {
    pub(crate) input_file_id: String,
    pub(super) endpoint: String,
    hours: u64,
    /// For how many seconds its results are kept.
    #[serde(rename = "kept_s")]
    pub(super) retention_s: u64,
    metadata: Option<Map<String, Value>>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct BatchJob {
    pub(super) order: BatchRequest,
    /// Whose calls it makes.
    pub(super) api_key: KeyHash,
    /// The headers of its order that name an end user and a scenario.
    #[serde(rename = "behalf")]
    pub(super) attribution: Vec<(String, Vec<u8>)>,
    /// When it came to each status after the first.
    pub(super) history: BTreeMap<BatchStatus, u64>,
    /// Calls in its file.
    pub(super) total: usize,
    /// What is wrong with that.
    pub(super) errors: Vec<Value>,
    pub(super) progress: BatchProgress,
}

/// The greatest that it came to is in force.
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

/// Lines are known by where they begin. Each before `next` is open, deferred, or in the results.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct BatchProgress {
    pub(super) next: u64,
    /// Their calls may have been made.
    pub(super) open: BTreeMap<u64, RequestId>,
    /// Their calls were refused for now, and cost nothing.
    pub(super) deferred: BTreeSet<u64>,
    /// Answers, and failures.
    pub(super) results: [ResultFile; 2],
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ResultFile {
    pub(super) id: String,
    pub(super) lines: u64,
    pub(super) bytes: u64,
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
        let (input_file_id, endpoint) =
            (fields.require_string("input_file_id")?, fields.require_string("endpoint")?);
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
        let (retention_s, metadata) = (
            files::retention_secs("output_expires_after.seconds", seconds)?,
            fields.object("metadata")?.map(ObjectReader::into_remaining),
        );
        if metadata.iter().flat_map(Map::values).any(|note| !note.is_string()) {
            return Err(ConversionError::new("metadata", "must hold strings only"));
        }
        if let Some(unknown) = fields.into_remaining().keys().next() {
            return Err(ConversionError::new(unknown, "is no field of a batch; leave it out"));
        }
        let order = Self { input_file_id, endpoint, hours, retention_s, metadata };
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

    pub(super) const fn expires_at(&self, entry: &StoredEntry) -> u64 {
        entry.created_at + self.order.hours * 3_600
    }

    pub(super) fn to_json(&self, entry: &StoredEntry) -> Value {
        let (Self { order, progress: BatchProgress { results: [successes, failures], .. }, .. }, at) =
            (self, |status| self.history.get(&status));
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
    kept: Arc<StoredObjects>,
    owner: ObjectOwner,
    api_key: KeyHash,
    order: BatchRequest,
    attribution: Vec<(String, Vec<u8>)>,
) -> Result<Value, Rejection> {
    let store = ObjectStore::open(&kept).await?;
    let _changing = store.lock_changes().await;
    store.find(&owner, files::PREFIX, &order.input_file_id)?;
    let running = store.running();
    if running.len() >= MAX_RUNNING.0
        || running.iter().filter(|entry| entry.owner.tenant == owner.tenant).count() >= MAX_RUNNING.1
    {
        return Err(Rejection::new(
            Code::QueueFull,
            "Too many batches are not over yet. Wait for one, or cancel one.",
        ));
    }
    let within_an_eighth = kept.config.tenant_bytes as u64 / 8 / MIN_ACCOUNTED_BYTES;
    store.prune_batches(&owner.tenant, within_an_eighth.try_into().unwrap_or(usize::MAX)).await?;
    let results = [(); 2].map(|()| ResultFile { id: new_id(&kept.edge, files::PREFIX), lines: 0, bytes: 0 });
    let batch = BatchJob {
        order,
        api_key,
        attribution,
        history: BTreeMap::new(),
        total: 0,
        errors: Vec::new(),
        progress: BatchProgress { results, ..BatchProgress::default() },
    };
    let id = new_id(&kept.edge, PREFIX);
    let json = store
        .add(
            store.entry(id.clone(), owner, RETENTION_S, StoredObject::Batch(Box::new(batch))),
            &kept.config,
            async { Ok(()) },
        )
        .await?;
    runner::start(&kept, id);
    Ok(json)
}

/// One that is over stays as it is.
pub(super) async fn cancel(
    kept: Arc<StoredObjects>,
    owner: ObjectOwner,
    id: String,
) -> Result<Value, Rejection> {
    let store = ObjectStore::open(&kept).await?;
    store.find(&owner, PREFIX, &id)?;
    let cancel = |batch: &mut BatchJob| {
        if batch.status() < BatchStatus::Cancelling {
            batch.history.insert(BatchStatus::Cancelling, store.now());
        }
    };
    Ok(store.update(&id, cancel).await?.to_json())
}
