//! Wildcards, priorities, strategies and substitutes in compiled routes.

mod identity;

use std::collections::BTreeSet;

use base::KeyHash;
use central_core::yaml::{self, SourceFile};
use wire::catalog::Change;
use wire::catalog::policy::{Strategy, SubstituteWhen};

use super::*;
use crate::strategy::ModelFigures;

const CONFIG: &str = "
providers: [{name: p, base_url: 'http://p'}, {name: q, base_url: 'http://q'}]
models:
  - {name: a, provider: p, upstream_model: dear}
  - {name: b, provider: p}
  - {name: c, provider: p}
  - {name: d, provider: p, priority: 1}
  - {name: p/exact, provider: q}
  - {name: 'p/*', provider: p}
  - {name: 'p/claude-*', provider: q}
  - {name: 'q/*', provider: q, upstream_model: 'org/*'}
groups:
  - {name: pair, models: [a, b], strategy: round_robin}
  - {name: tiers, models: [a, d]}
routes:
  - {name: turns, targets: [pair, c], strategy: round_robin}
  - {name: 'any/*', targets: ['p/*', 'q/*', c]}
tenants:
  - name: t
    substitutes:
      - {model: a, with: [c, d], when: [always]}
      - {model: tiers, with: [b, d], when: [limited]}
";

fn compile() -> (Catalog, RouteTable) {
    let sources = [SourceFile { name: "test".into(), text: CONFIG.to_owned() }];
    let mut catalog = Catalog::default();
    let parsed = yaml::read(&sources, &catalog, &BTreeSet::new(), &|_secret| KeyHash([0; 32])).unwrap();
    parsed.objects.into_iter().for_each(|object| catalog.apply(Change::Put(object)));
    assert_eq!(central_core::catalog::check(&catalog), []);
    let table = RouteTable::compile(&catalog, &"here".parse().unwrap());
    (catalog, table)
}

fn names(route: &ResolvedRoute) -> String {
    route.in_order(0).map(|one| one.served_name().as_str()).collect::<Vec<_>>().join(" ")
}

#[test]
fn exact_and_dated_names_win_and_then_the_longest_prefix() {
    let (_catalog, table) = compile();
    let called = |name: &str| {
        let name = table.resolve(name);
        let route = table.filled(name, table.find(name).unwrap())?;
        let described =
            route.candidates().map(|one| format!("{}={}", one.model.name, one.model.upstream_name()));
        Ok(described.collect::<Vec<_>>().join(" "))
    };
    for (name, wanted) in [
        ("p/exact", "p/exact=p/exact"),
        ("p/exact-2025-01-01", "p/exact=p/exact"),
        ("p/new-2025-01-01", "p/*=new-2025-01-01"),
        ("p/claude-x", "p/claude-*=claude-x"),
        ("p/dear", "p/*=dear"),
        ("p/b", "b=b"),
        ("any/m:1", "p/*=m:1 q/*=org/m:1 c=c"),
    ] {
        assert_eq!(called(name), Ok(wanted.to_owned()), "{name}");
    }
    for name in ["p/*", "p/x*", "p/../files", "p/x?y", "p//x", "p/x y", &format!("p/{}", "x".repeat(126))] {
        assert_eq!(called(name), Err(InvalidName), "{name}");
    }
    assert!(table.find("p/").is_none() && table.find("other").is_none());
    assert!(table.names().all(|name| !name.is_pattern()));
}

#[test]
fn a_wildcard_model_has_the_traits_of_the_name_that_fills_it() {
    let table = compile().1;
    let name = "q/claude-sonnet-4-5";
    let route = table.filled(name, table.find(name).unwrap()).unwrap();
    let filled = route.candidates().next().unwrap();
    assert!(filled.model.profile.traits.family.as_deref().is_some_and(|family| family.contains("claude")));
    assert_eq!(filled.wildcard_match(), Some("claude-sonnet-4-5"));
}

#[test]
fn a_group_inside_a_round_robin_route_takes_its_own_turns_and_a_dry_run_takes_none() {
    let (_catalog, table) = compile();
    let first = |is_dry_run| {
        let request = OrderRequest { is_dry_run, ..OrderRequest::default() };
        let route = table.find("turns").unwrap().arranged(request, |_| Some(ModelFigures::default()));
        names(&route.unwrap()).remove(0)
    };
    assert_eq!([false, false, true, false, false, false].map(first), ['a', 'c', 'b', 'b', 'c', 'a']);
}

#[test]
fn priority_orders_a_group_whatever_strategy_a_request_names() {
    let (_catalog, table) = compile();
    let tiers = table.find("tiers").unwrap();
    assert_eq!(names(tiers), "d a");
    assert!(tiers.arranged(OrderRequest::default(), |_| None).is_none());
    for strategy in Strategy::ALL.map(Some) {
        let request = OrderRequest { strategy, ..OrderRequest::default() };
        assert_eq!(names(&tiers.arranged(request, |_| Some(ModelFigures::default())).unwrap()), "d a");
    }
}

#[test]
fn substitutes_replace_a_model_in_place_or_wait_behind_the_route() {
    let (catalog, table) = compile();
    let rules = &catalog.tenants.get("t").unwrap().policy.substitutes;
    let of = |name: &str| table.substituted(name, table.find(name).unwrap(), rules);
    assert!(of("b").is_none());
    assert_eq!([names(&of("pair").unwrap()), names(&of("a").unwrap())], ["c d b", "c d"]);
    let tiers = of("tiers").unwrap();
    assert_eq!(names(&tiers), "d c d b");
    let [b, d] = ["b", "d"].map(|name| table.model(name).unwrap());
    let mut gate = tiers.substitute_gate();
    assert!(tiers.is_substitute(b) && !tiers.is_substitute(d));
    assert!(gate.admits(d.index, None) && !gate.admits(b.index, gate.default_cause()));
    gate.meet(SubstituteWhen::Limited);
    assert!(gate.admits(b.index, None));
}

#[test]
fn a_model_inserted_before_a_substitute_waits_with_it() {
    let (catalog, table) = compile();
    let rules = &catalog.tenants.get("t").unwrap().policy.substitutes;
    let [b, canary] = ["b", "p/exact"].map(|name| table.model(name).unwrap());
    let tiers = table.substituted("tiers", table.find("tiers").unwrap(), rules).unwrap();
    let tiers = tiers.with_model_before(canary, &b.model.name).unwrap();
    assert_eq!(names(&tiers), "d c d p/exact b");
    assert_eq!([tiers.original_of(canary).index, tiers.original_of(b).index], [b.index; 2]);
    assert_eq!(names(&tiers.without_conditional_substitutes().unwrap()), "d c d");
    let mut gate = tiers.substitute_gate();
    assert!(!gate.admits(canary.index, gate.default_cause()));
    gate.meet(SubstituteWhen::Limited);
    assert!(gate.admits(canary.index, None));
}

#[test]
fn a_model_is_inserted_before_one_that_a_wildcard_resolves_to() {
    let (_catalog, table) = compile();
    let [a, b] = ["c", "b"].map(|name| table.model(name).unwrap());
    let route = table.filled("p/c", table.find("p/c").unwrap()).unwrap();
    assert!(route.target_of(a).is_some());
    assert!(names(&route.with_model_before(b, &a.model.name).unwrap()).starts_with("b c"));
}
