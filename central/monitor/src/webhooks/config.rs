//! The tables `[[webhooks]]` of `central.toml`.

use std::collections::BTreeSet;
use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;

use base::Name;
use central_core::integrations::{EVENT_TYPES, MAX_WEBHOOKS};
use central_core::yaml::integrations::{body_format, event_type};
use central_services::secret_source::SecretSource;
use egress::Origin;
use http::Uri;
use settings::scalar::{NAME, PATH};
use settings::shape::{Shape, TEXT};
use settings::{FieldReader, table, text};

use super::WebhookFormat;

/// One receiver of events.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WebhookConfig {
    /// Identifies the webhook's progress in the replicated state.
    pub name: Name,
    /// Present unless `url_file` is.
    pub url: Option<WebhookUrl>,
    /// A file with the URL, read for each delivery.
    pub url_file: Option<PathBuf>,
    /// The signing secrets.
    pub secret: Option<SecretSource>,
    /// The form of the body.
    pub format: WebhookFormat,
    /// The types of events that it receives.
    pub events: Vec<&'static str>,
    /// Set if it receives only the events of this tenant.
    pub tenant: Option<base::TenantName>,
}

impl WebhookConfig {
    pub(super) fn receives(&self, event: &central_core::events::EventContent) -> bool {
        let concerns = |tenant: &base::TenantName| {
            let data = serde_json::from_str::<serde_json::Value>(&event.data).unwrap_or_default();
            data.get("tenant").is_some_and(|named| named == tenant.as_str())
        };
        self.events.contains(&event.kind.as_str()) && self.tenant.as_ref().is_none_or(concerns)
    }
}

/// A webhook's URL. Its path may be a secret, so it appears in no log and no error.
#[derive(Clone, PartialEq, Eq)]
pub struct WebhookUrl {
    pub(super) origin: Origin,
    /// The path and the query.
    pub(super) target: Uri,
}

impl fmt::Debug for WebhookUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "WebhookUrl({})", self.origin.host())
    }
}

impl FromStr for WebhookUrl {
    type Err = &'static str;

    fn from_str(url: &str) -> Result<Self, Self::Err> {
        let parsed = Origin::split(url).ok().map(|(origin, target)| Self { origin, target });
        parsed.ok_or("is not a URL that begins with https:// or http:// and has no user name or password")
    }
}

/// Reads the list `webhooks`.
pub fn read_config(fields: &mut FieldReader<'_, '_>) -> Option<Vec<WebhookConfig>> {
    let webhooks = fields.mappings("webhooks", webhook)?;
    if webhooks.len() > MAX_WEBHOOKS {
        fields.invalid("webhooks", format!("must have at most {MAX_WEBHOOKS} entries"));
    }
    let mut names = BTreeSet::new();
    for (at, webhook) in webhooks.iter().enumerate() {
        if !names.insert(webhook.name.clone()) {
            fields.invalid(&format!("webhooks[{at}].name"), "is already used by another webhook");
        }
    }
    Some(webhooks)
}

table! {
    pub const WEBHOOK = fn webhook(fields) -> WebhookConfig;
    /// Identifies the webhook's progress, logs and metrics.
    name: required(NAME);
    /// The receiver. Required unless `url_file` is set.
    url: optional(TEXT.read_by(|value| text(value)?.parse::<WebhookUrl>().map_err(str::to_owned)));
    /// File with the URL, read for each delivery.
    url_file: optional(PATH);
    /// File with 1 to 4 signing secrets, each `whsec_` and 24 to 64 bytes in Base64; read for each delivery. Required
    /// unless `format` is `slack`.
    secret "secret_file": optional(TEXT.read_by(SecretSource::parse_file));
    /// The form of the body.
    format: or(Shape::OneOf(&["json", "slack"]).parsed_by(body_format), WebhookFormat::Json);
    tenant: computed(Some(None));
    /// The types of events to send. Default: all.
    events: optional_list(Shape::OneOf(&EVENT_TYPES).read_by(event_type));
    {
        match (&url, &url_file) {
            (Some(None), Some(None)) => fields.missing("url", "is required, unless `url_file` is set"),
            (Some(Some(_)), Some(Some(_))) => fields.invalid("url_file", "cannot be set together with `url`"),
            _one_or_invalid => {}
        }
        if format == Some(WebhookFormat::Json) && secret == Some(None) {
            let message = "is required unless `format` is \"slack\"; create one with `echo whsec_$(openssl rand -base64 32)`";
            fields.missing("secret_file", message);
        }
        let events = events?.or_else(|| Some(EVENT_TYPES.to_vec()));
        if events.as_ref()?.is_empty() {
            fields.invalid("events", "must not be empty; leave it out to receive all events");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_keeps_its_path_and_query_and_does_not_show_them() {
        for (given, target) in
            [("https://h.example/a/b/?sig=secret", "/a/b/?sig=secret"), ("http://h.example:81", "/")]
        {
            let url: WebhookUrl = given.parse().unwrap();
            assert_eq!(
                (url.target.to_string(), format!("{url:?}")),
                (target.to_owned(), "WebhookUrl(h.example)".to_owned())
            );
        }
        for wrong in
            ["", "h.example/a", "grpc://h.example", "https://me:secret@h.example/", "https://h.example/a b"]
        {
            assert!(wrong.parse::<WebhookUrl>().is_err(), "{wrong}");
        }
    }
}
