//! The converted configuration: its objects, their names, and the literal secrets that are kept out of it.

use std::collections::{BTreeMap, BTreeSet};

use commands::exact_json::{entries, text};
use serde_json::{Map, Value};

use super::upstream::SecretPart;
use crate::prices::source::{PriceSource, sha256_hex};
use crate::yaml_text;

const LISTS: [&str; 9] =
    ["providers", "models", "groups", "routes", "guardrails", "tenants", "apps", "keys", "budgets"];

/// Leaves room in a name of 63 characters for a suffix, and for the prefix of its budget.
const MAX_STEM_CHARS: usize = 32;

const MAX_DISPLAY_CHARS: usize = 128;

#[derive(Default)]
pub(super) struct ImportedConfig {
    lists: BTreeMap<&'static str, Vec<Value>>,
    names: BTreeSet<(&'static str, String)>,
    /// By file name.
    pub(super) secrets: BTreeMap<String, String>,
    /// The environment variables that secrets are read from.
    pub(super) variables: BTreeSet<String>,
    /// The names of the providers, by their settings and credential.
    pub(super) providers: BTreeMap<(String, Vec<SecretPart>), String>,
    /// The secret of a key that the import has created.
    pub(super) new_key: Option<String>,
    /// Whether the master key is shorter than a new key may be.
    pub(super) has_weak_key: bool,
    pub(super) deployments_left_out: usize,
    pub(super) keys_left_out: usize,
}

impl ImportedConfig {
    /// Replaces the references to variables for which `path` gives a field in Vault.
    pub(super) fn refer_to_vault(&mut self, path: &dyn Fn(&str) -> Option<String>) {
        let objects = self.lists.values_mut().flatten().filter_map(Value::as_object_mut);
        for (field, value) in objects.flatten() {
            if matches!(field.as_str(), "credential" | "secret")
                && let Some(name) = value.get("env").and_then(Value::as_str).map(str::to_owned)
                && let Some(found) = path(&name)
            {
                self.variables.remove(&name);
                *value = Value::from_iter([("vault", found)]);
            }
        }
    }

    /// Adds an object without its null and empty fields.
    pub(super) fn push(&mut self, list: &'static str, mut object: Value) {
        object.as_object_mut().into_iter().for_each(remove_empty);
        self.lists.entry(list).or_default().push(object);
    }

    /// A new name in `list` that resembles `label`. A digest of `id` tells equal labels apart.
    pub(super) fn name(&mut self, list: &'static str, label: &str, id: &str) -> String {
        let spelled = if label.is_ascii() { label.to_owned() } else { commands::names::identifier(label) };
        let words = spelled.split(|c: char| !c.is_ascii_alphanumeric() && !"_.".contains(c));
        let words: Vec<_> = words.filter(|word| !word.is_empty()).collect();
        let stem =
            words.join("-").trim_start_matches(['_', '.']).chars().take(MAX_STEM_CHARS).collect::<String>();
        let is_usable = !stem.is_empty() && settings::redact(label) == label;
        let stem = if is_usable { &stem } else { list.trim_end_matches('s') };
        let mut name = stem.to_owned();
        let mut digest = id.to_owned();
        let mut needs_suffix = !is_usable;
        while needs_suffix || !self.names.insert((list, name.clone())) {
            digest = sha256_hex(&digest);
            (name, needs_suffix) = (format!("{stem}-{digest:.8}"), false);
        }
        name
    }

    /// Takes a name that the conversion itself uses.
    pub(super) fn reserve(&mut self, list: &'static str, name: &str) -> bool {
        self.names.insert((list, name.to_owned()))
    }

    pub(super) fn names_in(&self, list: &str) -> Vec<String> {
        self.lists
            .get(list)
            .into_iter()
            .flatten()
            .filter_map(|one| text(one, "name"))
            .map(str::to_owned)
            .collect()
    }

    pub(super) fn objects_mut(&mut self, list: &str) -> impl Iterator<Item = &mut Map<String, Value>> {
        self.lists.get_mut(list).into_iter().flatten().filter_map(Value::as_object_mut)
    }

    pub(super) fn counts(&self) -> impl Iterator<Item = (&'static str, usize)> {
        LISTS.into_iter().filter_map(|list| Some((list, self.lists.get(list)?.len())))
    }

    pub(super) fn to_yaml(&self, prices: &[PriceSource]) -> String {
        let mut lines = vec!["# Converted by `portolan config import litellm`.".to_owned()];
        lines.extend(prices.iter().map(|source| format!("# Prices from {source}")));
        for (list, objects) in LISTS.into_iter().filter_map(|list| Some((list, self.lists.get(list)?))) {
            lines.extend(yaml_text::field_lines(list, &objects.as_slice().into()));
        }
        lines.join("\n") + "\n"
    }
}

pub(super) fn remove_empty(fields: &mut Map<String, Value>) {
    fields.retain(|_name, value| !value.is_null() && !value.as_object().is_some_and(Map::is_empty));
}

/// The first error of a small configuration. Each converted part is checked alone, so that it cannot spoil the others.
pub(super) fn first_fault(config: &Value) -> Option<String> {
    let lines: Vec<_> =
        entries(Some(config)).flat_map(|(list, objects)| yaml_text::field_lines(list, objects)).collect();
    let fault = commands::validate::check_text(&lines.join("\n"), false).into_iter().next()?;
    Some(format!("`{}` {}", fault.field.split_once('.').map_or("name", |(_object, field)| field), fault.what))
}

/// The `display_name` of an object whose name is not its label.
pub(super) fn display_name(label: &str, name: &str) -> Option<String> {
    let shown: String = label.chars().filter(|c| !c.is_control()).take(MAX_DISPLAY_CHARS).collect();
    let shown = shown.trim();
    (!shown.is_empty() && shown != name && settings::redact(label) == label).then(|| shown.to_owned())
}
