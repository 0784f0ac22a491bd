//! Tests that tenants displace neither operators' epochs nor others' console sessions.

use std::collections::{BTreeMap, BTreeSet};

use central_core::access::{ConsoleCredential, Principal};
use central_core::audit::{AttributedCommand, AuditActor, AuditContext};
use wire::catalog::Owner;

use super::*;

/// More epochs than the history has records.
const MANY: u32 = 600;

/// Tenant `acme` with its app and key in epoch 1, and an operator's epoch 2.
fn started(level: u16) -> Log {
    let mut log = Log::new();
    log.apply(Command::RaiseLevel { to: level });
    log.change(base_objects());
    log.change(vec![Change::Put(tenant("beta"))]);
    log
}

fn change_as(log: &mut Log, roles: &[&str], changes: Vec<Change>) {
    let roles = roles.iter().map(|role| (*role).to_owned());
    let actor = AuditActor::new("ana", "oidc", roles, ([10, 0, 0, 1], 9).into());
    let context = AuditContext { id: log.revision, actor, request: String::new() };
    let command = change(log.state.epoch(), changes);
    let reply = log.apply(Command::Attributed(Box::new(AttributedCommand { context, command }))).reply;
    assert!(matches!(reply, CommandReply::Changed(_) | CommandReply::Unchanged(_)), "{reply:?}");
}

fn app_id(number: u32) -> ObjectId {
    ObjectId::App("acme".parse().unwrap(), format!("a{number}").parse().unwrap())
}

fn put_app(number: u32, streams: u32) -> Vec<Change> {
    let tenant = "acme".parse().unwrap();
    let name = format!("a{number}").parse().unwrap();
    let limits = Limits { streams: Some(streams), ..Limits::default() };
    vec![Change::Put(CatalogObject::App(App {
        tenant,
        name,
        limits,
        policy: Default::default(),
        generation: 0,
        personal_keys: None,
    }))]
}

/// Each epoch creates an app, and deletes the one before.
fn replace_apps(log: &mut Log, roles: &[&str]) {
    for number in 1..=MANY {
        change_as(log, roles, [put_app(number, 1), vec![Change::Remove(app_id(number - 1))]].concat());
    }
}

fn roll_back(log: &mut Log, to: u64) -> CommandReply {
    let base = log.state.epoch();
    log.apply(Command::Rollback { base, to: Epoch(to), by: "ops".into() }).reply
}

#[test]
fn changes_of_tenants_push_no_epoch_of_an_operator_out_of_the_history() {
    let mut log = started(2);
    replace_apps(&mut log, &["viewer", "admin@acme"]);
    let history = log.state.history();
    assert!(history.records().count() <= 4 * MAX_RETAINED_EPOCHS);
    let merged: Vec<_> = history.records().filter(|record| record.is_merged()).collect();
    assert_eq!((merged.len(), merged[0].back.len()), (1, 1), "apps that came and went take no memory");
    assert_eq!(history.since(Epoch(2)), None, "an edge behind the merged epochs needs a snapshot");
    assert_eq!(history.since(Epoch(history.newest().0 - 64)).map(|changes| changes.len()), Some(64));

    let bytes = wire::codec::encode(&log.state).unwrap();
    assert_eq!(wire::codec::decode::<ReplicatedState>(&bytes).unwrap(), log.state);
    assert!(matches!(roll_back(&mut log, 3), CommandReply::Refused(CommandRejection::NoSuchEpoch { .. })));
    assert!(matches!(roll_back(&mut log, 1), CommandReply::Changed(_)));
    assert_eq!((log.state.catalog().tenants.len(), log.state.catalog().apps.len()), (1, 1));
}

#[test]
fn every_epoch_counts_at_level_1_and_for_an_operator_who_also_manages_a_tenant() {
    for (level, roles) in [(1, &["admin@acme"][..]), (2, &["finance", "admin@acme"][..])] {
        let mut log = started(level);
        for number in 1..=70 {
            change_as(&mut log, roles, put_app(number, 1));
        }
        assert_eq!(log.state.history().records().count(), MAX_RETAINED_EPOCHS, "{roles:?}");
    }
}

#[test]
fn a_rollback_across_merged_epochs_restores_no_replaced_secret() {
    let mut log = started(2);
    let CatalogObject::Key(first) = key(false) else { panic!() };
    for secret in [8, 9] {
        let replaced = Key { hash: KeyHash([secret; 32]), ..first.clone() };
        change_as(&mut log, &["admin@acme"], vec![Change::Put(CatalogObject::Key(replaced))]);
    }
    change_as(&mut log, &["admin@acme"], vec![Change::Remove(ObjectId::Key(first.name))]);
    replace_apps(&mut log, &["admin@acme"]);
    assert!(matches!(roll_back(&mut log, 1), CommandReply::Changed(_)));
    assert_eq!(log.state.catalog().keys["k"].hash, KeyHash([9; 32]));
}

#[test]
fn a_session_counts_toward_the_tenant_of_its_role_or_key() {
    let mut log = started(2);
    let text = "tenants: [{name: gamma}]\nrole_bindings: [{name: b, role: member, tenant: gamma, certificates: [bob]}]";
    log.change(changes_of(text));
    let name = |text: &str| text.parse::<Name>().unwrap();
    let principals = [
        Principal::Key(name("k")),
        Principal::Certificate(name("bob")),
        Principal::Certificate(name("root")),
    ];
    let scopes = principals.map(|principal| ConsoleCredential::scope_of(&principal, log.state.catalog()));
    let only = |tenant: &str| Some(BTreeSet::from([tenant.parse::<base::TenantName>().unwrap()]));
    assert_eq!(scopes, [only("acme"), only("gamma"), None]);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(8))]

    #[test]
    fn the_content_around_each_epoch_of_an_operator_outlives_merges(
        steps in proptest::collection::vec((0_u8..20, 0_u8..5, 0_u32..12, 1_u32..1_000), 700),
    ) {
        let mut log = started(2);
        let mut contents: BTreeMap<Epoch, Catalog> = BTreeMap::new();
        let mut of_operators = Vec::new();
        for (author, kind, number, streams) in steps {
            let before = log.state.catalog().clone();
            let changes = match kind {
                0 => vec![Change::Remove(app_id(number))],
                1 => [put_app(number, streams), vec![Change::set_owner(app_id(number), Owner::Api)]].concat(),
                2 => vec![Change::set_owner(app_id(number), Owner::Files)],
                _ => put_app(number, streams),
            };
            change_as(&mut log, &[if author == 0 { "admin" } else { "admin@acme" }], changes);
            if author == 0 && log.state.epoch() != before.epoch {
                of_operators.extend([before.epoch, log.state.epoch()]);
            }
            contents.insert(before.epoch, before);
        }
        let history = log.state.history();
        let current = log.state.catalog();
        prop_assert!(history.records().any(central_core::EpochRecord::is_merged));
        for epoch in of_operators.into_iter().rev().take(2 * MAX_RETAINED_EPOCHS) {
            prop_assert!(history.content(current, epoch).is_some(), "{}", epoch);
        }
        for (epoch, content) in &contents {
            prop_assert!(history.content(current, *epoch).is_none_or(|made| made == *content), "{}", epoch);
        }
    }
}
