//! OpenAI's Files API, for batch inputs and results. Files are never sent to model servers.

use std::sync::Arc;

use base::Code;
use dialect::canon::ConversionError;
use edge_front::identity::Caller;
use edge_front::ingress::{BodyEnd, ResponseBody};
use edge_front::rejection::Rejection;
use edge_route::upload::MultipartForm;
use futures_util::StreamExt as _;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use wire::stored::ObjectOwner;

use super::content::{Checksums, Content, WINDOW_BYTES};
use super::store::{ObjectStore, RETENTION_S, StoredEntry, StoredObject, not_found};
use super::{StoredObjects, locate};

pub(super) const PREFIX: &str = "file-";

pub(super) const RESULT_PURPOSE: &str = "batch_output";

/// Metadata of a batch input or result file, without its content.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct StoredFile {
    pub(super) filename: String,
    pub(super) purpose: String,
    pub(super) bytes: u64,
    #[serde(default)]
    pub(super) checksums: Checksums,
}

impl StoredFile {
    pub(super) fn to_json(&self, entry: &StoredEntry) -> Value {
        json!({
            "id": entry.id, "object": "file", "created_at": entry.created_at, "expires_at": entry.retained_until,
            "filename": self.filename, "purpose": self.purpose, "bytes": self.bytes, "status": "processed",
        })
    }
}

/// Stores the file of a multipart form.
pub(crate) async fn upload(
    objects: &Arc<StoredObjects>,
    caller: &Caller,
    form: MultipartForm,
) -> Result<Value, Rejection> {
    let purpose = form.text("purpose")?.filter(|purpose| *purpose == "batch");
    let purpose = purpose.ok_or_else(|| {
        ConversionError::new(
            "purpose",
            "must be `batch`: models cannot read stored files; send file contents in the request",
        )
    })?;
    let retention_s = retention_secs(
        "expires_after[seconds]",
        form.text("expires_after[seconds]")?.map(|given| given.parse().unwrap_or(0)),
    )?;
    let part = form.file("file")?;
    let filename = part.head.filename.iter().flat_map(|name| name.chars()).take(255).collect();
    let checksums = Checksums::of_upload(&form.stored, part.range.clone()).await?;
    let file = StoredFile { filename, purpose: purpose.to_owned(), bytes: part.size(), checksums };
    let windows = form.stored.read(part.range.clone(), WINDOW_BYTES);
    let owner = caller.owner();
    let own = Arc::clone(objects);
    let storing = async move {
        ObjectStore::open(&own).await?;
        let store = own.primary();
        store.refresh_all(Some(&owner.tenant)).await?;
        let entry =
            store.entry(locate::new_id(&own.edge, PREFIX), owner, retention_s, StoredObject::File(file));
        let content = Content::of_file(&entry).ok_or_else(|| not_found(PREFIX))?;
        store.add(entry, &own.config, store.write(&content, windows)).await
    };
    super::run_to_completion(&objects.edge, Box::pin(storing)).await
}

/// A file's retention in seconds: the `given` value if it is valid, else the default.
pub(super) fn retention_secs(field: &str, given: Option<u64>) -> Result<u64, ConversionError> {
    given
        .or(Some(RETENTION_S))
        .filter(|seconds| (3_600..=RETENTION_S).contains(seconds))
        .ok_or_else(|| ConversionError::new(field, format!("must be from 3600 to {RETENTION_S}")))
}

pub(super) async fn content(
    objects: &Arc<StoredObjects>,
    owner: &ObjectOwner,
    id: &str,
) -> Result<ResponseBody, Rejection> {
    let store = objects.store_of(owner, id).await?;
    let content = Content::of_file(&store.find(owner, PREFIX, id)?).ok_or_else(|| not_found(PREFIX))?;
    let mut chunks = store.read(content).await.map_err(|error| store.explain(id, error))?;
    Ok(ResponseBody::streaming(&objects.edge.node.stall_monitor, |sender| async move {
        while let Some(chunk) = chunks.next().await {
            let Ok(chunk) = chunk else { return BodyEnd::Aborted };
            sender.send(chunk).await;
        }
        BodyEnd::Complete
    }))
}

pub(super) async fn delete(
    objects: Arc<StoredObjects>,
    owner: ObjectOwner,
    id: String,
) -> Result<Value, Rejection> {
    let store = objects.store_of(&owner, &id).await?;
    store.refresh_all(Some(&owner.tenant)).await?;
    let _changing = store.lock_changes().await;
    store.find(&owner, PREFIX, &id)?;
    store.check_unmoved(&id)?;
    if store.is_in_use(&id) {
        return Err(Rejection::new(
            Code::InvalidRequest,
            "A batch is using this file. Cancel the batch, or wait until it finishes.",
        ));
    }
    store.remove(&owner.tenant, &id).await?;
    Ok(json!({"id": id, "object": "file", "deleted": true}))
}
