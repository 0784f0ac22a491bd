//! Hexadecimal text of the ids that every request formats several times.

use std::fmt;

/// Displays as `{:032x}` does, with one write.
#[derive(Clone, Copy, Debug)]
pub struct Hex128(pub u128);

impl Hex128 {
    /// The digits in ASCII.
    pub fn digits(self) -> [u8; 32] {
        let digit = |nibble: u8| nibble + if nibble < 10 { b'0' } else { b'a' - 10 };
        let mut digits = [0; 32];
        for (pair, byte) in digits.as_chunks_mut::<2>().0.iter_mut().zip(self.0.to_be_bytes()) {
            *pair = [digit(byte >> 4), digit(byte & 0xf)];
        }
        digits
    }
}

impl fmt::Display for Hex128 {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(str::from_utf8(&self.digits()).map_err(|_ascii| fmt::Error)?)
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
