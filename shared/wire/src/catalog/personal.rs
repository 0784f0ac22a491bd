//! Personal keys: the terms on which a tenant's people mint their own keys, and the person to whom such a key is bound.
//!
//! The terms belong to one app of the tenant, so that its admins manage them, and a budget can cover exactly these keys.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::{ModelName, Name, TenantName, UserHash, WallMs};
use serde::{Deserialize, Serialize};

use super::{Catalog, Key};

/// The name of the app that has a tenant's personal keys.
pub const PERSONAL_APP: &str = "personal-keys";

/// The terms of a tenant's personal keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PersonalKeys {
    /// The issuer at which people sign in.
    pub issuer: Name,
    /// Whether every user of the issuer belongs.
    pub everyone: bool,
    /// Values of the issuer's group claim whose users belong.
    pub groups: Vec<String>,
    /// Unless it is empty, the users belong who have one of the listed values in every one of these claims.
    pub claims: BTreeMap<String, Vec<String>>,
    /// The names and patterns that the keys may request; empty for all that the tenant may.
    pub models: Vec<ModelName>,
    /// Seconds after a person's last sign-in at which the keys lapse.
    pub lifetime_s: u32,
    /// Whether edges refuse the keys, and central mints none.
    pub paused: bool,
    /// The subjects, and the email addresses in lower case, of people who no longer belong.
    pub removed: BTreeSet<String>,
}

impl PersonalKeys {
    /// Whether [`Self::removed`] names a user.
    pub fn has_removed(&self, subject: &str, email: Option<&str>) -> bool {
        self.removed.contains(subject)
            || email.is_some_and(|email| self.removed.contains(&email.to_ascii_lowercase()))
    }
}

/// The holder of a personal key, as of the last sign-in.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Person {
    pub issuer: Name,
    /// The claim `sub`.
    pub subject: String,
    /// The end user of all its calls; see [`UserHash::of_person`].
    pub user: UserHash,
    /// A readable name, which grants nothing.
    pub name: Option<String>,
    /// The email address, for deny-lists. It may be unverified.
    pub email: Option<String>,
    /// Edges refuse the key from this time on. A sign-in moves it, but never the key's own expiry.
    pub lapses: WallMs,
}

impl Person {
    /// The readable name, or else the subject.
    pub fn shown_name(&self) -> &str {
        self.name.as_deref().unwrap_or(&self.subject)
    }
}

impl Key {
    /// The holder of a personal key.
    pub fn person(&self) -> Option<&Person> {
        self.lifecycle.as_ref()?.person.as_deref()
    }

    /// The earlier of the key's expiry and its lapse.
    pub fn valid_until(&self) -> Option<WallMs> {
        self.expires().into_iter().chain(self.person().map(|person| person.lapses)).min()
    }
}

impl Catalog {
    /// The terms of a tenant's personal keys.
    pub fn personal_keys(&self, tenant: &TenantName) -> Option<&Arc<PersonalKeys>> {
        self.apps.get(&(tenant.clone(), PERSONAL_APP.parse().ok()?))?.personal_keys.as_ref()
    }

    /// The names and patterns that a key may request, by its own list and that of personal keys; `None` for all.
    pub fn models_of<'a>(&'a self, key: &'a Key) -> Option<Cow<'a, [ModelName]>> {
        let terms = key.person().and_then(|_person| self.personal_keys(&key.tenant));
        let shared = terms.map(|terms| terms.models.as_slice()).filter(|models| !models.is_empty());
        let own = key.models.as_deref();
        let Some((own, shared)) = own.zip(shared) else { return own.or(shared).map(Cow::Borrowed) };
        let has = |list: &[ModelName], name: &ModelName| {
            list.iter().any(|wide| wide == name || wide.covers(name.as_str()))
        };
        let common: BTreeSet<_> =
            own.iter().chain(shared).filter(|name| has(own, name) && has(shared, name)).collect();
        Some(common.into_iter().cloned().collect())
    }

    /// Whether `key` is personal, and its tenant or its issuer no longer admits the person.
    pub fn excludes_holder(&self, key: &Key) -> bool {
        let Some(Person { issuer, subject, email, .. }) = key.person() else { return false };
        let email = email.as_deref();
        let terms = self.personal_keys(&key.tenant).filter(|terms| terms.issuer == *issuer);
        let issuer = self.issuers.get(issuer).filter(|issuer| issuer.sign_in.is_some());
        key.app.as_str() != PERSONAL_APP
            || terms.is_none_or(|terms| terms.has_removed(subject, email))
            || issuer.is_none_or(|issuer| issuer.deny.has_user(subject, email))
    }
}
