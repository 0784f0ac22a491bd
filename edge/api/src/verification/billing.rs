//! Checks each receipt against the usage in the response, the configured price and the hold.
//!
//! The cost is computed here a second time, without `Rates::cost`, so that a fault in either shows.

use base::{NanoUsd, PriceVersion, Rates, Tokens, Usage};
use edge_core::bound::CostBound;
use edge_front::ingress::event_stream::is_event_stream;
use serde_json::Value;
use wire::catalog::Operation;
use wire::ledger::Receipt;

use super::caller::{Answer, ModelCaller};
use super::{Checked, Verdict};

const GATEWAY_FIX: &str =
    "report this as a fault of the gateway, with the output of `portolan explain` for this request";

/// A successful call, as it was billed and as its client saw it.
#[derive(Debug)]
pub(super) struct BilledCall {
    receipt: Receipt,
    pub(super) bound: CostBound,
    /// The last `usage` in the response; null if there was none.
    reported: Value,
    is_streamed: bool,
    has_text: bool,
}

impl BilledCall {
    pub(super) fn of(answer: &Answer) -> Self {
        let documents = answer.documents();
        let reported = documents
            .iter()
            .rev()
            .filter_map(|document| document.get("usage"))
            .find(|usage| usage.is_object());
        Self {
            receipt: answer.receipt.clone(),
            bound: answer.bound,
            reported: reported.cloned().unwrap_or_default(),
            is_streamed: is_event_stream(&answer.headers),
            has_text: answer.completion().pieces > 0,
        }
    }
}

pub(super) fn check(caller: &ModelCaller<'_>) -> Checked {
    let mut total = NanoUsd(0);
    for call in &caller.billed {
        let Some(price) = call.bound.price(caller.model) else {
            return Ok(Verdict::skipped("the model has no price"));
        };
        check_call(call, price, caller.operation).map_err(|verdict| verdict.of(call.receipt.request))?;
        total = total.saturating_add(call.receipt.cost);
    }
    Ok(match caller.billed.len() {
        0 => Verdict::skipped("no call succeeded"),
        count => Verdict::pass(format!(
            "each receipt equals usage times price and lies within its hold ({count} checked, {total})"
        )),
    })
}

fn check_call(call: &BilledCall, price: &PriceVersion, operation: Operation) -> Result<(), Verdict> {
    let BilledCall { receipt, bound, .. } = call;
    let usage = &receipt.usage;
    let kind = if call.is_streamed { "streamed call" } else { "call" };
    let counts_text = operation.is_capped() || operation == Operation::Embeddings;
    let lacks_output = call.has_text && usage.output == Tokens(0) && !price.is_free_by_output();
    let must_report = counts_text || operation == Operation::Rerank;
    if must_report && !price.is_free_by_token() && (receipt.estimated || lacks_output) {
        return Err(Verdict::fail(
            format!("the upstream reported no complete usage for a {kind}, so its bill is not exact"),
            "make the server report usage, also in streams (`stream_options.include_usage`), or price the model by call",
        ));
    }
    if counts_text && !receipt.estimated {
        check_usage(usage, &call.reported)?;
    }
    let expected = cost(price, usage);
    if u128::from(receipt.cost.0) != expected {
        let expected = NanoUsd(expected.try_into().unwrap_or(u64::MAX));
        return Err(Verdict::fail(
            format!("a receipt has {}, but usage times price is {expected}", receipt.cost),
            GATEWAY_FIX,
        ));
    }
    let fix = "the upstream counts more than the request explains, as with a hidden system prompt; check its settings, and \
               the model's `tokenizer` and `output_cap`";
    if let Some(held) = bound.cost.filter(|held| receipt.cost > *held) {
        return Err(Verdict::fail(format!("a {kind} cost {}, but its hold was {held}", receipt.cost), fix));
    }
    for (name, used, held) in [("input", usage.input, bound.input), ("output", usage.output, bound.output)] {
        if let Some(held) = held.filter(|held| counts_text && !receipt.estimated && used > *held) {
            return Err(Verdict::fail(
                format!("a {kind} used {} {name} tokens, but its hold was {}", used.0, held.0),
                fix,
            ));
        }
    }
    Ok(())
}

/// Compares the billed tokens with those in the response.
fn check_usage(billed: &Usage, reported: &Value) -> Result<(), Verdict> {
    let count = |pointer: &str| reported.pointer(pointer).and_then(Value::as_u64);
    let input = count("/prompt_tokens");
    let reasoning = count("/completion_tokens_details/reasoning_tokens");
    // Some providers count reasoning beside `completion_tokens`, and only their total shows it.
    let rest = count("/total_tokens").zip(input).and_then(|(total, input)| total.checked_sub(input));
    let output = rest.filter(|rest| *rest == billed.output.0).or_else(|| count("/completion_tokens"));
    for (name, billed, reported) in [
        ("input", billed.input, input),
        ("output", billed.output, output),
        ("cached input", billed.cached_input, count("/prompt_tokens_details/cached_tokens")),
        ("reasoning", billed.reasoning, reasoning),
    ] {
        if let Some(reported) = reported.filter(|reported| *reported != billed.0) {
            let detail =
                format!("a receipt has {} {name} tokens, but its response reports {reported}", billed.0);
            return Err(Verdict::fail(
                detail,
                "check that the upstream's `usage` adds up; if it does, report a fault of the gateway",
            ));
        }
    }
    Ok(())
}

/// The cost of `usage` in nano-dollars.
fn cost(price: &PriceVersion, usage: &Usage) -> u128 {
    if let Some(reported) = price.reported_cost(usage) {
        return reported.0.into();
    }
    let service = price.service_tiers.iter().find(|service| Some(service.tier) == usage.service_tier);
    let (plain, tiers) =
        service.map_or((&price.rates, &price.tiers), |service| (&service.rates, &service.tiers));
    let reached = tiers.iter().filter(|tier| usage.input > tier.above).max_by_key(|tier| tier.above);
    let rates: &Rates = reached.map_or(plain, |tier| &tier.rates);
    let hour = usage.cache_write_1h.min(usage.cache_write);
    let hour_rate = rates.cache_write_1h.unwrap_or_else(|| rates.input.saturating_add(rates.input));
    let media = usage.media.map(|count| Tokens(count.into()));
    let input = [
        (media.cached_audio, rates.media.cached_audio.or(rates.cached_input)),
        (media.cached_image, rates.media.cached_image.or(rates.cached_input)),
        (
            Tokens(usage.cached_input.0.saturating_sub(media.cached_audio.0 + media.cached_image.0)),
            rates.cached_input,
        ),
        (hour, Some(hour_rate)),
        (Tokens(usage.cache_write.0 - hour.0), rates.cache_write),
        (usage.audio_input, rates.audio_input),
        (media.image_input, rates.media.image_input),
        (media.video_input, rates.media.video_input),
    ];
    let output = [
        (usage.reasoning, rates.reasoning),
        (usage.audio_output, rates.audio_output),
        (usage.image_output, rates.image_output),
    ];
    let millionths = token_cost(usage.input, rates.input, &input)
        .saturating_add(token_cost(usage.output, rates.output, &output))
        .saturating_add(product(usage.busy_ms.into(), rates.second) * 1_000);
    let fees = product(usage.images.into(), rates.image)
        + product(usage.web_searches.into(), rates.web_search.unwrap_or_default())
        + u128::from(price.extras.fees(usage).0)
        + u128::from(rates.call.0);
    millionths.div_ceil(1_000_000) + fees
}

/// Millionths of a nano-dollar for `total` tokens, of which `kinds` have their own rates.
fn token_cost(total: Tokens, plain: NanoUsd, kinds: &[(Tokens, Option<NanoUsd>)]) -> u128 {
    let (sum, left) = kinds.iter().fold((0_u128, total.0), |(sum, left), (count, rate)| {
        let count = count.0.min(left);
        (sum.saturating_add(product(count, rate.unwrap_or(plain))), left - count)
    });
    sum.saturating_add(product(left, plain))
}

fn product(count: u64, rate: NanoUsd) -> u128 {
    u128::from(count) * u128::from(rate.0)
}

#[cfg(test)]
mod tests {
    use base::{RegionName, RequestId, WallMs};
    use edge_core::bound::CallSize;
    use serde_json::json;
    use test_kit::fixtures;
    use wire::ledger::ReceiptKind;

    use super::*;

    #[test]
    fn a_receipt_that_differs_from_the_response_or_the_price_fails() {
        let input = NanoUsd(2_000_000);
        let cached_input = Some(NanoUsd(500_000));
        let output = NanoUsd(7_000_000);
        let rates = Rates { input, cached_input, output, call: NanoUsd(100), ..Rates::default() };
        let mut model = fixtures::model("m", "http://127.0.0.1:1");
        model.price = Some(base::Price::flat(rates));
        let size = CallSize { input: Some(Tokens(50)), choices: 1, ..CallSize::default() };
        let bound = CostBound::of(&size, Operation::Chat, &model, true, WallMs::default());
        let check = |cost: u64, prompt_tokens: u64| {
            let usage = Usage { cached_input: Tokens(5), ..Usage::of_text(Tokens(10), Tokens(3)) };
            let blank =
                Receipt::blank(ReceiptKind::Call, RequestId(1), WallMs::default(), RegionName::mesh());
            let receipt = Receipt { usage, cost: NanoUsd(cost), estimated: false, ..blank };
            let reported = json!({"prompt_tokens": prompt_tokens, "completion_tokens": 3});
            let call = BilledCall { receipt, bound, reported, is_streamed: false, has_text: true };
            check_call(&call, bound.price(&model).unwrap(), Operation::Chat).map_err(|verdict| verdict.detail)
        };
        // 5 × 2 + 5 × 0.5 + 3 × 7 is 33.5, which is rounded up.
        assert_eq!(check(134, 10), Ok(()));
        assert!(check(133, 10).unwrap_err().contains("usage times price is $0.000000134"));
        assert!(check(134, 11).unwrap_err().contains("10 input tokens, but its response reports 11"));
    }
}
