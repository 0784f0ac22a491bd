//! The model name that stands for free-form text, such as another gateway's name with spaces.

use std::borrow::Cow;

/// Longer text has no valid spelling.
const MAX_BYTES: usize = 128;

/// `text` with `+` for a space, `_` for other punctuation that names lack, and `uXXXX` for a character beyond ASCII.
pub fn model_name(text: &str) -> Cow<'_, str> {
    let is_kept = |c: char| {
        c.is_ascii_alphanumeric()
            || c.is_control()
            || matches!(c, '-' | '_' | '.' | ':' | '/' | '@' | '+' | '*')
    };
    if text.len() > MAX_BYTES || text.chars().all(is_kept) {
        return Cow::Borrowed(text);
    }
    let spelled = |c: char| match c {
        ' ' => "+".to_owned(),
        _kept if is_kept(c) => c.to_string(),
        _punctuation if c.is_ascii() => "_".to_owned(),
        _other => format!("u{:x}", u32::from(c)),
    };
    Cow::Owned(text.chars().map(spelled).collect())
}
