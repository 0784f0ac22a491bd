//! Request fields that raise the price, or change the model or the output cap: which ones a request has, and whether each
//! is sent to a model.
//!
//! The fields are found during the scan that reads the request anyway. A field is sent if the model's price covers it or the
//! model's policy allows it; otherwise it is dropped and reported, or the request is refused. Only a request that loses a
//! field is rebuilt.

mod find;
mod responses;
mod rewrite;
mod uses;

use base::{HostedTool, PriceVersion, ServiceTier, Tokens};
use bytes::Bytes;
use serde_json::Value;
use wire::catalog::{Dialect, Model, TIER_FIELDS, UnpricedAction};

use crate::canon::{ApiFeature, ConversionError, LossReport};
use rewrite::BodyRewrite;

pub(crate) use find::{ANTHROPIC_FIELDS, GEMINI_FIELDS, OPENAI_FIELDS, is_one_hour_cache_control};
pub(crate) use responses::{ResponsesFields, is_hosted_tool};
pub use uses::search_result_tokens;

/// The limit put on a tool that has a fee for each use and no limit.
const DEFAULT_MAX_USES: u32 = 5;

/// The field by which `SGLang` selects one of its loaded adapters.
const ADAPTER_FIELD: &str = "lora_path";

const DROPPED: &str = "the model has no price for it";
const ZERO_CAP: &str = "some servers read 0 as no limit";
const LIMITED: &str = "set to 5, because each use has a fee";
const UNAFFORDABLE: &str = "a budget cannot pay for its worst case";
/// The loss of a service tier that a converted request does not carry.
pub(crate) const ONLY_IF_PRICED: &str = "unless the model's price has that tier";
/// The field that keeps OpenAI from using the project's own default tier.
const PINNED_TIER_FIELD: &str = r#""service_tier":"default""#;

const REFUSED: &str = "can change the price, the model or the output cap, and this model has no price for it; leave it \
                       out, or ask your operator to price or allow it";

/// The fields of one request that affect its price. Empty for most requests.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PricedFields {
    found: Vec<PricedField>,
    long_cache: bool,
    compaction_from: Option<Tokens>,
    stored_input: bool,
    /// Whether the request has the Responses API's limit on the calls of all tools.
    has_call_limit: bool,
    /// The GB of memory of the containers that the request asks for; 0 if it names an existing one.
    container_gb: Option<u8>,
}

/// The model that a request is written for.
#[derive(Clone, Copy, Debug)]
pub struct DestinationModel<'a> {
    /// The model, with the pricing that it inherits from its provider.
    pub model: &'a Model,
    /// The model's price at the time of the request.
    pub price: Option<&'a PriceVersion>,
    /// Whether the client's bytes are passed through. A converted request carries none of these fields except the
    /// service tier.
    pub passthrough: bool,
    /// The limit that a budget puts on the uses of hosted tools. With 0, they are left out.
    pub max_tool_uses: Option<u32>,
    /// Whether a budget relies on the request's cost bound.
    pub is_strict: bool,
    /// Whether the gateway chooses the `flex` tier. See [`PricedFields::allows_flex`].
    pub adds_flex: bool,
}

/// One field found in a request that can change its price, model or output cap.
#[derive(Clone, Debug, PartialEq, Eq)]
struct PricedField {
    location: FieldLocation,
    /// One of [`wire::catalog::GUARDED_FIELDS`].
    policy: &'static str,
    kind: PricedFieldKind,
}

/// The position of a priced field in the request body.
#[derive(Clone, Debug, PartialEq, Eq)]
enum FieldLocation {
    /// A top-level field of the body.
    TopLevel(&'static str),
    /// A field of `extra_body`.
    ExtraBody(String),
    /// An entry of `tools`.
    Tool(usize),
    /// A field of an entry of `tools`.
    InTool(usize, String),
    /// A tool that an entry of `messages` defines. It is never edited, because later turns depend on it.
    Message(usize),
}

/// The way in which a request field affects the price.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PricedFieldKind {
    /// A service tier.
    Tier(ServiceTier),
    /// A service tier that the provider's account settings choose.
    AutoTier,
    /// Searches with a fee, and their limit if the request gives one.
    Search(Option<u32>),
    /// Searches with a fee that the API cannot limit.
    UnlimitedSearch,
    /// Searches that the API neither limits nor reports. One is charged.
    UnreportedSearch,
    /// A server tool without a fee, and its maximum number of results.
    FreeTool(u32),
    /// A search among the request's own tools: its maximum uses, and the bound on their definitions.
    ToolSearch(u32, Tokens),
    /// An output cap of zero, and its replacement.
    ZeroCap(Option<u64>),
    /// A geography, whose surcharge every price covers.
    Region,
    /// The number of fallback attempts at other models.
    Fallbacks(u32),
    /// The choice of an adapter. It is sent unless the model's `request.remove` lists it.
    Adapter,
    /// A hosted tool that needs a price, and its maximum uses. Without a maximum, one is sent.
    Tool(HostedTool, Option<u32>),
    /// A hosted tool that costs only tokens unless the price names it, and its maximum uses.
    UsuallyFreeTool(HostedTool, u32),
    /// A hosted tool that needs a price, and whose uses the response does not show.
    UnreportedTool(HostedTool),
    /// A field that no price can cover.
    Unpriced,
}

impl PricedFields {
    /// Whether the provider adds stored input, which the body does not bound.
    pub const fn has_stored_input(&self) -> bool {
        self.stored_input
    }

    /// Returns the effective output cap at `model`, given the one that the client sent.
    pub fn cap(&self, given: Option<Tokens>, model: &Model) -> Option<Tokens> {
        let zero = self.found.iter().find_map(|field| match field.kind {
            PricedFieldKind::ZeroCap(instead) if !field.is_allowed(model) => Some(instead.map(Tokens)),
            _other => None,
        });
        zero.filter(|_| given == Some(Tokens(0))).unwrap_or(given)
    }

    /// Whether the API of `model` has the `flex` tier, and neither the request nor the operator has chosen a tier.
    pub fn allows_flex(&self, model: &Model) -> bool {
        let is_chosen = |name: &&str| {
            self.found.iter().any(|field| field.policy == *name)
                || model.request.set.contains_key(*name)
                || model.request.remove.contains(*name)
        };
        tier_field(model.dialect, ServiceTier::Flex).is_some() && !TIER_FIELDS.iter().any(is_chosen)
    }

    /// The extras that the request can incur at `model`, if they have a price there. See also
    /// [`DestinationModel::max_tool_uses`].
    pub fn extras(
        &self,
        model: &Model,
        passthrough: bool,
        max_tool_uses: Option<u32>,
    ) -> base::ChargeableExtras {
        let tier = self.tier().filter(|tier| passthrough || tier_field(model.dialect, *tier).is_some());
        let is_removed = TIER_FIELDS.iter().any(|name| model.request.remove.contains(*name));
        let mut extras = base::ChargeableExtras {
            service_tier: tier_set_by_operator(model).or_else(|| tier.filter(|_| !is_removed)),
            implicit_tier: (model.dialect == Dialect::Anthropic).then_some(ServiceTier::Priority),
            regional: model
                .request
                .set
                .get("inference_geo")
                .is_some_and(|set| is_regional(set.trim_matches('"'))),
            // A workspace at Anthropic can have a default geography.
            implicit_region: model.dialect == Dialect::Anthropic
                && model.upstream_name().starts_with("claude-"),
            // Of the converted requests, only those whose usage reports the lifetime may ask for an hour.
            long_cache: self.long_cache && model.dialect == Dialect::Anthropic,
            ..base::ChargeableExtras::default()
        };
        if passthrough {
            (extras.long_cache, extras.compaction_from) = (self.long_cache, self.compaction_from);
            extras.unreported = model.dialect == Dialect::Openai;
            self.container_gb.into_iter().for_each(|gb| extras.tools.add_container(gb));
            self.add_tools(&mut extras, model, max_tool_uses);
        }
        extras
    }

    /// Returns the client's `body` without the fields that are not sent; `None` if it is unchanged.
    ///
    /// # Errors
    /// [`ConversionError`] names a field that the model's policy rejects.
    pub fn filter(
        &self,
        body: &[u8],
        to: DestinationModel<'_>,
        losses: &mut LossReport,
    ) -> Result<Option<Bytes>, ConversionError> {
        let mut rewrite = BodyRewrite::default();
        for field in &self.found {
            let limited = field.limited(to.max_tool_uses, to.model.dialect);
            match (field.treatment(to), field.kind) {
                (UnpricedAction::Refuse, _) => {
                    return Err(ConversionError::new(field.location.path(), REFUSED));
                }
                (UnpricedAction::Drop, PricedFieldKind::ZeroCap(instead)) => {
                    losses.drop(field.location.path(), ZERO_CAP);
                    rewrite.replace(&field.location, instead);
                }
                // Conversion drops and reports the other fields itself.
                _any if !to.passthrough => {}
                (UnpricedAction::Drop, _) => {
                    losses.drop(field.location.path(), DROPPED);
                    rewrite.replace(&field.location, None);
                }
                (UnpricedAction::Allow, PricedFieldKind::AutoTier) if must_pin_tier(to) => {
                    rewrite.replace(&field.location, None);
                }
                (UnpricedAction::Allow, _) if limited.is_none() => {
                    losses.drop(field.location.path(), UNAFFORDABLE);
                    rewrite.replace(&field.location, None);
                }
                // This API has one limit for all tools.
                (UnpricedAction::Allow, _) if to.model.dialect == Dialect::Responses => {}
                (UnpricedAction::Allow, kind) if limited != Some(kind) => {
                    let uses = limited.and_then(PricedFieldKind::max_uses);
                    rewrite.limit(&field.location, uses.unwrap_or(DEFAULT_MAX_USES));
                }
                (UnpricedAction::Allow, _) if field.needs_limit(to.price) => {
                    losses.drop(format!("{}.max_uses", field.location.path()), LIMITED);
                    rewrite.limit(&field.location, DEFAULT_MAX_USES);
                }
                (UnpricedAction::Allow, _) => {}
            }
        }
        self.limit_calls(to, &mut rewrite, losses);
        rewrite.apply(body, losses)
    }

    /// Adds the missing service tier to the outgoing `body`: the requested tier after a conversion, or the standard
    /// tier if the provider could otherwise choose a more expensive one. Returns `None` if nothing needs adding.
    pub fn with_tier(&self, body: &[u8], to: DestinationModel<'_>, losses: &mut LossReport) -> Option<Bytes> {
        self.tier_edits(body, to, losses).apply(body)
    }

    /// The edits of [`Self::with_tier`].
    pub fn tier_edits(&self, body: &[u8], to: DestinationModel<'_>, losses: &mut LossReport) -> json::Edits {
        let mut edits = json::Edits::default();
        if let Some(member) = self.tier_member(to, losses)
            && let Some(brace) = memchr::memchr(b'{', body)
        {
            edits.splice(brace + 1..brace + 1, format!("{member},"));
        }
        edits
    }

    fn tier_member(&self, to: DestinationModel<'_>, losses: &mut LossReport) -> Option<&'static str> {
        if to.adds_flex {
            return tier_field(to.model.dialect, ServiceTier::Flex);
        }
        let has_unknown_tier = self.found.iter().any(|field| {
            (field.policy, field.kind) == ("service_tier", PricedFieldKind::Unpriced)
                && field.is_allowed(to.model)
        });
        let sent = self
            .tiers()
            .filter(|(field, _tier)| field.treatment(to) == UnpricedAction::Allow)
            .max_by_key(|of| of.1);
        let is_wanted = |(field, tier): &(&PricedField, ServiceTier)| {
            prices_tier(to.price, *tier) || (*tier != ServiceTier::Standard && field.is_allowed(to.model))
        };
        let carried = sent
            .filter(is_wanted)
            .and_then(|(field, tier)| Some((field, tier_field(to.model.dialect, tier)?)));
        let member = match carried {
            _any if to.passthrough && (sent.is_some() || has_unknown_tier) => return None,
            Some((field, member)) => {
                losses.retract(if field.policy == "speed" {
                    "speed"
                } else {
                    losses.field_path(ApiFeature::ServiceTier)
                });
                member
            }
            None if must_pin_tier(to) => PINNED_TIER_FIELD,
            None => return None,
        };
        Some(member)
    }

    fn tiers(&self) -> impl Iterator<Item = (&PricedField, ServiceTier)> {
        self.found.iter().filter_map(|field| {
            if let PricedFieldKind::Tier(tier) = field.kind { Some((field, tier)) } else { None }
        })
    }

    /// Returns the requested tier. Of Anthropic's two fields, `speed` wins.
    fn tier(&self) -> Option<ServiceTier> {
        self.tiers().map(|(_field, tier)| tier).max()
    }
}

impl PricedField {
    fn is_allowed(&self, model: &Model) -> bool {
        model.request.unpriced.action_for(self.policy) == UnpricedAction::Allow
    }

    /// Whether the field is a tool that `price` names.
    fn has_fee(&self, price: Option<&PriceVersion>) -> bool {
        if let PricedFieldKind::Tool(tool, _) | PricedFieldKind::UnreportedTool(tool) = self.kind {
            price.is_some_and(|price| price.extras.fee(tool).is_some())
        } else {
            matches!(
                self.kind,
                PricedFieldKind::Search(_)
                    | PricedFieldKind::UnlimitedSearch
                    | PricedFieldKind::UnreportedSearch
            ) && price.is_some_and(PriceVersion::prices_searches)
        }
    }

    fn treatment(&self, to: DestinationModel<'_>) -> UnpricedAction {
        let policy = to.model.request.unpriced.action_for(self.policy);
        let is_covered = match self.kind {
            PricedFieldKind::Adapter if to.model.request.remove.contains(ADAPTER_FIELD) => {
                return UnpricedAction::Drop;
            }
            PricedFieldKind::Tier(ServiceTier::Standard | ServiceTier::Flex)
            | PricedFieldKind::AutoTier
            | PricedFieldKind::Region
            | PricedFieldKind::Adapter
            | PricedFieldKind::UsuallyFreeTool(..)
            | PricedFieldKind::ToolSearch(..)
            | PricedFieldKind::FreeTool(_) => true,
            PricedFieldKind::Tier(tier) => prices_tier(to.price, tier),
            PricedFieldKind::Search(_)
            | PricedFieldKind::UnlimitedSearch
            | PricedFieldKind::UnreportedSearch
            | PricedFieldKind::Tool(..)
            | PricedFieldKind::UnreportedTool(_) => self.has_fee(to.price),
            PricedFieldKind::ZeroCap(_) | PricedFieldKind::Fallbacks(_) | PricedFieldKind::Unpriced => false,
        };
        let cannot_drop = to.passthrough && matches!(self.location, FieldLocation::Message(_));
        let policy =
            if cannot_drop && policy == UnpricedAction::Drop { UnpricedAction::Refuse } else { policy };
        if is_covered { UnpricedAction::Allow } else { policy }
    }
}

impl PricedFieldKind {
    fn add_to(self, extras: &mut base::ChargeableExtras, is_allowed: bool) {
        let add = |total: &mut u32, more| *total = total.saturating_add(more);
        match self {
            Self::Search(max) => {
                add(&mut extras.web_searches, max.unwrap_or(DEFAULT_MAX_USES));
                extras.searches_allowed |= is_allowed;
            }
            Self::UnlimitedSearch | Self::UnreportedSearch => {
                add(&mut extras.web_searches, u32::from(self == Self::UnreportedSearch));
                add(&mut extras.unlimited_searches, crate::canon::WebSearch::HELD_WITHOUT_LIMIT);
                extras.searches_allowed |= is_allowed;
            }
            Self::FreeTool(max) | Self::ToolSearch(max, _) => add(&mut extras.tool_rounds, max),
            Self::Tool(tool, max) => {
                // A tool that is allowed without a price gets no limit.
                let default =
                    if is_allowed { base::ChargeableExtras::MAX_TOOL_ROUNDS } else { DEFAULT_MAX_USES };
                extras.tools.offer(tool, max.unwrap_or(default), is_allowed);
            }
            Self::UsuallyFreeTool(tool, max) => extras.tools.offer(tool, max, true),
            Self::UnreportedTool(tool) => {
                extras.tools.offer(tool, 1, is_allowed);
                extras.tools.assume_use(tool);
            }
            Self::Fallbacks(max) if is_allowed => add(&mut extras.fallbacks, max),
            Self::Region => extras.regional = true,
            Self::Tier(_)
            | Self::AutoTier
            | Self::ZeroCap(_)
            | Self::Adapter
            | Self::Fallbacks(_)
            | Self::Unpriced => {}
        }
    }
}

impl FieldLocation {
    fn path(&self) -> String {
        match self {
            Self::TopLevel(name) => (*name).to_owned(),
            Self::ExtraBody(name) => format!("extra_body.{name}"),
            Self::Message(index) => format!("messages[{index}]"),
            Self::Tool(index) => format!("tools[{index}]"),
            Self::InTool(index, name) => format!("tools[{index}].{name}"),
        }
    }
}

fn prices_tier(price: Option<&PriceVersion>, tier: ServiceTier) -> bool {
    price.is_some_and(|price| price.service_price(tier).is_some())
}

/// Parses a tier name from a request or response; `None` if it is unknown or leaves the choice to the provider.
pub(crate) fn parse_tier(word: &str) -> Option<ServiceTier> {
    match word.to_ascii_lowercase().trim_start_matches("service_tier_") {
        "default" | "standard" | "standard_only" | "on_demand" | "unspecified" => Some(ServiceTier::Standard),
        "flex" | "on_demand_flex" => Some(ServiceTier::Flex),
        "priority" | "fast" | "on_demand_priority" => Some(ServiceTier::Priority),
        "ultrafast" => Some(ServiceTier::Ultrafast),
        _other => None,
    }
}

/// The tier that a response names. Prepaid capacity and other unknown tiers are charged as the standard one.
pub(crate) fn parse_served_tier(word: &str) -> Option<ServiceTier> {
    let is_named = !matches!(word, "" | "auto" | "TRAFFIC_TYPE_UNSPECIFIED");
    is_named.then(|| parse_tier(word).unwrap_or(ServiceTier::Standard))
}

/// Whether a value of Anthropic's `inference_geo` has a surcharge. Models that lack the choice report `not_available`.
pub(crate) fn is_regional(geography: &str) -> bool {
    !matches!(geography, "" | "global" | "not_available")
}

/// Returns OpenAI's name for a tier.
pub(crate) const fn openai_tier_name(tier: ServiceTier) -> &'static str {
    if matches!(tier, ServiceTier::Standard) { "default" } else { tier.as_str() }
}

/// Returns the JSON field that requests `tier` in `dialect`; `None` if the API has no such tier.
const fn tier_field(dialect: Dialect, tier: ServiceTier) -> Option<&'static str> {
    use ServiceTier::{Fast, Flex, Priority, Ultrafast};
    Some(match (dialect, tier) {
        (Dialect::Openai | Dialect::Responses, Flex) => r#""service_tier":"flex""#,
        (Dialect::Openai | Dialect::Responses, Priority) => r#""service_tier":"priority""#,
        (Dialect::Openai | Dialect::Responses, Ultrafast) => r#""service_tier":"ultrafast""#,
        (Dialect::Gemini, Flex) => r#""serviceTier":"flex""#,
        (Dialect::Gemini, Priority) => r#""serviceTier":"priority""#,
        (Dialect::Bedrock, Flex) => r#""serviceTier":{"type":"flex"}"#,
        (Dialect::Bedrock, Priority) => r#""serviceTier":{"type":"priority"}"#,
        (Dialect::Anthropic, Fast) => r#""speed":"fast""#,
        _none => return None,
    })
}

/// Whether a request without a tier must name the standard one. An OpenAI project can default to a more expensive tier,
/// which would be charged without being covered by the hold.
fn must_pin_tier(to: DestinationModel<'_>) -> bool {
    matches!(to.model.dialect, Dialect::Openai | Dialect::Responses)
        && to.price.is_some_and(|price| price.service_tiers.iter().any(|of| of.tier != ServiceTier::Flex))
}

/// The tier that the model's `request.set` puts into every request.
fn tier_set_by_operator(model: &Model) -> Option<ServiceTier> {
    let of_field = |name: &&str| {
        let value: Value = serde_json::from_str(model.request.set.get(*name)?).ok()?;
        match (*name, value.get("type").unwrap_or(&value).as_str()?) {
            ("speed", "fast") => Some(ServiceTier::Fast),
            (_, word) => parse_tier(word),
        }
    };
    TIER_FIELDS.iter().filter_map(of_field).max()
}
