//! Makes one object of the alternatives at the top of a tool's schema.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value, json};

use super::{describe, required_names};

pub(super) const COMBINATORS: [&str; 3] = ["allOf", "anyOf", "oneOf"];
/// Further keywords that are rejected at the top.
const DESCRIBED: [&str; 2] = ["not", "enum"];
/// Alternatives that are nested deeper are left out.
const MAX_DEPTH: usize = 8;

/// Whether the JSON text of a schema is an object schema that needs no merging.
pub(super) fn is_plain(schema: &str) -> bool {
    let mut is_object = false;
    let mut is_combined = false;
    json::for_each_member(schema, |key, value| {
        let name = key.trim_matches('"');
        is_object |= name == "type" && value == "\"object\"";
        is_combined |= name == "$ref" || COMBINATORS.contains(&name) || DESCRIBED.contains(&name);
    });
    is_object && !is_combined
}

/// Gives the schema the type `object`, and the properties of all its alternatives. Returns whether it had any.
pub(in crate::fit) fn merge_root(schema: &mut Value) -> bool {
    let mut merger = RootMerger {
        root: schema,
        followed: BTreeSet::new(),
        properties: BTreeMap::new(),
        choices: Vec::new(),
    };
    let required = json!(merger.add(merger.root, 0));
    let choices: Vec<Value> = merger.choices;
    let properties: Value = merger
        .properties
        .into_iter()
        .map(|(name, mut forms)| {
            let mut seen = BTreeSet::new();
            forms.retain(|form| seen.insert(form.to_string()));
            (name, if let [only] = forms.as_slice() { (*only).clone() } else { json!({"anyOf": forms}) })
        })
        .collect();
    let Value::Object(fields) = schema else { return false };
    fields.insert("type".to_owned(), "object".into());
    let mut is_merged = false;
    for name in COMBINATORS.into_iter().chain(DESCRIBED).chain(["$ref"]) {
        let Some(value) = fields.shift_remove(name) else { continue };
        is_merged = true;
        if DESCRIBED.contains(&name) {
            describe(fields, &[(name, &value)]);
        }
    }
    if is_merged {
        fields.insert("properties".to_owned(), properties);
        fields.insert("required".to_owned(), required);
        for choice in &choices {
            describe(fields, &[("one of these sets of properties is required", choice)]);
        }
    }
    is_merged
}

/// Collects the properties of a schema and of its alternatives.
struct RootMerger<'a> {
    root: &'a Value,
    /// The references that have been inlined.
    followed: BTreeSet<&'a str>,
    /// The schemas that each property has.
    properties: BTreeMap<&'a str, Vec<&'a Value>>,
    /// The required properties of each alternative at the top, where they differ.
    choices: Vec<Value>,
}

impl<'a> RootMerger<'a> {
    /// Adds the properties of `node`, and returns those that it requires in any case.
    fn add(&mut self, node: &'a Value, depth: usize) -> BTreeSet<&'a str> {
        let Some(fields) = node.as_object().filter(|_fields| depth < MAX_DEPTH) else {
            return BTreeSet::new();
        };
        for (name, form) in fields.get("properties").and_then(Value::as_object).into_iter().flatten() {
            self.properties.entry(name.as_str()).or_default().push(form);
        }
        let mut required = required_names(fields);
        if let Some(definition) = self.follow(fields) {
            required.extend(self.add(definition, depth + 1));
        }
        for name in COMBINATORS {
            let branches = fields.get(name).and_then(Value::as_array).into_iter().flatten();
            let sets: Vec<_> = branches.map(|branch| self.add(branch, depth + 1)).collect();
            if name == "allOf" {
                required.extend(sets.into_iter().flatten());
                continue;
            }
            if depth == 0 && sets.iter().any(|set| Some(set) != sets.first()) {
                self.choices.push(json!(sets));
            }
            required.extend(sets.into_iter().reduce(|common, set| &common & &set).unwrap_or_default());
        }
        required
    }

    /// The definition that a schema refers to, unless it has been inlined already.
    fn follow(&mut self, fields: &'a Map<String, Value>) -> Option<&'a Value> {
        let pointer = fields.get("$ref")?.as_str()?.strip_prefix('#')?;
        let is_definition = pointer.matches('/').count() == 2;
        if is_definition && self.followed.insert(pointer) { self.root.pointer(pointer) } else { None }
    }
}
