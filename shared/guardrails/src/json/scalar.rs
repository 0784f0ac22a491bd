//! Masks JSON numbers so that the text stays valid. `true`, `false` and `null` are not scanned.

use crate::buffer::{Released, ScanBuffer};

pub(super) const LITERALS: [&str; 3] = ["true", "false", "null"];

/// The output so far of a number that is too long to hold back. Its start may have been released, so it cannot become
/// a string, and is cut off at its first masked value.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum LongNumber {
    NeedsDigit,
    EndsWithDigit,
    CutOff,
}

impl LongNumber {
    pub(super) fn write(&mut self, released: &Released<'_>, out: &mut String) {
        *self = match (*self, released) {
            (Self::CutOff, _) | (Self::EndsWithDigit, Released::Replacement(_)) => Self::CutOff,
            (Self::NeedsDigit, Released::Replacement(_)) => {
                out.push('0');
                Self::CutOff
            }
            (Self::NeedsDigit | Self::EndsWithDigit, Released::Text(_, text)) => {
                out.push_str(text);
                if text.ends_with(|c: char| c.is_ascii_digit()) {
                    Self::EndsWithDigit
                } else {
                    Self::NeedsDigit
                }
            }
        };
    }
}

pub(super) const fn is_number_char(c: char) -> bool {
    matches!(c, '0'..='9' | '-' | '+' | '.' | 'e' | 'E')
}

/// Whether `scalar` and `next` together can begin a number or a literal.
pub(super) fn continues(scalar: &str, next: char) -> bool {
    if matches!(scalar.chars().next().unwrap_or(next), '0'..='9' | '-') {
        return is_number_char(next) && !scalar.ends_with(char::is_whitespace);
    }
    LITERALS.iter().any(|literal| literal.strip_prefix(scalar).is_some_and(|rest| rest.starts_with(next)))
}

/// Scans a complete scalar with the whitespace after it, and appends the result to `out`.
pub(super) fn scan(scalar: &str, buffer: &mut ScanBuffer, out: &mut String) {
    let token = scalar.trim_end();
    if LITERALS.contains(&token) {
        return out.push_str(scalar);
    }
    let start = out.len();
    let mut is_masked = false;
    buffer.append(token);
    buffer.end_text(|released| {
        is_masked |= matches!(released, Released::Replacement(_));
        out.push_str(released.as_str());
    });
    if is_masked && let Some(number) = buffer.set().number_placeholder(token) {
        out.replace_range(start.., &number);
    } else if is_masked {
        out.insert(start, '"');
        out.push('"');
    }
    if !buffer.is_blocked() {
        out.push_str(scalar.strip_prefix(token).unwrap_or_default());
    }
}
