//! Exports receipts to ClickHouse. The leader sends each receipt in the usage store exactly once.
//!
//! Each batch is logged before it is sent ([`Shipment`]). A batch is the receipts between two positions, which are the
//! same on every node, so the next leader sends the same rows under the same name. A batch with an unknown outcome is
//! looked up before it is resent, and queries with `FINAL` collapse any rows that still arrive twice.

mod client;
pub(super) mod migrations;
mod row;
mod server;
#[cfg(test)]
mod tests;

pub(super) use row::day;
pub(super) use server::{ClickHouseError, ClickHouseServer};

use std::path::PathBuf;
use std::time::Duration;

use base::{Era, Revision};
use central_core::{Command, CommandReply, ReplicatedState, Shipment};
use egress::{Origin, UpstreamTls};
use usage_store::{ExportBatch, ExportLimits};

use super::export::{ExportError, ExportSink, ExportStep, Exporter};
use crate::secret_source::SecretSource;
use client::ClickHouseClient;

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

/// Exports receipts while this node leads. Never returns.
pub async fn export(exporter: Exporter, config: ClickHouseConfig, tls: UpstreamTls) {
    let client = ClickHouseClient::new(&exporter.host, config, Some(tls));
    exporter.run(ClickHouseSink { client, unsent: None }).await;
}

struct ClickHouseSink {
    client: ClickHouseClient,
    /// The end of the batch that this node has logged but not sent yet.
    unsent: Option<u64>,
}

impl ExportSink for ClickHouseSink {
    const NAME: &str = "ClickHouse";
    const BATCH_LIMITS: ExportLimits = ExportLimits { receipts: 5_000, bytes: 8 * 1024 * 1024 };
    const BATCH_DELAY: Duration = Duration::from_secs(5);

    fn position(state: &ReplicatedState) -> u64 {
        state.shipment().after
    }

    async fn step(&mut self, exporter: &Exporter) -> Result<ExportStep, ExportError> {
        let consensus = &exporter.consensus;
        let shipment = consensus.read(ReplicatedState::shipment);
        exporter.usage.flush(None).await?;
        let mut batch = match shipment.is_in_flight() {
            true => exporter.read_batch::<Self>(shipment.after, Some(shipment.upto)).await?,
            false => exporter.read_batch::<Self>(shipment.upto, None).await?,
        };
        let era = consensus.read(|state| keep_one_era(&mut batch, |entry| state.ledger().era_of(entry)));
        if batch.pruned_upto > batch.after {
            skip_pruned(exporter, shipment, &batch).await?;
            return Ok(ExportStep::Exported { full: true });
        }
        if !shipment.is_in_flight() {
            if batch.receipts.is_empty() {
                return Ok(ExportStep::Idle);
            }
            commit_position(exporter, Shipment { after: batch.after, upto: batch.upto }).await?;
            self.unsent = Some(batch.upto);
        }
        self.client.prepare(consensus.read(ReplicatedState::level)).await?;
        // The server may already have the batch, unless this node has just logged it.
        let is_new = self.unsent.take() == Some(batch.upto);
        if is_new || self.client.count(era, &batch).await? < batch.receipts.len() as u64 {
            self.client.insert(era, &batch).await?;
        }
        commit_position(exporter, Shipment { after: batch.upto, upto: batch.upto }).await?;
        Ok(exporter.record_batch::<Self>(batch.receipts.len()))
    }

    fn reset(&mut self) {
        self.unsent = None;
        self.client.reset();
    }
}

/// Skips the receipts that the store has pruned, and logs that.
async fn skip_pruned(
    exporter: &Exporter,
    shipment: Shipment,
    batch: &ExportBatch,
) -> Result<(), ExportError> {
    let next = batch.pruned_upto.max(shipment.upto);
    commit_position(exporter, Shipment { after: next, upto: next }).await?;
    if shipment == Shipment::default() {
        tracing::info!("ClickHouse export starts at the oldest retained receipt; older ones were pruned");
    } else {
        exporter.record_loss::<ClickHouseSink>(batch.after, batch.pruned_upto);
    }
    Ok(())
}

async fn commit_position(exporter: &Exporter, next: Shipment) -> Result<(), ExportError> {
    match exporter.consensus.propose(Command::Ship(next)).await? {
        CommandReply::Done => Ok(()),
        _refused => Err(ExportError::Overtaken),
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
