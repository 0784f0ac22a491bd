//! A rollback gives back no access that was withdrawn.

use std::sync::Arc;

use base::{Epoch, KeyHash};
use central_core::access::{Grants, Principal, WiderAccess};
use central_core::{Command, CommandRejection, CommandReply};
use wire::catalog::policy::CertificateTrust;
use wire::catalog::{AdminRole, App, CatalogObject, Change, Issuer, Key, Limits, ObjectId, RoleBinding};

use super::{Log, base_objects, key, tenant};

/// A log at level 2 whose epoch 1 has the key `k` with the secret 7.
fn log() -> Log {
    let mut log = Log::new();
    log.apply(Command::RaiseLevel { to: 2 });
    log.change(base_objects());
    log
}

fn roll_back(log: &mut Log, to: u64) -> CommandReply {
    log.apply(Command::Rollback { base: log.state.epoch(), to: Epoch(to), by: "ops".into() }).reply
}

fn put_key(secret: u8, tenant: &str) -> Change {
    let CatalogObject::Key(key) = key(false) else { panic!() };
    let hash = KeyHash([secret; 32]);
    let tenant = tenant.parse().unwrap();
    Change::Put(CatalogObject::Key(Key { hash, tenant, debug: true, ..key }))
}

fn put_binding(tenant: Option<&str>, groups: &[&str]) -> Change {
    Change::Put(CatalogObject::RoleBinding(RoleBinding {
        name: "admins".parse().unwrap(),
        role: AdminRole::Admin,
        tenant: tenant.map(|name| name.parse().unwrap()),
        issuer: "idp".parse().ok(),
        groups: groups.iter().map(|group| (*group).to_owned()).collect(),
        subjects: Vec::new(),
        certificates: Vec::new(),
        tokens: Vec::new(),
        claims: Default::default(),
    }))
}

fn put_issuer() -> Change {
    Change::Put(CatalogObject::Issuer(Issuer::new("idp".parse().unwrap(), "https://idp.example".to_owned())))
}

#[test]
fn a_rollback_keeps_revoked_client_certificates() {
    let trusting = |revoked: &[&str]| {
        let CatalogObject::Tenant(mut acme) = tenant("acme") else { panic!() };
        let revoked = revoked.iter().map(|serial| (*serial).to_owned()).collect();
        Arc::make_mut(&mut acme.policy).certificates =
            Some(CertificateTrust { authorities: vec![vec![1]], revoked });
        vec![Change::Put(CatalogObject::Tenant(acme))]
    };
    let mut log = log();
    log.change(trusting(&[]));
    log.change([trusting(&["a1b"]), vec![put_key(7, "acme")]].concat());
    assert!(matches!(roll_back(&mut log, 2), CommandReply::Changed(_)));
    let trust = log.state.catalog().tenants["acme"].policy.certificates.clone();
    assert!(trust.unwrap().revoked.contains("a1b"));
}

#[test]
fn a_rollback_restores_a_keys_settings_with_its_newest_secret() {
    for is_deleted in [false, true] {
        let mut log = log();
        log.change(vec![put_key(8, "acme")]);
        log.change(vec![put_key(9, "acme")]);
        if is_deleted {
            log.change(vec![Change::Remove(ObjectId::Key("k".parse().unwrap()))]);
        }
        assert!(matches!(roll_back(&mut log, 1), CommandReply::Changed(_)));
        let key = &log.state.catalog().keys["k"];
        assert_eq!((key.hash, key.debug, key.revoked), (KeyHash([9; 32]), false, false), "{is_deleted}");
    }
}

#[test]
fn a_deleted_object_is_compared_with_its_last_version() {
    let (mut log, CatalogObject::Key(mut expiring)) = (log(), key(false)) else { panic!() };
    expiring.edit_lifecycle(|lifecycle| lifecycle.expires = Some(base::WallMs::from_millis(1)));
    log.change(vec![Change::Put(CatalogObject::Key(expiring))]);
    log.change(vec![Change::Remove(ObjectId::Key("k".parse().unwrap()))]);
    let current = log.state.catalog();
    let history = log.state.history();
    let to_confirm =
        |to| WiderAccess::of_rollback(current, &history.content(current, Epoch(to)).unwrap(), history);
    assert_eq!(to_confirm(1), ["`expires` of key k", "the deleted key k"]);
    assert_eq!(to_confirm(2), ["the deleted key k"]);
}

#[test]
fn a_key_whose_name_passed_to_another_tenant_comes_back_revoked() {
    let mut log = log();
    let owner = "beta".parse().unwrap();
    let name = "chat".parse().unwrap();
    let app = App {
        tenant: owner,
        name,
        limits: Limits::default(),
        policy: Default::default(),
        generation: 0,
        personal_keys: None,
    };
    log.change(vec![Change::Put(tenant("beta")), Change::Put(CatalogObject::App(app)), put_key(8, "beta")]);
    roll_back(&mut log, 1);
    let key = &log.state.catalog().keys["k"];
    assert_eq!((key.tenant.as_str(), key.hash, key.revoked), ("acme", KeyHash([7; 32]), true));
}

#[test]
fn a_rollback_keeps_role_bindings_and_is_refused_if_one_needs_a_tenant_that_it_removes() {
    let mut log = log();
    let is_admin = |log: &Log, issuer: &str| {
        let issuer = issuer.parse().unwrap();
        let subject = "ann".to_owned();
        let user = Principal::User { issuer, subject, groups: vec!["former".to_owned()], profile: None };
        Grants::of(&user, log.state.catalog()).is_mesh_admin()
    };
    log.change(vec![put_issuer(), put_binding(None, &["former", "staff"])]);
    assert!(is_admin(&log, "idp") && !is_admin(&log, "other"));
    log.change(vec![put_binding(None, &["staff"]), Change::Put(tenant("beta"))]);
    assert_eq!(roll_back(&mut log, 2), CommandReply::Changed(Epoch(4)));
    assert!(!is_admin(&log, "idp"));

    log.change(vec![Change::Put(tenant("beta")), put_binding(Some("beta"), &["staff"])]);
    let CommandReply::Refused(CommandRejection::Invalid(why)) = roll_back(&mut log, 4) else { panic!() };
    assert!(why[0].starts_with("role_binding admins: tenant: no tenant \"beta\""), "{why:?}");
}
