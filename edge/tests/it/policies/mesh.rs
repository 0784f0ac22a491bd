//! An edge with the model `own` at a replica, and the model `other` at a provider abroad.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use base::{Amount, BudgetId, ModelName, Unit};
use central_core::yaml::{self, SourceFile};
use runtime::{AbortOnDrop, Host};
use serde_json::{Value, json};
use test_kit::fixtures;
use wire::catalog::rollout::{CanaryRollout, CheckSettings};
use wire::catalog::{Budget, BudgetScope, Catalog, Change, Operation, Window};

use super::PROMPT;
use super::callers::CallerKind;
use super::entries::{Entry, Family};
use super::rows::{Naming, Path, Policy};
use super::upstream::RecordingServer;
use crate::stage::{compile_detectors, until};
use crate::world::TestEdge;

pub(super) struct PolicyEdge {
    pub(super) world: TestEdge,
    pub(super) own: RecordingServer,
    pub(super) other: RecordingServer,
    pub(super) path: Path,
    pub(super) naming: Naming,
    pub(super) caller: CallerKind,
    family: Family,
    /// The region's other edges.
    siblings: Vec<TestEdge>,
    /// The edge of a second region. With it, `other` has a replica in each region and no provider.
    abroad: Option<TestEdge>,
    _central: Vec<AbortOnDrop<()>>,
}

impl PolicyEdge {
    pub(super) async fn start(family: Family, path: Path) -> Self {
        Box::pin(Self::start_for(CallerKind::Key, family, path)).await
    }

    /// The region has three edges for every caller but an ordinary key.
    pub(super) async fn start_for(caller: CallerKind, family: Family, path: Path) -> Self {
        compile_detectors();
        let own = RecordingServer::start().await;
        let other = RecordingServer::start().await;
        let count = if caller == CallerKind::Key { 1 } else { 3 };
        let mut siblings = start_region(count).await;
        let mut edge = Self {
            _central: siblings.iter().map(|one| one.fund_all(&budgets())).collect(),
            world: siblings.remove(0),
            siblings,
            caller: CallerKind::Key,
            own,
            other,
            path,
            naming: Naming::Configured,
            family,
            abroad: None,
        };
        edge.apply(Policy::None, |_config| {}).await;
        let first = Entry::all().into_iter().find(|entry| entry.family() == family).unwrap();
        for index in 0..count {
            edge.world.install_provider_keys().await;
            let text = format!("warm {index}");
            until(async || {
                edge.send_text(first, Policy::None, &text, None).await;
                edge.other.received(&text).pop()
            })
            .await;
            edge.use_next_edge();
        }
        if caller == CallerKind::Key {
            return edge;
        }
        edge.caller = caller;
        edge.apply(Policy::None, |_config| {}).await;
        for one in edge.siblings.iter().chain([&edge.world]) {
            one.install_provider_keys().await;
        }
        edge
    }

    /// Sends the following requests to the region's next edge.
    pub(super) fn use_next_edge(&mut self) {
        for sibling in &mut self.siblings {
            std::mem::swap(&mut self.world, sibling);
        }
    }

    /// The server `own` is the replica here, and the server `other` the one abroad.
    pub(super) async fn start_in_two_regions() -> Self {
        compile_detectors();
        let host = Host::real();
        let authority =
            mesh::pki::create_authority(&host, &"test".parse().unwrap(), Duration::from_secs(3_600)).unwrap();
        let world = TestEdge::join(&authority, "here", Catalog::default(), |_config, _catalog| {}).await;
        let abroad = TestEdge::join(&authority, "abroad", Catalog::default(), |_config, _catalog| {}).await;
        for one in [&world, &abroad] {
            one.host.formats().raise(base::level::NEWEST_LEVEL);
            one.edge.snapshots.install_nodes(vec![world.address.clone(), abroad.address.clone()]);
        }
        let own = RecordingServer::start().await;
        let other = RecordingServer::start().await;
        let path = Path::Named;
        let family = Family::Openai;
        let abroad = Some(abroad);
        let edge = Self {
            _central: vec![world.fund_all(&budgets())],
            siblings: Vec::new(),
            caller: CallerKind::Key,
            world,
            own,
            other,
            path,
            naming: Naming::Configured,
            family,
            abroad,
        };
        edge.apply(Policy::None, |_config| {}).await;
        until(async || edge.world.reaches("abroad").then_some(())).await;
        edge
    }

    /// Replaces the configuration by that of the path and `policy`, as `adjust` leaves its objects.
    pub(super) async fn apply(&self, policy: Policy, adjust: fn(&mut Value)) {
        let mut config = self.objects();
        self.path.configure(&mut config);
        policy.configure(self.path, &mut config);
        adjust(&mut config);
        if self.naming == Naming::Dated {
            config["front"] =
                config["front"].to_string().replace("\"other\"", "\"any-other-2026-01-01\"").parse().unwrap();
        }
        let mut catalog = self.read(&config);
        self.add_wildcard(&mut catalog);
        self.caller.configure(&mut catalog);
        let [spent, of_own, copies] = budgets();
        let spent = policy.spent_budget().map(|scope| Budget { scope, ..spent });
        for budget in
            [spent, (self.path == Path::Downgrade).then_some(of_own), Some(copies)].into_iter().flatten()
        {
            catalog.budgets.insert(budget.name.clone(), budget);
        }
        if self.path == Path::Canary {
            Arc::make_mut(&mut catalog.models.get_mut("own").unwrap().policy).rollouts =
                vec![Arc::new(rollout())];
        }
        for world in self.abroad.iter().chain(&self.siblings).chain([&self.world]) {
            world.install(world.edge.snapshots.load().stamp().revision.0 + 1, catalog.clone()).await;
            world.edge.pools_installed().await;
        }
    }

    fn add_wildcard(&self, catalog: &mut Catalog) {
        use wire::catalog::policy::listing::{ModelFacts, StoredFacts};
        let mut all = catalog.models.get("other").unwrap().clone();
        let policy = Arc::make_mut(&mut all.policy);
        match self.naming {
            Naming::Configured => return,
            Naming::Short => drop(catalog.models.remove(&all.name)),
            Naming::Dated => policy.audience.0.clear(),
        }
        let models = [("other".to_owned(), ModelFacts::default())].into();
        policy.registry.catalogue.stored = Some(Arc::new(StoredFacts { models, ..StoredFacts::default() }));
        policy.registry.catalogue.short_names = true;
        all.name = "any-*".parse().unwrap();
        all.upstream_model = Some("*".to_owned());
        catalog.models.insert(all.name.clone(), all);
    }

    /// The objects that paths and policies edit.
    fn objects(&self) -> Value {
        let mut own = self.model("own", "0.000001");
        let mut other = self.model("other", "0.000002");
        own["replicas"] =
            json!([{"name": "a", "region": "here", "url": self.own.url, "tags": {"zone": "safe"}}]);
        own["quality"] = json!(90);
        if self.abroad.is_some() {
            other["replicas"] =
                json!([own["replicas"][0], {"name": "b", "region": "abroad", "url": self.other.url}]);
        } else {
            other["provider"] = json!("vendor");
        }
        json!({
            "own": own,
            "other": other,
            "front": {"name": "front", "targets": ["own"]},
            "wrapper": {"name": "other", "targets": ["other"]},
            "key": {"name": "k", "tenant": "acme", "app": "web", "secret": "x".repeat(40)},
            "tenant": {
                "name": "acme", "allow_shadow": true, "idempotency_fallback": "local",
                "mcp": {"tools": ["*/*"]}, "provider_tools": ["mcp", "web"],
            },
        })
    }

    fn model(&self, name: &str, per_call: &str) -> Value {
        let price = json!({"input": 0, "output": 0, "call": per_call});
        match self.family {
            Family::Openai => {
                let operations: Vec<_> = Operation::ALL
                    .into_iter()
                    .filter(|one| one.openai_path().is_some() || *one == Operation::Extension)
                    .collect();
                json!({"name": name, "dialect": "openai", "operations": operations, "price": price, "context": 9000, "output_cap": 64, "response": {"embedding_space": "one"}})
            }
            Family::Responses => {
                json!({"name": name, "dialect": "responses", "price": price, "context": 9000, "output_cap": 64})
            }
            Family::Tensors => {
                let tensor = |name| json!([{"name": name, "datatype": "BYTES", "shape": [1]}]);
                json!({
                    "name": name, "dialect": "triton", "price": price,
                    "schema": {"inputs": tensor("IN"), "outputs": tensor("OUT")},
                    "tensors": {"inputs": {"IN": {"parameter": "text"}}, "outputs": {"label": "OUT"}},
                })
            }
            Family::Passthrough => {
                let paths = json!([{"methods": ["POST"], "path": "/v1/ocr", "price": per_call}]);
                json!({"name": name, "dialect": "openai", "tenants": ["acme"], "passthrough": {"paths": paths}})
            }
            Family::Mcp => {
                json!({"name": name, "dialect": "mcp", "mcp": {"approval": "any", "default_price": per_call}})
            }
        }
    }

    fn read(&self, config: &Value) -> Catalog {
        let list =
            |names: &[&str]| names.iter().filter_map(|name| config.get(name)).cloned().collect::<Value>();
        let guardrail = |action| json!({"name": action, "rules": [{"name": "mail", "detect": "email", "action": action}]});
        let guardrails: Value =
            ["mask", "block"].map(guardrail).into_iter().chain(config.get("guard").cloned()).collect();
        let file = json!({
            "providers": [{
                "name": "vendor", "dialect": config["other"]["dialect"], "base_url": self.other.url,
                "credential": "secret", "region": "abroad", "direct": ["here"],
            }],
            "models": list(&["own", "other", "wildcard"]),
            "routes": list(if matches!(self.family, Family::Mcp | Family::Passthrough) { &[] } else { &["front", "wrapper"] }),
            "tenants": [config["tenant"], {"name": "stranger"}],
            "apps": [{"tenant": "acme", "name": "web"}],
            "keys": [config["key"]],
            "guardrails": guardrails,
            "prompts": [{"name": "house", "current": 1, "versions": {"1": PROMPT}}],
        });
        let files = [SourceFile { name: "test".into(), text: file.to_string() }];
        let mut catalog = Catalog::default();
        let parsed =
            yaml::read(&files, &catalog, &BTreeSet::new(), &|_secret| fixtures::hash("sk-test")).unwrap();
        parsed.objects.into_iter().for_each(|object| catalog.apply(Change::Put(object)));
        catalog
    }
}

/// Up to three edges of the region `here`, which know each other.
async fn start_region(count: usize) -> Vec<TestEdge> {
    let lifetime = Duration::from_secs(3_600);
    let authority = mesh::pki::create_authority(&Host::real(), &"test".parse().unwrap(), lifetime).unwrap();
    let mut edges = Vec::new();
    for name in ["here", "here/2", "here/3"].into_iter().take(count) {
        let host = Host::real();
        host.formats().raise(base::level::NEWEST_LEVEL);
        edges.push(
            TestEdge::join_on(host, &authority, name, Catalog::default(), |_config, _catalog| {}).await,
        );
    }
    for one in &edges {
        one.edge.snapshots.install_nodes(edges.iter().map(|one| one.address.clone()).collect());
    }
    edges
}

/// A spent budget whose scope a policy sets, a spent one of `own`, and an ample one for shadow copies.
fn budgets() -> [Budget; 3] {
    let name = |name: &str| name.parse::<ModelName>().unwrap();
    [
        (1, 1, BudgetScope::Model(None, name("other"))),
        (2, 1, BudgetScope::Model(None, name("own"))),
        (3, 1 << 40, BudgetScope::Shadow(name("other"))),
    ]
    .map(|(id, limit, scope)| Budget {
        id: BudgetId(id),
        scope,
        limit: Amount(limit),
        window: Window::Total,
        ..fixtures::budget(&format!("b{id}"), Unit::NanoUsd)
    })
}

fn rollout() -> CanaryRollout {
    CanaryRollout {
        name: "next".parse().unwrap(),
        seed: 7,
        canary: "other".parse().unwrap(),
        scope: None,
        tenants: vec!["acme".parse().unwrap()],
        share: 0,
        period: 0,
        is_promoted: false,
        checks: CheckSettings { is_observe_only: true, ..CheckSettings::default() },
    }
}
