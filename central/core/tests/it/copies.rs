//! The settings of mid-stream continuation and of shadow traffic.

use central_core::yaml;
use wire::catalog::policy::PrefillStyle;
use wire::catalog::{BudgetScope, Catalog};

use crate::files::{applied, faults, resolved};

const UPSTREAMS: &str = "providers: [{name: p, base_url: 'http://p'}, {name: q, base_url: 'http://q'}]\n";

#[test]
fn continuation_and_shadow_survive_an_export() {
    let text = UPSTREAMS.to_owned()
        + "tenants: [{name: t, allow_shadow: true}]
models: [{name: a, provider: p, continuation: {prefill: vllm}, shadow: {model: b, share: 0.000125}}, {name: b, provider: q}]
routes: [{name: r, targets: [a], shadow: {model: b, share: 1, concurrency: 3}}]
budgets: [{name: copies, model: b, shadow: true, unit: requests, window: day, limit: 5}]";
    let none = Catalog::default();
    let catalog = applied(&none, &text);
    let policy = &catalog.models.get("a").unwrap().policy;
    assert_eq!(policy.continuation.map(|one| (one.prefill, one.attempts)), Some((PrefillStyle::Vllm, 2)));
    assert_eq!(policy.shadow.as_ref().map(|one| (one.per_million, one.concurrency)), Some((125, 8)));
    assert!(matches!(catalog.budgets.get("copies").unwrap().scope, BudgetScope::Shadow(_)));
    assert!(catalog.tenants.get("t").unwrap().policy.allows_shadow);
    assert_eq!(applied(&none, &yaml::export(&catalog).to_string()), catalog);
}

#[test]
fn settings_that_cannot_work_are_refused_with_the_fix() {
    let budget = |fields: &str| {
        format!("}}]\nbudgets: [{{name: c, shadow: true, unit: requests, window: day, limit: 5, {fields}")
    };
    for (fields, expected) in [
        ("continuation: {prefill: openai}".to_owned(), "expected llama.cpp, vllm or anthropic"),
        ("continuation: {prefill: anthropic}".to_owned(), "needs `dialect: anthropic`"),
        ("continuation: {prefill: vllm, attempts: 300}".to_owned(), "between 1 and 5"),
        ("continuation: {prefill: vllm}, traits: {prefill: false}".to_owned(), "trait `prefill` is false"),
        ("shadow: {model: b, share: 5}".to_owned(), "such as 0.05"),
        ("shadow: {model: none, share: 1}".to_owned(), "no model \"none\""),
        ("shadow: {model: a, share: 1}".to_owned(), "already serves"),
        ("shadow: {model: b, share: 1}".to_owned(), "shares a provider or a server with a"),
        (format!("context: 9{}", budget("provider: p")), "set `model` and no other scope"),
        (format!("context: 9{}", budget("model: b, mode: soft")), "must be strict"),
    ] {
        let text =
            format!("{UPSTREAMS}models: [{{name: b, provider: p}}, {{name: a, provider: p, {fields}}}]");
        let problems = faults(&Catalog::default(), &text).join("\n");
        assert!(problems.contains(expected), "{fields}: {problems}");
    }
}

#[test]
fn a_shadow_may_not_share_a_server_however_its_url_is_written() {
    for (url, is_shared) in [("http://one:80/", true), ("http://ONE:80/v1", true), ("http://one:81", false)] {
        let text = format!(
            "models:
- {{name: a, replicas: [{{name: r, region: eu, url: 'http://one:80'}}], shadow: {{model: b, share: 1}}}}
- {{name: b, replicas: [{{name: r, region: eu, url: '{url}'}}]}}"
        );
        let problems = faults(&Catalog::default(), &text).join("\n");
        assert_eq!(problems.contains("shares a provider or a server"), is_shared, "{url}: {problems}");
    }
}

#[test]
fn a_plan_warns_when_it_ends_the_last_consent_or_budget_of_a_shadow() {
    let unpaid = UPSTREAMS.to_owned()
        + "tenants: [{name: t, allow_shadow: true}]
models: [{name: a, provider: p, shadow: {model: b, share: 1}}, {name: b, provider: q}]\n";
    let paid = format!(
        "{unpaid}budgets: [{{name: copies, model: b, shadow: true, unit: requests, window: day, limit: 5}}]"
    );
    let current = applied(&Catalog::default(), &paid);
    let warnings = |text: &str| -> Vec<_> {
        let all = resolved(&current, text, true).plan.steps.into_iter().flat_map(|step| step.warnings);
        all.filter(|warning| warning.contains("shadow traffic")).collect()
    };
    assert_eq!(warnings(&unpaid), ["stops the shadow traffic to b, because nothing pays for it any more"]);
    assert_eq!(
        warnings(&paid.replace(", allow_shadow: true", "")),
        ["stops all shadow traffic, because no tenant consents any more"]
    );
    assert_eq!(warnings(&paid.replace("limit: 5", "limit: 6")), [""; 0]);
}
