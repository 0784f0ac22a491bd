//! Receipts for a `ClickHouseConfig` server: the leader gives it what the usage store holds, each receipt once.
//!
//! The usage store is the spool. How far it was given is in the log, and so is the batch under way before it is sent
//! ([`Shipment`]): a batch is the receipts between two places, which are the same at every node, so that whoever leads next
//! sends the same rows under the same name. A batch whose fate is unknown is looked for before it is sent again, and rows
//! that came twice all the same are one to whoever asks with `FINAL_RESPONSE_PARAM`. One batch is in flight; while the server is away, receipts
//! wait in the store, and are kept somewhat longer than otherwise.

mod client;
mod row;
#[cfg(test)]
mod tests;

use std::path::PathBuf;
use std::time::Duration;

use base::Era;
use central_core::{Command, CommandReply, ReplicatedState, Shipment};
use egress::{Origin, UpstreamTls};
use runtime::{AbortOnDrop, Host, StopToken};
use tokio::sync::watch;
use upstream::Backoff;
use usage_store::{ExportBatch, ExportLimits};

use super::{UsageError, UsageService};
use crate::consensus::{Consensus, ProposeError};
use client::{ClickHouseClient, ClickHouseError};

/// The most of one batch.
const BATCH_LIMITS: ExportLimits = ExportLimits { receipts: 5_000, bytes: 8 * 1024 * 1024 };
/// How long receipts gather where they do not fill a batch.
const BATCH_DELAY: Duration = Duration::from_secs(5);
/// Waits after failures.
const BACKOFF: Backoff = Backoff { first: Duration::from_secs(2), cap: Duration::from_secs(60) };
/// Between two looks at whether this node leads.
const LEADER_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The most receipts that are counted as waiting.
const MAX_BACKLOG_COUNT: u64 = 1_000_000;

/// Where receipts go, as configured.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClickHouseConfig {
    /// The server's HTTP interface.
    pub url: Origin,
    /// The database, which must be there.
    pub database: String,
    /// The table, which is made when it is not there.
    pub table: String,
    /// Who we are there; `None`: the default user.
    pub user: Option<String>,
    /// The file of the user's password.
    pub password_file: Option<PathBuf>,
    /// Authorities to trust beside the public ones, PEM.
    pub authorities: Option<PathBuf>,
    /// How much longer than others receipts are kept that were not taken yet.
    pub keep_longer: Duration,
}

/// How it stands, at the node that leads.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ExportStatus {
    /// Receipts that wait, counted up to a million.
    pub(crate) behind: u64,
    /// Why the last attempt failed.
    pub(crate) failing: Option<String>,
    /// Receipts that were taken since the start.
    pub(crate) exported: u64,
    /// Log entries whose receipts were forgotten before they were taken, since the start.
    pub(crate) lost: u64,
}

/// Why receipts were not taken; all of it is tried again.
#[derive(Debug, thiserror::Error)]
enum ExportError {
    #[error(transparent)]
    Server(#[from] ClickHouseError),
    #[error(transparent)]
    Usage(#[from] UsageError),
    #[error("the log does not say how far receipts were taken: {0}")]
    Log(#[from] ProposeError),
    #[error("another node went on from here")]
    Overtaken,
}

/// What one step came to.
enum ExportStep {
    /// Nothing waits.
    Idle,
    /// A batch was taken; whether it was full.
    Exported { full: bool },
}

/// Gives receipts to a server while this node leads.
pub(crate) struct ClickHouseExporter {
    host: Host,
    consensus: Consensus,
    usage: UsageService,
    client: ClickHouseClient,
    status: watch::Sender<ExportStatus>,
    /// The end of the batch that this node put into the log and has not sent.
    unsent: Option<u64>,
    ready: bool,
}

impl ClickHouseExporter {
    /// What gives receipts to the server of `options`, and how it stands.
    fn new(
        host: &Host,
        consensus: &Consensus,
        usage: &UsageService,
        (options, tls): (ClickHouseConfig, Option<UpstreamTls>),
    ) -> (Self, watch::Receiver<ExportStatus>) {
        let (status, receiver) = watch::channel(ExportStatus::default());
        let client = ClickHouseClient::new(host, options, tls);
        let (consensus, usage) = (consensus.clone(), usage.clone());
        (Self { host: host.clone(), consensus, usage, client, status, unsent: None, ready: false }, receiver)
    }

    /// Starts it; it ends at `stop`.
    pub(crate) fn start(
        host: &Host,
        consensus: &Consensus,
        usage: &UsageService,
        sink: (ClickHouseConfig, Option<UpstreamTls>),
        stop: &StopToken,
    ) -> (AbortOnDrop<()>, watch::Receiver<ExportStatus>) {
        let (exporter, receiver) = Self::new(host, consensus, usage, sink);
        (host.spawn("clickhouse", exporter.run(stop.clone())).abort_on_drop(), receiver)
    }

    async fn run(mut self, stop: StopToken) {
        let mut round = 0;
        while !stop.is_requested() {
            let pause =
                if self.consensus.is_leader() { self.run_once(&mut round).await } else { self.reset() };
            tokio::select! {
                biased;
                () = stop.requested() => {}
                () = self.host.sleep(pause) => {}
            }
        }
    }

    /// Another node leads.
    fn reset(&mut self) -> Duration {
        (self.unsent, self.ready) = (None, false);
        self.status.send_modify(|status| (status.behind, status.failing) = (0, None));
        LEADER_CHECK_INTERVAL
    }

    async fn run_once(&mut self, round: &mut u32) -> Duration {
        let stepped = self.step().await;
        self.update_backlog().await;
        match stepped {
            Ok(step) => {
                *round = 0;
                if self.status.borrow().failing.is_some() {
                    tracing::info!("ClickHouse takes receipts again");
                }
                self.status.send_modify(|status| status.failing = None);
                if matches!(step, ExportStep::Exported { full: true }) { Duration::ZERO } else { BATCH_DELAY }
            }
            Err(ExportError::Overtaken) => LEADER_CHECK_INTERVAL,
            Err(why) => {
                if self.status.borrow().failing.is_none() {
                    tracing::warn!(%why, "ClickHouse takes no receipts; they wait in the usage store");
                }
                self.status.send_modify(|status| status.failing = Some(why.to_string()));
                *round = round.saturating_add(1);
                BACKOFF.delay(round.saturating_sub(1), self.host.random_u64())
            }
        }
    }

    async fn step(&mut self) -> Result<ExportStep, ExportError> {
        let (shipment, era) = self.consensus.read(|state: &ReplicatedState| (state.shipment(), state.era()));
        let batch = self.next_batch(&shipment).await?;
        if self.skip_pruned(&shipment, &batch).await? {
            return Ok(ExportStep::Exported { full: true });
        }
        if batch.receipts.is_empty() && !shipment.is_in_flight() {
            return Ok(ExportStep::Idle);
        }
        if !shipment.is_in_flight() {
            self.commit_position(Shipment { after: batch.after, upto: batch.upto }).await?;
            self.unsent = Some(batch.upto);
        }
        self.send(era, &batch).await?;
        self.commit_position(Shipment { after: batch.upto, upto: batch.upto }).await?;
        let count = batch.receipts.len();
        self.status.send_modify(|status| status.exported = status.exported.saturating_add(count as u64));
        Ok(ExportStep::Exported { full: count >= BATCH_LIMITS.receipts })
    }

    /// The batch under way, or else the next one.
    async fn next_batch(&self, shipment: &Shipment) -> Result<ExportBatch, UsageError> {
        self.usage.flush(None).await?;
        let (after, upto) = match shipment.is_in_flight() {
            true => (shipment.after, Some(shipment.upto)),
            false => (shipment.upto, None),
        };
        self.usage.query_now(move |view| view.export_batch(after, upto, BATCH_LIMITS)).await
    }

    /// Passes over what the store has forgotten, and tells so.
    async fn skip_pruned(&self, shipment: &Shipment, batch: &ExportBatch) -> Result<bool, ExportError> {
        if batch.pruned_upto <= batch.after {
            return Ok(false);
        }
        let next = batch.pruned_upto.max(shipment.upto);
        self.commit_position(Shipment { after: next, upto: next }).await?;
        let entries =
            usage_store::entry(batch.pruned_upto).0.saturating_sub(usage_store::entry(batch.after).0);
        if *shipment == Shipment::default() {
            tracing::info!("ClickHouse gets the receipts that are still kept; older ones are forgotten");
        } else {
            tracing::error!(entries, "receipts were forgotten before ClickHouse took them");
            self.status.send_modify(|status| status.lost = status.lost.saturating_add(entries));
        }
        Ok(true)
    }

    /// Sends a batch, unless it is there already. What this node did not put into the log just now may be.
    async fn send(&mut self, era: Era, batch: &ExportBatch) -> Result<(), ExportError> {
        if !self.ready {
            self.client.prepare().await?;
            self.ready = true;
        }
        let is_new = self.unsent.take() == Some(batch.upto);
        if is_new || self.client.count(era, batch).await? < batch.receipts.len() as u64 {
            self.client.insert(era, batch).await?;
        }
        Ok(())
    }

    async fn commit_position(&self, next: Shipment) -> Result<(), ExportError> {
        match self.consensus.propose(Command::Ship(next)).await? {
            CommandReply::Done => Ok(()),
            _refused => Err(ExportError::Overtaken),
        }
    }

    async fn update_backlog(&self) {
        let after = self.consensus.read(|state: &ReplicatedState| state.shipment().after);
        let counted = self.usage.query_now(move |view| view.count_after(after, MAX_BACKLOG_COUNT)).await;
        match counted {
            Ok(behind) => self.status.send_modify(|status| status.behind = behind),
            Err(error) => tracing::debug!(%error, "receipts that wait for ClickHouse cannot be counted"),
        }
    }
}
