//! Parsing and export of OpenID Connect issuers.

use std::collections::BTreeSet;

use base::{Name, TenantName};
use serde_json::Value;
use settings::scalar::{FLAG, MODEL_NAME, NAME, Scalar, U32};
use settings::shape::Shape::{List, MapOf, OneOf, Type};
use settings::shape::{BOOLEAN, TEXT, TEXTS};
use settings::{FieldReader, SettingValue, text, word};
use wire::catalog::issuer::{
    AppChoice, ClientMapping, DenyList, FetchedKeys, Issuer, KeySource, PublicKey, SignIn, SignatureAlgorithm,
};

use super::secrets::{FieldSecret, SECRET, SecretReader};
use super::{ReadContext, providers};
use crate::CredentialId;
use crate::collect::CollectOrdered as _;

/// Maximum length of a claim's name or value, in bytes.
const MAX_CLAIM_BYTES: usize = 512;

const CLAIM: Scalar<String> = TEXT.parsed_by(claim);

const DEFAULT_GROUPS_CLAIM: &str = "groups";
const DEFAULT_SCOPES: [&str; 2] = ["openid", "offline_access"];

section! {
    pub(super) fn read(fields, file: &mut ReadContext<'_>) -> Issuer;
    /// Unique in the mesh; at most 59 characters.
    name: required(NAME);
    /// The exact value of the claim `iss`; unique. Keys are discovered through `URL/.well-known/openid-configuration`.
    url: required(CLAIM);
    key_source: computed(key_source(fields));
    /// The URL of its JWK Set, in place of discovery.
    "jwks_url": manual(TEXT, |issuer| if let KeySource::Url(url) = &issuer.key_source { Some(url) } else { None });
    /// The issuer's JWK Set as JSON text, in place of discovery.
    "jwks": manual(
        Type("string"),
        |issuer| if let KeySource::Inline(keys) = &issuer.key_source { Some(jwt::write_key_set(keys)) } else { None }
    );
    /// Allows plain HTTP to hosts other than loopback.
    allows_http "allow_http": or(FLAG, false);
    /// The accepted algorithms. Default: `RS256`.
    algorithms: custom(
        List(&OneOf(&["RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "EdDSA", "Ed25519"])),
        fields.list("algorithms", algorithm).map(|all| all.unwrap_or_else(|| Issuer::DEFAULT_ALGORITHMS.to_vec())),
        |all| all.iter().map(|algorithm| algorithm.as_str()).collect::<Value>()
    );
    /// Seconds between two fetches of its keys. Range: 10 to 86400.
    refresh_s: or_shown(U32, Issuer::DEFAULT_REFRESH_S);
    /// How long keys work after the last successful fetch, from twice `refresh_s` to 30 days.
    max_stale_s: or_shown(U32, Issuer::DEFAULT_MAX_STALE_S);
    /// A client's token must have one of these in `aud`, or Cognito's access token in `client_id`. Required with `clients`.
    audiences: list(CLAIM);
    /// The claim that `audiences` are compared with, such as `azp`. Default: `aud`.
    audience_claim: optional(CLAIM);
    /// Accepts clients' tokens that look like ID tokens, as all of Dex's do. They still need one of `audiences`.
    accepts_id_tokens "accept_id_tokens": or(FLAG, false);
    /// The scopes that MCP clients are told to request, such as `api://portolan/tools.use`. Default: those that
    /// `clients[].claims` require.
    client_scopes: list(TEXT.parsed_by(scope));
    /// Whether a client's token must have the type `at+jwt`.
    requires_at_jwt "require_at_jwt": or(FLAG, false);
    /// Mappings of clients' tokens. The first whose `claims` match decides.
    clients: each(ClientMapping, client);
    /// Lets operators sign in at the issuer. Default: off.
    sign_in: custom(
        SignIn::SHAPE,
        sign_in_with_secret(fields, name.as_ref(), url.as_deref(), file),
        |sign_in| sign_in.as_ref().map(SignIn::export)
    );
    {
        let known = name.as_ref().and_then(|name| file.current.issuers.get(name));
        let denied = known.map(|issuer| DenyList::clone(&issuer.deny)).unwrap_or_default();
    }
    /// Tokens that are refused although they are valid. A list that is left out keeps its entries.
    deny: custom(
        DenyList::SHAPE,
        fields.mapping("deny", |of| deny_list(of, &denied)).map(|given| given.unwrap_or(denied)),
        |deny| (**deny != DenyList::default()).then(|| deny.export())
    );
    fetched: computed(Some(None::<FetchedKeys>));
}

fn key_source(fields: &mut FieldReader<'_, '_>) -> Option<KeySource> {
    let url = fields.optional("jwks_url", text);
    let keys = fields.optional("jwks", key_set);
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

section! {
    fn client(fields) -> ClientMapping as "client_mapping";
    // A template that leaves one of these without a value must not widen the mapping.
    { fields.reject_blank(&["claims", "user_claim", "models"]); }
    /// Unique within the issuer.
    name: required(NAME);
    /// The value that each claim must have. A claim that is a list must contain it, and so must the words of `scope` or
    /// `scp`. Default: every token matches.
    claims: custom(MapOf(&TEXT), fields.entries("claims", claim, claim), |all| (!all.is_empty()).then_some(all));
    { let (reachable, choosing_claim) = tenants(fields).unzip(); }
    /// The tenant. Give this or `tenant_claim`.
    "tenant": manual(TEXT, |of| of.tenants.first().filter(|_only| of.tenant_claim.is_none()));
    /// The claim that names one of `tenants`.
    tenant_claim: custom(TEXT, choosing_claim, |claim| claim);
    /// The tenants that `tenant_claim` may name.
    "tenants": manual(TEXTS, |of| of.tenant_claim.is_some().then_some(&of.tenants));
    tenants: computed(reachable);
    /// The app. Give this or `app_claim`.
    app: custom(TEXT, app(fields), |app| if let AppChoice::Fixed(name) = app { Some(name) } else { None });
    /// The claim that names an app of the tenant.
    "app_claim": manual(TEXT, |of| if let AppChoice::Claim(claim) = &of.app { Some(claim) } else { None });
    /// The claim that names the end user. It overrides `x-portolan-user` and the body's `user`. Default: the client may
    /// name one.
    user_claim: optional(CLAIM);
    /// The model names that the client may request. Default: all.
    models: custom(TEXTS, fields.list("models", MODEL_NAME.parse), |models| models);
}

/// The tenants that a mapping can reach, and the claim that chooses among them.
fn tenants(fields: &mut FieldReader<'_, '_>) -> Option<(BTreeSet<TenantName>, Option<String>)> {
    let fixed = fields.optional("tenant", word::<TenantName>);
    let by_claim = fields.optional("tenant_claim", claim);
    let allowed = fields.list("tenants", word::<TenantName>);
    match (fixed?, by_claim?, allowed?) {
        (Some(tenant), None, None) => Some((BTreeSet::from([tenant]), None)),
        (None, Some(by_claim), Some(allowed)) if !allowed.is_empty() => {
            Some((allowed.into_iter().collect_set(), Some(by_claim)))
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
    let fixed = fields.optional("app", word);
    let by_claim = fields.optional("app_claim", claim);
    match (fixed?, by_claim?) {
        (Some(app), None) => Some(AppChoice::Fixed(app)),
        (None, Some(by_claim)) => Some(AppChoice::Claim(by_claim)),
        _neither_or_both => {
            fields.missing("app", "give either `app` or `app_claim`");
            None
        }
    }
}

/// A scope token of RFC 6749, section 3.3.
fn scope(value: &SettingValue) -> Result<String, String> {
    let is_token =
        |given: &String| given.bytes().all(|byte| byte.is_ascii_graphic() && !b"\"\\".contains(&byte));
    Some(claim(value)?)
        .filter(is_token)
        .ok_or_else(|| "must be one scope, without spaces or quotes".to_owned())
}

/// Reads `sign_in`, and adds its client secret to the credentials of `file`.
fn sign_in_with_secret(
    fields: &mut FieldReader<'_, '_>,
    name: Option<&Name>,
    url: Option<&str>,
    file: &mut ReadContext<'_>,
) -> Option<Option<SignIn>> {
    let current = name.and_then(|name| file.current.issuers.get(name)?.sign_in.as_ref());
    let given = fields.mapping("sign_in", |of| {
        let mut secret = None;
        sign_in(of, file.secrets, current, &mut secret).map(|read| (read, secret))
    });
    let Some((read, secret)) = given? else { return Some(None) };
    let id = CredentialId::of_issuer(name?, url?);
    file.credentials.extend(secret.map(|secret| providers::plain(id, secret)));
    Some(Some(read))
}

section! {
    /// Stores the client secret in `secret`.
    fn sign_in(fields, secrets: SecretReader<'_>, current: Option<&SignIn>, secret: &mut Option<FieldSecret>) -> SignIn as "sign_in";
    /// The ID of the application that is registered at the issuer.
    client_id: required(CLAIM);
    /// The application's secret, if it has one. Stored encrypted. Default: unchanged.
    "client_secret": manual(SECRET);
    {
        *secret = secrets.read(fields, "client_secret").flatten();
        let had_secret = current.is_some_and(|now| now.is_confidential && Some(&now.client_id) == client_id.as_ref());
    }
    /// `false` removes the stored secret. Default: `true` if the client has a secret.
    is_confidential "confidential": custom(
        BOOLEAN,
        fields.or("confidential", FLAG.parse, had_secret || secret.is_some()),
        |is_confidential| is_confidential.then_some(true)
    );
    {
        if is_confidential == Some(false) && secret.is_some() {
            fields.invalid("client_secret", "is not used with `confidential: false`; leave one of them out");
        }
    }
    /// Identifies users by access tokens with this `aud`, which the admin API then also takes as bearer tokens; neither
    /// `client_id` nor one of the issuer's `audiences`. Default: the ID token identifies them.
    audience: custom(TEXT, fields.or("audience", claim, String::new()), |of| (!of.is_empty()).then_some(of));
    uses_id_token: computed(audience.as_ref().map(String::is_empty));
    /// The claim that lists a user's groups, or a JSON Pointer such as `/realm_access/roles`.
    groups_claim: or_shown(CLAIM, DEFAULT_GROUPS_CLAIM.to_owned());
    /// The claim with a user's readable name. Default: the first of `email`, `preferred_username` and `name`.
    name_claim: optional(CLAIM);
    { let unless_given = DEFAULT_SCOPES.into_iter().filter(|_scope| uses_id_token == Some(false)).map(str::to_owned); }
    /// The scopes that a sign-in asks for. Default: `openid`, and those of `email`, `profile` and `groups` that the
    /// issuer offers; with `audience`, `openid` and `offline_access`.
    "scopes": manual(TEXTS, |of| (!of.uses_id_token || !of.scopes.is_empty()).then_some(&of.scopes));
    scopes: computed(fields.list("scopes", claim).map(|all| all.unwrap_or_else(|| unless_given.collect())));
}

section! {
    /// A list that is left out keeps its `current` entries, so that a file from before a denial does not lift it.
    fn deny_list(fields, current: &DenyList) -> DenyList as "deny_list";
    /// Values of the claim `sub` or `email`. Range: 0 to 4096.
    subjects: custom(TEXTS, denied(fields, "subjects", &current.subjects), |all| (!all.is_empty()).then_some(all));
    /// Values of the claim `jti`. Range: 0 to 4096.
    token_ids: custom(TEXTS, denied(fields, "token_ids", &current.token_ids), |all| (!all.is_empty()).then_some(all));
}

fn denied(
    fields: &mut FieldReader<'_, '_>,
    list: &'static str,
    current: &BTreeSet<String>,
) -> Option<BTreeSet<String>> {
    Some(fields.list(list, claim)?.map_or_else(|| current.clone(), |all| all.into_iter().collect_set()))
}
