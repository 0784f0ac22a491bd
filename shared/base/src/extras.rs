//! The parts of a request that cost more than one pass over its tokens at the standard rates.

use crate::{OfferedTools, PriceVersion, ServiceTier, Tokens, Usage};

/// The chargeable extras of one request at one model. The default is none, and changes neither a hold nor a charge.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ChargeableExtras {
    /// The service tier requested from the upstream.
    pub service_tier: Option<ServiceTier>,
    /// A tier that the provider may use without being asked.
    pub implicit_tier: Option<ServiceTier>,
    /// Whether the request names a geography, which has a surcharge.
    pub regional: bool,
    /// Whether the provider's account may choose such a geography without being asked.
    pub implicit_region: bool,
    /// Whether the request asks for one-hour cache writes.
    pub long_cache: bool,
    /// Maximum number of web searches.
    pub web_searches: u32,
    /// The assumed maximum of further searches, which the request cannot limit. Together they add one pass.
    pub unlimited_searches: u32,
    /// The other hosted tools that a price can name.
    pub tools: OfferedTools,
    /// Whether the search tool is sent even if searches have no price.
    pub searches_allowed: bool,
    /// Whether the upstream's API reports neither searches nor cache lifetimes, so that they are charged as requested.
    pub unreported: bool,
    /// Maximum number of results of server tools that never have a fee. The model reads its context again after each.
    pub tool_rounds: u32,
    /// The limit on the rounds of all tools together, in an API that does not pause after [`Self::MAX_TOOL_ROUNDS`].
    pub max_rounds: Option<u32>,
    /// The most tokens that the results of all tools add to one pass; `None` if only the model's context bounds them.
    pub result_tokens: Option<Tokens>,
    /// Maximum number of attempts at fallback models.
    pub fallbacks: u32,
    /// The input size from which the provider first summarizes the conversation.
    pub compaction_from: Option<Tokens>,
}

impl ChargeableExtras {
    /// The limit of Anthropic's server-side tool loop, after which it pauses the turn.
    pub const MAX_TOOL_ROUNDS: u32 = 10;

    /// The extras that remain at `price`: a tier or a tool without a price is not held.
    pub fn at(self, price: Option<&PriceVersion>) -> Self {
        let is_priced = |tier: &ServiceTier| price.is_some_and(|price| price.service_price(*tier).is_some());
        let searches = self.searches_allowed || price.is_some_and(PriceVersion::prices_searches);
        Self {
            service_tier: self.service_tier.filter(is_priced),
            implicit_tier: self.implicit_tier.filter(is_priced),
            web_searches: if searches { self.web_searches } else { 0 },
            unlimited_searches: if searches { self.unlimited_searches } else { 0 },
            tools: self.tools.sent(|tool| price.is_some_and(|price| price.extras.fee(tool).is_some())),
            ..self
        }
    }

    /// The number of times the model may write up to its output cap, given the maximum `input` of one pass.
    pub fn output_passes(&self, input: Option<Tokens>) -> u64 {
        let compacts = self.compaction_from.is_some_and(|from| input.is_none_or(|input| input >= from));
        1 + u64::from(self.fallbacks) + u64::from(compacts)
    }

    /// The number of times the model may read its input, given the maximum `input` of one pass.
    pub fn input_passes(&self, input: Option<Tokens>) -> u64 {
        self.output_passes(input) * (1 + u64::from(self.rounds()))
    }

    /// The most times that hosted tools make the model read again.
    pub fn rounds(&self) -> u32 {
        let searches = if self.unreported { 0 } else { self.web_searches };
        let rounds = [searches, self.unlimited_searches.min(1), self.tools.rounds(), self.tool_rounds];
        rounds.into_iter().fold(0, u32::saturating_add).min(self.max_rounds.unwrap_or(Self::MAX_TOOL_ROUNDS))
    }

    /// The usages whose [`PriceVersion::upper_bound`]s cover a request of at most these `tokens`.
    pub fn worst_cases(&self, tokens: Usage) -> impl Iterator<Item = Usage> {
        let max_usage = Usage {
            cache_write_1h: if self.long_cache { tokens.input } else { Tokens(0) },
            web_searches: self.web_searches.saturating_add(self.unlimited_searches),
            tool_uses: self.tools.worst_case(),
            service_tier: self.service_tier,
            regional: Some(self.regional || self.implicit_region),
            ..tokens
        };
        let implicit = self.implicit_tier.map(|tier| Usage { service_tier: Some(tier), ..max_usage });
        std::iter::once(max_usage).chain(implicit)
    }

    /// Completes a reported or estimated usage from the request, where the response omits a value.
    pub fn complete(&self, mut usage: Usage) -> Usage {
        usage.service_tier = usage.service_tier.or(self.service_tier);
        usage.regional = usage.regional.unwrap_or(self.regional).then_some(true);
        usage.tool_uses = self.tools.charged(usage.tool_uses);
        if self.unreported {
            usage.web_searches = usage.web_searches.max(self.web_searches);
            if self.long_cache && usage.cache_write_1h == Tokens(0) {
                usage.cache_write_1h = usage.cache_write;
            }
        }
        usage
    }
}
