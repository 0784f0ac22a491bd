//! The console's one-time links and browser sessions, of which the state keeps only the hashes of the secrets.
//!
//! They are replicated, so a link works once in the whole mesh, and a session starts and ends at every node.

use std::collections::BTreeSet;

use base::{KeyHash, SharedMap, Since, TenantName, WallMs};
use serde::{Deserialize, Serialize};
use wire::catalog::Catalog;

use super::{Grants, Permission, Principal, Reach};
use crate::collect::CollectOrdered as _;

// Each limit applies to each kind of credential: links, sessions of API keys, and other sessions.

/// Maximum number of credentials of one holder within one scope.
const MAX_PER_HOLDER: usize = 64;
/// Maximum number of credentials of callers with a role in the whole mesh.
const MAX_OF_MESH: usize = 4_096;
/// Maximum number of a tenant's credentials.
const MAX_PER_TENANT: usize = 1_024;
/// Number of all credentials from which a tenant's limit is [`MIN_PER_TENANT`].
const CROWDED: usize = 16_384;
/// Number of credentials that a tenant can have whatever others do.
const MIN_PER_TENANT: usize = 16;

/// A link or a session, without its secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConsoleCredential {
    /// The caller who is signed in.
    pub principal: Principal,
    /// The tenants of the caller's roles or keys when it was issued; `None` with a role in the whole mesh. It replaces
    /// only credentials of the same scope.
    pub scope: Option<BTreeSet<TenantName>>,
    /// The hash of the admin token, API key or session that the principal showed. The credential ends with that secret.
    pub source: Option<KeyHash>,
    /// A link authenticates no request; it can only be redeemed.
    pub is_link: bool,
    /// The end of its validity.
    pub expires: WallMs,
    /// The expiry of the certificate or access token that made a link, which its session cannot outlast.
    #[serde(default, with = "Since::<5>")]
    pub source_expires: Option<WallMs>,
}

impl ConsoleCredential {
    /// The [`Self::scope`] of a new credential.
    pub fn scope_of(principal: &Principal, catalog: &Catalog) -> Option<BTreeSet<TenantName>> {
        if let Principal::Key(name) = principal {
            return Some(catalog.keys.get(name).map(|key| key.tenant.clone()).into_iter().collect_set());
        }
        match Grants::of(principal, catalog).reach(Permission::ReadConfig) {
            Reach::Mesh => None,
            Reach::Tenants(tenants) => {
                Some(tenants.into_iter().chain(principal.personal_tenants(catalog)).collect_set())
            }
        }
    }

    fn kind(&self) -> (bool, bool) {
        (self.is_link, matches!(self.principal, Principal::Key(_)))
    }

    fn holder(&self) -> &Principal {
        self.principal.quota_holder()
    }
}

impl Principal {
    /// The principal whose quotas this one uses. Tokens count toward their creator, who could otherwise multiply a quota.
    pub fn quota_holder(&self) -> &Self {
        match self {
            Self::Token(token) => &token.creator,
            _other => self,
        }
    }
}

/// A change of [`ConsoleSessions`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ConsoleCommand {
    /// Adds a link or a session. At a limit, it replaces the one of its scope that would expire first.
    Add(KeyHash, Box<ConsoleCredential>),
    /// Turns a valid link into a session. Without such a link, it changes nothing.
    Redeem {
        /// The hash of the link's code.
        link: KeyHash,
        /// The hash of the new session's secret.
        session: KeyHash,
        /// The end of the session.
        expires: WallMs,
    },
    /// Ends a session.
    Remove(KeyHash),
}

impl ConsoleCommand {
    /// Only a new link gets the audit record of a change. A session gets that of a sign-in.
    pub(crate) fn adds_link(&self) -> bool {
        matches!(self, Self::Add(_hash, credential) if credential.is_link)
    }
}

/// The mesh's links and sessions, by the SHA-256 of their secrets.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConsoleSessions(SharedMap<KeyHash, ConsoleCredential>);

impl ConsoleSessions {
    /// The link or session with this hash, unless it has expired.
    pub fn get(&self, hash: &KeyHash, now: WallMs) -> Option<&ConsoleCredential> {
        self.0.get(hash).filter(|credential| now < credential.expires)
    }

    /// The hashes of the links and sessions that were issued only for `tenant`, to the person with this subject or email address.
    pub fn of_person(&self, catalog: &Catalog, tenant: &TenantName, name: &str) -> Vec<KeyHash> {
        let scope = Some(BTreeSet::from([tenant.clone()]));
        let is_named = |user: &Principal| {
            let Principal::User { issuer, subject, .. } = user else { return false };
            let email = user.profile().and_then(|profile| profile.email.as_deref());
            catalog.personal_keys(tenant).is_some_and(|terms| terms.issuer == *issuer)
                && (subject == name || email.is_some_and(|email| email.eq_ignore_ascii_case(name)))
        };
        let own = self.0.iter().filter(|(_hash, one)| one.scope == scope && is_named(&one.principal));
        own.map(|(hash, _credential)| *hash).collect()
    }

    pub(crate) fn apply(&mut self, now: WallMs, command: &ConsoleCommand) {
        match command {
            ConsoleCommand::Add(hash, credential) => {
                self.add(now, *hash, ConsoleCredential::clone(credential));
            }
            ConsoleCommand::Redeem { link, session, expires } => {
                if let Some(found) = self.get(link, now).filter(|found| found.is_link).cloned() {
                    self.0.remove(link);
                    let expires = found.source_expires.map_or(*expires, |end| end.min(*expires));
                    self.add(now, *session, ConsoleCredential { is_link: false, expires, ..found });
                }
            }
            ConsoleCommand::Remove(hash) => {
                self.0.remove(hash);
            }
        }
    }

    pub(crate) fn principals(&self) -> impl Iterator<Item = &Principal> {
        self.0.values().map(|credential| &credential.principal)
    }

    /// Ends the links and sessions of the principals that `has_ended` selects.
    pub(crate) fn end_of(&mut self, has_ended: impl Fn(&Principal) -> bool) {
        self.0.retain(|_hash, credential| !has_ended(&credential.principal));
    }

    /// Gives each credential the principal that `replacement` returns for it.
    pub(crate) fn replace_holders(&mut self, replacement: impl Fn(&ConsoleCredential) -> Option<Principal>) {
        for (hash, known) in self.0.clone().iter() {
            if let Some(new) = replacement(known).filter(|new| *new != known.principal)
                && let Some(credential) = self.0.get_mut(hash)
            {
                credential.principal = new;
            }
        }
    }

    /// Ends the links and sessions that were issued only for some of `tenants`.
    pub(crate) fn end_within(&mut self, tenants: &BTreeSet<TenantName>) {
        for (hash, credential) in self.0.clone().iter() {
            if credential.scope.as_ref().is_some_and(|scope| !scope.is_empty() && scope.is_subset(tenants)) {
                self.0.remove(hash);
            }
        }
    }

    fn add(&mut self, now: WallMs, hash: KeyHash, new: ConsoleCredential) {
        let mut obsolete = Vec::new();
        let mut of_scope = Vec::new();
        let mut of_holder = Vec::new();
        let mut of_kind = 0_usize;
        for (known, credential) in self.0.iter() {
            if now >= credential.expires {
                obsolete.push(*known);
            } else if credential.kind() == new.kind() {
                of_kind += 1;
                if credential.scope == new.scope {
                    of_scope.push((credential.expires, *known));
                    if credential.holder().is_same_caller(new.holder()) {
                        of_holder.push((credential.expires, *known));
                    }
                }
            }
        }
        let per_tenant = if of_kind < CROWDED { MAX_PER_TENANT } else { MIN_PER_TENANT };
        let per_scope = if new.scope.is_some() { per_tenant } else { MAX_OF_MESH };
        let mut groups = [(of_holder, MAX_PER_HOLDER), (of_scope, per_scope)].into_iter();
        let full = groups.find(|(group, limit)| group.len() >= *limit);
        obsolete
            .extend(full.and_then(|(group, _limit)| group.into_iter().min()).map(|(_expires, first)| first));
        for hash in &obsolete {
            self.0.remove(hash);
        }
        self.0.insert(hash, new);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn at(ms: u64) -> WallMs {
        WallMs::from_millis(ms)
    }

    fn hash(number: u64) -> KeyHash {
        let mut bytes = [0; 32];
        bytes[..8].copy_from_slice(&number.to_be_bytes());
        KeyHash(bytes)
    }

    fn operator(name: &str) -> Principal {
        Principal::Certificate(name.parse().unwrap())
    }

    /// A credential that expires `number` ms after 1,000 ms.
    fn credential(number: u64, principal: Principal, is_link: bool) -> ConsoleCredential {
        ConsoleCredential {
            principal,
            scope: None,
            source: None,
            is_link,
            expires: at(1_000 + number),
            source_expires: None,
        }
    }

    fn add(number: u64, principal: Principal, is_link: bool) -> ConsoleCommand {
        ConsoleCommand::Add(hash(number), Box::new(credential(number, principal, is_link)))
    }

    fn redeem(link: u64, session: u64) -> ConsoleCommand {
        ConsoleCommand::Redeem { link: hash(link), session: hash(session), expires: at(9_000) }
    }

    #[test]
    fn a_link_is_redeemed_once_and_only_in_time() {
        let mut sessions = ConsoleSessions::default();
        for command in
            [add(0, operator("ann"), true), add(1, operator("ann"), true), redeem(0, 10), redeem(0, 11)]
        {
            sessions.apply(at(1), &command);
        }
        sessions.apply(at(1_001), &redeem(1, 12));
        sessions.apply(at(1_001), &redeem(10, 13));
        let valid = [0, 1, 10, 11, 12, 13].map(|number| sessions.get(&hash(number), at(1_001)).is_some());
        assert_eq!(valid, [false, false, true, false, false, false]);
        assert_eq!(sessions.get(&hash(10), at(9_000)), None);

        sessions.apply(at(1_002), &ConsoleCommand::Remove(hash(10)));
        sessions.apply(at(1_002), &redeem(0, 10));
        assert_eq!(sessions.get(&hash(10), at(1_002)), None, "a repetition revives nothing");
    }

    #[test]
    fn a_session_ends_when_the_credential_that_made_its_link_expires() {
        let mut sessions = ConsoleSessions::default();
        let link =
            ConsoleCredential { source_expires: Some(at(5_000)), ..credential(0, operator("ann"), true) };
        sessions.apply(at(1), &ConsoleCommand::Add(hash(0), Box::new(link)));
        sessions.apply(at(1), &redeem(0, 10));
        assert_eq!([4_999, 5_000].map(|now| sessions.get(&hash(10), at(now)).is_some()), [true, false]);
    }

    #[test]
    fn a_holder_at_the_limit_replaces_only_its_own_sessions() {
        let mut sessions = ConsoleSessions::default();
        sessions.apply(at(1), &add(0, operator("bob"), false));
        for number in 1..=100 {
            sessions.apply(at(1), &add(number, operator("ann"), false));
        }
        assert_eq!(sessions.0.iter().count(), MAX_PER_HOLDER + 1);
        assert_eq!(
            [0, 36, 37].map(|number| sessions.get(&hash(number), at(1)).is_some()),
            [true, false, true]
        );
        sessions.apply(at(5_000), &add(5_000, operator("ann"), false));
        assert_eq!(sessions.0.iter().count(), 1, "expired sessions are removed");
    }

    fn key(number: u64) -> Principal {
        Principal::Key(format!("k{number}").parse().unwrap())
    }

    fn of_tenants(number: u64, principal: Principal, tenants: &[&str]) -> ConsoleCredential {
        let scope = Some(tenants.iter().map(|tenant| tenant.parse().unwrap()).collect());
        ConsoleCredential { scope, ..credential(number, principal, false) }
    }

    #[test]
    fn a_tenant_at_its_limit_replaces_only_its_own_sessions() {
        let member = |number: u64| operator(&format!("m{number}"));
        for principal in [&key as &dyn Fn(u64) -> Principal, &member] {
            let mut sessions = ConsoleSessions::default();
            sessions.apply(at(1), &add(0, operator("ann"), false));
            sessions.add(at(1), hash(1), of_tenants(1, principal(1), &["globex"]));
            // A tenant's admin can give a role to the member of another tenant.
            sessions.add(at(1), hash(2), of_tenants(2, principal(2), &["acme", "globex"]));
            for number in (3..).take(MAX_PER_TENANT + 1) {
                sessions.add(at(1), hash(number), of_tenants(number, principal(number), &["acme"]));
            }
            let valid = [0, 1, 2, 3, 4].map(|number| sessions.get(&hash(number), at(1)).is_some());
            assert_eq!(valid, [true, true, true, false, true]);
        }
    }

    #[test]
    fn a_tenants_token_replaces_no_session_of_the_operator_who_created_it() {
        let identity =
            super::super::TokenIdentity { name: "t".parse().unwrap(), grant: None, creator: operator("ann") };
        let token = Principal::Token(Box::new(identity));
        let mut sessions = ConsoleSessions::default();
        sessions.apply(at(1), &add(0, operator("ann"), false));
        for number in 1..=100 {
            sessions.add(at(1), hash(number), of_tenants(number, token.clone(), &["acme"]));
        }
        assert_eq!((sessions.0.len(), sessions.get(&hash(0), at(1)).is_some()), (MAX_PER_HOLDER + 1, true));
    }

    #[test]
    fn in_a_crowded_mesh_a_tenant_keeps_its_minimum_and_replaces_no_other() {
        let mut sessions = ConsoleSessions::default();
        for number in (0..).take(CROWDED) {
            sessions.0.insert(hash(number), of_tenants(number, key(number), &[&format!("t{}", number % 32)]));
        }
        for number in (50_000..).take(MIN_PER_TENANT + 1) {
            sessions.add(at(1), hash(number), of_tenants(number, key(number), &["acme"]));
        }
        assert_eq!(sessions.0.len(), CROWDED + MIN_PER_TENANT);
        let valid = [0, 50_000, 50_001].map(|number| sessions.get(&hash(number), at(1)).is_some());
        assert_eq!(valid, [true, false, true]);
    }
}
