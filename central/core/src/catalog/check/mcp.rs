//! Checks MCP servers. They are models, but clients reach them only at `/mcp`, and no call is sent to them twice.

use base::ModelName;
use mcp::ServerName;
use wire::catalog::policy::VerificationPolicy;
use wire::catalog::policy::mcp::McpTokenUse;
use wire::catalog::{Auth, Dialect, Model, ObjectId, Operation, Route, Tenant};

use super::Checker;

/// Every edge fetches the lists of every server.
const MAX_SERVERS: usize = 256;

impl Checker<'_> {
    pub(super) fn mcp_servers(&mut self) {
        let catalog = self.catalog;
        let mut servers = 0_usize;
        for model in catalog.models.values() {
            let id = ObjectId::Model(model.name.clone());
            if model.dialect == Dialect::Mcp {
                servers += 1;
                self.mcp_server(&id, model, servers);
            } else if model.policy.mcp.is_some() || model.operations.contains(&Operation::Mcp) {
                self.add(&id, "dialect", "must be `mcp` for a model with the field or the operation `mcp`");
            }
            self.passthrough(&id, model);
            self.refuse_servers(&id, "shadow.model", model.policy.shadow.iter().map(|shadow| &shadow.model));
            self.refuse_servers(&id, "lora.base", model.policy.lora.iter().map(|lora| &lora.base));
        }
        if servers == 0 && catalog.models.values().all(|model| model.policy.is_inference()) {
            return;
        }
        for group in catalog.groups.values() {
            self.refuse_servers(&ObjectId::Group(group.name.clone()), "models", &group.models);
        }
        catalog.routes.values().for_each(|route| self.mcp_targets(route));
    }

    /// `ordinal` counts the servers from 1.
    fn mcp_server(&mut self, id: &ObjectId, model: &Model, ordinal: usize) {
        if ordinal == MAX_SERVERS + 1 {
            self.add(id, "dialect", format!("a mesh may have {MAX_SERVERS} MCP servers; remove one"));
        }
        if let Err(error) = model.name.as_str().parse::<ServerName>() {
            self.add(id, "name", format!("{error}, because it prefixes the names of MCP tools"));
        }
        if model.price.is_some() {
            self.add(id, "price", "does not apply to an MCP server; set `mcp.default_price` or `mcp.prices`");
        }
        self.mcp_token_exchange(id, model);
        self.refuse_inference_settings(id, model, "an MCP server");
    }

    /// `kind` names the model in the errors.
    pub(super) fn refuse_inference_settings(&mut self, id: &ObjectId, model: &Model, kind: &str) {
        let policy = &model.policy;
        let unsupported = [
            ("lora", policy.lora.is_some()),
            ("shadow", policy.shadow.is_some()),
            ("registration", policy.registration.is_some()),
            ("serving.placement", model.serving.placement.is_some()),
            ("verify", policy.verification != VerificationPolicy::default()),
            ("batching", policy.inference.batching.is_some()),
        ];
        for (field, _is_set) in unsupported.into_iter().filter(|(_field, is_set)| *is_set) {
            self.add(id, field, format!("does not apply to {kind}; leave it out"));
        }
    }

    fn mcp_token_exchange(&mut self, id: &ObjectId, model: &Model) {
        let usage = model.policy.mcp.as_ref().and_then(|server| server.forward.as_ref()?.token);
        let provider = model.provider.as_ref().and_then(|name| self.catalog.providers.get(name));
        let has_client = model.replicas.is_empty()
            && provider.is_some_and(|provider| matches!(provider.auth, Auth::Oauth2(_)));
        if usage.is_some_and(|usage| usage != McpTokenUse::Unchanged) && !has_client {
            let why = "needs a `provider` with `auth: {scheme: oauth2, token_url: URL}`, and no replicas";
            self.add(id, "mcp.forward.token", why);
        }
    }

    fn mcp_targets(&mut self, route: &Route) {
        let id = ObjectId::Route(route.name.clone());
        self.refuse_servers(&id, "targets", route.targets.iter().map(|target| &target.model));
        self.refuse_servers(&id, "last_resort", &route.last_resort);
        self.refuse_servers(&id, "shadow.model", route.policy.shadow.iter().map(|shadow| &shadow.model));
        for (path, rule) in route.policy.rules.with_paths() {
            self.refuse_servers(
                &id,
                &format!("{path}.targets"),
                rule.targets.iter().map(|target| &target.model),
            );
        }
    }

    pub(super) fn mcp_substitutes(&mut self, tenant: &Tenant) {
        for (name, with) in &tenant.policy.substitutes {
            self.refuse_servers(
                &ObjectId::Tenant(tenant.name.clone()),
                "substitutes",
                with.models.iter().chain([name]),
            );
        }
    }

    fn refuse_servers<'n>(
        &mut self,
        id: &ObjectId,
        field: &str,
        names: impl IntoIterator<Item = &'n ModelName>,
    ) {
        for name in names {
            if self.catalog.models.get(name).is_some_and(|model| model.policy.passthrough.is_some()) {
                self.add(
                    id,
                    field,
                    format!("{name:?} is a passthrough route, which has its own path; remove it here"),
                );
            }
            if self.catalog.models.get(name).is_some_and(|model| model.dialect == Dialect::Mcp) {
                self.add(
                    id,
                    field,
                    format!("{name:?} is an MCP server, which clients reach only at /mcp; remove it here"),
                );
            }
        }
    }
}
