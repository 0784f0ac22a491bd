//! The table `[usage.kafka]` of `central.toml`.

use std::path::PathBuf;
use std::time::Duration;

use settings::{FieldReader, HostPort, SettingValue, flag, host_port, path, text, whole};

/// Maximum number of bootstrap brokers.
const MAX_BROKERS: usize = 32;
/// Kafka's limit for the length of a topic's name.
const MAX_TOPIC_CHARS: usize = 249;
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
    pub password_file: PathBuf,
}

/// A SASL mechanism.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SaslMechanism {
    Plain,
    ScramSha256,
    ScramSha512,
}

impl SaslMechanism {
    /// The name in the protocol and in the configuration.
    pub(super) const fn as_str(self) -> &'static str {
        match self {
            Self::Plain => "PLAIN",
            Self::ScramSha256 => "SCRAM-SHA-256",
            Self::ScramSha512 => "SCRAM-SHA-512",
        }
    }
}

pub(crate) fn read_config(fields: &mut FieldReader<'_, '_>) -> Option<KafkaConfig> {
    let brokers = fields.list("brokers", host_port).map(Option::unwrap_or_default);
    let topic = fields.or("topic", topic_name, "portolan.receipts".to_owned());
    let tls = fields.or("tls", flag, true);
    let authorities = fields.optional("authorities", path);
    let login = fields.mapping("sasl", |sasl| {
        let mechanism = sasl.required("mechanism", mechanism);
        let user = sasl.required("user", text);
        let password_file = sasl.required("password_file", path);
        Some(KafkaLogin { mechanism: mechanism?, user: user?, password_file: password_file? })
    });
    let days = fields.or("keep_untaken_days", whole::<u32>, 7);
    if brokers.as_ref().is_some_and(|brokers| !(1..=MAX_BROKERS).contains(&brokers.len())) {
        fields.invalid(
            "brokers",
            format!("must list 1 to {MAX_BROKERS} brokers, such as [\"kafka.example:9093\"]"),
        );
    }
    if tls == Some(false) && matches!(authorities, Some(Some(_))) {
        fields.invalid("authorities", "has no effect with `tls = false`; remove one of them");
    }
    if days.is_some_and(|days| days > MAX_KEEP_DAYS) {
        fields.invalid("keep_untaken_days", format!("must be between 0 and {MAX_KEEP_DAYS}"));
    }
    let keep_longer = Duration::from_secs(u64::from(days?) * 24 * 3_600);
    Some(KafkaConfig {
        brokers: brokers?,
        topic: topic?,
        tls: tls?,
        authorities: authorities?,
        login: login?,
        keep_longer,
    })
}

fn topic_name(value: &SettingValue) -> Result<String, String> {
    let name = text(value)?;
    let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte));
    if is_plain && (1..=MAX_TOPIC_CHARS).contains(&name.len()) && name != "." && name != ".." {
        return Ok(name);
    }
    Err(format!("is not a valid topic; use 1 to {MAX_TOPIC_CHARS} letters, digits, '.', '_' and '-'"))
}

fn mechanism(value: &SettingValue) -> Result<SaslMechanism, String> {
    let name = text(value)?;
    let all = [SaslMechanism::Plain, SaslMechanism::ScramSha256, SaslMechanism::ScramSha512];
    let found = all.into_iter().find(|one| one.as_str().eq_ignore_ascii_case(&name));
    found.ok_or_else(|| "must be PLAIN, SCRAM-SHA-256 or SCRAM-SHA-512".to_owned())
}
