//! Exact parsing and formatting of decimal dollar amounts, without floating point.

use base::NanoUsd;

/// The decimal places of a nano-dollar.
const DECIMALS: usize = 9;

/// The largest exponent that is expanded. No field takes a number of that many digits.
const MAX_EXPONENT: u16 = 400;

/// Rewrites a decimal number of YAML 1.2 or TOML, such as `1_000`, `.5` or `2.5e-06`, exactly, as digits with a sign and a
/// fraction only where needed. Returns `None` for anything else.
pub fn normalize(text: &str) -> Option<String> {
    let digits = |part: &str| {
        let is_group = |group: &str| !group.is_empty() && group.bytes().all(|byte| byte.is_ascii_digit());
        (part.is_empty() || part.split('_').all(is_group)).then(|| part.replace('_', ""))
    };
    let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let exponent = exponent.parse::<i16>().ok().filter(|exponent| exponent.unsigned_abs() <= MAX_EXPONENT)?;
    let unsigned = mantissa.trim_prefix(['+', '-']);
    let (whole, fraction) = unsigned.split_once('.').unwrap_or((unsigned, ""));
    let whole = digits(whole)?;
    let fraction = digits(fraction)?;
    if whole.is_empty() && fraction.is_empty() {
        return None;
    }
    let zeros = "0".repeat(exponent.unsigned_abs().into());
    let padded = format!("{zeros}{whole}{fraction}{zeros}");
    let (whole, fraction) =
        padded.split_at_checked((zeros.len() + whole.len()).checked_add_signed(exponent.into())?)?;
    let sign = if mantissa.starts_with('-') { "-" } else { "" };
    Some(match (whole.trim_start_matches('0'), fraction.trim_end_matches('0')) {
        ("", "") => "0".to_owned(),
        (whole, "") => format!("{sign}{whole}"),
        (whole, fraction) => format!("{sign}{whole:0>1}.{fraction}"),
    })
}

/// Parses dollars such as `0.15` or `12`.
///
/// # Errors
/// A message with the problem and a hint.
pub fn dollars(text: &str) -> Result<NanoUsd, String> {
    let digits = |part: &str| part.bytes().all(|byte| byte.is_ascii_digit());
    let (whole, fraction) = text.split_once('.').unwrap_or((text, "0"));
    if whole.is_empty() || fraction.is_empty() || !digits(whole) || !digits(fraction) {
        return Err(format!("{text:?} is not an amount of dollars; write digits such as 12 or 0.15"));
    }
    let kept = fraction.trim_end_matches('0');
    if kept.len() > DECIMALS {
        return Err(format!("has {} decimals; at most {DECIMALS} are allowed", kept.len()));
    }
    let too_large = |_overflow| format!("{text} exceeds the largest amount, $18446744073.70");
    let whole: u128 = whole.parse().map_err(too_large)?;
    let nano: u128 = format!("{kept:0<DECIMALS$}").parse().map_err(too_large)?;
    let total = whole.saturating_mul(1_000_000_000).saturating_add(nano);
    u64::try_from(total)
        .map(NanoUsd)
        .map_err(|_large| format!("{text} exceeds the largest amount, $18446744073.70"))
}

/// Formats an amount so that [`dollars`] parses it back.
pub fn text(amount: NanoUsd) -> String {
    // Every response has a cost, and `format!` would take most of the time.
    let digits = amount.0.to_string();
    let (whole, fraction) = digits.split_at(digits.len().saturating_sub(DECIMALS));
    let (point_and_zeros, _unused) = ".000000000".split_at(1 + DECIMALS - fraction.len());
    let whole = if whole.is_empty() { "0" } else { whole };
    match fraction.trim_end_matches('0') {
        "" => whole.to_owned(),
        fraction => [whole, point_and_zeros, fraction].concat(),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn money_is_exact_or_refused() {
        assert_eq!(dollars("0.15"), Ok(NanoUsd(150_000_000)));
        assert_eq!(dollars("12"), Ok(NanoUsd(12_000_000_000)));
        assert_eq!(dollars("0.000000001"), Ok(NanoUsd(1)));
        for bad in [
            "",
            "-1",
            "1e3",
            ".5",
            "1.",
            "1,5",
            "0.0000000001",
            "99999999999",
            "1_000",
            "$1",
            "9".repeat(60).as_str(),
        ] {
            assert!(dollars(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn every_decimal_spelling_is_normalized_exactly() {
        for (written, digits) in [
            ("1e6", "1000000"),
            ("1_000_000", "1000000"),
            ("2.5e-06", "0.0000025"),
            ("+1.50E+2", "150"),
            (".5", "0.5"),
            ("5.", "5"),
            ("007", "7"),
            ("-0.0", "0"),
            ("-1.0", "-1"),
            ("1.8446744073709551615e19", "18446744073709551615"),
        ] {
            assert_eq!(normalize(written).as_deref(), Some(digits), "{written}");
        }
        for bad in
            ["", ".", "e5", "1e", "1e1.5", "1e999", "_1", "1_", "1__0", "1,000", "0x10", "--1", ".inf", "$1"]
        {
            assert_eq!(normalize(bad), None, "{bad}");
        }
    }

    #[test]
    fn an_amount_is_written_without_needless_zeros() {
        for written in ["0", "0.000000001", "0.00012", "0.1", "1", "10", "1.05", "18446744073.709551615"] {
            assert_eq!(text(dollars(written).unwrap()), written);
        }
    }

    proptest! {
        #[test]
        fn what_is_written_reads_back(nano: u64) {
            prop_assert_eq!(dollars(&text(NanoUsd(nano))), Ok(NanoUsd(nano)));
        }
    }
}
