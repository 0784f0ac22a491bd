//! Scans and writes JSON strings eight bytes at a time.

/// A word with the lowest bit of each byte set.
const ONES: u64 = u64::from_le_bytes([1; 8]);

/// Returns the number of bytes before the first quote, backslash or control character.
#[inline]
pub(crate) fn plain_len(bytes: &[u8]) -> usize {
    let (words, tail) = bytes.as_chunks::<8>();
    for (index, word) in words.iter().enumerate() {
        let word = u64::from_le_bytes(*word);
        let equal = |byte: u8| bytes_below(word ^ (ONES * u64::from(byte)), 1);
        let found = bytes_below(word, b' ') | equal(b'"') | equal(b'\\');
        if found != 0 {
            return index * 8 + found.trailing_zeros() as usize / 8;
        }
    }
    words.len() * 8 + tail.iter().take_while(|byte| !matches!(byte, 0..b' ' | b'"' | b'\\')).count()
}

/// Sets the high bit of the first byte that is below `limit`, which is at most 128. Later bits are not meaningful,
/// because the subtraction borrows from them.
fn bytes_below(word: u64, limit: u8) -> u64 {
    word.wrapping_sub(ONES * u64::from(limit)) & !word & (ONES << 7)
}

/// Appends a string in quotes, with the same escapes as `serde_json`.
pub(super) fn write_string(text: &str, out: &mut Vec<u8>) {
    out.push(b'"');
    let mut rest = text.as_bytes();
    loop {
        let (plain, tail) = rest.split_at(plain_len(rest));
        out.extend_from_slice(plain);
        let Some((byte, tail)) = tail.split_first() else { break };
        write_escape(*byte, out);
        rest = tail;
    }
    out.push(b'"');
}

fn write_escape(byte: u8, out: &mut Vec<u8>) {
    let letter = match byte {
        b'"' | b'\\' => byte,
        b'\n' => b'n',
        b'\r' => b'r',
        b'\t' => b't',
        0x08 => b'b',
        0x0c => b'f',
        _control => {
            let hex = |digit: u8| if digit < 10 { b'0' + digit } else { b'a' + digit - 10 };
            return out.extend_from_slice(&[b'\\', b'u', b'0', b'0', hex(byte >> 4), hex(byte & 0xf)]);
        }
    };
    out.extend_from_slice(&[b'\\', letter]);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_character_is_written_as_serde_json_does_at_every_offset() {
        for letter in ('\0'..='\u{ff}').chain(['\u{2028}', '😀']) {
            for (offset, filler) in (0..18).flat_map(|offset| [" ", "#", "]", "¢"].map(|one| (offset, one)))
            {
                let text = format!("{}{letter}{}{letter}", filler.repeat(offset), filler.repeat(9));
                let mut written = Vec::new();
                write_string(&text, &mut written);
                assert_eq!(written, serde_json::to_vec(&text).unwrap(), "{text:?}");
            }
        }
    }
}
