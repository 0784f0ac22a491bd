//! Parsing of tenants, apps and API keys.

use base::{KeyHash, Name, Priority, TenantName};
use settings::{FieldReader, SettingValue, flag, text, whole, word};
use wire::catalog::{App, CatalogObject, Key, Limits, Tenant};
use wire::idempotency::IdempotencyFallback;

use super::ReadContext;

/// One day.
const DEFAULT_MAX_STALE_S: u32 = 86_400;

/// The hash is fast, so the secret itself must be long enough to resist guessing.
const MIN_SECRET_CHARS: usize = 20;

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
    Some(CatalogObject::Tenant(Tenant {
        name: name?,
        limits: limits?,
        max_stale_s: max_stale_s?,
        weight: weight?,
        priority: priority?,
        idempotency_fallback: idempotency_fallback?,
        steering: steering?.into(),
        storage: base::Since(storage?.into()),
    }))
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
    Some(CatalogObject::App(App { tenant: tenant?, name: name?, limits: limits? }))
}

pub(super) fn key(fields: &mut FieldReader<'_, '_>, context: &mut ReadContext<'_>) -> Option<CatalogObject> {
    let name: Option<Name> = fields.required("name", word);
    let tenant: Option<TenantName> = fields.required("tenant", word);
    let app = fields.required("app", word);
    let known = name.as_ref().and_then(|name| context.current.keys.get(name));
    let hash = secret(fields, context, known.map(|key| key.hash));
    let limits = limits(fields);
    let models = fields.list("models", word);
    let debug = fields.or("debug", flag, false);
    let revoked = revoked(fields, context, known, hash);
    let priority = fields.or("priority", priority, Priority::Interactive);
    Some(CatalogObject::Key(Key {
        name: name?,
        tenant: tenant?,
        app: app?,
        hash: hash?,
        limits: limits?,
        models: models?,
        debug: debug?,
        revoked: revoked?,
        priority: priority?,
    }))
}

/// Whether the key is revoked. Revocation is permanent: a file that omits `revoked` leaves the key revoked, and a file
/// that would make the secret valid again is rejected.
fn revoked(
    fields: &mut FieldReader<'_, '_>,
    context: &ReadContext<'_>,
    known: Option<&Key>,
    hash: Option<KeyHash>,
) -> Option<bool> {
    let given = fields.optional("revoked", flag)?;
    let Some(hash) = hash.filter(|hash| context.revoked.is_revoked(hash)) else {
        return Some(given.unwrap_or(false));
    };
    let unchanged = known.is_some_and(|key| key.hash == hash).then_some(true);
    if given.or(unchanged) == Some(true) {
        return Some(true);
    }
    const MESSAGE: &str = "this secret was revoked, and revocation is permanent; give the key another secret";
    match given {
        Some(_reopened) => fields.invalid("revoked", MESSAGE),
        None => fields.missing("revoked", MESSAGE),
    }
    None
}

/// The key's hash: computed from `secret`, taken from `hash`, or else the current one.
fn secret(
    fields: &mut FieldReader<'_, '_>,
    context: &ReadContext<'_>,
    known: Option<KeyHash>,
) -> Option<KeyHash> {
    let secret = fields.optional("secret", secret_text);
    let hash = fields.optional("hash", hash_text);
    match (secret?, hash?) {
        (Some(secret), None) => Some((context.hash)(secret.as_bytes())),
        (None, Some(hash)) => Some(hash),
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

fn secret_text(value: &SettingValue) -> Result<String, String> {
    let secret = text(value)?;
    if secret.chars().count() < MIN_SECRET_CHARS || !secret.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err(format!(
            "must have at least {MIN_SECRET_CHARS} visible ASCII characters, randomly generated"
        ));
    }
    Ok(secret)
}

fn hash_text(value: &SettingValue) -> Result<KeyHash, String> {
    const EXPECTED: &str = "must be `sha256:` and 64 hexadecimal digits";
    let text = text(value)?;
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
    let limits = fields.mapping("limits", |limits| {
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
