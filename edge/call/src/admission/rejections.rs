//! Rejections for a call that a limit or a budget refuses.

use std::sync::Arc;
use std::time::Duration;

use base::{Amount, Code, Mono, Unit, WallMs};
use dialect::ClientApi;
use edge_core::limits::{LimitExceeded, RateKind};
use edge_front::limits::LimitRefusal;
use edge_front::rejection::{DEFAULT_RETRY_AFTER, Rejection};
use edge_link::budget::BudgetError;
use edge_route::convert::ParsedCall;
use edge_route::routing::CallRoute;
use wire::catalog::{Budget, BudgetScope, CallFeature, Window};

use crate::admission::shortfall::rate_capacity;
use crate::admission::{AdmissionError, LimitLevel};

impl AdmissionError {
    /// Builds the client's error; `now` and `wall` determine the retry advice.
    pub fn into_rejection(self, now: Mono, wall: WallMs, api: ClientApi) -> Rejection {
        self.into_rejection_with(now, wall, api, None)
    }

    /// The same with the result of [`remedy`].
    pub(super) fn into_rejection_with(
        self,
        now: Mono,
        wall: WallMs,
        api: ClientApi,
        remedy: Option<&str>,
    ) -> Rejection {
        match self {
            Self::Limit(limited) => {
                limit_rejection(&limited, now).rate_limit_headers(limited.rate_limits.headers(api, wall))
            }
            Self::Budget(refusal, short) => {
                budget_rejection(&refusal, short.as_ref(), wall, remedy.unwrap_or_default())
            }
        }
    }
}

/// A sentence, with a space before it, on what makes a refused hold large and how to lower it.
pub(super) fn remedy(denied: &AdmissionError, call: &ParsedCall, route: &CallRoute) -> Option<String> {
    let AdmissionError::Budget(why, Some((budget, hold))) = denied else { return None };
    let payer =
        route.payers().iter().find(|payer| payer.budget.id == budget.id && budget.unit != Unit::Requests)?;
    let bounds =
        route.paid_by(payer).filter_map(|candidate| Some((&candidate.model, route.bound(candidate)?)));
    let (model, bound) = bounds.max_by_key(|(_model, bound)| bound.hold(budget))?;
    let fits = match why {
        BudgetError::Exceeded { limit, spent, .. } => {
            rate_capacity(budget).unwrap_or_else(|| limit.saturating_sub(*spent)).min(*hold)
        }
        _held => Amount(hold.0 / 2),
    };
    let cap = route.largest_cap(call, payer, fits);
    let is_by_token =
        budget.unit != Unit::NanoUsd || bound.price(model).is_some_and(|price| !price.is_free_by_token());
    Some(if cap.0 > 0 && cap < route.max_output(call) {
        // The bytes of the added field are held too.
        let cap = cap.0.saturating_sub(64).max(1);
        format!(" The hold covers {} output tokens; send `max_tokens` of at most {cap}.", bound.output?.0)
    } else if bound.extras.rounds() > 0 {
        " The hold covers the fees and results of hosted tools; send the request without them, or choose a cheaper model.".to_owned()
    } else if let Some(part) =
        Some(call.size(model)).filter(|size| size.input.is_none()).and_then(|size| size.unbounded)
    {
        format!(
            " The size of a part ({part}) cannot be read, so the hold covers the whole context; send its content instead of an address or an id, or as text."
        )
    } else if call.image_output(model).is_some() && is_by_token {
        " The hold covers the generated images; lower `quality`, `size` or `n`.".to_owned()
    } else if is_by_token {
        let and_cap = if route.max_output(call).0 > 0 { " and a small `max_tokens`" } else { "" };
        format!(
            " The hold covers up to {} input tokens; send a shorter prompt{and_cap}, or choose a cheaper model.",
            bound.input?.0
        )
    } else {
        " The model is not priced by tokens; choose a cheaper one.".to_owned()
    })
}

/// The error for a rate or concurrency limit, at admission or when an admitted call moves to another model.
pub(crate) fn limit_rejection(limited: &LimitRefusal, now: Mono) -> Rejection {
    let limit_name = match limited.level {
        LimitLevel::Node => "this node",
        LimitLevel::Tenant => "your tenant",
        LimitLevel::App => "your application",
        LimitLevel::Key => "this API key",
        LimitLevel::Model => "this model",
    };
    let code = |defaults| match limited.level {
        LimitLevel::Node => Code::Overloaded,
        LimitLevel::Tenant | LimitLevel::App | LimitLevel::Key | LimitLevel::Model => defaults,
    };
    if let Some(after) = limited.queue_full {
        let message = format!("The concurrency limit of {limit_name} is reached, and the queue is full.");
        return Rejection::new(Code::QueueFull, message).retry_after(after);
    }
    match limited.refused {
        LimitExceeded::Rate(_per, Mono::FAR) => Rejection::new(
            code(Code::RateLimited),
            format!("The rate limit of {limit_name} allows no requests."),
        ),
        LimitExceeded::Rate(per, when) => {
            let more = match per {
                RateKind::RequestsPerS => "requests per second",
                RateKind::RequestsPerMin => "requests per minute",
                RateKind::TokensPerMin => "tokens per minute",
                RateKind::TokensPerDay => "tokens per day",
            };
            Rejection::new(
                code(Code::RateLimited),
                format!("Rate limit exceeded: too many {more} for {limit_name}."),
            )
            .retry_after(when.since(now))
        }
        LimitExceeded::Concurrency => Rejection::new(
            code(Code::ConcurrencyLimited),
            format!("Too many concurrent requests for {limit_name}."),
        )
        .retry_after(DEFAULT_RETRY_AFTER),
        LimitExceeded::Streams => Rejection::new(
            code(Code::ConcurrencyLimited),
            format!("Too many concurrent streams for {limit_name}."),
        )
        .retry_after(DEFAULT_RETRY_AFTER),
    }
}

fn budget_rejection(
    refusal: &BudgetError,
    short: Option<&(Arc<Budget>, Amount)>,
    wall: WallMs,
    remedy: &str,
) -> Rejection {
    let name = short.map_or("of this request", |(budget, _most)| budget.name.as_str());
    match refusal {
        BudgetError::Exceeded { limit, spent, .. } => {
            let message = exceeded_message(short, *limit, *spent, wall, remedy);
            exhausted_rejection(message, short, spent.saturating_sub(*limit), wall)
        }
        BudgetError::ThresholdReached { limit, spent, feature, .. } => {
            let message = threshold_message(name, short, *limit, *spent, *feature, wall);
            exhausted_rejection(message, short, Amount::ZERO, wall)
        }
        BudgetError::RateExceeded { retry_after: Some(after), .. } => Rejection::new(
            Code::RateLimited,
            format!("The rate limit {name}, which all tenants share, has too little left for this request."),
        ).retry_after(*after),
        BudgetError::RateExceeded { retry_after: None, .. } => {
            Rejection::new(Code::BudgetExceeded, format!("The rate limit {name} allows no requests."))
        }
        BudgetError::Unavailable { .. } => Rejection::new(
            Code::BudgetUnavailable,
            format!(
                "This node has no more credit of the budget {name}, and could not get any from central in time. Nothing was spent; retry shortly."
            ),
        ).retry_after(DEFAULT_RETRY_AFTER),
        BudgetError::Recovering { .. } => Rejection::new(
            Code::BudgetUnavailable,
            format!(
                "The gateway was restored, and the budget {name} is paused until every node has reported its spending or an operator has declared it lost. Nothing was spent; retry later."
            ),
        ).retry_after(DEFAULT_RETRY_AFTER),
        BudgetError::Busy { .. } => Rejection::new(
            Code::RateLimited,
            format!(
                "The budget {name} is not exhausted, but requests in progress or other nodes hold what is left of it. Nothing was spent; retry shortly.{remedy}"
            ),
        ).retry_after(DEFAULT_RETRY_AFTER),
        BudgetError::QueueFull { .. } => Rejection::new(
            Code::RateLimited,
            "Too many requests of this tenant are waiting for credit at this node. Nothing was spent; retry shortly.",
        ).retry_after(DEFAULT_RETRY_AFTER),
        BudgetError::DiskSlow { .. } => Rejection::new(
            Code::BudgetUnavailable,
            format!(
                "This node's disk was too slow to record credit of the budget {name}. Nothing was spent; retry shortly."
            ),
        ).retry_after(DEFAULT_RETRY_AFTER),
        BudgetError::StorageFull => Rejection::new(
            Code::StorageFull,
            "This node cannot write receipts at the moment, so it rejects requests that a budget pays for. Retry; another node may serve it.",
        ).retry_after(DEFAULT_RETRY_AFTER),
    }
}

/// A budget that refills soon is reported as a rate limit, which clients retry; any other as exhausted, which they must
/// not.
fn exhausted_rejection(
    message: String,
    short: Option<&(Arc<Budget>, Amount)>,
    debt: Amount,
    wall: WallMs,
) -> Rejection {
    match short.and_then(|(budget, most)| time_until_available(budget, *most, debt, wall)) {
        Some(after) => Rejection::new(Code::RateLimited, message).retry_after(after),
        None => Rejection::new(Code::BudgetExceeded, message),
    }
}

/// A sentence about when a budget resets.
fn reset_message(budget: &Budget, wall: WallMs) -> String {
    match (budget.window, budget.window_end(budget.window_at(wall))) {
        (_, Some(end)) => format!("It resets at {} UTC.", utc(end)),
        (Window::Rolling { .. }, None) => "It refills gradually.".to_owned(),
        (_, None) => "It does not reset.".to_owned(),
    }
}

/// The message for a budget threshold that rejects calls.
fn threshold_message(
    name: &str,
    short: Option<&(Arc<Budget>, Amount)>,
    limit: Amount,
    spent: Amount,
    feature: Option<CallFeature>,
    wall: WallMs,
) -> String {
    let calls = match feature {
        None => "requests",
        Some(CallFeature::Tools) => "requests that require a tool",
        Some(CallFeature::Images) => "requests with images",
        Some(CallFeature::Audio) => "requests with audio",
        Some(CallFeature::Choices) => "requests for several choices",
        Some(CallFeature::Reasoning) => "requests with reasoning",
    };
    let Some((budget, _most)) = short else { return format!("The budget {name} refuses {calls}.") };
    let reset = reset_message(budget, wall);
    if budget.scope.is_shared() {
        return format!("The budget {name} has reached a threshold at which it refuses {calls}. {reset}");
    }
    let limit = budget.unit.show(limit);
    let spent = budget.unit.show(spent);
    format!(
        "The budget {name} has reached a threshold at which it refuses {calls}: {spent} of {limit}. {reset}"
    )
}

/// The longest wait until `most` of a per-minute or rolling budget is available; `None` for other windows, or if it never is.
fn time_until_available(budget: &Budget, most: Amount, debt: Amount, wall: WallMs) -> Option<Duration> {
    match budget.window {
        _any if rate_capacity(budget).is_some_and(|capacity| most > capacity) => None,
        Window::Minute => {
            let end = budget.window_end(budget.window_at(wall))?;
            Some(Duration::from_millis(end.as_millis().saturating_sub(wall.as_millis())))
        }
        Window::Rolling { seconds } => {
            // At least four fifths of the limit refill in each span, and they pay for debt first.
            let needed = u128::from(most.saturating_add(debt).0);
            let wait = (needed * 5 * u128::from(seconds)).div_ceil(u128::from(budget.limit.0.max(1)) * 4);
            Some(Duration::from_secs(u32::try_from(wait).ok()?.max(1).into()))
        }
        Window::Hour | Window::Day | Window::Week | Window::Month | Window::Total => None,
    }
}

/// The message for an insufficient budget. The hint depends on whether nothing is left, the call is larger than the
/// rest, or other calls hold it.
fn exceeded_message(
    short: Option<&(Arc<Budget>, Amount)>,
    limit: Amount,
    spent: Amount,
    wall: WallMs,
    remedy: &str,
) -> String {
    let Some((budget, most)) = short else { return "A budget of this request is exhausted.".to_owned() };
    let name = &budget.name;
    let left = limit.saturating_sub(spent);
    let show = |amount| budget.unit.show(amount);
    let reset = reset_message(budget, wall);
    if *most > rate_capacity(budget).unwrap_or(Amount(u64::MAX)) {
        let remedy =
            if budget.scope.is_shared() { " Send a smaller one, or ask your operator." } else { remedy };
        return format!(
            "This request may need up to {} of the budget {name}, which never has that much free at once.{remedy}",
            show(*most)
        );
    }
    if budget.scope.is_shared() {
        let (tenants, remedy) = match budget.scope {
            BudgetScope::Tenants(_) => ("several", "Ask"),
            _ => ("all", "Choose another model, or ask"),
        };
        return format!(
            "The budget {name}, which {tenants} tenants share, has too little left for this request. {remedy} your operator. {reset}"
        );
    }
    let span = match budget.window {
        Window::Minute => "a minute".to_owned(),
        Window::Hour => "an hour".to_owned(),
        Window::Day => "a day".to_owned(),
        Window::Week => "a week".to_owned(),
        Window::Month => "a month".to_owned(),
        Window::Total => "in total".to_owned(),
        Window::Rolling { seconds } => format!("in any {seconds} s"),
    };
    let limit = show(limit);
    let spent = show(spent);
    // A rolling budget's spend is a sum over all spans, so it is not shown.
    if matches!(budget.window, Window::Rolling { .. }) {
        let most = show(*most);
        return format!(
            "This request may need up to {most} of the budget {name} ({limit} {span}), of which at most a fifth is free at once, and less now. {reset}"
        );
    }
    if left == Amount::ZERO {
        return format!("The budget {name} ({limit} {span}) is exhausted: {spent} are spent. {reset}");
    }
    let most_shown = show(*most);
    if left < *most {
        return format!(
            "This request may need up to {most_shown} of the budget {name} ({limit} {span}): {spent} are spent and {} are left.{remedy} {reset}",
            show(left)
        );
    }
    format!(
        "This request may need up to {most_shown} of the budget {name} ({limit} {span}): {spent} are spent, and requests in progress hold too much of the rest, or it is reserved for lost edges. Retry later.{remedy} {reset}"
    )
}

/// Formats a UTC date and time, to the second.
fn utc(at: WallMs) -> String {
    let seconds = at.as_millis() / 1_000;
    let days = seconds / 86_400;
    let of_day = seconds % 86_400;
    // Days to civil date: years begin in March, eras of 400 years have 146,097 days.
    let shifted = days + 719_468;
    let era = shifted / 146_097;
    let of_era = shifted % 146_097;
    let year_of_era = (of_era - of_era / 1_460 + of_era / 36_524 - of_era / 146_096) / 365;
    let of_year = of_era - (365 * year_of_era + year_of_era / 4 - year_of_era / 100);
    let from_march = (5 * of_year + 2) / 153;
    let day = of_year - (153 * from_march + 2) / 5 + 1;
    let (year, month) =
        if from_march < 10 { (year_of_era, from_march + 3) } else { (year_of_era + 1, from_march - 9) };
    let hour = of_day / 3_600;
    let minute = of_day / 60 % 60;
    let second = of_day % 60;
    format!("{:04}-{month:02}-{day:02} {hour:02}:{minute:02}:{second:02}", year + era * 400)
}

#[cfg(test)]
mod tests;
