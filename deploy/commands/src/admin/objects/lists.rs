//! Merges the lists that the options of `edit` describe with the stored ones, so that nothing is lost that they do not name.

use serde_json::{Map, Value, json};

use crate::exact_json::{entries, items, text};

/// The lists whose items have more settings than an option can give.
const LISTS: [&str; 3] = ["rules", "replicas", "targets"];

pub(super) fn has_any(fields: &Map<String, Value>) -> bool {
    LISTS.iter().any(|name| fields.contains_key(*name))
}

/// Rules are added. Replicas and targets are replaced, but those that stay keep their settings.
pub(super) fn merge(fields: &mut Map<String, Value>, object: &Value) {
    for name in LISTS {
        let Some(Value::Array(given)) = fields.get_mut(name) else { continue };
        let stored = items(object.get(name));
        *given = match name {
            "rules" => given.iter().fold(stored.to_vec(), with_rule),
            "replicas" => given.iter().map(|one| replica(one, stored, given.len())).collect(),
            _targets => given
                .iter()
                .map(|model| {
                    stored.iter().find(|one| one.get("model") == Some(model)).unwrap_or(model).clone()
                })
                .collect(),
        };
    }
}

/// A rule for what another one already matches changes that one.
fn with_rule(mut rules: Vec<Value>, new: &Value) -> Vec<Value> {
    let shares = |old: &Value, field| new.get(field).is_some() && old.get(field) == new.get(field);
    let is_same = |old: &&mut Value| {
        ["detect", "pattern", "when"].into_iter().any(|field| shares(old, field))
            || (old.get("words").is_some()
                && new.get("words").is_some()
                && shares(old, "name")
                && shares(old, "action"))
    };
    if let Some(old) = rules.iter_mut().find(is_same) {
        let mut words = items(old.get("words")).to_vec();
        words.extend(
            items(new.get("words")).iter().filter(|word| !items(old.get("words")).contains(word)).cloned(),
        );
        let kept = json!({"name": old.get("name"), "words": (!words.is_empty()).then_some(words)});
        *old = laid_over(&kept, &laid_over(new, old));
        return rules;
    }
    let wanted = text(new, "name").unwrap_or_default();
    let stem = wanted.trim_end_matches(|one: char| one.is_ascii_digit() || one == '-');
    let mut names =
        [wanted.to_owned()].into_iter().chain((2..=rules.len() + 2).map(|number| format!("{stem}-{number}")));
    let name = names.find(|name| rules.iter().all(|old| text(old, "name") != Some(name)));
    rules.push(laid_over(&json!({ "name": name }), new));
    rules
}

/// An only replica keeps its settings at a new address too.
fn replica(given: &Value, stored: &[Value], count: usize) -> Value {
    let root = |one| text(one, "url").map(|url| url.trim_end_matches('/').trim_end_matches("/v1"));
    let same = stored.iter().find(|old| root(old) == root(given) || (stored.len(), count) == (1, 1));
    same.map_or_else(|| given.clone(), |old| laid_over(given, old))
}

fn laid_over(upper: &Value, lower: &Value) -> Value {
    let fields = entries(Some(lower)).chain(entries(Some(upper))).filter(|(_name, value)| !value.is_null());
    fields.map(|(name, value)| (name, value.clone())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn merged(list: &str, given: &Value, stored: &Value) -> Value {
        let mut fields = Map::from_iter([(list.to_owned(), given.clone())]);
        merge(&mut fields, &json!({ list: stored }));
        fields[list].clone()
    }

    #[test]
    fn a_rule_is_added_or_changes_the_one_with_its_match() {
        let email = |action| json!({"name": "email", "detect": "email", "action": action});
        let words = |all: &[&str]| json!({"name": "words", "words": all, "action": "block"});
        let pattern = |name, text| json!({"name": name, "pattern": text, "action": "mask"});
        let stored = json!([email("mask"), words(&["a"]), pattern("mask-1", "x")]);
        let given = json!([email("block"), words(&["b", "a"]), pattern("mask-1", "y")]);
        let all = json!([email("block"), words(&["a", "b"]), pattern("mask-1", "x"), pattern("mask-2", "y")]);
        assert_eq!(merged("rules", &given, &stored), all);
        assert_eq!(merged("rules", &given, &all), all);
    }

    #[test]
    fn replicas_and_targets_that_stay_keep_their_settings() {
        let replica = json!({"url": "http://a", "name": "r", "concurrency": 4});
        let given = json!([{"url": "http://a"}, {"url": "http://b"}]);
        assert_eq!(merged("replicas", &given, &json!([replica])), json!([replica, {"url": "http://b"}]));
        let target = json!({"model": "a", "weight": 9});
        assert_eq!(
            merged("targets", &json!(["b", "a"]), &json!([target, {"model": "c"}])),
            json!(["b", target])
        );
    }
}
