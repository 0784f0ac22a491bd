//! The operators and functions that evaluate all their operands, with the semantics of CEL's specification.

use std::cmp::Ordering;

use crate::body;
use crate::value::{EvalError, Value};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum UnaryOperator {
    Not,
    Negate,
    Size,
    LowerAscii,
    UpperAscii,
    ToInt,
    ToDouble,
}

/// A binary operator or string function whose result is a bool.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Comparison {
    Equal,
    NotEqual,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
    In,
    Contains,
    StartsWith,
    EndsWith,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Arithmetic {
    Add,
    Subtract,
    Multiply,
    Divide,
    Remainder,
}

impl UnaryOperator {
    pub(crate) fn apply(self, operand: &Value<'_>) -> Result<Value<'static>, EvalError> {
        Ok(match (self, operand) {
            (Self::Not, _) => Value::Bool(!operand.as_bool()?),
            (Self::Negate, Value::Int(number)) => {
                Value::Int(number.checked_neg().ok_or(EvalError::Arithmetic)?)
            }
            (Self::Negate, Value::Double(number)) => Value::Double(-number),
            (Self::Size, _) => Value::count(size(operand)?),
            (Self::LowerAscii, _) => Value::Text(operand.as_text()?.to_ascii_lowercase().into()),
            (Self::UpperAscii, _) => Value::Text(operand.as_text()?.to_ascii_uppercase().into()),
            (Self::ToInt, Value::Int(number)) => Value::Int(*number),
            (Self::ToInt, Value::Double(number)) => Value::Int(truncate(*number)?),
            (Self::ToInt, Value::Text(text)) => Value::Int(text.parse().or(Err(EvalError::Type))?),
            (Self::ToDouble, Value::Int(number)) => Value::Double(*number as f64),
            (Self::ToDouble, Value::Double(number)) => Value::Double(*number),
            (Self::ToDouble, Value::Text(text)) => Value::Double(text.parse().or(Err(EvalError::Type))?),
            _wrong_type => return Err(EvalError::Type),
        })
    }
}

#[expect(clippy::cast_possible_truncation, reason = "the range is checked, and CEL rounds toward zero")]
fn truncate(number: f64) -> Result<i64, EvalError> {
    if number.abs() < i64::MAX as f64 { Ok(number as i64) } else { Err(EvalError::Arithmetic) }
}

/// A string's size is its number of code points.
fn size(value: &Value<'_>) -> Result<usize, EvalError> {
    let mut count = 0;
    match value {
        Value::Text(text) => count = text.chars().count(),
        Value::List(elements) => count = elements.len(),
        Value::Absent => {}
        Value::JsonArray(text) => body::for_each_element(text, |_element| count += 1)?,
        Value::JsonObject(text) => body::for_each_member(text, |_name, _value| count += 1)?,
        Value::Null | Value::Bool(_) | Value::Int(_) | Value::Double(_) => return Err(EvalError::Type),
    }
    Ok(count)
}

impl Comparison {
    /// Most comparisons test two strings for equality, which is short enough to inline.
    #[inline]
    pub(crate) fn apply(self, left: &Value<'_>, right: &Value<'_>) -> Result<bool, EvalError> {
        if let (Self::Equal, Value::Text(left), Value::Text(right)) = (self, left, right) {
            return Ok(left == right);
        }
        self.apply_to_any(left, right)
    }

    fn apply_to_any(self, left: &Value<'_>, right: &Value<'_>) -> Result<bool, EvalError> {
        let is_ordered = |test: fn(Ordering) -> bool| Ok(left.order(right)?.is_some_and(test));
        match self {
            Self::Equal => equal(left, right),
            Self::NotEqual => equal(left, right).map(|is_equal| !is_equal),
            Self::Less => is_ordered(Ordering::is_lt),
            Self::LessOrEqual => is_ordered(Ordering::is_le),
            Self::Greater => is_ordered(Ordering::is_gt),
            Self::GreaterOrEqual => is_ordered(Ordering::is_ge),
            Self::In => is_in(left, right),
            Self::Contains => Ok(left.as_text()?.contains(right.as_text()?)),
            Self::StartsWith => Ok(left.as_text()?.starts_with(right.as_text()?)),
            Self::EndsWith => Ok(left.as_text()?.ends_with(right.as_text()?)),
        }
    }
}

/// Values of different types are unequal, except for numbers. Two arrays or two objects of the body cannot be compared,
/// since their depth has no limit.
fn equal(left: &Value<'_>, right: &Value<'_>) -> Result<bool, EvalError> {
    Ok(match (left, right) {
        (Value::Text(left), Value::Text(right)) => left == right,
        (Value::Null, Value::Null) => true,
        (Value::Absent, other) | (other, Value::Absent) => match other {
            // A flag's default may be either.
            Value::Bool(false) => return Err(EvalError::Type),
            other => *other == Value::Null || size(other) == Ok(0),
        },
        (Value::JsonArray(_), Value::JsonArray(_)) | (Value::JsonObject(_), Value::JsonObject(_)) => {
            return Err(EvalError::Type);
        }
        (Value::List(list), other @ (Value::List(_) | Value::JsonArray(_)))
        | (other @ Value::JsonArray(_), Value::List(list)) => {
            let mut expected = list.iter();
            let mut is_same = true;
            for_each_element(other, |element| {
                is_same = expected.next().is_some_and(|expected| equal(expected, element) == Ok(true));
                is_same
            })?;
            is_same && expected.next().is_none()
        }
        _scalars => left.order(right) == Ok(Some(Ordering::Equal)),
    })
}

fn is_in(wanted: &Value<'_>, container: &Value<'_>) -> Result<bool, EvalError> {
    if let Value::JsonObject(object) = container {
        return wanted.as_text().map_or(Ok(false), |name| Ok(body::member(object, name)?.is_some()));
    }
    if let (Value::Text(wanted), Value::List(elements)) = (wanted, container) {
        return Ok(elements.iter().any(|element| matches!(element, Value::Text(text) if text == wanted)));
    }
    let mut found = Ok(false);
    for_each_element(container, |element| {
        found = equal(wanted, element);
        found == Ok(false)
    })?;
    found
}

/// Passes the elements of a list or array to `visit` until it returns false.
pub(crate) fn for_each_element(
    list: &Value<'_>,
    mut visit: impl FnMut(&Value<'_>) -> bool,
) -> Result<(), EvalError> {
    match list {
        Value::List(elements) => {
            let _is_complete = elements.iter().all(visit);
            Ok(())
        }
        Value::JsonArray(array) => {
            let mut continues = Ok(true);
            body::for_each_element(array, |text| {
                if continues == Ok(true) {
                    continues = body::value(text).map(|element| visit(&element));
                }
            })?;
            continues.map(drop)
        }
        Value::Absent => Ok(()),
        _no_list => Err(EvalError::Type),
    }
}

impl Arithmetic {
    pub(crate) fn apply(self, left: &Value<'_>, right: &Value<'_>) -> Result<Value<'static>, EvalError> {
        match (left, right) {
            (Value::Int(left), Value::Int(right)) => {
                let result = match self {
                    Self::Add => left.checked_add(*right),
                    Self::Subtract => left.checked_sub(*right),
                    Self::Multiply => left.checked_mul(*right),
                    Self::Divide => left.checked_div(*right),
                    Self::Remainder => left.checked_rem(*right),
                };
                result.map(Value::Int).ok_or(EvalError::Arithmetic)
            }
            (Value::Double(left), Value::Double(right)) => Ok(Value::Double(match self {
                Self::Add => left + right,
                Self::Subtract => left - right,
                Self::Multiply => left * right,
                Self::Divide => left / right,
                Self::Remainder => return Err(EvalError::Type),
            })),
            (Value::Text(left), Value::Text(right)) if self == Self::Add => {
                Ok(Value::Text([&**left, &**right].concat().into()))
            }
            _wrong_types => Err(EvalError::Type),
        }
    }
}
