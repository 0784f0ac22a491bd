//! Makes untrusted text safe to show: it cannot move the cursor, start a line or reorder the text around it.

use std::borrow::Cow;

/// Replaces control characters, line separators and bidirectional controls with JSON escapes, such as `\n` and
/// `\u001b`. JSON text therefore keeps its meaning, apart from whitespace.
pub fn escape_controls(text: &str) -> Cow<'_, str> {
    if !text.contains(is_control) {
        return Cow::Borrowed(text);
    }
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        match character {
            '\n' => escaped.push_str("\\n"),
            '\r' => escaped.push_str("\\r"),
            '\t' => escaped.push_str("\\t"),
            other if is_control(other) => escaped.push_str(&format!("\\u{:04x}", u32::from(other))),
            other => escaped.push(other),
        }
    }
    Cow::Owned(escaped)
}

/// Unicode's categories Cc, Zl and Zp, and the property `Bidi_Control`.
fn is_control(character: char) -> bool {
    character.is_control()
        || matches!(
            character,
            '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}'
        )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn controls_are_escaped_and_other_text_stays() {
        assert_eq!(escape_controls("a\u{1b}[31m\r\n\tb"), r"a\u001b[31m\r\n\tb");
        assert_eq!(
            escape_controls("\u{7f}\u{9b}\u{202e}\u{2066}\u{2028}"),
            r"\u007f\u009b\u202e\u2066\u2028"
        );
        assert_eq!(escape_controls("Müller 東京 שלום C:\\new"), "Müller 東京 שלום C:\\new");
    }
}
