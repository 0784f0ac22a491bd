//! Parsing and export of role bindings.

use base::Only;
use serde_json::{Value, json};
use settings::{FieldReader, SettingValue, text, word};
use wire::catalog::{AdminRole, CatalogObject, RoleBinding};

use super::ReadContext;

/// Maximum length of a group or subject, in bytes. OpenID Connect limits `sub` to this.
const MAX_CLAIM_BYTES: usize = 255;

pub(super) fn read(
    fields: &mut FieldReader<'_, '_>,
    _context: &mut ReadContext<'_>,
) -> Option<CatalogObject> {
    // A template that leaves `tenant` without a value must not make an admin of the whole mesh.
    fields.reject_empty("tenant");
    let name = fields.required("name", word);
    let role = fields.required("role", role);
    let tenant = fields.optional("tenant", word);
    let issuer = fields.optional("issuer", word);
    let groups = fields.list("groups", claim);
    let subjects = fields.list("subjects", claim);
    let certificates = fields.list("certificates", word);
    let tokens = fields.list("tokens", word);
    Some(CatalogObject::RoleBinding(Only(RoleBinding {
        name: name?,
        role: role?,
        tenant: tenant?,
        issuer: issuer?,
        groups: groups?.unwrap_or_default(),
        subjects: subjects?.unwrap_or_default(),
        certificates: certificates?.unwrap_or_default(),
        tokens: tokens?.unwrap_or_default(),
    })))
}

fn role(value: &SettingValue) -> Result<AdminRole, String> {
    let given = text(value)?;
    AdminRole::ALL.into_iter().find(|role| role.as_str() == given).ok_or_else(|| {
        format!(
            "{given:?} is not a role; expected one of {}",
            AdminRole::ALL.map(AdminRole::as_str).join(", ")
        )
    })
}

fn claim(value: &SettingValue) -> Result<String, String> {
    let given = text(value)?;
    if given.is_empty() || given.len() > MAX_CLAIM_BYTES || given.chars().any(char::is_control) {
        return Err(format!("must have 1 to {MAX_CLAIM_BYTES} bytes and no control characters"));
    }
    Ok(given)
}

pub(super) fn to_json(binding: &RoleBinding) -> Value {
    json!({
        "name": binding.name,
        "role": binding.role.as_str(),
        "tenant": binding.tenant,
        "issuer": binding.issuer,
        "groups": (!binding.groups.is_empty()).then_some(&binding.groups),
        "subjects": (!binding.subjects.is_empty()).then_some(&binding.subjects),
        "certificates": (!binding.certificates.is_empty()).then_some(&binding.certificates),
        "tokens": (!binding.tokens.is_empty()).then_some(&binding.tokens),
    })
}
