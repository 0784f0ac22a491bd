//! Extracts the texts of a call that a tokenizer can count, as the model receives them.
//!
//! Only strings that certainly reach the model as one text are returned: user, assistant and system content,
//! and embedding inputs. Everything else (roles, names, tool calls and results, schemas) is rendered by an unknown
//! template, so it is bounded by its size in bytes.

use std::borrow::Cow;

use json::IndexedJson;
use json::index::{JsonKind, Value};

use super::scan::unique_fields;
use crate::ClientApi;
use crate::view::{self, PartKind};

/// The model input of a call, split by how it can be counted.
#[derive(Clone, Debug, Default)]
pub struct InputTexts<'a> {
    /// Contents, in order.
    pub contents: Vec<InputText<'a>>,
    /// JSON that an unknown template renders: tool definitions, tool calls and their results.
    pub templated_json: Vec<&'a str>,
    /// Number of tokens given as ids, or estimated for text in base64.
    pub token_ids: usize,
}

/// One countable text.
#[derive(Clone, Debug)]
pub struct InputText<'a> {
    /// The JSON string in the body, including quotes. Never shorter than the text.
    pub raw: &'a str,
}

impl<'a> InputText<'a> {
    /// The unescaped text. `None` if it has an unpaired surrogate.
    pub fn text(&self) -> Option<Cow<'a, str>> {
        json::string::decode(self.raw)
    }
}

/// Extracts the texts of a `POST /v1/chat/completions` body. Ambiguous content is skipped, and so bounded by its bytes.
pub fn chat_texts(json: &IndexedJson) -> InputTexts<'_> {
    let mut texts = InputTexts::default();
    view::visit(ClientApi::Openai, json, |kind, value| match kind {
        PartKind::Text(Some(_author)) => texts.contents.extend(as_text(value)),
        PartKind::Text(None) | PartKind::Structured | PartKind::Tool(_) => {
            texts.templated_json.push(Value::raw(value));
        }
        _other => {}
    });
    texts
}

/// Extracts the texts of any other operation's body.
pub fn input_texts(json: &IndexedJson) -> InputTexts<'_> {
    const INPUT_FIELDS: [&str; 12] = [
        "input",
        "prompt",
        "query",
        "documents",
        "queries",
        "items",
        "text",
        "texts",
        "text_1",
        "text_2",
        "data_1",
        "data_2",
    ];
    if json.get("messages").is_some() && INPUT_FIELDS.iter().all(|name| json.get(name).is_none()) {
        return chat_texts(json);
    }
    let mut texts = InputTexts::default();
    let fields = json.root().and_then(|request| unique_fields(request, INPUT_FIELDS));
    for given in fields.unwrap_or_default().into_iter().flatten() {
        texts.contents.extend(as_text(given));
        given.elements().for_each(|input| texts.input(input));
    }
    texts
}

impl<'a> InputTexts<'a> {
    /// Adds a string, a token id or an array of token ids.
    fn input(&mut self, input: Value<'a>) {
        match input.kind() {
            JsonKind::String => self.contents.extend(as_text(input)),
            JsonKind::Array => self.token_ids += memchr::memchr_iter(b',', input.bytes()).count() + 1,
            JsonKind::Object => self.templated_json.push(input.raw()),
            JsonKind::Number | JsonKind::Bool | JsonKind::Null => self.token_ids += 1,
        }
    }
}

/// The value as a text, if it is a string.
fn as_text(value: Value<'_>) -> Option<InputText<'_>> {
    value.is_string().then(|| InputText { raw: value.raw() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn contents_are_told_unescaped_and_all_else_is_not() {
        let body = r#"{"model":"m","tools":[{"type":"function"}],"messages":[
            {"role":"system","content":"be\nbrief","name":"x"},
            {"role":"user","content":[{"type":"text","text":"look: \u4f60"},{"type":"image_url","image_url":{"url":"u"}}]},
            {"role":"assistant","content":null,"tool_calls":[{"id":"c"}]},
            {"role":"user","content":"\ud800"},{"role":"tool","content":"\n"}]}"#;
        let body = body.into();
        let texts = chat_texts(&body);
        let told: Vec<_> =
            texts.contents.iter().filter_map(|parsed| Some((parsed.text()?, parsed.raw.len()))).collect();
        assert_eq!(
            told,
            [("be\nbrief".into(), 11), ("look: 你".into(), 14)],
            "half a character is left to its bytes"
        );
        assert_eq!(texts.templated_json, [r#"[{"type":"function"}]"#, r#"[{"id":"c"}]"#, r#""\n""#]);
        assert!(matches!(
            chat_texts(&r#"{"messages":[{"role":"user","content":"plain"}]}"#.into()).contents[0].text(),
            Some(Cow::Borrowed(_))
        ));
        assert!(chat_texts(&"{".into()).contents.is_empty());
    }

    #[test]
    fn inputs_are_texts_or_numbers() {
        let count = |body: &str| {
            let body = body.to_owned().into();
            let texts = input_texts(&body);
            (
                texts.contents.iter().map(|parsed| parsed.text().unwrap().into_owned()).collect::<Vec<_>>(),
                texts.token_ids,
            )
        };
        assert_eq!(count(r#"{"input":"one"}"#), (vec!["one".to_owned()], 0));
        assert_eq!(count(r#"{"input":["a","b"]}"#), (vec!["a".to_owned(), "b".to_owned()], 0));
        assert_eq!(count(r#"{"input":[1,2,3]}"#), (vec![], 3));
        assert_eq!(count(r#"{"input":[[1,2],[3]]}"#), (vec![], 3));
    }
}
