//! The loop that exports receipts from the usage store to an outside service.
//!
//! The usage store is the queue, and the export's position is in the log. Only the leader exports, one batch at a time.
//! While the service is unavailable, receipts wait in the store and have a longer retention.

use std::time::Duration;

use base::Backoff;
use central_consensus::{Consensus, ProposeError};
use central_core::ReplicatedState;
use runtime::Host;
use tokio::sync::watch;
use usage_store::{ExportBatch, ExportLimits};

use super::clickhouse::ClickHouseError;
use super::kafka::KafkaError;
use super::{Freshness, UsageError, UsageService};

const BACKOFF: Backoff = Backoff { first: Duration::from_secs(1), cap: Duration::from_secs(60) };
/// Interval at which a follower checks whether it has become the leader.
const LEADER_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The backlog is counted up to this many receipts.
const MAX_BACKLOG_COUNT: u64 = 1_000_000;

/// The status of an export on the leader.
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

    /// Marks the export as not running at this node.
    pub fn clear(&mut self) {
        self.behind = 0;
        self.failing = None;
    }
}

/// An export step failed. Every such failure is retried.
#[derive(Debug, thiserror::Error)]
pub(super) enum ExportError {
    #[error(transparent)]
    ClickHouse(#[from] ClickHouseError),
    #[error(transparent)]
    Kafka(#[from] KafkaError),
    #[error(transparent)]
    Usage(#[from] UsageError),
    #[error("cannot commit the export position: {0}")]
    Log(#[from] ProposeError),
    #[error("a receipt cannot be written as JSON")]
    Json(#[from] serde_json::Error),
    #[error("another node has continued the export")]
    Overtaken,
}

/// The result of one export step.
#[derive(Debug)]
pub(super) enum ExportStep {
    /// There was nothing to export.
    Idle,
    /// A batch was exported.
    Exported { full: bool },
}

/// The service that receives the receipts, with its guarantee of delivery.
pub(super) trait ExportSink: Send {
    const NAME: &str;
    const BATCH_LIMITS: ExportLimits;
    /// Delay after a batch that was not full.
    const BATCH_DELAY: Duration;

    /// The position up to which the service is known to have all receipts.
    fn position(state: &ReplicatedState) -> u64;

    /// Sends the next batch, and commits its position.
    fn step(&mut self, exporter: &Exporter) -> impl Future<Output = Result<ExportStep, ExportError>> + Send;

    /// Drops what is only valid while this node leads.
    fn reset(&mut self);
}

/// Runs one export at this node.
#[derive(Clone, Debug)]
pub struct Exporter {
    pub host: Host,
    pub consensus: Consensus,
    pub usage: UsageService,
    pub status: watch::Sender<ExportStatus>,
}

impl Exporter {
    pub(super) async fn run<S: ExportSink>(&self, mut sink: S) {
        let mut failures = 0;
        loop {
            let pause = if self.consensus.is_leader() {
                self.run_step(&mut sink, &mut failures).await
            } else {
                sink.reset();
                failures = 0;
                self.status.send_modify(ExportStatus::clear);
                LEADER_CHECK_INTERVAL
            };
            self.host.sleep(pause).await;
        }
    }

    /// Returns the pause before the next step. `failures` counts the steps that failed in a row.
    async fn run_step<S: ExportSink>(&self, sink: &mut S, failures: &mut u32) -> Duration {
        let stepped = sink.step(self).await;
        let after = self.consensus.read(S::position);
        let queries = self.usage.queries(&self.consensus, Freshness::Now);
        match queries.count_after(after, MAX_BACKLOG_COUNT).await {
            Ok(behind) => self.status.send_modify(|status| status.behind = behind),
            Err(error) => tracing::debug!(%error, "failed to count the {} export backlog", S::NAME),
        }
        match stepped {
            Ok(step) => {
                if std::mem::take(failures) > 0 {
                    tracing::info!("{} export recovered", S::NAME);
                }
                self.status.send_modify(|status| status.failing = None);
                if matches!(step, ExportStep::Exported { full: true }) {
                    Duration::ZERO
                } else {
                    S::BATCH_DELAY
                }
            }
            Err(ExportError::Overtaken) => LEADER_CHECK_INTERVAL,
            Err(why) => {
                // The cause may change during a long outage, so it is logged again now and then.
                if failures.is_multiple_of(10) {
                    tracing::warn!(%why, "{} export failed; receipts wait in the usage store", S::NAME);
                }
                self.status.send_modify(|status| status.failing = Some(why.to_string()));
                *failures = failures.saturating_add(1);
                BACKOFF.delay(*failures - 1, self.host.random_u64())
            }
        }
    }

    /// The receipts after the position `after`: those up to `upto`, or else as many as fit a batch.
    pub(super) async fn read_batch<S: ExportSink>(
        &self,
        after: u64,
        upto: Option<u64>,
    ) -> Result<ExportBatch, UsageError> {
        self.usage.queries(&self.consensus, Freshness::Now).export_batch(after, upto, S::BATCH_LIMITS).await
    }

    /// Counts a batch whose position is committed.
    pub(super) fn record_batch<S: ExportSink>(&self, receipts: usize) -> ExportStep {
        self.status.send_modify(|status| status.exported = status.exported.saturating_add(receipts as u64));
        ExportStep::Exported { full: receipts >= S::BATCH_LIMITS.receipts }
    }

    /// Reports that the receipts between two positions were pruned before their export.
    pub(super) fn record_loss<S: ExportSink>(&self, after: u64, upto: u64) {
        let entries = usage_store::entry(upto).0.saturating_sub(usage_store::entry(after).0).max(1);
        tracing::error!(entries, "receipts were pruned before they were exported to {}", S::NAME);
        self.status.send_modify(|status| status.lost = status.lost.saturating_add(entries));
    }
}
