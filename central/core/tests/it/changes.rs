//! Changes of a large configuration: the incremental check, changes in parts, and size limits.

#![expect(clippy::unwrap_used, reason = "test helpers panic on failure")]

use std::collections::BTreeSet;
use std::sync::Arc;

use base::{Epoch, KeyHash, Revision, WallMs};
use central_core::catalog::limits::{CatalogSizeError, MAX_SIZE, check_size};
use central_core::catalog::{IndexedCatalog, check};
use central_core::yaml::{self, SourceFile};
use central_core::{
    CatalogChange, Command, CommandEntry, CommandRejection, CommandReply, LogMs, ReplicatedState,
    StagedChange,
};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use wire::catalog::{Catalog, CatalogObject, Change};
use wire::codec;

/// A consistent configuration with every kind of reference.
const BASE: &str = "
tenants: [{name: t1}, {name: t2}, {name: t3}]
apps: [{tenant: t1, name: a}, {tenant: t2, name: a}]
keys:
  - {name: k1, tenant: t1, app: a, secret: 1xxxxxxxxxxxxxxxxxxx, models: [alias]}
  - {name: k2, tenant: t2, app: a, secret: 2xxxxxxxxxxxxxxxxxxx}
providers: [{name: p, base_url: 'http://p'}]
models: [{name: m1, provider: p}, {name: m2, replicas: [{name: r, region: eu, url: 'http://r'}]}]
groups: [{name: g, models: [m1]}]
routes: [{name: r, aliases: [alias], targets: [{model: m1}]}]
budgets: [{name: b, key: k1, unit: tokens, window: day, limit: 1}]
";

/// Additional objects, and other versions of the same objects.
const VARIANTS: [&str; 20] = [
    "tenants: [{name: t1, weight: 2000}]",
    "apps: [{tenant: t3, name: a}]",
    "keys: [{name: k1, tenant: t1, app: a, secret: 2xxxxxxxxxxxxxxxxxxx}]",
    "keys: [{name: k1, tenant: t1, app: a, secret: 1xxxxxxxxxxxxxxxxxxx, revoked: true}]",
    "keys: [{name: k2, tenant: t1, app: a, secret: 1xxxxxxxxxxxxxxxxxxx}]",
    "keys: [{name: k2, tenant: t2, app: a, secret: 3xxxxxxxxxxxxxxxxxxx, models: [g, r]}]",
    "keys: [{name: k3, tenant: t3, app: a, secret: 3xxxxxxxxxxxxxxxxxxx, revoked: true}]",
    "providers: [{name: p, base_url: 'http://p', dialect: anthropic}]",
    "providers: [{name: q, base_url: 'http://q'}]",
    "models: [{name: alias, provider: p}]",
    "groups: [{name: m2, models: [m1]}]",
    "routes: [{name: m2, targets: [{model: g}]}]",
    "routes: [{name: r, targets: [{model: m1}], last_resort: m2}]",
    "budgets: [{name: b, tenant: t3, model: m2, unit: tokens, window: day, limit: 1}]",
    "budgets: [{name: c, tenant: t2, app: a, each: user, unit: tokens, window: day, limit: 1}]",
    "budgets: [{name: d, provider: q, unit: tokens, window: day, limit: 1}]",
    "budgets: [{name: e, tenant: t3, scenario: s, unit: tokens, window: day, limit: 1}]",
    "budgets: [{name: f, model: g, unit: tokens, window: day, limit: 9, thresholds: [{at: 0.5, do: refuse, except_keys: [k2]}]}]",
    "budgets: [{name: h, model: m1, unit: tokens, window: day, limit: 9, thresholds: [{at: 0.5, do: refuse, except_tenants: [t3]}]}]",
    "budgets: [{name: b, key: k2, unit: requests, window: day, limit: 1}]",
];

proptest! {
    #![proptest_config(ProptestConfig { cases: 300, rng_seed: RngSeed::Fixed(7), ..ProptestConfig::default() })]

    #[test]
    fn the_incremental_check_accepts_and_refuses_what_the_full_check_does(
        rounds in prop::collection::vec(prop::collection::vec((any::<prop::sample::Index>(), 0u8..3), 1..4), 1..40),
    ) {
        static POOL: std::sync::LazyLock<Vec<CatalogObject>> =
            std::sync::LazyLock::new(|| VARIANTS.into_iter().chain([BASE]).flat_map(objects).collect());
        let mut state = ReplicatedState::default();
        let mut revoked = BTreeSet::new();
        prop_assert_eq!(change(&mut state, puts(BASE)), CommandReply::Changed(Epoch(1)));
        for round in rounds {
            let changes: Vec<_> = round.iter().map(|(at, kind)| match (at.get(&POOL), kind) {
                (object, 0) => Change::Remove(object.id()),
                (object, _put) => Change::Put(object.clone()),
            }).collect();
            let mut next = state.catalog().clone();
            changes.iter().cloned().for_each(|change| next.apply(change));
            let problems = check(&next);
            let indexed = state.indexed_catalog().successor(next.clone());
            prop_assert_eq!(indexed.problems(), &problems[..]);
            prop_assert_eq!(&indexed, &IndexedCatalog::default().successor(next.clone()));

            let reopens = next.keys.values().any(|key| !key.revoked && revoked.contains(&key.hash));
            let reply = change(&mut state, changes);
            prop_assert_eq!(matches!(reply, CommandReply::Refused(_)), reopens || !problems.is_empty(), "{:?}", reply);
            revoked.extend(state.catalog().keys.values().filter(|key| key.revoked).map(|key| key.hash));
        }
        prop_assert_eq!(codec::decode_state::<ReplicatedState>(&codec::encode_state(&state).unwrap()).unwrap(), state);
    }
}

#[test]
fn parts_take_effect_together_at_their_commit_and_survive_a_snapshot() {
    let mut state = ReplicatedState::default();
    let mut whole = ReplicatedState::default();
    let all = puts(BASE);
    let (first, second) = all.split_at(4);
    for (index, changes) in [(1, second), (0, first), (1, second)] {
        assert_eq!(apply(&mut state, part(1, index, changes)), CommandReply::Done);
    }
    assert_eq!(state.catalog(), &Catalog::default());
    let mut state: ReplicatedState = codec::decode_state(&codec::encode_state(&state).unwrap()).unwrap();
    assert_eq!(apply(&mut state, commit(1, 2)), change(&mut whole, all.clone()));
    assert_eq!((state.epoch(), &state), (Epoch(1), &whole));
    assert!(is_conflict(&apply(&mut state, part(1, 0, first))));
}

#[test]
fn a_commit_that_lacks_a_part_changes_nothing() {
    let mut state = ReplicatedState::default();
    let tenant = puts("tenants: [{name: t}]");
    for upload in 1..=3 {
        apply(&mut state, part(upload, 0, &tenant));
    }
    assert!(is_conflict(&apply(&mut state, commit(1, 1))), "the third upload evicted it");
    assert!(is_conflict(&apply(&mut state, commit(2, 2))));
    assert_eq!(apply(&mut state, commit(3, 1)), CommandReply::Changed(Epoch(1)));
}

#[test]
fn a_configuration_above_the_limit_may_only_shrink() {
    let with_url = |length: usize| {
        let mut catalog = Catalog::default();
        puts("providers: [{name: p, base_url: 'http://p'}]").into_iter().for_each(|put| catalog.apply(put));
        catalog.providers.get_mut("p").unwrap().base_url = " ".repeat(length);
        IndexedCatalog::default().successor(catalog)
    };
    let small = with_url(0);
    let large = with_url(MAX_SIZE);
    let objects: Vec<_> = large.objects().collect();
    assert_eq!(large.size() + 8, codec::decoded_size(&objects));
    assert_eq!(check_size(&small, &large), Err(CatalogSizeError::Size(large.size())));
    assert_eq!(check_size(&large, &with_url(MAX_SIZE - 1)), Ok(()));
}

fn objects(text: &str) -> Vec<CatalogObject> {
    let source = SourceFile { name: "test".into(), text: text.into() };
    let hash = |secret: &[u8]| KeyHash([secret.first().copied().unwrap(); 32]);
    yaml::read(&[source], &Catalog::default(), &BTreeSet::new(), &hash).unwrap().objects
}

fn puts(text: &str) -> Vec<Change> {
    objects(text).into_iter().map(Change::Put).collect()
}

fn described(base: Epoch, changes: Vec<Change>) -> CatalogChange {
    CatalogChange { base, changes, credentials: Vec::new(), by: "ops".into(), note: String::new() }
}

fn apply(state: &mut ReplicatedState, command: Command) -> CommandReply {
    state.apply(Revision(1), &CommandEntry { at: WallMs::default(), clock: LogMs::default(), command }).reply
}

fn change(state: &mut ReplicatedState, changes: Vec<Change>) -> CommandReply {
    apply(state, Command::ChangeCatalog(described(state.epoch(), changes)))
}

fn part(upload: u64, index: u32, changes: &[Change]) -> Command {
    let changes = Arc::new(changes.to_vec());
    Command::Staged(StagedChange::Part { upload, base: Epoch(0), index, changes })
}

fn commit(upload: u64, parts: u32) -> Command {
    Command::Staged(StagedChange::Commit { upload, parts, change: described(Epoch(0), Vec::new()) })
}

const fn is_conflict(reply: &CommandReply) -> bool {
    matches!(reply, CommandReply::Refused(CommandRejection::Conflict { .. }))
}
