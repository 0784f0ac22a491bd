//! Parses YAML into a value tree.

use std::fmt;
use std::ops::Range;

use base::base64;
use serde::de::{Deserialize, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_saphyr::{Location, Spanned, Tagged};

use crate::{FieldKey, SettingValue, SourcePosition, SyntaxError, ValueKind, redact};

/// Maximum nesting depth. Valid configuration needs five levels.
const MAX_DEPTH: usize = 32;

/// Maximum values in a file of up to 6 MB, including those that aliases repeat.
const MAX_VALUES: usize = 2_000_000;

/// A small file may have this many values and [`VALUES_PER_BYTE`], so that its cost follows its size.
const MIN_VALUES: usize = 50_000;
const VALUES_PER_BYTE: usize = 10;

/// A larger file may have one value per this many bytes, so that aliases cannot multiply its size.
const BYTES_PER_VALUE: usize = 3;

/// Maximum total size of the scalars in a small file, including those that aliases repeat.
const MAX_TEXT_BYTES: usize = 64 * 1024 * 1024;

/// The types that YAML itself defines, after `!!`.
const CORE_TAGS: [&str; 7] = ["str", "int", "float", "bool", "null", "binary", "timestamp"];

/// Parses a file of one YAML document.
///
/// # Errors
/// [`SyntaxError`] if it is not well-formed, or has several documents.
pub fn yaml(text: &str) -> Result<SettingValue, SyntaxError> {
    let mut documents = yaml_documents(text)?.into_iter();
    let empty = SettingValue { at: SourcePosition { line: 1, column: 1 }, kind: ValueKind::Null };
    match (documents.next(), documents.next()) {
        (first, None) => Ok(first.unwrap_or(empty)),
        (_first, Some(second)) => Err(SyntaxError {
            at: second.at,
            message: "this file takes one YAML document; remove `---`".to_owned(),
        }),
    }
}

/// Parses the documents of a YAML file, except the empty ones.
///
/// # Errors
/// [`SyntaxError`] if any is not well-formed.
pub fn yaml_documents(text: &str) -> Result<Vec<SettingValue>, SyntaxError> {
    let by_size = text.len().saturating_mul(VALUES_PER_BYTE).saturating_add(MIN_VALUES);
    parse_bounded(text, by_size.min(MAX_VALUES).max(text.len() / BYTES_PER_VALUE))
}

fn parse_bounded(text: &str, max_values: usize) -> Result<Vec<SettingValue>, SyntaxError> {
    let text = text.trim_start_matches('\u{feff}');
    if text.trim().is_empty() {
        return Ok(Vec::new());
    }
    let options = serde_saphyr::options! {
        with_snippet: false,
        strict_booleans: true,
        budget: serde_saphyr::budget! { max_depth: MAX_DEPTH, max_nodes: max_values, max_documents: max_values, max_events: 2 * max_values, max_total_scalar_bytes: MAX_TEXT_BYTES.max(text.len()) },
    };
    match serde_saphyr::from_str_multiple_with_options::<YamlNode, Vec<_>>(text, options) {
        Ok(documents) => Ok(documents.into_iter().map(|raw| to_value(raw.into(), text)).collect()),
        Err(error) => {
            let at = error.location().map(to_position).unwrap_or(SourcePosition { line: 1, column: 1 });
            let message = redact(&error_message(&error.to_string(), max_values)) + template_hint(text, at);
            Err(SyntaxError { at, message })
        }
    }
}

/// Braces open a mapping in YAML, so an unquoted reference can be a syntax error.
fn template_hint(text: &str, at: SourcePosition) -> &'static str {
    let line = usize::try_from(at.line.saturating_sub(1)).ok().and_then(|index| text.lines().nth(index));
    match line.unwrap_or_default() {
        line if line.contains(": {{") || line.contains("${{") => {
            "; render the template first, or write {env: NAME}"
        }
        line if line.contains(" ${") => "; inside {…} or […], write \"${NAME}\" in quotes, or {env: NAME}",
        _other => "",
    }
}

fn error_message(error: &str, max_values: usize) -> String {
    match first_line(error) {
        line if line.starts_with("budget breached: Depth") => {
            format!("values nest deeper than {MAX_DEPTH} levels; flatten them")
        }
        line if line.starts_with("budget breached") => {
            format!("more values or aliases than a file may have ({max_values} values); split the file")
        }
        // Cut the advice about parser options, which an operator cannot set.
        line => {
            let what = line.split_once(", set DuplicateKeyPolicy").map_or(line, |(what, _option)| what);
            format!("not well-formed YAML: {what}")
        }
    }
}

/// The first line of a message, without the position, which is printed separately.
fn first_line(what: &str) -> &str {
    let line = what.lines().next().unwrap_or(what);
    line.split_once(" at line ").map_or(line, |(before, _position)| before)
}

fn to_position(location: Location) -> SourcePosition {
    let narrow = |number: u64| u32::try_from(number).unwrap_or(u32::MAX);
    SourcePosition { line: narrow(location.line()), column: narrow(location.column()) }
}

/// A value with its location and tag.
type YamlNode = Spanned<Tagged<RawYaml>>;

/// A value as the YAML parser yields it.
enum RawYaml {
    Null,
    Bool(bool),
    Number(String),
    Text(String),
    /// Text that is to be taken from the source, because the parser read it as another type.
    Verbatim,
    List(Vec<PositionedYaml>),
    Map(Vec<(FieldKey, PositionedYaml)>),
}

/// A value with only the needed parts of its location. It uses a fraction of the memory of a `Spanned`.
struct PositionedYaml {
    at: SourcePosition,
    /// The byte range that defines the value.
    written: Range<u32>,
    raw: RawYaml,
}

impl From<YamlNode> for PositionedYaml {
    fn from(spanned: YamlNode) -> Self {
        let written = bytes_of(spanned.defined).unwrap_or_default();
        let at = to_position(spanned.referenced);
        let Tagged(raw, tag) = spanned.value;
        let is_scalar = !matches!(raw, RawYaml::List(_) | RawYaml::Map(_));
        // The parser knows these tags only with two exclamation marks.
        let raw = match (tag.as_deref(), raw) {
            (Some("!str"), RawYaml::Null | RawYaml::Bool(_) | RawYaml::Number(_)) => RawYaml::Verbatim,
            (Some("!binary"), RawYaml::Text(text)) => RawYaml::Text(decode_binary(&text).unwrap_or(text)),
            (_other, raw) => raw,
        };
        let node = Self { at, written, raw };
        match tag.as_deref().and_then(application_tag).filter(|_tag| is_scalar) {
            None => node,
            Some(tag) => {
                let key = FieldKey { at, name: format!("!{tag}"), is_blank: false };
                Self { at, written: 0..0, raw: RawYaml::Map(vec![(key, node)]) }
            }
        }
    }
}

fn decode_binary(base64: &str) -> Option<String> {
    String::from_utf8(base64::decode(base64.split_whitespace().collect::<String>()).ok()?).ok()
}

/// The name of a tag that the parser does not interpret.
fn application_tag(tag: &str) -> Option<&str> {
    let name = tag.trim_prefix("tag:yaml.org,2002:").trim_start_matches('!');
    (!name.is_empty() && !CORE_TAGS.contains(&name)).then_some(name)
}

fn bytes_of(location: Location) -> Option<Range<u32>> {
    let span = location.span();
    let start = u32::try_from(span.byte_offset()?).ok()?;
    Some(start..start.checked_add(u32::try_from(span.byte_len()?).ok()?)?)
}

fn to_value(positioned: PositionedYaml, text: &str) -> SettingValue {
    let kind = match positioned.raw {
        RawYaml::Null => ValueKind::Null,
        RawYaml::Bool(value) => ValueKind::Bool(value),
        RawYaml::Number(fallback) => {
            ValueKind::Number(written(positioned.written, text).map_or(fallback, str::to_owned))
        }
        RawYaml::Text(value) => ValueKind::Text(value),
        RawYaml::Verbatim => {
            ValueKind::Text(written(positioned.written, text).unwrap_or_default().to_owned())
        }
        RawYaml::List(items) => ValueKind::List(items.into_iter().map(|item| to_value(item, text)).collect()),
        RawYaml::Map(fields) => {
            let field = |(key, value): (FieldKey, PositionedYaml)| {
                let is_blank = matches!(value.raw, RawYaml::Null)
                    && !matches!(written(value.written.clone(), text), Some("null" | "Null" | "NULL" | "~"));
                (FieldKey { is_blank, ..key }, to_value(value, text))
            };
            let mut fields: Vec<_> = fields.into_iter().map(field).collect();
            fields.shrink_to_fit();
            ValueKind::Map(fields)
        }
    };
    SettingValue { at: positioned.at, kind }
}

/// The value's source text.
fn written(bytes: Range<u32>, text: &str) -> Option<&str> {
    let bytes = usize::try_from(bytes.start).ok()?..usize::try_from(bytes.end).ok()?;
    text.get(bytes).map(str::trim).filter(|written| !written.is_empty())
}

impl<'de> Deserialize<'de> for RawYaml {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(RawVisitor)
    }
}

/// The serde visitor that builds the value tree from any YAML value.
struct RawVisitor;

impl<'de> Visitor<'de> for RawVisitor {
    type Value = RawYaml;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value")
    }

    fn visit_unit<E>(self) -> Result<RawYaml, E> {
        Ok(RawYaml::Null)
    }

    fn visit_none<E>(self) -> Result<RawYaml, E> {
        Ok(RawYaml::Null)
    }

    fn visit_some<D: Deserializer<'de>>(self, deserializer: D) -> Result<RawYaml, D::Error> {
        RawYaml::deserialize(deserializer)
    }

    fn visit_bool<E>(self, value: bool) -> Result<RawYaml, E> {
        Ok(RawYaml::Bool(value))
    }

    fn visit_i64<E>(self, value: i64) -> Result<RawYaml, E> {
        Ok(RawYaml::Number(value.to_string()))
    }

    fn visit_u64<E>(self, value: u64) -> Result<RawYaml, E> {
        Ok(RawYaml::Number(value.to_string()))
    }

    fn visit_i128<E>(self, value: i128) -> Result<RawYaml, E> {
        Ok(RawYaml::Number(value.to_string()))
    }

    fn visit_u128<E>(self, value: u128) -> Result<RawYaml, E> {
        Ok(RawYaml::Number(value.to_string()))
    }

    fn visit_f64<E>(self, value: f64) -> Result<RawYaml, E> {
        Ok(RawYaml::Number(value.to_string()))
    }

    fn visit_str<E>(self, value: &str) -> Result<RawYaml, E> {
        Ok(RawYaml::Text(value.to_owned()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<RawYaml, A::Error> {
        let mut items = Vec::new();
        while let Some(item) = seq.next_element::<YamlNode>()? {
            items.push(item.into());
        }
        Ok(RawYaml::List(items))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<RawYaml, A::Error> {
        let mut fields = Vec::new();
        while let Some((key, value)) = map.next_entry::<Spanned<String>, YamlNode>()? {
            let key = FieldKey { at: to_position(key.referenced), name: key.value, is_blank: false };
            fields.push((key, value.into()));
        }
        Ok(RawYaml::Map(fields))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_keep_their_digits_and_values_their_places() {
        let text = "a:\n  - 0.1500000000000000055\n  - \"0.15\"\nb: &x 12\nc: *x\n";
        let value = yaml(text).unwrap();
        let ValueKind::Map(fields) = &value.kind else { panic!("{value:?}") };
        let ValueKind::List(items) = &fields[0].1.kind else { panic!("{value:?}") };
        assert_eq!(items[0].kind, ValueKind::Number("0.1500000000000000055".into()));
        assert_eq!(items[0].at, SourcePosition { line: 2, column: 5 });
        assert_eq!(items[1].kind, ValueKind::Text("0.15".into()));
        assert_eq!(fields[2].1.kind, ValueKind::Number("12".into()));
        assert_eq!(fields[2].1.at.line, 5);
        assert_eq!(value.position_of("a[1].nothing"), SourcePosition { line: 3, column: 5 });
    }

    #[test]
    fn integers_of_any_width_keep_their_digits() {
        let wide = ["18446744073709551616", "-9223372036854775809", "0xFFFFFFFFFFFFFFFFFF", &"9".repeat(50)];
        for written in wide {
            assert_eq!(yaml(written).unwrap().kind, ValueKind::Number(written.into()));
        }
    }

    #[test]
    fn the_tag_of_text_may_have_one_exclamation_mark() {
        for (written, text) in [("true", "true"), ("null", "null"), ("1.50", "1.50"), ("'a b'", "a b")] {
            for tag in ["!str", "!!str"] {
                assert_eq!(yaml(&format!("{tag} {written}")).unwrap().kind, ValueKind::Text(text.into()));
            }
        }
    }

    #[test]
    fn the_tag_of_base64_may_have_one_exclamation_mark() {
        for written in ["!binary aGk=", "!!binary aGk=", "!binary |\n  aG\n  k=\n"] {
            assert_eq!(yaml(written).unwrap().kind, ValueKind::Text("hi".into()), "{written}");
        }
    }

    #[test]
    fn broken_yaml_says_where() {
        let broken = yaml("a: [1, 2\nb: 3\n").unwrap_err();
        assert!(broken.at.line >= 1 && broken.message.starts_with("not well-formed YAML: "), "{broken:?}");
        let twice = yaml("a: 1\na: 2\n").unwrap_err();
        assert_eq!(
            (twice.at.line, twice.message.as_str()),
            (2, "not well-formed YAML: duplicate mapping key: a")
        );
        let deep = format!("a: {}{}", "[".repeat(10_000), "]".repeat(10_000));
        assert!(yaml(&deep).is_err());
    }

    #[test]
    fn aliases_do_not_multiply_values_beyond_what_a_file_may_have() {
        let keys = "- {name: k, tenant: t, app: a, secret: s}\n".repeat(100);
        assert!(parse_bounded(&keys, 1_000).is_ok());
        let many = parse_bounded(&keys, 800).unwrap_err();
        assert!(many.message.ends_with("split the file"), "{many:?}");
        let mut bomb = "- &a0 [x, x, x, x, x, x, x, x, x, x]\n".to_owned();
        for level in 1..10 {
            let again = format!("*a{}, ", level - 1).repeat(10);
            bomb.push_str(&format!("- &a{level} [{again}]\n"));
        }
        let bombed = parse_bounded(&bomb, 1_000).unwrap_err();
        assert!(bombed.message.ends_with("split the file"), "{bombed:?}");
        let allowed = MIN_VALUES + bomb.len() * VALUES_PER_BYTE;
        assert!(yaml(&bomb).unwrap_err().message.contains(&format!("({allowed} values)")));
    }
}
