//! Hexadecimal text of the ids that every request formats several times.

use std::fmt;

/// Displays as `{:032x}` does, with one write.
#[derive(Clone, Copy, Debug)]
pub struct Hex128(pub u128);

impl fmt::Display for Hex128 {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let digit = |nibble: u8| nibble + if nibble < 10 { b'0' } else { b'a' - 10 };
        let digits = self.0.to_be_bytes().map(|byte| [digit(byte >> 4), digit(byte & 0xf)]);
        f.write_str(str::from_utf8(digits.as_flattened()).map_err(|_ascii| fmt::Error)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_matches_the_standard_format() {
        for value in [0, 9, 10, 0x0123_4567_89ab_cdef_fedc_ba98_7654_3210, u128::MAX] {
            assert_eq!(Hex128(value).to_string(), format!("{value:032x}"));
        }
    }
}
