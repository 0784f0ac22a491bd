//! Reads other programs' JSON and YAML into trees whose numbers are strings, so that no amount passes through a float.

use serde::de::IgnoredAny;
use serde_json::Value;
use settings::{SettingValue, ValueKind, decimal};

/// Decimal places that [`nano`] reads beyond a nano-dollar, to round up.
const GUARD_DIGITS: usize = 9;

/// A double has 15 reliable digits. A remainder below this share of a value is an artefact of the program that wrote it.
const FLOAT_NOISE_DIVISOR: u128 = 1_000_000_000_000_000;

/// Parses one JSON value, or several in a row as in JSON Lines.
pub fn parse(text: &str) -> Result<Vec<Value>, serde_json::Error> {
    let text = text.trim_start_matches('\u{feff}');
    // The unchanged text gives errors their true columns.
    serde_json::Deserializer::from_str(text).into_iter::<IgnoredAny>().try_for_each(|one| one.map(drop))?;
    serde_json::Deserializer::from_str(&quote_numbers(text)).into_iter().collect()
}

fn quote_numbers(json: &str) -> String {
    let mut quoted = String::with_capacity(json.len() + json.len() / 8);
    let mut in_string = false;
    let mut is_escaped = false;
    let mut in_number = false;
    for c in json.chars() {
        if in_string {
            in_string = is_escaped || c != '"';
            is_escaped = !is_escaped && c == '\\';
        } else {
            let is_number = matches!(c, '0'..='9' | '-') || in_number && matches!(c, '.' | 'e' | 'E' | '+');
            if is_number != in_number {
                quoted.push('"');
            }
            (in_string, in_number) = (c == '"', is_number);
        }
        quoted.push(c);
    }
    if in_number {
        quoted.push('"');
    }
    quoted
}

pub fn from_yaml(value: &SettingValue) -> Value {
    match &value.kind {
        ValueKind::Null => Value::Null,
        ValueKind::Bool(flag) => Value::Bool(*flag),
        ValueKind::Number(text) | ValueKind::Text(text) => Value::String(text.clone()),
        ValueKind::List(items) => items.iter().map(from_yaml).collect(),
        ValueKind::Map(fields) => {
            fields.iter().map(|(key, value)| (key.name.as_str(), from_yaml(value))).collect()
        }
    }
}

/// The billionths in `value` × 10^`exponent`, rounded up; `None` unless it is a number that is not negative and fits.
pub fn nano(value: &Value, exponent: i8) -> Option<u64> {
    let plain = decimal::normalize(value.as_str()?.trim())?;
    let shifted = decimal::normalize(&format!("{plain}e{exponent}"))?;
    let (whole, fraction) = shifted.split_once('.').unwrap_or((&shifted, ""));
    let places = 9 + GUARD_DIGITS;
    let fine: u128 = format!("{whole}{fraction:0<places$.places$}").parse().ok()?;
    let unit = 1_000_000_000;
    let is_zero = shifted == "0";
    let rounds_up = fine % unit > fine / FLOAT_NOISE_DIVISOR || fine == 0 && !is_zero;
    u64::try_from(fine / unit + u128::from(rounds_up)).ok()
}

/// A whole number, also if it is written as `256000.0` or `1e6`.
pub fn whole(value: &Value) -> Option<u64> {
    value.as_u64().or_else(|| decimal::normalize(value.as_str()?.trim())?.parse().ok())
}

pub fn text<'a>(object: &'a Value, name: &str) -> Option<&'a str> {
    object.get(name)?.as_str()
}

/// The items of a list; none for any other value.
pub fn items(value: Option<&Value>) -> &[Value] {
    value.and_then(Value::as_array).map_or(&[], Vec::as_slice)
}

/// The fields of a mapping; none for any other value.
pub fn entries(value: Option<&Value>) -> impl Iterator<Item = (&str, &Value)> {
    value.and_then(Value::as_object).into_iter().flatten().map(|(name, value)| (name.as_str(), value))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn numbers_keep_their_digits() {
        let parsed = parse(r#"{"a\"1": [2.5e-06,-0.10000000000000000555], "b\\": true} 7"#).unwrap();
        assert_eq!(
            parsed,
            [json!({"a\"1": ["2.5e-06", "-0.10000000000000000555"], "b\\": true}), json!("7")]
        );
        assert_eq!(parse("[1, 2, x]").unwrap_err().column(), 8);
    }

    #[test]
    fn amounts_are_exact_or_rounded_up_except_for_float_noise() {
        for (written, exponent, expected) in [
            ("2.5e-06", 6, Some(2_500_000_000)),
            ("2.9999999999999997e-06", 6, Some(3_000_000_000)),
            ("1.0000000000000001e-07", 6, Some(100_000_000)),
            ("0.3333333333", 0, Some(333_333_334)),
            ("1e-40", 0, Some(1)),
            ("10", -3, Some(10_000_000)),
            ("0.0", 6, Some(0)),
            ("-1", 0, None),
            ("-0.5", 0, None),
            ("1e30", 0, None),
            ("free", 0, None),
        ] {
            assert_eq!(nano(&json!(written), exponent), expected, "{written}");
        }
    }
}
