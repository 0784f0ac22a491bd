//! Parsing and export of role bindings.

use settings::scalar::{NAME, TENANT_NAME, one_of};
use settings::shape::Shape::{AnyOf, MapOf};
use settings::shape::{TEXT, TEXTS};
use settings::{SettingValue, ValueKind, text};
use wire::catalog::{AdminRole, RoleBinding};

/// Maximum length of a group or subject, in bytes. OpenID Connect limits `sub` to this.
const MAX_CLAIM_BYTES: usize = 255;

section! {
    pub(super) fn read(fields) -> RoleBinding;
    // A template that leaves `tenant` without a value must not make an admin of the whole mesh.
    { fields.reject_empty("tenant"); }
    /// Unique in the mesh.
    name: required(NAME);
    /// With `tenant`: `member` or `admin`. Without: any but `member`.
    role: required(choice!(AdminRole, "a role", one_of));
    /// The tenant in which the role applies. Default: the whole mesh.
    tenant: optional(TENANT_NAME);
    /// The issuer of `groups`, `subjects` and `claims`.
    issuer: optional(NAME);
    /// Values of the issuer's group claim. Range: 0 to 256.
    groups: list(TEXT.parsed_by(claim));
    /// Values of the claim `sub`. Range: 0 to 256.
    subjects: list(TEXT.parsed_by(claim));
    /// Names the users who have one of the given values in each of these claims, such as `email: [ann@example.com]`. An
    /// email address counts only if the issuer has verified it. Range: 0 to 256 values.
    claims: custom(
        MapOf(&AnyOf(&[TEXTS, TEXT])),
        fields.entries("claims", claim, claim_values),
        |all| (!all.is_empty()).then_some(&all)
    );
    /// Names of operators' certificates. Range: 0 to 256.
    certificates: list(NAME);
    /// Names of admin API tokens. Range: 0 to 256.
    tokens: list(NAME);
}

pub(super) fn claim(value: &SettingValue) -> Result<String, String> {
    let given = text(value)?;
    if given.is_empty() || given.len() > MAX_CLAIM_BYTES || given.chars().any(char::is_control) {
        return Err(format!("must have 1 to {MAX_CLAIM_BYTES} bytes and no control characters"));
    }
    Ok(given)
}

pub(super) fn claim_values(value: &SettingValue) -> Result<Vec<String>, String> {
    match &value.kind {
        ValueKind::List(items) if items.is_empty() => Err("names nobody; list at least one value".to_owned()),
        ValueKind::List(items) => items.iter().map(claim).collect(),
        _one => Ok(vec![claim(value)?]),
    }
}
