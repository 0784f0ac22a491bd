//! The settings of a model.

use base::ModelName;
use base::tokenizer::TokenizerRef;
use serde_json::Value;
use settings::scalar::{MODEL_NAME, NAME, POSITIVE, Scalar, TOKEN_COUNT, one_of};
use settings::shape::Shape::{AnyOf, Defined, List, MapOf, Raw};
use settings::shape::{ANY, TEXT};
use settings::{SettingValue, text};
use wire::catalog::policy::audience::Audience;
use wire::catalog::policy::inference::InferencePolicy;
use wire::catalog::policy::lifecycle::Lifecycle;
use wire::catalog::policy::mcp::McpServer;
use wire::catalog::policy::passthrough::PassthroughRoute;
use wire::catalog::policy::registration::RegistrationPolicy;
use wire::catalog::policy::registry::RegistryEntry;
use wire::catalog::policy::replica::QueueSettings;
use wire::catalog::policy::{
    LoraAdapter, ModelPolicy, ShadowTraffic, StreamContinuation, VerificationPolicy,
};
use wire::catalog::schema::ModelSchema;
use wire::catalog::{
    AudioBounds, Dialect, Limits, Model, Operation, Replica, RequestOverrides, ServingPolicy, UpstreamProfile,
};

use super::placement::CredentialReader;
use super::values::{map_json, template_json};
use super::{
    ReadContext, access, continuation, inference, lora, mapping, mcp, overrides, presets, prices, principals,
    registry, replicas, schemas, serving, shadow, timeouts, traits, verification,
};

pub(super) const DIALECT: Scalar<Dialect> =
    Scalar { shape: Defined("dialect", &names_of!(Dialect)), ..choice!(Dialect, "a dialect", one_of) };
pub(super) const OPERATION: Scalar<Operation> = choice!(Operation, "an operation", one_of);

section! {
    pub(super) fn read(fields, file: &mut ReadContext<'_>) -> Model;
    [export_first: name upstream_model dialect request traits apis errors response schema mapping operations price
        context output_cap tokenizer image_tokens audio file_tokens continuation shadow serving replicas queue
        registration provider lora mcp verify timeouts limits tensors batching max_audio_s tenants]
    /// The name that clients request, or a pattern such as `openai/*`.
    name: required(MODEL_NAME);
    /// The name sent upstream. Default: `name`; of a pattern, the part after the last slash.
    upstream_model: optional(TEXT.parsed_by(non_empty));
    { let upstream_model = upstream_model.map(|given| given.or_else(|| registry::default_upstream(name.as_ref()?))); }
    /// The provider that serves the model.
    provider: optional(NAME);
    /// Supplies `dialect`, `request`, `mapping`, `traits`, `apis`, `errors`, `response` and `serving`.
    "preset": manual(presets::SHAPE);
    { let inherited = provider.iter().flatten().find_map(|name| file.dialect_of(name)).unwrap_or_default(); }
    /// The upstream API. It must match the provider's. Default: its provider's, or `openai`.
    dialect: custom(DIALECT.shape, fields.or("dialect", DIALECT.parse, inherited), |dialect| dialect.as_str());
    {
        let listed = fields.list("operations", OPERATION.parse);
        let (listed, behaviour) = traits::capabilities::read(fields, listed);
        let listed = listed.map(|given| given.or_else(|| fields.has("passthrough").then(|| vec![Operation::Passthrough])));
    }
    /// The operations that the model serves. Default: the preset's or the catalogue's, or `[chat]`;
    /// `[infer]` for KServe and Triton; `[mcp]` for MCP.
    operations: custom(
        List(&OPERATION.shape),
        listed.map(|given| given.unwrap_or_else(|| vec![default_operation(dialect)])),
        |all| all.iter().map(OPERATION.export).collect::<Value>()
    );
    /// A short form of `operations` and of the traits `vision`, `tools` and `streaming`. A list such as `[tools,
    /// stream]` is complete, so without `stream`, streams are refused. A map such as `{vision: false}` states only what
    /// it names.
    "capabilities": manual(
        Raw(r#"{"type": ["array", "object"], "items": {"type": "string"}, "additionalProperties": {"type": "boolean"}}"#)
    );
    profile: flatten(UpstreamProfile, behaviour);
    /// A strict `usd` budget rejects a model without a price (`unbounded_cost`). A price of zero is valid. Default:
    /// the catalogue's; zero at your own servers.
    price: custom(
        AnyOf(&[prices::SHAPE, List(&prices::SHAPE)]),
        prices::read(fields, operations.as_deref().is_none_or(generates_text)),
        |price| price.as_ref().map(prices::to_json)
    );
    /// Context window: input plus output tokens. Routes pass over a model that is too small. Default: the
    /// catalogue's.
    context: optional(TOKEN_COUNT);
    { fields.reject_blank(&["output_cap"]); }
    /// Maximum output tokens; sent upstream when the client gives no limit or a higher one.
    /// Required for `anthropic`. Default: the catalogue's.
    output_cap: optional(TOKEN_COUNT);
    /// `o200k_base`, `cl100k_base` or a tokenizer file. Without it, a budget holds one token per byte.
    tokenizer: optional(TEXT.parsed_by(tokenizer));
    /// Maximum input tokens of one image. Default: the model family's maximum.
    image_tokens: optional(TOKEN_COUNT);
    /// Bounds on the input tokens of audio.
    audio: nested(AudioBounds, audio);
    /// Maximum input tokens of one file.
    file_tokens: optional(TOKEN_COUNT);
    /// Your own model servers.
    replicas: custom(List(&Replica::SHAPE), replicas::read(fields, name.as_ref(), file), |all| replicas::to_json(all));
    /// Upstream timeouts.
    timeouts: custom(
        timeouts::SHAPE,
        fields.mapping("timeouts", timeouts::read).map(Option::unwrap_or_default),
        |stored| timeouts::to_json(*stored)
    );
    { fields.reject_blank(&["limits"]); }
    /// Rate and concurrency limits for the model, across all tenants.
    limits: nested_or_default(Limits, principals::limits);
    /// Changes to paths, headers and bodies.
    request: nested_or_default(RequestOverrides, overrides::read);
    { let mapped = operations.iter().flatten().next().copied().unwrap_or_else(|| default_operation(dialect)); }
    /// Description of a custom API; required for `dialect: mapped`.
    mapping: custom(
        mapping::SHAPE,
        fields.mapping("mapping", |of| mapping::read(of, mapped)),
        |stored| stored.as_deref().map(mapping::to_json)
    );
    /// Validation of requests and responses.
    schema: nested_or_default(ModelSchema, schemas::read);
    { let credential = CredentialReader::new(name.as_ref(), file); }
    /// Load balancing, health checks, hedging and placement.
    serving: nested_or_default(ServingPolicy, |of| serving::read(of, &credential));
    { credential.finish(name.as_ref(), file); }
    policy: flatten(ModelPolicy, policy(fields, name.as_ref(), dialect));
}

section! {
    fn policy(fields, name: Option<&ModelName>, dialect: Option<Dialect>) -> ModelPolicy;
    /// Bounds on the model's waiting requests at each node.
    queue: nested_or_default(QueueSettings, replicas::queue);
    { fields.reject_blank(&["registration"]); }
    /// Lets model servers register themselves as replicas.
    registration: nested(RegistrationPolicy, replicas::registration);
    lifecycle: flatten(Lifecycle, registry::lifecycle(fields));
    registry: flatten(RegistryEntry, registry::entry(fields));
    /// Continues a stream at another upstream if its own fails. Default: off.
    continuation: nested(StreamContinuation, continuation::read);
    /// Sends copies of the requests that this model serves to another model. Default: off.
    shadow: nested(ShadowTraffic, shadow::read);
    inference: flatten(InferencePolicy, inference::read(fields));
    audience: flatten(Audience, access::audience(fields));
    /// Prices and approvals, with `dialect: mcp`.
    mcp: custom(McpServer::SHAPE, mcp::server(fields, dialect), |server| server.as_deref().map(McpServer::export));
    { fields.reject_blank(&["passthrough"]); }
    /// Makes the model a passthrough route, which forwards the listed requests from `/passthrough/NAME`. Default: off.
    passthrough: custom(
        PassthroughRoute::SHAPE,
        fields.mapping("passthrough", super::passthrough::read).map(|route| route.map(std::sync::Arc::new)),
        |route| route.as_deref().map(PassthroughRoute::export)
    );
    { fields.reject_empty("verify"); }
    /// The schedule of the model's verification, and whether the model must pass before it takes traffic.
    verification "verify": nested_or_default(VerificationPolicy, |of| verification::read(of, name));
    /// Makes the model a LoRA adapter, which edges load into the replicas of its base.
    lora: nested(LoraAdapter, lora::read);
    /// Parameters for the requests that leave them out, such as `{reasoning_effort: high}`. Those of routing rules and
    /// `thinking` are translated for the upstream; other fields are sent as they are.
    default_parameters: custom(
        MapOf(&ANY),
        super::listing::default_parameters(fields),
        |all| map_json(all, |value| template_json(value))
    );
    rollouts: computed(Some(Vec::new()));
}

section! {
    fn audio(fields) -> AudioBounds;
    /// Input tokens per second of audio. `audio` needs this or `most_tokens`.
    tokens_per_s: optional(POSITIVE);
    /// Lowest bit rate that clients send, which bounds the duration of compressed audio. Opus speech: 6 to 16; MP3: 32
    /// or more.
    least_kbps: optional(POSITIVE);
    /// Maximum input tokens of one audio clip.
    most_tokens: optional(TOKEN_COUNT);
    {
        let mut require_rate = |message| fields.missing("tokens_per_s", message);
        match (tokens_per_s?, least_kbps?, most_tokens?) {
            (None, _, None) => require_rate("is required where there is no `most_tokens`; add one of them, or both"),
            (None, Some(_), _) => require_rate("is required with `least_kbps`, which bounds the duration of audio"),
            _bounded => {}
        }
    }
}

fn default_operation(dialect: Option<Dialect>) -> Operation {
    match dialect {
        Some(Dialect::Mcp) => Operation::Mcp,
        Some(dialect) if dialect.supports(Operation::Infer) => Operation::Infer,
        Some(_) | None => Operation::Chat,
    }
}

pub(super) fn generates_text(operations: &[Operation]) -> bool {
    operations.iter().any(|one| one.is_capped() || *one == Operation::Realtime)
}

pub(super) fn non_empty(value: &SettingValue) -> Result<String, String> {
    match text(value)? {
        empty if empty.is_empty() => Err("must not be empty; leave it out".to_owned()),
        given => Ok(given),
    }
}

/// Parses the name of a built-in tokenizer, or of a tokenizer file on the edges.
fn tokenizer(value: &SettingValue) -> Result<String, String> {
    let name = text(value)?;
    name.parse::<TokenizerRef>().map_err(|bad| bad.to_string())?;
    Ok(name)
}
