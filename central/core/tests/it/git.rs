//! The export for version control, partial rollbacks, and a region's new name.

#![expect(clippy::unwrap_used, reason = "test helpers panic on failure")]

use base::{Epoch, KeyHash, Revision, WallMs};
use central_core::catalog::rename::RegionRename;
use central_core::plan::revert::{self, RollbackScope};
use central_core::plan::{PlanContext, ResolvedChange, minimal, resolve};
use central_core::yaml::{self, SourceFile};
use central_core::{
    CatalogChange, Command, CommandEntry, CommandReply, LogMs, ReplicatedState, SealedSecret,
};
use proptest::prelude::*;
use serde_json::{Value, json};
use wire::catalog::{Change, ObjectKind};

const SERVING: &str = "
providers: [{name: openai, preset: openai}]
models: [{name: 'openai/*', provider: openai, short_names: true}]
routes: [{name: chat, targets: [gpt-5-mini]}]
";

const TEAM: &str = "
tenants: [{name: team, owner: api}]
apps: [{tenant: team, name: default, owner: api}]
keys: [{name: minted, tenant: team, secret: aaaaaaaaaaaaaaaaaaaaaaaa, owner: api}]
budgets: [{name: team, tenant: team, unit: usd, window: month, limit: 5, owner: api}]
";

/// Changes that apply after [`SERVING`] in any order.
const CHANGES: [&str; 12] = [
    "providers: [{name: a, preset: anthropic}]\nmodels: [{name: 'a/*', provider: a}]",
    "providers: [{name: g, preset: groq, request: {remove: [store]}, limits: {requests_per_min: 60}}]",
    "providers: [{name: plain, base_url: 'https://example.com', default_prices: {unlisted: none}}]",
    "models: [{name: o3, provider: openai, price: {input: 1, output: 3}}]",
    "models: [{name: gpt-5, provider: openai, output_cap: 100, operations: [chat]}]",
    "models: [{name: own, preset: vllm, replicas: [{url: 'http://10.0.0.1', region: eu}]}]",
    "models: [{name: own, preset: ollama, context: 900, output_cap: 9, replicas: [{url: 'http://10.0.0.1', region: eu}]}]",
    "routes: [{name: chat, strategy: weighted, targets: [{model: gpt-5-mini, weight: 3}, gpt-5-nano]}]",
    "tenants: [{name: t, weight: 2, residency: [eu], labels: {limit: '5'}}]",
    "tenants: [{name: t}]\nkeys: [{name: k, tenant: t, secret: bbbbbbbbbbbbbbbbbbbbbbbb, paused: true}]",
    "budgets: [{name: b, provider: openai, unit: usd, window: day, limit: 0.5}]",
    "guardrails: [{name: pii, rules: [{name: email, detect: email, action: mask}]}]",
];

#[derive(Default)]
struct Mesh {
    state: ReplicatedState,
    revision: u64,
}

impl Mesh {
    /// Each text is one epoch.
    fn with(texts: &[&str]) -> Self {
        let mut mesh = Self::default();
        mesh.run(Command::RaiseLevel { to: wire::LEVEL });
        texts.iter().for_each(|text| mesh.apply(text, false));
        mesh
    }

    fn run(&mut self, command: Command) -> CommandReply {
        self.revision += 1;
        let entry = CommandEntry { at: WallMs::from_millis(self.revision), clock: LogMs(0), command };
        self.state.apply(Revision(self.revision), &entry).reply
    }

    fn context(&self) -> PlanContext {
        PlanContext {
            level: wire::LEVEL,
            sealed: self.state.credentials().keys().cloned().collect(),
            renamed_regions: self.state.renamed_regions().clone(),
            ..PlanContext::default()
        }
    }

    fn plan(&self, text: &str, prune: bool) -> ResolvedChange {
        let source = SourceFile { name: "f".into(), text: format!("{text}\n") };
        let hash =
            |secret: &[u8]| KeyHash::of_digest(ring::digest::digest(&ring::digest::SHA256, secret).as_ref());
        let parsed = yaml::read(&[source], self.state.catalog(), &self.state.revoked(), &hash).unwrap();
        let planned = resolve(self.state.catalog(), parsed, prune, &self.context());
        assert_eq!(planned.faults, [], "{text}");
        planned
    }

    fn change(&self, changes: Vec<Change>) -> CatalogChange {
        let base = self.state.epoch();
        CatalogChange { base, changes, credentials: Vec::new(), by: "ops".into(), note: String::new() }
    }

    fn apply(&mut self, text: &str, prune: bool) {
        let planned = self.plan(text, prune);
        let sealed = SealedSecret { key: 1, nonce: [0; 12], ciphertext: Vec::new(), vault: None };
        let credentials = planned.credentials.into_iter().map(|one| (one.of, sealed.clone())).collect();
        let change = CatalogChange { credentials, ..self.change(planned.changes) };
        let reply = self.run(Command::ChangeCatalog(change));
        assert!(!matches!(reply, CommandReply::Refused(_)), "{reply:?}");
    }

    fn export(&self) -> Value {
        minimal::export(self.state.catalog(), wire::LEVEL)
    }

    fn roll_back(&mut self, to: u64) -> CommandReply {
        self.run(Command::Rollback { base: self.state.epoch(), to: Epoch(to), by: "ops".into() })
    }

    fn revert(&mut self, scope: &RollbackScope, to: u64) -> Result<(), String> {
        let current = self.state.catalog();
        let content = revert::reverted(self.state.history(), current, (scope, Epoch(to)), &self.context());
        let change = self.change(current.changes_to(&content.map_err(|why| why.to_string())?));
        match self.run(Command::Revert(Box::new((Epoch(to), change)))) {
            CommandReply::Changed(_) => Ok(()),
            other => Err(format!("{other:?}")),
        }
    }

    fn undo(&mut self, epoch: u64) -> Result<(), String> {
        self.revert(&RollbackScope::Change, epoch - 1)
    }

    fn rename(&mut self, from: &str, to: &str) -> CommandReply {
        let rename = RegionRename { from: from.parse().unwrap(), to: to.parse().unwrap() };
        self.run(Command::RenameRegion(Box::new((rename, "ops".into()))))
    }
}

#[test]
fn an_export_has_what_was_typed_and_no_minted_key() {
    let typed = yaml::json(&settings::yaml(SERVING).unwrap()).unwrap();
    assert_eq!(Mesh::with(&[SERVING]).export(), typed);
    let export = Mesh::with(&[TEAM]).export();
    assert_eq!(export["tenants"], json!([{"name": "team", "owner": "api"}]));
    assert_eq!(export.get("keys"), None);
}

#[test]
fn the_export_of_every_released_setting_applies_with_no_change() {
    let mesh = Mesh::with(&[
        include_str!("../../../../tests/compat/level-2/catalog.yaml"),
        include_str!("../../../../tests/compat/level-3/catalog.yaml"),
    ]);
    let export = mesh.export().to_string();
    assert_eq!(mesh.plan(&export, true).plan.steps, []);
    assert!(export.len() < yaml::export(mesh.state.catalog()).to_string().len());
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(3))]

    #[test]
    fn an_export_changes_nothing_and_gives_a_new_mesh_the_same_settings(
        changes in proptest::collection::vec(proptest::sample::select(CHANGES.to_vec()), 3..10),
    ) {
        let mut mesh = Mesh::with(&[SERVING]);
        changes.iter().for_each(|text| mesh.apply(text, false));
        let export = mesh.export().to_string();
        prop_assert_eq!(mesh.plan(&export, true).plan.steps, []);
        prop_assert!(!export.contains("catalogue_date"), "{}", export);
        let copy = Mesh::with(&[export.as_str()]);
        prop_assert_eq!(yaml::export(copy.state.catalog()), yaml::export(mesh.state.catalog()));
    }
}

#[test]
fn a_rollback_keeps_a_later_team_with_its_key_and_its_budget() {
    let mut mesh = Mesh::with(&[SERVING, "routes: [{name: chat, targets: [o3]}]", TEAM]);
    let before = mesh.state.catalog().clone();
    assert_eq!(mesh.roll_back(1), CommandReply::Changed(Epoch(4)));
    let changed: Vec<_> =
        before.changes_to(mesh.state.catalog()).iter().map(|one| one.id().to_string()).collect();
    assert_eq!(changed, ["route chat"]);
}

#[test]
fn undoing_a_change_keeps_later_fields_and_refuses_one_that_changed_again() {
    let mut mesh = Mesh::with(&[
        "tenants: [{name: a}]",
        "tenants: [{name: a, limits: {streams: 1}}, {name: b}]",
        "tenants: [{name: a, limits: {streams: 1, concurrency: 2}}, {name: c}]",
        "tenants: [{name: a, limits: {streams: 1, concurrency: 3}}]",
    ]);
    let conflict = mesh.undo(3).unwrap_err();
    assert!(
        conflict.contains("limits.concurrency") && conflict.contains("--object tenant/a --to 2"),
        "{conflict}"
    );
    mesh.undo(2).unwrap();
    assert_eq!(
        mesh.export(),
        json!({"tenants": [{"name": "a", "limits": {"concurrency": 3}}, {"name": "c"}]})
    );
    assert!(mesh.undo(9).unwrap_err().contains("not retained"));
}

#[test]
fn a_partial_rollback_leaves_no_broken_reference() {
    let mut mesh = Mesh::with(&["tenants: [{name: a}]", "apps: [{tenant: a, name: web}]"]);
    assert!(mesh.undo(1).unwrap_err().contains("app a/web"));
}

#[test]
fn undoing_a_deletion_gives_a_tenant_its_budget_and_its_spending_back() {
    let mut mesh = Mesh::with(&[
        "tenants: [{name: a}]\nbudgets: [{name: a, tenant: a, unit: usd, window: day, limit: 1}]",
    ]);
    let before = mesh.state.catalog().clone();
    mesh.apply("tenants: [{name: b}]", true);
    mesh.undo(2).unwrap();
    assert_eq!(before.changes_to(mesh.state.catalog()), []);
}

#[test]
fn one_object_returns_to_its_previous_version_without_its_replaced_secret() {
    let mut mesh = Mesh::with(&[
        "keys: [{name: k, secret: aaaaaaaaaaaaaaaaaaaaaaaa}]",
        "keys: [{name: k, secret: bbbbbbbbbbbbbbbbbbbbbbbb, debug: true}]",
        "tenants: [{name: later}]",
    ]);
    let id = ObjectKind::Key.id("k").unwrap();
    let hash = mesh.state.catalog().keys["k"].hash;
    assert_eq!(revert::previous_epoch(mesh.state.history(), mesh.state.catalog(), &id), Some(Epoch(1)));
    mesh.revert(&RollbackScope::Object(id), 1).unwrap();
    let catalog = mesh.state.catalog();
    assert_eq!((catalog.keys["k"].debug, catalog.keys["k"].hash, catalog.tenants.len()), (false, hash, 2));
}

#[test]
fn a_renamed_region_returns_neither_by_a_rollback_nor_by_an_old_file() {
    let text = "
regions: [{name: first, at: [50, 8]}]
tenants: [{name: t, residency: [first, us], content_log: {regions: [first]}}]
providers: [{name: p, base_url: 'https://example.com', region: first, direct: [first, us]}]
models:
  - {name: own, replicas: [{url: 'http://10.0.0.1', region: first}]}
  - name: placed
    serving: {placement: {weights_gb: 1, cache_gb: 1, regions: [first], per_region: {first: {min_replicas: 1}}}}
";
    let expected = Mesh::with(&[text.replace("first", "west").as_str()]).export();
    let mut mesh = Mesh::with(&[text, "tenants: [{name: t, residency: [first]}]"]);
    let site = mesh.state.regions().ids.region(&"first".parse().unwrap());
    assert_eq!(mesh.rename("first", "eu"), CommandReply::Changed(Epoch(3)));
    assert_eq!(mesh.rename("first", "eu"), CommandReply::Unchanged(Epoch(3)));
    mesh.rename("eu", "west");
    assert_eq!(mesh.state.regions().ids.region(&"west".parse().unwrap()), site);
    mesh.roll_back(1);
    assert_eq!(mesh.export(), expected);
    let plan = mesh.plan(text, true).plan;
    assert!(plan.is_empty() && plan.to_string().contains("first was renamed, and is read as west"), "{plan}");
}
