//! A batch of OpenAI's API: what was ordered, how it stands, and what callers may do with it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::{Code, KeyHash, RequestId};
use dialect::canon::{Members, Unfit};
use dialect::{Api, Form};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use wire::catalog::Operation;

use super::store::{Entry, KEPT_S, LEAST, Owner, Store, Thing};
use super::{Kept, files, new_id, runner};
use crate::ingress::{Asks, Verb};
use crate::rejection::Rejection;

pub(super) const PREFIX: &str = "batch_";

/// Most batches that are not over at one edge: of all tenants, and of one.
const RUNNING: (usize, usize) = (128, 16);

/// Longest order in bytes; the API allows 16 notes of 512 characters.
const LONGEST: usize = 16 * 1024;

const ENDPOINTS: [(&str, Api, Verb); 8] = [
    ("/v1/chat/completions", Api::Openai, Verb::Answer),
    ("/v1/responses", Api::Responses, Verb::Answer),
    ("/v1/messages", Api::Anthropic, Verb::Answer),
    ("/v1/embeddings", Api::Openai, Verb::Embed),
    ("/v1/completions", Api::Openai, Verb::Other(Operation::Completions)),
    ("/v1/moderations", Api::Openai, Verb::Other(Operation::Moderations)),
    ("/v1/rerank", Api::Openai, Verb::Other(Operation::Rerank)),
    ("/v1/images/generations", Api::Openai, Verb::Other(Operation::Images)),
];

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Order {
    pub(crate) input_file_id: String,
    pub(super) endpoint: String,
    hours: u64,
    /// For how many seconds its results are kept.
    pub(super) kept_s: u64,
    metadata: Option<Map<String, Value>>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Batch {
    pub(super) order: Order,
    /// Whose calls it makes.
    pub(super) api_key: KeyHash,
    /// The headers of its order that name an end user and a scenario.
    pub(super) behalf: Vec<(String, Vec<u8>)>,
    /// When it came to each status after the first.
    pub(super) history: BTreeMap<Status, u64>,
    /// Calls in its file.
    pub(super) total: usize,
    /// What is wrong with that.
    pub(super) errors: Vec<Value>,
    pub(super) progress: Progress,
}

/// The greatest that it came to is in force.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Status {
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
pub(super) struct Progress {
    pub(super) next: u64,
    /// Their calls may have been made.
    pub(super) open: BTreeMap<u64, RequestId>,
    /// Their calls were refused for now, and cost nothing.
    pub(super) deferred: BTreeSet<u64>,
    /// Answers, and failures.
    pub(super) results: [Results; 2],
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Results {
    pub(super) id: String,
    pub(super) lines: u64,
    pub(super) bytes: u64,
}

impl Order {
    pub(crate) fn read(body: &[u8]) -> Result<Self, Unfit> {
        let json = Some(body)
            .filter(|body| body.len() <= LONGEST)
            .and_then(|body| serde_json::from_slice(body).ok())
            .filter(Value::is_object);
        let mut members = Members::of(
            "",
            json.ok_or_else(|| Unfit::new("", "the body must be a JSON object of at most 16 KiB"))?,
        )?;
        let (input_file_id, endpoint) = (members.need_text("input_file_id")?, members.need_text("endpoint")?);
        let hours = members
            .need_text("completion_window")?
            .strip_suffix('h')
            .and_then(|hours| hours.parse().ok())
            .filter(|hours| (1..=168).contains(hours));
        let hours =
            hours.ok_or_else(|| Unfit::new("completion_window", "must be from 1h to 168h, such as 24h"))?;
        let seconds = members
            .object("output_expires_after")?
            .map(|mut after| after.count("seconds"))
            .transpose()?
            .flatten();
        let (kept_s, metadata) = (
            files::kept_for("output_expires_after.seconds", seconds)?,
            members.object("metadata")?.map(Members::rest),
        );
        if metadata.iter().flat_map(Map::values).any(|note| !note.is_string()) {
            return Err(Unfit::new("metadata", "must hold strings only"));
        }
        if let Some(unknown) = members.rest().keys().next() {
            return Err(Unfit::new(unknown, "is no field of a batch; leave it out"));
        }
        let order = Self { input_file_id, endpoint, hours, kept_s, metadata };
        order.asks().map(|_known| order).ok_or_else(|| {
            Unfit::new("endpoint", format!("must be one of {}", ENDPOINTS.map(|(path, ..)| path).join(", ")))
        })
    }

    pub(super) fn asks(&self) -> Option<Asks> {
        let (_path, api, verb) = ENDPOINTS.into_iter().find(|(path, ..)| *path == self.endpoint)?;
        Some(Asks { form: Form { api, ..Form::default() }, verb, model: String::new() })
    }
}

impl Batch {
    pub(super) fn status(&self) -> Status {
        self.history.keys().next_back().copied().unwrap_or(Status::Validating)
    }

    pub(super) fn is_over(&self) -> bool {
        self.status() > Status::Cancelling
    }

    pub(super) const fn expires_at(&self, entry: &Entry) -> u64 {
        entry.created_at + self.order.hours * 3_600
    }

    pub(super) fn told(&self, entry: &Entry) -> Value {
        let (Self { order, progress: Progress { results: [answers, failures], .. }, .. }, at) =
            (self, |status| self.history.get(&status));
        let file = |results: &Results| (self.is_over() && results.lines > 0).then(|| results.id.clone());
        json!({
            "id": entry.id, "object": "batch", "status": self.status(), "metadata": order.metadata,
            "endpoint": order.endpoint, "completion_window": format!("{}h", order.hours),
            "input_file_id": order.input_file_id, "output_file_id": file(answers), "error_file_id": file(failures),
            "errors": (!self.errors.is_empty()).then(|| json!({"object": "list", "data": self.errors})),
            "request_counts": {"total": self.total, "completed": answers.lines, "failed": failures.lines},
            "created_at": entry.created_at, "expires_at": self.expires_at(entry), "in_progress_at": at(Status::InProgress),
            "completed_at": at(Status::Completed), "failed_at": at(Status::Failed), "expired_at": at(Status::Expired),
            "cancelling_at": at(Status::Cancelling), "cancelled_at": at(Status::Cancelled),
        })
    }
}

pub(super) async fn submit(
    kept: Arc<Kept>,
    owner: Owner,
    api_key: KeyHash,
    order: Order,
    behalf: Vec<(String, Vec<u8>)>,
) -> Result<Value, Rejection> {
    let store = Store::open(&kept).await?;
    let _changing = store.change().await;
    store.find(&owner, files::PREFIX, &order.input_file_id)?;
    let running = store.running();
    if running.len() >= RUNNING.0
        || running.iter().filter(|entry| entry.owner.tenant == owner.tenant).count() >= RUNNING.1
    {
        return Err(Rejection::new(
            Code::QueueFull,
            "Too many batches are not over yet. Wait for one, or cancel one.",
        ));
    }
    let within_an_eighth = kept.config.tenant_bytes as u64 / 8 / LEAST;
    store.forget_batches(&owner.tenant, within_an_eighth.try_into().unwrap_or(usize::MAX)).await?;
    let results = [(); 2].map(|()| Results { id: new_id(&kept.edge, files::PREFIX), lines: 0, bytes: 0 });
    let batch = Batch {
        order,
        api_key,
        behalf,
        history: BTreeMap::new(),
        total: 0,
        errors: Vec::new(),
        progress: Progress { results, ..Progress::default() },
    };
    let id = new_id(&kept.edge, PREFIX);
    let told = store
        .add(store.entry(id.clone(), owner, KEPT_S, Thing::Batch(Box::new(batch))), &kept.config, async {
            Ok(())
        })
        .await?;
    runner::start(&kept, id);
    Ok(told)
}

/// One that is over stays as it is.
pub(super) async fn cancel(kept: Arc<Kept>, owner: Owner, id: String) -> Result<Value, Rejection> {
    let store = Store::open(&kept).await?;
    store.find(&owner, PREFIX, &id)?;
    let cancel = |batch: &mut Batch| {
        if batch.status() < Status::Cancelling {
            batch.history.insert(Status::Cancelling, store.now());
        }
    };
    Ok(store.update(&id, cancel).await?.told())
}
