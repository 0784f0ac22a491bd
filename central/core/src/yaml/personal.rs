//! Parsing and export of the terms of personal keys, and of their holders.

use settings::scalar::{FLAG, MODEL_NAME, NAME, Scalar, U32};
use settings::shape::Shape::{AnyOf, MapOf};
use settings::shape::{BOOLEAN, TEXT, TEXTS};
use settings::{FieldReader, flag};
use wire::catalog::{Person, PersonalKeys};

use super::role_bindings::{claim, claim_values};
use super::{access, prices};
use crate::keys::personal::user_hash;

/// Thirty days.
const DEFAULT_LIFETIME_S: u32 = 2_592_000;

const CLAIM: Scalar<String> = TEXT.parsed_by(claim);

section! {
    pub(super) fn terms(fields, known: Option<&PersonalKeys>) -> PersonalKeys;
    /// The issuer at which people sign in.
    issuer: required(NAME);
    /// Admits every user of the issuer.
    everyone: or(FLAG, false);
    /// Admits the users with one of these values in the issuer's group claim. Range: 0 to 256.
    groups: list(CLAIM);
    /// Admits the users who have one of the given values in each of these claims, as in a role binding. Range: 0 to 256
    /// values.
    claims: custom(
        MapOf(&AnyOf(&[TEXTS, TEXT])),
        fields.entries("claims", claim, claim_values),
        |all| (!all.is_empty()).then_some(all)
    );
    /// The only names and patterns that the keys may request. Default: all.
    models: allow_list(MODEL_NAME, access::MAX_MODELS);
    /// The time after a person's last sign-in at which the keys lapse. Range: 1 to 31622400.
    lifetime_s: or_shown(U32, DEFAULT_LIFETIME_S);
    /// Refuses all personal keys until this is `false` again. Default: unchanged.
    paused: custom(
        BOOLEAN,
        fields.or("paused", flag, known.is_some_and(|terms| terms.paused)),
        |paused| paused.then_some(true)
    );
    /// The subjects, or email addresses in lower case, of people who no longer belong. Range: 0 to 4096. Default: unchanged.
    removed: custom(TEXTS, removed_people(fields, known), |all| (!all.is_empty()).then_some(all));
}

fn removed_people(fields: &mut FieldReader<'_, '_>, known: Option<&PersonalKeys>) -> Option<Vec<String>> {
    let given = fields.list("removed", claim)?;
    Some(given.unwrap_or_else(|| known.into_iter().flat_map(|terms| &terms.removed).cloned().collect()))
}

section! {
    pub(super) fn person(fields) -> Person;
    /// The issuer at which the person signs in.
    issuer: required(NAME);
    /// The claim `sub`.
    subject: required(CLAIM);
    /// The name in reports.
    name: optional(CLAIM);
    /// The email address, for deny-lists.
    email: optional(CLAIM);
    /// The time from which edges refuse the key, until the person signs in again.
    lapses: required(TEXT.shown_by(prices::instant, |at| prices::instant_json(*at)));
    user: computed(issuer.as_ref().zip(subject.as_deref()).map(|(issuer, subject)| user_hash(issuer, subject)));
}
