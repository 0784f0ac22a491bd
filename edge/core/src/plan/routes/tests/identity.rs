//! The meaning of names while plans add objects.

use central_core::plan::{self, PlanContext, ResolvedChange};
use wire::catalog::Limits;

use super::*;

const NAMES: [&str; 10] = [
    "gpt-4o",
    "azure/gpt-4o",
    "openai/gpt-4o",
    "gpt-4o-2024-05-13",
    "gpt-5",
    "azure/gpt-5",
    "openai/gpt-5",
    "o3",
    "o3-2025-04-16",
    "gpt-99",
];

fn planned(current: &Catalog, text: &str) -> ResolvedChange {
    let files = [SourceFile { name: "test".into(), text: text.to_owned() }];
    let parsed = yaml::read(&files, current, &BTreeSet::new(), &|_secret| KeyHash([0; 32])).unwrap();
    plan::resolve(current, parsed, false, &PlanContext { level: wire::LEVEL, ..PlanContext::default() })
}

fn applied(texts: &[&str]) -> Catalog {
    texts.iter().fold(Catalog::default(), |current, text| {
        let change = planned(&current, text);
        assert_eq!(change.faults, []);
        Catalog::clone(&change.next)
    })
}

fn provider(name: &str, fields: &str) -> String {
    format!(
        "providers: [{{name: {name}, catalogue: {name}, base_url: 'http://{name}'}}]
models: [{{name: '{name}/*', provider: {name}, short_names: true, {fields}}}]"
    )
}

fn serving(table: &RouteTable, name: &str) -> Option<Arc<ModelCandidate>> {
    let name = table.resolve(name);
    table.filled(name, table.find(name)?).ok()?.candidates().next().cloned()
}

fn destination(model: &ModelCandidate) -> String {
    format!("{} {}", model.model.provider.as_ref().unwrap(), model.model.upstream_name())
}

/// The destination of a name, and what restricts it there.
#[derive(Debug)]
struct Meaning {
    destination: String,
    restrictions: BTreeSet<String>,
}

fn meanings(catalog: &Catalog) -> BTreeMap<String, Meaning> {
    let table = RouteTable::compile(catalog, &"here".parse().unwrap());
    let public = table.public_view(catalog);
    let meaning = |name: &str| {
        let model = serving(&table, name)?;
        let budgets =
            catalog.budgets.values().filter(|one| model.bindings.names.contains(one.scope.model().unwrap()));
        let mut restrictions: BTreeSet<_> = budgets.map(|budget| budget.name.to_string()).collect();
        if serving(&public, name).is_none_or(|other| destination(&other) != destination(&model)) {
            restrictions.insert("private".to_owned());
        }
        if catalog.models.get(&model.bindings.limiter).unwrap().limits != Limits::default() {
            restrictions.insert(format!("limits of {}", model.bindings.limiter));
        }
        Some((name.to_owned(), Meaning { destination: destination(&model), restrictions }))
    };
    NAMES.into_iter().chain(table.names().map(|name| name.as_str())).filter_map(meaning).collect()
}

#[test]
fn no_added_object_moves_a_working_name_or_lifts_a_restriction() {
    let start = applied(&["tenants: [{name: t}]", &provider("azure", "limits: {concurrency: 9}")]);
    for seed in 0..8 {
        let mut random = fastrand::Rng::with_seed(seed);
        let mut catalog = start.clone();
        let mut before = meanings(&catalog);
        for step in 0..12 {
            let name = NAMES[random.usize(..NAMES.len())];
            let Some((at, upstream)) = before.get(name).and_then(|one| one.destination.split_once(' '))
            else {
                continue;
            };
            let model = |name: &str, more| {
                format!("models: [{{name: {name}, provider: {at}, upstream_model: {upstream}, {more}}}]")
            };
            let text = match random.u8(..7) {
                0 => provider("openai", ""),
                1 => format!("routes: [{{name: r{step}, targets: [{name}]}}]"),
                2 => format!("groups: [{{name: g{step}, models: [{name}]}}]"),
                3 => format!("budgets: [{{name: b{step}, model: {name}, unit: usd, window: day, limit: 1}}]"),
                4 => model(&format!("m{step}"), ""),
                _defined if catalog.models.contains_key(name) => continue,
                5 => model(name, "tenants: [t]"),
                _priced => model(name, "price: {input: 1, output: 1}"),
            };
            let change = planned(&catalog, &text);
            if !change.faults.is_empty() {
                assert_eq!(name, "gpt-99", "{text}: {:?}", change.faults);
                continue;
            }
            catalog = Catalog::clone(&change.next);
            let after = meanings(&catalog);
            for (name, old) in &before {
                let new = &after[name];
                assert!(
                    old.destination == new.destination && old.restrictions.is_subset(&new.restrictions),
                    "seed {seed}, {text}: {name} was {old:?} and is {new:?}"
                );
            }
            before = after;
        }
    }
}

#[test]
fn every_name_of_a_model_has_its_budget_and_its_audience() {
    let catalog = applied(&[
        &provider("openai", ""),
        "tenants: [{name: t}]\nmodels: [{name: o3, provider: openai, tenants: [t]}]",
        "budgets: [{name: cap, model: openai/o3, unit: usd, window: day, limit: 1}]",
        "routes: [{name: r, aliases: [a], targets: [openai/o3-2025-04-16]}]",
        "models: [{name: thinker, provider: openai, upstream_model: o3}]",
    ]);
    let all = meanings(&catalog);
    for name in ["o3", "o3-2025-04-16", "r", "a", "thinker"] {
        assert_eq!(Vec::from_iter(&all[name].restrictions), ["cap", "private"], "{name}");
    }
    assert!(all["gpt-5"].restrictions.is_empty());
    assert_eq!(catalog.models.len(), 3);
}

#[test]
fn a_plan_names_what_stays_and_what_moves() {
    let added = planned(&applied(&[&provider("azure", "")]), &provider("openai", ""));
    assert!(added.plan.notes.concat().contains("kept at azure/*"), "{:?}", added.plan.notes);
    assert_eq!(planned(&added.next, &provider("azure", "")).plan.steps, []);
    let moved = planned(&added.next, "models: [{name: gpt-5, provider: openai}]").plan.notes;
    assert!(
        moved.contains(&"name gpt-5: moved from provider azure to provider openai".to_owned()),
        "{moved:?}"
    );
}

#[test]
fn a_wildcard_that_knows_a_name_comes_before_one_that_only_matches_it() {
    let catalog = applied(&[&provider("openai", ""), &provider("groq", "")]);
    let table = RouteTable::compile(&catalog, &"here".parse().unwrap());
    let tuned = "ft:gpt-4.1-mini-2025-04-14:acme::1";
    for (name, expected) in [
        ("openai/gpt-oss-20b", "groq openai/gpt-oss-20b"),
        ("openai/new", "openai new"),
        (tuned, &format!("openai {tuned}")),
    ] {
        assert_eq!(destination(&serving(&table, name).unwrap()), expected);
    }
    assert!(serving(&table, "llama-99").is_none());
}
