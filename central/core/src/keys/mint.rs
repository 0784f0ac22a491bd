//! Plans the mint and the rotation of a key. The caller generates the secret; only its hash arrives here.

use std::collections::BTreeSet;
use std::time::Duration;

use base::{KeyHash, Name, WallMs};
use serde_json::{Map, Value, json};
use settings::{SettingError, escape_controls};
use wire::catalog::{
    Catalog, CatalogObject, Change, Key, MintRecord, Owner, PreviousSecret, RequestDigest, SecretIssue,
};

use crate::yaml::{self, SourceFile};

/// Satisfies the parser, which is given the real secret's hash for it.
const PLACEHOLDER_SECRET: &str = "placeholder-for-a-generated-secret";

/// A generated secret, without its text.
#[derive(Clone, Debug)]
pub struct NewSecret {
    /// SHA-256 of the secret.
    pub hash: KeyHash,
    /// The last characters of the secret.
    pub hint: String,
}

/// A key to mint.
#[derive(Clone, Debug)]
pub struct KeyDefinition {
    pub name: Name,
    /// Further fields of the key, as in a file.
    pub fields: Map<String, Value>,
    /// The fields of its budget, as in a file, without a name and a scope.
    pub budget: Option<Map<String, Value>>,
    pub expires: Option<WallMs>,
    pub record: MintRecord,
}

/// The terms of a rotation.
#[derive(Clone, Copy, Debug)]
pub struct Rotation {
    /// The cluster clock at the request.
    pub at: WallMs,
    /// The time for which the replaced secret stays valid.
    pub overlap: Duration,
    /// A new expiry; `None` keeps the key's.
    pub expires: Option<WallMs>,
    /// Present if the request has an idempotency ID.
    pub request: Option<RequestDigest>,
}

/// The changes that add a key and its budget, owned by the API. References to other objects are not checked.
///
/// # Errors
/// Every invalid field, and each name that is taken.
pub fn mint(
    current: &Catalog,
    definition: &KeyDefinition,
    secret: &NewSecret,
) -> Result<Vec<Change>, Vec<SettingError>> {
    if definition.name.as_str().starts_with("jwt.") {
        let message =
            "names that begin with `jwt.` stand for issuers' tokens in receipts; choose another name";
        return Err(vec![SettingError::unplaced(message.to_owned())]);
    }
    let text = format!("{}\n", escape_controls(&document(definition).to_string()));
    let source = SourceFile { name: "request".to_owned(), text };
    let parsed = yaml::read(&[source], current, &BTreeSet::<KeyHash>::new(), &|_placeholder| secret.hash)
        .map_err(|faults| faults.into_iter().map(in_request).collect::<Vec<_>>())?;
    let mut changes = Vec::new();
    let mut owners = Vec::new();
    for mut object in parsed.objects {
        let id = object.id();
        if current.object(&id).is_some() {
            return Err(vec![SettingError::unplaced(format!(
                "{id} exists; choose another name for the key"
            ))]);
        }
        if let CatalogObject::Key(key) = &mut object {
            key.edit_lifecycle(|lifecycle| {
                lifecycle.expires = definition.expires;
                lifecycle.mint = Some(definition.record.clone());
                lifecycle.issue = Some(issue(secret, definition.record.at, None));
            });
        }
        changes.push(Change::Put(object));
        owners.push(Change::set_owner(id, Owner::Api));
    }
    changes.append(&mut owners);
    Ok(changes)
}

/// The key with a new secret. The replaced one never outlives the expiry that it had. Earlier ones keep their overlaps,
/// unless this rotation has none.
pub fn rotate(key: &Key, secret: &NewSecret, rotation: Rotation) -> Key {
    let end = rotation.at.plus(rotation.overlap);
    let until = key.expires().map_or(end, |expires| expires.min(end));
    let earlier = key.replaced().map(|one| PreviousSecret {
        until: key.expires().map_or(one.until, |end| end.min(one.until)),
        ..one
    });
    let earlier = earlier.filter(|one| until > rotation.at && one.until > rotation.at);
    let mut rotated = Key { hash: secret.hash, ..key.clone() };
    rotated.edit_lifecycle(|lifecycle| {
        lifecycle.expires = rotation.expires.or(lifecycle.expires);
        lifecycle.previous = (until > rotation.at).then_some(PreviousSecret { hash: key.hash, until });
        lifecycle.earlier = earlier.collect();
        lifecycle.issue = Some(issue(secret, rotation.at, rotation.request));
    });
    rotated
}

fn issue(secret: &NewSecret, at: WallMs, request: Option<RequestDigest>) -> SecretIssue {
    SecretIssue { at, hint: Some(secret.hint.clone()), request, ..SecretIssue::default() }
}

/// The definition as a configuration file, so that a mint accepts the same values as `apply`.
fn document(KeyDefinition { name, fields, budget, .. }: &KeyDefinition) -> Value {
    let mut key = fields.clone();
    key.extend([("name".to_owned(), json!(name)), ("secret".to_owned(), json!(PLACEHOLDER_SECRET))]);
    let named = |mut budget: Map<String, Value>| {
        budget.insert("name".to_owned(), json!(super::budget_name(name.as_str())));
        budget.insert("key".to_owned(), json!(name));
        budget
    };
    json!({ "keys": [key], "budgets": Vec::from_iter(budget.clone().map(named)) })
}

/// Restates an error with the field names of the request, since no user has seen the file.
fn in_request(error: SettingError) -> SettingError {
    let field = error.field.replacen("keys[0].", "", 1).replacen("budgets[0].", "budget.", 1);
    SettingError { field, ..SettingError::unplaced(error.what) }
}
