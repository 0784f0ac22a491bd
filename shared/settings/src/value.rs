//! The tree of a file.

/// Where a value begins.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SourcePosition {
    /// From 1.
    pub line: u32,
    /// From 1.
    pub column: u32,
}

/// A value and its place.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SettingValue {
    /// Where it begins.
    pub at: SourcePosition,
    /// What it is.
    pub kind: ValueKind,
}

/// What a value is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ValueKind {
    /// Nothing was written.
    Null,
    /// True or false.
    Bool(bool),
    /// Digits as they were written.
    Number(String),
    /// Characters.
    Text(String),
    /// Values in order.
    List(Vec<SettingValue>),
    /// Fields in order.
    Map(Vec<(FieldKey, SettingValue)>),
}

/// A field's name and its place.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FieldKey {
    /// Where it begins.
    pub at: SourcePosition,
    /// Its name.
    pub name: String,
}

/// The text is not of its format.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SyntaxError {
    /// Where, as far as the reader knows.
    pub at: SourcePosition,
    /// Why.
    pub message: String,
}

impl SettingValue {
    /// Whether nothing was written.
    #[must_use]
    pub const fn is_null(&self) -> bool {
        matches!(self.kind, ValueKind::Null)
    }

    /// What the value is, in words.
    #[must_use]
    pub const fn describe(&self) -> &'static str {
        match self.kind {
            ValueKind::Null => "nothing",
            ValueKind::Bool(_) => "true or false",
            ValueKind::Number(_) => "a number",
            ValueKind::Text(_) => "a text",
            ValueKind::List(_) => "a list",
            ValueKind::Map(_) => "a mapping",
        }
    }

    /// The place of the field that `path` (such as `replicas[0].url`) names, or of the nearest value around it.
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
