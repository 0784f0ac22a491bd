//! Parses a bill's counts and amounts, as exports and spreadsheets write them.

use settings::decimal;

/// Decimal places of a dollar amount that are kept (nano-dollars).
const DECIMALS: usize = 9;

/// Characters that only ever group digits.
const GROUP_MARKS: [char; 6] = [' ', '\u{a0}', '\u{202f}', '\u{2009}', '\'', '’'];

/// The character before a number's decimals.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum DecimalMark {
    /// As in 1,234.5
    Point,
    /// As in 1.234,5
    Comma,
}

/// A number without its currency and digit groups.
#[derive(Debug, PartialEq, Eq)]
struct PlainNumber {
    /// As [`decimal::normalize`] writes them.
    digits: String,
    /// The decimal places that were written, including zeros at the end.
    decimals: usize,
}

/// The decimal mark of a file, if its `cells` or its separator show it.
pub(super) fn decimal_mark<'a>(cells: impl Iterator<Item = &'a str>, separator: u8) -> Option<DecimalMark> {
    let mut has_comma = false;
    let mut needs_comma = false;
    for cell in cells.filter(|cell| cell.contains(['.', ','])) {
        has_comma |= cell.contains(',');
        match (parse(cell, DecimalMark::Point), parse(cell, DecimalMark::Comma)) {
            (Some(_), None) => return Some(DecimalMark::Point),
            (None, Some(_)) => needs_comma = true,
            (Some(_), Some(_)) | (None, None) => {}
        }
    }
    if needs_comma {
        return Some(DecimalMark::Comma);
    }
    // Spreadsheets separate with semicolons where the comma is the decimal mark.
    (separator == b',' || (separator != b';' && !has_comma)).then_some(DecimalMark::Point)
}

/// Parses a count of calls or tokens.
pub(super) fn count(text: &str, mark: Option<DecimalMark>) -> Result<i64, String> {
    // Without a known mark, `2.000` and `2,000` are thousands: nobody writes a count with three decimals.
    let mark =
        mark.unwrap_or_else(|| if text.contains('.') { DecimalMark::Comma } else { DecimalMark::Point });
    let count =
        parse(text, mark).filter(|_number| !text.contains('$')).and_then(|number| number.digits.parse().ok());
    count.filter(|count| *count >= 0).ok_or_else(|| format!("{text:?} is not a whole number, such as 1200"))
}

/// Parses dollars into nano-dollars, rounding half up. Also returns the number of decimals given.
pub(super) fn dollars(text: &str, mark: Option<DecimalMark>) -> Result<(i64, usize), String> {
    let number = parse(text, mark.unwrap_or(DecimalMark::Point)).ok_or_else(|| {
        let example = if mark == Some(DecimalMark::Comma) { "0,15" } else { "0.15" };
        format!("{text:?} is not an amount of dollars; write all amounts alike, such as 12 or {example}")
    })?;
    if mark.is_none() && parse(text, DecimalMark::Comma).is_some_and(|other| other != number) {
        return Err(format!("{text:?} has thousands or decimals; add --decimal point or --decimal comma"));
    }
    let unsigned = number.digits.trim_start_matches('-');
    let (whole, fraction) = unsigned.split_once('.').unwrap_or((unsigned, ""));
    let kept: String = fraction.chars().chain(std::iter::repeat('0')).take(DECIMALS).collect();
    let up = i64::from(fraction.as_bytes().get(DECIMALS).is_some_and(|digit| *digit >= b'5'));
    let size = format!("{whole}{kept}").parse::<i64>().ok().and_then(|size| size.checked_add(up));
    let size = size.ok_or_else(|| format!("{text} exceeds the largest amount, $9223372036.85"))?;
    Ok((if number.digits.starts_with('-') { -size } else { size }, number.decimals))
}

/// Maximum rounding error of a cost written with `decimals` places, in nano-dollars: half a unit of the last place.
pub(super) fn rounding_error(decimals: usize) -> u64 {
    let zeros = u32::try_from(DECIMALS.saturating_sub(decimals)).unwrap_or_default();
    10_u64.saturating_pow(zeros).div_ceil(2)
}

fn parse(text: &str, mark: DecimalMark) -> Option<PlainNumber> {
    let (is_negative, unsigned) = split_sign(text);
    let (mantissa, exponent) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
    let (point, group) = if mark == DecimalMark::Point { ('.', ',') } else { (',', '.') };
    let (whole, fraction) = mantissa.split_once(point).unwrap_or((mantissa, ""));
    let is_digits = |part: &str| part.bytes().all(|byte| byte.is_ascii_digit());
    let groups: Vec<_> = whole.split(|c| c == group || GROUP_MARKS.contains(&c)).collect();
    let is_grouped = match groups.as_slice() {
        [] | [_] => true,
        // Indian groups have two digits, except the last.
        [first, middle @ .., last] => {
            (1..=3).contains(&first.len())
                && !first.starts_with('0')
                && middle.iter().all(|group| (2..=3).contains(&group.len()))
                && last.len() == 3
        }
    };
    let whole = groups.concat();
    if !is_grouped || !is_digits(&whole) || !is_digits(fraction) {
        return None;
    }
    let exponent: i32 = exponent.parse().ok()?;
    let mantissa = decimal::normalize(&format!("{}{whole}.{fraction}", if is_negative { "-" } else { "" }))?;
    // OpenAI writes zero as `0E-6176`.
    let digits =
        if mantissa == "0" { mantissa } else { decimal::normalize(&format!("{mantissa}e{exponent}"))? };
    let decimals = i32::try_from(fraction.len()).ok()?.saturating_sub(exponent);
    Some(PlainNumber { digits, decimals: usize::try_from(decimals).unwrap_or_default() })
}

/// Removes the currency and the sign, which may be in either order. Accountants put a credit in parentheses.
fn split_sign(text: &str) -> (bool, &str) {
    let text = without_currency(text);
    let in_parentheses = text.strip_circumfix('(', ')');
    let negative =
        in_parentheses.or_else(|| text.strip_prefix(['-', '−'])).or_else(|| text.strip_suffix('-'));
    (negative.is_some(), without_currency(negative.or_else(|| text.strip_prefix('+')).unwrap_or(text)))
}

fn without_currency(text: &str) -> &str {
    let bare = ["US$", "USD", "$"]
        .into_iter()
        .find_map(|unit| text.strip_prefix(unit).or_else(|| text.strip_suffix(unit)));
    bare.unwrap_or(text).trim()
}

#[cfg(test)]
mod tests {
    use super::DecimalMark::{Comma, Point};
    use super::*;

    #[test]
    fn amounts_are_read_exactly_in_every_common_spelling() {
        for (text, mark, nano, decimals) in [
            ("1.2E-02", Point, 12_000_000, 3),
            ("0E-6176", Point, 0, 6176),
            ("$1,234.56", Point, 1_234_560_000_000, 2),
            ("1.234,50 USD", Comma, 1_234_500_000_000, 2),
            ("1\u{202f}234", Comma, 1_234_000_000_000, 0),
            ("-$0.01", Point, -10_000_000, 2),
            ("$(.01)", Point, -10_000_000, 2),
            ("0.0000000015", Point, 2, 10),
        ] {
            assert_eq!(dollars(text, Some(mark)), Ok((nano, decimals)), "{text}");
        }
        for bad in ["€1", "1,23", "0,123", "1.2.3", "--1", "$", "1e", "NaN", "1e400", "5%"] {
            assert!(dollars(bad, Some(Point)).is_err(), "{bad}");
        }
        assert_eq!(
            ["2.0", "2,000", "2e3"].map(|text| count(text, Some(Point))),
            [Ok(2), Ok(2_000), Ok(2_000)]
        );
        assert!(["2.5", "-1", "$2"].iter().all(|bad| count(bad, Some(Point)).is_err()));
    }

    #[test]
    fn the_decimal_mark_comes_from_the_file_and_is_never_guessed() {
        let mark = |cells: &[&str], separator| decimal_mark(cells.iter().copied(), separator);
        assert_eq!(mark(&["1,234", "0,5"], b';'), Some(Comma));
        assert_eq!(mark(&["1.234", "0.012"], b';'), Some(Point));
        assert_eq!(mark(&["1,234"], b','), Some(Point));
        assert_eq!((mark(&["1.234"], b';'), mark(&["1,234"], b'\t')), (None, None));
        assert!(dollars("1.234", None).unwrap_err().contains("--decimal"));
        assert_eq!((dollars("12", None), count("2.000", None)), (Ok((12_000_000_000, 0)), Ok(2_000)));
    }
}
