//! Backfills a usage store from the stores of other central nodes, one page at a time.

use std::time::Duration;

use base::{Name, Role};
use mesh::{FrameReceiver, FrameSender, MeshConnection, MeshError, PeerLinks};
use serde::{Deserialize, Serialize};
use usage_store::{BackfillCursor, BackfillPage, RevisionRange, UsageStoreError};
use wire::codec;
use wire::control::{NodeAddr, StreamPurpose};
use wire::frame::FrameKind;

use super::{UsageError, UsageService, missing_entries};
use crate::consensus::Consensus;
use crate::receipt_feed::WriterCommand;

/// Timeout of one page request.
const PAGE_TIMEOUT: Duration = Duration::from_secs(15);
/// Delay before retrying when no other node has the receipts.
const RETRY_DELAY: Duration = Duration::from_secs(5);
/// A page holds whole log entries, and one entry may charge a crash to every account of an edge. An encoded page
/// longer than this many bytes is sent in data frames, since it may not fit a message.
const MAX_SINGLE_MESSAGE_BYTES: usize = 4 * 1024 * 1024;

/// A request for the receipts that a store lacks.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct BackfillRequest {
    span: RevisionRange,
    after: Option<BackfillCursor>,
}

/// Fetching missing receipts from a peer failed.
#[derive(Debug, thiserror::Error)]
enum BackfillError {
    #[error(transparent)]
    Mesh(#[from] MeshError),
    #[error("the request timed out")]
    Timeout,
    #[error("{0}")]
    Remote(String),
    #[error(transparent)]
    Local(#[from] UsageError),
}

impl UsageService {
    /// Backfills the store whenever it has a gap.
    pub(super) async fn backfill(self, consensus: Consensus, links: PeerLinks) {
        let mut status = self.status.clone();
        let mut logged = false;
        loop {
            let wanting = status.wait_for(|status| !status.missing.is_empty() && status.failing.is_none());
            let Ok(entries) = wanting.await.map(|status| missing_entries(&status)) else { return };
            if !logged {
                tracing::info!(entries, "backfilling the usage store from other nodes");
            }
            if self.backfill_once(&consensus, &links).await {
                tracing::info!("the usage store is complete");
                logged = false;
                continue;
            }
            if !logged {
                tracing::warn!("no other central node has the receipts that the usage store lacks; retrying");
            }
            logged = true;
            self.host.sleep(RETRY_DELAY).await;
        }
    }

    /// Tries each other node once. Returns whether the store is complete afterwards.
    async fn backfill_once(&self, consensus: &Consensus, links: &PeerLinks) -> bool {
        let status = consensus.status();
        for member in status.members.iter().filter(|member| member.id != status.id) {
            if let Err(error) = self.backfill_from(links, &member.node).await {
                tracing::debug!(node = %member.node.name, %error, "receipt backfill from a node failed");
            }
        }
        self.status.borrow().missing.is_empty()
    }

    async fn backfill_from(&self, links: &PeerLinks, node: &NodeAddr) -> Result<(), BackfillError> {
        let mut after = None;
        loop {
            let gap = self.status.borrow().missing.first().copied();
            let Some(span) = gap else { return Ok(()) };
            let fetching = request_page(links, node, BackfillRequest { span, after });
            let page =
                self.host.timeout(PAGE_TIMEOUT, fetching).await.map_err(|_late| BackfillError::Timeout)??;
            let page = Box::new(page);
            after = self.send_command(|done| WriterCommand::Import { page, done }).await?;
            let still = self.status.borrow().missing.first().copied();
            if after.is_none() && still == gap {
                return Err(BackfillError::Remote("the page is outside the requested range".to_owned()));
            }
        }
    }

    /// Serves another central node's backfill request.
    pub(crate) async fn serve_backfill(
        &self,
        consensus: &Consensus,
        connection: &MeshConnection,
        mut sender: FrameSender,
        mut receiver: FrameReceiver,
    ) -> Result<(), MeshError> {
        let peer = connection.peer();
        if peer.role != Role::Central {
            tracing::warn!(peer = %peer.node, "ignored a backfill request from a node that is not central");
            return Ok(());
        }
        let request: BackfillRequest = receiver.expect(FrameKind::RPC_REQUEST).await?;
        let page = self.export_page(consensus, &peer.node, request).await;
        send_page(&mut sender, &page).await?;
        sender.finish()?;
        sender.stopped().await;
        Ok(())
    }

    async fn export_page(
        &self,
        consensus: &Consensus,
        peer: &Name,
        request: BackfillRequest,
    ) -> Result<BackfillPage, String> {
        let applied = *consensus.applied().borrow();
        let upto = request.span.upto.min(applied);
        self.flush(Some(upto)).await.map_err(|error| error.to_string())?;
        let page = self.query_now(move |view| view.export(request.span, request.after)).await;
        page.map_err(|error| {
            if !matches!(error, UsageError::Store(UsageStoreError::Missing(_))) {
                tracing::warn!(%peer, %error, "failed to serve a receipt backfill request");
            }
            error.to_string()
        })
    }
}

async fn request_page(
    links: &PeerLinks,
    node: &NodeAddr,
    request: BackfillRequest,
) -> Result<BackfillPage, BackfillError> {
    let connection = links.connect(node).await?;
    let (mut sender, mut receiver) = connection.open(StreamPurpose::Usage).await?;
    sender.send(FrameKind::RPC_REQUEST, &request).await?;
    sender.finish()?;
    receive_page(&mut receiver).await?.map_err(BackfillError::Remote)
}

async fn send_page(sender: &mut FrameSender, page: &Result<BackfillPage, String>) -> Result<(), MeshError> {
    match codec::encode_state(page) {
        Ok(long) if long.len() > MAX_SINGLE_MESSAGE_BYTES => sender.send_data(long.into()).await,
        Ok(_) | Err(_) => sender.send(FrameKind::RPC_REPLY, page).await,
    }
}

async fn receive_page(receiver: &mut FrameReceiver) -> Result<Result<BackfillPage, String>, BackfillError> {
    let malformed = |error: codec::CodecError| BackfillError::Remote(error.to_string());
    let mut long = Vec::new();
    while let Some(frame) = receiver.recv().await? {
        if frame.kind == FrameKind::RPC_REPLY {
            return codec::decode_state(&frame.payload).map_err(malformed);
        }
        if long.len() + frame.payload.len() > codec::MAX_STATE {
            return Err(BackfillError::Remote(format!("its page exceeds {} bytes", codec::MAX_STATE)));
        }
        long.extend_from_slice(&frame.payload);
    }
    codec::decode_state(&long).map_err(malformed)
}
