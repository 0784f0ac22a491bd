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
#[expect(missing_docs, reason = "self-explanatory names")]
pub struct SettingValue {
    /// The start of the value.
    pub at: SourcePosition,
    pub kind: ValueKind,
}

/// The type and content of a value.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "self-explanatory names")]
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
#[expect(missing_docs, reason = "self-explanatory names")]
pub struct FieldKey {
    /// The start of the name.
    pub at: SourcePosition,
    pub name: String,
}

/// A file is not well-formed.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "self-explanatory names")]
pub struct SyntaxError {
    /// The position, as far as the parser knows it.
    pub at: SourcePosition,
    pub message: String,
}

impl SettingValue {
    /// Whether the value is empty.
    #[must_use]
    pub const fn is_null(&self) -> bool {
        matches!(self.kind, ValueKind::Null)
    }

    /// The value's type, for error messages.
    #[must_use]
    pub const fn describe(&self) -> &'static str {
        match self.kind {
            ValueKind::Null => "nothing",
            ValueKind::Bool(_) => "a boolean",
            ValueKind::Number(_) => "a number",
            ValueKind::Text(_) => "a string",
            ValueKind::List(_) => "a list",
            ValueKind::Map(_) => "a mapping",
        }
    }

    /// The position of the field at `path` (such as `replicas[0].url`), or of its nearest existing ancestor.
    #[must_use]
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
