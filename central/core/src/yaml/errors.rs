//! Parsing and export of `errors`.

use serde_json::{Map, Value, json};
use settings::{FieldReader, SettingValue, text, whole};
use wire::catalog::errors::{
    ErrorMeaning, ErrorPattern, ErrorPatterns, MAX_PATTERNS, MAX_PHRASE_BYTES, MAX_PHRASES,
};

pub(super) fn read(fields: &mut FieldReader<'_, '_>) -> Option<ErrorPatterns> {
    let patterns = fields.mappings("errors", pattern)?;
    if patterns.len() > MAX_PATTERNS {
        fields.invalid("errors", format!("has {} patterns; keep at most {MAX_PATTERNS}", patterns.len()));
        return None;
    }
    Some(ErrorPatterns(patterns))
}

fn pattern(fields: &mut FieldReader<'_, '_>) -> Option<ErrorPattern> {
    let (status, code) = (fields.optional("status", status), fields.optional("code", phrase));
    let (message, means) = (fields.list("message", phrase), fields.required("means", meaning));
    let pattern =
        ErrorPattern { status: status?, code: code?, message: message?.unwrap_or_default(), means: means? };
    if pattern.message.len() > MAX_PHRASES {
        fields.invalid("message", format!("has too many phrases; keep at most {MAX_PHRASES}"));
    }
    if pattern.status.is_none() && pattern.code.is_none() && pattern.message.is_empty() {
        fields.missing("message", "the pattern would match every error; add `status`, `code` or `message`");
    }
    Some(pattern)
}

fn status(value: &SettingValue) -> Result<u16, String> {
    match whole(value)? {
        status @ 400..=599 => Ok(status),
        other => Err(format!("{other} is not an error status; write one from 400 to 599")),
    }
}

fn phrase(value: &SettingValue) -> Result<String, String> {
    match text(value)? {
        blank if blank.trim().is_empty() => Err("is empty; write words of the upstream's error".to_owned()),
        long if long.len() > MAX_PHRASE_BYTES => {
            Err(format!("is longer than {MAX_PHRASE_BYTES} bytes; keep its distinctive words"))
        }
        phrase => Ok(phrase),
    }
}

fn meaning(value: &SettingValue) -> Result<ErrorMeaning, String> {
    let name = text(value)?;
    ErrorMeaning::ALL.iter().copied().find(|meaning| meaning.as_str() == name).ok_or_else(|| {
        let known: Vec<_> = ErrorMeaning::ALL.iter().map(|meaning| meaning.as_str()).collect();
        format!("{name:?} is not a meaning; write one of {}", known.join(", "))
    })
}

pub(super) fn to_json(errors: &ErrorPatterns) -> Value {
    let pattern = |pattern: &ErrorPattern| {
        let fields = [
            ("status", json!(pattern.status)),
            ("code", json!(pattern.code)),
            ("message", json!((!pattern.message.is_empty()).then_some(&pattern.message))),
            ("means", json!(pattern.means.as_str())),
        ];
        let given = fields.into_iter().filter(|(_name, value)| !value.is_null());
        given.map(|(name, value)| (name.to_owned(), value)).collect::<Map<_, _>>()
    };
    if errors.0.is_empty() { Value::Null } else { errors.0.iter().map(pattern).collect() }
}
