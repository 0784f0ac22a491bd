//! Parses a status feed: Atlassian Statuspage's `summary.json`, `components.json` or `status.json`, or the generic
//! format. No text of the feed reaches a result, because results are shown to clients and stored.

use std::time::Duration;

use base::WallMs;
use serde_json::Value;
use wire::catalog::policy::provider::{ServiceStatus, StatusFeed};

/// A document that is older than this is stale.
pub const MAX_AGE: Duration = Duration::from_secs(600);

/// The reason why a poll gave no status.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct FeedError {
    /// The kind, for metrics.
    pub kind: FeedErrorKind,
    /// The cause and its fix. It is the same at every poll that fails in the same way.
    pub message: String,
}

/// The kind of a [`FeedError`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum FeedErrorKind {
    /// No document arrived.
    Unreachable,
    /// The document is too old.
    Stale,
    /// The document is too large, or does not have the watched status.
    Malformed,
}

impl FeedErrorKind {
    /// The name in metrics.
    pub const fn as_str(self) -> &'static str {
        self.into_str()
    }

    /// An error of this kind.
    pub fn because(self, message: impl Into<String>) -> FeedError {
        FeedError { kind: self, message: message.into() }
    }
}

/// Returns a description of the outage that `body` reports, if it reports one.
///
/// # Errors
/// [`FeedError`] if the document is malformed, or stale at `now`.
pub fn read_document(body: &[u8], feed: &StatusFeed, now: WallMs) -> Result<Option<String>, FeedError> {
    let body = body.trim_prefix(b"\xEF\xBB\xBF");
    let document: Value = serde_json::from_slice(body).map_err(|_syntax| {
        malformed("the response is not JSON; use a URL such as /api/v2/components.json")
    })?;
    check_age(&document, now)?;
    if feed.components.is_empty() {
        let status = overall_status(&document)?;
        return Ok((status >= feed.demote_at).then(|| status.as_str().to_owned()));
    }
    let mut outages = Vec::new();
    let mut error = None;
    for name in &feed.components {
        match component_status(&document, name) {
            Ok(status) if status >= feed.demote_at => outages.push(format!("{name}: {}", status.as_str())),
            Ok(_healthy) => {}
            Err(unreadable) => error = error.or(Some(unreadable)),
        }
    }
    // One renamed component must not hide the outage of another.
    if outages.is_empty() { error.map_or(Ok(None), Err) } else { Ok(Some(outages.join(", "))) }
}

/// Checks the generic format's `updated_at`. Statuspage's `page.updated_at` is the time of the last change, which may
/// be long ago on a current page.
fn check_age(document: &Value, now: WallMs) -> Result<(), FeedError> {
    let Some(updated) = document.get("updated_at").filter(|updated| !updated.is_null()) else {
        return Ok(());
    };
    let updated = updated.as_str().and_then(|text| text.parse::<jiff::Timestamp>().ok());
    let updated =
        updated.ok_or_else(|| malformed("`updated_at` is not a time such as 2026-01-31T12:00:00Z"))?;
    if now.since(WallMs::from_millis(updated.as_millisecond().try_into().unwrap_or(0))) > MAX_AGE {
        let message = format!("`updated_at` is more than {} minutes ago", MAX_AGE.as_secs() / 60);
        return Err(FeedErrorKind::Stale.because(message));
    }
    Ok(())
}

fn overall_status(document: &Value) -> Result<ServiceStatus, FeedError> {
    let status = document.pointer("/status/indicator").or_else(|| document.get("status"));
    let status =
        status.ok_or_else(|| malformed("the document has no `status`; name `components` to watch"))?;
    parse_status(status).ok_or_else(|| malformed("the overall status has an unknown value"))
}

/// The worst status among the components of this name or id. Several groups may each have one of the same name.
fn component_status(document: &Value, name: &str) -> Result<ServiceStatus, FeedError> {
    let is_watched = |text: &str| text.trim().eq_ignore_ascii_case(name);
    let statuses: Vec<Option<&Value>> = match document.get("components") {
        Some(Value::Array(components)) => {
            let has_name = |component: &&Value| {
                ["name", "id"].into_iter().filter_map(|field| component.get(field)?.as_str()).any(is_watched)
            };
            components.iter().filter(has_name).map(|component| component.get("status")).collect()
        }
        Some(Value::Object(components)) => components
            .iter()
            .filter(|(key, _status)| is_watched(key))
            .map(|(_key, status)| Some(status))
            .collect(),
        _none => Vec::new(),
    };
    let statuses: Option<Vec<_>> = statuses.into_iter().map(|status| parse_status(status?)).collect();
    let statuses = statuses.ok_or_else(|| malformed(format!("component {name:?} has an unknown status")))?;
    let missing = || malformed(format!("the feed has no component {name:?}; correct `components`"));
    statuses.into_iter().max().ok_or_else(missing)
}

/// Accepts Statuspage's component statuses and page indicators, those of incident.io, and the generic format's names.
fn parse_status(status: &Value) -> Option<ServiceStatus> {
    Some(match status.as_str()?.to_ascii_lowercase().as_str() {
        "operational" | "none" => ServiceStatus::Operational,
        "degraded" | "degraded_performance" | "minor" | "under_maintenance" | "maintenance" => {
            ServiceStatus::Degraded
        }
        "partial_outage" | "major" => ServiceStatus::PartialOutage,
        "major_outage" | "full_outage" | "critical" => ServiceStatus::MajorOutage,
        _unknown => return None,
    })
}

fn malformed(message: impl Into<String>) -> FeedError {
    FeedErrorKind::Malformed.because(message)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SUMMARY: &str = r#"{
        "page": {"id": "p", "updated_at": "2020-01-01T00:00:00Z"},
        "status": {"indicator": "minor", "description": "Minor Service Outage"},
        "components": [
            {"id": "c1", "name": "API", "status": "operational", "group_id": "us"},
            {"id": "c2", "name": "API", "status": "partial_outage", "group_id": "eu"},
            {"id": "c3", "name": "Console", "status": "under_maintenance"},
            {"id": "c4", "name": "Billing", "status": "on_fire"}
        ],
        "incidents": []
    }"#;

    /// Reads `body` at 2026-01-01T00:00:00Z.
    fn read(
        body: &str,
        components: &[&str],
        demote_at: ServiceStatus,
    ) -> Result<Option<String>, FeedErrorKind> {
        let components = components.iter().map(|name| (*name).to_owned()).collect();
        let feed = StatusFeed { url: String::new(), components, demote_at, every_s: 60, outage: None };
        read_document(body.as_bytes(), &feed, WallMs::from_millis(1_767_225_600_000))
            .map_err(|error| error.kind)
    }

    /// REQ RTE-11
    #[test]
    fn a_statuspage_reports_the_worst_of_the_watched_components_or_else_its_indicator() {
        let outage = |text: &str| Ok(Some(text.to_owned()));
        for (components, demote_at, expected) in [
            (&["api"][..], ServiceStatus::PartialOutage, outage("api: partial_outage")),
            (&["API"], ServiceStatus::MajorOutage, Ok(None)),
            (&["c1", "Console"], ServiceStatus::PartialOutage, Ok(None)),
            (&["c1", "Console"], ServiceStatus::Degraded, outage("Console: degraded")),
            (&[], ServiceStatus::PartialOutage, Ok(None)),
            (&[], ServiceStatus::Degraded, outage("degraded")),
            (&["Gone", "c2"], ServiceStatus::PartialOutage, outage("c2: partial_outage")),
            (&["Gone", "c1"], ServiceStatus::PartialOutage, Err(FeedErrorKind::Malformed)),
            (&["Billing"], ServiceStatus::PartialOutage, Err(FeedErrorKind::Malformed)),
        ] {
            assert_eq!(read(SUMMARY, components, demote_at), expected, "{components:?} {demote_at:?}");
        }
    }

    #[test]
    fn a_full_outage_of_incident_io_is_a_major_one() {
        let body = r#"{"components": [{"name": "API", "status": "full_outage"}]}"#;
        assert_eq!(
            read(body, &["API"], ServiceStatus::MajorOutage),
            Ok(Some("API: major_outage".to_owned()))
        );
    }

    #[test]
    fn a_generic_feed_counts_only_while_it_is_fresh_and_well_formed() {
        let down = |updated: &str| format!(r#"{{"status": "major_outage", "updated_at": "{updated}"}}"#);
        for (body, expected) in [
            (down("2025-12-31T23:51:00Z"), Ok(Some("major_outage".to_owned()))),
            (down("2026-01-01T00:49:00+01:00"), Err(FeedErrorKind::Stale)),
            (down("yesterday"), Err(FeedErrorKind::Malformed)),
            ("\u{feff}{\"status\": \"Operational\"}".to_owned(), Ok(None)),
        ] {
            assert_eq!(read(&body, &[], ServiceStatus::PartialOutage), expected, "{body}");
        }
        for body in ["", "<html>", "[]", "null", "{}", r#"{"status": 1}"#, r#"{"status": {}}"#] {
            assert_eq!(read(body, &[], ServiceStatus::Degraded), Err(FeedErrorKind::Malformed), "{body}");
        }
        let components = r#"{"components": {"eu": "major_outage", "us": "operational"}}"#;
        let of = |name| read(components, &[name], ServiceStatus::PartialOutage);
        assert_eq!([of("eu"), of("us")], [Ok(Some("eu: major_outage".to_owned())), Ok(None)]);
    }

    #[test]
    fn no_text_of_a_mutated_document_reaches_the_result() {
        let generic =
            r#"{"updated_at":"2026-01-01T00:00:00Z","status":"major","components":{"API":"critical"}}"#;
        fuzzing::check_text(&[SUMMARY, generic], |body| {
            for (components, prefix) in [(&[][..], ""), (&["API"][..], "API: ")] {
                let Ok(Some(outage)) = read(body, components, ServiceStatus::Degraded) else { continue };
                let known =
                    [ServiceStatus::Degraded, ServiceStatus::PartialOutage, ServiceStatus::MajorOutage];
                assert!(
                    known.iter().any(|status| outage == format!("{prefix}{}", status.as_str())),
                    "{outage}"
                );
            }
        });
    }
}
