//! Files of OpenAI's API: the inputs and results of batches. No model server ever learns of one.

use std::io;
use std::sync::Arc;

use base::Code;
use dialect::canon::Unfit;
use futures_util::{StreamExt as _, TryStreamExt as _};
use runtime::Open;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::Kept;
use super::store::{Entry, KEPT_S, Owner, Store, Thing};
use crate::identity::Caller;
use crate::ingress::{Answer, End};
use crate::pipeline::upload::Multipart;
use crate::pipeline::upload::temp_file::{PIECE, Stored};
use crate::rejection::Rejection;

pub(super) const PREFIX: &str = "file-";

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct File {
    pub(super) filename: String,
    pub(super) purpose: String,
    pub(super) bytes: u64,
}

impl File {
    pub(super) fn told(&self, entry: &Entry) -> Value {
        json!({
            "id": entry.id, "object": "file", "created_at": entry.created_at, "expires_at": entry.kept_until,
            "filename": self.filename, "purpose": self.purpose, "bytes": self.bytes, "status": "processed",
        })
    }
}

/// Stores the file of a form.
pub(crate) async fn upload(kept: &Arc<Kept>, caller: &Caller, form: Multipart) -> Result<Value, Rejection> {
    let purpose = form.text("purpose")?.filter(|purpose| *purpose == "batch");
    let purpose = purpose.ok_or_else(|| {
        Unfit::new("purpose", "must be `batch`: models do not see stored files; send them the bytes")
    })?;
    let kept_s = kept_for(
        "expires_after[seconds]",
        form.text("expires_after[seconds]")?.map(|given| given.parse().unwrap_or(0)),
    )?;
    let part = form.file("file")?;
    let filename = part.head.filename.iter().flat_map(|name| name.chars()).take(255).collect();
    let file = File { filename, purpose: purpose.to_owned(), bytes: part.size() };
    let (mut pieces, owner, own) =
        (form.stored.read(part.range.clone(), PIECE), Owner::of(caller), Arc::clone(kept));
    let storing = async move {
        let (store, id) = (Store::open(&own).await?, super::new_id(&own.edge, PREFIX));
        let copying = async {
            let (data, mut at) = (own.edge.host.disk().open(&store.data(&id), Open::Create).await?, 0);
            while let Some(piece) = pieces.try_next().await? {
                data.write_at(at, piece).await?;
                at += PIECE as u64;
            }
            data.sync_data().await
        };
        store.add(store.entry(id.clone(), owner, kept_s, Thing::File(file)), &own.config, copying).await
    };
    super::to_its_end(&kept.edge, storing).await
}

/// For how many seconds a file is kept, where its caller may have `given` that.
pub(super) fn kept_for(field: &str, given: Option<u64>) -> Result<u64, Unfit> {
    given
        .or(Some(KEPT_S))
        .filter(|seconds| (3_600..=KEPT_S).contains(seconds))
        .ok_or_else(|| Unfit::new(field, format!("must be from 3600 to {KEPT_S}")))
}

pub(super) async fn content(kept: &Arc<Kept>, owner: &Owner, id: &str) -> Result<Answer, Rejection> {
    let (data, size) = open(kept, &Store::open(kept).await?.find(owner, PREFIX, id)?.id).await?;
    let mut pieces = data.read(0..size, PIECE);
    Ok(Answer::flow(&kept.edge.flows, |outlet| async move {
        while let Some(piece) = pieces.next().await {
            let Ok(piece) = piece else { return End::Broken };
            outlet.send(piece).await;
        }
        End::Whole
    }))
}

/// A file's bytes, and how many it was stored with.
pub(super) async fn open(kept: &Kept, id: &str) -> io::Result<(Stored, u64)> {
    let store = &kept.store;
    let Some(Entry { thing: Thing::File(file), .. }) = store.get(id) else {
        return Err(io::ErrorKind::NotFound.into());
    };
    Ok((Stored::of(kept.edge.host.disk().open(&store.data(id), Open::Read).await?), file.bytes))
}

pub(super) async fn delete(kept: Arc<Kept>, owner: Owner, id: String) -> Result<Value, Rejection> {
    let store = Store::open(&kept).await?;
    let _changing = store.change().await;
    store.find(&owner, PREFIX, &id)?;
    if store.is_in_use(&id) {
        return Err(Rejection::new(
            Code::InvalidRequest,
            "A batch uses this file. Cancel it, or wait until it is over.",
        ));
    }
    store.remove(&id).await?;
    Ok(json!({"id": id, "object": "file", "deleted": true}))
}
