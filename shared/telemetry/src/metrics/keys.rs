//! Metrics of provider keys. Provider and key names come from the configuration, and other labels from closed lists.

use base::Name;

use super::{Counter, Gauge, metrics, signed};

metrics! {
    /// Metric handles of all provider keys. Cheap to clone.
    pub struct KeyMetrics {
        calls: Counter[provider, key, result] = "portolan_provider_key_calls",
            "Calls made with a provider key, by provider, key and result (served, limited, refused, \
             model: the model was denied, failed, other: client disconnect or client error)";
        cooldowns: Counter[provider, key, why] = "portolan_provider_key_away",
            "Cooldowns of a provider key, by provider, key and reason (paced: rate-limited; spent: quota \
             exhausted; suspended: key rejected; model: one model denied)";
        serving: Gauge[provider, key] = "portolan_provider_key_serving",
            "1 while a provider key is in use, 0 while it is suspended or rate-limited for all models, \
             by provider and key";
        remaining: Gauge[provider, key, unit] = "portolan_provider_key_left",
            "Remaining quota of a provider key as last reported, the lowest of any model, while it is \
             known, by provider, key and unit (requests, tokens)";
    }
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
        self.calls.with([provider.as_str(), key.as_str(), result]).inc();
    }

    /// Counts the start of a key's cooldown.
    pub fn cooldowns(&self, provider: &Name, key: &Name, why: KeyCooldownLabel) {
        let why = match why {
            KeyCooldownLabel::RateLimited => "paced",
            KeyCooldownLabel::QuotaExhausted => "spent",
            KeyCooldownLabel::Suspended => "suspended",
            KeyCooldownLabel::SuspendedForModel => "model",
        };
        self.cooldowns.with([provider.as_str(), key.as_str(), why]).inc();
    }

    /// Sets a key's gauges. A remaining quota is exported only while it is known.
    pub fn set(&self, provider: &Name, key: &Name, levels: KeyLevels) {
        self.serving.with([provider.as_str(), key.as_str()]).set(i64::from(levels.serving));
        for (unit, left) in [("requests", levels.requests), ("tokens", levels.tokens)] {
            let labels = [provider.as_str(), key.as_str(), unit];
            if let Some(left) = left {
                self.remaining.with(labels).set(signed(left));
            } else {
                self.remaining.remove(labels);
            }
        }
    }

    /// Removes the gauges of a deleted key.
    pub fn remove(&self, provider: &Name, key: &Name) {
        self.serving.remove([provider.as_str(), key.as_str()]);
        for unit in ["requests", "tokens"] {
            self.remaining.remove([provider.as_str(), key.as_str(), unit]);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::CentralMetrics;

    #[test]
    fn keys_show_in_the_exposition_while_they_are_there() {
        let metrics = CentralMetrics::new();
        let provider = "vendor".parse().unwrap();
        let key = "team-a".parse().unwrap();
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
