//! The values and errors of an evaluation.

use std::borrow::Cow;
use std::cmp::Ordering;

/// The value of an expression. It borrows from the call wherever it can.
#[derive(Clone, Debug, PartialEq)]
pub enum Value<'a> {
    Null,
    Bool(bool),
    Int(i64),
    Double(f64),
    Text(Cow<'a, str>),
    /// A list whose elements are not lists.
    List(&'a [Value<'static>]),
    /// The text of a valid JSON array.
    JsonArray(&'a str),
    /// The text of a valid JSON object.
    JsonObject(&'a str),
    /// A missing field in a rule that restricts calls. It counts as empty, and is no number.
    Absent,
}

/// The reason why a condition has no result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EvalError {
    /// The call lacks a field, given by its index among the fields that the condition reads.
    Missing(u16),
    /// A value has another type than its operator takes, or cannot be converted.
    Type,
    /// An integer overflowed, or was divided by zero.
    Arithmetic,
    /// The call's conditions together have read as much data as they may.
    Limit,
    /// This node cannot compile the condition.
    Invalid,
}

impl EvalError {
    /// The values of [`Self::reason`].
    pub const REASONS: [&str; 5] = ["missing_field", "wrong_type", "arithmetic", "work_limit", "invalid"];

    /// Whether the condition has a result that this node could not compute.
    pub const fn is_undecided(self) -> bool {
        matches!(self, Self::Limit | Self::Invalid)
    }

    /// An index into [`Self::REASONS`].
    pub const fn reason(self) -> usize {
        match self {
            Self::Missing(_) => 0,
            Self::Type => 1,
            Self::Arithmetic => 2,
            Self::Limit => 3,
            Self::Invalid => 4,
        }
    }
}

impl<'a> From<&'a str> for Value<'a> {
    fn from(text: &'a str) -> Self {
        Self::Text(Cow::Borrowed(text))
    }
}

impl Value<'_> {
    /// A count, which saturates.
    pub fn count(count: impl TryInto<i64>) -> Self {
        Self::Int(count.try_into().unwrap_or(i64::MAX))
    }

    /// A copy that does not allocate.
    #[inline]
    pub(crate) fn borrowed(&self) -> Value<'_> {
        match self {
            Self::Text(text) => Value::Text(Cow::Borrowed(text)),
            other => other.clone(),
        }
    }

    /// The bytes that an operation on the value may have to read.
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Self::Text(text) => text.len(),
            Self::JsonArray(text) | Self::JsonObject(text) => text.len(),
            Self::Null | Self::Bool(_) | Self::Int(_) | Self::Double(_) | Self::List(_) | Self::Absent => 0,
        }
    }

    pub(crate) const fn as_bool(&self) -> Result<bool, EvalError> {
        match self {
            Self::Bool(flag) => Ok(*flag),
            Self::Absent => Ok(false),
            _other => Err(EvalError::Type),
        }
    }

    pub(crate) fn as_text(&self) -> Result<&str, EvalError> {
        match self {
            Self::Text(text) => Ok(text),
            Self::Absent => Ok(""),
            _other => Err(EvalError::Type),
        }
    }

    /// Orders two values of one type, or two numbers. `None` if one is NaN.
    pub(crate) fn order(&self, other: &Value<'_>) -> Result<Option<Ordering>, EvalError> {
        Ok(match (self, other) {
            (Self::Bool(left), Value::Bool(right)) => Some(left.cmp(right)),
            (Self::Int(left), Value::Int(right)) => Some(left.cmp(right)),
            (Self::Double(left), Value::Double(right)) => left.partial_cmp(right),
            (Self::Int(left), Value::Double(right)) => (*left as f64).partial_cmp(right),
            (Self::Double(left), Value::Int(right)) => left.partial_cmp(&(*right as f64)),
            (Self::Text(left), Value::Text(right)) => Some(left.as_bytes().cmp(right.as_bytes())),
            _different_types => return Err(EvalError::Type),
        })
    }
}
