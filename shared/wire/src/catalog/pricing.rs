//! Pricing settings beside a model's own price: a provider's default prices, the policy for request fields that have no
//! price, and the default bound of an image.

use std::collections::{BTreeMap, BTreeSet};

use base::{ExtraPrices, HostedTool, NanoUsd, Price, PriceVersion, ServiceTier, Since, Tokens};
use serde::{Deserialize, Serialize};

use super::{AudioBounds, Model, Provider};

/// The audio bounds of a model at the price for unlisted ones: those of the listed models that count tokens.
const UNLISTED_AUDIO: AudioBounds =
    AudioBounds { tokens_per_s: Some(32), least_kbps: Some(16), most_tokens: None };

/// Request fields that select a service tier.
pub const TIER_FIELDS: [&str; 3] = ["service_tier", "serviceTier", "speed"];

/// The names by which [`UnpricedPolicy::allowed`] refers to fields and tools.
pub const GUARDED_FIELDS: [&str; 13] = [
    "service_tier",
    "speed",
    "inference_geo",
    "models",
    "fallbacks",
    "preset",
    "plugins",
    "extra_body",
    "max_tokens",
    "web_search",
    "code_execution",
    "advisor",
    "hosted_tools",
];

/// The guarded fields that only raise the price, and so pass by default if the client pays the provider itself.
const COST_ONLY_FIELDS: [&str; 5] = ["service_tier", "speed", "web_search", "code_execution", "hosted_tools"];

/// Prices that apply to each model of a provider unless the model's price gives its own.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DefaultPrices {
    /// Token rates of a service tier, in thousandths of the standard ones.
    pub service_tiers: BTreeMap<ServiceTier, u32>,
    /// The fee of one web search.
    pub web_search: Option<NanoUsd>,
    /// The fees of other hosted tools, and whether a reported cost is the charge.
    #[serde(default, with = "Since::<3>")]
    pub extras: ExtraPrices,
    /// The estimated price of its models that have none. A price without versions turns the estimate off.
    #[serde(default, with = "Since::<4>")]
    pub unlisted: Option<Price>,
}

/// The policy for request fields that would raise the price, or change the model or the output cap, and have no price.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnpricedPolicy {
    /// `None` inherits the provider's action, or else [`UnpricedAction::Drop`].
    pub action: Option<UnpricedAction>,
    /// Fields and tools that are sent whatever `action` is.
    pub allowed: BTreeSet<String>,
}

/// The treatment of a request field that has no price.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum UnpricedAction {
    /// The request is sent without the field, and the loss is reported.
    #[default]
    Drop,
    /// The request is not sent to this model.
    Refuse,
    /// The field is sent.
    Allow,
}

impl UnpricedPolicy {
    /// The treatment of the field or tool of this name.
    pub fn action_for(&self, field: &str) -> UnpricedAction {
        if self.allowed.contains(field) { UnpricedAction::Allow } else { self.action.unwrap_or_default() }
    }

    /// Merges this policy over `below`. A policy with its own action inherits no exceptions.
    pub fn merged_over(&self, below: &Self) -> Self {
        match self.action {
            Some(_) => self.clone(),
            None => Self { action: below.action, allowed: &self.allowed | &below.allowed },
        }
    }
}

impl Model {
    /// Takes over the provider's default prices, its policy for unpriced fields, and a service tier that it sets or removes.
    /// A model that clients call with their own credentials is free.
    pub fn inherit_pricing(&mut self, provider: &Provider) {
        self.request.unpriced = self.request.unpriced.merged_over(&provider.request.unpriced);
        for (name, value) in TIER_FIELDS.iter().filter_map(|name| provider.request.set.get_key_value(*name)) {
            self.request.set.entry(name.clone()).or_insert_with(|| value.clone());
        }
        let removed = provider.request.remove.iter().filter(|name| TIER_FIELDS.contains(&name.as_str()));
        self.request.remove.extend(removed.cloned());
        if provider.auth.is_client() {
            self.price = Some(Price::flat(base::Rates::default()));
            if self.request.unpriced.action.is_none() {
                self.request.unpriced.allowed.extend(COST_ONLY_FIELDS.map(str::to_owned));
            }
            return;
        }
        // The price of a model whose tier the operator sets is already that of this tier.
        let is_set = TIER_FIELDS.iter().any(|name| self.request.set.contains_key(*name));
        let defaults = &provider.default_prices;
        let is_typed = self.has_typed_price();
        let estimate = self.estimated_price(provider);
        if let Some(price) = estimate {
            self.price = Some(self.higher_base_price(price).unwrap_or(price).clone());
            self.audio.get_or_insert(UNLISTED_AUDIO);
        }
        for version in self.price.iter_mut().flat_map(|price| &mut price.versions) {
            if !is_set {
                add_service_tiers(version, defaults);
            }
            // A model that pays for searches by the response does not also pay by the query.
            if let Some(fee) = defaults.web_search
                && version.extras.fee(HostedTool::GroundedPrompt).is_none()
            {
                version.default_web_search(fee);
            }
            version.extras.inherit(&defaults.extras);
            version.extras.is_estimate = estimate.is_some();
            if !is_typed {
                version.extras.reported_cost.get_or_insert(true);
            }
        }
    }

    /// The price of the listed model of which this is a new version or a variant, if it is above `estimate`.
    fn higher_base_price(&self, estimate: &Price) -> Option<&Price> {
        let known = &self.stored_facts()?.models;
        let base = base::wildcard::with_base_names(self.upstream_name()).find_map(|name| known.get(name))?;
        let output = |price: &Price| price.versions.last().map(|version| version.rates.output);
        (output(&base.price) > output(estimate)).then_some(&base.price)
    }

    /// The provider's price for unlisted models, if this model has no other.
    pub fn estimated_price<'a>(&self, provider: &'a Provider) -> Option<&'a Price> {
        let lacks_price =
            self.price.is_none() && self.policy.is_inference() && self.dialect != super::Dialect::Mcp;
        provider.default_prices.unlisted.as_ref().filter(|price| lacks_price && !price.versions.is_empty())
    }

    /// The maximum input tokens of one image: `image_tokens`, or else the maximum of the model's family.
    pub fn image_bound(&self) -> Tokens {
        self.image_tokens.unwrap_or_else(|| {
            let name = self.upstream_name().to_ascii_lowercase();
            let family = IMAGE_TOKENS.iter().find(|(family, _max)| name.contains(family));
            let unknown = if self.provider.is_some() { MAX_IMAGE_TOKENS } else { OPEN_MODEL_IMAGE_TOKENS };
            let max = Tokens(family.map_or(unknown, |(_family, max)| *max));
            self.context.map_or(max, |context| max.min(context))
        })
    }
}

/// `gpt-4o-mini`: 2,833 tokens and eight tiles of 5,667. No hosted model is known to count more.
const MAX_IMAGE_TOKENS: u64 = 48_169;

/// Qwen-VL's default limit of 16,384 patches, and the marks around an image.
const OPEN_MODEL_IMAGE_TOKENS: u64 = 16_400;

/// The maximum tokens of one image by a substring of the model's name, as of December 2026. The first match applies.
const IMAGE_TOKENS: [(&str, u64); 6] = [
    // 4,784 patches, and the marks around an image.
    ("claude", 4_800),
    // Gemini 2: 17 tiles of 258 at 3,072 pixels square. Gemini 3 counts at most 2,240.
    ("gemini", 4_400),
    ("gpt-4o-mini", MAX_IMAGE_TOKENS),
    // 85 tokens and eight tiles of 170.
    ("gpt-4o", 1_445),
    // 6,144 patches at the largest multiplier of the family, 2.46.
    ("gpt-4.1", 15_115),
    // 30,000 patches at a multiplier of 1.2.
    ("gpt-", 36_000),
];

fn add_service_tiers(version: &mut PriceVersion, defaults: &DefaultPrices) {
    for (&tier, &per_mille) in &defaults.service_tiers {
        if version.service_price(tier).is_none() {
            let price = version.scaled(tier, per_mille);
            version.service_tiers.push(price);
        }
    }
    version.service_tiers.sort_by_key(|price| price.tier);
}
