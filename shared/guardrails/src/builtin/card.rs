//! Detects payment card numbers by their grouping, issuer prefix, length and Luhn checksum.

use super::{
    Definition, HYPHENS, MAX_NUMBER_BYTES, SPACES, digits, group_ends, leading_number, may_precede_number,
};

pub(super) const DEFINITION: Definition = Definition {
    pattern,
    max_bytes: MAX_NUMBER_BYTES,
    may_follow: may_precede_number,
    validate,
    context_len: |_value| 0,
};

fn pattern() -> String {
    let gap = format!("[{SPACES}{HYPHENS}]");
    let in_fours = format!(r"[2-6]\d{{3}}(?:{gap}\d{{4}}){{3}}(?:{gap}\d{{3}})?");
    let in_three_groups = format!(r"3\d{{3}}{gap}\d{{6}}{gap}\d{{4,5}}");
    format!(r"(?:[2-6]\d{{13,18}}|{in_fours}|{in_three_groups})\b")
}

/// A last group of three digits may be the security code, so the number is also tried without it.
fn validate(text: &str) -> Option<usize> {
    let is_grouped = !text.bytes().all(|byte| byte.is_ascii_digit());
    let is_card = |(end, length): &(usize, usize)| {
        is_issued(leading_number(text, 4), *length, is_grouped) && text.get(..*end).is_some_and(passes_luhn)
    };
    group_ends(text).filter(is_card).last().map(|(end, _)| end)
}

/// Whether a card network issues numbers of this length with these first four digits. Nineteen digits without
/// separators are more often a 64-bit integer, so they count only for the network on which they are common.
const fn is_issued(prefix: u32, length: usize, is_grouped: bool) -> bool {
    match (length, prefix) {
        // Diners Club.
        (14, 3000..=3059 | 3600..=3699 | 3800..=3999) => true,
        // American Express.
        (15, 3400..=3499 | 3700..=3799) => true,
        // Mir, Mastercard, Diners Club and JCB; then Visa, Mastercard, Maestro, Discover, UnionPay and RuPay.
        (16, 2200..=2204 | 2221..=2720 | 3000..=3059 | 3528..=3699 | 4000..=5899 | 6000..=6799) => true,
        // UnionPay.
        (19, 6200..=6299) => true,
        (19, 4000..=6799) => is_grouped,
        _ => false,
    }
}

fn passes_luhn(number: &str) -> bool {
    let weighted = digits(number).rev().zip([1, 2].into_iter().cycle()).map(|(digit, weight)| digit * weight);
    weighted.map(|product| product / 10 + product % 10).sum::<u32>() % 10 == 0
}
