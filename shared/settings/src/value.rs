//! The value tree of a configuration file.

/// A position in a file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SourcePosition {
    /// Counted from 1.
    pub line: u32,
    /// Counted from 1.
    pub column: u32,
}

/// A value with its position.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SettingValue {
    /// The start of the value.
    pub at: SourcePosition,
    pub kind: ValueKind,
}

/// The type and content of a value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ValueKind {
    /// An empty value.
    Null,
    Bool(bool),
    /// The digits exactly as written.
    Number(String),
    /// A string.
    Text(String),
    List(Vec<SettingValue>),
    /// Fields in file order.
    Map(Vec<(FieldKey, SettingValue)>),
}

/// A field name with its position.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FieldKey {
    /// The start of the name.
    pub at: SourcePosition,
    pub name: String,
    /// Whether nothing is written for the value, not even `null`.
    pub is_blank: bool,
}

/// A file is not well-formed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SyntaxError {
    /// The position, as far as the parser knows it.
    pub at: SourcePosition,
    pub message: String,
}

impl SettingValue {
    /// Whether the value is empty.
    pub const fn is_null(&self) -> bool {
        matches!(self.kind, ValueKind::Null)
    }

    /// Whether the value is a YAML scalar with a tag of some application, such as `!env NAME`. The tree holds it as a
    /// mapping from the tag to the scalar, so that no parser of scalars takes it for the bare value.
    pub fn is_tagged(&self) -> bool {
        let ValueKind::Map(fields) = &self.kind else { return false };
        matches!(fields.as_slice(), [(tag, scalar)] if tag.name.starts_with('!') && tag.at == scalar.at)
    }

    /// The value's type, for error messages.
    pub fn describe(&self) -> &'static str {
        match &self.kind {
            ValueKind::Null => "nothing",
            ValueKind::Bool(_) => "a boolean",
            ValueKind::Number(_) => "a number",
            ValueKind::Text(_) => "a string",
            ValueKind::List(_) => "a list",
            ValueKind::Map(_) if self.is_tagged() => "a value with a YAML tag",
            ValueKind::Map(_) => "a mapping",
        }
    }

    /// The position of the field at `path` (such as `replicas[0].url`), or of its nearest existing ancestor.
    pub fn position_of(&self, path: &str) -> SourcePosition {
        let mut value = self;
        for step in path.split(['.', '[']).filter(|step| !step.is_empty()) {
            let below = match (&value.kind, step.strip_suffix(']')) {
                (ValueKind::List(items), Some(index)) => {
                    index.parse::<usize>().ok().and_then(|at| items.get(at))
                }
                (ValueKind::Map(fields), None) => {
                    fields.iter().find(|(key, _value)| key.name == step).map(|(_key, value)| value)
                }
                (_scalar, _step) => None,
            };
            let Some(below) = below else { break };
            value = below;
        }
        value.at
    }
}
