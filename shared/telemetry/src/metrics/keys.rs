//! Metrics of provider keys. Provider and key names come from the configuration, and other labels from closed lists.

use base::Name;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use super::register;
use crate::names;

type Labels<const N: usize> = [(&'static str, String); N];

/// Metric handles of all provider keys. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct KeyMetrics {
    calls: Family<Labels<3>, Counter>,
    cooldowns: Family<Labels<3>, Counter>,
    serving: Family<Labels<2>, Gauge>,
    remaining: Family<Labels<3>, Gauge>,
}

/// The result of a call made with a provider key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyResult {
    /// The call succeeded.
    Served,
    /// The provider rate-limited the key.
    Limited,
    /// The provider rejected the key.
    Refused,
    /// The provider denied the model to the key.
    ModelRefused,
    /// The provider failed.
    Failed,
    /// The client disconnected or the request was invalid.
    Other,
}

/// The reason why a key was taken out of rotation, as a metric label.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyCooldownLabel {
    /// The provider rate-limited the key.
    RateLimited,
    /// A provider quota is exhausted.
    QuotaExhausted,
    /// The provider rejected the key.
    Suspended,
    /// The provider denied one model to the key.
    SuspendedForModel,
}

/// The gauge values of a key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct KeyLevels {
    /// Whether the key serves any model.
    pub serving: bool,
    /// The lowest remaining request quota of any model.
    pub requests: Option<u64>,
    /// The lowest remaining token quota of any model.
    pub tokens: Option<u64>,
}

impl KeyMetrics {
    pub(super) fn register(&self, registry: &mut Registry) {
        register(registry, names::KEY_CALLS, &self.calls);
        register(registry, names::KEY_COOLDOWNS, &self.cooldowns);
        register(registry, names::KEY_SERVING, &self.serving);
        register(registry, names::KEY_QUOTA_REMAINING, &self.remaining);
    }

    /// Counts a finished call.
    pub fn record_call(&self, provider: &Name, key: &Name, result: KeyResult) {
        let result = match result {
            KeyResult::Served => "served",
            KeyResult::Limited => "limited",
            KeyResult::Refused => "refused",
            KeyResult::ModelRefused => "model",
            KeyResult::Failed => "failed",
            KeyResult::Other => "other",
        };
        self.calls.get_or_create(&key_labels_with(provider, key, "result", result)).inc();
    }

    /// Counts the start of a key's cooldown.
    pub fn cooldowns(&self, provider: &Name, key: &Name, why: KeyCooldownLabel) {
        let why = match why {
            KeyCooldownLabel::RateLimited => "paced",
            KeyCooldownLabel::QuotaExhausted => "spent",
            KeyCooldownLabel::Suspended => "suspended",
            KeyCooldownLabel::SuspendedForModel => "model",
        };
        self.cooldowns.get_or_create(&key_labels_with(provider, key, "why", why)).inc();
    }

    /// Sets a key's gauges. A remaining quota is exported only while it is known.
    pub fn set(&self, provider: &Name, key: &Name, levels: KeyLevels) {
        self.serving.get_or_create(&key_labels(provider, key)).set(i64::from(levels.serving));
        for (unit, left) in [("requests", levels.requests), ("tokens", levels.tokens)] {
            let labels = key_labels_with(provider, key, "unit", unit);
            if let Some(left) = left {
                self.remaining.get_or_create(&labels).set(i64::try_from(left).unwrap_or(i64::MAX));
            } else {
                self.remaining.remove(&labels);
            }
        }
    }

    /// Removes the gauges of a deleted key.
    pub fn remove(&self, provider: &Name, key: &Name) {
        self.serving.remove(&key_labels(provider, key));
        for unit in ["requests", "tokens"] {
            self.remaining.remove(&key_labels_with(provider, key, "unit", unit));
        }
    }
}

fn key_labels(provider: &Name, key: &Name) -> Labels<2> {
    [("provider", provider.as_str().to_owned()), ("key", key.as_str().to_owned())]
}

fn key_labels_with(provider: &Name, key: &Name, label: &'static str, value: &str) -> Labels<3> {
    let [provider, key] = key_labels(provider, key);
    [provider, key, (label, value.to_owned())]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::CentralMetrics;

    #[test]
    fn keys_show_in_the_exposition_while_they_are_there() {
        let metrics = CentralMetrics::new();
        let (provider, key) = ("vendor".parse().unwrap(), "team-a".parse().unwrap());
        metrics.keys.record_call(&provider, &key, KeyResult::Limited);
        metrics.keys.cooldowns(&provider, &key, KeyCooldownLabel::QuotaExhausted);
        let shown = || metrics.exporter().render(None).unwrap().text;
        let levels = KeyLevels { serving: true, requests: Some(7), tokens: None };
        metrics.keys.set(&provider, &key, levels);
        let text = shown();
        for line in [
            r#"portolan_provider_key_calls_total{provider="vendor",key="team-a",result="limited"} 1"#,
            r#"portolan_provider_key_away_total{provider="vendor",key="team-a",why="spent"} 1"#,
            r#"portolan_provider_key_serving{provider="vendor",key="team-a"} 1"#,
            r#"portolan_provider_key_left{provider="vendor",key="team-a",unit="requests"} 7"#,
        ] {
            assert!(text.contains(line), "{line} in {text}");
        }
        metrics.keys.set(&provider, &key, KeyLevels { requests: None, ..levels });
        assert!(!shown().contains("portolan_provider_key_left{"));
        metrics.keys.remove(&provider, &key);
        assert!(!shown().contains("portolan_provider_key_serving{"));
    }
}
