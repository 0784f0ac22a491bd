//! Crowds: tenants with their own weight, limits and clients, which compete in queues.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{CountRange, DisconnectRates, DurationRange, LoadSpec, Probability};

/// A tenant with one application, one key and its clients.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Crowd {
    /// The tenant's name.
    pub tenant: String,
    /// Its share where calls wait.
    #[serde(default = "one")]
    pub weight: u32,
    /// The share of its calls that say that they are batch.
    #[serde(default)]
    pub batch: Probability,
    /// Its limits.
    #[serde(default)]
    pub limits: LimitsSpec,
    /// Its application's.
    #[serde(default)]
    pub app_limits: LimitsSpec,
    /// Its key's.
    #[serde(default)]
    pub key_limits: LimitsSpec,
    /// The regions that its calls are bound to.
    #[serde(default)]
    pub residency: Option<Vec<String>>,
    /// The `models` of its key.
    #[serde(default)]
    pub key_models: Option<Vec<String>>,
    /// Callers per region with edges.
    #[serde(default = "single")]
    pub callers: CountRange,
    /// Calls that each makes at once.
    pub burst: CountRange,
    /// From the end of all of them to the next burst.
    #[serde(default = "often")]
    pub burst_every: DurationRange,
    /// The period in which bursts begin, from the start of the load; absent: always.
    #[serde(default)]
    pub bursts_during: Option<DurationRange>,
    /// The share of calls streamed.
    #[serde(default = "all")]
    pub streamed: Probability,
    /// Whether every second call offers a tool, even if those of other tenants do not.
    #[serde(default)]
    pub tools: bool,
    /// Words that lengthen each of its prompts.
    #[serde(default)]
    pub prompt_words: usize,
    /// Callers who hang up.
    #[serde(default)]
    pub hang_up: DisconnectRates,
    /// The least share of its calls that must be answered.
    #[serde(default)]
    pub min_answered: Probability,
    /// The same, of its calls that reach a model server.
    #[serde(default)]
    pub min_useful: Probability,
    /// The expectations that hold once the gateway has had time to learn the servers' capacity.
    #[serde(default)]
    pub steady: Option<SteadyState>,
}

/// Expectations of the calls that a crowd sends in one period.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SteadyState {
    /// The period, from the crowd's first call.
    pub during: DurationRange,
    /// The least number of answers.
    pub answers: usize,
    /// The time in which nine calls of ten are answered or refused.
    pub within: DurationRange,
}

/// Limits, as in the product's configuration. An absent limit means unlimited.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct LimitsSpec {
    /// Calls in a second.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub requests_per_s: Option<u32>,
    /// Calls in a minute.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub requests_per_min: Option<u32>,
    /// Tokens in a minute.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tokens_per_min: Option<u64>,
    /// Calls in progress.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub concurrency: Option<u32>,
    /// Streamed calls in progress.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub streams: Option<u32>,
}

const fn one() -> u32 {
    1
}

const fn single() -> CountRange {
    CountRange::exactly(1)
}

const fn often() -> DurationRange {
    DurationRange { least: Duration::from_secs(1), most: Duration::from_secs(5) }
}

const fn all() -> Probability {
    Probability(1_000_000)
}

impl Crowd {
    /// The secret that its callers show.
    pub fn secret(&self) -> String {
        format!("sk-of-the-crowd-{}-0123456789abcdef0123456789abcdef", self.tenant)
    }

    /// Its objects in the form that `apply` reads.
    pub fn catalog(&self) -> String {
        let Self { tenant, weight, .. } = self;
        let [limits, app, key] = [self.limits, self.app_limits, self.key_limits].map(LimitsSpec::text);
        let secret = self.secret();
        let bound =
            self.residency.as_ref().map(|regions| format!(", residency: {regions:?}")).unwrap_or_default();
        let models = self.key_models.as_ref().map(|names| format!(", models: {names:?}")).unwrap_or_default();
        format!(
            "tenants: [{{name: {tenant}, weight: {weight}, limits: {limits}{bound}}}]\n\
             apps: [{{tenant: {tenant}, name: web, limits: {app}}}]\n\
             keys: [{{name: {tenant}-key, tenant: {tenant}, app: web, secret: {secret}, limits: {key}{models}}}]\n"
        )
    }

    /// What its callers do, where other callers do as `load` says.
    pub fn load(&self, load: &LoadSpec) -> LoadSpec {
        LoadSpec {
            streamed: self.streamed,
            hang_up: self.hang_up,
            burst_every: self.burst_every,
            bursts_during: self.bursts_during,
            tools: self.tools || load.tools,
            prompt_words: self.prompt_words,
            timeouts: None,
            retries: 0,
            idempotent: Probability(0),
            ..load.clone()
        }
    }

    /// Whether it has limits of its own.
    pub fn is_limited(&self) -> bool {
        [self.limits, self.app_limits, self.key_limits].iter().any(|limits| *limits != LimitsSpec::default())
    }
}

impl LimitsSpec {
    /// In the form that `apply` reads.
    pub fn text(self) -> String {
        // Five numbers are always JSON, which YAML reads.
        serde_json::to_string(&self).unwrap_or_default()
    }

    /// Whether some rate limits calls, which no queue waits for.
    pub const fn has_rate(&self) -> bool {
        self.requests_per_s.is_some() || self.requests_per_min.is_some() || self.tokens_per_min.is_some()
    }
}
