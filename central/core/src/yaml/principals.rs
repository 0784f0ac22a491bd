//! Parsing of tenants, apps and API keys.

use base::{KeyHash, Name, Priority, TenantName};
use settings::{FieldReader, SettingValue, flag, text, whole, word};
use wire::catalog::policy::TenantPolicy;
use wire::catalog::policy::certificates::certificate_key;
use wire::catalog::{App, CatalogObject, Key, Limits, ObjectId, Tenant};
use wire::idempotency::IdempotencyFallback;

use super::ReadContext;
use super::defaults::DEFAULT_OWNER;
use super::secrets::FieldSecret;

/// One day.
const DEFAULT_MAX_STALE_S: u32 = 86_400;

/// The hash is fast, so the secret itself must be long enough to resist guessing.
const MIN_SECRET_CHARS: usize = 20;

/// Fields whose absence means "unlimited".
pub(super) const LIMIT_FIELDS: [&str; 6] =
    ["requests_per_s", "concurrency", "streams", "requests_per_min", "tokens_per_min", "tokens_per_day"];

pub(super) fn tenant(
    fields: &mut FieldReader<'_, '_>,
    _context: &mut ReadContext<'_>,
) -> Option<CatalogObject> {
    let name = fields.required("name", unreserved);
    let limits = limits(fields);
    let max_stale_s = fields.or("max_stale_s", whole, DEFAULT_MAX_STALE_S);
    let weight = fields.or("weight", whole, 1);
    let priority = fields.or("priority", priority, Priority::Interactive);
    let idempotency_fallback = fields.or("idempotency_fallback", fallback, IdempotencyFallback::Refuse);
    let steering = super::serving::steering(fields);
    let storage = super::storage::read(fields);
    let caller = super::callers::read(fields);
    let (substitutes, scenarios) =
        (super::substitutes::substitutes(fields), super::substitutes::scenarios(fields));
    let allows_shadow = fields.or("allow_shadow", flag, false);
    let models = super::access::models(fields);
    let certificates = fields.mapping("client_certificates", super::certificates::trust);
    let max_objects = fields.optional("max_objects", whole);
    let prompts = super::prompts::references(fields);
    let content_log = fields.mapping("content_log", super::content_log::read);
    Some(CatalogObject::Tenant(Tenant {
        name: name?,
        limits: limits?,
        max_stale_s: max_stale_s?,
        weight: weight?,
        priority: priority?,
        idempotency_fallback: idempotency_fallback?,
        steering: steering?.into(),
        storage: base::Since(storage?.into()),
        policy: base::Since(
            TenantPolicy {
                caller: caller?,
                substitutes: substitutes?,
                scenarios: scenarios?,
                allows_shadow: allows_shadow?,
                models: models?,
                certificates: certificates?,
                max_objects: max_objects?,
                prompts: prompts?,
                content_log: content_log?.map(Into::into),
                cache_generation: 0,
            }
            .into(),
        ),
    }))
}

/// The tenant that `{name: NAME}` defines.
pub(super) fn default_tenant(name: TenantName) -> Tenant {
    Tenant {
        name,
        limits: Limits::default(),
        max_stale_s: DEFAULT_MAX_STALE_S,
        weight: 1,
        priority: Priority::Interactive,
        idempotency_fallback: IdempotencyFallback::Refuse,
        steering: std::sync::Arc::default(),
        storage: base::Since::default(),
        policy: base::Since::default(),
    }
}

fn unreserved(value: &SettingValue) -> Result<TenantName, String> {
    match word(value)? {
        name if name == TenantName::mesh() => {
            Err(format!("{name:?} is reserved for receipts that no tenant pays; choose another name"))
        }
        name => Ok(name),
    }
}

pub(super) fn app(fields: &mut FieldReader<'_, '_>, _context: &mut ReadContext<'_>) -> Option<CatalogObject> {
    let tenant = fields.required("tenant", word);
    let name = fields.required("name", word);
    let limits = limits(fields);
    let policy = super::callers::read_optional(fields);
    Some(CatalogObject::App(App { tenant: tenant?, name: name?, limits: limits?, policy: policy? }))
}

pub(super) fn key(fields: &mut FieldReader<'_, '_>, context: &mut ReadContext<'_>) -> Option<CatalogObject> {
    let name: Option<Name> = fields.required("name", word);
    let owner = owner(fields, context);
    let known = name.as_ref().and_then(|name| context.current.keys.get(name));
    let certificate = fields.optional("certificate", super::certificates::name);
    let hash = match &certificate {
        Some(None) => secret(fields, context, known.map(|key| key.hash)),
        given => certificate_hash(fields, context, given.as_ref().and_then(Option::as_deref)),
    };
    let limits = limits(fields);
    let models = fields.list("models", word);
    let debug = fields.or("debug", flag, false);
    let revoked = revoked(fields, context, known, hash);
    let priority = fields.or("priority", priority, Priority::Interactive);
    let policy = super::callers::read_optional(fields);
    fields.reject_blank(&["expires"]);
    let expires = fields.optional("expires", super::prices::instant);
    let ((tenant, app), expires) = (owner?, expires?);
    // The records of a mint and a rotation belong to the secret.
    let lifecycle = known.filter(|key| Some(key.hash) == hash).and_then(|key| key.lifecycle.0.clone());
    let mut key = Key {
        name: name?,
        tenant,
        app,
        hash: hash?,
        limits: limits?,
        models: models?,
        debug: debug?,
        revoked: revoked?,
        priority: priority?,
        policy: policy?,
        lifecycle: base::Since(lifecycle),
    };
    key.edit_lifecycle(|lifecycle| {
        lifecycle.expires = expires;
        lifecycle.certificate = certificate.flatten().or_else(|| lifecycle.certificate.take());
    });
    Some(CatalogObject::Key(key))
}

/// The key's tenant and app. Those that it does not name are added to the implied objects.
fn owner(fields: &mut FieldReader<'_, '_>, context: &mut ReadContext<'_>) -> Option<(TenantName, Name)> {
    fields.reject_blank(&["tenant", "app"]);
    let (tenant, app) = (fields.optional("tenant", word::<TenantName>), fields.optional("app", word::<Name>));
    let (given_tenant, given_app) = (tenant?, app?);
    let tenant = given_tenant.clone().or_else(|| DEFAULT_OWNER.parse().ok())?;
    let app = given_app.clone().or_else(|| DEFAULT_OWNER.parse().ok())?;
    if given_tenant.is_none() {
        context.implied.insert(ObjectId::Tenant(tenant.clone()));
    }
    if given_app.is_none() {
        context.implied.insert(ObjectId::App(tenant.clone(), app.clone()));
    }
    Some((tenant, app))
}

/// Whether the key is revoked. Revocation is permanent: a file that omits `revoked` leaves the key revoked, and a file
/// that would make the secret valid again is rejected.
fn revoked(
    fields: &mut FieldReader<'_, '_>,
    context: &ReadContext<'_>,
    known: Option<&Key>,
    hash: Option<KeyHash>,
) -> Option<bool> {
    fields.reject_blank(&["revoked"]);
    let given = fields.optional("revoked", flag)?;
    let Some(hash) = hash.filter(|hash| context.revoked.is_revoked(hash)) else {
        return Some(given.unwrap_or(false));
    };
    let unchanged = known.is_some_and(|key| key.hash == hash).then_some(true);
    if given.or(unchanged) == Some(true) {
        return Some(true);
    }
    let message = if known.is_some_and(|key| key.hash != hash && !key.revoked) {
        "this secret was replaced or revoked, and cannot be used again; to keep the key's current secret, remove `hash` or `secret`, or export the key again"
    } else {
        "this secret was revoked, and revocation is permanent; give the key another secret"
    };
    match given {
        Some(_reopened) => fields.invalid("revoked", message),
        None => fields.missing("revoked", message),
    }
    None
}

/// The key's hash: computed from `secret`, taken from `hash`, or else the current one.
fn secret(
    fields: &mut FieldReader<'_, '_>,
    context: &ReadContext<'_>,
    known: Option<KeyHash>,
) -> Option<KeyHash> {
    let mut read =
        |name, to_hash: &dyn Fn(&str) -> Result<KeyHash, String>| match context.secrets.read(fields, name)? {
            None => Some(None),
            Some(FieldSecret { text, is_known: false, .. }) => Some(Some((context.hash)(text.as_bytes()))),
            Some(FieldSecret { text, .. }) => {
                to_hash(&text).map_err(|message| fields.invalid(name, message)).ok().map(Some)
            }
        };
    let secret = read("secret", &|secret| check_secret(secret).map(|()| (context.hash)(secret.as_bytes())));
    let hash = read("hash", &parse_hash);
    match (secret?, hash?) {
        (Some(hash), None) | (None, Some(hash)) => Some(hash),
        (Some(_secret), Some(_hash)) => {
            fields.missing("hash", "give `secret` or `hash`, not both");
            None
        }
        (None, None) => {
            if known.is_none() {
                fields.missing(
                    "secret",
                    "a new key needs `secret`, or `hash: sha256:` and 64 hexadecimal digits",
                );
            }
            known
        }
    }
}

/// The hash of a key that has `certificate`, whose `name` is `None` if it is invalid.
fn certificate_hash(
    fields: &mut FieldReader<'_, '_>,
    context: &ReadContext<'_>,
    name: Option<&str>,
) -> Option<KeyHash> {
    if let Some(other) = fields.skip(&["secret", "hash"]).first() {
        fields.missing(other, "and `certificate` exclude each other; remove one");
        return None;
    }
    Some(certificate_key((context.hash)(name?.as_bytes())))
}

fn check_secret(secret: &str) -> Result<(), String> {
    if secret.chars().count() < MIN_SECRET_CHARS || !secret.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err(format!(
            "must have at least {MIN_SECRET_CHARS} visible ASCII characters, randomly generated"
        ));
    }
    Ok(())
}

fn parse_hash(text: &str) -> Result<KeyHash, String> {
    const EXPECTED: &str = "must be `sha256:` and 64 hexadecimal digits";
    let digits = text.strip_prefix("sha256:").filter(|digits| digits.len() == 64 && digits.is_ascii());
    let digits = digits.ok_or(EXPECTED)?;
    let mut hash = [0; 32];
    for (at, byte) in hash.iter_mut().enumerate() {
        let pair = digits.get(2 * at..2 * at + 2).ok_or(EXPECTED)?;
        *byte = u8::from_str_radix(pair, 16).map_err(|_not_hexadecimal| EXPECTED)?;
    }
    Ok(KeyHash(hash))
}

fn priority(value: &SettingValue) -> Result<Priority, String> {
    match text(value)?.as_str() {
        "interactive" => Ok(Priority::Interactive),
        "batch" => Ok(Priority::Batch),
        other => Err(format!("{other:?} is not a priority; expected interactive or batch")),
    }
}

fn fallback(value: &SettingValue) -> Result<IdempotencyFallback, String> {
    match text(value)?.as_str() {
        "refuse" => Ok(IdempotencyFallback::Refuse),
        "local" => Ok(IdempotencyFallback::Local),
        other => Err(format!("{other:?} is not a fallback; expected refuse or local")),
    }
}

pub(super) fn limits(fields: &mut FieldReader<'_, '_>) -> Option<Limits> {
    fields.reject_blank(&["limits"]);
    let limits = fields.mapping("limits", |limits| {
        limits.reject_blank(&LIMIT_FIELDS);
        let requests_per_s = limits.optional("requests_per_s", whole);
        let concurrency = limits.optional("concurrency", whole);
        let streams = limits.optional("streams", whole);
        let requests_per_min = limits.optional("requests_per_min", whole);
        let tokens_per_min = limits.optional("tokens_per_min", whole);
        let tokens_per_day = limits.optional("tokens_per_day", whole);
        Some(Limits {
            requests_per_s: requests_per_s?,
            concurrency: concurrency?,
            streams: streams?,
            requests_per_min: requests_per_min?,
            tokens_per_min: tokens_per_min?,
            tokens_per_day: tokens_per_day?,
        })
    });
    limits.map(Option::unwrap_or_default)
}
