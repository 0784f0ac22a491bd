//! Exports receipts to a Kafka topic, at least once.
//!
//! The position is committed only after the brokers have acknowledged the whole batch. A retry has only what they did
//! not acknowledge. A new leader sends the whole batch again, with the same ids.

mod connection;
mod producer;
mod responses;
mod scram;
#[cfg(test)]
mod tests;

use std::path::PathBuf;
use std::time::Duration;

use central_api::ExportedReceipt;
use central_consensus::Consensus;
use central_core::events::EventCommand;
use central_core::yaml::integrations::{mechanism, topic_name};
use central_core::{Command, ReplicatedState};
use egress::UpstreamTls;
use settings::scalar::{FLAG, PATH, STRING, within};
use settings::shape::{Shape, TEXT, TEXTS};
use settings::{HostPort, host_port, range, table};
use usage_store::{ExportLimits, PositionedReceipt};

use super::UsageError;
use super::export::{ExportError, ExportSink, ExportStep, Exporter};
use crate::secret_source::SecretSource;
use producer::{KafkaMessage, KafkaProducer};

pub(super) use connection::KafkaError;
pub use wire::catalog::integration::SaslMechanism;

/// Maximum number of bootstrap brokers.
const MAX_BROKERS: usize = 32;
const MAX_KEEP_DAYS: u32 = 3_660;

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

/// Configuration of the export to Kafka.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KafkaConfig {
    /// The brokers that are asked for the cluster's metadata.
    pub brokers: Vec<HostPort>,
    /// The topic that gets the receipts.
    pub topic: String,
    /// Whether connections use TLS.
    pub tls: bool,
    /// PEM file of CAs to trust in addition to the public ones.
    pub authorities: Option<PathBuf>,
    /// `None` for brokers without SASL.
    pub login: Option<KafkaLogin>,
    /// Additional retention of receipts that are not exported yet.
    pub keep_longer: Duration,
}

/// SASL credentials.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KafkaLogin {
    pub mechanism: SaslMechanism,
    pub user: String,
    /// Read for each new connection.
    pub password: SecretSource,
}

table! {
    pub const KAFKA = fn read_config(fields) -> KafkaConfig;
    /// 1 to 32 bootstrap brokers, each a host and a port.
    brokers: custom(Shape::Required(&TEXTS), fields.list("brokers", host_port).map(Option::unwrap_or_default));
    /// The topic that gets the receipts.
    topic: or(TEXT.parsed_by(topic_name), "portolan.receipts".to_owned());
    /// Whether connections use TLS.
    tls: or(FLAG, true);
    /// PEM file of CAs to trust, in addition to the public ones and the system's.
    authorities: optional(PATH);
    /// Authentication at the brokers.
    login "sasl": nested(LOGIN, login);
    /// Extra retention for receipts that Kafka has not acknowledged yet.
    keep_longer "keep_untaken_days": or(range!(u32, 0, MAX_KEEP_DAYS, within), 7);
    {
        if brokers.as_ref().is_some_and(|brokers| !(1..=MAX_BROKERS).contains(&brokers.len())) {
            fields.invalid(
                "brokers",
                format!("must list 1 to {MAX_BROKERS} brokers, such as [\"kafka.example:9093\"]"),
            );
        }
        if tls == Some(false) && matches!(authorities, Some(Some(_))) {
            fields.invalid("authorities", "has no effect with `tls = false`; remove one of them");
        }
        let keep_longer = keep_longer.map(|days| Duration::from_secs(u64::from(days) * 24 * 3_600));
    }
}

table! {
    const LOGIN = fn login(fields) -> KafkaLogin;
    /// `PLAIN`, `SCRAM-SHA-256` or `SCRAM-SHA-512`. `PLAIN` without TLS sends the password unencrypted.
    mechanism: required(TEXT.read_by(mechanism));
    /// User name.
    user: required(STRING);
    /// File with the password, read for each connection. Surrounding whitespace is ignored.
    password "password_file": required(TEXT.read_by(SecretSource::parse_file));
}
