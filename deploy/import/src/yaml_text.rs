//! Writes configuration as compact YAML that people can review.

use serde_json::Value;

/// Words that YAML 1.1 or 1.2 does not read as strings.
const RESERVED: [&str; 12] =
    ["true", "false", "null", "yes", "no", "on", "off", "y", "n", "nan", "inf", "infinity"];

/// Fields below which a string of digits is an exact amount.
const AMOUNT_FIELDS: [&str; 2] = ["price", "limit"];

/// A value with more characters than this is spread over several lines.
const MAX_INLINE_CHARS: usize = 100;

/// A field on one line, such as `price: {input: 2}`.
pub(crate) fn inline_field(name: &str, value: &Value) -> String {
    format!("{name}: {}", inline(value, AMOUNT_FIELDS.contains(&name)))
}

/// A field in block style, without indentation.
pub(crate) fn field_lines(name: &str, value: &Value) -> Vec<String> {
    block_field(name, value, false)
}

fn block_field(name: &str, value: &Value, is_amount: bool) -> Vec<String> {
    let is_amount = is_amount || AMOUNT_FIELDS.contains(&name);
    let name = string(name, false);
    let lines = block(value, is_amount);
    match lines.as_slice() {
        [only] if *only == inline(value, is_amount) => vec![format!("{name}: {only}")],
        _several => {
            [format!("{name}:")].into_iter().chain(lines.iter().map(|line| format!("  {line}"))).collect()
        }
    }
}

fn block(value: &Value, is_amount: bool) -> Vec<String> {
    let line = inline(value, is_amount);
    let item = |item| {
        let lines = block(item, is_amount).into_iter().enumerate();
        lines.map(|(at, line)| format!("{}{line}", if at == 0 { "- " } else { "  " }))
    };
    match value {
        Value::Array(items) if line.len() > MAX_INLINE_CHARS || items.iter().any(Value::is_object) => {
            items.iter().flat_map(item).collect()
        }
        Value::Object(fields) if line.len() > MAX_INLINE_CHARS => {
            fields.iter().flat_map(|(name, value)| block_field(name, value, is_amount)).collect()
        }
        _short => vec![line],
    }
}

fn inline(value: &Value, is_amount: bool) -> String {
    match value {
        Value::String(text) => string(text, is_amount),
        Value::Array(items) => {
            format!("[{}]", items.iter().map(|item| inline(item, is_amount)).collect::<Vec<_>>().join(", "))
        }
        Value::Object(fields) => {
            let field = |(name, value): (&String, &Value)| {
                let is_amount = is_amount || AMOUNT_FIELDS.contains(&name.as_str());
                format!("{}: {}", string(name, false), inline(value, is_amount))
            };
            format!("{{{}}}", fields.iter().map(field).collect::<Vec<_>>().join(", "))
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => value.to_string(),
    }
}

fn string(text: &str, is_amount: bool) -> String {
    let is_word = text.starts_with(|c: char| c.is_ascii_alphabetic())
        && text.chars().all(|c| c.is_ascii_alphanumeric() || "-_./@+".contains(c))
        && !RESERVED.iter().any(|word| text.eq_ignore_ascii_case(word));
    let is_number = is_amount && settings::decimal::dollars(text).is_ok();
    if is_word || is_number { text.to_owned() } else { Value::from(text).to_string() }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn text_stays_text_and_only_amounts_become_numbers() {
        let long = "x".repeat(MAX_INLINE_CHARS);
        let names = ["1.5", "No", "a: b", "a\n- b", "#", ""];
        let value = json!([{"names": names, "limit": "0.5"}, {"price": {"input": "2"}, "a": {"b": long}}]);
        let text = field_lines("all", &value).join("\n");
        assert!(text.contains("limit: 0.5}") && text.contains("- price: {input: 2}\n"), "{text}");
        let read = central_core::yaml::json(&settings::yaml(&text).unwrap()).unwrap();
        assert_eq!(
            read,
            json!({"all": [{"names": names, "limit": 0.5}, {"price": {"input": 2}, "a": {"b": long}}]})
        );
    }
}
