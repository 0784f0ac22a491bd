//! Parsing and export of a replica's role and further limits, a model's `queue` and its `registration`.

use std::ops::RangeInclusive;
use std::sync::Arc;

use base::{Name, Since};
use serde_json::{Value, json};
use settings::{FieldReader, SettingValue, flag, positive, whole, word};
use wire::catalog::policy::registration::RegistrationPolicy;
use wire::catalog::policy::replica::{ExtraKeyLimits, QueueSettings, ReplicaPolicy};

const QUEUE_DEPTH: RangeInclusive<u32> = 0..=100_000;
const QUEUE_TIMEOUT_MS: RangeInclusive<u32> = 1..=600_000;
const MAX_REGISTERED: RangeInclusive<u32> = 1..=1_000;
/// Edges report missed heartbeats once per second, so a shorter timeout would remove live servers.
const HEARTBEAT_TIMEOUT_S: RangeInclusive<u32> = 3..=600;

pub(super) fn policy(fields: &mut FieldReader<'_, '_>) -> Option<Since<2, Arc<ReplicaPolicy>>> {
    let weight = fields.or("weight", |value| within(value, &(1..=ReplicaPolicy::MAX_WEIGHT)), 1);
    let (tags, standby) = (fields.entries("tags", tag, tag), fields.or("standby", flag, false));
    let (streams, tokens_per_day) =
        (fields.optional("streams", positive), fields.optional("tokens_per_day", positive));
    if tags.as_ref().is_some_and(|tags| tags.len() > ReplicaPolicy::MAX_TAGS) {
        fields.invalid("tags", format!("may have at most {} entries", ReplicaPolicy::MAX_TAGS));
    }
    Some(Since(Arc::new(ReplicaPolicy {
        weight: weight?,
        tags: tags?,
        standby: standby?,
        streams: streams?,
        tokens_per_day: tokens_per_day?,
        registration: None,
    })))
}

pub(super) fn key_limits(fields: &mut FieldReader<'_, '_>) -> Option<Since<2, ExtraKeyLimits>> {
    let [requests_per_s, streams] = ["requests_per_s", "streams"].map(|name| fields.optional(name, positive));
    let tokens_per_day = fields.optional("tokens_per_day", positive);
    Some(Since(ExtraKeyLimits {
        requests_per_s: requests_per_s?,
        streams: streams?,
        tokens_per_day: tokens_per_day?,
    }))
}

pub(super) fn queue(fields: &mut FieldReader<'_, '_>) -> Option<QueueSettings> {
    let settings = fields.mapping("queue", |queue| {
        let [depth, tenant_depth] =
            ["depth", "tenant_depth"].map(|name| queue.optional(name, |value| within(value, &QUEUE_DEPTH)));
        let timeout_ms = queue.optional("timeout_ms", |value| within(value, &QUEUE_TIMEOUT_MS));
        if let Some((depth, of_tenant)) = depth.flatten().zip(tenant_depth.flatten())
            && of_tenant > depth
        {
            queue.invalid("tenant_depth", format!("exceeds `depth`, which is {depth}"));
        }
        Some(QueueSettings { depth: depth?, tenant_depth: tenant_depth?, timeout_ms: timeout_ms? })
    });
    settings.map(Option::unwrap_or_default)
}

pub(super) fn queue_json(queue: QueueSettings) -> Option<Value> {
    (queue != QueueSettings::default()).then(|| json!(queue))
}

pub(super) fn registration(fields: &mut FieldReader<'_, '_>) -> Option<Option<RegistrationPolicy>> {
    fields.reject_blank(&["registration"]);
    fields.mapping("registration", |terms| {
        let default = RegistrationPolicy::default();
        let max_replicas =
            terms.or("max_replicas", |value| within(value, &MAX_REGISTERED), default.max_replicas);
        let timeout_s = terms.or("timeout_s", |value| within(value, &HEARTBEAT_TIMEOUT_S), default.timeout_s);
        Some(RegistrationPolicy { max_replicas: max_replicas?, timeout_s: timeout_s?, ..default })
    })
}

/// Tokens are not exported.
pub(super) fn registration_json(terms: &RegistrationPolicy) -> Value {
    json!({ "max_replicas": terms.max_replicas, "timeout_s": terms.timeout_s })
}

fn tag(value: &SettingValue) -> Result<String, String> {
    word::<Name>(value).map(String::from)
}

fn within(value: &SettingValue, range: &RangeInclusive<u32>) -> Result<u32, String> {
    Some(whole(value)?)
        .filter(|given| range.contains(given))
        .ok_or_else(|| format!("must be from {} to {}", range.start(), range.end()))
}
