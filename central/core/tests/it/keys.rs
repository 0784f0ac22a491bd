//! Minted keys and owners: changes outside epochs, and their interplay with files, rollbacks and recovery.

#![expect(clippy::unwrap_used, reason = "test helpers panic on failure")]

use std::time::Duration;

use base::{Epoch, Incarnation, KeyHash, Name, RequestId, Revision, WallMs};
use central_core::access::{ChangeAuthority, Grant, Principal, SecretOrigin};
use central_core::catalog::IndexedCatalog;
use central_core::keys::{self, KeyDefinition, NewSecret, Rotation};
use central_core::plan::{PlanContext, ResolvedChange, edit, resolve};
use central_core::recovery::{EdgeKeys, RecoveryCommand, RecoveryStep};
use central_core::yaml::{self, RevokedSecrets as _, SourceFile};
use central_core::{
    ApplyOutcome, CatalogChange, Command, CommandEntry, CommandRejection, CommandReply, LogMs, Registration,
    ReplicatedState, StateEffect,
};
use serde_json::json;
use wire::catalog::{AdminRole, CatalogObject, Change, Key, MintRecord, ObjectId, Owner, RequestDigest};
use wire::control::Hello;
use wire::ledger::{Receipt, ReceiptBatch, ReceiptKind};

const ACME: &str = "tenants: [{name: acme}]\napps: [{tenant: acme, name: web}]\n";

/// A state at level 2 whose entries are a minute apart.
#[derive(Default)]
struct Mesh {
    state: ReplicatedState,
    revision: u64,
}

impl Mesh {
    fn with(text: &str) -> Self {
        let mut mesh = Self::default();
        mesh.run(Command::RaiseLevel { to: 2 });
        mesh.apply(text, false);
        mesh
    }

    fn run(&mut self, command: Command) -> ApplyOutcome {
        self.revision += 1;
        let at = WallMs::from_millis(60_000 * self.revision);
        self.state.apply(Revision(self.revision), &CommandEntry { at, clock: LogMs(0), command })
    }

    /// The command that the admin API proposes for `changes`.
    fn command(&self, changes: Vec<Change>) -> Command {
        let base = self.state.epoch();
        let by = "ops".to_owned();
        let note = String::new();
        let change = CatalogChange { base, changes, credentials: Vec::new(), by, note };
        keys::without_epoch(Command::ChangeCatalog(change), self.state.catalog())
    }

    fn plan(&self, text: &str, prune: bool) -> ResolvedChange {
        let source = SourceFile { name: "f".into(), text: text.into() };
        let current = self.state.catalog();
        let hash = |secret: &[u8]| KeyHash([*secret.first().unwrap(); 32]);
        let parsed = yaml::read(&[source], current, &self.state.revoked(), &hash).unwrap();
        resolve(current, parsed, prune, &PlanContext { level: wire::LEVEL, ..PlanContext::default() })
    }

    fn faults(&self, text: &str, prune: bool) -> String {
        self.plan(text, prune).faults.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n")
    }

    fn apply(&mut self, text: &str, prune: bool) -> CommandReply {
        let planned = self.plan(text, prune);
        assert_eq!(planned.faults, []);
        self.run(self.command(planned.changes)).reply
    }

    /// Plans a key with a budget. Its secret and its idempotency ID follow from `number`.
    fn minting(&self, name: &str, number: u8) -> Command {
        let object = |value: serde_json::Value| value.as_object().unwrap().clone();
        let request = Some(RequestDigest([number % 100; 16]));
        let definition = KeyDefinition {
            name: name.parse().unwrap(),
            fields: object(json!({"tenant": "acme", "app": "web"})),
            budget: Some(object(json!({"unit": "usd", "window": "total", "limit": 5}))),
            expires: None,
            record: MintRecord { at: WallMs::default(), by: "ops".into(), request },
        };
        self.command(keys::mint(self.state.catalog(), &definition, &secret(number)).unwrap())
    }

    fn mint(&mut self, name: &str, number: u8) {
        assert_eq!(self.run(self.minting(name, number)).reply, CommandReply::Done);
    }

    fn rotating(&self, name: &str, number: u8) -> Command {
        let at = WallMs::default();
        let overlap = Duration::from_secs(9);
        let rotated = keys::rotate(
            self.key(name),
            &secret(number),
            Rotation { at, overlap, expires: None, request: None },
        );
        self.command(vec![Change::Put(CatalogObject::Key(rotated))])
    }

    fn delete(&mut self, name: &str) -> CommandReply {
        let removal = edit::remove(self.state.catalog(), &[id(name)].into(), &PlanContext::default());
        assert_eq!(removal.faults, []);
        self.run(self.command(removal.changes)).reply
    }

    fn roll_back(&mut self, to: u64) -> CommandReply {
        self.run(Command::Rollback { base: self.state.epoch(), to: Epoch(to), by: "ops".into() }).reply
    }

    fn key(&self, name: &str) -> &Key {
        self.state.catalog().keys.get(name).unwrap()
    }

    /// The denial of a change by an admin of `acme`; empty if it is allowed.
    fn denial(&self, changes: &[Change], secrets: SecretOrigin) -> String {
        let authority = ChangeAuthority {
            principal: Principal::Certificate(Name::mesh()),
            grants: [Grant { role: AdminRole::Admin, tenant: "acme".parse().ok() }].into_iter().collect(),
            revoked: std::collections::BTreeSet::new(),
            indexed: self.state.indexed_catalog().clone(),
            imposed: self.state.imposed().clone(),
        };
        let current = self.state.catalog();
        let denial = authority.authorize(current, &keys::applied(current, changes), secrets).err();
        denial.map(|denial| denial.to_string()).unwrap_or_default()
    }

    fn hello(&self) -> Hello {
        Hello {
            level: 2,
            build: String::new(),
            boot: 1,
            resume: None,
            last: None,
            mesh: "127.0.0.1:1".parse().unwrap(),
            have: Some((self.state.catalog_stamp(), self.state.epoch())),
            progress: None,
        }
    }
}

fn secret(number: u8) -> NewSecret {
    NewSecret { hash: KeyHash([number; 32]), hint: "abcd".into() }
}

fn id(key: &str) -> ObjectId {
    ObjectId::Key(key.parse().unwrap())
}

fn changes(command: Command) -> Vec<Change> {
    match command {
        Command::ChangeKeys(change) => change.changes,
        _other => Vec::new(),
    }
}

fn is_conflict(reply: &CommandReply) -> bool {
    matches!(reply, CommandReply::Refused(CommandRejection::Conflict { .. }))
}

#[test]
fn mints_and_an_apply_share_an_entry_and_reach_edges_as_one_delta() {
    let mut mesh = Mesh::with(ACME);
    let before = mesh.state.catalog_stamp();
    let apply = mesh.plan("tenants: [{name: other}]", false).changes;
    let batch = vec![mesh.minting("a", 1), mesh.command(apply), mesh.minting("b", 2), mesh.minting("b", 3)];
    let ApplyOutcome { reply: CommandReply::Batch(replies), effects, .. } = mesh.run(Command::Batch(batch))
    else {
        panic!("no batch");
    };
    assert_eq!(replies[..3], [CommandReply::Done, CommandReply::Changed(Epoch(2)), CommandReply::Done]);
    assert!(is_conflict(&replies[3]));
    let [StateEffect::Published { stamp, from: Epoch(1), epoch: Epoch(2), changes }] = &effects[..] else {
        panic!("{effects:?}");
    };
    assert_eq!(*stamp, mesh.state.catalog_stamp());
    assert_eq!(changes.iter().filter(|change| matches!(change, Change::Put(_))).count(), 5);
    assert_eq!(mesh.state.key_records().changed_since(before).unwrap()[0].len(), 4);
    let budgets = &mesh.state.catalog().budgets;
    assert_ne!(budgets["a.budget"].id, budgets["b.budget"].id);
}

#[test]
fn a_mint_advances_the_stamp_but_not_the_epoch_and_its_id_makes_one_key() {
    let mut mesh = Mesh::with(ACME);
    let before = mesh.state.catalog_stamp();
    mesh.mint("a", 1);
    assert_eq!((mesh.state.epoch(), mesh.state.history().records().count()), (Epoch(1), 1));
    assert!(mesh.state.catalog_stamp() > before);
    assert_eq!(mesh.key("a").issue().unwrap().stamp, mesh.state.catalog_stamp());
    assert_eq!(mesh.state.lost_state(&Name::mesh(), &mesh.hello()), None);
    let repeated = mesh.run(mesh.minting("b", 101)).reply;
    assert!(format!("{repeated:?}").contains("another key was minted with this ID"), "{repeated:?}");
    let decoded: ReplicatedState =
        wire::codec::decode_state(&wire::codec::encode_state(&mesh.state).unwrap()).unwrap();
    assert_eq!(decoded, mesh.state);
}

#[test]
fn a_key_that_comes_with_its_app_has_the_position_of_its_epoch() {
    let mut mesh = Mesh::with("tenants: [{name: new}, {name: acme}]\napps: [{tenant: acme, name: web}]");
    mesh.run(Command::RaiseLevel { to: 4 });
    let definition = KeyDefinition {
        name: "k".parse().unwrap(),
        fields: json!({"tenant": "new"}).as_object().unwrap().clone(),
        budget: None,
        expires: None,
        record: MintRecord { at: WallMs::default(), by: "ops".into(), request: None },
    };
    let current = mesh.state.catalog();
    let app = "default".parse::<Name>().unwrap();
    let complete = |tenant: &str, minted: Vec<Change>| {
        let tenant: base::TenantName = tenant.parse().unwrap();
        keys::with_owners(current, (&tenant, &app), None, minted).unwrap()
    };
    assert!(
        complete("acme", Vec::new()).is_empty(),
        "a key must not escape the budgets of its tenant's apps"
    );
    let command = mesh.command(complete("new", keys::mint(current, &definition, &secret(1)).unwrap()));
    mesh.run(command);
    let position = mesh.key("k").issue().map(|issue| issue.stamp.revision);
    assert_eq!(position, Some(Revision(mesh.revision)));
}

#[test]
fn no_minted_key_has_the_name_of_an_issuers_tokens() {
    let definition = KeyDefinition {
        name: "jwt.corp".parse().unwrap(),
        fields: json!({"tenant": "acme", "app": "web"}).as_object().unwrap().clone(),
        budget: None,
        expires: None,
        record: MintRecord { at: WallMs::default(), by: "ops".into(), request: None },
    };
    let faults = keys::mint(Mesh::with(ACME).state.catalog(), &definition, &secret(1)).unwrap_err();
    assert!(faults[0].what.contains("`jwt.`"), "{faults:?}");
}

#[test]
fn pruning_keeps_objects_of_the_api_and_refuses_to_strand_them() {
    let mut mesh = Mesh::with(ACME);
    mesh.mint("a", 1);
    mesh.apply("tenants: [{name: made, owner: api}, {name: written}]", false);
    assert_eq!(mesh.plan(ACME, true).changes, [Change::Remove(ObjectId::Tenant("written".parse().unwrap()))]);
    let faults = mesh.faults("tenants: [{name: written}]", true);
    assert!(
        faults.contains("key a: tenant: no tenant \"acme\"") && faults.contains("the API owns"),
        "{faults}"
    );
}

#[test]
fn a_file_changes_an_object_of_the_api_only_if_it_states_an_owner() {
    let mut mesh = Mesh::with(ACME);
    mesh.mint("a", 1);
    let key = |fields: &str| format!("keys: [{{name: a, tenant: acme, app: web, {fields}}}]");
    assert!(mesh.plan(&key("debug: false"), false).plan.is_empty());
    assert!(mesh.faults(&key("debug: true"), false).contains("the API owns key a; remove it from the file"));
    assert!(mesh.faults(&key("owner: api, secret: zzzzzzzzzzzzzzzzzzzzzz"), false).contains("keys rotate"));
    assert_eq!(mesh.apply(&key("owner: api, debug: true"), false), CommandReply::Done);
    assert!(mesh.key("a").debug && mesh.key("a").mint().is_some());
    assert!(
        mesh.plan(&key("owner: files, debug: true"), false).plan.to_string().contains("owner: api -> files")
    );
    assert_eq!(mesh.apply(&key("owner: files"), false), CommandReply::Changed(Epoch(2)));
    assert_eq!(mesh.state.catalog().owner(&id("a")), Owner::Files);
}

#[test]
fn an_apply_that_was_planned_before_a_mint_does_not_overwrite_it() {
    let mut mesh = Mesh::with(ACME);
    let files = [
        "keys: [{name: a, tenant: acme, app: web, secret: zzzzzzzzzzzzzzzzzzzzzz}]",
        "budgets: [{name: a.budget, tenant: acme, unit: usd, window: day, limit: 1}]",
    ];
    let planned = files.map(|text| mesh.command(mesh.plan(text, false).changes));
    mesh.mint("a", 1);
    for command in planned {
        assert!(is_conflict(&mesh.run(command).reply));
    }
}

#[test]
fn an_export_changes_nothing_here_and_moves_keys_with_their_owner_and_expiry() {
    let mut mesh = Mesh::with(ACME);
    mesh.mint("a", 1);
    mesh.run(mesh.rotating("a", 2));
    mesh.apply("keys: [{name: a, tenant: acme, app: web, owner: api, expires: 1970-01-02T00:00:00Z}]", false);
    let export = yaml::export(mesh.state.catalog()).to_string();
    assert!(mesh.plan(&export, true).plan.is_empty());
    let copy = Mesh::with(&export);
    assert_eq!(
        (copy.key("a").hash, copy.key("a").expires()),
        (secret(2).hash, Some(WallMs::from_millis(86_400_000)))
    );
    assert!(copy.state.catalog().is_minted(&ObjectId::Budget("a.budget".parse().unwrap())));
}

#[test]
fn a_rollback_keeps_an_app_of_the_api_that_a_minted_key_needs() {
    let mut mesh = Mesh::with("tenants: [{name: acme}]");
    mesh.apply(
        "apps: [{tenant: acme, name: web, owner: api}, {tenant: acme, name: idle, owner: api}]",
        false,
    );
    mesh.mint("kept", 1);
    assert_eq!(mesh.roll_back(1), CommandReply::Changed(Epoch(3)));
    let catalog = mesh.state.catalog();
    let owner =
        |app: &wire::catalog::App| catalog.owner(&ObjectId::App(app.tenant.clone(), app.name.clone()));
    let apps: Vec<_> = catalog.apps.values().map(|app| (app.name.as_str(), owner(app))).collect();
    assert_eq!(apps, [("web", Owner::Api)]);
}

#[test]
fn a_rollback_keeps_minted_keys_and_revives_no_secret() {
    let mut mesh = Mesh::with(ACME);
    let handed = "keys: [{name: h, tenant: acme, app: web, secret: zzzzzzzzzzzzzzzzzzzzzz, owner: api}]";
    mesh.apply(&format!("tenants: [{{name: other}}]\n{handed}"), false);
    mesh.mint("kept", 1);
    mesh.mint("deleted", 2);
    let stale = mesh.rotating("h", 4);
    assert_eq!(mesh.run(mesh.rotating("h", 3)).reply, CommandReply::Done);
    assert!(is_conflict(&mesh.run(stale).reply));
    assert_eq!(mesh.delete("deleted"), CommandReply::Done);
    let before = mesh.state.catalog().clone();
    assert_eq!(before.budgets.keys().map(Name::as_str).collect::<Vec<_>>(), ["kept.budget"]);

    assert_eq!(mesh.roll_back(1), CommandReply::Changed(Epoch(3)));
    let after = mesh.state.catalog();
    assert_eq!((after.tenants.len(), &after.keys, &after.budgets), (1, &before.keys, &before.budgets));
    assert_eq!(after.api_owned, before.api_owned);
    let revoked = mesh.state.revoked();
    assert_eq!(
        [b'z', 2, 1, 3].map(|byte| revoked.is_revoked(&KeyHash([byte; 32]))),
        [true, true, false, false]
    );
    let refused = mesh.roll_back(0);
    assert!(format!("{refused:?}").contains("a rollback keeps minted keys"), "{refused:?}");
}

#[test]
fn a_replaced_secret_does_not_outlive_its_expiry_and_a_key_minted_again_has_a_new_budget() {
    let mut mesh = Mesh::with(ACME);
    mesh.mint("a", 1);
    let at = WallMs::from_millis;
    let mut key = mesh.key("a").clone();
    key.edit_lifecycle(|lifecycle| lifecycle.expires = Some(at(5_000)));
    let until = |now, overlap_s| {
        let overlap = Duration::from_secs(overlap_s);
        let rotation = Rotation { at: at(now), overlap, expires: Some(at(99_000)), request: None };
        keys::rotate(&key, &secret(2), rotation).previous().map(|previous| previous.until.as_millis())
    };
    assert_eq!(
        [until(0, 2), until(0, 9), until(0, 0), until(6_000, 9)],
        [Some(2_000), Some(5_000), None, None]
    );

    let first = mesh.state.catalog().budgets["a.budget"].id;
    mesh.delete("a");
    mesh.mint("a", 3);
    assert_ne!(mesh.state.catalog().budgets["a.budget"].id, first);
}

#[test]
fn a_minted_key_inherits_no_spending_from_another_tenants_pruned_key() {
    let other = "tenants: [{name: beta}]\napps: [{tenant: beta, name: web}]\n\
                 keys: [{name: a, tenant: beta, app: web, secret: sk-0123456789abcdef0123456789}]\n\
                 budgets: [{name: a.budget, key: a, unit: usd, window: total, limit: 5}]\n";
    let mut mesh = Mesh::with(other);
    let of_other = mesh.state.catalog().budgets["a.budget"].id;
    mesh.apply(ACME, true);
    mesh.mint("a", 1);
    assert_ne!(mesh.state.catalog().budgets["a.budget"].id, of_other);
}

#[test]
fn recovery_revokes_a_minted_secret_that_an_edge_dropped_but_none_that_it_never_had() {
    let mut mesh = Mesh::with(ACME);
    mesh.mint("dropped", 1);
    mesh.mint("kept", 2);
    let stamp = mesh.state.catalog_stamp();
    mesh.mint("later", 3);
    let edge = EdgeKeys { stamp, confirmed: None, keys: [(secret(2).hash, false)].into() };
    let lost = edge.lost_revocations(mesh.state.history(), mesh.state.catalog(), &mesh.state.revoked());
    assert_eq!(lost, [secret(1).hash]);
}

#[test]
fn the_last_use_follows_receipts_by_the_minute_and_ends_with_the_key() {
    let mut mesh = Mesh::with(ACME);
    mesh.mint("a", 1);
    let edge: Name = "e1".parse().unwrap();
    let name: Name = "a".parse().unwrap();
    let region = "eu".parse().unwrap();
    let hello = mesh.hello();
    mesh.run(Command::Register(Registration { edge: edge.clone(), region, hello, issued: None }));
    for (first, (at, expected)) in (0..).zip([(1_000, 1_000), (60_999, 1_000), (61_000, 61_000), (5, 61_000)])
    {
        let blank =
            Receipt::blank(ReceiptKind::Call, RequestId(1), WallMs::from_millis(at), "eu".parse().unwrap());
        let receipts = vec![Receipt { tenant: "acme".parse().unwrap(), key: name.clone(), ..blank }];
        mesh.run(Command::Receipts {
            edge: edge.clone(),
            batch: ReceiptBatch { incarnation: Incarnation(1), first, receipts },
        });
        assert_eq!(mesh.state.key_records().last_use(&name), Some(WallMs::from_millis(expected)));
    }
    mesh.delete("a");
    assert_eq!(mesh.state.key_records().last_use(&name), None);
}

#[test]
fn a_tenants_admin_adds_objects_up_to_the_quota_and_can_always_rotate_and_revoke() {
    let mut mesh = Mesh::with(&ACME.replacen("acme", "acme, max_objects: 4", 1));
    assert_eq!(yaml::export(mesh.state.catalog())["tenants"][0]["max_objects"], 4);
    let of_file =
        |mesh: &Mesh, text: &str| mesh.denial(&mesh.plan(text, false).changes, SecretOrigin::Chosen);
    assert_eq!(mesh.denial(&changes(mesh.minting("a", 1)), SecretOrigin::Generated), "");
    mesh.mint("a", 1);
    let denial = mesh.denial(&changes(mesh.minting("b", 2)), SecretOrigin::Generated);
    assert!(
        denial.contains("would have 5 apps, keys, budgets and role bindings, and its quota is 4"),
        "{denial}"
    );
    assert_eq!(of_file(&mesh, "apps: [{tenant: acme, name: fourth}]"), "");
    let labels: Vec<String> = (0..32).map(|number| format!("l{number}: {}", "x".repeat(128))).collect();
    let large = format!("apps: [{{tenant: acme, name: large, labels: {{{}}}}}]", labels.join(", "));
    assert!(of_file(&mesh, &large).contains("bytes of objects, and its quota is 4096"));

    mesh.apply("tenants: [{name: acme, max_objects: 0}]", false);
    assert_eq!(mesh.denial(&changes(mesh.rotating("a", 3)), SecretOrigin::Generated), "");
    assert_eq!(of_file(&mesh, "keys: [{name: a, tenant: acme, app: web, owner: api, revoked: true}]"), "");
}

#[test]
fn the_budget_of_a_moved_key_counts_for_its_new_tenant() {
    let mut mesh = Mesh::with(&ACME.replacen("acme", "acme, max_objects: 3", 1));
    mesh.mint("a", 1);
    mesh.apply("tenants: [{name: beta}]\napps: [{tenant: beta, name: web}]", false);
    mesh.apply("keys: [{name: a, tenant: beta, app: web, owner: api}]", false);
    let rebuilt = IndexedCatalog::default().successor(mesh.state.catalog().clone());
    assert_eq!(*mesh.state.indexed_catalog(), rebuilt);
    assert_eq!(mesh.denial(&changes(mesh.minting("b", 2)), SecretOrigin::Generated), "");
}

#[test]
fn recovery_takes_an_earlier_expiry_from_an_edge_unless_the_key_changed_since() {
    let mut mesh = Mesh::with(ACME);
    let expiring = |name: &str, day: u8| {
        format!(
            "keys: [{{name: {name}, tenant: acme, app: web, owner: api, expires: 1970-01-0{day}T00:00:00Z}}]"
        )
    };
    for (name, number) in [("shortened", 1), ("extended", 2), ("earlier", 3)] {
        mesh.mint(name, number);
    }
    mesh.apply(&expiring("earlier", 2), false);
    let stamp = mesh.state.catalog_stamp();
    mesh.apply(&expiring("extended", 9), false);
    let day = |number: u64| WallMs::from_millis((number - 1) * 86_400_000);
    let state = &mesh.state;
    let reported = std::collections::BTreeMap::from([1, 2, 3].map(|number| (secret(number).hash, day(5))));
    let lost = keys::lost_expiries((stamp, &reported), state.catalog(), state.history(), state.key_records());
    assert_eq!(lost, [(secret(1).hash, day(5))]);

    let step = RecoveryCommand { edge: Name::mesh(), era: state.era(), step: RecoveryStep::Expire(lost) };
    mesh.run(Command::Recover(step));
    let expiries = ["shortened", "extended", "earlier"].map(|name| mesh.key(name).expires());
    assert_eq!(expiries, [5, 9, 2].map(|number| Some(day(number))));
}

#[test]
fn a_restore_can_end_both_secrets_of_every_minted_key_and_leaves_those_of_files() {
    let of_files = "keys: [{name: f, tenant: acme, app: web, secret: zzzzzzzzzzzzzzzzzzzzzz}]";
    let mut mesh = Mesh::with(&format!("{ACME}{of_files}"));
    mesh.mint("a", 1);
    mesh.run(mesh.rotating("a", 2));
    let at = WallMs::from_millis(1_000);
    assert_eq!(mesh.state.expire_minted_keys(at), 1);
    assert_eq!((mesh.key("a").expires(), mesh.key("a").previous().unwrap().until), (Some(at), at));
    assert_eq!(mesh.key("f").expires(), None);
}

#[test]
fn a_rotation_records_its_overlap_and_an_older_export_is_told_the_fix() {
    let mut mesh = Mesh::with(ACME);
    mesh.mint("ci", 1);
    let text = yaml::export(mesh.state.catalog()).to_string();
    let record = mesh.run(mesh.rotating("ci", 2)).records[0].record().unwrap();
    let overlap = record.changes[0].fields.iter().find(|field| field.field == "state.overlap_until").unwrap();
    assert_eq!((&overlap.old, &overlap.new), (&json!(null), &json!("1970-01-01T00:00:09Z")));

    mesh.run(mesh.rotating("ci", 3));
    let source = SourceFile { name: "f".into(), text };
    let hash = |_secret: &[u8]| KeyHash([0; 32]);
    let faults = yaml::read(&[source], mesh.state.catalog(), &mesh.state.revoked(), &hash).unwrap_err();
    assert!(faults[0].to_string().contains("to keep the key's current secret"), "{}", faults[0]);
}
