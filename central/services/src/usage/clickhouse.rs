//! Exports receipts to ClickHouse. The leader sends each receipt in the usage store exactly once.
//!
//! The usage store is the spool. The export position is in the log, and each batch is logged before it is sent
//! ([`Shipment`]). A batch is the receipts between two positions, which are the same on every node, so the next leader
//! sends the same rows under the same name. A batch with an unknown outcome is looked up before it is resent, and
//! queries with `FINAL` collapse any rows that still arrive twice. One batch is in flight at a time. While the server
//! is unavailable, receipts wait in the store and have a longer retention.

mod client;
pub(super) mod migrations;
mod row;
mod server;
#[cfg(test)]
mod tests;

pub(super) use row::day;
pub(super) use server::ClickHouseServer;

use std::path::PathBuf;
use std::time::Duration;

use base::{Backoff, Era, Revision};
use central_consensus::{Consensus, ProposeError};
use central_core::{Command, CommandReply, ReplicatedState, Shipment};
use egress::{Origin, UpstreamTls};
use runtime::{Host, StopToken};
use tokio::sync::watch;
use usage_store::{ExportBatch, ExportLimits};

use super::{Freshness, UsageError, UsageService};
use crate::secret_source::SecretSource;
use client::ClickHouseClient;
use server::ClickHouseError;

/// Maximum size of a batch.
const BATCH_LIMITS: ExportLimits = ExportLimits { receipts: 5_000, bytes: 8 * 1024 * 1024 };
/// Delay after a batch that was not full.
const BATCH_DELAY: Duration = Duration::from_secs(5);
/// Backoff after failures.
const BACKOFF: Backoff = Backoff { first: Duration::from_secs(2), cap: Duration::from_secs(60) };
/// Interval at which a follower checks whether it has become the leader.
const LEADER_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The backlog is counted up to this many receipts.
const MAX_BACKLOG_COUNT: u64 = 1_000_000;

/// The ClickHouse server, and what it is used for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClickHouseConfig {
    /// The server's HTTP interface.
    pub url: Origin,
    /// The database, which must exist.
    pub database: String,
    /// The table, which is created if it does not exist. The names of the store's tables begin with it.
    pub table: String,
    /// `None` for the default user.
    pub user: Option<String>,
    /// The user's password.
    pub password: Option<SecretSource>,
    /// PEM file of CAs to trust in addition to the public ones.
    pub authorities: Option<PathBuf>,
    /// Additional retention of receipts that are not exported yet.
    pub keep_longer: Duration,
    /// Whether receipts are exported to `table`.
    pub exports: bool,
    pub store: StoreConfig,
}

/// Configuration of ClickHouse as the usage store.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoreConfig {
    pub is_enabled: bool,
    /// Whether missing tables are created with a replicated engine.
    pub is_replicated: bool,
    /// The cluster on all of whose servers they are created.
    pub cluster: Option<String>,
}

/// The status of the export on the leader.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ExportStatus {
    /// Receipts that are not exported yet, counted up to a million.
    pub behind: u64,
    /// The error of the last attempt, if it failed.
    pub failing: Option<String>,
    /// Receipts exported since the node started.
    pub(crate) exported: u64,
    /// Log entries whose receipts were pruned before export, since the node started.
    pub lost: u64,
}

impl ExportStatus {
    /// The status of two writers together.
    pub fn plus(self, other: Self) -> Self {
        Self {
            behind: self.behind.saturating_add(other.behind),
            failing: self.failing.or(other.failing),
            exported: self.exported.saturating_add(other.exported),
            lost: self.lost.saturating_add(other.lost),
        }
    }
}

/// An export step failed. Every such failure is retried.
#[derive(Debug, thiserror::Error)]
enum ExportError {
    #[error(transparent)]
    Server(#[from] ClickHouseError),
    #[error(transparent)]
    Usage(#[from] UsageError),
    #[error("cannot commit the export position: {0}")]
    Log(#[from] ProposeError),
    #[error("another node has continued the export")]
    Overtaken,
}

/// The result of one export step.
enum ExportStep {
    /// There was nothing to export.
    Idle,
    /// A batch was exported.
    Exported { full: bool },
}

/// Exports receipts while this node leads.
pub struct ClickHouseExporter {
    host: Host,
    consensus: Consensus,
    usage: UsageService,
    client: ClickHouseClient,
    status: watch::Sender<ExportStatus>,
    /// The end of the batch that this node has logged but not sent yet.
    unsent: Option<u64>,
}

impl ClickHouseExporter {
    /// Creates an exporter for the server in `options`.
    pub fn new(
        host: &Host,
        consensus: &Consensus,
        usage: &UsageService,
        (options, tls): (ClickHouseConfig, Option<UpstreamTls>),
        status: watch::Sender<ExportStatus>,
    ) -> Self {
        let client = ClickHouseClient::new(host, options, tls);
        let consensus = consensus.clone();
        let usage = usage.clone();
        Self { host: host.clone(), consensus, usage, client, status, unsent: None }
    }

    /// Runs until `stop`.
    pub async fn run(mut self, stop: StopToken) {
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

    /// Resets the state while another node leads.
    fn reset(&mut self) -> Duration {
        self.unsent = None;
        self.client.reset();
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
                    tracing::info!("ClickHouse export recovered");
                }
                self.status.send_modify(|status| status.failing = None);
                if matches!(step, ExportStep::Exported { full: true }) { Duration::ZERO } else { BATCH_DELAY }
            }
            Err(ExportError::Overtaken) => LEADER_CHECK_INTERVAL,
            Err(why) => {
                if self.status.borrow().failing.is_none() {
                    tracing::warn!(%why, "ClickHouse export failed; receipts wait in the usage store");
                }
                self.status.send_modify(|status| status.failing = Some(why.to_string()));
                *round = round.saturating_add(1);
                BACKOFF.delay(round.saturating_sub(1), self.host.random_u64())
            }
        }
    }

    async fn step(&mut self) -> Result<ExportStep, ExportError> {
        let shipment = self.consensus.read(ReplicatedState::shipment);
        let mut batch = self.next_batch(&shipment).await?;
        let era = self.consensus.read(|state| keep_one_era(&mut batch, |entry| state.ledger().era_of(entry)));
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

    /// The batch in flight, or else the next one.
    async fn next_batch(&self, shipment: &Shipment) -> Result<ExportBatch, UsageError> {
        self.usage.flush(None).await?;
        let (after, upto) = match shipment.is_in_flight() {
            true => (shipment.after, Some(shipment.upto)),
            false => (shipment.upto, None),
        };
        self.usage.queries(&self.consensus, Freshness::Now).export_batch(after, upto, BATCH_LIMITS).await
    }

    /// Skips receipts that the store has pruned, and logs that. Returns whether there were any.
    async fn skip_pruned(&self, shipment: &Shipment, batch: &ExportBatch) -> Result<bool, ExportError> {
        if batch.pruned_upto <= batch.after {
            return Ok(false);
        }
        let next = batch.pruned_upto.max(shipment.upto);
        self.commit_position(Shipment { after: next, upto: next }).await?;
        let entries =
            usage_store::entry(batch.pruned_upto).0.saturating_sub(usage_store::entry(batch.after).0);
        if *shipment == Shipment::default() {
            tracing::info!("ClickHouse export starts at the oldest retained receipt; older ones were pruned");
        } else {
            tracing::error!(entries, "receipts were pruned before they were exported to ClickHouse");
            self.status.send_modify(|status| status.lost = status.lost.saturating_add(entries));
        }
        Ok(true)
    }

    /// Sends a batch unless the server already has it, which is possible unless this node has just logged it.
    async fn send(&mut self, era: Era, batch: &ExportBatch) -> Result<(), ExportError> {
        self.client.prepare(self.consensus.read(ReplicatedState::level)).await?;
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
        let counted =
            self.usage.queries(&self.consensus, Freshness::Now).count_after(after, MAX_BACKLOG_COUNT).await;
        match counted {
            Ok(behind) => self.status.send_modify(|status| status.behind = behind),
            Err(error) => tracing::debug!(%error, "failed to count the ClickHouse export backlog"),
        }
    }
}

/// Ends a batch before the first receipt of another era, and returns its era. A receipt is exported under the era in which
/// it was applied, so one that is sent again after a restore replaces its own row.
fn keep_one_era(batch: &mut ExportBatch, era_of: impl Fn(Revision) -> Era) -> Era {
    let era_at = |place| era_of(usage_store::entry(place));
    let era = era_at(batch.receipts.first().map_or(batch.upto, |first| first.place));
    let count = batch.receipts.partition_point(|receipt| era_at(receipt.place) == era);
    if count < batch.receipts.len() {
        batch.receipts.truncate(count);
        batch.upto = batch.receipts.last().map_or(batch.after, |last| last.place);
    }
    era
}
