//! Decides whether the credential of an admin API's caller may be used, and whom a certificate identifies.

use base::{Feature, KeyHash, Name, Role, WallMs};
use wire::catalog::{Catalog, RoleBinding};
use wire::identity::machine_of_node;

use super::ReplicatedState;
use crate::access::sources::{FirstOperator, Sources};
use crate::access::{AdminToken, ConsoleCredential, Grant, Grants, Principal};

impl ReplicatedState {
    /// The facts about the sources of credentials.
    pub const fn sources(&self) -> &Sources {
        &self.sources
    }

    /// The holder of an operator's certificate.
    pub fn certificate_holder(&self, name: &Name) -> Principal {
        let is_first = matches!(&self.sources.first_operator, FirstOperator::Named(first) if first == name);
        let is_of_machine = machine_of_node(name, Role::Operator).is_some_and(|one| self.has_machine(&one));
        if !self.supports(Feature::CredentialSources) || is_first || is_of_machine {
            Principal::Certificate(name.clone())
        } else {
            Principal::BoundCertificate(name.clone())
        }
    }

    /// Whether the first use of a certificate makes it an admin.
    pub fn awaits_operator(&self, name: &Name, issued: WallMs) -> bool {
        // A certificate states its time of issue in whole seconds.
        let is_earlier = |until: WallMs| issued.as_millis() / 1_000 < until.as_millis() / 1_000;
        let is_implied = self.sources.implied_until.is_some_and(is_earlier)
            && !self.sources.operators.contains_key(name)
            && !self.may_have_lost_binding(name, issued);
        let is_first = self.sources.first_operator == FirstOperator::Awaited
            && !self.sources.operators.contains_key(name);
        (is_first || is_implied || self.identities.confirmed_admins.contains(name))
            && matches!(self.certificate_holder(name), Principal::BoundCertificate(_))
            && self.identities.revocation(Role::Operator, name).is_none()
    }

    /// The link or session with this hash, if it and the credential that it came from may be used now.
    pub fn console_credential(&self, hash: &KeyHash, now: WallMs) -> Option<&ConsoleCredential> {
        let credential = self.console_sessions.get(hash, now)?;
        let has_source = match (&credential.principal, &credential.source) {
            (Principal::Token(_), source) => self.usable_admin_token(source.as_ref()?, now).is_ok(),
            (Principal::Key(name), source) => self.catalog().keys.get(name)?.accepts(source.as_ref()?, now),
            (Principal::User { .. }, Some(session)) => self.console_sessions.get(session, now).is_some(),
            _without_secret => true,
        };
        (has_source && !self.is_barred(&credential.principal)).then_some(credential)
    }

    /// The token with this hash, if it may be used now.
    ///
    /// # Errors
    /// The reason, for the audit log.
    pub fn usable_admin_token(&self, hash: &KeyHash, now: WallMs) -> Result<&AdminToken, String> {
        let token = self.admin_tokens().get(hash).ok_or("no token has this secret")?;
        let why = if self.is_barred(&token.identity.creator) {
            "has a creator who is revoked or denied"
        } else if token.revoked.is_some() {
            "is revoked"
        } else if !token.is_valid(now) {
            "has expired"
        } else if token.identity.tenant().is_some_and(|tenant| !self.catalog.tenants.contains_key(tenant)) {
            "belongs to a deleted tenant"
        } else {
            return Ok(token);
        };
        Err(format!("token {} {why}", token.identity.name))
    }

    /// Whether a principal can no longer authenticate. Whoever stole its credentials may have created tokens with them.
    pub fn is_barred(&self, principal: &Principal) -> bool {
        match principal {
            Principal::Certificate(name) | Principal::BoundCertificate(name) => {
                self.identities.revocation(Role::Operator, name).is_some()
            }
            Principal::Member(name) => !self.is_member(name),
            Principal::User { issuer, subject, .. } => {
                // A token need not have the address that an earlier sign-in showed.
                let known = self.last_sign_in(principal).and_then(Principal::email);
                self.catalog().issuers.get(issuer).is_none_or(|issuer| {
                    issuer.sign_in.is_none() || issuer.deny.has_user(subject, principal.email().or(known))
                })
            }
            Principal::Token(token) => self.is_barred(&token.creator),
            Principal::Key(name) => self
                .catalog()
                .keys
                .get(name)
                .is_none_or(|key| key.revoked || self.catalog().excludes_holder(key)),
        }
    }

    /// A user as of the last sign-in that central remembers.
    pub fn last_sign_in(&self, user: &Principal) -> Option<&Principal> {
        self.sources.users.get(&user.end_user()?)
    }

    /// The bindings of `next` that add a token whose own role gives more than they say.
    pub(super) fn wider_token_errors(&self, next: &Catalog, now: WallMs) -> Vec<String> {
        let mut errors = Vec::new();
        if !self.supports(Feature::CredentialSources) {
            return errors;
        }
        for changed in self.catalog.role_bindings.diff(&next.role_bindings) {
            let Some(binding) = changed.new else { continue };
            let is_same = |old: &&RoleBinding| Grant::of(old) == Grant::of(binding);
            let known = changed.old.filter(is_same).map(|old| old.tokens.as_slice()).unwrap_or_default();
            let given = Grants::from_iter([Grant::of(binding)]);
            for (_hash, token) in self.admin_tokens.listed(now).filter(|(_hash, one)| one.is_valid(now)) {
                let name = &token.identity.name;
                let is_wider = token.identity.grant.as_ref().is_some_and(|own| !given.covers(own));
                if is_wider && binding.tokens.contains(name) && !known.contains(name) {
                    errors.push(format!(
                        "role binding {}: token {name} has a role of its own, which gives more than this binding; \
                         create another token with only the role that you want",
                        binding.name
                    ));
                }
            }
        }
        errors
    }
}
