//! The configuration that agents use.

use serde_json::{Value, json};

use crate::backend::Backend;
use crate::deployment::{MODELS, PROVIDER_KEY};
use crate::history::{BLOCKED_ANSWER, BLOCKED_WORD, TOOL_PRICE, TOOL_TENANTS};
use crate::scenario::{DEFAULT_BUDGET, LoadSpec, ServerSpec, Topology, dollars};

pub(super) const CACHE_TENANTS: [&str; 3] = ["cache-a", "cache-b", "cache-c"];
pub(super) const CACHED_ROUTE: &str = "cached";
/// `hosted` is at the first provider. The others have a replica at every server that is not a provider.
pub(super) const MCP_SERVERS: [&str; 3] = ["stateless", "sessions", "hosted"];

/// The requests that an agent makes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AgentKind {
    /// Calls of priced MCP tools.
    Tools,
    /// Chat requests to a route with a cache and guardrails.
    Cache,
}

impl AgentKind {
    /// The kinds in `load`, each with its number of agents per edge.
    pub fn of(load: &LoadSpec) -> Vec<(Self, u64)> {
        let all = [(Self::Tools, load.tool_agents), (Self::Cache, load.cache_agents)];
        all.into_iter().filter(|(_kind, count)| *count > 0).collect()
    }

    /// The workload's tenants, each with the limit of the strict budget of the same name, in nano-dollars.
    pub fn tenants(self) -> Vec<(&'static str, u64)> {
        match self {
            Self::Tools => TOOL_TENANTS.map(|(name, calls)| (name, calls * TOOL_PRICE)).into(),
            Self::Cache => CACHE_TENANTS.map(|name| (name, DEFAULT_BUDGET)).into(),
        }
    }

    /// The workload's objects in the form that `apply` reads.
    pub fn catalog(self, topology: &Topology, ground: &dyn Backend) -> String {
        let each =
            |object: fn((&str, u64)) -> Value| self.tenants().into_iter().map(object).collect::<Value>();
        let (tenants, served) = match self {
            Self::Tools => (
                each(|(name, _)| json!({"name": name, "mcp": {"tools": ["*/run"]}})),
                mcp_servers(topology, ground),
            ),
            Self::Cache => (each(|(name, _)| json!({"name": name})), cached_route(topology)),
        };
        let apps = each(|(name, _)| json!({"tenant": name, "name": "web"}));
        let keys =
            each(|(name, _)| json!({"name": name, "tenant": name, "app": "web", "secret": secret(name)}));
        let budgets = each(
            |(name, limit)| json!({"name": name, "tenant": name, "unit": "usd", "window": "total", "limit": dollars(limit).trim_matches('"')}),
        );
        format!("tenants: {tenants}\napps: {apps}\nkeys: {keys}\nbudgets: {budgets}\n{served}")
    }
}

pub(super) fn secret(tenant: &str) -> String {
    format!("sk-of-{tenant}-0123456789abcdef0123456789abcdef")
}

fn mcp_servers(topology: &Topology, ground: &dyn Backend) -> String {
    let url =
        |server: &ServerSpec, name| format!("http://{}:{MODELS}/mcp/{name}", ground.address(&server.name));
    let (hosted, own): (Vec<_>, Vec<_>) = topology.server.iter().partition(|server| server.provider);
    let provider = hosted.first().map(|server| {
        json!({"name": "hosted", "dialect": "mcp", "base_url": url(server, "hosted"), "credential": PROVIDER_KEY})
    });
    let models = MCP_SERVERS.map(|name| {
        let replicas =
            own.iter().map(|one| json!({"name": one.name, "region": one.region, "url": url(one, name)}));
        let is_hosted = name == "hosted" && provider.is_some();
        let (field, upstream) =
            if is_hosted { ("provider", json!(name)) } else { ("replicas", replicas.collect()) };
        json!({
            "name": name,
            "dialect": "mcp",
            field: upstream,
            "mcp": {"default_price": dollars(TOOL_PRICE).trim_matches('"'), "approval": "any"},
            "timeouts": topology.timeouts,
        })
    });
    format!("providers: {}\nmodels: {}\n", json!(provider.as_slice()), json!(models))
}

fn cached_route(topology: &Topology) -> String {
    let model = topology.models().first().cloned().unwrap_or_default();
    format!(
        "guardrails:\n\
         - {{name: prompts, stages: [request], rules: [{{name: word, words: [{BLOCKED_WORD}], action: block}}]}}\n\
         - {{name: answers, stages: [response], rules: [{{name: text, pattern: '{BLOCKED_ANSWER}', action: block}}]}}\n\
         - {{name: mail, reversible: true, rules: [{{name: mail, detect: email, action: mask}}]}}\n\
         routes: [{{name: {CACHED_ROUTE}, targets: [{model}], cache: {{ttl_s: 300}}, guardrails: [prompts, answers, mail]}}]\n"
    )
}
