//! The admin handler that streams a backup.

use std::path::PathBuf;
use std::sync::Arc;

use axum::Extension;
use axum::body::Body;
use axum::extract::State;
use axum::response::{IntoResponse as _, Response};
use central_api::routes;
use central_core::access::Permission;
use central_services::backup::{BackupExport, ExportError};
use http::header::CONTENT_TYPE;
use tokio::sync::{Mutex, OwnedMutexGuard, mpsc};

use super::http::error::AdminError;
use super::http::extract::QueryParams;
use super::http::routes::RouteTable;
use super::members::audit;
use super::{ActorExtension, AdminState, SharedState};
use crate::sources::tracks_sources;

/// Chunks queued for the connection.
const QUEUED_CHUNKS: usize = 8;

pub(super) fn routes(table: &mut RouteTable) {
    table
        .add(routes::DOWNLOAD_BACKUP, download, Permission::Administer)
        .query::<bool>("local", "Whether to send this node's state without asking a majority.")
        .returns_bytes("application/octet-stream");
}

/// A failure after the response has begun ends the body early, which verification detects.
async fn download(
    State(admin): SharedState,
    Extension(by): ActorExtension,
    QueryParams(pairs): QueryParams,
) -> Result<Response, AdminError> {
    let local = match pairs.as_slice() {
        [] => false,
        [(name, value)] if name == "local" && (value == "true" || value == "false") => value == "true",
        _other => return Err(AdminError::bad_request("the only parameter is local=true")),
    };
    let (mut export, turn) = match admin.backups.begin(&admin, local).await {
        Ok(begun) => begun,
        Err(error) => {
            audit(&by, "back up", "", &Err::<(), _>(AdminError::unavailable(error.message())));
            return Err(error);
        }
    };
    // From level 5 on, the backup itself has the caller's binding.
    export.manifest.operator =
        by.principal.certificate().filter(|_name| !tracks_sources(&admin.consensus)).cloned();
    let (chunks, mut queue) = mpsc::channel(QUEUED_CHUNKS);
    drop(admin.host.spawn("backup", async move {
        let what = format!("log index {}", export.manifest.revision);
        let sent = export.send(chunks.clone()).await.map_err(unavailable);
        audit(&by, "back up", &what, &sent);
        // The next backup may begin as soon as the client sees the end of this one.
        drop((turn, chunks));
    }));
    let body = futures_util::stream::poll_fn(move |context| {
        queue.poll_recv(context).map(|chunk| chunk.map(Ok::<_, !>))
    });
    Ok(([(CONTENT_TYPE, "application/octet-stream")], Body::from_stream(body)).into_response())
}

/// Begins this node's backups, one at a time.
#[derive(Debug)]
pub struct BackupSender {
    /// The node's data directory.
    data: PathBuf,
    /// Held while a backup is sent, which keeps the encoded state in memory.
    turn: Arc<Mutex<()>>,
}

impl BackupSender {
    pub fn new(data: PathBuf) -> Self {
        Self { data, turn: Arc::default() }
    }

    async fn begin(
        &self,
        admin: &AdminState,
        local: bool,
    ) -> Result<(BackupExport, OwnedMutexGuard<()>), AdminError> {
        let turn = Arc::clone(&self.turn).try_lock_owned();
        let turn = turn.map_err(|_held| AdminError::unavailable("this node is already sending a backup"))?;
        let node = (admin.overview.links.endpoint().identity(), self.data.as_path());
        let export = BackupExport::begin(&admin.host, node, (&admin.consensus, &admin.usage), local).await;
        Ok((export.map_err(unavailable)?, turn))
    }
}

fn unavailable(error: ExportError) -> AdminError {
    AdminError::unavailable(error.to_string())
}
