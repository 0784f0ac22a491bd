//! Detects phone numbers: international ones by their country code and length, and national ones by their punctuation.
//!
//! A national number without separators, or a North American one with spaces alone, is not detected. It cannot be told
//! from an id, a Unix time or a row of a table.

use super::{
    Definition, HYPHENS, MAX_NUMBER_BYTES, SPACES, digits, group_ends, leading_number, may_precede_number,
};

/// The digits of an international number with its country code. E.164 sets the maximum. Shorter numbers than the
/// minimum exist, but most such texts are signed integers.
const MIN_DIGITS: usize = 9;
const MAX_DIGITS: usize = 15;

pub(super) const DEFINITION: Definition = Definition {
    pattern,
    max_bytes: MAX_NUMBER_BYTES,
    may_follow: may_precede_number,
    validate,
    context_len: |_value| 0,
};

fn pattern() -> String {
    let gap = format!("[{SPACES}{HYPHENS}]");
    let hyphen = format!("[{HYPHENS}]");
    let forms = [
        // International.
        format!(r"\+[1-9](?:(?:{gap}|\.|{gap}?\(|\){gap}?)?\d){{8,16}}"),
        // North American.
        format!(r"(?:1{gap}?)?\([1-9]\d\d\){gap}?\d{{3}}{gap}\d{{4}}"),
        format!(r"(?:(?:00)?1{gap})?[1-9]\d\d{hyphen}\d{{3}}{hyphen}\d{{4}}"),
        r"(?:1\.)?[2-9]\d\d\.\d{3}\.\d{4}".to_owned(),
        // With the trunk prefix 0.
        format!(r"(?:\(0[1-9]\d{{0,3}}\){gap}?|0[1-9]\d{{1,3}}{gap})[1-9]\d{{2,3}}{gap}?\d{{3,4}}"),
        r"0[1-9](?:\.\d\d){4}".to_owned(),
    ];
    format!(r"(?:{})(?:(?:[xX]|ext\.?)\d{{1,6}})?\b", forms.join("|"))
}

fn validate(text: &str) -> Option<usize> {
    let number = text.split(char::is_alphabetic).next()?;
    let end = if number.starts_with('+') {
        validate_international(number)?
    } else {
        (10..=11).contains(&digits(number.trim_start_matches("00")).count()).then_some(number.len())?
    };
    // An extension belongs to the number.
    Some(if end == number.len() { text.len() } else { end })
}

/// Another number may follow after a space, so the match is cut to the last group that the country's lengths allow.
fn validate_international(text: &str) -> Option<usize> {
    let (_, first_group) = group_ends(text).next()?;
    let (code_digits, (fewest, most)) = (1..=first_group.min(3))
        .find_map(|count| Some((count, national_digits(leading_number(text, count))?)))?;
    // A number may be written with its trunk prefix, as in `+44 (0)20 …`.
    let skipped = code_digits + usize::from(digits(text).nth(code_digits) == Some(0));
    let lengths = MIN_DIGITS.max(skipped + fewest)..=MAX_DIGITS.min(skipped + most);
    let (end, _) = group_ends(text).filter(|(_, count)| lengths.contains(count)).last()?;
    let is_decimal = text.get(..end)?.matches('.').count() == 1;
    // No North American area code begins with 0 or 1.
    let has_bad_area_code = (10..=11).contains(&leading_number(text, 2));
    (!is_decimal && !has_bad_area_code).then_some(end)
}

/// The fewest and most digits after a country code, from the fixed-line and mobile numbers in libphonenumber 9.0.46.
/// Countries with similar ranges share a wider one.
const fn national_digits(country_code: u32) -> Option<(usize, usize)> {
    Some(match country_code {
        1 | 7 | 30 | 58 | 90 | 91 => (10, 10),
        52 | 54 | 55 => (10, 11),
        33 | 34 | 41 | 56 | 93 | 94 => (9, 9),
        31 | 44 | 61 | 81 | 84 | 92 => (9, 11),
        45 | 47 | 65 => (8, 8),
        20 | 32 | 36 | 51 | 57 | 60 | 64 | 66 => (8, 10),
        27 | 40 | 46 | 48 | 53 | 63 | 82 | 95 | 98 => (7, 10),
        39 | 43 | 49 | 62 | 86 => (7, 13),
        352 | 381 | 383 | 972 => (6, 12),
        211..=213 | 216 | 218 | 220..=258 | 260..=269 | 290 | 291 | 297..=299 => (6, 10),
        350 | 351 | 353..=359 | 370..=378 | 380 | 382 | 385..=387 | 389 | 420 | 421 | 423 => (6, 10),
        500..=509 | 590..=599 | 670 | 672..=683 | 685..=692 => (6, 10),
        850 | 852 | 853 | 855 | 856 | 880 | 886 | 960..=968 | 970 | 971 | 973..=977 | 992..=996 | 998 => {
            (6, 10)
        }
        _ => return None,
    })
}
