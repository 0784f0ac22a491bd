//! `GET /v1/key`: tells a client its own limits and spend. The request counts against no limit of the client and no budget.

use std::time::Duration;

use base::{Amount, BudgetId, Mono, NanoUsd, Unit, WallMs};
use bytes::Bytes;
use edge_core::limits::Cost;
use edge_front::identity::Caller;
use edge_front::identity::verifier::SentToken;
use edge_front::ingress::headers;
use edge_front::limits::shared;
use edge_front::rejection::HandlerResult;
use edge_front::snapshot::SharedLimiter;
use edge_pipeline::services::Edge;
use egress::SharedLimits;
use http::header::CACHE_CONTROL;
use http::{HeaderValue, Method};
use serde_json::{Value, json};
use wire::catalog::{Budget, BudgetMode, Limits, Window};
use wire::exchange;
use wire::limits::LimitKind;
use wire::spend::SpendReply;

use super::{EndpointRequest, info};

/// Time that one central node has before the next is asked.
const NODE_TIMEOUT: Duration = Duration::from_millis(800);

pub(super) async fn handle(endpoint: &EndpointRequest) -> HandlerResult {
    endpoint.require_method(&Method::GET)?;
    let edge = &*endpoint.edge;
    let caller = endpoint.caller()?;
    let principal = caller.principal();
    let attribution = headers::parse_attribution(&endpoint.head.headers)?;
    let user = caller.end_user().map_or(attribution.user, |user| user.0);
    let of_scenario = attribution.scenario.as_ref().and_then(|scenario| principal.scenarios.get(scenario));
    let budgets: Vec<_> = principal.budgets.iter().chain(of_scenario.into_iter().flatten()).collect();
    let accounts: Vec<BudgetId> = budgets
        .iter()
        .map(|budget| if budget.is_per_user() { budget.id.of_user(user) } else { budget.id })
        .collect();

    for limiter in [&principal.key_limiter, &principal.app_limiter, &principal.tenant_limiter] {
        if let Some(mut empty) = reserve_nothing(edge, limiter) {
            Box::pin(empty.refresh()).await;
        }
    }
    let mut is_reachable = edge.budgets.is_attached();
    if is_reachable {
        let fetch = |accounts| Box::pin(ask_central(edge, accounts));
        is_reachable = edge.budgets.spend_cache().refresh(&edge.host, &accounts, fetch).await;
    }

    let budgets: Vec<_> =
        budgets.iter().zip(&accounts).map(|(budget, account)| budget_json(edge, budget, *account)).collect();
    let key = principal.definition(caller.snapshot().catalog());
    let of_token = endpoint.token.as_ref().filter(|_token| caller.external().is_some());
    let expires = of_token.map_or(principal.valid_until, SentToken::expiry);
    let body = json!({
        "object": "key",
        "name": principal.key,
        "tenant": principal.tenant,
        "app": principal.app,
        "expires_at": expires.map(seconds),
        "models": key.and_then(|key| caller.snapshot().catalog().models_of(key)),
        "edge": edge.node.name,
        "central_reachable": is_reachable,
        "limits": limits_json(edge, &caller),
        "budgets": budgets,
    });
    let mut response = info::json(Bytes::from(body.to_string()));
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    Ok(response)
}

/// Asks the connected central nodes, nearest first, until one answers.
async fn ask_central(edge: &Edge, accounts: Vec<BudgetId>) -> SpendReply {
    let links = edge.dispatcher.links();
    for link in links.central().iter().filter(|link| link.rtt.is_some()) {
        match edge.dispatcher.mesh().request(&link.address(), &exchange::SPEND, &accounts, NODE_TIMEOUT).await
        {
            Ok(Some(figures)) => return Some(figures),
            failed => tracing::debug!(node = %link.node, ?failed, "failed to read the spend of accounts"),
        }
    }
    None
}

fn budget_json(edge: &Edge, budget: &Budget, account: BudgetId) -> Value {
    let limit = budget.limit_of(account.user());
    let known = edge.budgets.known_spend(budget, account);
    let spent = known.map(|(spent, _age)| spent);
    let shown = |amount: Amount| match budget.unit {
        Unit::NanoUsd => json!(settings::decimal::text(NanoUsd(amount.0))),
        Unit::Tokens | Unit::InputTokens | Unit::OutputTokens | Unit::Requests => json!(amount.0),
    };
    let window = match budget.window {
        Window::Rolling { seconds } => json!(format!("rolling {seconds}s")),
        fixed => json!(fixed),
    };
    json!({
        "name": budget.name,
        "scope": budget.scope.level(),
        "mode": if budget.mode == BudgetMode::Strict { "strict" } else { "soft" },
        "unit": budget.unit.as_str(),
        "window": window,
        "limit": shown(limit),
        "spent": spent.map(shown),
        "remaining": spent.map(|spent| shown(limit.saturating_sub(spent))),
        "resets_at": budget.window_end(budget.window_at(edge.host.wall())).map(seconds),
        "age_ms": known.map(|(_spent, age)| millis(age)),
    })
}

/// A permit that takes nothing from a limiter's shared limits, but can learn their state.
fn reserve_nothing(edge: &Edge, limiter: &SharedLimiter) -> Option<Box<egress::SharePermit>> {
    shared::reserve(
        edge.admission.limit_queue.shared_limits(),
        &limiter.lock(),
        Cost { stream: true, ..Cost::default() },
    )
}

/// The limits of the key, its app and its tenant.
fn limits_json(edge: &Edge, caller: &Caller) -> Vec<Value> {
    let principal = caller.principal();
    let catalog = caller.snapshot().catalog();
    let now = edge.host.now();
    let app = catalog.apps.get(&(principal.tenant.clone(), principal.app.clone()));
    let sharing = edge.admission.limit_queue.shared_limits();
    let levels = [
        ("key", principal.definition(catalog).map(|key| key.limits), &principal.key_limiter),
        ("app", app.map(|app| app.limits), &principal.app_limiter),
        (
            "tenant",
            catalog.tenants.get(&principal.tenant).map(|tenant| tenant.limits),
            &principal.tenant_limiter,
        ),
    ];
    levels
        .into_iter()
        .flat_map(|(scope, limits, limiter)| {
            level_json(sharing, scope, limits.unwrap_or_default(), limiter, now)
        })
        .collect()
}

fn level_json(
    sharing: &SharedLimits,
    scope: &str,
    limits: Limits,
    limiter: &SharedLimiter,
    now: Mono,
) -> Vec<Value> {
    let limiter = limiter.lock().clone();
    let entry = |name: &str, limit: u64, remaining: u64, reset: Option<Duration>| {
        let reset_ms = reset.map(millis);
        json!({ "scope": scope, "name": name, "limit": limit, "remaining": remaining, "reset_ms": reset_ms })
    };
    let rates = shared::rate_statuses(sharing, &limiter, now);
    let rates = rates.map(|(kind, rate)| entry(kind.as_str(), rate.limit, rate.remaining, Some(rate.reset)));
    let (calls, streams) = limiter.in_progress();
    let slots = [
        ("concurrency", LimitKind::Concurrency, limits.concurrency, calls),
        ("streams", LimitKind::Streams, limits.streams, streams),
    ];
    let slots = slots.into_iter().filter_map(|(name, kind, limit, used)| {
        let free = shared::free_slots(sharing, &limiter, kind, now).unwrap_or(u64::MAX);
        limit.map(|limit| entry(name, limit.into(), free.min(limit.saturating_sub(used).into()), None))
    });
    rates.chain(slots).collect()
}

/// Unix seconds, as elsewhere in OpenAI's API.
const fn seconds(at: WallMs) -> u64 {
    at.as_millis() / 1_000
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
