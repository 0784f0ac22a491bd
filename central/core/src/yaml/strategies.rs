//! Parsing of the `strategy` of groups and routes. Strategies that the first release had are stored as it did.

use settings::scalar::{Scalar, one_of};
use settings::{FieldReader, positive};
use wire::catalog::RouteStrategy;
use wire::catalog::policy::{Selection, Strategy};

const STRATEGY: Scalar<Strategy> = choice!(Strategy, "a strategy", one_of);

pub(super) fn of_group(fields: &mut FieldReader<'_, '_>, is_scored: bool) -> Option<Selection> {
    let selection = read(fields)?;
    match (selection.strategy, is_scored) {
        (None, _) | (Some(Strategy::Score), true) | (Some(Strategy::Ordered), false) => {
            Some(Selection::default())
        }
        (Some(Strategy::Score), false) => {
            fields.missing("score", "is required with `strategy: score`; give the weights of its terms");
            None
        }
        (Some(_other), true) => {
            fields.invalid("strategy", "does not apply to a group with `score`; remove one of them");
            None
        }
        (Some(_other), false) => Some(selection),
    }
}

pub(super) fn of_route(fields: &mut FieldReader<'_, '_>) -> Option<(RouteStrategy, Selection)> {
    let selection = read(fields)?;
    match selection.strategy {
        None | Some(Strategy::Ordered) => Some((RouteStrategy::Ordered, Selection::default())),
        Some(Strategy::Weighted) => Some((RouteStrategy::Weighted, Selection::default())),
        Some(Strategy::Score) => {
            fields.invalid(
                "strategy",
                "`score` applies to groups; put the models in a group, and make that a target",
            );
            None
        }
        Some(_other) => Some((RouteStrategy::Ordered, selection)),
    }
}

fn read(fields: &mut FieldReader<'_, '_>) -> Option<Selection> {
    let strategy = fields.optional("strategy", STRATEGY.parse);
    let budget = fields.optional("latency_budget_ms", positive);
    let strategy = strategy?;
    let latency_budget_ms = budget?;
    if latency_budget_ms.is_some() && strategy != Some(Strategy::Cheapest) {
        fields.invalid(
            "latency_budget_ms",
            "applies only to `strategy: cheapest`; add that, or remove the budget",
        );
        return None;
    }
    Some(Selection { strategy, latency_budget_ms })
}
