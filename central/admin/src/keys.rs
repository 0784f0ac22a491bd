//! Admin handlers that mint and rotate API keys. A secret exists only in the response that issues it.

pub(super) mod list;

use std::sync::Arc;
use std::time::Duration;

use axum::Extension;
use axum::extract::State;
use base::{KeyHash, Name, TenantName, WallMs};
use central_api as api;
use central_api::routes;
use central_consensus::Consensus;
use central_core::access::Permission;
use central_core::catalog::limits::check_size;
use central_core::keys::{self, KeyDefinition, NewSecret, Rotation, TenantDefinition};
use central_core::{CatalogChange, Command};
use ring::digest::{SHA256, digest};
use runtime::{Host, Lock};
use serde_json::{Map, Value, json};
use settings::{SettingError, redact};
use wire::catalog::{Catalog, CatalogObject, Change, Key, MintRecord, ObjectId, RequestDigest};

use crate::access::authorize_mint;
use crate::auth::actor::Actor;
use crate::http::error::AdminError;
use crate::http::extract::{JsonBody, OptionalJsonBody, PathParams};
use crate::http::routes::RouteTable;
use crate::members::audit;
use crate::propose::ChangeStep;
use crate::{ActorExtension, AdminState, ApiResult, Json, SharedState};

const DEFAULT_OVERLAP_S: u64 = 3_600;
const MAX_OVERLAP_S: u64 = 30 * 86_400;
/// Maximum number of a key's replaced secrets whose overlaps have not ended.
const MAX_REPLACED_SECRETS: usize = 8;
/// A hundred years, which keeps every expiry within the years that files can express.
const MAX_LIFETIME: Duration = Duration::from_secs(36_525 * 86_400);
/// Maximum number of names in a minted key's `models`.
const MAX_MODELS: usize = 256;
/// Maximum size of a request in bytes, which bounds the parsing that is done on the async threads.
const MAX_REQUEST_BYTES: usize = 64 * 1024;
const PREFIX: &str = "sk-portolan-";
/// Maximum length of an idempotency ID, in characters.
const MAX_ID_CHARS: usize = 128;

/// The changes that issue a secret; `None` if an earlier request has made them.
pub(super) type IssuePlan = Result<Option<Vec<Change>>, AdminError>;

pub(super) fn routes(table: &mut RouteTable) {
    table.add(routes::MINT_KEY, create, Permission::ChangeConfig).max_body(MAX_REQUEST_BYTES);
    table.add(routes::ROTATE_KEY, rotate, Permission::ChangeConfig);
    list::routes(table);
}

async fn create(
    State(admin): SharedState,
    Extension(by): ActorExtension,
    JsonBody(mut request): JsonBody<api::CreateKeyRequest>,
) -> ApiResult<api::IssuedKey> {
    // The first key has its tenant's name by default, which another tenant may have taken.
    if request.new_tenant.is_some() && request.name.as_str() == request.tenant.as_str() {
        let catalog = admin.changes.current().await?;
        let is_taken = |name: &Name| catalog.keys.get(name).is_some_and(|key| key.tenant != request.tenant);
        request.name = keys::free_name(request.name.as_str(), is_taken).unwrap_or(request.name);
    }
    let done = mint_key(&admin, &by, &request).await;
    audit(&by, "create key", &redact(request.name.as_str()), &done);
    done.map(Json)
}

async fn rotate(
    State(admin): SharedState,
    Extension(by): ActorExtension,
    PathParams(name): PathParams<Name>,
    OptionalJsonBody(request): OptionalJsonBody<api::RotateKeyRequest>,
) -> ApiResult<api::IssuedKey> {
    let done = rotate_key(&admin, &by, &name, &request).await;
    audit(&by, "rotate key", &redact(name.as_str()), &done);
    done.map(Json)
}

async fn mint_key(
    admin: &AdminState,
    by: &Actor,
    request: &api::CreateKeyRequest,
) -> Result<api::IssuedKey, AdminError> {
    if !by.grants.reach(Permission::ChangeConfig).includes(&request.tenant) {
        return Err(AdminError::not_found(format!("no tenant {}", redact(request.tenant.as_str()))));
    }
    let now = admin.consensus.wall();
    let name = &request.name;
    let digest = request.id.as_deref().map(|id| request_digest(&request.tenant, id)).transpose()?;
    let secret = GeneratedSecret::new(&admin.host);
    let app = request.app.clone().or_else(|| "default".parse().ok());
    let app = app.ok_or_else(|| AdminError::internal("the default app has no valid name"))?;
    let plan = |current: &Catalog| -> IssuePlan {
        let is_repeated =
            |key: &Key| digest.is_some() && key.mint().is_some_and(|mint| mint.request == digest);
        match current.keys.get(name) {
            // The key may have moved to another tenant since.
            Some(key) if key.tenant == request.tenant && is_repeated(key) => Ok(None),
            Some(_other) => Err(AdminError::conflict(format!(
                "key {} exists; choose another name, or give it a new secret with `portolan keys rotate`",
                redact(name.as_str())
            ))),
            None if request.new_tenant.is_some() && current.tenants.contains_key(&request.tenant) => {
                Err(AdminError::conflict(format!(
                    "tenant {0} exists; choose another name, or add a key with `portolan keys create NAME --tenant {0}`",
                    request.tenant
                )))
            }
            None => {
                let record = MintRecord { at: now, by: by.name.clone(), request: digest };
                let changes = keys::mint(current, &definition(request, record)?, secret.stored());
                let tenant = request.new_tenant.as_ref().map(tenant_definition);
                let changes = changes
                    .and_then(|minted| keys::with_owners(current, (&request.tenant, &app), tenant, minted));
                changes.map(Some).map_err(|faults| AdminError::invalid("no key was created:", faults))
            }
        }
    };
    issue_secret(admin, by, name, &secret, &|current| {
        authorized_changes(&admin.consensus, by, current, plan(current)?)
    })
    .await
}

async fn rotate_key(
    admin: &AdminState,
    by: &Actor,
    name: &Name,
    request: &api::RotateKeyRequest,
) -> Result<api::IssuedKey, AdminError> {
    let overlap_s = request.overlap_s.unwrap_or(DEFAULT_OVERLAP_S);
    if overlap_s > MAX_OVERLAP_S {
        return Err(AdminError::bad_request(format!("overlap_s: must be at most {MAX_OVERLAP_S} (30 days)")));
    }
    let at = admin.consensus.wall();
    let secret = GeneratedSecret::new(&admin.host);
    let plan = |current: &Catalog| -> IssuePlan {
        let key = changeable_key(by, current, name.as_str())?;
        let digest = request.id.as_deref().map(|id| request_digest(&key.tenant, id)).transpose()?;
        if digest.is_some() && key.issue().is_some_and(|issue| issue.request == digest) {
            return Ok(None);
        }
        let expires = expiry(at, request.expires, request.expires_in_s)?;
        check_rotatable(current, key, expires.or_else(|| key.expires()), at)?;
        // An overlap would keep valid a secret that an edge is about to report as revoked.
        if overlap_s > 0 && admin.consensus.read(|state| !state.ledger().awaited_edges().is_empty()) {
            return Err(AdminError::conflict(
                "central is recovering revocations from its edges after a restore; rotate with an overlap of 0, or \
                 retry when `portolan status` names no awaited edge",
            ));
        }
        let rotation = Rotation { at, overlap: Duration::from_secs(overlap_s), expires, request: digest };
        let rotated = keys::rotate(key, secret.stored(), rotation);
        let has_several = admin.consensus.read(|state| state.supports(base::Feature::CredentialSources));
        let limit = if has_several { MAX_REPLACED_SECRETS } else { 1 };
        if rotated.replaced().count() > limit {
            return Err(AdminError::conflict(format!(
                "the overlap of an earlier rotation has not ended, and a key keeps at most {limit} replaced secrets; \
                 wait for its end, or end them all with an overlap of 0"
            )));
        }
        Ok(Some(vec![Change::Put(CatalogObject::Key(rotated))]))
    };
    issue_secret(admin, by, name, &secret, &|current| {
        authorized_changes(&admin.consensus, by, current, plan(current)?)
    })
    .await
}

/// The planned changes, if the actor's roles allow them.
fn authorized_changes(
    consensus: &Consensus,
    by: &Actor,
    current: &Catalog,
    planned: Option<Vec<Change>>,
) -> IssuePlan {
    if let Some(changes) = &planned {
        authorize_mint(consensus, by, current, &keys::applied(current, changes))?;
    }
    Ok(planned)
}

/// Commits changes of keys, which the caller has authorized.
pub(super) async fn change_keys(
    admin: &AdminState,
    by: &Actor,
    plan: &(dyn Fn(&Catalog) -> Vec<Change> + Sync),
) -> Result<api::ChangeResponse, AdminError> {
    admin
        .changes
        .commit(by, |current: Arc<Catalog>| {
            let changes = Some(plan(&current)).filter(|changes| !changes.is_empty());
            std::future::ready(key_step(&admin.consensus, by, &current, changes).map(|(step, _next)| step))
        })
        .await
}

/// Commits the changes that give `secret` to a key. `plan` authorizes them.
pub(super) async fn issue_secret(
    admin: &AdminState,
    by: &Actor,
    name: &Name,
    secret: &GeneratedSecret,
    plan: &(dyn Fn(&Catalog) -> IssuePlan + Sync),
) -> Result<api::IssuedKey, AdminError> {
    let has_secret = |key: &Key| key.hash == secret.stored().hash;
    // The response is made from the last plan: a read after the commit could fail, and lose the secret.
    let outcome: Lock<Option<Catalog>> = Lock::default();
    admin
        .changes
        .commit(by, |current: Arc<Catalog>| {
            // An attempt whose outcome was unknown may have taken effect.
            let planned =
                if current.keys.get(name).is_some_and(has_secret) { Ok(None) } else { plan(&current) };
            let step = planned.and_then(|changes| key_step(&admin.consensus, by, &current, changes));
            std::future::ready(step.map(|(step, next)| {
                *outcome.lock() = Some(next);
                step
            }))
        })
        .await?;
    let records = admin.consensus.read(|state| state.key_records().clone());
    let catalog = outcome.lock().take().unwrap_or_default();
    let key = catalog.keys.get(name).ok_or_else(|| AdminError::internal("the planned key is missing"))?;
    Ok(api::IssuedKey {
        name: name.clone(),
        secret: has_secret(key).then(|| secret.text().to_owned()),
        key: list::row(&catalog, &records, key, admin.consensus.wall()),
    })
}

/// Checks changes, and returns the step with the configuration that results from it.
fn key_step(
    consensus: &Consensus,
    by: &Actor,
    current: &Catalog,
    changes: Option<Vec<Change>>,
) -> Result<(ChangeStep, Catalog), AdminError> {
    let Some(changes) = changes else {
        return Ok((ChangeStep::Unchanged(String::new()), current.clone()));
    };
    let next = keys::applied(current, &changes);
    let known = consensus.read(|state| state.indexed_catalog().clone());
    let indexed = known.with_changed_keys(next.clone()).map_err(|problems| {
        let faults = problems.iter().map(|problem| SettingError::unplaced(redact(&problem.to_string())));
        AdminError::invalid("nothing was changed:", faults.collect())
    })?;
    check_size(&known, &indexed)?;
    let base = current.epoch;
    let by = by.name.clone();
    // Only a change that begins with a new tenant or app is an epoch, and keeps its note.
    let note = changes.first().map(|first| format!("create {}", first.id())).unwrap_or_default();
    let change = CatalogChange { base, changes, credentials: Vec::new(), by, note };
    Ok((ChangeStep::Propose(Command::ChangeCatalog(change), String::new()), next))
}

/// The key of this name. Another tenant's key gets the same error as none.
pub(super) fn changeable_key<'a>(
    by: &Actor,
    catalog: &'a Catalog,
    name: &str,
) -> Result<&'a Key, AdminError> {
    let reach = by.grants.reach(Permission::ReadConfig);
    let key = catalog.keys.get(name).filter(|key| reach.includes(&key.tenant));
    key.ok_or_else(|| AdminError::not_found(format!("no key {}", redact(name))))
}

fn check_rotatable(
    catalog: &Catalog,
    key: &Key,
    expires: Option<WallMs>,
    now: WallMs,
) -> Result<(), AdminError> {
    let why = if !catalog.is_minted(&ObjectId::Key(key.name.clone())) {
        "is owned by files; change its secret there, or hand it to the API with `owner: api`"
    } else if key.certificate().is_some() {
        "has no secret; issue a new certificate instead"
    } else if key.person().is_some() {
        "is personal, so only its holder may have its secret; revoke it, and let the holder get another"
    } else if key.revoked {
        "is revoked; create a new key"
    } else if expires.is_some_and(|expires| expires <= now) {
        "has expired; rotate it with a new expiry"
    } else {
        return Ok(());
    };
    Err(AdminError::conflict(format!("key {} {why}", key.name)))
}

/// The expiry that a request asks for.
fn expiry(now: WallMs, at: Option<WallMs>, in_s: Option<u64>) -> Result<Option<WallMs>, AdminError> {
    let expires = match (at, in_s) {
        (None, None) => return Ok(None),
        (Some(at), None) => at,
        (None, Some(seconds)) => now.plus(Duration::from_secs(seconds)),
        (Some(_), Some(_)) => {
            return Err(AdminError::unprocessable("give `expires` or `expires_in_s`, not both"));
        }
    };
    expiry_fault(now, expires).map_or(Ok(Some(expires)), |why| Err(AdminError::unprocessable(why)))
}

fn expiry_fault(now: WallMs, expires: WallMs) -> Option<&'static str> {
    if expires > now {
        (expires.since(now) > MAX_LIFETIME).then_some("the expiry must lie in the next 100 years")
    } else if expires.as_millis() < now.as_millis() / 100 {
        // Most likely a time in seconds.
        Some("the expiry is in the past; `expires` is in milliseconds since 1970")
    } else {
        Some("the expiry is in the past; give a later time")
    }
}

fn definition(request: &api::CreateKeyRequest, record: MintRecord) -> Result<KeyDefinition, AdminError> {
    if request.models.as_ref().is_some_and(|models| models.len() > MAX_MODELS) {
        return Err(AdminError::bad_request(format!(
            "models: may have at most {MAX_MODELS} names; use a pattern"
        )));
    }
    let mut fields = object(json!(request));
    fields.retain(|field, _value| {
        !["id", "expires", "expires_in_s", "budget", "new_tenant"].contains(&field.as_str())
    });
    let budget = request.budget.as_ref().map(budget_fields);
    let expires = expiry(record.at, request.expires, request.expires_in_s)?;
    Ok(KeyDefinition { name: request.name.clone(), fields, budget, expires, record })
}

fn tenant_definition(tenant: &api::NewTenant) -> TenantDefinition {
    TenantDefinition { fields: tenant.fields.clone(), budget: tenant.budget.as_ref().map(budget_fields) }
}

fn budget_fields(budget: &api::KeyBudget) -> Map<String, Value> {
    let mut fields = object(json!({ "unit": "usd", "window": "month" }));
    fields.extend(object(json!(budget)));
    fields
}

pub(super) fn object(value: Value) -> Map<String, Value> {
    if let Value::Object(fields) = value { fields } else { Map::new() }
}

/// A new secret: a prefix, 256 random bits and a checksum, by which a scanner recognizes it. It has no `Debug`, so that it
/// reaches no log.
pub(crate) struct GeneratedSecret {
    text: String,
    stored: NewSecret,
}

impl GeneratedSecret {
    pub(crate) fn new(host: &Host) -> Self {
        Self::of_bits(host.random_u128(), host.random_u128())
    }

    fn of_bits(high: u128, low: u128) -> Self {
        let body = format!("{PREFIX}{high:032x}{low:032x}");
        let checksum = crc32c::crc32c(body.as_bytes());
        let text = format!("{body}{checksum:08x}");
        let hash = KeyHash::of_digest(digest(&SHA256, text.as_bytes()).as_ref());
        Self { text, stored: NewSecret { hash, hint: format!("{:04x}", checksum & 0xffff) } }
    }

    pub(crate) fn text(&self) -> &str {
        &self.text
    }

    /// The parts that central keeps.
    pub(crate) const fn stored(&self) -> &NewSecret {
        &self.stored
    }
}

/// The stored form of an idempotency ID. It includes the tenant, so that tenants cannot take each other's IDs.
fn request_digest(tenant: &TenantName, id: &str) -> Result<RequestDigest, AdminError> {
    if !(1..=MAX_ID_CHARS).contains(&id.chars().count()) {
        return Err(AdminError::bad_request(format!("id: must have 1 to {MAX_ID_CHARS} characters")));
    }
    let hash = digest(&SHA256, format!("{tenant}/{id}").as_bytes());
    Ok(RequestDigest(hash.as_ref().first_chunk().copied().unwrap_or_default()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_expiry_is_a_time_or_a_lifetime_in_the_next_hundred_years() {
        let at = WallMs::from_millis;
        let of = |time: Option<u64>, seconds| expiry(at(5_000), time.map(at), seconds).ok();
        assert_eq!(of(None, None), Some(None));
        assert_eq!(
            [of(Some(5_001), None), of(None, Some(2))],
            [Some(Some(at(5_001))), Some(Some(at(7_000)))]
        );
        for (time, seconds) in
            [(Some(5_000), None), (None, Some(0)), (None, Some(u64::MAX)), (Some(6_000), Some(1))]
        {
            assert_eq!(of(time, seconds), None, "{time:?} {seconds:?}");
        }
    }

    #[test]
    fn a_request_becomes_the_fields_of_a_key_and_of_a_monthly_budget_in_dollars() {
        let request = json!({"name": "k", "tenant": "t", "app": "a", "id": "1", "expires_in_s": 1, "budget": {"limit": 2.5}});
        let record = MintRecord { at: WallMs::from_millis(0), by: String::new(), request: None };
        let defined = definition(&serde_json::from_value(request).unwrap(), record).unwrap();
        assert_eq!(json!(defined.fields), json!({"name": "k", "tenant": "t", "app": "a"}));
        assert_eq!(json!(defined.budget), json!({"limit": 2.5, "unit": "usd", "window": "month"}));
        assert_eq!(defined.expires, Some(WallMs::from_millis(1_000)));
    }

    #[test]
    fn a_past_expiry_names_the_unit_only_if_it_looks_like_seconds() {
        let fault = |ms| expiry_fault(WallMs::from_millis(1_800_000_000_000), WallMs::from_millis(ms));
        assert_eq!(fault(1_577_836_800_000), Some("the expiry is in the past; give a later time"));
        assert!(fault(1_900_000_000).unwrap().contains("in milliseconds"));
    }

    #[test]
    fn a_secret_has_the_prefix_all_bits_and_their_checksum_and_messages_hide_it() {
        let secret = GeneratedSecret::of_bits(1, u128::MAX);
        let (body, checksum) = secret.text().split_at(PREFIX.len() + 64);
        assert_eq!(body, format!("sk-portolan-{}1{}", "0".repeat(31), "f".repeat(32)));
        assert_eq!(u32::from_str_radix(checksum, 16), Ok(crc32c::crc32c(body.as_bytes())));
        assert_eq!(secret.stored().hint, checksum[4..]);
        assert_eq!(redact(secret.text()), "***");
    }

    #[test]
    fn an_id_is_bounded_and_belongs_to_one_tenant() {
        let of = |tenant: &str, id: &str| request_digest(&tenant.parse().unwrap(), id).ok();
        assert!(of("a", "1").is_some() && of("a", "1") != of("b", "1") && of("a", "1") != of("a", "2"));
        assert_eq!([of("a", ""), of("a", &"1".repeat(129))], [None, None]);
    }
}
