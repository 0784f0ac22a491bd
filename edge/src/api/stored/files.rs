//! OpenAI's Files API, for batch inputs and results. Files are never sent to model servers.

use std::io;
use std::sync::Arc;

use base::Code;
use dialect::canon::ConversionError;
use futures_util::{StreamExt as _, TryStreamExt as _};
use runtime::OpenMode;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use wire::stored::ObjectOwner;

use super::StoredObjects;
use super::store::{ObjectStore, RETENTION_S, StoredEntry, StoredObject};
use crate::identity::Caller;
use crate::ingress::{BodyEnd, ResponseBody};
use crate::pipeline::upload::MultipartForm;
use crate::pipeline::upload::temp_file::{CHUNK_BYTES, StoredBytes};
use crate::rejection::Rejection;

pub(super) const PREFIX: &str = "file-";

/// Metadata of a batch input or result file, without its content.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct StoredFile {
    pub(super) filename: String,
    pub(super) purpose: String,
    pub(super) bytes: u64,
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
    let file = StoredFile { filename, purpose: purpose.to_owned(), bytes: part.size() };
    let (mut chunks, owner, own) =
        (form.stored.read(part.range.clone(), CHUNK_BYTES), caller.owner(), Arc::clone(objects));
    let storing = async move {
        let (store, id) = (ObjectStore::open(&own).await?, super::new_id(&own.edge, PREFIX));
        let copying = async {
            let (data, mut at) =
                (own.edge.host.disk().open(&store.data_path(&id), OpenMode::Create).await?, 0);
            while let Some(chunk) = chunks.try_next().await? {
                data.write_at(at, chunk).await?;
                at += CHUNK_BYTES as u64;
            }
            data.sync_data().await
        };
        store
            .add(store.entry(id.clone(), owner, retention_s, StoredObject::File(file)), &own.config, copying)
            .await
    };
    super::run_to_completion(&objects.edge, storing).await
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
    let (data, size) = open(objects, &ObjectStore::open(objects).await?.find(owner, PREFIX, id)?.id).await?;
    let mut chunks = data.read(0..size, CHUNK_BYTES);
    Ok(ResponseBody::streaming(&objects.edge.node.stall_monitor, |sender| async move {
        while let Some(chunk) = chunks.next().await {
            let Ok(chunk) = chunk else { return BodyEnd::Aborted };
            sender.send(chunk).await;
        }
        BodyEnd::Complete
    }))
}

/// Opens a file's data and returns it with its recorded size.
pub(super) async fn open(objects: &StoredObjects, id: &str) -> io::Result<(StoredBytes, u64)> {
    let store = &objects.store;
    let Some(StoredEntry { object: StoredObject::File(file), .. }) = store.get(id) else {
        return Err(io::ErrorKind::NotFound.into());
    };
    Ok((
        StoredBytes::of(objects.edge.host.disk().open(&store.data_path(id), OpenMode::Read).await?),
        file.bytes,
    ))
}

pub(super) async fn delete(
    objects: Arc<StoredObjects>,
    owner: ObjectOwner,
    id: String,
) -> Result<Value, Rejection> {
    let store = ObjectStore::open(&objects).await?;
    let _changing = store.lock_changes().await;
    store.find(&owner, PREFIX, &id)?;
    if store.is_in_use(&id) {
        return Err(Rejection::new(
            Code::InvalidRequest,
            "A batch is using this file. Cancel the batch, or wait until it finishes.",
        ));
    }
    store.remove(&id).await?;
    Ok(json!({"id": id, "object": "file", "deleted": true}))
}
