//! Compares a snapshot compiled from its predecessor with one compiled from scratch.

use base::{Amount, BudgetId, TenantName, Unit};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use test_kit::fixtures;
use wire::catalog::{App, CatalogObject, Change, Key, Limits, ObjectId, Tenant};

use super::*;

const HASHES: u8 = 5;

/// A kind of change, an object's number, which tenant, and a value.
type Drawn = (u8, u8, bool, u8);

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn a_series_of_changes_gives_the_holders_that_the_whole_configuration_gives(
        rounds in prop::collection::vec(prop::collection::vec((0u8..10, 0u8..4, any::<bool>(), 0u8..4), 1..4), 40),
    ) {
        let changed = SnapshotStore::new("eu".parse().unwrap());
        let mut catalog = base();
        for round in rounds {
            for random in round {
                catalog.apply(change(&catalog, random));
            }
            let describe = |snapshots: &SnapshotStore| {
                snapshots.install(Stamp::default(), catalog.clone(), Mono::ZERO);
                let snapshot = snapshots.load();
                let holders: Vec<_> = (0..HASHES).map(|hash| snapshot.principal(&KeyHash([hash; 32]))).collect();
                format!("{holders:?} {:?}", snapshot.model_budgets())
            };
            prop_assert_eq!(describe(&changed), describe(&SnapshotStore::new("eu".parse().unwrap())));
        }
    }
}

#[test]
fn one_more_key_leaves_other_holders_and_offers_as_they_are() {
    let snapshots = SnapshotStore::new("eu".parse().unwrap());
    let mut catalog = base();
    catalog.apply(key(0, "t0", 0));
    snapshots.install(Stamp::default(), catalog.clone(), Mono::ZERO);
    let before = snapshots.load();
    catalog.apply(key(1, "t0", 1));
    snapshots.install(Stamp::default(), catalog, Mono::ZERO);
    let after = snapshots.load();
    let first = KeyHash([0; 32]);
    assert!(Arc::ptr_eq(before.principal(&first).unwrap(), after.principal(&first).unwrap()));
    assert!(std::ptr::eq(before.all_routes(), after.all_routes()));
    assert!(before.principal(&KeyHash([1; 32])).is_none() && after.principal(&KeyHash([1; 32])).is_some());
}

#[test]
fn a_key_that_has_made_calls_follows_the_attributes_and_guardrails_of_its_app() {
    let snapshots = SnapshotStore::new("eu".parse().unwrap());
    let mut catalog = base();
    catalog.apply(key(0, "t0", 0));
    for (environment, team, guardrail) in [
        (None, None, None),
        (None, Some("a"), None),
        (None, Some("b"), None),
        (Some("test"), None, None),
        (None, None, None),
        (None, None, Some("pii")),
        (None, None, Some("secrets")),
        (None, None, None),
    ] {
        let policy = wire::catalog::policy::CallerPolicy {
            environment: environment.map(|name: &str| name.parse().unwrap()),
            guardrails: guardrail.iter().map(|name: &&str| name.parse().unwrap()).collect(),
            labels: team.iter().map(|team: &&str| ("team".to_owned(), (*team).to_owned())).collect(),
            ..Default::default()
        };
        let expected = wire::attributes::Attributes::of_caller([None, Some(&policy), None]);
        catalog.apps.values_mut().for_each(|app| app.policy = Some(Arc::new(policy.clone())));
        snapshots.install(Stamp::default(), catalog.clone(), Mono::ZERO);
        let snapshot = snapshots.load();
        let principal = snapshot.principal(&KeyHash([0; 32])).unwrap();
        assert_eq!(principal.guardrails.to_vec(), policy.guardrails);
        assert_eq!(principal.attributes(snapshot.catalog()), &expected);
    }
}

/// Two tenants with an app each, and no keys or budgets.
fn base() -> Catalog {
    let mut catalog = Catalog { keys: SharedMap::new(), budgets: SharedMap::new(), ..fixtures::catalog() };
    for name in ["t0", "t1"] {
        let app = App {
            tenant: name.parse().unwrap(),
            name: "a".parse().unwrap(),
            limits: Limits::default(),
            policy: Default::default(),
            generation: 0,
            personal_keys: None,
        };
        catalog.apply(tenant(name, 1));
        catalog.apply(Change::Put(CatalogObject::App(app)));
    }
    catalog
}

fn tenant(name: &str, weight: u32) -> Change {
    let template = fixtures::catalog().tenants.values().next().unwrap().clone();
    Change::Put(CatalogObject::Tenant(Tenant { name: name.parse().unwrap(), weight, ..template }))
}

fn key(number: u8, tenant: &str, hash: u8) -> Change {
    let template = fixtures::catalog().keys.values().next().unwrap().clone();
    let name = name("k", number);
    let tenant = tenant.parse().unwrap();
    let app = "a".parse().unwrap();
    Change::Put(CatalogObject::Key(Key { name, tenant, app, hash: KeyHash([hash; 32]), ..template }))
}

fn name(prefix: &str, number: u8) -> Name {
    format!("{prefix}{number}").parse().unwrap()
}

fn change(catalog: &Catalog, (kind, number, is_first, value): Drawn) -> Change {
    let owner = if is_first { "t0" } else { "t1" };
    let of: TenantName = owner.parse().unwrap();
    let scope = match kind {
        0 => return tenant(owner, value.into()),
        1 => return Change::Remove(ObjectId::Key(name("k", number))),
        2 => return Change::Remove(ObjectId::Budget(name("b", number))),
        3 | 4 => {
            let is_free = |hash: &u8| catalog.keys.values().all(|key| key.hash != KeyHash([*hash; 32]));
            return key(number, owner, (0..HASHES).find(is_free).unwrap());
        }
        5 => BudgetScope::Tenant(of),
        6 => BudgetScope::App(of, "a".parse().unwrap()),
        7 => BudgetScope::Scenario(of, name("s", value % 2)),
        8 => BudgetScope::Model(None, "m".parse().unwrap()),
        _ => BudgetScope::Key(name("k", value)),
    };
    let template = fixtures::budget("b", Unit::Tokens);
    let id = BudgetId(number.into());
    let limit = Amount(value.into());
    Change::Put(CatalogObject::Budget(Budget { id, name: name("b", number), scope, limit, ..template }))
}
