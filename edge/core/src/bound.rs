//! The upper bound on a call's cost, which a strict budget must hold before the call is sent.
//!
//! Input is bounded by the dialect from the body's size, or by the model's context. Output is bounded for each
//! choice by a cap or by the context. An unbounded quantity is `None`, never zero.
//!
//! Cost uses the price in effect at admission. It assumes the highest input and output rates, the most expensive tier
//! that the input can reach, and the model's full timeout as duration. [`ChargeableExtras`] add fees, higher rates and further
//! passes.

mod output;

use base::{Amount, ChargeableExtras, NanoUsd, PriceVersion, Tokens, Unit, Usage, WallMs};
use wire::catalog::{Budget, BudgetMode, Model, Operation};

use output::OutputBound;
pub use output::is_cap_optional;

/// The output that a rate reserves for each choice: without a cap of the client's, and at most. Agents send caps of tens
/// of thousands of tokens with every request, and use a few hundred.
const LIKELY_OUTPUT: Tokens = Tokens(1_024);
const MAX_LIKELY_OUTPUT: Tokens = Tokens(4_096);

/// The value of [`CostBound::unbounded`] for a compaction at a model whose context is unknown.
pub const COMPACTION: &str = "compaction";

/// The size of a call, as far as it is known before the call is sent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CallSize {
    /// Upper bound on input tokens, from counting or from the body's size; `None` if unbounded.
    pub input: Option<Tokens>,
    /// The part of the input that is unbounded, such as audio of unknown length.
    pub unbounded: Option<&'static str>,
    /// Counted or estimated input tokens. Not a bound.
    pub likely: Tokens,
    /// Whether `likely` covers all input: no audio, files or images of unknown size.
    pub likely_is_complete: bool,
    /// The client's cap on output tokens per choice, or the most that an image's settings allow.
    pub cap: Option<Tokens>,
    /// The cap that a budget puts on them.
    pub budget_cap: Option<Tokens>,
    /// The limit that a budget puts on the uses of hosted tools, which `extras` include. With 0, they are left out.
    pub max_tool_uses: Option<u32>,
    /// The largest context that the model's servers list, or that the request unlocks.
    pub server_context: Option<Tokens>,
    /// Whether the call is a compaction. That accepts no cap, so only the context bounds its output.
    pub is_compaction: bool,
    /// Number of choices requested; at least 1.
    pub choices: u32,
    /// Number of images in the call.
    pub images: u32,
    /// Chargeable extras that the call requests, whether or not they have a price.
    pub extras: ChargeableExtras,
}

/// Upper bounds on the tokens and cost of a call at one model.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CostBound {
    /// Input tokens over all passes.
    pub input: Option<Tokens>,
    /// The part of the input that is unbounded, if `input` is `None`, or [`COMPACTION`].
    pub unbounded: Option<&'static str>,
    /// Estimated input tokens, at most `input`. Not a bound.
    pub likely: Tokens,
    /// Whether `likely` covers all input.
    pub likely_is_complete: bool,
    /// Output tokens over all choices.
    pub output: Option<Tokens>,
    /// The part of each choice's output that is reasoning beyond its cap.
    pub uncapped_reasoning: Tokens,
    /// The part of `output` that rates reserve.
    pub likely_output: Tokens,
    /// Number of images in the call.
    pub images: u32,
    /// Maximum cost; `None` if unbounded or unpriced.
    pub cost: Option<NanoUsd>,
    /// Cost with the estimated input, the maximum output, and no specially priced tokens.
    pub likely_cost: Option<NanoUsd>,
    /// Selects the price version in effect; `None` if no price applies.
    pub price_from: Option<WallMs>,
    /// Output cap to add to the upstream request, if the client gave none or a larger one.
    pub wire_cap: Option<Tokens>,
    /// Whether that cap is added only because a budget needs one.
    pub assumes_cap: bool,
    /// Whether the client's cap is left out, because it exceeds the context.
    pub removes_cap: bool,
    /// Whether a budget relies on the bound.
    pub is_strict: bool,
    /// See [`CallSize::max_tool_uses`].
    pub max_tool_uses: Option<u32>,
    /// Chargeable extras that the bound includes.
    pub extras: ChargeableExtras,
}

/// The reasons why a call's cost has no bound.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MissingBounds {
    /// The model has no price, or none that is in effect yet.
    pub price: bool,
    /// The part of the input that neither the model nor its context bounds.
    pub input: Option<&'static str>,
    /// The output is not bounded by the client, the model's cap or its context.
    pub output: bool,
}

impl CallSize {
    /// The larger of the configured and the listed context, because a server does not know the former.
    fn context(&self, model: &Model) -> Option<Tokens> {
        model.context.max(self.server_context)
    }
}

impl CostBound {
    /// Computes the bound of a call at `model`, with the price in effect at `at`. `strict` means that a
    /// budget relies on the bound.
    pub fn of(size: &CallSize, operation: Operation, model: &Model, strict: bool, at: WallMs) -> Self {
        let context = size.context(model);
        let input = input(size, operation, model);
        let price = model.price.as_ref().and_then(|price| price.at(at));
        let each = OutputBound::of(size, operation, model, price, strict);
        let uncapped_reasoning = match each.tokens {
            Some(cap) if operation == Operation::Chat => output::uncapped_reasoning(model, cap, context),
            _other => Tokens(0),
        };
        let output = each.tokens.map(|cap| cap.saturating_add(uncapped_reasoning));
        let output = output.map(|each| Tokens(each.0.saturating_mul(u64::from(size.choices.max(1)))));
        let non_token_usage =
            Usage { images: size.images, busy_ms: model.timeouts.total_ms, ..Usage::default() };
        let chat_context = context.filter(|_context| operation == Operation::Chat);
        let likely = input.into_iter().chain(chat_context).fold(size.likely, Tokens::min);
        let extras = size.extras.at(price);
        let likely_usage = Usage { input: likely, output: output.unwrap_or_default(), ..non_token_usage };
        let (input, output) =
            all_passes(&extras, input, output, context.map(|all| all.max(input.unwrap_or_default())));
        let cost = price.and_then(|price| most(price, &extras, input, output, non_token_usage));
        let likely_cost = cost.zip(price).map(|(_bounded, price)| price.cost(&extras.complete(likely_usage)));
        let likely_each = size.cap.map_or(LIKELY_OUTPUT, |cap| cap.min(MAX_LIKELY_OUTPUT));
        let likely_output =
            output.unwrap_or_default().min(Tokens(likely_each.0 * u64::from(size.choices.max(1))));
        let price_from = model.price.as_ref().and_then(|price| price.version_time(at));
        let likely_is_complete = size.likely_is_complete;
        let unbounded = size.unbounded.filter(|_| input.is_none());
        let unbounded = (size.is_compaction && context.is_none()).then_some(COMPACTION).or(unbounded);
        Self {
            input,
            unbounded,
            likely,
            likely_is_complete,
            output,
            uncapped_reasoning,
            likely_output,
            images: size.images,
            cost,
            likely_cost,
            price_from,
            wire_cap: each.wire_cap,
            assumes_cap: each.is_assumed,
            removes_cap: each.removes_cap,
            is_strict: strict,
            max_tool_uses: size.max_tool_uses,
            extras,
        }
    }

    /// The output that the cap allows in a call with one choice.
    pub fn capped_output(&self) -> Option<Tokens> {
        self.output.map(|all| Tokens(all.0.saturating_sub(self.uncapped_reasoning.0)))
    }

    /// The version of `model`'s price that the bound was computed with.
    pub fn price<'m>(&self, model: &'m Model) -> Option<&'m PriceVersion> {
        model.price.as_ref()?.at(self.price_from?)
    }

    /// Whether `likely` estimates the input that the upstream reports. Hosted tools make it read more.
    pub fn predicts_input(&self) -> bool {
        self.likely_is_complete && self.extras.input_passes(self.input) == 1
    }

    /// The tokens that a rate reserves until the call is settled.
    pub fn likely_tokens(&self) -> u64 {
        self.likely.saturating_add(self.likely_output).0
    }

    /// The amount that `budget` holds: the [bound](Self::amount), except under a provider's token rate, which is no money.
    pub fn hold(&self, budget: &Budget) -> Option<Amount> {
        // A soft budget serves a model without a price, and counts a cost that its provider reports.
        if budget.mode != BudgetMode::Strict && budget.unit == Unit::NanoUsd && self.price_from.is_none() {
            return Some(Amount::ZERO);
        }
        if budget.is_provider_token_rate() {
            Some(Amount(self.likely_tokens()))
        } else {
            self.amount(budget.unit)
        }
    }

    /// The amount that a budget in `unit` must hold; `None` if unbounded.
    pub fn amount(&self, unit: Unit) -> Option<Amount> {
        match unit {
            Unit::Requests => Some(Amount(1)),
            Unit::Tokens => Some(Amount(self.input?.saturating_add(self.output?).0)),
            Unit::InputTokens => self.input.map(|input| Amount(input.0)),
            Unit::OutputTokens => self.output.map(|output| Amount(output.0)),
            Unit::NanoUsd => self.cost.map(|cost| Amount(cost.0)),
        }
    }

    /// Explains why [`CostBound::amount`] is `None`.
    pub fn missing_bounds(&self, unit: Unit) -> MissingBounds {
        if self.amount(unit).is_some() {
            return MissingBounds::default();
        }
        let is_compaction = self.unbounded == Some(COMPACTION);
        MissingBounds {
            price: unit == Unit::NanoUsd && self.price_from.is_none(),
            input: (self.input.is_none() || is_compaction).then(|| self.unbounded.unwrap_or("input")),
            output: self.output.is_none() && !is_compaction,
        }
    }
}

/// The maximum cost. Unbounded tokens are acceptable if tokens are free.
fn most(
    price: &PriceVersion,
    extras: &ChargeableExtras,
    input: Option<Tokens>,
    output: Option<Tokens>,
    non_token_usage: Usage,
) -> Option<NanoUsd> {
    let free = price.is_free_by_token().then_some(Tokens(u64::MAX));
    let tokens = Usage { input: input.or(free)?, output: output.or(free)?, ..non_token_usage };
    extras.worst_cases(tokens).map(|most| price.upper_bound(&most)).max()
}

/// Extends the first pass's input and output to all passes. A later pass also reads earlier output and tool results.
fn all_passes(
    extras: &ChargeableExtras,
    input: Option<Tokens>,
    output: Option<Tokens>,
    context: Option<Tokens>,
) -> (Option<Tokens>, Option<Tokens>) {
    let times = |tokens: Tokens, passes: u64| Tokens(tokens.0.saturating_mul(passes));
    let all_input = match extras.input_passes(input) {
        1 => input,
        passes => {
            let later = input.zip(output).map(|(input, output)| input.saturating_add(output));
            let results = if extras.rounds() == 0 { Some(Tokens(0)) } else { extras.result_tokens };
            let later = later.zip(results).map(|(later, results)| later.saturating_add(results));
            let later = later.into_iter().chain(context).min();
            input.zip(later).map(|(first, later)| first.saturating_add(times(later, passes - 1)))
        }
    };
    (all_input, output.map(|output| times(output, extras.output_passes(input))))
}

fn input(size: &CallSize, operation: Operation, model: &Model) -> Option<Tokens> {
    match (size.input, size.context(model)) {
        // Calls other than chat can have many inputs, each as long as the context.
        (Some(counted), Some(_)) if operation != Operation::Chat => Some(counted),
        // A provider may accept more than its listed context.
        (Some(counted), Some(context)) if model.provider.is_some() && size.likely > context => Some(counted),
        (Some(counted), Some(context)) => Some(counted.min(context)),
        (Some(bound), None) | (None, Some(bound)) => Some(bound),
        (None, None) => None,
    }
}

#[cfg(test)]
mod tests {
    use base::{LongInputTier, Price, Rates, ServiceTier};
    use proptest::prelude::*;
    use wire::catalog::{Dialect, Limits, Timeouts};

    use super::*;

    #[test]
    fn only_the_context_bounds_the_output_of_a_compaction() {
        let size = CallSize { is_compaction: true, cap: Some(Tokens(5)), ..text(100) };
        let bound = |context| {
            let model = Model { context, output_cap: Some(Tokens(50)), ..model() };
            CostBound::of(&size, Operation::Chat, &model, true, NOW)
        };
        let known = bound(Some(Tokens(1_000)));
        assert_eq!((known.output, known.wire_cap), (Some(Tokens(1_000)), None));
        let missing = MissingBounds { input: Some(COMPACTION), ..MissingBounds::default() };
        assert_eq!(bound(None).missing_bounds(Unit::Tokens), missing);
    }

    #[test]
    fn no_cap_is_guessed_where_the_context_is_the_bound() {
        let context = Some(Tokens(8_192));
        for (typed, listed, output_cap) in
            [(context, None, None), (None, context, None), (context, context, context)]
        {
            for cap in [None, Some(Tokens(32_000))] {
                let model = Model { context: typed, output_cap, ..model() };
                let size = CallSize { cap, server_context: listed, ..text(9_000) };
                let bound = CostBound::of(&size, Operation::Chat, &model, true, NOW);
                assert_eq!((bound.output, bound.wire_cap, bound.removes_cap), (context, None, cap.is_some()));
            }
        }
    }

    #[test]
    fn reasoning_that_the_cap_does_not_limit_is_held() {
        for (host, cap_field, context, held) in [
            ("dashscope-intl.aliyuncs.com", None, 1_000_000, 262_194),
            ("ark.cn-beijing.volces.com", None, 256_000, 256_000),
            ("ark.cn-beijing.volces.com", Some("max_completion_tokens"), 256_000, 50),
            ("api.together.ai", None, 256_000, 50),
        ] {
            let mut model = Model { context: Some(Tokens(context)), output_cap: Some(Tokens(50)), ..model() };
            model.request.cap_field = cap_field.map(str::to_owned);
            let profile = std::sync::Arc::make_mut(&mut model.profile);
            profile.traits = profile.traits.resolved("glm-5.1", host);
            let bound = CostBound::of(&text(100), Operation::Chat, &model, true, NOW);
            assert_eq!(bound.output, Some(Tokens(held)), "{host}");
            assert_eq!([bound.wire_cap, bound.capped_output()], [Some(Tokens(50)); 2]);
        }
    }

    #[test]
    fn a_server_that_lists_no_context_gets_its_configured_cap() {
        let limit = Some(Tokens(8_192));
        let model = Model { context: limit, output_cap: limit, ..model() };
        assert_eq!(CostBound::of(&text(100), Operation::Chat, &model, true, NOW).wire_cap, limit);
    }

    #[test]
    fn the_cap_of_a_text_completion_is_never_removed() {
        let model = Model { context: Some(Tokens(8_192)), output_cap: None, ..model() };
        let size = CallSize { cap: Some(Tokens(32_000)), ..text(192) };
        assert_eq!(
            CostBound::of(&size, Operation::Completions, &model, true, NOW).wire_cap,
            Some(Tokens(8_000))
        );
    }

    #[test]
    fn an_api_that_needs_a_cap_gets_one_that_fits_beside_the_input() {
        let limit = Some(Tokens(8_192));
        let model = Model { dialect: Dialect::Anthropic, context: limit, output_cap: limit, ..model() };
        let cap = |input| CostBound::of(&text(input), Operation::Chat, &model, true, NOW).wire_cap.unwrap().0;
        assert_eq!([1_000, 16_000].map(cap), [7_192, 2_096]);
    }

    #[test]
    fn a_text_completion_keeps_its_default_length() {
        let bound = |context| {
            let model = Model { context, output_cap: Some(Tokens(50)), ..model() };
            let bound = CostBound::of(&text(10), Operation::Completions, &model, true, NOW);
            (bound.output.unwrap().0, bound.wire_cap)
        };
        assert_eq!([None, Some(Tokens(99))].map(bound), [(16, Some(Tokens(16))), (99, None)]);
    }

    #[test]
    fn a_cap_that_fitting_raises_is_held() {
        let model = Model { dialect: Dialect::Responses, ..model() };
        let size = CallSize { cap: Some(Tokens(1)), ..text(10) };
        assert_eq!(CostBound::of(&size, Operation::Chat, &model, true, NOW).output, Some(Tokens(16)));
    }

    #[test]
    fn the_callers_cap_counts_for_each_answer_and_is_not_touched() {
        let size = CallSize { cap: Some(Tokens(50)), choices: 3, ..text(1_096) };
        let bound = CostBound::of(&size, Operation::Chat, &model(), true, NOW);
        assert_eq!((bound.output, bound.wire_cap), (Some(Tokens(150)), None));
        assert_eq!(bound.cost, Some(NanoUsd(1_096 + 300)));
        assert_eq!(bound.amount(Unit::Tokens), Some(Amount(1_246)));
        assert_eq!(bound.amount(Unit::Requests), Some(Amount(1)));
    }

    #[test]
    fn a_cap_beyond_the_models_is_lowered_to_it_and_a_smaller_one_stays() {
        let capped = Model { output_cap: Some(Tokens(200)), ..model() };
        let of = |cap| {
            let size = CallSize { cap: Some(Tokens(cap)), choices: 2, ..text(10) };
            let bound = CostBound::of(&size, Operation::Chat, &capped, true, NOW);
            (bound.output, bound.wire_cap)
        };
        assert_eq!(of(5_000), (Some(Tokens(400)), Some(Tokens(200))));
        assert_eq!(of(200), (Some(Tokens(400)), None));
        assert_eq!(of(50), (Some(Tokens(100)), None));
    }

    #[test]
    fn without_a_cap_the_models_goes_on_the_wire() {
        let capped = Model { output_cap: Some(Tokens(200)), ..model() };
        assert_eq!(
            CostBound::of(&text(1_000), Operation::Chat, &capped, false, NOW).wire_cap,
            Some(Tokens(200))
        );
    }

    #[test]
    fn what_nothing_bounds_has_no_amount() {
        let open = CostBound::of(&text(10), Operation::Chat, &model(), true, NOW);
        assert_eq!((open.amount(Unit::Tokens), open.amount(Unit::NanoUsd)), (None, None));
        let output = MissingBounds { output: true, ..MissingBounds::default() };
        assert_eq!(open.missing_bounds(Unit::NanoUsd), output);
        assert_eq!(open.missing_bounds(Unit::Requests), MissingBounds::default());
        let picture = CallSize { input: None, unbounded: Some("image_url"), cap: Some(Tokens(5)), ..text(0) };
        let bound = CostBound::of(&picture, Operation::Chat, &model(), true, NOW);
        let missing_bounds = MissingBounds { input: Some("image_url"), ..MissingBounds::default() };
        assert_eq!((bound.input, bound.missing_bounds(Unit::NanoUsd)), (None, missing_bounds));
        let known = Model { context: Some(Tokens(4_000)), ..model() };
        assert_eq!(CostBound::of(&picture, Operation::Chat, &known, true, NOW).input, Some(Tokens(4_000)));
        let unpriced = Model { price: None, output_cap: Some(Tokens(5)), ..model() };
        let bound = CostBound::of(&text(10), Operation::Chat, &unpriced, true, NOW);
        assert_eq!(bound.cost, None);
        assert_eq!(
            bound.missing_bounds(Unit::NanoUsd),
            MissingBounds { price: true, ..MissingBounds::default() }
        );
    }

    #[test]
    fn a_model_priced_by_the_call_needs_no_token_bound() {
        let per_call = Rates { call: NanoUsd(7), ..Rates::default() };
        let cost = |rates, size: &CallSize| CostBound::of(size, Operation::Chat, &at(rates), true, NOW).cost;
        assert_eq!(cost(per_call, &text(10)), Some(NanoUsd(7)));
        let reread = Rates { cached_input: Some(NanoUsd(1)), ..per_call };
        let small = CallSize { cap: Some(Tokens(5)), ..text(10) };
        assert_eq!(cost(reread, &small), Some(NanoUsd(8)), "input that is free only when it is fresh");
        let picture = CallSize { input: None, cap: Some(Tokens(5)), ..text(0) };
        assert_eq!(cost(reread, &picture), None, "nothing bounds what is read again");
    }

    #[test]
    fn what_is_likely_never_lowers_what_is_held() {
        let size = CallSize { cap: Some(Tokens(10)), ..text(1_000) };
        let bound = CostBound::of(&size, Operation::Chat, &model(), true, NOW);
        assert_eq!((bound.input, bound.cost), (Some(Tokens(1_000)), Some(NanoUsd(1_020))));
        assert_eq!((bound.likely_tokens(), bound.likely_cost), (260, Some(NanoUsd(270))));
        let small = Model { context: Some(Tokens(100)), ..model() };
        let bound = CostBound::of(&size, Operation::Chat, &small, true, NOW);
        assert_eq!(bound.likely, Tokens(100), "no more fits");
    }

    #[test]
    fn a_prompt_beyond_a_providers_listed_context_is_held_whole() {
        let model = Model { context: Some(Tokens(100)), provider: Some("p".parse().unwrap()), ..model() };
        let held = |bytes| CostBound::of(&text(bytes), Operation::Chat, &model, true, NOW).input;
        assert_eq!([400, 1_000].map(held), [Some(Tokens(100)), Some(Tokens(1_000))]);
    }

    #[test]
    fn pictures_and_the_whole_time_are_held_where_they_cost() {
        let timed = Rates { image: NanoUsd(30), second: NanoUsd(2_000), ..Rates::default() };
        let pictures = CallSize { images: 2, ..text(10) };
        let bound = CostBound::of(&pictures, Operation::Chat, &at(timed), true, NOW);
        assert_eq!(bound.cost, Some(NanoUsd(60 + 600 * 2_000)));
    }

    #[test]
    fn the_dearest_kind_and_the_dearest_tier_within_reach_are_held() {
        let written = Rates { cache_write: Some(NanoUsd(1_250_000)), ..rates() };
        let thinking = Rates { reasoning: Some(NanoUsd(4_000_000)), ..written };
        let tier =
            LongInputTier { above: Tokens(1_000), rates: Rates { input: NanoUsd(3_000_000), ..rates() } };
        let price = PriceVersion { rates: thinking, tiers: vec![tier], ..PriceVersion::default() };
        let model = Model { price: Some(Price { versions: vec![price] }), ..model() };
        let cost = |input| {
            let size = CallSize { cap: Some(Tokens(10)), ..text(input) };
            CostBound::of(&size, Operation::Chat, &model, true, NOW).cost
        };
        assert_eq!(cost(1_000), Some(NanoUsd(1_250 + 40)));
        assert_eq!(cost(2_000), Some(NanoUsd(6_000 + 20)));
    }

    #[test]
    fn the_price_in_force_counts_and_none_before_the_first() {
        let version = |from, call| PriceVersion {
            from: WallMs::from_millis(from),
            rates: Rates { call: NanoUsd(call), ..Rates::default() },
            ..PriceVersion::default()
        };
        let price = Price { versions: vec![version(100, 7), version(200, 5)] };
        let model = Model { price: Some(price), ..model() };
        let bound = |ms| CostBound::of(&text(1), Operation::Chat, &model, true, WallMs::from_millis(ms));
        assert_eq!((bound(150).cost, bound(200).cost), (Some(NanoUsd(7)), Some(NanoUsd(5))));
        assert_eq!(bound(150).price(&model).map(|price| price.from), Some(WallMs::from_millis(100)));
        let early = bound(99);
        assert_eq!((early.cost, early.missing_bounds(Unit::NanoUsd).price), (None, true));
    }

    #[test]
    fn extras_are_held_only_where_they_are_requested_and_priced() {
        let mut price = PriceVersion { rates: rates(), ..PriceVersion::default() };
        price.service_tiers.push(price.scaled(ServiceTier::Priority, 3_000));
        price.default_web_search(NanoUsd(10_000));
        let plain = Model { context: Some(Tokens(1_000)), ..model() };
        let priced = Model { price: Some(Price { versions: vec![price] }), ..plain.clone() };
        let none = ChargeableExtras::default();
        for (extras, input, expected) in [
            (none, 100, [120, 120]),
            (ChargeableExtras { service_tier: Some(ServiceTier::Priority), ..none }, 100, [120, 360]),
            (ChargeableExtras { implicit_tier: Some(ServiceTier::Priority), ..none }, 100, [120, 360]),
            (ChargeableExtras { long_cache: true, ..none }, 100, [220, 220]),
            (ChargeableExtras { web_searches: 2, ..none }, 1_000, [1_020, 23_020]),
            (ChargeableExtras { unlimited_searches: 2, ..none }, 100, [120, 21_120]),
            (ChargeableExtras { tool_rounds: 2, ..none }, 100, [2_120, 2_120]),
            (ChargeableExtras { tool_rounds: 2, result_tokens: Some(Tokens(90)), ..none }, 100, [520, 520]),
            (ChargeableExtras { tool_rounds: 20, ..none }, 100, [10_120, 10_120]),
            (ChargeableExtras { tool_rounds: 20, max_rounds: Some(15), ..none }, 100, [15_120, 15_120]),
            (ChargeableExtras { compaction_from: Some(Tokens(101)), ..none }, 100, [120, 120]),
            (ChargeableExtras { compaction_from: Some(Tokens(100)), ..none }, 100, [250, 250]),
        ] {
            let size = CallSize { cap: Some(Tokens(10)), extras, ..text(input) };
            let held =
                [&plain, &priced].map(|model| CostBound::of(&size, Operation::Chat, model, true, NOW).cost);
            assert_eq!(held, expected.map(|cost| Some(NanoUsd(cost))), "{extras:?}");
        }
    }

    proptest! {
        /// The cap sent upstream never allows more output than the bound includes.
        #[test]
        fn the_wire_never_allows_more_than_the_bound_counts(
            given in proptest::option::of(0u64..1_000), most in proptest::option::of(0u64..1_000),
            context in proptest::option::of(1u64..4_000), choices in 1u32..8, strict: bool,
        ) {
            let model = Model { output_cap: most.map(Tokens), context: context.map(Tokens), ..model() };
            let size = CallSize { cap: given.map(Tokens), choices, ..text(10) };
            let bound = CostBound::of(&size, Operation::Chat, &model, strict, NOW);
            let wire = bound.wire_cap.map_or(given, |cap| Some(given.map_or(cap.0, |given| given.min(cap.0))));
            let counted = bound.output.map(|output| output.0);
            let allowed = wire.filter(|_cap| !bound.removes_cap).or(context);
            if strict || counted.is_some() {
                prop_assert_eq!(counted, allowed.map(|each| each * u64::from(choices)));
            }
            prop_assert!(most.is_none() || allowed <= most.map(|most| most + size.likely.0));
        }

        #[test]
        fn a_larger_call_never_has_a_smaller_bound(
            input in 0u64..1 << 30, choices in 1u32..8, more_input in 0u64..1_000, more_answers in 0u32..4,
        ) {
            let capped = Model { output_cap: Some(Tokens(100)), ..model() };
            let size = CallSize { choices, ..text(input) };
            let larger = CallSize { choices: choices + more_answers, ..text(input + more_input) };
            let bound = |size| CostBound::of(size, Operation::Chat, &capped, true, NOW);
            let small = bound(&size);
            let large = bound(&larger);
            prop_assert!(small.input <= large.input && small.output <= large.output && small.cost <= large.cost);
        }
    }

    const NOW: WallMs = WallMs::from_millis(1_000);

    fn rates() -> Rates {
        Rates { input: NanoUsd(1_000_000), output: NanoUsd(2_000_000), ..Rates::default() }
    }

    fn at(rates: Rates) -> Model {
        Model { price: Some(Price::flat(rates)), ..model() }
    }

    fn text(tokens: u64) -> CallSize {
        CallSize {
            input: Some(Tokens(tokens)),
            likely: Tokens(tokens / 4),
            likely_is_complete: true,
            choices: 1,
            ..CallSize::default()
        }
    }

    fn model() -> Model {
        Model {
            name: "m".parse().unwrap(),
            upstream_model: None,
            dialect: Dialect::Openai,
            request: Box::default(),
            mapping: None,
            schema: std::sync::Arc::default(),
            operations: vec![Operation::Chat, Operation::Embeddings],
            price: Some(Price::flat(rates())),
            context: None,
            output_cap: None,
            tokenizer: None,
            image_tokens: None,
            audio: None,
            file_tokens: None,
            replicas: Vec::new(),
            provider: None,
            timeouts: Timeouts::default(),
            limits: Limits::default(),
            serving: std::sync::Arc::default(),
            profile: Default::default(),
            policy: Default::default(),
        }
    }
}
