//! The table `[usage.kafka]` of `central.toml`.

use std::path::PathBuf;
use std::time::Duration;

use central_core::yaml::integrations::{mechanism, topic_name};
use settings::scalar::{FLAG, PATH, STRING, within};
use settings::shape::{Shape, TEXT, TEXTS};
use settings::{HostPort, host_port, range, table};

use super::SaslMechanism;
use crate::secret_source::SecretSource;

/// Maximum number of bootstrap brokers.
const MAX_BROKERS: usize = 32;
const MAX_KEEP_DAYS: u32 = 3_660;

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
