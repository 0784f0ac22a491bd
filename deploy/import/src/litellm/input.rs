//! Reads `LiteLLM`'s files: `config.yaml` with its includes, responses of the management API, and database rows.

use std::collections::BTreeSet;
use std::path::PathBuf;

use commands::exact_json::{self, items};
use commands::failure::{CliError, ExitReason};
use commands::files;
use serde_json::Value;
use settings::SettingValue;

const MAX_FILES: usize = 2_000;

const MAX_FILE_BYTES: u64 = 256 * 1024 * 1024;

/// Lines of a CSV file in which its header is looked for.
const MAX_TITLE_LINES: usize = 20;

const CONFIG_SECTIONS: [&str; 10] = [
    "credentials",
    "guardrails",
    "mcp_servers",
    "model_list",
    "credential_list",
    "router_settings",
    "litellm_settings",
    "general_settings",
    "environment_variables",
    "include",
];

const ID_COLUMNS: [&str; 5] = ["token", "key_alias", "team_id", "user_id", "budget_id"];

#[derive(Debug)]
pub(super) struct InputFile {
    pub(super) name: String,
    pub(super) root: Value,
    /// The same tree with positions, for YAML.
    positions: Option<SettingValue>,
}

impl InputFile {
    pub(super) fn parse(name: &str, text: &str) -> Result<Self, CliError> {
        let text = text.trim_start_matches('\u{feff}');
        let invalid = |why: String| CliError::new(ExitReason::Invalid, format!("{name}{why}"));
        let file = |root, positions| Ok(Self { name: name.to_owned(), root, positions });
        let is_named = |ends: [&str; 2]| ends.iter().any(|end| name.to_ascii_lowercase().ends_with(end));
        let is_yaml = is_named([".yaml", ".yml"]);
        if text.trim().is_empty() {
            return Err(invalid(": the file is empty".to_owned()));
        }
        if is_named([".json", ".jsonl"]) || text.trim_start().starts_with(['{', '[']) && !is_yaml {
            let values =
                exact_json::parse(text).map_err(|error| invalid(format!(": not valid JSON: {error}")))?;
            return file(<[Value; 1]>::try_from(values).map_or_else(Value::Array, |[only]| only), None);
        }
        if let Some((table, delimiter)) = find_table(text).filter(|_table| !is_yaml) {
            return file(rows(table, delimiter).map_err(|error| invalid(format!(": {error}")))?, None);
        }
        let tree = settings::yaml(text)
            .map_err(|error| invalid(format!(":{}:{}: {}", error.at.line, error.at.column, error.message)))?;
        file(exact_json::from_yaml(&tree), Some(tree))
    }

    pub(super) fn is_config(&self) -> bool {
        CONFIG_SECTIONS.iter().any(|section| self.root.get(section).is_some())
            && ID_COLUMNS.iter().all(|id| self.root.get(id).is_none())
            || !exported_models(&self.root).is_empty()
    }

    pub(super) fn line_of(&self, path: &str) -> Option<u32> {
        self.positions.as_ref().map(|tree| tree.position_of(path).line)
    }
}

/// The deployments in a response of `/model/info`.
pub(super) fn exported_models(root: &Value) -> &[Value] {
    items(root.get("data").filter(|_data| root.pointer("/data/0/litellm_params").is_some()))
}

/// Reads the files, each followed by those that it includes.
pub(super) fn read_all(paths: &[PathBuf]) -> Result<Vec<InputFile>, CliError> {
    let mut pending: Vec<_> = paths.iter().rev().cloned().collect();
    let mut inputs = Vec::new();
    let mut seen = BTreeSet::new();
    while let Some(path) = pending.pop() {
        let text = files::read_limited(&path, MAX_FILE_BYTES)?;
        // The content also identifies a file that includes itself under another path.
        if !seen.insert(crate::prices::source::sha256_hex(&text)) {
            continue;
        }
        if inputs.len() == MAX_FILES {
            return Err(CliError::new(
                ExitReason::Invalid,
                format!("more than {MAX_FILES} files; join the exports"),
            ));
        }
        let file = InputFile::parse(&path.display().to_string(), &text)?;
        let included = items(file.root.get("include")).iter().filter_map(Value::as_str);
        pending.extend(included.rev().map(|name| path.with_file_name("").join(name)));
        inputs.push(file);
    }
    Ok(inputs)
}

/// The text from the header of a CSV file on, and its delimiter.
fn find_table(text: &str) -> Option<(&str, u8)> {
    let starts = [0].into_iter().chain(text.match_indices(['\n', '\r']).map(|(at, _break)| at + 1));
    starts.take(MAX_TITLE_LINES).find_map(|start| {
        let table = text.get(start..)?;
        let header = table.split(['\n', '\r']).next()?;
        let is_id = |cell: &str| ID_COLUMNS.contains(&column(cell).as_str());
        let mut delimiters = b",;\t|".iter().copied().filter(|one| header.contains(char::from(*one)));
        Some((table, delimiters.find(|one| header.split(char::from(*one)).any(is_id))?))
    })
}

fn column(cell: &str) -> String {
    cell.trim().trim_matches('"').trim().to_ascii_lowercase().replace([' ', '-'], "_")
}

fn rows(table: &str, delimiter: u8) -> Result<Value, String> {
    let mut reader =
        csv::ReaderBuilder::new().delimiter(delimiter).flexible(true).from_reader(table.as_bytes());
    let columns: Vec<_> = reader.headers().map_err(|error| error.to_string())?.iter().map(column).collect();
    let named: Vec<_> = columns.iter().filter(|name| !name.is_empty()).collect();
    if named.iter().collect::<BTreeSet<_>>().len() < named.len() {
        return Err("two columns have the same name; export one table per file".to_owned());
    }
    let mut rows = Vec::new();
    for record in reader.records() {
        let record = record.map_err(|error| error.to_string())?;
        if record.iter().all(|cell| cell.trim().is_empty()) {
            continue;
        }
        // A missing cell could be a restriction.
        if record.len() < columns.len()
            || record.iter().skip(columns.len()).any(|cell| !cell.trim().is_empty())
        {
            let row = rows.len() + 1;
            let found = record.len();
            let expected = columns.len();
            return Err(format!(
                "row {row} has {found} cells, and the header {expected}; export the table again"
            ));
        }
        rows.push(
            columns.iter().zip(&record).map(|(name, text)| (name.as_str(), cell(text))).collect::<Value>(),
        );
    }
    Ok(rows.into())
}

/// A cell as PostgreSQL writes it: JSON, an array such as `{a,"b c"}`, or text.
fn cell(text: &str) -> Value {
    let text = text.trim();
    let json = text.starts_with(['{', '[']).then(|| exact_json::parse(text).ok()?.pop()).flatten();
    json.unwrap_or_else(|| match text.strip_circumfix('{', '}') {
        Some(array) => array.split(',').map(|item| item.trim().trim_matches('"')).collect(),
        None if text == "\\N" || text.eq_ignore_ascii_case("null") => Value::Null,
        None => text.into(),
    })
}

pub(super) fn is_unset(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(fields) => fields.is_empty(),
        Value::Bool(_) | Value::Number(_) => false,
    }
}

/// Whether a value is unset or false, as YAML 1.1, JSON or PostgreSQL write it.
pub(super) fn is_off(value: &Value) -> bool {
    let is_false =
        |text: &str| ["false", "f", "no", "off"].iter().any(|word| text.eq_ignore_ascii_case(word));
    is_unset(value) || *value == false || value.as_str().is_some_and(is_false)
}

/// A field that has a value.
pub(super) fn given<'a>(of: &'a Value, name: &str) -> Option<&'a Value> {
    of.get(name).filter(|value| !is_unset(value))
}

/// The configuration files as one. As in `LiteLLM`, lists are joined and a later section replaces an earlier one.
#[derive(Debug)]
pub(super) struct ProxyConfig<'a> {
    pub(super) roots: Vec<&'a Value>,
}

impl<'a> ProxyConfig<'a> {
    pub(super) fn new(inputs: &'a [InputFile]) -> Self {
        Self { roots: inputs.iter().filter(|file| file.is_config()).map(|file| &file.root).collect() }
    }

    pub(super) fn section(&self, name: &str) -> &'a Value {
        self.roots.iter().rev().find_map(|root| root.get(name)).unwrap_or(&Value::Null)
    }

    pub(super) fn list(&self, name: &str) -> Vec<&'a Value> {
        self.roots.iter().flat_map(|root| items(root.get(name))).collect()
    }

    /// A setting of any of the three sections.
    pub(super) fn setting(&self, name: &str) -> Option<&'a Value> {
        given(self.section("general_settings"), name).or_else(|| self.routing(name))
    }

    /// A setting that both `router_settings` and `litellm_settings` can have.
    pub(super) fn routing(&self, name: &str) -> Option<&'a Value> {
        given(self.section("router_settings"), name).or_else(|| given(self.section("litellm_settings"), name))
    }
}
