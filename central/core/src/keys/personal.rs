//! Decides who may have personal keys, and plans their mint and renewal.
//!
//! The name of a personal key begins with its holder's hash, so a person's keys are found without an index of their own.

use std::sync::Arc;
use std::time::Duration;

use base::{Name, SharedMap, TenantName, UserHash, WallMs};
use ring::digest::{SHA256, digest};
use serde_json::json;
use wire::catalog::{
    Budget, BudgetScope, Catalog, CatalogObject, Change, Key, MintRecord, ObjectId, PERSONAL_APP, Person,
    PersonalKeys,
};

use super::{KeyDefinition, NewSecret};
use crate::access::sources::MAX_GROUPS;
use crate::access::{Denial, Principal, has_room};
use crate::catalog::IndexedCatalog;

/// The start of the name of every personal key.
pub const NAME_PREFIX: &str = "person-";

/// Maximum number of one person's valid keys in a tenant.
const MAX_KEYS: usize = 10;

/// The end user of a person's calls.
pub fn user_hash(issuer: &Name, subject: &str) -> UserHash {
    UserHash::of_person(digest(&SHA256, format!("{issuer}\0{subject}").as_bytes()).as_ref())
}

/// The terms of all tenants that have personal keys.
pub fn all_terms(catalog: &Catalog) -> impl Iterator<Item = (&TenantName, &PersonalKeys)> {
    catalog.apps.values().filter_map(|app| Some((&app.tenant, app.personal_keys.as_deref()?)))
}

/// A person's keys in all tenants.
pub fn keys_of(catalog: &Catalog, user: UserHash) -> Vec<&Key> {
    let prefix = format!("{NAME_PREFIX}{user}-");
    let later = catalog.keys.iter_from(prefix.as_str()).map(|(_name, key)| key);
    later
        .take_while(|key| key.name.as_str().starts_with(&prefix))
        .filter(|key| key.person().is_some_and(|person| person.user == user))
        .collect()
}

/// The name of the person whose hash has these hexadecimal digits.
pub fn name_of(catalog: &Catalog, user: &str) -> Option<String> {
    let keys = keys_of(catalog, UserHash(u64::from_str_radix(user, 16).ok()?));
    let newest = keys.into_iter().filter_map(Key::person).max_by_key(|person| person.lapses)?;
    Some(newest.shown_name().to_owned())
}

/// The budgets in which each holder of a tenant's personal keys has an account.
pub fn budgets<'a>(catalog: &'a IndexedCatalog, tenant: &TenantName) -> Vec<&'a Budget> {
    let pays = |budget: &&Budget| matches!(&budget.scope, BudgetScope::EachUser(_, app) if app.as_ref().is_none_or(|app| app.as_str() == PERSONAL_APP));
    catalog.budgets_from(Some(tenant), "", "").filter(pays).collect()
}

/// A tenant's people whose subject, email address or readable name is `name`. The issuer assigns subjects, so one of those
/// wins over the names, which users may be able to choose.
pub fn find<'a>(catalog: &'a Catalog, tenant: &TenantName, name: &str) -> Vec<&'a Person> {
    let later = catalog.keys.iter_from(NAME_PREFIX).map(|(_name, key)| key);
    let keys = later.take_while(|key| key.name.as_str().starts_with(NAME_PREFIX));
    let is_named = |person: &&Person| {
        // A chosen name must not stand for another's address.
        let readable = person.name.iter().filter(|_own| person.email.is_none() || !name.contains('@'));
        person.subject == name || readable.chain(&person.email).any(|own| own.eq_ignore_ascii_case(name))
    };
    let mut found: Vec<_> =
        keys.filter(|key| key.tenant == *tenant).filter_map(Key::person).filter(is_named).collect();
    found.dedup_by_key(|person| person.user);
    if found.iter().any(|person| person.subject == name) {
        found.retain(|person| person.subject == name);
    }
    found
}

impl Principal {
    /// The end user of the principal's personal keys, if it signed in at an issuer.
    pub fn end_user(&self) -> Option<UserHash> {
        if let Self::User { issuer, subject, .. } = self { Some(user_hash(issuer, subject)) } else { None }
    }

    /// The tenants in which the principal may have personal keys.
    pub fn personal_tenants(&self, catalog: &Catalog) -> Vec<TenantName> {
        if !matches!(self, Self::User { .. }) {
            return Vec::new();
        }
        all_terms(catalog)
            .filter(|(_tenant, terms)| self.belongs(terms))
            .map(|(tenant, _terms)| tenant.clone())
            .collect()
    }

    /// Whether some tenant has removed the principal from its personal keys.
    pub fn is_removed(&self, catalog: &Catalog) -> bool {
        let Self::User { issuer, subject, .. } = self else { return false };
        let email = self.profile().and_then(|profile| profile.email.as_deref());
        all_terms(catalog)
            .any(|(_tenant, terms)| terms.issuer == *issuer && terms.has_removed(subject, email))
    }

    fn belongs(&self, terms: &PersonalKeys) -> bool {
        let Self::User { issuer, subject, .. } = self else { return false };
        terms.issuer == *issuer
            && self.is_listed(terms)
            && !terms.paused
            && !terms.has_removed(subject, self.email())
    }

    /// Whether the terms name the user, as one of everyone, by a group or by claims.
    pub fn is_listed(&self, terms: &PersonalKeys) -> bool {
        let Self::User { groups, .. } = self else { return false };
        terms.everyone
            || terms.groups.iter().any(|group| groups.contains(group))
            || self.profile().is_some_and(|profile| profile.matches(&terms.claims))
    }

    /// The principal as the holder of keys that are renewed at `now`; `None` unless it belongs to `tenant`.
    fn holder(&self, catalog: &Catalog, tenant: &TenantName, now: WallMs) -> Option<Arc<Person>> {
        let terms = catalog.personal_keys(tenant).filter(|terms| self.belongs(terms))?;
        let Self::User { issuer, subject, .. } = self else { return None };
        Some(Arc::new(Person {
            issuer: issuer.clone(),
            subject: subject.clone(),
            user: user_hash(issuer, subject),
            name: self.display_name(),
            email: self.profile().and_then(|profile| profile.email.clone()),
            lapses: now.plus(Duration::from_secs(terms.lifetime_s.into())),
        }))
    }
}

/// The changes that renew a user's keys in the tenants to which the user still belongs.
pub fn renew(catalog: &Catalog, user: &Principal, now: WallMs) -> Vec<Change> {
    let keys = user.end_user().map(|hash| keys_of(catalog, hash)).unwrap_or_default();
    let renewed = |key: &Key| {
        let holder = user.holder(catalog, &key.tenant, now)?;
        let mut key = key.clone();
        key.edit_lifecycle(|lifecycle| lifecycle.person = Some(holder));
        Some(Change::Put(CatalogObject::Key(key)))
    };
    keys.into_iter().filter(|key| !has_ended(key, now)).filter_map(renewed).collect()
}

/// The tenants whose terms differ between two configurations.
pub(crate) fn changed_terms<'a>(old: &'a Catalog, new: &'a Catalog) -> impl Iterator<Item = &'a TenantName> {
    let apps = old.apps.diff(&new.apps).map(|app| &app.key.0);
    apps.filter(|tenant| old.personal_keys(tenant) != new.personal_keys(tenant))
}

/// Ends the keys whose holders no longer belong. A holder's groups count if the terms are
/// narrower than in `old`, or the holder has just `signed_in`.
///
/// Where the last sign-in cannot tell, because central keeps only the claims that were listed then, the key lapses
/// instead, and the next sign-in decides.
pub(crate) fn end_orphans(
    next: &mut Catalog,
    old: &Catalog,
    users: &SharedMap<UserHash, Principal>,
    signed_in: Option<UserHash>,
) {
    let current = next.clone();
    let prefix = format!("{NAME_PREFIX}{}", signed_in.map(|user| user.to_string()).unwrap_or_default());
    let later = current.keys.iter_from(prefix.as_str()).map(|(_name, key)| key);
    for key in later.take_while(|key| key.name.as_str().starts_with(&prefix)).filter(|key| !key.revoked) {
        let Some(person) = key.person() else { continue };
        let known = users.get(&person.user);
        let has_left = current.personal_keys(&key.tenant).filter(|terms| {
            let is_narrower = old.personal_keys(&key.tenant).is_some_and(|old| !includes(terms, old));
            (is_narrower || signed_in.is_some()) && !known.is_some_and(|user| user.is_listed(terms))
        });
        let has_all_groups =
            matches!(known, Some(Principal::User { groups, .. }) if groups.len() < MAX_GROUPS);
        let mut key = key.clone();
        if current.excludes_holder(&key)
            || has_left.is_some_and(|terms| terms.claims.is_empty() && has_all_groups)
        {
            key.revoked = true;
        } else if has_left.is_some() && person.lapses != WallMs::default() {
            // Not the present, because edges judge a lapse by their own clocks.
            let lapsed = Person { lapses: WallMs::default(), ..person.clone() };
            key.edit_lifecycle(|lifecycle| lifecycle.person = Some(Arc::new(lapsed)));
        } else {
            continue;
        }
        next.keys.insert(key.name.clone(), key);
    }
}

/// Whether `wide` lists everyone whom `narrow` lists.
fn includes(wide: &PersonalKeys, narrow: &PersonalKeys) -> bool {
    let has_values = |(claim, values): (&String, &Vec<String>)| {
        narrow.claims.get(claim).is_some_and(|own| own.iter().all(|value| values.contains(value)))
    };
    let has_claims =
        narrow.claims.is_empty() || (!wide.claims.is_empty() && wide.claims.iter().all(has_values));
    wide.everyone
        || (!narrow.everyone && has_claims && narrow.groups.iter().all(|one| wide.groups.contains(one)))
}

/// Makes the keys of each tenant whose lifetime `next` shortens lapse within that lifetime from `now`.
pub(crate) fn shorten_lifetimes(next: &mut Catalog, current: &IndexedCatalog, now: WallMs) {
    let apps = next.apps.clone();
    for app in current.apps.diff(&apps).filter_map(|app| app.new) {
        let Some(terms) = &app.personal_keys else { continue };
        if current.personal_keys(&app.tenant).is_some_and(|old| old.lifetime_s <= terms.lifetime_s) {
            continue;
        }
        let lapses = now.plus(Duration::from_secs(terms.lifetime_s.into()));
        for known in current.keys_from(Some(&app.tenant), NAME_PREFIX, "") {
            if let Some(key) = next.keys.get_mut(&known.name)
                && let Some(person) = key.person().filter(|person| person.lapses > lapses).cloned()
            {
                key.edit_lifecycle(|lifecycle| {
                    lifecycle.person = Some(Arc::new(Person { lapses, ..person }));
                });
            }
        }
    }
}

/// The changes that give a user the key `name`, and delete the user's ended keys. They also renew the others, so that
/// concurrent mints conflict, and are counted one after the other.
///
/// # Errors
/// If the user does not belong to `tenant`, has a paused key, or is at a limit.
pub fn mint(
    current: &IndexedCatalog,
    user: &Principal,
    tenant: &TenantName,
    name: &Name,
    secret: &NewSecret,
    now: WallMs,
) -> Result<Vec<Change>, Denial> {
    let holder = user.holder(current, tenant, now);
    let holder = holder
        .ok_or_else(|| Denial::Forbidden(format!("you may have no personal key of tenant {tenant}")))?;
    let own = keys_of(current, holder.user).into_iter().filter(|key| key.tenant == *tenant);
    let (deleted, kept): (Vec<_>, Vec<_>) = own.partition(|key| {
        has_ended(key, now) && !key.is_paused() && !current.is_referenced(&ObjectId::Key(key.name.clone()))
    });
    if let Some(paused) = kept.iter().find(|key| key.is_paused()) {
        return Err(Denial::Forbidden(format!(
            "your key {} is paused; ask an admin to resume or delete it",
            paused.name
        )));
    }
    if kept.len() >= MAX_KEYS {
        return Err(Denial::Conflict(format!(
            "you have {MAX_KEYS} keys; revoke one in the console, or with `portolan people me --revoke KEY`"
        )));
    }
    if deleted.is_empty() && !has_room(current, tenant) {
        return Err(Denial::Conflict(format!(
            "tenant {tenant} has no room for a key; ask an admin to delete unused keys, or to raise its `max_objects`"
        )));
    }
    let fields =
        [("tenant".to_owned(), json!(tenant)), ("app".to_owned(), json!(PERSONAL_APP))].into_iter().collect();
    let record = MintRecord { at: now, by: user.to_string(), request: None };
    let definition = KeyDefinition { name: name.clone(), fields, budget: None, expires: None, record };
    let minted = super::mint(current, &definition, secret);
    let mut changes = minted.map_err(|_taken| Denial::Conflict(format!("key {name} exists; try again")))?;
    for change in &mut changes {
        if let Change::Put(CatalogObject::Key(key)) = change {
            key.edit_lifecycle(|lifecycle| lifecycle.person = Some(Arc::clone(&holder)));
        }
    }
    changes.extend(renew(current, user, now));
    changes.extend(deleted.into_iter().map(|key| Change::Remove(ObjectId::Key(key.name.clone()))));
    Ok(changes)
}

/// The changes that revoke those of a person's keys that `is_chosen` selects.
pub fn revoke(catalog: &Catalog, user: UserHash, is_chosen: impl Fn(&Key) -> bool) -> Vec<Change> {
    let chosen = keys_of(catalog, user).into_iter().filter(|key| !key.revoked && is_chosen(key));
    chosen.map(|key| Change::Put(CatalogObject::Key(Key { revoked: true, ..key.clone() }))).collect()
}

/// Whether `changes` do nothing but remove one person who has a key.
pub fn is_removal(current: &Catalog, changes: &[Change]) -> bool {
    let [Change::Put(CatalogObject::App(new))] = changes else { return false };
    let Some(mut expected) = current.apps.get(&(new.tenant.clone(), new.name.clone())).cloned() else {
        return false;
    };
    let (Some(terms), Some(wanted)) = (&mut expected.personal_keys, &new.personal_keys) else {
        return false;
    };
    let Some(subject) = wanted.removed.iter().find(|entry| !terms.removed.contains(*entry)) else {
        return false;
    };
    Arc::make_mut(terms).removed.insert(subject.clone());
    // Central assigns it when the change is applied.
    expected.generation = new.generation;
    expected == *new && find(current, &new.tenant, subject).iter().any(|person| person.subject == *subject)
}

/// Whether no sign-in can make the key valid again.
fn has_ended(key: &Key, now: WallMs) -> bool {
    key.revoked || key.expires().is_some_and(|end| end <= now)
}
