//! The load that clients and operators generate.

use std::time::Duration;

use serde::Deserialize;

use super::{CountRange, DurationRange, Probability};

/// The behaviour of clients and operators.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct LoadSpec {
    /// Callers per region with edges.
    pub callers: CountRange,
    /// How the load balancer spreads their calls.
    pub balance: Balance,
    /// Clients per edge of an embeddings model that declares batching.
    pub embedders: u64,
    /// Clients per edge that keep a realtime session open, and whose tenant gets a budget meanwhile.
    pub sessions: u64,
    /// Clients per edge that call priced MCP tools.
    pub tool_agents: u64,
    /// Clients per edge of a route with a cache and guardrails.
    pub cache_agents: u64,
    /// Between a caller's calls.
    pub pause: DurationRange,
    /// Whether that pause begins when a call starts, so that the rate does not depend on the answers.
    pub open_loop: bool,
    /// The share of calls streamed.
    pub streamed: Probability,
    /// The share of callers under the strict budget.
    pub strict: Probability,
    /// Models asked for, each as often; absent: all that are served.
    pub models: Vec<String>,
    /// Every second call offers a tool.
    pub tools: bool,
    /// Words that lengthen each prompt.
    pub prompt_words: usize,
    /// The most tokens asked for.
    pub max_tokens: CountRange,
    /// Callers who hang up.
    pub hang_up: DisconnectRates,
    /// Every second call sets a first-byte, idle or total timeout of this length; absent: none does.
    pub timeouts: Option<DurationRange>,
    /// How often a caller asks again when it got no answer or one that is worth it.
    pub retries: u64,
    /// The share of calls that have an idempotency key and are sent several times, at any edge.
    pub idempotent: Probability,
    /// Between an operator's changes of the configuration; absent: none.
    pub write_every: Option<DurationRange>,
    /// Operators who change it: one goes through any central node, several each through one of their own.
    pub writers: u64,
    /// Between an operator's reads of it; absent: none.
    pub read_every: Option<DurationRange>,
    /// Between two looks at the status or the ledger, which take turns.
    pub observe_every_ms: u64,
    /// Calls that a region's burst caller makes at once; 0: there is none.
    pub burst: CountRange,
    /// Between two bursts.
    pub burst_every: DurationRange,
    /// The period in which bursts begin, from the start of the load; absent: always.
    pub bursts_during: Option<DurationRange>,
    /// Between an operator's changes of what calls use: a key's models and calls, a provider's server and credential;
    /// absent: none. With it, a caller in each region has that key.
    pub adjust_every: Option<DurationRange>,
    /// Between two keys that an operator mints, and later revokes, rotates or lets expire; absent: none.
    pub mint_every_ms: Option<u64>,
    /// The pause between two edits of the strict tenant's budget; absent: it is not edited.
    pub edit_budget_every_ms: Option<u64>,
    /// Between two issuers of JWTs that an operator adds; absent: none. With it, the strict tenant's callers send a JWT.
    pub issuer_every_ms: Option<u64>,
    /// Operators who change and read the same few objects at the same time.
    pub rivals: u64,
    /// Between what each of them does.
    pub rival_every: DurationRange,
    /// Canary rollouts that an operator starts when the load begins.
    pub rollout: Vec<super::RolloutPlan>,
}

/// How a load balancer chooses among the ready edges of a region.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Balance {
    /// At random.
    Even,
    /// Always the oldest.
    First,
    /// The oldest until the first fault, and then the next.
    FirstUntilFault,
}

/// The fractions of clients that disconnect at each point of a call.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct DisconnectRates {
    /// Before an answer's head.
    pub before_head: Probability,
    /// How long those wait; absent: up to 200 ms.
    pub after: Option<DurationRange>,
    /// After some of an answer's body.
    pub midway: Probability,
    /// On reading a stream's finish reason, before its usage.
    pub at_finish: Probability,
    /// On reading `[DONE]`, before the end of the body, as OpenAI's Python client does.
    pub at_done: Probability,
}

impl Default for LoadSpec {
    fn default() -> Self {
        Self {
            callers: CountRange::exactly(2),
            balance: Balance::Even,
            embedders: 0,
            sessions: 0,
            tool_agents: 0,
            cache_agents: 0,
            pause: DurationRange::ms(200, 800),
            open_loop: false,
            streamed: Probability(500_000),
            strict: Probability(500_000),
            models: Vec::new(),
            tools: false,
            prompt_words: 0,
            max_tokens: CountRange { least: 4, most: 32 },
            hang_up: DisconnectRates::default(),
            timeouts: None,
            retries: 0,
            idempotent: Probability(0),
            write_every: Some(DurationRange::ms(1_000, 3_000)),
            writers: 1,
            read_every: Some(DurationRange::exactly(Duration::from_secs(1))),
            observe_every_ms: 500,
            burst: CountRange::exactly(0),
            burst_every: DurationRange::ms(1_000, 5_000),
            bursts_during: None,
            adjust_every: None,
            mint_every_ms: None,
            edit_budget_every_ms: None,
            issuer_every_ms: None,
            rivals: 0,
            rival_every: DurationRange::ms(50, 250),
            rollout: Vec::new(),
        }
    }
}
