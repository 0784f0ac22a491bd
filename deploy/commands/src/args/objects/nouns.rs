//! The kinds of object as nouns of the command line, with options for their most used fields.

use wire::catalog::ObjectKind as Kind;

use super::FlagEffect::{
    self, ApplyTo, AuthScheme, Credential, Extra, Field, GuardrailRules, Items, ReplicaBound, Replicas,
    RoutingRules,
};
use super::{Declared, Flag, Noun};

/// An option whose `value_name` ends in `,…` takes a list.
const fn flag(long: &'static str, value_name: &'static str, effect: FlagEffect, help: &'static str) -> Flag {
    Flag { long, value_name, effect, help }
}

const NAMES: &str = "NAME,…";
const BOUNDS: &str = "[REGION=]N,…";

const KEY_ENV: Flag = flag("key-env", "VARIABLE", Credential("env"), "Environment variable with its API key");
const KEY_FILE: Flag = flag("key-file", "FILE", Credential("file"), "File with its API key");
const SERVER_REGION: Flag =
    flag("region", "REGION", FlagEffect::ReplicaRegion, "Region of those servers [default: the only one]");
const DISPLAY_NAME: Flag =
    flag("display-name", "TEXT", Field("display_name"), "Name for people, in any script");
const ALLOWED_MODELS: Flag = flag("model", NAMES, Items("models"), "The only models that it may request");
const GUARDRAILS: Flag = flag("guardrail", NAMES, Items("guardrails"), "Guardrails of its requests");
const MCP_TOOLS: Flag = flag("mcp-tool", "SERVER/TOOL,…", Items("mcp.tools"), "MCP tools that it may use");
const REQUEST_RATE: Flag =
    flag("requests-per-min", "N", Field("limits.requests_per_min"), "Requests per minute");
const TOKEN_RATE: Flag = flag("tokens-per-min", "N", Field("limits.tokens_per_min"), "Tokens per minute");
const STRATEGY: Flag =
    flag("strategy", "NAME", Field("strategy"), "Order of the models, such as cheapest or fastest");

/// Declares a type for each noun, which names it in the tree of commands.
macro_rules! nouns {
    ($($name:ident = $noun:expr,)+) => {
        $(
            #[derive(Debug)]
            pub struct $name;

            impl Declared for $name {
                const NOUN: &Noun = &$noun;
            }
        )+

        #[cfg(test)]
        pub(crate) const ALL: &[&Noun] = &[$($name::NOUN),+];
    };
}

nouns! {
    Providers = Noun {
        path: &["providers"],
        kind: Kind::Provider,
        one: "a provider",
        own_verbs: &[],
        columns: &["name", "dialect", "base_url", "region"],
        flags: &[
            flag("preset", "NAME", Field("preset"), "Kind of provider [default: its name, if that is one]"),
            flag("base-url", "URL", Field("base_url"), "Address of its API [default: the preset's]"),
            KEY_ENV,
            KEY_FILE,
            flag("client-credentials", "", AuthScheme("client"), "Each client sends its own key, and pays"),
            flag("model", NAMES, Extra, "The models to offer [default: all]"),
        ],
        example: ["anthropic", "--key-env ANTHROPIC_API_KEY", "--key-file new.key"],
    },
    Models = Noun {
        path: &["models"],
        kind: Kind::Model,
        one: "a model",
        own_verbs: &[],
        columns: &["name", "provider", "replicas.url", "context", "price.input", "price.output"],
        flags: &[
            flag("provider", "NAME", Field("provider"), "Provider that serves it"),
            flag("url", "URL", Replicas, "Your own server; repeatable"),
            SERVER_REGION,
            flag("preset", "NAME", Field("preset"), "Kind of that server, such as ollama or vllm"),
            KEY_ENV,
            KEY_FILE,
            flag("upstream-model", "NAME", Field("upstream_model"), "Its name at the provider or server"),
            flag("input-price", "USD", Field("price.input"), "Price of a million input tokens"),
            flag("output-price", "USD", Field("price.output"), "Price of a million output tokens"),
            flag("context-window", "TOKENS", Field("context"), "Maximum of input and output"),
            flag("output-cap", "TOKENS", Field("output_cap"), "Maximum output"),
            flag(
                "weights-gb",
                "GB",
                Field("serving.placement.weights_gb"),
                "Let the mesh start its servers: GPU memory of its weights",
            ),
            flag("cache-gb", "GB", Field("serving.placement.cache_gb"), "GPU memory of a replica's KV cache"),
            flag(
                "min-replicas",
                BOUNDS,
                ReplicaBound("min_replicas"),
                "Replicas that always run; with 0, it stops when idle",
            ),
            flag("max-replicas", BOUNDS, ReplicaBound("max_replicas"), "The most replicas, such as 8,us=4"),
            flag("gpus", "N", Field("serving.placement.gpus"), "GPUs of each replica [default: by memory]"),
            flag(
                "gpu-type",
                NAMES,
                Items("serving.placement.gpu_types"),
                "The only GPU types that it may use",
            ),
        ],
        example: ["llama3.2", "--preset ollama --url http://127.0.0.1:11434", "--output-cap 4096"],
    },
    Routes = Noun {
        path: &["routes"],
        kind: Kind::Route,
        one: "a route",
        own_verbs: &[],
        columns: &["name", "targets", "strategy", "rules"],
        flags: &[
            flag("model", NAMES, Items("targets"), "Models that serve its requests"),
            flag("fallback", NAMES, Items("targets"), "Further models, after those of --model"),
            flag("rule", "RULE", RoutingRules, "'CONDITION => MODEL,…', with a condition in CEL; repeatable"),
            STRATEGY,
            GUARDRAILS,
        ],
        example: [
            "chat",
            "--model gpt-5-mini --fallback claude-haiku-4-5 --rule 'prompt.tokens > 8000 => gpt-5'",
            "--strategy cheapest",
        ],
    },
    Guardrails = Noun {
        path: &["guardrails"],
        kind: Kind::Guardrail,
        one: "a guardrail",
        own_verbs: &[],
        columns: &["name", "stages", "mode", "rules"],
        flags: &[
            flag(
                "mask",
                "KIND,…",
                GuardrailRules("detect", "mask"),
                "Mask email, phone, card, iban or secret",
            ),
            flag("block", "KIND,…", GuardrailRules("detect", "block"), "Block those kinds of data"),
            flag("block-word", "WORD,…", GuardrailRules("words", "block"), "Block words and phrases"),
            flag("mask-pattern", "REGEX", GuardrailRules("pattern", "mask"), "Mask matches; repeatable"),
            flag("block-pattern", "REGEX", GuardrailRules("pattern", "block"), "Block matches; repeatable"),
            flag("reversible", "", Field("reversible"), "Restore masked values in the response"),
            flag("tenant", NAMES, ApplyTo(Kind::Tenant), "Add it to these tenants"),
            flag("key", NAMES, ApplyTo(Kind::Key), "Add it to these keys"),
            flag("route", NAMES, ApplyTo(Kind::Route), "Add it to these routes"),
            flag("test", "TEXT", Extra, "Show what it does with this text"),
        ],
        example: ["pii", "--mask email,card --tenant main --test 'Write to ann@example.com'", "mode=observe"],
    },
    Mcp = Noun {
        path: &["mcp"],
        kind: Kind::Model,
        one: "an MCP server",
        own_verbs: &[],
        columns: &["name", "provider", "replicas.url"],
        flags: &[
            flag("url", "URL", Replicas, "Its Streamable HTTP endpoint; repeatable"),
            SERVER_REGION,
            KEY_ENV,
            KEY_FILE,
            flag("tenant", NAMES, ApplyTo(Kind::Tenant), "Let these tenants use its tools"),
            flag("approve", "", Extra, "Approve the tools that it has now"),
        ],
        example: ["wiki", "--url http://127.0.0.1:3001/mcp --tenant main --approve", "--tenant research"],
    },
    Tenants = Noun {
        path: &["tenants"],
        kind: Kind::Tenant,
        one: "a tenant",
        own_verbs: &[],
        columns: &["name", "display_name", "models", "guardrails", "limits"],
        flags: &[
            flag("budget", "USD", Extra, "Limit of a budget for all its keys [default: none]"),
            flag("budget-window", "WINDOW", Extra, "Such as day, week or total [default: month]"),
            flag("budget-time-zone", "ZONE", Extra, "Zone in which the window starts [default: UTC]"),
            flag("key", "NAME", Extra, "Its first key, whose secret is printed [default: the tenant's name]"),
            flag("no-key", "", Extra, "Create no key"),
            DISPLAY_NAME,
            ALLOWED_MODELS,
            GUARDRAILS,
            MCP_TOOLS,
            REQUEST_RATE,
            TOKEN_RATE,
            flag(
                "log-content",
                "REGION,…",
                Items("content_log.regions"),
                "Keep its redacted prompts and answers in these regions; that of `serve` is local",
            ),
        ],
        example: ["research", "--budget 500", "--requests-per-min 600 --log-content local"],
    },
    Keys = Noun {
        path: &["keys"],
        kind: Kind::Key,
        one: "a key",
        own_verbs: &["list", "create"],
        columns: &[],
        flags: &[
            DISPLAY_NAME,
            ALLOWED_MODELS,
            GUARDRAILS,
            MCP_TOOLS,
            REQUEST_RATE,
            TOKEN_RATE,
            flag("allow-ip", "CIDR,…", Items("allowed_ips"), "The only addresses from which it works"),
            flag("expires", "TIME", Field("expires"), "Its end, such as 2030-01-31T00:00:00Z"),
        ],
        example: ["ci", "", "--model gpt-5-mini --requests-per-min 60"],
    },
    Budgets = Noun {
        path: &["budgets"],
        kind: Kind::Budget,
        one: "a budget",
        own_verbs: &["list"],
        columns: &[],
        flags: &[
            flag("limit", "AMOUNT", Field("limit"), "Maximum in each window"),
            flag("unit", "UNIT", Field("unit"), "Such as tokens or requests [default: usd]"),
            flag(
                "window",
                "WINDOW",
                Field("window"),
                "Such as day, total or \"rolling 24h\" [default: month]",
            ),
            flag("time-zone", "ZONE", Field("time_zone"), "Zone in which the window starts [default: UTC]"),
            flag("tenant", "NAME", Field("tenant"), "Tenant whose requests it pays for"),
            flag("key", "NAME", Field("key"), "Key whose requests it pays for"),
            flag("model", "NAME", Field("model"), "Model whose requests it pays for"),
            flag("provider", "NAME", Field("provider"), "Provider whose requests it pays for"),
        ],
        example: ["daily", "--tenant main --limit 10 --window day", "--limit 20"],
    },
    Regions = Noun {
        path: &["regions"],
        kind: Kind::Region,
        one: "a region on the console's map",
        own_verbs: &["list"],
        columns: &[],
        flags: &[],
        example: ["eu", "'at=[50.1, 8.7]'", "'at=[48.9, 2.4]'"],
    },
    Groups = Noun {
        path: &["models", "groups"],
        kind: Kind::Group,
        one: "a group",
        own_verbs: &[],
        columns: &["name", "models", "strategy"],
        flags: &[flag("model", NAMES, Items("models"), "Its models"), STRATEGY],
        example: ["small", "--model gpt-5-mini,claude-haiku-4-5", "--strategy fastest"],
    },
    Apps = Noun {
        path: &["tenants", "apps"],
        kind: Kind::App,
        one: "an app",
        own_verbs: &[],
        columns: &["tenant", "name", "display_name", "guardrails", "limits"],
        flags: &[DISPLAY_NAME, GUARDRAILS, MCP_TOOLS, REQUEST_RATE, TOKEN_RATE],
        example: ["main/chat", "--requests-per-min 600", "--guardrail pii"],
    },
    Prompts = Noun {
        path: &["tenants", "prompts"],
        kind: Kind::Prompt,
        one: "a system prompt",
        own_verbs: &[],
        columns: &["name", "current"],
        flags: &[
            flag("tenant", NAMES, ApplyTo(Kind::Tenant), "Add it to these tenants"),
            flag("route", NAMES, ApplyTo(Kind::Route), "Add it to these routes"),
        ],
        example: ["tone", "'versions.1=Answer briefly.' --tenant main", "'versions.2=Be polite.' current=2"],
    },
    Issuers = Noun {
        path: &["auth", "issuers"],
        kind: Kind::Issuer,
        one: "an identity provider",
        own_verbs: &[],
        columns: &["name", "url", "audiences"],
        flags: &[flag("url", "URL", Field("url"), "The value of its claim iss")],
        example: ["corp", "--url https://id.example.com sign_in.client_id=portolan", "refresh_s=600"],
    },
    Roles = Noun {
        path: &["auth", "roles"],
        kind: Kind::RoleBinding,
        one: "a role binding",
        own_verbs: &[],
        columns: &["name", "role", "tenant", "groups", "subjects", "certificates", "tokens"],
        flags: &[
            flag("role", "ROLE", Field("role"), "Such as viewer, finance or admin"),
            flag("tenant", "NAME", Field("tenant"), "Tenant in which it applies [default: all]"),
            flag("issuer", "NAME", Field("issuer"), "Identity provider of the groups"),
            flag("group", NAMES, Items("groups"), "Groups that get the role"),
            flag("certificate", NAMES, Items("certificates"), "Operators' certificates that get the role"),
        ],
        example: ["finance", "--role finance --issuer corp --group accounting", "--role viewer"],
    },
    Integrations = Noun {
        path: &["config", "integrations"],
        kind: Kind::Integration,
        one: "an integration",
        own_verbs: &[],
        columns: &[
            "name",
            "webhook.origin",
            "acme.directory",
            "vault.url",
            "kafka.brokers",
            "clickhouse.url",
        ],
        flags: &[],
        example: ["clickhouse", "clickhouse.url=https://rows.example.com:8443", "clickhouse.table=receipts"],
    },
    Zones = Noun {
        path: &["config", "zones"],
        kind: Kind::DnsZone,
        one: "a DNS zone",
        own_verbs: &[],
        columns: &["name", "domain"],
        flags: &[flag("domain", "DOMAIN", Field("domain"), "Domain that is delegated to the edges")],
        example: ["dns", "--domain mesh.example.com", "--domain ai.example.com"],
    },
}
