//! The model catalogue in the executable: prices, limits and capabilities of hosted models.
//!
//! Only planning and listings read it. A plan copies the facts into the models, so the replicated state does not depend on
//! any node's catalogue.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use base::{NanoUsd, Price, PriceVersion, Rates, ServiceTier, Tokens};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use wire::catalog::policy::listing::{ModelFacts, StoredFacts, fine_tune_base, has_cloud_tag};
use wire::catalog::{AudioBounds, Model, Operation};

use crate::yaml::{self, prices};

/// The `catalogue` of servers whose models cost nothing.
pub const SELF_HOSTED: &str = "self-hosted";

/// The `catalogue` of a provider or model that takes no facts.
pub const NONE: &str = "none";

/// The `catalogue_date` that replaces a model's stored facts.
pub const LATEST: &str = "latest";

/// The bit rate that bounds the duration of compressed audio: the usual one of Opus speech.
pub const LEAST_KBPS: u32 = 16;

/// $75 per million tokens.
const MAX_ORDINARY_OUTPUT: NanoUsd = NanoUsd(75_000_000_000);

const SELF_HOSTED_PRESETS: [&str; 5] = ["vllm", "sglang", "llama.cpp", "ollama", "tgi"];

const MODELS: &str = include_str!("model_facts/models.tsv");

static SERVICES: LazyLock<Vec<Service>> = LazyLock::new(|| {
    let tree = settings::yaml(include_str!("model_facts/services.yaml")).ok();
    tree.and_then(|tree| serde_json::from_value(yaml::json(&tree).ok()?).ok()).unwrap_or_default()
});

/// The unparsed columns of each model of a service, by name.
type Rows = BTreeMap<&'static str, &'static str>;

static ROWS: LazyLock<BTreeMap<&'static str, Rows>> = LazyLock::new(|| {
    let mut all: BTreeMap<&'static str, Rows> = BTreeMap::new();
    for (service, rest) in MODELS.lines().filter_map(|line| line.split_once('\t')) {
        let (names, columns) = rest.split_once('\t').unwrap_or_default();
        all.entry(service).or_default().extend(names.split(' ').map(|name| (name, columns)));
    }
    all
});

/// A hosted service whose models the catalogue lists.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[schema(as = HostedService)]
pub struct Service {
    /// The value of a provider's `catalogue`.
    pub name: String,
    /// The name for display.
    pub title: String,
    /// The usual preset.
    pub preset: String,
    /// Further presets with the same models.
    #[serde(default)]
    pub other_presets: Vec<String>,
    /// Ends of its host names, or starts that end with a dot.
    #[serde(default)]
    pub hosts: Vec<String>,
    /// Ends of the host names that have a surcharge.
    #[serde(default)]
    pub regional_hosts: Vec<String>,
    /// The environment variables that usually hold its key; empty if a key alone is not enough.
    #[serde(default)]
    pub key_variables: Vec<String>,
    /// The environment variables that replace its URL.
    #[serde(default)]
    pub url_variables: Vec<String>,
    /// An inexpensive chat model.
    pub example: Option<String>,
}

/// A model in the catalogue.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct KnownModel {
    /// The provider's name for it.
    pub name: String,
    pub operations: Vec<String>,
    pub context: Option<u64>,
    pub output_cap: Option<u64>,
    /// Any of `vision`, `tools`, `reasoning` and `schemas`.
    pub capabilities: Vec<String>,
    /// The list price, as a model's `price`.
    #[schema(value_type = Object)]
    pub price: Value,
}

/// The day on which the facts were gathered, such as `2026-12-31`.
pub fn date() -> &'static str {
    header("# date: ")
}

/// The public catalogues that the facts come from.
pub fn credit() -> &'static str {
    header("# credit: ")
}

fn header(start: &str) -> &'static str {
    MODELS.lines().find_map(|line| line.strip_prefix(start)).unwrap_or_default()
}

/// All services, with the makers of models before their resellers.
pub fn services() -> &'static [Service] {
    &SERVICES
}

/// The service of this name.
pub fn service(name: &str) -> Option<&'static Service> {
    services().iter().find(|one| one.name == name)
}

/// The service that a preset calls.
pub fn of_preset(preset: &str) -> Option<&'static Service> {
    services()
        .iter()
        .find(|one| one.preset == preset || one.other_presets.iter().any(|other| other == preset))
}

/// The `catalogue` that a preset gives to a provider.
pub fn name_for_preset(preset: &str) -> Option<&'static str> {
    let own = SELF_HOSTED_PRESETS.contains(&preset).then_some(SELF_HOSTED);
    of_preset(preset).map(|one| one.name.as_str()).or(own)
}

/// The service at a host name in lower case.
pub fn of_host(host: &str) -> Option<&'static Service> {
    let matches = |known: &String| {
        if known.ends_with('.') { host.starts_with(known.as_str()) } else { host.ends_with(known.as_str()) }
    };
    services().iter().find(|one| one.hosts.iter().any(matches))
}

/// The operation that the name of an unlisted model suggests.
pub fn likely_operation(model: &str) -> Operation {
    let hints: [(&[&str], Operation); 6] = [
        (&["rerank"], Operation::Rerank),
        (&["embed", "bge-", "minilm", "-e5-", "/e5-", "gte-", "voyage-"], Operation::Embeddings),
        (&["whisper", "transcribe"], Operation::Transcriptions),
        (&["tts-", "-tts", "kokoro"], Operation::Speech),
        (&["dall-e", "gpt-image"], Operation::Images),
        (&["moderation"], Operation::Moderations),
    ];
    // A model for embedded systems makes no embeddings.
    let name = model.to_ascii_lowercase().replace("embedded", "");
    let found = hints.into_iter().find(|(parts, _operation)| parts.iter().any(|part| name.contains(*part)));
    found.map_or(Operation::Chat, |(_parts, operation)| operation)
}

impl Service {
    /// The models that it still offers, sorted by name.
    pub fn models(&self) -> Vec<KnownModel> {
        let entries = self.names().filter_map(|name| Some((name, self.entry(name, "")?)));
        entries.filter(|(_name, entry)| entry.0.is_current).map(|(name, entry)| known(name, &entry)).collect()
    }

    /// As [`Service::models`], with the prices and the further models of `stored`.
    pub fn models_with(&self, stored: &StoredFacts) -> Vec<KnownModel> {
        let mut models = self.models();
        models.retain(|model| !stored.models.contains_key(&model.name));
        for (name, facts) in stored.models.iter().filter(|(_name, facts)| facts.is_current) {
            let capabilities = self.entry(name, "").map_or("", |(_facts, capabilities)| capabilities);
            models.push(known(name, &(facts.clone(), capabilities)));
        }
        models.sort_by(|one, other| one.name.cmp(&other.name));
        models
    }

    /// A model by its name, also a retired one.
    pub fn find(&self, name: &str) -> Option<KnownModel> {
        Some(known(name, &self.entry(name, "")?))
    }

    /// The names of all its models, also of retired ones.
    pub fn names(&self) -> impl Iterator<Item = &'static str> {
        ROWS.get(self.name.as_str()).into_iter().flat_map(|rows| rows.keys().copied())
    }

    /// The facts of a model that is called at `host`.
    pub(crate) fn facts(&self, name: &str, host: &str) -> Option<ModelFacts> {
        self.entry(fine_tune_base(name).unwrap_or(name), host).map(|(facts, _capabilities)| facts)
    }

    /// The standard rates of its dearest current chat model, apart from the few that cost a multiple of the others.
    pub(crate) fn dearest_ordinary_price(&self, host: &str) -> Option<Price> {
        let all = self.names().filter_map(|name| self.facts(name, host));
        let chat = all.filter(|facts| facts.is_current && facts.operations.contains(&Operation::Chat));
        let rates = chat.flat_map(|facts| facts.price.versions).map(|version| version.rates);
        let Rates { input, cached_input, cache_write, output, .. } = rates
            .filter(|rates| rates.output <= MAX_ORDINARY_OUTPUT)
            .max_by_key(|rates| (rates.output, rates.input))?;
        Some(Price::flat(Rates { input, cached_input, cache_write, output, ..Rates::default() }))
    }

    fn entry(&self, name: &str, host: &str) -> Option<(ModelFacts, &'static str)> {
        let row = ROWS.get(self.name.as_str())?.get(name).copied()?;
        let columns: Vec<_> = row.split('\t').collect();
        let [operations, capabilities, age, context, output_cap, audio, regional, price] =
            <[&str; 8]>::try_from(columns).ok()?;
        let mut price = prices::parse(price)?;
        if self.regional_hosts.iter().any(|end| host.ends_with(end.as_str()))
            && let Ok(per_mille) = regional.parse()
        {
            add_surcharge(&mut price, per_mille);
        }
        let is_offered = |one: &Operation| operations.split(',').any(|name| name == one.as_str());
        let facts = ModelFacts {
            price,
            context: context.parse().ok().map(Tokens),
            output_cap: output_cap.parse().ok().map(Tokens),
            audio: audio.parse().ok().map(|rate| AudioBounds {
                tokens_per_s: Some(rate),
                least_kbps: Some(LEAST_KBPS),
                most_tokens: None,
            }),
            operations: Operation::ALL.into_iter().filter(is_offered).collect(),
            is_current: age.is_empty(),
        };
        Some((facts, capabilities))
    }
}

/// The entries that price a provider's model; `None` if its price is typed. A single model has at most one, named `*`.
pub fn stored_entries(model: &Model) -> Option<Vec<KnownModel>> {
    let stored = model.stored_facts();
    let is_typed = model.price.is_some() && stored.is_none_or(|stored| !stored.fills("price"));
    let entries = stored.into_iter().flat_map(|stored| &stored.models);
    (model.provider.is_some() && model.policy.is_inference() && !is_typed)
        .then(|| entries.map(|(name, facts)| known(name, &(facts.clone(), ""))).collect())
}

fn known(name: &str, (facts, capabilities): &(ModelFacts, &str)) -> KnownModel {
    KnownModel {
        name: name.to_owned(),
        operations: facts.operations.iter().map(|one| one.as_str().to_owned()).collect(),
        context: facts.context.map(|tokens| tokens.0),
        output_cap: facts.output_cap.map(|tokens| tokens.0),
        capabilities: capabilities.split_terminator(',').map(str::to_owned).collect(),
        price: prices::to_json(&facts.price),
    }
}

/// Multiplies every token rate by `per_mille` thousandths.
fn add_surcharge(price: &mut Price, per_mille: u32) {
    for version in &mut price.versions {
        let standard = version.scaled(ServiceTier::Standard, per_mille);
        (version.rates, version.tiers) = (standard.rates, standard.tiers);
        for service in &mut version.service_tiers {
            let own = PriceVersion {
                rates: service.rates,
                tiers: service.tiers.clone(),
                ..PriceVersion::default()
            };
            *service = own.scaled(service.tier, per_mille);
        }
    }
}

/// Whether only hosted services have a model of this name, so that any other server of it is a proxy.
pub fn is_hosted_only(model: &str) -> bool {
    let name = model.rsplit('/').next().unwrap_or(model);
    let has = |parts: &[&str]| parts.iter().any(|part| name.contains(*part));
    let is_of = |maker: &str| service(maker).is_some_and(|of| of.names().any(|one| one == name));
    let starts = ["gpt-4", "gpt-5", "claude-", "gemini-", "grok-", "deepseek-chat", "deepseek-reasoner"];
    has_cloud_tag(name)
        || starts.iter().any(|start| name.starts_with(*start))
        || (is_of("openai") && !has(&["oss"]))
        || (is_of("mistral") && has(&["-latest", "-medium", "-embed"]))
        || (is_of("dashscope") && name.starts_with("qw") && has(&["-plus", "-max", "-turbo", "-flash"]))
}

/// Whether a maker of open models has this name in its own API. Servers of the weights use their repository's name.
pub fn is_api_name(model: &str) -> bool {
    let mut makers = ["deepseek", "moonshot", "zai", "minimax"].into_iter().filter_map(service);
    makers.any(|maker| maker.find(model).is_some())
}
