//! Rewrites a JSON Schema to meet a model's rules.
//!
//! A property stays optional and gains no null, so the client gets only forms that its own schema has. A definition is
//! inlined at most once, so a schema grows by no more than a few tokens per object. The parser limits the depth.

mod root;

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value, json};
use wire::catalog::traits::{FlagSet, SchemaRule};

pub(super) use root::merge_root;

/// The limits of [`SchemaRule::Small`] (Claude API, "Structured outputs", schema complexity).
const MAX_STRICT_TOOLS: usize = 20;
const MAX_OPTIONAL_PROPERTIES: usize = 24;
const MAX_UNIONS: usize = 16;
/// A longer chain of references counts as recursion.
const MAX_REFERENCE_DEPTH: usize = 32;

/// Keywords that every enforcing model accepts.
const BASIC_KEYWORDS: [&str; 14] = [
    "type",
    "properties",
    "required",
    "additionalProperties",
    "items",
    "enum",
    "const",
    "anyOf",
    "$ref",
    "$defs",
    "definitions",
    "description",
    "title",
    "$schema",
];
const BOUNDS: [&str; 9] = [
    "minimum",
    "maximum",
    "exclusiveMinimum",
    "exclusiveMaximum",
    "multipleOf",
    "minLength",
    "maxLength",
    "minItems",
    "maxItems",
];
/// The string formats that both OpenAI and Anthropic enforce.
const FORMATS: [&str; 9] =
    ["date-time", "time", "date", "duration", "email", "hostname", "ipv4", "ipv6", "uuid"];
/// Keywords that allow properties or items which a closed schema would exclude.
const OPENING_KEYWORDS: [&str; 7] =
    ["allOf", "oneOf", "patternProperties", "prefixItems", "then", "else", "dependentSchemas"];
/// Keywords that mean nothing to a model.
const IGNORED_KEYWORDS: [&str; 3] = ["$id", "$comment", "propertyOrdering"];

/// Fits the schemas of one request, and counts them against the model's limits.
#[derive(Clone, Copy, Default)]
pub(super) struct SchemaFitter {
    rules: Option<FlagSet<SchemaRule>>,
    strict_tools: usize,
    optional_properties: usize,
    unions: usize,
}

impl SchemaFitter {
    pub(super) fn new(rules: Option<FlagSet<SchemaRule>>) -> Self {
        Self { rules, ..Self::default() }
    }

    pub(super) const fn has_rules(&self) -> bool {
        self.rules.is_some()
    }

    pub(super) fn has(&self, rule: SchemaRule) -> bool {
        self.rules.is_some_and(|rules| rules.contains(rule))
    }

    /// Whether the schema of a tool that is not strict may break a rule. Most schemas need no parsing for this.
    pub(super) fn may_reject_tool(&self, schema: &str) -> bool {
        (self.has(SchemaRule::ObjectTools) && !root::is_plain(schema))
            || (self.has(SchemaRule::ArrayItems) && may_lack_items(schema))
    }

    /// Returns the schema in a form that the model enforces; `None` if there is none that keeps its meaning.
    pub(super) fn enforceable(&mut self, schema: &Value, is_tool: bool) -> Option<Value> {
        let mut next = *self;
        let mut fitted = schema.clone();
        next.strict_tools += usize::from(is_tool);
        next.fit_node(&mut fitted)?;
        let is_large = next.strict_tools > MAX_STRICT_TOOLS
            || next.optional_properties > MAX_OPTIONAL_PROPERTIES
            || next.unions > MAX_UNIONS;
        if (is_large && self.has(SchemaRule::Small))
            || (self.has(SchemaRule::NoRecursion) && is_recursive(&mut fitted))
        {
            return None;
        }
        *self = next;
        Some(fitted)
    }

    fn fit_node(&mut self, node: &mut Value) -> Option<()> {
        let Value::Object(fields) = node else { return (!self.has(SchemaRule::Closed)).then_some(()) };
        if self.has(SchemaRule::Closed) {
            simplify(fields);
            close(fields)?;
        }
        let rejected: Map<String, Value> = fields
            .iter()
            .filter(|(name, value)| !self.accepts(name, value))
            .map(|(name, value)| (name.clone(), value.clone()))
            .collect();
        fields.retain(|name, _value| !rejected.contains_key(name));
        for (name, value) in
            rejected.iter().filter(|(name, _value)| !IGNORED_KEYWORDS.contains(&name.as_str()))
        {
            describe(fields, &[(name.as_str(), value)]);
        }
        let required = required_names(fields);
        let optional = property_names(fields).filter(|name| !required.contains(name)).count();
        if optional > 0 && self.has(SchemaRule::AllRequired) {
            return None;
        }
        self.optional_properties += optional;
        self.unions +=
            usize::from(fields.contains_key("anyOf") || fields.get("type").is_some_and(Value::is_array));
        children(fields).into_iter().try_for_each(|child| self.fit_node(child))?;
        // OpenAI accepts no keyword beside a reference.
        if self.has(SchemaRule::AllRequired)
            && fields.len() > 1
            && let Some(target) = fields.shift_remove("$ref")
        {
            fields.insert("anyOf".to_owned(), json!([{"$ref": target}]));
        }
        Some(())
    }

    fn accepts(&self, keyword: &str, value: &Value) -> bool {
        let text = value.as_str().unwrap_or_default();
        match keyword {
            "minItems" if matches!(value.as_u64(), Some(0 | 1)) => true,
            bound if BOUNDS.contains(&bound) => !self.has(SchemaRule::NoBounds),
            _any if !self.has(SchemaRule::Closed) => true,
            "format" => FORMATS.contains(&text),
            // A grammar has no lookaround, word boundaries or backreferences.
            "pattern" => {
                !["(?=", "(?!", "(?<", "\\b", "\\B", "\\1"].iter().any(|syntax| text.contains(syntax))
            }
            other => BASIC_KEYWORDS.contains(&other),
        }
    }
}

/// Replaces `oneOf`, an `allOf` of one schema and `nullable` by basic keywords.
fn simplify(fields: &mut Map<String, Value>) {
    if let Some([Value::Object(only)]) = fields.get("allOf").and_then(Value::as_array).map(Vec::as_slice)
        && only.keys().all(|name| !fields.contains_key(name))
    {
        let only = only.clone();
        fields.shift_remove("allOf");
        fields.extend(only);
    }
    if !fields.contains_key("anyOf")
        && let Some(alternatives) = fields.shift_remove("oneOf")
    {
        fields.insert("anyOf".to_owned(), alternatives);
    }
    if fields.shift_remove("nullable") == Some(Value::Bool(true))
        && let Some(kind) = fields.get_mut("type").filter(|kind| kind.is_string())
    {
        *kind = Value::Array(vec![kind.take(), "null".into()]);
    }
}

/// Closes an object. Returns `None` for a value of any type, a map, and other schemas that closing would empty.
fn close(fields: &mut Map<String, Value>) -> Option<()> {
    if fields.contains_key("properties") {
        fields.entry("type").or_insert_with(|| "object".into());
    }
    let has_any = |names: &[&str]| names.iter().any(|name| fields.contains_key(*name));
    let is_typed = has_any(&["type", "anyOf", "$ref", "enum", "const"]);
    let lacks_items = has_type(fields, "array") && !fields.get("items").is_some_and(Value::is_object);
    if !is_typed || lacks_items || has_any(&OPENING_KEYWORDS) {
        return None;
    }
    if has_type(fields, "object") {
        let declared: BTreeSet<_> = property_names(fields).collect();
        let is_map = fields
            .get("additionalProperties")
            .map_or_else(|| !has_any(&["properties"]), |more| *more != Value::Bool(false));
        if is_map || has_any(&["anyOf", "$ref"]) || !required_names(fields).is_subset(&declared) {
            return None;
        }
        fields.entry("properties").or_insert_with(|| json!({}));
        fields.insert("additionalProperties".to_owned(), false.into());
    }
    Some(())
}

/// Whether compact JSON mentions an array that `items` does not directly follow.
fn may_lack_items(schema: &str) -> bool {
    schema.split("\"array\"").skip(1).any(|rest| !rest.starts_with(",\"items\":"))
}

/// Gives each array without `items` the schema of any value, which means the same.
pub(super) fn add_items(node: &mut Value) {
    let Value::Object(fields) = node else { return };
    if has_type(fields, "array") {
        fields.entry("items").or_insert_with(|| json!({}));
    }
    children(fields).into_iter().for_each(add_items);
}

/// Whether a schema describes one kind of object.
pub(super) fn is_object(schema: &Value) -> bool {
    schema.get("type").is_some_and(|kind| kind == "object")
        && root::COMBINATORS.iter().all(|name| schema.get(*name).is_none())
}

fn has_type(fields: &Map<String, Value>, wanted: &str) -> bool {
    fields.get("type").is_some_and(|kind| {
        kind == wanted || kind.as_array().is_some_and(|all| all.iter().any(|one| one == wanted))
    })
}

fn property_names(fields: &Map<String, Value>) -> impl Iterator<Item = &str> {
    fields.get("properties").and_then(Value::as_object).into_iter().flat_map(Map::keys).map(String::as_str)
}

fn required_names(fields: &Map<String, Value>) -> BTreeSet<&str> {
    fields.get("required").and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_str).collect()
}

/// The schemas directly within a schema.
fn children(fields: &mut Map<String, Value>) -> Vec<&mut Value> {
    let mut found = Vec::new();
    for (name, value) in fields {
        match name.as_str() {
            "properties" | "$defs" | "definitions" => {
                found.extend(value.as_object_mut().into_iter().flat_map(Map::values_mut));
            }
            "anyOf" | "oneOf" | "allOf" | "prefixItems" => {
                found.extend(value.as_array_mut().into_iter().flatten());
            }
            "items" | "additionalProperties" if value.is_object() => found.push(value),
            _other => {}
        }
    }
    found
}

/// Whether some reference leads back to itself, or to anything but a definition at the top.
fn is_recursive(schema: &mut Value) -> bool {
    let mut pending = BTreeMap::<String, Vec<String>>::new();
    for section in ["$defs", "definitions"] {
        for (name, definition) in schema.get_mut(section).and_then(Value::as_object_mut).into_iter().flatten()
        {
            pending.insert(format!("#/{section}/{name}"), references(definition));
        }
    }
    let mut finite = BTreeSet::<String>::new();
    for _level in 0..MAX_REFERENCE_DEPTH {
        pending.retain(|name, targets| {
            let is_finite = targets.iter().all(|target| finite.contains(target));
            if is_finite {
                finite.insert(name.clone());
            }
            !is_finite
        });
    }
    references(schema).iter().any(|target| !finite.contains(target))
}

fn references(node: &mut Value) -> Vec<String> {
    let Value::Object(fields) = node else { return Vec::new() };
    let own = fields.get("$ref").and_then(Value::as_str).map(str::to_owned);
    children(fields).into_iter().flat_map(references).chain(own).collect()
}

/// Appends keywords to the description, where the model reads them although nothing enforces them.
pub(crate) fn describe(out: &mut Map<String, Value>, keywords: &[(&str, &Value)]) {
    for (name, value) in keywords {
        if let Value::String(description) = out.entry("description").or_insert_with(|| "".into()) {
            let space = if description.is_empty() { "" } else { " " };
            description.push_str(&format!("{space}({name}: {value})"));
        }
    }
}
