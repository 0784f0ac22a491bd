//! Checks a model's `limits`: the pipeline enforces them, and they are within those that the upstream announces.

use std::sync::Arc;
use std::time::Duration;

use base::{Code, Mono};
use edge_core::limits::{Cost, Limiter};
use egress::call::{UPSTREAM_REQUEST_LIMIT, UPSTREAM_TOKEN_LIMIT};
use runtime::Lock;
use serde_json::json;
use wire::catalog::Limits;

use super::caller::{Answer, ModelCaller};
use super::{Checked, Verdict};

/// A limiter that admits more calls than this is not filled.
const MAX_FILLED_CALLS: u32 = 100_000;

pub(super) async fn check(caller: &mut ModelCaller<'_>, first: &Answer) -> Checked {
    let limits = caller.model.limits;
    let mut findings = Vec::new();
    let per_min =
        [limits.requests_per_min.map(u64::from), limits.requests_per_s.map(|rate| u64::from(rate) * 60)];
    for (unit, configured, header) in [
        ("requests", per_min.into_iter().flatten().min(), UPSTREAM_REQUEST_LIMIT),
        ("tokens", limits.tokens_per_min, UPSTREAM_TOKEN_LIMIT),
    ] {
        let announced = first.headers.get(header).and_then(|value| value.to_str().ok()?.parse::<u64>().ok());
        let Some(announced) = announced else { continue };
        // The announced limit is that of one key or server, and the model's limit covers all of them.
        let available = announced.saturating_mul(upstream_count(caller));
        if let Some(configured) = configured.filter(|configured| *configured > available) {
            let detail = format!(
                "`limits` allow {configured} {unit} a minute, but the upstream announces {available}"
            );
            return Err(Verdict::fail(detail, "lower the model's `limits`, or raise the quota")
                .of(first.receipt.request));
        }
        findings.push(format!("the upstream announces a limit of {announced} {unit}"));
    }
    if let Some(limiter) = filled(limits, caller.edge.host.now()) {
        findings.push(refuses(caller, limiter).await?);
    }
    if findings.is_empty() {
        return Ok(Verdict::skipped("the model has no `limits`, and the upstream announces none"));
    }
    Ok(Verdict::pass(findings.join("; ")))
}

fn upstream_count(caller: &ModelCaller<'_>) -> u64 {
    let snapshot = caller.store.load();
    let provider = caller.model.provider.as_ref().and_then(|name| snapshot.catalog().providers.get(name));
    (caller.model.replicas.len() + provider.map_or(0, |provider| provider.keys.len().max(1))).max(1) as u64
}

/// A private limiter with no capacity left. Filling the shared one would refuse clients' calls.
fn filled(limits: Limits, now: Mono) -> Option<Limiter> {
    let calls =
        [limits.requests_per_s, limits.requests_per_min, limits.concurrency].into_iter().flatten().min();
    let tokens = limits.tokens_per_min.or(limits.tokens_per_day);
    let (calls, tokens) = match (calls.filter(|calls| *calls <= MAX_FILLED_CALLS), tokens) {
        (_, Some(tokens)) => (1, tokens),
        (calls, None) => (calls?, 0),
    };
    // Capacity that is taken in the future does not refill during the check.
    let mut limiter = Limiter::new(limits);
    let later = now + Duration::from_secs(60);
    for _call in 0..calls {
        let _permit = limiter.acquire(later, Cost { is_new_call: true, stream: false, tokens });
    }
    Some(limiter)
}

/// Checks that a call is refused at `limiter`, before it reaches an upstream.
async fn refuses(caller: &mut ModelCaller<'_>, limiter: Limiter) -> Result<String, Verdict> {
    const FIX: &str = "report this as a fault of the gateway";
    let edge = caller.edge;
    let limiter = Arc::new(Lock::new(limiter));
    let limited =
        caller.store.load().with_limiter(&caller.model.name, limiter, &edge.node.region, edge.host.now());
    let usual = std::mem::replace(&mut caller.store, limited);
    let sent = caller.send_once(&json!({}), caller.spending.left()).await;
    caller.store = usual;
    match sent {
        Err(problem) if matches!(problem.code, Code::RateLimited | Code::ConcurrencyLimited) => {
            Ok(format!("a call beyond the model's limits got {}", problem.code.as_str()))
        }
        Err(problem) => {
            problem.skip_for_image(caller.operation)?;
            Err(problem.verdict(FIX))
        }
        Ok(answer) => {
            Err(Verdict::fail("a call beyond the model's limits was served", FIX).of(answer.receipt.request))
        }
    }
}
