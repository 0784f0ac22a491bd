//! Principals of callers that have no API key, because another authority vouches for them.
//!
//! A *binding* is one way to one app, such as an issuer's mapping, and is compiled into a principal as a key is. A caller
//! is a binding with a subject and perhaps an end user. The three fit into a [`KeyHash`], which every edge resolves
//! without the caller's credential and which outlives it. Batches, resumable streams and idempotent replays thus treat
//! such a caller as they treat a key. A client cannot send one: it would need a key whose hash begins with 128 given bits.

use std::collections::BTreeSet;
use std::sync::Arc;

use base::{KeyHash, Name, Priority, SharedMap, TenantId, TenantName, UserHash};
use ring::digest;
use wire::catalog::issuer::{AppChoice, ClientMapping, Issuer};
use wire::catalog::{Catalog, Key, Limits, Tenant};

use super::Principal;

/// Identifies a binding in the whole mesh.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct BindingId([u8; 16]);

impl BindingId {
    /// The binding of an issuer's mapping to one app.
    pub(crate) fn of_mapping(issuer: &Issuer, mapping: &ClientMapping, tenant: &TenantId, app: &str) -> Self {
        Self(digest_of(&["jwt", issuer.name.as_str(), mapping.name.as_str(), &tenant.to_string(), app]))
    }
}

/// A caller without an API key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ExternalCaller {
    pub binding: BindingId,
    /// The result of [`subject_hash`].
    pub subject: u64,
    /// The end user that the authority names. The caller cannot name another.
    pub(crate) user: Option<UserHash>,
}

impl ExternalCaller {
    /// The caller's stand-in for the hash of a key.
    pub fn key_hash(self) -> KeyHash {
        let rest = (u128::from(self.subject) << 64) | u128::from(self.user.map_or(0, |user| user.0));
        KeyHash::of_digest([self.binding.0, rest.to_be_bytes()].as_flattened())
    }

    /// The inverse of [`Self::key_hash`]. The binding of a real key's hash does not exist.
    pub fn of(hash: &KeyHash) -> Option<Self> {
        let (binding, rest) = hash.0.split_first_chunk::<16>()?;
        let subject = rest.first_chunk::<8>()?;
        let user = rest.last_chunk::<8>()?;
        let user = Some(u64::from_be_bytes(*user)).filter(|user| *user != 0).map(UserHash);
        Some(Self { binding: BindingId(*binding), subject: u64::from_be_bytes(*subject), user })
    }
}

/// Identifies a subject, whose name is unique only within its authority.
pub(crate) fn subject_hash(authority: &str, subject: &str) -> u64 {
    u64::from_be_bytes(digest_of(&[authority, subject]))
}

/// The beginning of a SHA-256. Only the last part may contain a zero byte.
fn digest_of<const N: usize>(parts: &[&str]) -> [u8; N] {
    digest::digest(&digest::SHA256, parts.join("\0").as_bytes())
        .as_ref()
        .first_chunk()
        .copied()
        .unwrap_or([0; N])
}

/// The principals of all bindings. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(super) struct ExternalPrincipals {
    by_binding: SharedMap<BindingId, Arc<Principal>>,
    /// The subjects of all deny-lists, so that their batches stop too.
    denied: Arc<BTreeSet<u64>>,
}

impl ExternalPrincipals {
    pub(super) fn find(&self, hash: &KeyHash) -> Option<&Arc<Principal>> {
        let caller = ExternalCaller::of(hash)?;
        self.by_binding.get(&caller.binding).filter(|_principal| !self.denied.contains(&caller.subject))
    }

    /// The principals for `new`, given that these are for `old`. `tenants` are those whose settings or budgets differ.
    pub(super) fn successor(
        &self,
        (old, new): (&Catalog, &Catalog),
        tenants: &BTreeSet<&TenantName>,
        compile: impl Fn(Key) -> Option<Principal>,
    ) -> Self {
        let mut next = self.clone();
        let mut affected = tenants.clone();
        affected.extend(old.apps.diff(&new.apps).map(|app| &app.key.0));
        for issuer in old.issuers.diff(&new.issuers) {
            if issuer.old.zip(issuer.new).is_none_or(|(old, new)| old.clients != new.clients) {
                let mappings = issuer.old.into_iter().chain(issuer.new).flat_map(|one| one.clients.iter());
                affected.extend(mappings.flat_map(|mapping| &mapping.tenants));
            }
        }
        if old.issuers != new.issuers {
            let subjects = new.issuers.values().flat_map(|issuer| {
                issuer.deny.subjects.iter().map(move |subject| subject_hash(&issuer.url, subject))
            });
            next.denied = Arc::new(subjects.collect());
        }
        for tenant in affected {
            for (id, _key) in bindings(old, tenant) {
                next.by_binding.remove(&id);
            }
            let compiled =
                bindings(new, tenant).into_iter().filter_map(|(id, key)| Some((id, compile(key)?)));
            next.by_binding.extend(compiled.map(|(id, principal)| (id, Arc::new(principal))));
        }
        next
    }
}

/// The bindings that lead to `tenant`, each with a key that has its settings.
fn bindings(catalog: &Catalog, tenant: &TenantName) -> Vec<(BindingId, Key)> {
    let mut found = Vec::new();
    let Some(id) = catalog.tenants.get(tenant).map(Tenant::id) else { return found };
    for issuer in catalog.issuers.values() {
        let Some(name) = issuer.key_name() else { continue };
        for mapping in issuer.clients.iter().filter(|mapping| mapping.tenants.contains(tenant)) {
            let apps = match &mapping.app {
                AppChoice::Fixed(app) => vec![app],
                AppChoice::Claim(_) => apps_of(catalog, tenant),
            };
            found.extend(apps.into_iter().map(|app| {
                let key = Key { models: mapping.models.clone(), ..unrestricted_key(&name, tenant, app) };
                (BindingId::of_mapping(issuer, mapping, &id, app.as_str()), key)
            }));
        }
    }
    found
}

pub(super) fn apps_of<'a>(catalog: &'a Catalog, tenant: &TenantName) -> Vec<&'a Name> {
    // No name sorts before a single hyphen.
    let Ok(first) = "-".parse::<Name>() else { return Vec::new() };
    let later = catalog.apps.iter_from(&(tenant.clone(), first)).map(|(_id, app)| app);
    later.take_while(|app| app.tenant == *tenant).map(|app| &app.name).collect()
}

fn unrestricted_key(name: &Name, tenant: &TenantName, app: &Name) -> Key {
    Key {
        name: name.clone(),
        tenant: tenant.clone(),
        app: app.clone(),
        hash: KeyHash([0; 32]),
        limits: Limits::default(),
        models: None,
        debug: false,
        revoked: false,
        priority: Priority::Interactive,
        policy: Default::default(),
        lifecycle: Default::default(),
    }
}
