//! Detects IBANs by their country's length and their checksum (ISO 13616).

use super::{Definition, HYPHENS, MAX_NUMBER_BYTES, SPACES, digits, group_ends, may_precede_number};

/// The countries of SWIFT's IBAN registry by length, as the package `schwifty` 2026.11.4 lists them.
const COUNTRIES: [(usize, &str); 18] = [
    (15, "NO"),
    (16, "BE"),
    (18, "DK FI FK FO GL NL SD"),
    (19, "MK SI"),
    (20, "AT BA EE KZ LT LU MN XK"),
    (21, "CH HR LI LV"),
    (22, "BG BH CR DE GB GE IE ME RS VA"),
    (23, "AE GI IL IQ OM SO TL"),
    (24, "AD CZ ES MD PK RO SA SE SK TN VG"),
    (25, "LY PT ST"),
    (26, "IS TR"),
    (27, "BI DJ FR GR IT MC MR SM"),
    (28, "AL AZ BY CY DO GT HN HU LB NI PL SV"),
    (29, "BR EG PS QA UA"),
    (30, "JO KW MU YE"),
    (31, "MT SC"),
    (32, "LC"),
    (33, "RU"),
];

/// The fewest digits of an IBAN. Words that follow a country code and two digits have fewer.
const MIN_DIGITS: usize = 8;

pub(super) const DEFINITION: Definition = Definition {
    pattern,
    max_bytes: MAX_NUMBER_BYTES,
    may_follow: may_precede_number,
    validate,
    context_len: |_value| 0,
};

fn pattern() -> String {
    let countries = COUNTRIES.map(|(_, codes)| codes.replace(' ', "|")).join("|");
    format!(r"(?i-u:{countries})\d\d(?:[{SPACES}{HYPHENS}]?[0-9A-Za-z]){{11,29}}\b")
}

/// The pattern's match may go on into the following words, so it is cut to the country's length.
fn validate(text: &str) -> Option<usize> {
    let country = text.get(..2)?;
    let has_country = |codes: &str| codes.split(' ').any(|code| code.eq_ignore_ascii_case(country));
    let (length, _) = COUNTRIES.into_iter().find(|(_, codes)| has_country(codes))?;
    let (end, _) = group_ends(text).find(|(_, count)| *count == length)?;
    let (head, account) = text.get(..end)?.split_at_checked(4)?;
    let is_plausible = digits(account).count() + 2 >= MIN_DIGITS && !is_hexadecimal_id(head, account);
    (is_plausible && remainder(account.chars().chain(head.chars())) == 1).then_some(end)
}

/// Whether the text is a hash or a UUID. Countries whose code is hexadecimal have no letters in their accounts, except
/// Andorra, which may.
fn is_hexadecimal_id(head: &str, account: &str) -> bool {
    head.bytes().chain(account.bytes()).all(|byte| byte.is_ascii_hexdigit() || byte == b'-')
        && account.bytes().any(|byte| byte.is_ascii_alphabetic())
}

/// The remainder modulo 97 of the number in which the letters stand for 10 to 35.
fn remainder(characters: impl Iterator<Item = char>) -> u32 {
    let values = characters.filter_map(|character| character.to_digit(36));
    values.fold(0, |remainder, value| (remainder * if value < 10 { 10 } else { 100 } + value) % 97)
}
