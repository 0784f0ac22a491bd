//! Tests of what a client is told about a limit or a budget.

use std::time::Duration;

use base::{Amount, BudgetId, Mono, Unit, WallMs};
use dialect::ClientApi;
use edge_core::limits::{LimitExceeded, RateKind, RateStatus};
use edge_front::limits::{LimitLevel, LimitRefusal, RateLimitStatus};
use edge_link::budget::BudgetError;
use http::header::RETRY_AFTER;
use http_body_util::BodyExt as _;
use wire::calendar::BudgetTimeZone;
use wire::catalog::{Budget, BudgetMode, BudgetScope, Window};

use crate::admission::AdmissionError;

#[test]
fn a_rate_says_when_and_rounds_up() {
    let now = Mono::ZERO + Duration::from_secs(5);
    let when = now + Duration::from_millis(1_200);
    let standing = RateStatus { limit: 1_000, remaining: 7, reset: Duration::from_secs(75) };
    let allowance = RateLimitStatus { requests: None, tokens: Some(standing) };
    let tenant = (LimitLevel::Tenant, LimitExceeded::Rate(RateKind::TokensPerMin, when));
    let denied = AdmissionError::Limit(LimitRefusal::of(None, Some(tenant), allowance).unwrap());
    let response =
        denied.into_rejection(now, WallMs::default(), ClientApi::Openai).response(ClientApi::Openai);
    assert_eq!(response.status(), 429);
    assert_eq!(response.headers()[RETRY_AFTER], "2");
    assert_eq!(response.headers()["x-ratelimit-limit-tokens"], "1000");
    assert_eq!(response.headers()["x-ratelimit-remaining-tokens"], "7");
    assert_eq!(response.headers()["x-ratelimit-reset-tokens"], "1m15s");
    assert!(!response.headers().contains_key("x-ratelimit-limit-requests"));
}

#[tokio::test]
async fn an_exhausted_budget_says_which_how_much_and_until_when() {
    let text = exceeded(2_000_000_000, 1).await;
    for part in ["acme-day", "$2.00 a day", "is exhausted: $2.00 are spent", "2025-12-01 00:00:00 UTC"] {
        assert!(text.contains(part), "{part} is not in {text}");
    }
}

#[tokio::test]
async fn a_call_too_large_for_what_is_left_is_told_both_and_not_that_all_is_spent() {
    let text = exceeded(1_500_000_000, 700_000_000).await;
    for part in ["up to $0.70", "$1.50 are spent and $0.50 are left"] {
        assert!(text.contains(part), "{part} is not in {text}");
    }
    let held = exceeded(1_500_000_000, 400_000_000).await;
    for part in ["up to $0.40", "$1.50 are spent, and requests in progress hold"] {
        assert!(held.contains(part), "{part} is not in {held}");
    }
    assert!(!text.contains("exhausted") && !held.contains("exhausted"), "{text} {held}");
}

/// The message for a call that may need up to `most` of a two-dollar budget.
async fn exceeded(spent: u64, most: u64) -> String {
    let budget = Budget {
        id: BudgetId(7),
        name: "acme-day".parse().unwrap(),
        scope: BudgetScope::Tenant("acme".parse().unwrap()),
        unit: Unit::NanoUsd,
        window: Window::Day,
        zone: BudgetTimeZone::default(),
        limit: Amount(2_000_000_000),
        mode: BudgetMode::Strict,
        thresholds: Vec::new(),
        horizon_ms: 60_000,
        credit: Default::default(),
        user_limits: Default::default(),
    };
    let limit = budget.limit;
    let spent = Amount(spent);
    let refusal = BudgetError::Exceeded { budget: budget.id, limit, spent, waited: true };
    let noon = WallMs::from_millis(1_764_504_000_000);
    let denied = AdmissionError::Budget(refusal, Some((std::sync::Arc::new(budget), Amount(most))));
    let response = denied.into_rejection(Mono::ZERO, noon, ClientApi::Openai).response(ClientApi::Openai);
    assert_eq!((response.status().as_u16(), response.headers().get(RETRY_AFTER)), (402, None));
    String::from_utf8(response.into_body().collect().await.unwrap().to_bytes().to_vec()).unwrap()
}
