//! Problems of spend: surges, budgets and missing prices.

use std::time::Duration;

use base::{ModelName, NanoUsd, WallMs};
use central_api::AttentionKind;
use central_core::access::tenant_of_budget;
use wire::catalog::Catalog;

use super::{Finding, shell_word};
use crate::live::MeshSnapshot;
use crate::live::spend::{BudgetBalance, KeyRate, SpendCheck};

/// A surge is at least this many times the expected rate.
const SURGE_FACTOR: u64 = 5;
/// A surge is also at least this many nano-dollars a minute, or would use a whole budget within [`URGENT_MINUTES`].
const LARGE_RATE: u64 = 5_000_000_000;
const URGENT_MINUTES: u64 = 120;
const NANO_PER_CENT: u64 = 10_000_000;

pub(super) fn find(mesh: &MeshSnapshot) -> Vec<Finding> {
    findings(&mesh.spend, &mesh.catalog, mesh.at)
}

fn findings(spend: &SpendCheck, catalog: &Catalog, now: WallMs) -> Vec<Finding> {
    let is_stopped =
        |key: &KeyRate| catalog.keys.get(&key.spender.key).is_some_and(|key| key.revoked || key.is_paused());
    let surging = spend.fast_keys.iter().filter(|key| is_surge(key) && !is_stopped(key));
    let surges = surging.map(|key| surge(key, spend, catalog, now));
    let budgets = spend.low_budgets.iter().filter_map(|budget| low_budget(budget, catalog));
    let prices = spend.unpriced.iter().filter_map(|model| unpriced(model, catalog));
    // A rate has lasted by the time it is measured, and the others are recorded facts.
    surges.chain(budgets).chain(prices).map(|finding| finding.open_after(Duration::ZERO)).collect()
}

/// A new tenant is expected to spend its budgets evenly.
fn is_surge(key: &KeyRate) -> bool {
    let even_rate = |budget: &BudgetBalance| {
        let window = budget.window.as_ref()?;
        budget.limit.checked_div(window.end.since(window.start).as_secs() / 60)
    };
    let expected = key.usual.or_else(|| key.budgets.iter().filter_map(even_rate).min()).unwrap_or_default();
    let harmful = key.budgets.iter().map(|budget| budget.limit / URGENT_MINUTES).fold(LARGE_RATE, u64::min);
    key.rate >= harmful.max(expected.saturating_mul(SURGE_FACTOR))
}

fn surge(key: &KeyRate, spend: &SpendCheck, catalog: &Catalog, now: WallMs) -> Finding {
    let name = &key.spender.key;
    let tenant = &key.spender.tenant.name;
    let ending = key.budgets.iter().filter_map(|budget| {
        let minutes = budget.limit.saturating_sub(budget.spent).div_ceil(spend.rate_of(&budget.name).max(1));
        let resets_first =
            budget.window.as_ref().is_some_and(|window| window.end.since(now).as_secs() / 60 < minutes);
        (!resets_first).then_some((minutes, budget))
    });
    let first = ending.min_by_key(|(minutes, _budget)| *minutes);
    let effect = match first {
        Some((0, budget)) => format!("Budget {} is used up, so {}.", budget.name, consequence(budget)),
        Some((minutes, budget)) => {
            format!(
                "At this rate, budget {} runs out in {}; then {}.",
                budget.name,
                span(minutes),
                consequence(budget)
            )
        }
        None => format!("At this rate, it spends {} an hour.", dollars(key.rate.saturating_mul(60))),
    };
    let evidence = key.usual.map_or_else(
        || "The tenant has too little usage in the past week to compare.".to_owned(),
        |usual| format!("A busy hour of the past week cost {} a minute.", dollars(usual)),
    );
    // A caller that signs in with a token has no key to pause.
    let (fix, command) = if catalog.keys.contains_key(name) {
        ("If this is not intended, pause the key.", "keys pause")
    } else {
        ("If this is not intended, stop the client.", "usage --by minute,user --since 10m --key")
    };
    let cause = format!("Key {name} of {tenant} spends {} a minute.", dollars(key.rate));
    Finding::new(AttentionKind::SpendSurge, name, cause, effect, fix)
        .instance(&format!("{tenant}/{}", key.spender.app))
        .critical_if(first.is_some_and(|(minutes, _budget)| minutes < URGENT_MINUTES))
        .evidence(evidence)
        .command(format!("{command} {}", shell_word(name)))
        .requests(format!("key:{name}"))
        .tenant(Some(tenant.clone()))
}

fn low_budget(budget: &BudgetBalance, catalog: &Catalog) -> Option<Finding> {
    let name = &budget.name;
    let tenant = tenant_of_budget(catalog, catalog.budgets.get(name)?);
    let (cause, when) = match budget.percent() {
        100 => (format!("Budget {name} is used up."), "Until it has credit again"),
        percent => (format!("Budget {name} is {percent} % used."), "When it is used up"),
    };
    let fix = if budget.window.is_some() {
        "Raise its limit, or wait for its next window."
    } else {
        "Raise its limit."
    };
    let finding =
        Finding::new(AttentionKind::Budget, name, cause, format!("{when}, {}.", consequence(budget)), fix);
    Some(finding.command(format!("budgets --budget {}", shell_word(name))).tenant(tenant.cloned()))
}

fn unpriced(name: &ModelName, catalog: &Catalog) -> Option<Finding> {
    let is_served = catalog.models.keys().any(|model| model == name || model.covers(name.as_str()));
    let is_priced = catalog.models.get(name).is_some_and(|model| model.price.is_some());
    (is_served && !is_priced).then(|| {
        let cause = format!("Model {name} has no listed price.");
        let effect = "Its requests succeed, but their cost in budgets and reports is an estimate or unknown.";
        let fix = "Give the model a `price`, or run `portolan models prices update --from litellm`.";
        Finding::new(AttentionKind::Unpriced, name, cause, effect, fix)
            .evidence(
                "The receipt of its last request has no listed price, and the provider reported no cost.",
            )
            .command(format!("usage --by key --since 1h --model {}", shell_word(name)))
            .requests(format!("model:{name}"))
    })
}

const fn consequence(budget: &BudgetBalance) -> &'static str {
    if budget.is_strict { "its requests are refused" } else { "only its thresholds limit spending" }
}

/// Rounds to whole cents.
const fn dollars(nano: u64) -> NanoUsd {
    NanoUsd(nano.saturating_add(NANO_PER_CENT / 2) / NANO_PER_CENT * NANO_PER_CENT)
}

fn span(minutes: u64) -> String {
    match minutes {
        ..120 => format!("{minutes} min"),
        120..2_880 => format!("{} h", minutes / 60),
        _days => format!("{} days", minutes / 1_440),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use base::KeyHash;
    use central_api::{AttentionItem, AttentionSeverity};
    use central_consensus::receipt_feed::Spender;
    use central_core::yaml::{self, SourceFile};
    use wire::catalog::Change;

    use super::*;

    const USD: u64 = 1_000_000_000;
    const DAY_MS: u64 = 86_400_000;
    const CONFIGURATION: &str = "
tenants: [{name: acme}]
apps: [{tenant: acme, name: web}]
keys:
  - {name: agent, tenant: acme, app: web, secret: sk-0123456789abcdefghijklmnopqrstuv}
  - {name: old, tenant: acme, app: web, secret: sk-0123456789abcdefghijklmnopqrstuw, revoked: true}
budgets: [{name: monthly, tenant: acme, unit: usd, window: month, limit: 500}]
models: [{name: 'p/*'}, {name: p/priced, price: {input: 1, output: 1}}]
";

    fn monthly(limit: u64, spent: u64) -> BudgetBalance {
        let window = Some(WallMs::default()..WallMs::from_millis(30 * DAY_MS));
        BudgetBalance {
            name: "monthly".parse().unwrap(),
            limit: limit * USD,
            spent: spent * USD,
            is_strict: true,
            window,
        }
    }

    fn key(name: &str, rate: u64, budget: Option<BudgetBalance>) -> KeyRate {
        let spender = Spender {
            key: name.parse().unwrap(),
            tenant: "acme".parse().unwrap(),
            app: "web".parse().unwrap(),
        };
        KeyRate { spender, rate, usual: None, budgets: budget.into_iter().collect() }
    }

    fn items(spend: &SpendCheck, now_ms: u64) -> Vec<AttentionItem> {
        let mut catalog = Catalog::default();
        let sources = [SourceFile { name: "test".into(), text: CONFIGURATION.to_owned() }];
        let parsed = yaml::read(&sources, &catalog, &BTreeSet::new(), &|_secret| KeyHash([0; 32])).unwrap();
        parsed.objects.into_iter().for_each(|object| catalog.apply(Change::Put(object)));
        findings(spend, &catalog, WallMs::from_millis(now_ms))
            .into_iter()
            .map(|finding| finding.item)
            .collect()
    }

    #[test]
    fn a_surge_names_its_key_its_rate_and_the_end_of_its_budget() {
        let fast_keys =
            vec![key("agent", 28_639_999_999, Some(monthly(500, 29))), key("old", 99 * USD, None)];
        let spend = SpendCheck { fast_keys, ..SpendCheck::default() };
        let found = items(&spend, DAY_MS);
        let [item] = found.as_slice() else { panic!("{found:?}") };
        assert_eq!(item.message, "Key agent of acme spends $28.64 a minute.");
        assert_eq!(
            item.effect,
            "At this rate, budget monthly runs out in 17 min; then its requests are refused."
        );
        assert_eq!(item.command.as_deref(), Some("portolan keys pause agent"));
        assert_eq!(item.severity, AttentionSeverity::Critical);
        assert_eq!(item.tenant, "acme".parse().ok());
        let before_reset = items(&spend, 30 * DAY_MS - 60_000);
        assert_eq!(before_reset[0].effect, "At this rate, it spends $1718.40 an hour.");
    }

    #[test]
    fn a_surge_is_both_unexpected_and_harmful() {
        for (rate, usual, limit, expected) in [
            (28, None, None, true),
            (28, Some(1), Some(1_000_000), true),
            (1, None, Some(100), true),
            (2, None, None, false),
            (2, Some(0), Some(500), false),
            (28, Some(10), Some(500), false),
            (28, None, Some(1_000_000), false),
        ] {
            let budget = limit.map(|limit| monthly(limit, 0));
            let key =
                KeyRate { usual: usual.map(|usual: u64| usual * USD), ..key("agent", rate * USD, budget) };
            assert_eq!(is_surge(&key), expected, "{key:?}");
        }
    }

    #[test]
    fn low_budgets_and_models_that_still_lack_a_price_are_named() {
        let unpriced = ["p/new", "p/priced", "deleted"].map(|name| name.parse::<ModelName>().unwrap()).into();
        let low_budgets = vec![monthly(100, 93), monthly(100, 120)];
        let found = items(&SpendCheck { low_budgets, unpriced, ..SpendCheck::default() }, 0);
        let messages: Vec<_> = found.iter().map(|item| item.message.as_str()).collect();
        assert_eq!(
            messages,
            [
                "Budget monthly is 93 % used.",
                "Budget monthly is used up.",
                "Model p/new has no listed price."
            ]
        );
        assert_eq!(found[0].tenant, "acme".parse().ok());
    }
}
