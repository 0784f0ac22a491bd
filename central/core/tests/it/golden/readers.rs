//! The exports and error texts of the configuration readers, for frozen objects and seeded mutations of them.
//!
//! A new setting leaves the results unchanged: no input has it, its default is not exported, and the lists of known
//! fields and values are cut from the errors.

use std::collections::BTreeMap;

use central_core::yaml;
use data_encoding::HEXLOWER;
use ring::digest::{Context, SHA256};
use serde_json::{Value, json};
use wire::catalog::{Catalog, Change};

use crate::files::{hash, source};

const INPUT: &str = include_str!("../../golden/readers.yaml");
const GOLDEN: &str = include_str!("../../golden/readers.txt");

/// The lines that replace those of [`GOLDEN`], which was read at level 2, each after its number. Since then presets give
/// more fields, and fewer fields are required.
const SUPERSEDING: &str = include_str!("../../golden/readers-level-4.txt");

const MUTATIONS_PER_VALUE: usize = 3;

/// `BLANK` becomes a field without a value.
const REPLACEMENTS: &str = r#"["BLANK", "BLANK", null, true, false, 0, 1, -1, 0.5, 300, 70000, 5000000000, "", "word",
    "two words", [], ["word", "word"], [[true]], {}, {"zzzzzzzzzzzz": 1}]"#;

#[test]
fn the_readers_give_the_frozen_exports_and_errors() {
    let lines = results();
    let superseding: BTreeMap<_, _> = SUPERSEDING.lines().filter_map(|line| line.split_once(' ')).collect();
    for ((line, frozen), number) in lines.iter().zip(GOLDEN.lines()).zip(1..) {
        assert_eq!(line, superseding.get(number.to_string().as_str()).unwrap_or(&frozen), "line {number}");
    }
    assert_eq!(lines.len(), GOLDEN.lines().count());
}

/// The errors of the whole input; then for each object, the digest of its mutations' outcomes and its own outcome.
fn results() -> Vec<String> {
    let mut lines = vec![outcome(INPUT)];
    let mut mutator = Mutator::new();
    for (list, object) in objects() {
        let mut digest = Context::new(&SHA256);
        let pointers = pointers(&object, "");
        for pointer in &pointers {
            for round in 0..MUTATIONS_PER_VALUE {
                let mut mutated = object.clone();
                mutator.mutate(&mut mutated, pointer);
                // Several mistakes at once pin the order of errors.
                for _more in 0..round {
                    let other = mutator.pick(&pointers);
                    mutator.mutate(&mut mutated, other);
                }
                digest.update(outcome(&file(&list, &mutated)).as_bytes());
            }
        }
        let digest = HEXLOWER.encode(digest.finish().as_ref());
        lines.push(format!("{digest:.16} {}", outcome(&file(&list, &object))));
    }
    lines
}

/// Every object of the input, with the name of its list.
fn objects() -> Vec<(String, Value)> {
    let mut found = Vec::new();
    for document in settings::yaml_documents(INPUT).unwrap() {
        for (list, items) in yaml::json(&document).unwrap().as_object().unwrap() {
            found.extend(items.as_array().into_iter().flatten().map(|item| (list.clone(), item.clone())));
        }
    }
    found
}

fn file(list: &str, object: &Value) -> String {
    json!({ list: [object] }).to_string().replace(":\"BLANK\"", ": ")
}

/// The export of a file, or its errors, on one line.
fn outcome(text: &str) -> String {
    let mut catalog = Catalog::default();
    match yaml::read(&[source(text)], &catalog, &std::collections::BTreeSet::new(), &hash) {
        Ok(parsed) => {
            parsed.objects.into_iter().for_each(|object| catalog.apply(Change::Put(object)));
            yaml::export(&catalog).to_string()
        }
        Err(errors) => {
            errors.iter().map(|error| without_lists(error.to_string())).collect::<Vec<_>>().join(" | ")
        }
    }
}

fn without_lists(mut error: String) -> String {
    for start in ["the known fields are", "expected", "one of"] {
        error.truncate(error.find(start).map_or(error.len(), |at| at + start.len()));
    }
    // The frozen list of scopes lacks a key's budget for a model, and those of several tenants.
    error
        .replace("alone or with `tenant` or `key`", "with or without `tenant`")
        .replace(", `tenant_label` or `mesh` alone", " alone")
}

/// The JSON Pointers of all values within `value`, which is at `path`.
fn pointers(value: &Value, path: &str) -> Vec<String> {
    let fields =
        value.as_object().into_iter().flatten().map(|(name, field)| (name.replace('/', "~1"), field));
    let items = value.as_array().into_iter().flatten().enumerate().map(|(at, item)| (at.to_string(), item));
    let mut found = Vec::new();
    for (step, inner) in fields.chain(items) {
        let path = format!("{path}/{step}");
        found.extend(pointers(inner, &path));
        found.push(path);
    }
    found
}

/// Has its own generator (xorshift), so that neither a library's release nor the environment changes the cases.
struct Mutator {
    state: u32,
    replacements: Vec<Option<Value>>,
}

impl Mutator {
    fn new() -> Self {
        let values: Vec<Value> = serde_json::from_str(REPLACEMENTS).unwrap();
        let removals = std::iter::repeat_n(None, 4);
        Self { state: 1, replacements: values.into_iter().map(Some).chain(removals).collect() }
    }

    fn below(&mut self, bound: usize) -> usize {
        self.state ^= self.state << 13;
        self.state ^= self.state >> 17;
        self.state ^= self.state << 5;
        self.state as usize % bound
    }

    fn pick<'a>(&mut self, pointers: &'a [String]) -> &'a str {
        pointers.get(self.below(pointers.len())).unwrap()
    }

    /// Replaces or removes the value at `pointer`, if it is still there.
    fn mutate(&mut self, object: &mut Value, pointer: &str) {
        let choice = self.below(self.replacements.len());
        let (parent, name) = pointer.rsplit_once('/').unwrap();
        if let Some(replacement) = self.replacements.get(choice).unwrap() {
            object.pointer_mut(pointer).into_iter().for_each(|value| value.clone_from(replacement));
        } else if let Some(Value::Object(fields)) = object.pointer_mut(parent) {
            fields.shift_remove(name);
        }
    }
}
