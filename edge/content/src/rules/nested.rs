//! Scans a structured tool result whose strings may be JSON themselves, such as `{"output": "{\"to\": …}"}`.

use guardrails::{Findings, RuleSet, ScannedText};
use json::Edits;
use json::index::{JsonIndex, JsonKind, Value};

use crate::escapes::looks_like_json;
use crate::unique_keys::{with_unique_keys, with_unique_keys_if_json};

struct NestedScan<'a> {
    set: &'a RuleSet,
    findings: Findings,
    edits: &'a mut Edits,
    buffer: String,
    has_masked_key: bool,
}

/// As [`RuleSet::scan_json`], but scans a string that may be JSON as it would a result of only that string. Keys stay
/// unique, and a blocked text is not cut off.
pub(super) fn scan<'a>(set: &RuleSet, json: &'a str) -> ScannedText<'a> {
    let mut index = JsonIndex::default();
    let Ok(root) = index.parse(json.as_bytes()) else { return set.scan_json(json) };
    let mut edits = Edits::default();
    let (findings, has_masked_key) = scan_value(set, root, &mut edits);
    let text = match edits.apply_to_text(json) {
        Some(masked) if has_masked_key => with_unique_keys(&masked).into(),
        Some(masked) => masked.into(),
        None => json.into(),
    };
    ScannedText { text, findings }
}

/// Adds the masks of an indexed result to `edits`. Also returns whether a key was masked, which may now equal another.
pub(super) fn scan_value(set: &RuleSet, value: Value<'_>, edits: &mut Edits) -> (Findings, bool) {
    let mut scan = NestedScan {
        set,
        findings: Findings::default(),
        edits,
        buffer: String::new(),
        has_masked_key: false,
    };
    scan.value(value, false);
    (scan.findings, scan.has_masked_key)
}

impl NestedScan<'_> {
    fn value(&mut self, value: Value<'_>, is_key: bool) {
        if self.findings.blocked_by().is_some() {
            return;
        }
        let text = match value.kind() {
            JsonKind::Null | JsonKind::Bool => return,
            JsonKind::Array => return value.children().for_each(|item| self.value(item, false)),
            JsonKind::Object => {
                let mut children = value.children();
                while let Some((key, member)) = children.next().zip(children.next()) {
                    self.value(key, true);
                    if !self.named_secret(key, member) {
                        self.value(member, false);
                    }
                }
                return;
            }
            JsonKind::Number => value.raw(),
            JsonKind::String => value.decode(&mut self.buffer),
        };
        let is_json = looks_like_json(text);
        let scanned = if is_json { self.set.scan_escaped(text, true) } else { self.set.scan(text) };
        if scanned.findings.has_masked() {
            self.has_masked_key |= is_key;
            let masked = scanned.text.into_owned();
            let masked = if is_json { with_unique_keys_if_json(masked) } else { masked };
            match (value.kind() == JsonKind::Number).then(|| self.set.number_placeholder(text)).flatten() {
                Some(number) => self.edits.replace(value.span(), &number),
                None => self.edits.replace_with_string(value.span(), &masked),
            }
        }
        self.findings.merge(&scanned.findings);
    }

    /// Some secrets are known only by their names, such as `SecretAccessKey`. Returns whether the member had a match.
    fn named_secret(&mut self, key: Value<'_>, value: Value<'_>) -> bool {
        let name = key.text();
        if !value.has_text()
            || !["Key", "_key", "KEY", "Token", "_token", "TOKEN"].iter().any(|end| name.ends_with(end))
        {
            return false;
        }
        let assignment = format!("{name}: {}", value.text());
        let scanned = self.set.scan(&assignment);
        let masked = scanned.text.strip_prefix(&*name).and_then(|rest| rest.strip_prefix(": "));
        let Some(masked) =
            masked.filter(|_masked| scanned.text != assignment && !looks_like_json(&value.text()))
        else {
            return false;
        };
        self.edits.replace_with_string(value.span(), masked);
        self.findings.merge(&scanned.findings);
        true
    }
}
