//! The settings of an API key. Its secret is hashed here and stored nowhere.

use std::sync::Arc;

use base::{KeyHash, Name, Priority, TenantName};
use data_encoding::HEXLOWER;
use settings::scalar::{FLAG, MODEL_NAME, NAME};
use settings::shape::Shape::Type;
use settings::shape::{BOOLEAN, TEXT, TEXTS};
use settings::{FieldReader, flag, word};
use wire::catalog::policy::{CallerPolicy, certificate_key};
use wire::catalog::{Key, KeyLifecycle, Limits, ObjectId, Person};

use super::defaults::DEFAULT_OWNER;
use super::secrets::FieldSecret;
use super::{ReadContext, callers, certificates, personal, prices, principals, secrets};

/// The hash is fast, so the secret itself must be long enough to resist guessing.
const MIN_SECRET_CHARS: usize = 20;

section! {
    pub(super) fn read(fields, file: &mut ReadContext<'_>) -> Key;
    [export_first: name tenant app hash certificate limits models debug revoked expires priority overrides
        allowed_ips guardrails mcp environment labels]
    /// Unique in the mesh; safe to log.
    name: required(NAME);
    {
        let (its_tenant, its_app) = owner(fields, file).unzip();
        let known = name.as_ref().and_then(|name| file.current.keys.get(name));
        let certificate = fields.optional("certificate", certificates::name);
    }
    /// The key's tenant. Default: `default`.
    tenant: custom(TEXT, its_tenant, |name| name);
    /// The key's application. Default: `default`.
    app: custom(TEXT, its_app, |name| name);
    /// At least 20 random, visible ASCII characters. Only the hash is stored. A new key needs `secret`, `hash` or
    /// `certificate`. Default: unchanged.
    "secret": manual(secrets::SECRET);
    /// `sha256:` followed by the digits from `printf %s "$SECRET" | sha256sum`. Default: unchanged.
    "hash": manual(
        secrets::SECRET,
        |key| key.certificate().is_none().then(|| format!("sha256:{}", HEXLOWER.encode(&key.hash.0)))
    );
    /// A name in the client certificates that authenticate as this key. Excludes `secret` and `hash`.
    "certificate": manual(TEXT, |key| key.certificate());
    hash: computed(match &certificate {
        Some(None) => secret(fields, file, known.map(|key| key.hash)),
        given => certificate_hash(fields, file, given.as_ref().and_then(Option::as_deref)),
    });
    { fields.reject_blank(&["limits"]); }
    /// Rate and concurrency limits for the key.
    limits: nested_or_default(Limits, principals::limits);
    /// Models, groups, routes and aliases that the key may request, and patterns such as `openai/*`. Default: all.
    models: custom(TEXTS, fields.list("models", MODEL_NAME.parse), |models| models);
    /// Allows the `x-portolan-debug` header.
    debug: or_shown(FLAG, false);
    /// Revokes the secret permanently. Default: `false`.
    revoked: custom(BOOLEAN, revoked(fields, file, known, hash), |revoked| revoked);
    /// Highest queue priority of its requests.
    priority: or_shown(principals::PRIORITY, Priority::Interactive);
    policy: flatten(Option<Arc<CallerPolicy>>, callers::read_optional(fields));
    /// The time from which edges refuse the key, such as `2030-01-31T00:00:00Z`. Default: never.
    "expires": manual(Type("string"), |key| key.expires().map(prices::instant_json));
    /// Refuses the key's requests until this is `false` again. Default: unchanged.
    "paused": manual(BOOLEAN, |key| key.is_paused().then_some(true));
    /// The holder of a personal key, whom a sign-in sets. Default: unchanged.
    "person": manual(Person::SHAPE, |key| key.person().map(Person::export));
    lifecycle: computed(lifecycle(fields, known, hash, certificate.flatten()));
}

/// Reads `expires`, `paused` and `person`. The records of a mint and a rotation belong to the secret, so a new `hash` has none.
fn lifecycle(
    fields: &mut FieldReader<'_, '_>,
    known: Option<&Key>,
    hash: Option<KeyHash>,
    certificate: Option<String>,
) -> Option<Option<Arc<KeyLifecycle>>> {
    fields.reject_blank(&["expires", "paused"]);
    let expires = fields.optional("expires", prices::instant);
    let paused = fields.optional("paused", flag);
    let person = fields.mapping("person", personal::person)?.or_else(|| known?.person().cloned());
    let person = person.map(Arc::new);
    let expires = expires?;
    let paused = paused?.unwrap_or_else(|| known.is_some_and(Key::is_paused));
    let same_secret = known.filter(|key| Some(key.hash) == hash);
    let known = same_secret.and_then(|key| key.lifecycle.as_deref().cloned()).unwrap_or_default();
    let lifecycle =
        KeyLifecycle { expires, paused, person, certificate: certificate.or(known.certificate), ..known };
    Some((lifecycle != KeyLifecycle::default()).then(|| Arc::new(lifecycle)))
}

/// The key's tenant and app. Those that it does not name are added to the implied objects.
fn owner(fields: &mut FieldReader<'_, '_>, context: &mut ReadContext<'_>) -> Option<(TenantName, Name)> {
    fields.reject_blank(&["tenant", "app"]);
    let tenant = fields.optional("tenant", word::<TenantName>);
    let app = fields.optional("app", word::<Name>);
    let given_tenant = tenant?;
    let given_app = app?;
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
            Some(FieldSecret { text, is_known: false, .. }) => {
                Some(known.or_else(|| Some((context.hash)(text.as_bytes()))))
            }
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
