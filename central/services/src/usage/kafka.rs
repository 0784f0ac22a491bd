//! Exports receipts to a Kafka topic, at least once.
//!
//! The usage store is the queue. The leader sends one batch at a time, and commits its position only after the brokers
//! have acknowledged the whole batch. A retry has only what they did not acknowledge. A new leader sends the whole batch
//! again, with the same ids.

mod config;
mod connection;
mod producer;
mod responses;
mod scram;
#[cfg(test)]
mod tests;

pub use config::{KAFKA, read_config};
pub use config::{KafkaConfig, KafkaLogin};
pub use wire::catalog::integration::SaslMechanism;

use std::time::Duration;

use base::Backoff;
use central_api::ExportedReceipt;
use central_consensus::{Consensus, ProposeError};
use central_core::Command;
use central_core::events::EventCommand;
use egress::UpstreamTls;
use runtime::Host;
use telemetry::metrics::EventMetrics;
use usage_store::{ExportLimits, PositionedReceipt};

use super::{Freshness, UsageError, UsageService};
use connection::KafkaError;
use producer::{KafkaMessage, KafkaProducer};

/// Maximum size of a batch.
const BATCH_LIMITS: ExportLimits = ExportLimits { receipts: 5_000, bytes: 16 * 1024 * 1024 };
/// Delay after a batch that was not full, and between a follower's checks for leadership.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const BACKOFF: Backoff = Backoff { first: Duration::from_secs(1), cap: Duration::from_secs(60) };
/// The backlog is counted up to this many receipts.
const MAX_BACKLOG_COUNT: u64 = 1_000_000;

/// An export step failed. Every such failure is retried.
#[derive(Debug, thiserror::Error)]
enum ExportError {
    #[error(transparent)]
    Kafka(#[from] KafkaError),
    #[error(transparent)]
    Usage(#[from] UsageError),
    #[error("cannot commit the export position: {0}")]
    Log(#[from] ProposeError),
    #[error("a receipt cannot be written as JSON")]
    Json(#[from] serde_json::Error),
}

/// Exports receipts while this node leads.
pub struct KafkaExporter {
    host: Host,
    consensus: Consensus,
    usage: UsageService,
    producer: KafkaProducer,
    metrics: EventMetrics,
    /// Steps that failed in a row.
    failures: u32,
    /// The end of the last batch that the brokers acknowledged, which may not be committed yet.
    sent: u64,
}

impl std::fmt::Debug for KafkaExporter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("KafkaExporter").field("failures", &self.failures).finish_non_exhaustive()
    }
}

impl KafkaExporter {
    pub fn new(
        host: &Host,
        consensus: &Consensus,
        usage: &UsageService,
        (config, tls): (KafkaConfig, Option<UpstreamTls>),
        metrics: EventMetrics,
    ) -> Self {
        let consensus = consensus.clone();
        let usage = usage.clone();
        let producer = KafkaProducer::new(host, config, tls);
        Self { host: host.clone(), consensus, usage, producer, metrics, failures: 0, sent: 0 }
    }

    /// Never returns.
    pub async fn run(mut self) {
        loop {
            let pause = if self.consensus.is_leader() { self.run_once().await } else { self.follow() };
            self.host.sleep(pause).await;
        }
    }

    fn follow(&mut self) -> Duration {
        self.producer.disconnect();
        self.failures = 0;
        self.metrics.kafka_failing.set(0);
        self.metrics.kafka_behind.set(0);
        POLL_INTERVAL
    }

    async fn run_once(&mut self) -> Duration {
        let stepped = self.step().await;
        self.metrics.kafka_failing.set(i64::from(stepped.is_err()));
        let after = self.consensus.read(|state| state.events().kafka_position);
        if let Ok(behind) =
            self.usage.queries(&self.consensus, Freshness::Now).count_after(after, MAX_BACKLOG_COUNT).await
        {
            self.metrics.kafka_behind.set(behind.cast_signed());
        }
        match stepped {
            Ok(is_full) => {
                if std::mem::take(&mut self.failures) > 0 {
                    tracing::info!("Kafka export recovered");
                }
                if is_full { Duration::ZERO } else { POLL_INTERVAL }
            }
            Err(why) => {
                // The cause may change during a long outage, so it is logged again now and then.
                if self.failures.is_multiple_of(10) {
                    tracing::warn!(%why, "Kafka export failed; receipts wait in the usage store");
                }
                self.failures = self.failures.saturating_add(1);
                BACKOFF.delay(self.failures - 1, self.host.random_u64())
            }
        }
    }

    /// Exports the next batch, and returns whether it was full.
    async fn step(&mut self) -> Result<bool, ExportError> {
        let after = self.consensus.read(|state| state.events().kafka_position);
        let batch = self
            .usage
            .queries(&self.consensus, Freshness::Now)
            .export_batch(after, None, BATCH_LIMITS)
            .await?;
        let upto = batch.upto.max(batch.pruned_upto);
        let count = batch.receipts.len();
        if upto <= after {
            return Ok(false);
        }
        let consensus = self.consensus.clone();
        let mut receipts = batch.receipts;
        receipts.retain(|stored| stored.place > self.sent);
        let encoding = self.host.compute(move || {
            receipts.into_iter().map(|stored| message(&consensus, stored)).collect::<Result<Vec<_>, _>>()
        });
        let messages = encoding.await.map_err(|_gone| UsageError::Stopping)??;
        self.producer.send(&messages).await?;
        self.sent = upto;
        self.consensus.propose(Command::Events(Box::new(EventCommand::KafkaExported(upto)))).await?;
        self.metrics.kafka_exported.inc_by(count as u64);
        // The first export starts at the oldest retained receipt, and has lost none.
        if after > 0 && batch.pruned_upto > after {
            let entries =
                usage_store::entry(batch.pruned_upto).0.saturating_sub(usage_store::entry(after).0).max(1);
            tracing::error!(entries, "receipts were pruned before they were exported to Kafka");
            self.metrics.kafka_lost.inc_by(entries);
        }
        Ok(count >= BATCH_LIMITS.receipts)
    }
}

fn message(consensus: &Consensus, stored: PositionedReceipt) -> Result<KafkaMessage, serde_json::Error> {
    let era = consensus.read(|state| state.ledger().era_of(usage_store::entry(stored.place)));
    let exported = ExportedReceipt::new(era, stored);
    Ok(KafkaMessage { value: serde_json::to_vec(&exported)?.into(), key: exported.id.into() })
}
