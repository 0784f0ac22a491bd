//! Derives a user of the admin API from the claims of its issuer.

use std::collections::{BTreeMap, BTreeSet};

use jwt::{Claims, VerifiedToken};
use serde::{Deserialize, Serialize};
use wire::catalog::Catalog;
use wire::catalog::issuer::SignIn;

use super::Principal;
use super::sources::MAX_GROUPS;
use crate::keys::personal::all_terms;

/// The claims that may have a user's readable name, in order of preference.
pub const NAME_CLAIMS: [&str; 3] = [EMAIL, "preferred_username", "name"];
const EMAIL: &str = "email";
/// A longer name or email address is ignored.
const MAX_NAME_BYTES: usize = 255;

/// The facts about a user beyond its subject and groups.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserProfile {
    /// A readable name, which grants nothing.
    pub name: Option<String>,
    /// The email address, for the deny-list. It may be unverified.
    pub email: Option<String>,
    /// The names and values of those of its claims that a role binding or `personal_keys` listed when it signed in.
    pub claims: BTreeSet<(String, String)>,
    /// A reason why a role binding may not apply.
    pub warning: Option<String>,
}

impl UserProfile {
    fn new(token: &VerifiedToken<'_>, sign_in: &SignIn, catalog: &Catalog) -> Self {
        let claims = &token.claims;
        let mut names = sign_in.name_claim.as_deref().into_iter().chain(NAME_CLAIMS);
        let name = names.find_map(|claim| printable(claims, claim));
        let mut profile = Self { name, email: printable(claims, EMAIL), ..Self::default() };
        // `xms_edov` is the mark of Microsoft Entra ID.
        let is_verified =
            ["email_verified", "xms_edov"].into_iter().any(|mark| claims.contains(mark, "true"));
        let bindings =
            catalog.role_bindings.values().filter(|one| one.issuer.as_ref() == Some(&token.issuer.name));
        let terms = all_terms(catalog).filter(|(_tenant, terms)| terms.issuer == token.issuer.name);
        let of_terms = terms.flat_map(|(_tenant, terms)| &terms.claims);
        for (claim, values) in bindings.flat_map(|binding| binding.claims.iter()).chain(of_terms) {
            let is_email = claim.trim_start_matches('/') == EMAIL;
            let is_held = |value: &&String| match claims.text(EMAIL) {
                Some(email) if is_email => email.eq_ignore_ascii_case(value),
                _other => claims.contains(claim, value),
            };
            for value in values.iter().filter(is_held) {
                if is_email && !is_verified {
                    profile.warning =
                        Some("the issuer has not verified the email address (`email_verified`)".to_owned());
                } else {
                    profile.claims.insert((claim.clone(), value.clone()));
                }
            }
        }
        let elsewhere = claims.get("_claim_names").and_then(|names| names.get(&sign_in.groups_claim));
        if claims.get(&sign_in.groups_claim).is_none()
            && (elsewhere.is_some() || claims.contains("hasgroups", "true"))
        {
            let warning = "the issuer sent no groups, because the user has too many (group overage); have it send only \
                           the groups that are assigned to the application";
            profile.warning = Some(warning.to_owned());
        }
        profile
    }

    /// Whether the `claims` of a role binding name the user.
    pub(crate) fn matches(&self, wanted: &BTreeMap<String, Vec<String>>) -> bool {
        !wanted.is_empty()
            && wanted.iter().all(|(claim, values)| {
                self.claims.iter().any(|(own, value)| own == claim && values.contains(value))
            })
    }
}

fn printable(claims: &Claims, claim: &str) -> Option<String> {
    let text = claims.text(claim)?.trim();
    ((1..=MAX_NAME_BYTES).contains(&text.len()) && !text.chars().any(char::is_control))
        .then(|| text.to_owned())
}

impl Principal {
    /// The user of a token; `None` if its issuer has no `sign_in`.
    pub fn of_token(token: &VerifiedToken<'_>, catalog: &Catalog) -> Option<Self> {
        let sign_in = token.issuer.sign_in.as_ref()?;
        Some(Self::User {
            issuer: token.issuer.name.clone(),
            subject: token.subject.clone(),
            groups: token.claims.texts(&sign_in.groups_claim).map(str::to_owned).collect(),
            profile: Some(Box::new(UserProfile::new(token, sign_in, catalog))),
        })
    }

    /// The user with this issuer and subject, of whom nothing else is known.
    pub(crate) fn bare_user((issuer, subject): (&str, &str)) -> Option<Self> {
        let issuer = issuer.parse().ok()?;
        Some(Self::User { issuer, subject: subject.to_owned(), groups: Vec::new(), profile: None })
    }

    /// The user as central remembers it: without a warning, and with at most [`MAX_GROUPS`], the bound ones first.
    #[must_use]
    pub fn remembered(mut self, catalog: &Catalog) -> Self {
        if let Self::User { groups, profile, .. } = &mut self {
            groups.sort_unstable();
            if groups.len() > MAX_GROUPS {
                let bound = Self::bound_groups(catalog);
                groups.sort_by_key(|group| !bound.contains(group));
                groups.truncate(MAX_GROUPS);
            }
            profile.iter_mut().for_each(|profile| profile.warning = None);
        }
        self
    }

    /// Completes the user of `token` with the groups and claims of `earlier` about which the token says nothing.
    #[must_use]
    pub fn completed(mut self, token: &VerifiedToken<'_>, earlier: &Self) -> Self {
        let is_absent = |claim: &str| token.claims.get(claim).is_none();
        if let (Self::User { groups, profile, .. }, Self::User { groups: known, .. }) = (&mut self, earlier) {
            if token.issuer.sign_in.as_ref().is_some_and(|sign_in| is_absent(&sign_in.groups_claim)) {
                groups.clone_from(known);
            }
            if let Some((profile, known)) = profile.as_deref_mut().zip(earlier.profile()) {
                profile
                    .claims
                    .extend(known.claims.iter().filter(|(claim, _value)| is_absent(claim)).cloned());
                profile.email = profile.email.take().or_else(|| known.email.clone());
                profile.name = known.name.clone().or_else(|| profile.name.take());
            }
        }
        self
    }

    /// The email address of a user. It may be unverified.
    pub fn email(&self) -> Option<&str> {
        self.profile()?.email.as_deref()
    }

    /// The profile of a user.
    pub fn profile(&self) -> Option<&UserProfile> {
        if let Self::User { profile, .. } = self { profile.as_deref() } else { None }
    }

    /// The readable name of a user.
    pub fn display_name(&self) -> Option<String> {
        self.profile()?.name.clone()
    }
}

#[cfg(test)]
mod tests {
    use base::{Name, WallMs};
    use jwt::testing::TestSigner;
    use serde_json::{Value, json};
    use wire::catalog::RoleBinding;
    use wire::catalog::issuer::{Issuer, KeySource, SignatureAlgorithm};

    use super::*;
    use crate::access::narrowing;
    use crate::audit::AuditActor;

    #[test]
    fn a_user_is_stored_with_a_readable_name() {
        let issuer = Issuer {
            key_source: KeySource::Inline(vec![TestSigner::new(1).public_key()]),
            algorithms: vec![SignatureAlgorithm::EdDsa],
            sign_in: Some(SignIn { audience: "admin".to_owned(), ..SignIn::default() }),
            ..Issuer::new(Name::mesh(), "corp".to_owned())
        };
        let claims =
            json!({"iss": "corp", "aud": "admin", "sub": "1", "exp": 9, "email": "a\nb", "name": "A"});
        let signed = TestSigner::new(1).sign(&claims);
        let token =
            jwt::verify(signed.as_bytes(), [&issuer], jwt::Purpose::SignIn, WallMs::default()).unwrap();
        let user = Principal::of_token(&token, &Catalog::default()).unwrap();
        assert_eq!(user.display_name().as_deref(), Some("A"));
        let actor = AuditActor { display_name: user.display_name(), ..AuditActor::default() };
        assert_eq!(json!(actor).as_object().unwrap().len(), 5);
        let stored = (user, actor);
        let bytes = wire::codec::encode(&stored).unwrap();
        assert_eq!(wire::codec::decode::<(Principal, AuditActor)>(&bytes).unwrap(), stored);
    }

    #[test]
    fn narrowing_a_binding_by_claims_names_nobody_new() {
        let binding = |claims: Value| RoleBinding {
            name: Name::mesh(),
            role: wire::catalog::AdminRole::Admin,
            tenant: None,
            issuer: None,
            groups: Vec::new(),
            subjects: Vec::new(),
            certificates: Vec::new(),
            tokens: Vec::new(),
            claims: serde_json::from_value(claims).unwrap(),
        };
        for (own, wanted, expected) in [
            (json!({"a": ["1", "2"]}), json!({"a": ["2", "3"]}), json!({"a": ["2"]})),
            (json!({"a": ["1"]}), json!({"b": ["1"]}), json!({"a": ["1"], "b": ["1"]})),
            (json!({"a": ["1"], "b": ["1"]}), json!({"a": ["2"], "b": ["1"]}), json!({})),
            (json!({"a": ["1"]}), json!({}), json!({})),
            (json!({}), json!({"a": ["1"]}), json!({})),
        ] {
            let mut narrowed = binding(own);
            narrowing::members(&mut narrowed, &binding(wanted));
            assert_eq!(narrowed, binding(expected));
        }
    }
}
