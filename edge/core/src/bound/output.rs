//! The bound on the output of one choice, and the cap that is sent for it.
//!
//! A cap is lowered only for a budget or to the model's maximum. Where the context is the bound, none is sent: only the
//! server knows how much of it the input leaves.

use base::{PriceVersion, Tokens};
use wire::catalog::{Dialect, Model, Operation};

use super::CallSize;

/// The output that a budget assumes at a model whose price is an estimate and whose limits are unknown.
const UNLISTED_OUTPUT: Tokens = Tokens(16_384);
/// The default cap of a text completion in OpenAI's API.
const COMPLETION_DEFAULT: Tokens = Tokens(16);

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct OutputBound {
    pub(super) tokens: Option<Tokens>,
    pub(super) wire_cap: Option<Tokens>,
    pub(super) removes_cap: bool,
    pub(super) is_assumed: bool,
}

/// Whether the API takes a request without a cap, and then ends the answer with the context at the latest.
pub const fn is_cap_optional(operation: Operation, dialect: Dialect) -> bool {
    matches!(operation, Operation::Chat)
        && matches!(
            dialect,
            Dialect::Openai | Dialect::Responses | Dialect::Gemini | Dialect::Bedrock | Dialect::Cohere
        )
}

impl OutputBound {
    pub(super) fn of(
        size: &CallSize,
        operation: Operation,
        model: &Model,
        price: Option<&PriceVersion>,
        strict: bool,
    ) -> Self {
        let bound = match operation {
            Operation::Embeddings
            | Operation::Moderations
            | Operation::Rerank
            | Operation::Extension
            | Operation::Infer
            | Operation::Mcp
            | Operation::Passthrough => Self::unsent(Some(Tokens(0))),
            Operation::Chat if size.is_compaction => {
                return Self::unsent(size.context(model).filter(|_| strict));
            }
            Operation::Completions if size.cap.is_none() && model.dialect == Dialect::Openai => {
                let default =
                    model.output_cap.into_iter().chain(size.budget_cap).fold(COMPLETION_DEFAULT, Tokens::min);
                // Some servers have no default.
                let is_paid = strict && !price.is_some_and(PriceVersion::is_free_by_token);
                match size.context(model) {
                    _any if size.budget_cap.is_some() => Self::sent(default),
                    None if is_paid => Self::sent(default),
                    None => Self::of_text(size, operation, model, strict),
                    context => Self::unsent(context),
                }
            }
            Operation::Chat | Operation::Completions => {
                let bound = Self::of_text(size, operation, model, strict);
                // Fitting raises a cap to the target's minimum.
                let min = model.profile.traits.min_output_cap_in(model.dialect).unwrap_or(0);
                Self { tokens: bound.tokens.map(|each| each.max(Tokens(min.into()))), ..bound }
            }
            // These APIs accept no cap, so the model's own limit is the bound.
            Operation::Realtime => Self::unsent(model.output_cap),
            Operation::Images
            | Operation::ImageEdits
            | Operation::Transcriptions
            | Operation::Translations
            | Operation::Speech => {
                let free_output = price.is_none_or(PriceVersion::is_free_by_output).then_some(Tokens(0));
                Self::unsent(
                    model.output_cap.map(|most| size.cap.map_or(most, |cap| cap.min(most))).or(free_output),
                )
            }
        };
        if bound.tokens.is_some() || !strict || !price.is_some_and(|price| price.extras.is_estimate) {
            bound
        } else if operation.is_capped() {
            Self { is_assumed: true, ..Self::sent(UNLISTED_OUTPUT) }
        } else {
            Self::unsent(Some(UNLISTED_OUTPUT))
        }
    }

    fn of_text(size: &CallSize, operation: Operation, model: &Model, strict: bool) -> Self {
        let context = size.context(model);
        let limit = model.output_cap.into_iter().chain(size.budget_cap).min();
        let is_within =
            |cap: &Tokens| limit.is_none_or(|limit| *cap <= limit) && context.is_none_or(|all| *cap < all);
        if size.cap.as_ref().is_some_and(is_within) {
            return Self::unsent(size.cap);
        }
        let Some(context) = context.filter(|_known| strict || limit.or(size.cap).is_some()) else {
            return limit.map(Self::sent).unwrap_or_default();
        };
        if !is_cap_optional(operation, model.dialect) {
            // Ollama makes room by itself.
            let room = if model.dialect == Dialect::Ollama { context } else { room(size, context) };
            return Self::sent(limit.map_or(room, |limit| limit.min(room)));
        }
        // A model's maximum that is most of the context stands for what the input leaves.
        let is_rest = |most: Tokens| {
            size.budget_cap.is_none() && most.0 > context.0 / 2 && most.saturating_add(size.likely) >= context
        };
        // A server that lists no context may write past the configured one.
        let is_needed =
            strict && model.output_cap.is_some() && model.provider.is_none() && size.server_context.is_none();
        match limit.filter(|limit| is_needed || (*limit < context && !is_rest(*limit))) {
            Some(limit) => Self::sent(size.cap.map_or(limit, |given| given.min(limit))),
            None => Self { removes_cap: size.cap.is_some(), ..Self::unsent(Some(context)) },
        }
    }

    fn unsent(tokens: Option<Tokens>) -> Self {
        Self { tokens, ..Self::default() }
    }

    fn sent(cap: Tokens) -> Self {
        Self { wire_cap: Some(cap), ..Self::unsent(Some(cap)) }
    }
}

/// The reasoning that a model may write beyond a `cap`, at the services whose `max_tokens` limits only the answer.
pub(super) fn uncapped_reasoning(model: &Model, cap: Tokens, context: Option<Tokens>) -> Tokens {
    let traits = &model.profile.traits;
    let is_uncapped = matches!(traits.service.as_deref(), Some("ark" | "dashscope"))
        && model.dialect == Dialect::Openai
        && traits.may_reason()
        && model.request.cap_field.as_deref() != Some("max_completion_tokens");
    let most = traits.max_reasoning_budget.filter(|_most| is_uncapped).map_or(0, u64::from);
    Tokens(context.map_or(most, |context| most.min(context.0.saturating_sub(cap.0))))
}

/// The output that fits beside the input, for an API that needs a cap: by the input's bound where that leaves enough.
fn room(size: &CallSize, context: Tokens) -> Tokens {
    let certain = size.input.map_or(0, |input| context.0.saturating_sub(input.0));
    let room = certain.max(context.0.saturating_sub(size.likely.0) / 2);
    if room == 0 { context } else { Tokens(room) }
}
