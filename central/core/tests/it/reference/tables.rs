//! Writes the tables of a reference page from a JSON Schema.
//!
//! The line `<!-- generated: SCHEMA PATH -->` is followed by the table of the mapping at the dotted path. A mapping within
//! it is linked if it has such a line too, and otherwise listed in place, so every field appears.

#![expect(clippy::indexing_slicing, reason = "a JSON value gives null for a missing key")]

use serde_json::Value;

/// A mapping that repeats this many fields of an earlier one refers to it.
const MIN_REPEATED: usize = 6;

/// Replaces the tables that `page` takes from the schema `name`.
pub(super) fn fill(page: &str, name: &str, root: &Value) -> String {
    let marker = format!("<!-- generated: {name}");
    let mut writer = TableWriter { root, anchors: Vec::new(), written: Vec::new(), text: String::new() };
    let mapping_of = |line: &str| {
        let steps = line.strip_circumfix(&marker, "-->")?.trim().split_terminator('.');
        Some(steps.fold(root, |outer, step| mapping(root, &outer["properties"][step]).unwrap()))
    };
    let mut heading = "";
    for line in page.lines() {
        heading = line.strip_prefix("##").map_or(heading, |rest| rest.trim_start_matches(['#', ' ']));
        writer.anchors.extend(mapping_of(line).map(|found| (found, heading)));
    }
    let mut lines = page.lines().peekable();
    while let Some(line) = lines.next() {
        writer.text.extend([line, "\n"]);
        if let Some(found) = mapping_of(line) {
            while lines.next_if(|line| line.is_empty()).is_some() {}
            while lines.next_if(|line| line.starts_with('|')).is_some() {}
            writer.text.push_str("\n| Field | Type | Default | Meaning |\n|---|---|---|---|\n");
            writer.write_rows(found, "");
            writer.text.extend(lines.peek().filter(|next| !next.is_empty()).map(|_text| '\n'));
        }
    }
    writer.text
}

struct TableWriter<'a> {
    root: &'a Value,
    /// The mappings that have their own table, each with its heading.
    anchors: Vec<(&'a Value, &'a str)>,
    /// The mappings so far, each with the text that refers to it.
    written: Vec<(&'a Value, String)>,
    text: String,
}

impl<'a> TableWriter<'a> {
    fn write_rows(&mut self, outer: &'a Value, prefix: &str) {
        let mut fields: Vec<_> = outer["properties"].as_object().unwrap().iter().collect();
        let repeated = self.take_repeated(&mut fields);
        let label = self.link(outer).unwrap_or_else(|| format!("`{}`", prefix.trim_end_matches('.')));
        self.written.push((outer, label));
        let is_required = |key: &String| items(&outer["required"]).iter().any(|listed| listed == key);
        for alike in fields.chunk_by(|one, next| one.1 == next.1 && is_required(one.0) == is_required(next.0))
        {
            let (key, schema) = alike[0];
            let (text, default) =
                split_note(schema["description"].as_str().unwrap_or_default(), " Default: ");
            let (text, range) = split_note(text, " Range: ");
            assert!(!text.is_empty(), "{prefix}{key} has no description");
            let kind = self.type_of(schema) + if range.is_empty() { "" } else { ", " } + range;
            let default = if is_required(key) { "required" } else { default };
            self.write_row([&names(prefix, alike), &kind, default, text.trim_end_matches('.')]);
            if let Some(inner) = mapping(self.root, schema).filter(|inner| self.link(inner).is_none()) {
                let step = if alike.len() > 1 { "*" } else { key };
                let list = if schema["type"] == "array" { "[]" } else { "" };
                self.write_rows(inner, &format!("{prefix}{step}{list}."));
            }
        }
        if let Some((keys, place)) = repeated {
            let within = if prefix.is_empty() {
                String::new()
            } else {
                format!("In `{}`: ", prefix.trim_end_matches('.'))
            };
            self.write_row([&(within + &keys), "", "", &format!("As in {place}")]);
        }
    }

    /// Removes the fields that repeat an earlier mapping's, and returns their names and that mapping's label.
    fn take_repeated(&self, fields: &mut Vec<(&String, &Value)>) -> Option<(String, String)> {
        self.written.iter().find_map(|(earlier, label)| {
            let (same, own): (Vec<_>, _) =
                fields.iter().partition(|(key, schema)| earlier["properties"][key] == **schema);
            (same.len() >= MIN_REPEATED).then(|| {
                *fields = own;
                (names("", &same), label.clone())
            })
        })
    }

    fn write_row(&mut self, cells: [&str; 4]) {
        let row = cells.map(|cell| cell.replace('|', "\\|")).join(" | ").replace("  ", " ");
        self.text.extend(["| ", &row, " |\n"]);
    }

    fn link(&self, to: &Value) -> Option<String> {
        let (_mapping, heading) =
            self.anchors.iter().find(|(mapping, _heading)| std::ptr::eq(*mapping, to))?;
        let heading = heading.to_lowercase();
        Some(format!("[{heading}](#{})", heading.replace(' ', "-").replace('.', "")))
    }

    fn type_of(&self, schema: &Value) -> String {
        match definition(schema) {
            Some("text" | "public" | "preset") => return "string".to_owned(),
            Some("dialect") => return "[dialect](#dialect)".to_owned(),
            Some(name @ ("integer" | "decimal" | "secret")) => return name.to_owned(),
            Some(name) => return self.type_of(&self.root["$defs"][name]),
            None => {}
        }
        let join = |all: &Value, show: &dyn Fn(&Value) -> String, by| {
            items(all).iter().map(show).collect::<Vec<_>>().join(by)
        };
        let word =
            |name: &Value| name.as_str().unwrap_or("any").replace("array", "list").replace("object", "map");
        match &schema["type"] {
            _ if schema["enum"].is_array() => {
                join(&schema["enum"], &|one| one.to_string().replace('"', "`"), ", ")
            }
            _ if schema["anyOf"].is_array() => join(&schema["anyOf"], &|one| self.type_of(one), " or "),
            several @ Value::Array(_) => join(several, &word, " or "),
            list if list == "array" => match self.type_of(&schema["items"]) {
                named if named.starts_with(['`', '[']) => format!("list of {named}"),
                _plain => "list".to_owned(),
            },
            other => self.link(schema).unwrap_or_else(|| word(other)),
        }
    }
}

/// The mapping with fixed keys that `schema` allows, alone or in a list. A secret counts as a single value.
fn mapping<'a>(root: &'a Value, schema: &'a Value) -> Option<&'a Value> {
    match definition(schema) {
        Some("secret" | "public") => None,
        Some(name) => mapping(root, &root["$defs"][name]),
        None if schema["properties"].is_object() => Some(schema),
        None => {
            items(&schema["anyOf"]).iter().chain(schema.get("items")).find_map(|inner| mapping(root, inner))
        }
    }
}

fn definition(schema: &Value) -> Option<&str> {
    schema["$ref"].as_str()?.strip_prefix("#/$defs/")
}

fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

fn names(prefix: &str, fields: &[(&String, &Value)]) -> String {
    fields.iter().map(|(key, _schema)| format!("`{prefix}{key}`")).collect::<Vec<_>>().join(", ")
}

/// Splits off the last sentence if it begins with `start`.
fn split_note<'a>(text: &'a str, start: &str) -> (&'a str, &'a str) {
    text.split_once(start).map_or((text, ""), |(text, note)| (text, note.trim_end_matches('.')))
}
