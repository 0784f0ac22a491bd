//! Checks of a model's registry entry: its price, and the caps that bound the cost of a call.

use base::{Code, WallMs};
use wire::catalog::Model;

use super::caller::ModelCaller;
use super::failure::CallProblem;
use super::{Checked, Verdict};

pub(super) fn price(model: &Model, now: WallMs) -> Checked {
    let Some(price) = &model.price else {
        let fix = "set `price`, with rates of 0 if the model is free; `portolan models prices import` knows hosted models";
        return Err(Verdict::fail("the model has no price, so no budget in dollars can pay for it", fix));
    };
    let not_yet =
        || Verdict::fail("no version of the price is in effect yet", "add a version that has begun");
    let version = price.at(now).ok_or_else(not_yet)?;
    let rates = version.rates;
    let origin = if version.extras.is_estimate { " (the estimate for unlisted models)" } else { "" };
    let others = [("call", rates.call), ("image", rates.image), ("second", rates.second)];
    let others = others.into_iter().filter(|(_unit, rate)| rate.0 > 0);
    let others: Vec<_> = others.map(|(unit, rate)| format!(", {rate} per {unit}")).collect();
    Ok(Verdict::pass(format!(
        "{} in and {} out per million tokens{}{origin}",
        rates.input,
        rates.output,
        others.concat()
    )))
}

/// Checks that a strict budget can hold the cost of a call. `first` is the error of the first call, if it failed.
pub(super) fn caps(caller: &ModelCaller<'_>, first: Option<&CallProblem>) -> Checked {
    if let Some(problem) = first.filter(|problem| problem.code == Code::UnboundedCost) {
        return Err(Verdict::fail(
            &problem.description,
            "set `context` and `output_cap`, or `audio` for a model that takes audio",
        ));
    }
    let Model { context, output_cap, .. } = *caller.model;
    if !caller.operation.is_capped() {
        return Ok(match caller.billed.first().and_then(|call| call.bound.cost) {
            Some(cost) => Verdict::pass(format!("the first call was bounded at {cost}")),
            None => Verdict::skipped("no priced call succeeded"),
        });
    }
    match (context, output_cap) {
        (None, None) => Err(Verdict::fail(
            "nothing bounds the output of a request without `max_tokens`, so strict budgets refuse it",
            "set `context` and `output_cap`",
        )),
        (Some(context), Some(cap)) if cap > context => Err(Verdict::fail(
            format!("the output cap of {} tokens exceeds the context of {}", cap.0, context.0),
            "lower `output_cap`, or raise `context`",
        )),
        _bounded => {
            let given = [("context", context), ("output cap", output_cap)].into_iter();
            let given: Vec<_> =
                given.filter_map(|(name, tokens)| Some(format!("{name} {} tokens", tokens?.0))).collect();
            Ok(Verdict::pass(given.join(", ")))
        }
    }
}
