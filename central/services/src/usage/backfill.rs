//! Backfills a usage store from the stores of other central nodes, one page at a time. What they lack is read from
//! a file that was set aside as damaged. A gap that remains, and that every member has, is lost.

use std::time::Duration;

use base::{Name, Role};
use central_consensus::Consensus;
use central_consensus::receipt_feed::WriterCommand;
use mesh::{FrameReceiver, FrameSender, MeshConnection, MeshError, PeerLinks};
use serde::{Deserialize, Serialize};
use usage_store::{BackfillCursor, BackfillPage, RevisionRange, UsageReader, UsageStoreError};
use wire::codec;
use wire::control::{NodeAddr, StreamPurpose};
use wire::frame::FrameKind;

use super::members::{REPORT_SPAN, StoreReport};
use super::{DAMAGED_FILE, UsageError, UsageService, missing_entries};

/// Timeout of one page request.
const PAGE_TIMEOUT: Duration = Duration::from_secs(15);
/// Delay before retrying when no other node has the receipts.
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// A page holds whole log entries, and one entry may charge a crash to every account of an edge. An encoded page
/// longer than this many bytes is sent in data frames, since it may not fit a message.
const MAX_SINGLE_MESSAGE_BYTES: usize = 4 * 1024 * 1024;

/// A request for the receipts that a store lacks.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct BackfillRequest {
    pub(super) span: RevisionRange,
    pub(super) after: Option<BackfillCursor>,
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

/// The source of missing receipts.
#[derive(Clone, Copy, Debug)]
enum PageSource<'a> {
    Member(&'a PeerLinks, &'a NodeAddr),
    DamagedFile,
}

impl UsageService {
    /// Backfills the store whenever it has a gap.
    pub(super) async fn backfill(self, consensus: Consensus, links: PeerLinks) {
        let mut status = self.status.clone();
        let mut logged = false;
        loop {
            let wanting =
                status.wait_for(|status| status.is_open && status.gaps.iter().any(|gap| !gap.is_lost));
            let Ok(entries) = wanting.await.map(|status| missing_entries(&status)) else { return };
            if !logged {
                tracing::info!(entries, "backfilling the usage store from other nodes");
            }
            if self.backfill_once(&consensus, &links).await {
                logged = false;
                continue;
            }
            if !logged {
                tracing::warn!("the usage store cannot get the receipts that it lacks; retrying");
            }
            logged = true;
            self.host.sleep(RETRY_DELAY).await;
        }
    }

    /// Tries each source once. Returns whether every gap is filled or lost.
    async fn backfill_once(&self, consensus: &Consensus, links: &PeerLinks) -> bool {
        // Only a current list of members can show that none has the receipts.
        let is_current = consensus.read_index().await.is_ok();
        let status = consensus.status();
        let mut others = status.members;
        others.retain(|member| member.id != status.id);
        let reports = self.reports(links, &others).await;
        for (member, report) in others.iter().zip(&reports) {
            let Some(report) = report else { continue };
            let mut spans = self.awaited();
            for gap in &report.gaps {
                spans = spans.iter().flat_map(|span| span.without(&gap.entries)).collect();
            }
            if let Err(error) = self.fetch(PageSource::Member(links, &member.node), spans).await {
                tracing::debug!(node = %member.node.name, %error, "receipt backfill from a node failed");
            }
        }
        if self.salvage().await && is_current {
            self.mark_lost(&reports).await;
        }
        if self.status.borrow().missing.is_empty() {
            tracing::info!("the usage store is complete");
        }
        self.awaited().is_empty()
    }

    /// Returns whether the damaged file, if there is one, has given what it can.
    async fn salvage(&self) -> bool {
        let status = self.status();
        if status.is_open
            && !status.is_salvaged
            && self.fetch(PageSource::DamagedFile, self.awaited()).await.is_ok()
        {
            self.queue.status.send_modify(|status| status.is_salvaged = status.is_open);
        }
        self.status.borrow().is_salvaged
    }

    async fn mark_lost(&self, reports: &[Option<StoreReport>]) {
        for gap in self.awaited() {
            let lacks = |report: &StoreReport| {
                report.are_gaps_final && report.gaps.iter().any(|theirs| theirs.entries.covers(&gap))
            };
            let is_lost = reports.iter().all(|report| report.as_ref().is_some_and(lacks));
            if is_lost && self.send_command(|done| WriterCommand::MarkLost { gap, done }).await.is_ok() {
                tracing::error!(
                    entries = gap.entries(),
                    "no central node has the receipts of some log entries; see `portolan nodes storage show`"
                );
            }
        }
    }

    /// Imports what `source` has of `spans`.
    async fn fetch(&self, source: PageSource<'_>, spans: Vec<RevisionRange>) -> Result<(), BackfillError> {
        for mut span in spans {
            let mut after = None;
            while span.entries() > 0 {
                let Some(page) = self.read_page(source, BackfillRequest { span, after }).await? else {
                    break;
                };
                let end = match &page {
                    BackfillPage::Receipts { span, .. } => span.upto,
                    BackfillPage::Hours { pruned, .. } => *pruned,
                };
                if end <= span.after {
                    return Err(BackfillError::Remote("the page is outside the requested range".to_owned()));
                }
                let page = Box::new(page);
                after = self.send_command(|done| WriterCommand::Import { page, done }).await?;
                if after.is_none() {
                    span.after = end;
                }
            }
        }
        Ok(())
    }

    async fn read_page(
        &self,
        source: PageSource<'_>,
        request: BackfillRequest,
    ) -> Result<Option<BackfillPage>, BackfillError> {
        let PageSource::Member(links, node) = source else {
            let Some(path) = self.host.disk().native(&self.queue.dir.join(DAMAGED_FILE)) else {
                return Ok(None);
            };
            let reading =
                self.host.compute(move || UsageReader::open(&path)?.salvage(request.span, request.after));
            // The file may be absent, or wholly unreadable.
            return Ok(reading.await.map_err(|_gone| UsageError::Stopping)?.unwrap_or_default());
        };
        let fetching = async { receive_page(&mut send_request(links, node, request).await?).await };
        let page =
            self.host.timeout(PAGE_TIMEOUT, fetching).await.map_err(|_late| BackfillError::Timeout)??;
        page.map(Some).map_err(BackfillError::Remote)
    }

    /// Serves another central node's backfill request.
    pub async fn serve_backfill(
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
        if request.span == REPORT_SPAN {
            sender.send(FrameKind::STORE_REPORT, &self.report()).await?;
        } else {
            send_page(&mut sender, &self.export_page(consensus, &peer.node, request).await).await?;
        }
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
        // A store that cannot be written still serves what it has.
        drop(self.flush(Some(upto)).await);
        let page = self.copy_page(request.span, request.after).await;
        page.map_err(|error| {
            if !matches!(error, UsageError::Store(UsageStoreError::Missing(_))) {
                tracing::warn!(%peer, %error, "failed to serve a receipt backfill request");
            }
            error.to_string()
        })
    }
}

pub(super) async fn send_request(
    links: &PeerLinks,
    node: &NodeAddr,
    request: BackfillRequest,
) -> Result<FrameReceiver, MeshError> {
    let connection = links.connect(node).await?;
    let (mut sender, receiver) = connection.open(StreamPurpose::Usage).await?;
    sender.send(FrameKind::RPC_REQUEST, &request).await?;
    sender.finish()?;
    Ok(receiver)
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_messages_keep_their_format() {
        test_kit::golden::check::<BackfillRequest>(3, "backfill-request");
        test_kit::golden::check::<Result<BackfillPage, String>>(3, "backfill-reply");
        test_kit::golden::check::<StoreReport>(3, "store-report");
    }
}
