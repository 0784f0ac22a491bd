//! Parsing and export of a provider's `status_feed`.

use serde_json::{Value, json};
use settings::{FieldReader, SettingValue, text, whole};
use wire::catalog::policy::provider::{ServiceStatus, StatusFeed};

use crate::catalog::url::{self, UrlError};

const DEFAULT_INTERVAL_S: u32 = 60;
const MAX_COMPONENTS: usize = 32;
const MAX_COMPONENT_BYTES: usize = 128;
const MAX_URL_BYTES: usize = 2_048;

pub(super) fn read(fields: &mut FieldReader<'_, '_>) -> Option<Option<StatusFeed>> {
    fields.mapping("status_feed", |fields| {
        let url = fields.required("url", feed_url);
        let components = fields.list("components", component);
        let demote_at = fields.or("demote_at", status, ServiceStatus::PartialOutage);
        let every_s = fields.or("every_s", interval, DEFAULT_INTERVAL_S);
        let components = components?.unwrap_or_default();
        if components.len() > MAX_COMPONENTS {
            fields.invalid("components", format!("may list at most {MAX_COMPONENTS}"));
        }
        Some(StatusFeed { url: url?, components, demote_at: demote_at?, every_s: every_s?, outage: None })
    })
}

fn feed_url(value: &SettingValue) -> Result<String, String> {
    let given = text(value)?;
    match url::check_endpoint(&given) {
        Ok(()) if given.len() > MAX_URL_BYTES => Err(format!("may have at most {MAX_URL_BYTES} bytes")),
        Ok(()) => Ok(given),
        Err(UrlError::Credentials) => {
            Err("may not contain a user or password; the feed must be public".to_owned())
        }
        Err(UrlError::Query) => Err("may not have a fragment; remove `#` and the text after it".to_owned()),
        Err(fault) => Err(fault.to_string()),
    }
}

fn component(value: &SettingValue) -> Result<String, String> {
    let name = text(value)?.trim().to_owned();
    let fits = (1..=MAX_COMPONENT_BYTES).contains(&name.len()) && !name.contains(char::is_control);
    if fits {
        Ok(name)
    } else {
        Err(format!("must be a name or id of 1 to {MAX_COMPONENT_BYTES} bytes on one line"))
    }
}

fn status(value: &SettingValue) -> Result<ServiceStatus, String> {
    let given = text(value)?;
    let mut outages = ServiceStatus::ALL.into_iter().filter(|status| *status != ServiceStatus::Operational);
    outages.find(|status| status.as_str() == given).ok_or_else(|| {
        format!("{given:?} is not an outage; expected degraded, partial_outage or major_outage")
    })
}

fn interval(value: &SettingValue) -> Result<u32, String> {
    let seconds = whole(value).ok().filter(|seconds| (1..=600).contains(seconds));
    seconds.ok_or_else(|| "must be whole seconds from 1 to 600".to_owned())
}

pub(super) fn to_json(feed: &StatusFeed) -> Value {
    json!({
        "url": feed.url,
        "components": (!feed.components.is_empty()).then_some(&feed.components),
        "demote_at": feed.demote_at.as_str(),
        "every_s": feed.every_s,
    })
}
