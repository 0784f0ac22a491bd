//! Parsers of the values that integrations share with the tables of `central.toml`.

use std::net::IpAddr;

use settings::{SettingValue, is_vault_path, text};
use wire::catalog::integration::{SaslMechanism, WebhookFormat};

use crate::catalog::url;
use crate::integrations::EVENT_TYPES;

/// With `_acme-challenge.` before it, a domain must fit the 253 characters of a DNS name.
const MAX_DOMAIN_LEN: usize = 237;

/// Kafka's limit for the length of a topic's name.
const MAX_TOPIC_CHARS: usize = 249;

const MAX_LABEL_BYTES: usize = 512;

pub(super) fn label(value: &SettingValue) -> Result<String, String> {
    let given = text(value)?;
    if (1..=MAX_LABEL_BYTES).contains(&given.len()) && !given.contains(char::is_control) {
        return Ok(given);
    }
    Err(format!("must be one line of 1 to {MAX_LABEL_BYTES} bytes"))
}

pub(super) fn server(value: &SettingValue) -> Result<String, String> {
    let given = label(value)?;
    if url::check_http(&given).is_err() || given.trim_end_matches('/').ends_with("/v1") {
        return Err(
            "must be the server's root, such as https://host:8443, without a user, a query or /v1".to_owned()
        );
    }
    Ok(given)
}

pub(super) fn directory(value: &SettingValue) -> Result<String, String> {
    parse_directory(&label(value)?)
}

/// Validates the URL of a CA's directory.
///
/// # Errors
/// A message with a hint.
pub fn parse_directory(given: &str) -> Result<String, String> {
    let authority = given.strip_prefix("http://").and_then(|rest| rest.split('/').next());
    let is_loopback = |at: &str| {
        let bare = at.trim_matches(['[', ']']).parse();
        at.parse().map(|at: std::net::SocketAddr| at.ip()).or(bare).is_ok_and(|ip| ip.is_loopback())
    };
    if (given.starts_with("https://") || authority.is_some_and(is_loopback))
        && url::check_endpoint(given).is_ok()
    {
        return Ok(given.to_owned());
    }
    Err("must be the https URL of an ACME directory, such as https://ca.example/directory".to_owned())
}

/// Parses an e-mail address, with or without `mailto:`.
pub fn email(value: &SettingValue) -> Result<String, String> {
    let given = text(value)?;
    let address = given.trim_prefix("mailto:");
    let is_plain = address.bytes().all(|byte| byte.is_ascii_graphic() && !b",?<>".contains(&byte));
    match address.split_once('@') {
        Some((user, host)) if is_plain && !user.is_empty() && !host.is_empty() => Ok(address.to_owned()),
        Some(_) | None => Err("must be one e-mail address, such as \"ops@example.com\"".to_owned()),
    }
}

/// Parses the type of an ACME challenge.
pub fn is_http_challenge(value: &SettingValue) -> Result<bool, String> {
    match text(value)?.to_ascii_lowercase().as_str() {
        "dns-01" => Ok(false),
        "http-01" => Ok(true),
        _other => Err("must be \"dns-01\" or \"http-01\"".to_owned()),
    }
}

/// Parses a domain of a certificate.
pub fn domain(value: &SettingValue) -> Result<String, String> {
    parse_domain(&text(value)?)
}

/// Validates a domain of a certificate, and returns it in lower case and without a final dot.
///
/// # Errors
/// A message with the problem and a hint.
pub fn parse_domain(given: &str) -> Result<String, String> {
    let name = given.trim_suffix('.').to_ascii_lowercase();
    let is_label = |label: &str| {
        (1..=63).contains(&label.len())
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
            && label.trim_matches('-') == label
    };
    let hint = if name.parse::<IpAddr>().is_ok() {
        "IP addresses are not supported"
    } else if !name.is_ascii() {
        "write it in Punycode (xn--…)"
    } else if name.len() > MAX_DOMAIN_LEN {
        "it is too long"
    } else if name.trim_prefix("*.").split('.').all(is_label) {
        return Ok(name);
    } else {
        "write it as \"api.example.com\" or \"*.example.com\", without a scheme or port"
    };
    Err(format!("{given:?} is not a domain name for a certificate; {hint}"))
}

/// Parses the form of a webhook's body.
pub fn body_format(value: &SettingValue) -> Result<WebhookFormat, String> {
    match text(value)?.as_str() {
        "json" => Ok(WebhookFormat::Json),
        "slack" => Ok(WebhookFormat::Slack),
        _other => Err("must be \"json\" or \"slack\"".to_owned()),
    }
}

/// Parses the type of an event.
pub fn event_type(value: &SettingValue) -> Result<&'static str, String> {
    let name = text(value)?;
    let known = EVENT_TYPES.into_iter().find(|known| *known == name);
    known.ok_or_else(|| format!("is not a type of event; expected one of {}", EVENT_TYPES.join(", ")))
}

/// Parses a path in Vault.
pub fn vault_path(value: &SettingValue) -> Result<String, String> {
    Some(text(value)?.trim_matches('/').to_owned()).filter(|path| is_vault_path(path)).ok_or_else(|| {
        "must be a path in Vault, of letters, digits and any of -_.@+= between slashes".to_owned()
    })
}

/// Parses the name of a Kafka topic.
pub fn topic_name(value: &SettingValue) -> Result<String, String> {
    let name = text(value)?;
    let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte));
    if is_plain && (1..=MAX_TOPIC_CHARS).contains(&name.len()) && name != "." && name != ".." {
        return Ok(name);
    }
    Err(format!("is not a valid topic; use 1 to {MAX_TOPIC_CHARS} letters, digits, '.', '_' and '-'"))
}

/// Parses a SASL mechanism.
pub fn mechanism(value: &SettingValue) -> Result<SaslMechanism, String> {
    let name = text(value)?;
    let found = SaslMechanism::ALL.into_iter().find(|one| one.as_str().eq_ignore_ascii_case(&name));
    found.ok_or_else(|| "must be PLAIN, SCRAM-SHA-256 or SCRAM-SHA-512".to_owned())
}

/// Parses a database or table name.
pub fn identifier(value: &SettingValue) -> Result<String, String> {
    let name = text(value)?;
    let plain = name.chars().all(|one| one.is_ascii_alphanumeric() || one == '_');
    if plain && (1..=63).contains(&name.len()) {
        return Ok(name);
    }
    Err(format!("{name:?} is not a valid name; use 1 to 63 letters, digits and '_'"))
}
