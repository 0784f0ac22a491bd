//! Exports receipts to a Kafka topic, at least once.
//!
//! The position is committed only after the brokers have acknowledged the whole batch. A retry has only what they did
//! not acknowledge. A new leader sends the whole batch again, with the same ids.

mod config;
mod connection;
mod producer;
mod responses;
mod scram;
#[cfg(test)]
mod tests;

pub use config::{KAFKA, KafkaConfig, KafkaLogin, read_config};
pub(super) use connection::KafkaError;
pub use wire::catalog::integration::SaslMechanism;

use std::time::Duration;

use central_api::ExportedReceipt;
use central_consensus::Consensus;
use central_core::events::EventCommand;
use central_core::{Command, ReplicatedState};
use egress::UpstreamTls;
use usage_store::{ExportLimits, PositionedReceipt};

use super::UsageError;
use super::export::{ExportError, ExportSink, ExportStep, Exporter};
use producer::{KafkaMessage, KafkaProducer};

/// Exports receipts while this node leads. Never returns.
pub async fn export(exporter: Exporter, config: KafkaConfig, tls: UpstreamTls) {
    let tls = config.tls.then_some(tls);
    exporter.run(KafkaSink { producer: KafkaProducer::new(&exporter.host, config, tls), sent: 0 }).await;
}

struct KafkaSink {
    producer: KafkaProducer,
    /// The end of the last batch that the brokers acknowledged, which may not be committed yet.
    sent: u64,
}

impl ExportSink for KafkaSink {
    const NAME: &str = "Kafka";
    const BATCH_LIMITS: ExportLimits = ExportLimits { receipts: 5_000, bytes: 16 * 1024 * 1024 };
    const BATCH_DELAY: Duration = Duration::from_secs(1);

    fn position(state: &ReplicatedState) -> u64 {
        state.events().kafka_position
    }

    async fn step(&mut self, exporter: &Exporter) -> Result<ExportStep, ExportError> {
        let after = exporter.consensus.read(Self::position);
        let batch = exporter.read_batch::<Self>(after, None).await?;
        let upto = batch.upto.max(batch.pruned_upto);
        let count = batch.receipts.len();
        if upto <= after {
            return Ok(ExportStep::Idle);
        }
        let consensus = exporter.consensus.clone();
        let mut receipts = batch.receipts;
        receipts.retain(|stored| stored.place > self.sent);
        let encoding = exporter.host.compute(move || {
            receipts.into_iter().map(|stored| message(&consensus, stored)).collect::<Result<Vec<_>, _>>()
        });
        let messages = encoding.await.map_err(|_gone| UsageError::Stopping)??;
        self.producer.send(&messages).await?;
        self.sent = upto;
        exporter.consensus.propose(Command::Events(Box::new(EventCommand::KafkaExported(upto)))).await?;
        // The first export starts at the oldest retained receipt, and has lost none.
        if after > 0 && batch.pruned_upto > after {
            exporter.record_loss::<Self>(after, batch.pruned_upto);
        }
        Ok(exporter.record_batch::<Self>(count))
    }

    fn reset(&mut self) {
        self.producer.disconnect();
    }
}

fn message(consensus: &Consensus, stored: PositionedReceipt) -> Result<KafkaMessage, serde_json::Error> {
    let era = consensus.read(|state| state.ledger().era_of(usage_store::entry(stored.place)));
    let exported = ExportedReceipt::new(era, stored);
    Ok(KafkaMessage { value: serde_json::to_vec(&exported)?.into(), key: exported.id.into() })
}
