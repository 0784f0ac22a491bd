//! A custom tool as a function with one text parameter.

use serde_json::{Value, json};

/// The parameters of the function.
pub(in crate::openai::responses) fn schema() -> Value {
    let input = json!({"type": "string", "description": "The tool's whole input, as raw text."});
    json!({"type": "object", "properties": {"input": input}, "required": ["input"]})
}

/// The function's description: the tool's own, and the grammar in its `format`.
pub(in crate::openai::responses) fn description(
    own: Option<String>,
    format: Option<&Value>,
) -> Option<String> {
    let field = |name| format?.get(name)?.as_str();
    let grammar = field("definition").map(|definition| {
        format!("`input` must match this {} grammar:\n{definition}", field("syntax").unwrap_or("lark"))
    });
    own.into_iter().chain(grammar).reduce(|own, grammar| format!("{own}\n\n{grammar}"))
}

/// The function arguments that stand for `input`.
pub(in crate::openai::responses) fn arguments(input: &str) -> String {
    json!({"input": input}).to_string()
}

/// The input in a model's arguments. Models sometimes rename the parameter, or write the text without JSON.
pub(in crate::openai::responses) fn input(arguments: &str) -> String {
    let mut streamed = InputDecoder::default();
    match (streamed.decode(arguments), arguments.parse()) {
        (text, _) if streamed.offset.is_some() => text,
        (_, Ok(Value::String(text))) => text,
        (_, Ok(Value::Object(fields))) => {
            let only = fields.values().next().filter(|_value| fields.len() == 1);
            match fields.get("input").or(only) {
                Some(Value::String(text)) => text.clone(),
                None if fields.is_empty() => String::new(),
                Some(_) | None => arguments.to_owned(),
            }
        }
        (_, Ok(_) | Err(_)) => arguments.to_owned(),
    }
}

/// Decodes the input while the arguments arrive, if they begin with it.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::openai::responses) struct InputDecoder {
    /// The position in the arguments up to which the string is decoded; `None` before its opening quote.
    offset: Option<usize>,
}

impl InputDecoder {
    /// Whether the input has begun, so that [`Self::decode`] yields all of it.
    pub(in crate::openai::responses) const fn has_begun(self) -> bool {
        self.offset.is_some()
    }

    /// Takes all `arguments` so far, and returns the text that is new. An incomplete escape waits for its rest.
    pub(in crate::openai::responses) fn decode(&mut self, arguments: &str) -> String {
        self.offset = self.offset.or_else(|| string_start(arguments));
        let Some(mut rest) = self.offset.and_then(|offset| arguments.get(offset..)) else {
            return String::new();
        };
        let mut text = String::new();
        loop {
            let (plain, more) = rest.split_at(rest.find(['"', '\\']).unwrap_or(rest.len()));
            text.push_str(plain);
            rest = more;
            let Some((character, after)) = unescape(rest) else { break };
            text.push(character);
            rest = after;
        }
        self.offset = Some(arguments.len() - rest.len());
        text
    }
}

/// The position after `{"input":"`, which must be within the first 64 bytes.
fn string_start(arguments: &str) -> Option<usize> {
    let start = arguments.as_bytes().get(..64).unwrap_or(arguments.as_bytes());
    let tokens: [&[u8]; 4] = [b"{", b"\"input\"", b":", b"\""];
    let rest =
        tokens.into_iter().try_fold(start, |rest, token| rest.trim_ascii_start().strip_prefix(token))?;
    Some(start.len() - rest.len())
}

/// Decodes the escape that `text` begins with. An invalid one stands for its own characters.
fn unescape(text: &str) -> Option<(char, &str)> {
    let after = text.strip_prefix('\\')?;
    let length = match after.as_bytes() {
        [b'u', b'd' | b'D', b'8' | b'9' | b'a' | b'b' | b'A' | b'B', ..] => 12,
        [b'u', ..] => 6,
        _short => 2,
    };
    if text.len() < length {
        return None;
    }
    let decoded = text.split_at_checked(length).and_then(|(escape, rest)| {
        Some((serde_json::from_str::<char>(&format!("\"{escape}\"")).ok()?, rest))
    });
    decoded.or(Some(('\\', after)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_input_is_decoded_wherever_the_arguments_are_split() {
        let arguments = r#" { "input": "a\n\"é\\ \u00e9\ud83d\ude00 \d", "more": "b"}"#;
        let mut decoder = InputDecoder::default();
        let text: String = (0..=arguments.len())
            .filter_map(|end| arguments.get(..end))
            .map(|so_far| decoder.decode(so_far))
            .collect();
        assert_eq!([text, input(arguments)], ["a\n\"é\\ é😀 \\d"; 2]);
    }

    #[test]
    fn arguments_of_another_shape_still_give_the_text() {
        for (arguments, text) in [
            (r#"{"patch":"a"}"#, "a"),
            (r#"{"why":1,"input":"a"}"#, "a"),
            (r#""a""#, "a"),
            ("*** Begin", "*** Begin"),
            (r#"{"input":"cut"#, "cut"),
            ("{}", ""),
        ] {
            assert_eq!(input(arguments), text);
        }
    }
}
