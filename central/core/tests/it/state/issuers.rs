//! Issuers in files, and their fetched keys, which begin no epoch.

use std::collections::BTreeSet;

use base::{Epoch, KeyHash};
use central_core::plan::{self, PlanContext, ResolvedChange};
use central_core::yaml::{self, SourceFile};
use central_core::{Command, CommandReply, KeySetFetch};
use jwt::testing::TestSigner;
use wire::catalog::{Change, Issuer, ObjectId};

use super::{Log, base_objects};

const CLIENTS: &str = "audiences: [gateway], clients: [{name: all, tenant: acme, app: chat}]";

fn log() -> Log {
    let mut log = Log::new();
    log.apply(Command::RaiseLevel { to: 2 });
    log.change(base_objects());
    let first = planned(&log, &file(CLIENTS)).unwrap();
    log.change(first.changes);
    log
}

fn file(fields: &str) -> String {
    format!("issuers: [{{name: corp, url: 'https://idp.example', {fields}}}]")
}

/// The plan of a file, or its errors.
fn planned(log: &Log, text: &str) -> Result<ResolvedChange, String> {
    let sources = [SourceFile { name: "test".into(), text: text.to_owned() }];
    let catalog = log.state.catalog();
    let parsed = yaml::read(&sources, catalog, &BTreeSet::<KeyHash>::new(), &|_secret| KeyHash([0; 32]));
    let parsed = parsed.map_err(|errors| format!("{errors:?}"))?;
    let resolved = plan::resolve(catalog, parsed, false, &PlanContext::default());
    if resolved.faults.is_empty() { Ok(resolved) } else { Err(format!("{:?}", resolved.faults)) }
}

fn issuer(log: &Log) -> &Issuer {
    log.state.catalog().issuers.get("corp").unwrap()
}

fn fetch(log: &Log, signer: u8) -> Command {
    let keys = vec![TestSigner::new(signer).public_key()];
    Command::KeySetFetched(Box::new(KeySetFetch::new(issuer(log), keys)))
}

#[test]
fn fetched_keys_reach_edges_without_an_epoch_and_only_new_ones_are_audited() {
    let mut log = log();
    let stamp = log.state.catalog_stamp();
    let records = log.state.audit_head().size;
    let slow = fetch(&log, 1);
    for _fetch in 0..2 {
        assert_eq!(log.apply(fetch(&log, 2)).reply, CommandReply::Done);
    }
    assert_eq!(log.apply(slow).reply, CommandReply::Unchanged(Epoch(2)));
    assert_eq!(issuer(&log).keys(), [TestSigner::new(2).public_key()]);
    assert_eq!((log.state.epoch(), log.state.audit_head().size), (Epoch(2), records + 1));
    assert!(log.state.catalog_stamp() > stamp);
    assert_eq!(log.state.key_records().changed_since(stamp).unwrap().len(), 2);
}

#[test]
fn a_file_lifts_denials_only_of_a_list_that_it_gives() {
    let mut log = log();
    let denied_after = |fields: &str| {
        let changes = planned(&log, &file(fields)).unwrap().changes;
        log.change(changes);
        (issuer(&log).deny.subjects.len(), issuer(&log).deny.token_ids.len())
    };
    let files = ["deny: {subjects: [eve]}", CLIENTS, "deny: {token_ids: [a]}", "deny: {subjects: []}"];
    assert_eq!(files.map(denied_after), [(1, 0), (1, 0), (1, 1), (0, 1)]);
}

#[test]
fn a_change_keeps_the_newest_keys_unless_it_names_another_source() {
    let mut log = log();
    log.apply(fetch(&log, 1));
    assert!(planned(&log, &file(CLIENTS)).unwrap().changes.is_empty());
    let earlier = planned(&log, &file(&format!("{CLIENTS}, deny: {{subjects: [eve]}}"))).unwrap();
    log.apply(fetch(&log, 2));
    assert_eq!(log.change(earlier.changes).reply, CommandReply::Changed(Epoch(3)));
    assert_eq!(issuer(&log).keys(), [TestSigner::new(2).public_key()]);

    let of_old_source = fetch(&log, 3);
    log.change(planned(&log, &file("jwks_url: 'https://keys.example'")).unwrap().changes);
    log.apply(of_old_source);
    assert!(issuer(&log).keys().is_empty());
}

#[test]
fn every_field_of_an_issuer_survives_an_export() {
    let mut log = log();
    let jwks = jwt::write_key_set(&[TestSigner::new(1).public_key()]);
    let fields = format!(
        "jwks: '{jwks}', allow_http: true, algorithms: [EdDSA, PS256], refresh_s: 10, max_stale_s: 20, \
         audiences: [gateway], require_at_jwt: true, deny: {{subjects: [eve], token_ids: ['7']}}, \
         sign_in: {{client_id: cli, audience: admin, groups_claim: /a/b, scopes: [openid]}}, \
         clients: [{{name: a, claims: {{scope: chat}}, tenant_claim: org, tenants: [acme], app_claim: azp, \
         user_claim: sub, models: ['m*']}}, {{name: b, tenant: acme, app: chat}}]"
    );
    let reply = log.change(planned(&log, &file(&fields)).unwrap().changes).reply;
    assert_eq!(reply, CommandReply::Changed(Epoch(3)));
    let exported = yaml::export(log.state.catalog()).to_string();
    assert_eq!(planned(&log, &exported).unwrap().changes, []);
}

#[test]
fn mistakes_in_an_issuer_are_named_and_its_app_cannot_be_removed() {
    let mut log = log();
    let client = |fields: &str| format!("audiences: [a], clients: [{{name: c, {fields}}}]");
    for (fields, expected) in [
        ("algorithms: [HS256]".to_owned(), "is not a supported algorithm"),
        ("jwks_url: 'http://keys.example'".to_owned(), "allow_http"),
        ("jwks: '{}'".to_owned(), "is not a JWK Set"),
        ("max_stale_s: 599".to_owned(), "twice `refresh_s`"),
        ("clients: [{name: c, tenant: acme, app: chat}]".to_owned(), "is required with `clients`"),
        (client("tenant_claim: org, app: chat"), "the `tenants` that it may name"),
        (client("tenant: nobody, app: chat"), "no tenant"),
        (client("tenant: acme, app: none"), "has no app"),
    ] {
        let error = planned(&log, &file(&fields)).unwrap_err();
        assert!(error.contains(expected), "{fields}: {error}");
    }
    let app = ObjectId::App("acme".parse().unwrap(), "chat".parse().unwrap());
    let removal = vec![Change::Remove(ObjectId::Key("k".parse().unwrap())), Change::Remove(app)];
    assert!(matches!(log.change(removal).reply, CommandReply::Refused(_)));
}
