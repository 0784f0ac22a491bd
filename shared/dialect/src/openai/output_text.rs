//! Extracts the text that the model generated from stream events.

use json::Cursor;
use json::framing::sse::data_lines;

use super::fields::for_each_field;

/// The JSON values that hold the text of one choice in a chunk.
#[derive(Default)]
struct ChoiceTexts<'a> {
    /// Set by the legacy completions API, which has no delta.
    text: Option<&'a [u8]>,
    has_delta: bool,
    /// Compatible servers give reasoning under one of two names, or the same under both.
    reasoning_content: Option<&'a [u8]>,
    reasoning: Option<&'a [u8]>,
    content: Option<&'a [u8]>,
    refusal: Option<&'a [u8]>,
    tool_calls: Option<&'a [u8]>,
}

/// Passes each generated text in complete `events` to `take`, in order: content, reasoning and tool calls. An event is
/// read as far as it is valid.
pub fn for_each_output_text(events: &[u8], mut take: impl FnMut(&str)) {
    for line in data_lines(events) {
        read_chunk(line, &mut take);
    }
}

fn read_chunk(chunk: &[u8], take: &mut dyn FnMut(&str)) -> Option<()> {
    // The ids before the choices are most of a chunk. The first bracket after its own is at the top level.
    let (ids, list) = chunk.split_at(1 + memchr::memchr2(b'[', b'{', chunk.get(1..)?)?);
    if ids.starts_with(b"{") && ids.ends_with(b",\"choices\":") {
        return read_choices(&mut Cursor::new(list), list, take);
    }
    for_each_field(&mut Cursor::new(chunk), chunk, &mut |cursor, name| match name {
        b"choices" => read_choices(cursor, chunk, take),
        _other => cursor.skip_value().map(drop),
    })
}

fn read_choices(cursor: &mut Cursor<'_>, text: &[u8], take: &mut dyn FnMut(&str)) -> Option<()> {
    cursor.elements(|cursor| {
        ChoiceTexts::read(cursor, text)?.pass(take);
        Some(())
    })
}

impl<'a> ChoiceTexts<'a> {
    fn read(cursor: &mut Cursor<'_>, chunk: &'a [u8]) -> Option<Self> {
        let mut texts = Self::default();
        for_each_field(cursor, chunk, &mut |cursor, name| {
            if name == b"delta" {
                texts.has_delta = cursor.peek()? == b'{';
                return texts.read_delta(cursor, chunk);
            }
            let value = chunk.get(cursor.skip_value()?);
            if name == b"text" {
                texts.text = value;
            }
            Some(())
        })?;
        Some(texts)
    }

    fn read_delta(&mut self, cursor: &mut Cursor<'_>, chunk: &'a [u8]) -> Option<()> {
        for_each_field(cursor, chunk, &mut |cursor, name| {
            let value = chunk.get(cursor.skip_value()?).filter(|value| *value != b"null");
            match name {
                b"content" => self.content = value,
                b"reasoning_content" => self.reasoning_content = value,
                b"reasoning" => self.reasoning = value,
                b"refusal" => self.refusal = value,
                b"tool_calls" => self.tool_calls = value,
                _other => {}
            }
            Some(())
        })
    }

    fn pass(&self, take: &mut dyn FnMut(&str)) {
        let text = self.text.filter(|_text| !self.has_delta);
        let reasoning = self.reasoning_content.or(self.reasoning);
        pass_strings(&[text, reasoning, self.content, self.refusal], take);
        if let Some(calls) = self.tool_calls {
            Cursor::new(calls).elements(|cursor| read_tool_call(cursor, calls, take));
        }
    }
}

/// Passes the fragments of a tool call's name and arguments to `take`.
fn read_tool_call(cursor: &mut Cursor<'_>, calls: &[u8], take: &mut dyn FnMut(&str)) -> Option<()> {
    let mut name = None;
    let mut arguments = None;
    for_each_field(cursor, calls, &mut |cursor, outer| {
        for_each_field(cursor, calls, &mut |cursor, inner| {
            let value = calls.get(cursor.skip_value()?);
            match (outer, inner) {
                (b"function", b"name") => name = value,
                (b"function", b"arguments") => arguments = value,
                _other => {}
            }
            Some(())
        })
    })?;
    pass_strings(&[name, arguments], take);
    Some(())
}

fn pass_strings(values: &[Option<&[u8]>], take: &mut dyn FnMut(&str)) {
    for value in values.iter().flatten() {
        if let Some(text) = str::from_utf8(value).ok().and_then(json::string::decode) {
            take(&text);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_choices_at_the_top_level_count() {
        for before in [r#""id":"a""#, r#""id":"[{""#, r#""x":{"a":1,"choices":[{"text":"no"}]}"#] {
            let event = format!(r#"data: {{{before},"choices":[{{"text":"A"}}]}}"#);
            let mut all = String::new();
            for_each_output_text(event.as_bytes(), |text| all.push_str(text));
            assert_eq!(all, "A", "{event}");
        }
    }

    #[test]
    fn texts_come_in_order_whatever_they_are_for() {
        let events = concat!(
            ": comment\n\n",
            "data: {\"choices\":[{\"index\":0,\"delta\":{\"role\":\"assistant\",\"content\":\"A\\n\"}}]}\n\n",
            "data: {\"choices\":[{\"delta\":{\"reasoning_content\":\"B\",\"reasoning\":\"B\"}},{\"delta\":{\"content\":\"C\"}}]}\r\n\r\n",
            "data: {\"choices\":[{\"delta\":{\"tool_calls\":[{\"index\":0,\"function\":{\"name\":\"f\",\"arguments\":\"{}\"}}]}}]}\n\n",
            "data: {\"choices\":[{\"delta\":{\"content\":null},\"finish_reason\":\"stop\"}]}\n\n",
            "data: {\"choices\":[],\"usage\":{}}\n\n",
            "data: [DONE]\n\n",
        );
        let mut texts = Vec::new();
        for_each_output_text(events.as_bytes(), |text| texts.push(text.to_owned()));
        assert_eq!(texts, ["A\n", "B", "C", "f", "{}"]);
        for_each_output_text(b"data: nonsense\n\n", |text| panic!("{text}"));
        for_each_output_text(b"", |text| panic!("{text}"));
    }
}
