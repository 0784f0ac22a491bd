//! Parsing and export of OpenID Connect issuers.

use std::collections::BTreeSet;
use std::sync::Arc;

use base::{Only, TenantName};
use serde_json::{Value, json};
use settings::{FieldReader, SettingValue, flag, text, whole, word};
use wire::catalog::CatalogObject;
use wire::catalog::issuer::{
    AppChoice, ClientMapping, DenyList, Issuer, KeySource, PublicKey, SignIn, SignatureAlgorithm,
};

use super::ReadContext;

/// Maximum length of a claim's name or value, in bytes.
const MAX_CLAIM_BYTES: usize = 512;

const DEFAULT_GROUPS_CLAIM: &str = "groups";
const DEFAULT_SCOPES: [&str; 2] = ["openid", "offline_access"];

pub(super) fn read(fields: &mut FieldReader<'_, '_>, context: &mut ReadContext<'_>) -> Option<CatalogObject> {
    let name: Option<base::Name> = fields.required("name", word);
    let url = fields.required("url", claim);
    let key_source = key_source(fields);
    let allows_http = fields.or("allow_http", flag, false);
    let algorithms = fields.list("algorithms", algorithm);
    let refresh_s = fields.or("refresh_s", whole, Issuer::DEFAULT_REFRESH_S);
    let max_stale_s = fields.or("max_stale_s", whole, Issuer::DEFAULT_MAX_STALE_S);
    let audiences = fields.list("audiences", claim);
    let requires_at_jwt = fields.or("require_at_jwt", flag, false);
    let clients = fields.mappings("clients", client);
    let sign_in = fields.mapping("sign_in", sign_in);
    let current = name.as_ref().and_then(|name| context.current.issuers.0.get(name));
    let denied = current.map(|issuer| DenyList::clone(&issuer.deny)).unwrap_or_default();
    let deny = fields.mapping("deny", |fields| deny_list(fields, &denied));
    Some(CatalogObject::Issuer(Only(Issuer {
        name: name?,
        url: url?,
        key_source: key_source?,
        allows_http: allows_http?,
        algorithms: algorithms?.unwrap_or_else(|| Issuer::DEFAULT_ALGORITHMS.to_vec()),
        refresh_s: refresh_s?,
        max_stale_s: max_stale_s?,
        audiences: audiences?.unwrap_or_default(),
        requires_at_jwt: requires_at_jwt?,
        clients: Arc::new(clients?),
        sign_in: sign_in?,
        deny: Arc::new(deny?.unwrap_or(denied)),
        fetched: None,
    })))
}

fn key_source(fields: &mut FieldReader<'_, '_>) -> Option<KeySource> {
    let (url, keys) = (fields.optional("jwks_url", text), fields.optional("jwks", key_set));
    match (url?, keys?) {
        (None, None) => Some(KeySource::Discovery),
        (Some(url), None) => Some(KeySource::Url(url)),
        (None, Some(keys)) => Some(KeySource::Inline(keys)),
        (Some(_url), Some(_keys)) => {
            fields.invalid("jwks", "give `jwks_url` or `jwks`, not both");
            None
        }
    }
}

fn key_set(value: &SettingValue) -> Result<Vec<PublicKey>, String> {
    let json = text(value).map_err(|error| format!("{error}; put the JSON in quotes, or below `jwks: |`"))?;
    jwt::read_key_set(json.as_bytes())
}

fn algorithm(value: &SettingValue) -> Result<SignatureAlgorithm, String> {
    let given = text(value)?;
    SignatureAlgorithm::from_name(&given).ok_or_else(|| {
        let known = SignatureAlgorithm::ALL.map(SignatureAlgorithm::as_str).join(", ");
        format!("{given:?} is not a supported algorithm; expected one of {known}")
    })
}

fn claim(value: &SettingValue) -> Result<String, String> {
    let given = text(value)?;
    if given.is_empty() || given.len() > MAX_CLAIM_BYTES || given.chars().any(char::is_control) {
        return Err(format!("must have 1 to {MAX_CLAIM_BYTES} bytes and no control characters"));
    }
    Ok(given)
}

fn client(fields: &mut FieldReader<'_, '_>) -> Option<ClientMapping> {
    // A template that leaves one of these without a value must not widen the mapping.
    fields.reject_blank(&["claims", "user_claim", "models"]);
    let name = fields.required("name", word);
    let claims = fields.entries("claims", claim, claim);
    let tenants = tenants(fields);
    let app = app(fields);
    let user_claim = fields.optional("user_claim", claim);
    let models = fields.list("models", word);
    let (tenants, tenant_claim) = tenants?;
    Some(ClientMapping {
        name: name?,
        claims: claims?,
        tenants,
        tenant_claim,
        app: app?,
        user_claim: user_claim?,
        models: models?,
    })
}

/// The tenants that a mapping can reach, and the claim that chooses among them.
fn tenants(fields: &mut FieldReader<'_, '_>) -> Option<(BTreeSet<TenantName>, Option<String>)> {
    let fixed = fields.optional("tenant", word::<TenantName>);
    let by_claim = fields.optional("tenant_claim", claim);
    let allowed = fields.list("tenants", word::<TenantName>);
    match (fixed?, by_claim?, allowed?) {
        (Some(tenant), None, None) => Some((BTreeSet::from([tenant]), None)),
        (None, Some(by_claim), Some(allowed)) if !allowed.is_empty() => {
            Some((allowed.into_iter().collect(), Some(by_claim)))
        }
        _other => {
            fields.missing(
                "tenant",
                "give either `tenant`, or `tenant_claim` and the `tenants` that it may name",
            );
            None
        }
    }
}

fn app(fields: &mut FieldReader<'_, '_>) -> Option<AppChoice> {
    let (fixed, by_claim) = (fields.optional("app", word), fields.optional("app_claim", claim));
    match (fixed?, by_claim?) {
        (Some(app), None) => Some(AppChoice::Fixed(app)),
        (None, Some(by_claim)) => Some(AppChoice::Claim(by_claim)),
        _neither_or_both => {
            fields.missing("app", "give either `app` or `app_claim`");
            None
        }
    }
}

fn sign_in(fields: &mut FieldReader<'_, '_>) -> Option<SignIn> {
    let client_id = fields.required("client_id", claim);
    let audience = fields.required("audience", claim);
    let groups_claim = fields.or("groups_claim", claim, DEFAULT_GROUPS_CLAIM.to_owned());
    let scopes = fields.list("scopes", claim);
    Some(SignIn {
        client_id: client_id?,
        audience: audience?,
        groups_claim: groups_claim?,
        scopes: scopes?.unwrap_or_else(|| DEFAULT_SCOPES.map(str::to_owned).to_vec()),
    })
}

/// A list that is left out keeps its `current` entries, so that a file from before a denial does not lift it.
fn deny_list(fields: &mut FieldReader<'_, '_>, current: &DenyList) -> Option<DenyList> {
    let (subjects, token_ids) = (fields.list("subjects", claim), fields.list("token_ids", claim));
    Some(DenyList {
        subjects: subjects?.map_or_else(|| current.subjects.clone(), |list| list.into_iter().collect()),
        token_ids: token_ids?.map_or_else(|| current.token_ids.clone(), |list| list.into_iter().collect()),
    })
}

pub(super) fn to_json(issuer: &Issuer) -> Value {
    let (jwks_url, jwks) = match &issuer.key_source {
        KeySource::Discovery => (None, None),
        KeySource::Url(url) => (Some(url), None),
        KeySource::Inline(keys) => (None, Some(jwt::write_key_set(keys))),
    };
    let algorithms: Vec<&str> = issuer.algorithms.iter().map(|algorithm| algorithm.as_str()).collect();
    let clients: Vec<Value> = issuer.clients.iter().map(client_json).collect();
    let sign_in = issuer.sign_in.as_ref().map(|sign_in| {
        json!({
            "client_id": sign_in.client_id,
            "audience": sign_in.audience,
            "groups_claim": sign_in.groups_claim,
            "scopes": sign_in.scopes,
        })
    });
    let DenyList { subjects, token_ids } = &*issuer.deny;
    let deny = json!({
        "subjects": (!subjects.is_empty()).then_some(subjects),
        "token_ids": (!token_ids.is_empty()).then_some(token_ids),
    });
    json!({
        "name": issuer.name,
        "url": issuer.url,
        "jwks_url": jwks_url,
        "jwks": jwks,
        "allow_http": issuer.allows_http.then_some(true),
        "algorithms": algorithms,
        "refresh_s": issuer.refresh_s,
        "max_stale_s": issuer.max_stale_s,
        "audiences": (!issuer.audiences.is_empty()).then_some(&issuer.audiences),
        "require_at_jwt": issuer.requires_at_jwt.then_some(true),
        "clients": (!clients.is_empty()).then_some(&clients),
        "sign_in": sign_in,
        "deny": (*issuer.deny != DenyList::default()).then_some(&deny),
    })
}

fn client_json(mapping: &ClientMapping) -> Value {
    let (app, app_claim) = match &mapping.app {
        AppChoice::Fixed(app) => (Some(app), None),
        AppChoice::Claim(by_claim) => (None, Some(by_claim)),
    };
    json!({
        "name": mapping.name,
        "claims": (!mapping.claims.is_empty()).then_some(&mapping.claims),
        "tenant": mapping.tenants.first().filter(|_only| mapping.tenant_claim.is_none()),
        "tenant_claim": mapping.tenant_claim,
        "tenants": mapping.tenant_claim.is_some().then_some(&mapping.tenants),
        "app": app,
        "app_claim": app_claim,
        "user_claim": mapping.user_claim,
        "models": mapping.models,
    })
}
