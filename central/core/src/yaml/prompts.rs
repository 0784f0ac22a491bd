//! Parsing and export of system prompts, and of the lists that refer to them.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::{Value, json};
use settings::scalar::Scalar;
use settings::shape::Shape::MapOf;
use settings::shape::{Field, INTEGER, TEXT};
use settings::{FieldReader, SettingValue, positive, text, word};
use wire::catalog::{CatalogObject, Prompt, PromptRef};

use super::ReadContext;
use crate::collect::CollectOrdered as _;

/// The most prompts of one route or tenant.
pub(super) const MAX_LISTED: usize = 8;
const MAX_VERSIONS: usize = 64;
/// The size of all versions of a prompt.
const MAX_PROMPT_BYTES: usize = 512 * 1024;

pub(super) const FIELDS: &[Field] = fields! {
    /// Unique in the mesh. Default: required.
    "name": TEXT;
    /// The version for references that name none. Default: the newest.
    "current": INTEGER;
    /// Texts by version number; up to 64 versions and 512 KiB. Default: required.
    "versions": MapOf(&TEXT);
};

pub(super) fn read(
    fields: &mut FieldReader<'_, '_>,
    _context: &mut ReadContext<'_>,
) -> Option<CatalogObject> {
    fields.reject_blank(&["current"]);
    let name = fields.required("name", word);
    let current = fields.optional("current", positive);
    let versions = fields.entries("versions", |key| Ok(version(&text(key)?)?.to_string()), prompt_text)?;
    let versions: BTreeMap<u32, _> =
        versions.into_iter().filter_map(|(number, text)| Some((number.parse().ok()?, text))).collect_map();
    let Some(newest) = versions.keys().next_back().copied() else {
        fields.missing("versions", "needs at least one version, such as {1: \"Answer briefly.\"}");
        return None;
    };
    if !is_within_limits(&versions) {
        let message = format!(
            "may have {MAX_VERSIONS} versions and {MAX_PROMPT_BYTES} bytes in all; remove old versions"
        );
        fields.invalid("versions", message);
        return None;
    }
    let current = current?.unwrap_or(newest);
    if !versions.contains_key(&current) {
        fields.invalid(
            "current",
            format!("there is no version {current} in `versions`; the newest there is {newest}"),
        );
        return None;
    }
    Some(CatalogObject::Prompt(Prompt { name: name?, current, versions }))
}

/// Whether a file may have these versions of a prompt.
pub(crate) fn is_within_limits(versions: &BTreeMap<u32, Arc<str>>) -> bool {
    versions.len() <= MAX_VERSIONS
        && versions.values().map(|text| text.len()).sum::<usize>() <= MAX_PROMPT_BYTES
}

/// Accepts one spelling of each number, so that no two keys of a mapping mean the same version.
fn version(digits: &str) -> Result<u32, String> {
    let number = digits.parse().ok().filter(|number: &u32| *number > 0 && number.to_string() == digits);
    number.ok_or_else(|| "a version is a whole number from 1, without leading zeros".to_owned())
}

fn prompt_text(value: &SettingValue) -> Result<Arc<str>, String> {
    let text = text(value)?;
    if text.trim().is_empty() { Err("must not be empty".to_owned()) } else { Ok(text.into()) }
}

/// An item of the `prompts` of a route or tenant.
pub(super) const REFERENCE: Scalar<PromptRef> =
    Scalar { shape: TEXT, parse: reference, export: |one| one.to_string().into() };

fn reference(value: &SettingValue) -> Result<PromptRef, String> {
    let given = text(value)?;
    let (name, number) = given.split_once('@').map_or((&*given, None), |(name, number)| (name, Some(number)));
    let name = name
        .parse()
        .map_err(|_invalid| "must be NAME or NAME@VERSION of an object under `prompts`, not a text")?;
    Ok(PromptRef { name, version: number.map(version).transpose()? })
}

pub(super) fn to_json(prompt: &Prompt) -> Value {
    json!({ "name": prompt.name, "current": prompt.current, "versions": prompt.versions })
}
