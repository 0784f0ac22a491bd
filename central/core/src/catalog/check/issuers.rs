//! Consistency checks of issuers.

use std::collections::BTreeSet;

use wire::catalog::ObjectId;
use wire::catalog::issuer::{AppChoice, ClientMapping, Issuer, KeySource};

use super::{Checker, unknown_name_message};

const MAX_ISSUERS: usize = 256;
const MAX_MAPPINGS: usize = 256;
const MAX_TENANTS: usize = 4_096;
const MAX_DENIED: usize = 4_096;
/// Maximum number of audiences, of scopes, and of one mapping's claims.
const MAX_SHORT_LIST: usize = 32;

impl Checker<'_> {
    pub(super) fn issuer(&mut self, issuer: &Issuer) {
        let id = ObjectId::Issuer(issuer.name.clone());
        let issuers = &self.catalog.issuers;
        if issuers.len() > MAX_ISSUERS {
            return self.add(&id, "name", format!("a mesh may have at most {MAX_ISSUERS} issuers"));
        }
        if issuer.key_name().is_none() {
            self.add(&id, "name", "may have at most 59 characters");
        }
        if let Some(other) =
            issuers.values().find(|other| other.url == issuer.url && other.name != issuer.name)
        {
            let message =
                format!("issuer {} has the same `url`; merge their `clients` and `sign_in`", other.name);
            self.add(&id, "url", message);
        }
        self.issuer_keys(&id, issuer);
        self.issuer_audiences(&id, issuer);
        self.at_most(&id, "clients", issuer.clients.len(), MAX_MAPPINGS);
        self.at_most(&id, "deny.subjects", issuer.deny.subjects.len(), MAX_DENIED);
        self.at_most(&id, "deny.token_ids", issuer.deny.token_ids.len(), MAX_DENIED);
        let mut names = BTreeSet::new();
        let mut matches_all = false;
        for (at, mapping) in issuer.clients.iter().enumerate() {
            if !names.insert(&mapping.name) {
                self.add(&id, format!("clients[{at}].name"), "another mapping has this name");
            }
            if std::mem::replace(&mut matches_all, mapping.claims.is_empty()) {
                let message =
                    "never applies, because the mapping before it has no `claims`; put that one last";
                self.add(&id, format!("clients[{at}]"), message);
            }
            self.client_mapping(&id, &format!("clients[{at}]"), mapping);
        }
    }

    fn issuer_keys(&mut self, id: &ObjectId, issuer: &Issuer) {
        let fetched = match &issuer.key_source {
            KeySource::Discovery => Some(("url", &issuer.url)),
            KeySource::Url(url) => Some(("jwks_url", url)),
            KeySource::Inline(_) => None,
        };
        if let Some((field, url)) = fetched
            && let Err(message) = jwt::check_url(url, issuer.allows_http)
        {
            self.add(id, field, message);
        }
        if issuer.key_source == KeySource::Discovery && issuer.url.contains('?') {
            self.add(id, "url", "may not have a query, unless `jwks_url` or `jwks` is set");
        }
        if !(1..=MAX_SHORT_LIST).contains(&issuer.algorithms.len()) {
            self.add(
                id,
                "algorithms",
                "must list each algorithm that the issuer signs with once, such as RS256",
            );
        }
        if !(10..=86_400).contains(&issuer.refresh_s) {
            self.add(id, "refresh_s", "must lie between 10 and 86400 (a day)");
        }
        if !(issuer.refresh_s.saturating_mul(2)..=2_592_000).contains(&issuer.max_stale_s) {
            self.add(id, "max_stale_s", "must lie between twice `refresh_s` and 2592000 (30 days)");
        }
    }

    fn issuer_audiences(&mut self, id: &ObjectId, issuer: &Issuer) {
        if issuer.audiences.is_empty() && !issuer.clients.is_empty() {
            self.add(
                id,
                "audiences",
                "is required with `clients`; list the `aud` of the tokens for this gateway",
            );
        }
        self.at_most(id, "audiences", issuer.audiences.len(), MAX_SHORT_LIST);
        self.at_most(id, "client_scopes", issuer.client_scopes.len(), MAX_SHORT_LIST);
        let Some(sign_in) = &issuer.sign_in else { return };
        if issuer
            .audiences
            .iter()
            .any(|audience| *audience == sign_in.audience || *audience == sign_in.client_id)
        {
            let message = "may list neither `sign_in.audience` nor `sign_in.client_id`; give clients their own audience";
            self.add(id, "audiences", message);
        }
        if sign_in.audience == sign_in.client_id {
            let message = "must differ from `client_id`, the audience of ID tokens; leave it out to sign in by the ID token";
            self.add(id, "sign_in.audience", message);
        }
        self.at_most(id, "sign_in.scopes", sign_in.scopes.len(), MAX_SHORT_LIST);
    }

    fn client_mapping(&mut self, id: &ObjectId, path: &str, mapping: &ClientMapping) {
        let catalog = self.catalog;
        let field = if mapping.tenant_claim.is_some() { "tenants" } else { "tenant" };
        self.at_most(id, &format!("{path}.claims"), mapping.claims.len(), MAX_SHORT_LIST);
        self.at_most(id, &format!("{path}.{field}"), mapping.tenants.len(), MAX_TENANTS);
        for tenant in &mapping.tenants {
            if !catalog.tenants.contains_key(tenant) {
                self.add(
                    id,
                    format!("{path}.{field}"),
                    format!("no tenant {tenant:?}; add it under `tenants`"),
                );
            } else if let AppChoice::Fixed(app) = &mapping.app
                && !catalog.apps.contains_key(&(tenant.clone(), app.clone()))
            {
                let message = format!("tenant {tenant} has no app {app:?}; add it under `apps`");
                self.add(id, format!("{path}.app"), message);
            }
        }
        for (at, name) in mapping.models.iter().flatten().enumerate() {
            if !self.is_allowable_name(name) {
                self.add(id, format!("{path}.models[{at}]"), unknown_name_message(name));
            }
        }
        if mapping.models.as_ref().is_some_and(Vec::is_empty) {
            self.add(
                id,
                format!("{path}.models"),
                "an empty list allows no model; leave it out to allow all",
            );
        }
    }

    pub(super) fn at_most(&mut self, id: &ObjectId, field: &str, count: usize, limit: usize) {
        if count > limit {
            self.add(id, field, format!("has {count} items; the limit is {limit}"));
        }
    }
}
