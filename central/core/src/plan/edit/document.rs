//! Assignments of the form `PATH=VALUE`, and the YAML tree that they change.

use std::fmt;
use std::str::FromStr;

use serde_json::Value;
use settings::{SettingValue, ValueKind, escape_controls};

/// Maximum number of steps in a path.
const MAX_PATH_STEPS: usize = 16;

/// Fields that hold a secret. A command line ends up in shell history and process lists.
const SECRET_FIELDS: [&str; 3] = ["secret", "credential", "client_secret"];

/// Fields that hold a secret only within a mapping of this name.
const NESTED_SECRETS: [[&str; 2]; 4] =
    [["webhook", "url"], ["acme", "external_key"], ["sasl", "password"], ["clickhouse", "password"]];

/// A YAML value. Scalars stay text, so that no number loses a digit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum DocumentNode {
    /// The scalar as it is written in YAML.
    Scalar(String),
    List(Vec<Self>),
    Map(Vec<(String, Self)>),
}

/// The new value of one field. Applying it twice equals applying it once, so a retry is safe.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Assignment {
    path: String,
    steps: Vec<String>,
    /// `None` removes the field.
    value: Option<DocumentNode>,
}

impl Assignment {
    /// Sets the field at a dotted `path`, or removes it if `value` is null. Unlike a parsed one, it may set a secret.
    pub fn new(path: &str, value: Value) -> Self {
        let steps = parse_path(path).unwrap_or_else(|| vec![path.to_owned()]);
        Self { path: path.to_owned(), steps, value: (!value.is_null()).then(|| DocumentNode::from(value)) }
    }

    /// The field's path as it was written.
    pub fn path(&self) -> &str {
        &self.path
    }

    pub(super) fn sets(&self, top_level_field: &str) -> bool {
        self.steps.first().is_some_and(|first| first == top_level_field)
    }

    /// The field of that mapping in which the assignment sets something.
    pub(super) fn field_in(&self, top_level_field: &str) -> Option<&str> {
        self.steps.get(1).filter(|_field| self.sets(top_level_field)).map(String::as_str)
    }
}

impl FromStr for Assignment {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        const FORM: &str = "a field must be given as PATH=VALUE, such as price.input=2.50";
        let (path, value) = text.split_once('=').ok_or(FORM)?;
        let steps = parse_path(path).ok_or(FORM)?;
        let invalid = |why: &str| format!("{}: {why}", settings::redact(path));
        // An unset shell variable must not remove a limit.
        if value.trim().is_empty() {
            return Err(invalid("the value is empty; write null to remove the field"));
        }
        let parsed = settings::yaml(value).map_err(|error| invalid(&error.message))?;
        if parsed.is_null() && !["null", "~"].contains(&value.trim()) {
            return Err(invalid("the value is empty in YAML; quote it, or write null to remove the field"));
        }
        let value = (!parsed.is_null()).then(|| DocumentNode::from(&parsed));
        let parents = std::iter::once("").chain(steps.iter().map(String::as_str));
        let names_secret = parents.zip(&steps).any(|(parent, step)| is_secret(parent, step));
        let last = steps.last().map_or("", String::as_str);
        if names_secret || value.as_ref().is_some_and(|value| value.has_secret(last)) {
            return Err(invalid(
                "secrets are not set from a command line; apply a file that has or references it",
            ));
        }
        Ok(Self { path: path.to_owned(), steps, value })
    }
}

fn is_secret(parent: &str, field: &str) -> bool {
    SECRET_FIELDS.contains(&field) || NESTED_SECRETS.contains(&[parent, field])
}

/// Splits `a.b[0][c.d]` into `a`, `b`, `0` and `c.d`.
fn parse_path(path: &str) -> Option<Vec<String>> {
    let mut steps = Vec::new();
    let mut rest = path;
    while steps.len() < MAX_PATH_STEPS {
        let (step, after) = match rest.strip_prefix('[') {
            Some(inside) => inside.split_once(']')?,
            None => rest.split_at(rest.find(['.', '[']).unwrap_or(rest.len())),
        };
        steps.push(Some(step).filter(|step| !step.is_empty())?.to_owned());
        if after.is_empty() {
            return Some(steps);
        }
        rest = after.trim_prefix('.');
    }
    None
}

impl DocumentNode {
    pub(super) fn assign(&mut self, assignment: &Assignment) -> Result<(), String> {
        self.assign_at(&assignment.steps, assignment.value.as_ref())
    }

    fn assign_at(&mut self, steps: &[String], value: Option<&Self>) -> Result<(), String> {
        let Some((step, rest)) = steps.split_first() else {
            value.into_iter().for_each(|value| self.clone_from(value));
            return Ok(());
        };
        let is_removal = rest.is_empty() && value.is_none();
        let child = match self {
            Self::Scalar(_) => return Err(format!("a single value has no field {step:?}")),
            Self::Map(fields) if is_removal => {
                fields.retain(|(name, _value)| name != step);
                None
            }
            Self::Map(fields) => {
                if value.is_some() && fields.iter().all(|(name, _value)| name != step) {
                    fields.push((step.clone(), Self::Map(Vec::new())));
                }
                fields.iter_mut().find(|(name, _value)| name == step).map(|(_name, value)| value)
            }
            // Removing by position would remove a second item if the request is retried.
            Self::List(_) if is_removal && step.parse::<usize>().is_ok() => {
                return Err(
                    "an item cannot be removed by position; use its name, or set the whole list".to_owned()
                );
            }
            Self::List(items) if is_removal => {
                items.retain(|item| !item.is_named(step));
                None
            }
            Self::List(items) => Some(select_item(items, step)?),
        };
        child.map_or(Ok(()), |child| child.assign_at(rest, value))
    }

    /// Whether this list item is the scalar `name`, or has it as its `name` or `model`.
    fn is_named(&self, name: &str) -> bool {
        match self {
            Self::Scalar(text) => *text == quoted(name),
            Self::List(_) => false,
            Self::Map(fields) => fields
                .iter()
                .any(|(field, value)| ["name", "model"].contains(&field.as_str()) && value.is_named(name)),
        }
    }

    fn has_secret(&self, parent: &str) -> bool {
        match self {
            Self::Scalar(_) => false,
            Self::List(items) => items.iter().any(|item| item.has_secret(parent)),
            Self::Map(fields) => {
                fields.iter().any(|(name, value)| is_secret(parent, name) || value.has_secret(name))
            }
        }
    }
}

/// Selects a list item by its position, or else by its name.
fn select_item<'a>(items: &'a mut [DocumentNode], step: &str) -> Result<&'a mut DocumentNode, String> {
    let count = items.len();
    let at = step.parse().ok().or_else(|| items.iter().position(|item| item.is_named(step)));
    at.and_then(|at| items.get_mut(at)).ok_or_else(|| {
        format!(
            "a list of {count} has no item {step:?}; select one by its name or as [0], or set the whole list"
        )
    })
}

/// A double-quoted YAML string.
fn quoted(text: &str) -> String {
    escape_controls(&Value::from(text).to_string()).into_owned()
}

impl From<Value> for DocumentNode {
    fn from(value: Value) -> Self {
        match value {
            Value::Array(items) => Self::List(items.into_iter().map(Self::from).collect()),
            Value::Object(fields) => {
                Self::Map(fields.into_iter().map(|(name, value)| (name, Self::from(value))).collect())
            }
            Value::String(text) => Self::Scalar(quoted(&text)),
            plain @ (Value::Null | Value::Bool(_) | Value::Number(_)) => Self::Scalar(plain.to_string()),
        }
    }
}

impl From<&SettingValue> for DocumentNode {
    fn from(value: &SettingValue) -> Self {
        match &value.kind {
            ValueKind::Null => Self::Scalar("null".to_owned()),
            ValueKind::Bool(flag) => Self::Scalar(flag.to_string()),
            ValueKind::Number(digits) => Self::Scalar(digits.clone()),
            ValueKind::Text(text) => Self::Scalar(quoted(text)),
            ValueKind::List(items) => Self::List(items.iter().map(Self::from).collect()),
            ValueKind::Map(fields) => {
                Self::Map(fields.iter().map(|(key, value)| (key.name.clone(), Self::from(value))).collect())
            }
        }
    }
}

impl fmt::Display for DocumentNode {
    /// YAML in flow style.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Scalar(text) => f.write_str(text),
            Self::List(items) => {
                write!(f, "[{}]", items.iter().map(ToString::to_string).collect::<Vec<_>>().join(", "))
            }
            Self::Map(fields) => {
                let fields: Vec<_> =
                    fields.iter().map(|(name, value)| format!("{}: {value}", quoted(name))).collect();
                write!(f, "{{{}}}", fields.join(", "))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mutated_assignment_is_refused_or_has_a_bounded_path() {
        fuzzing::check_text(&["replicas[0].tags[a.b]=null", "price={input: 2.50, tiers: [1]}"], |text| {
            let Ok(Assignment { steps, .. }) = text.parse::<Assignment>() else { return };
            assert!((1..=MAX_PATH_STEPS).contains(&steps.len()) && steps.iter().all(|step| !step.is_empty()));
        });
    }
}
