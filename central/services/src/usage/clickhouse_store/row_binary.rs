//! ClickHouse's `RowBinary` format: little-endian integers, and strings and arrays after their length in LEB128.

use bytes::Bytes;

use crate::usage::UsageError;

pub(super) fn put_number(out: &mut Vec<u8>, number: u64) {
    out.extend_from_slice(&number.to_le_bytes());
}

/// Appends a `Date`, given in days since the Unix epoch. Its range ends in 2105 in ClickHouse 18.
pub(super) fn put_date(out: &mut Vec<u8>, day: u64) {
    const LAST_DAY: u16 = 49_672;
    out.extend_from_slice(&u16::try_from(day).unwrap_or(LAST_DAY).clamp(1, LAST_DAY).to_le_bytes());
}

pub(super) fn put_length(out: &mut Vec<u8>, mut length: usize) {
    loop {
        let [low, ..] = length.to_le_bytes();
        length >>= 7;
        if length == 0 {
            return out.push(low);
        }
        out.push(low | 0x80);
    }
}

pub(super) fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    put_length(out, bytes.len());
    out.extend_from_slice(bytes);
}

/// Reads the values of a result in order.
#[derive(Debug)]
pub(super) struct RowReader {
    bytes: Bytes,
    at: usize,
}

impl RowReader {
    pub(super) const fn new(bytes: Bytes) -> Self {
        Self { bytes, at: 0 }
    }

    pub(super) fn has_more(&self) -> bool {
        self.at < self.bytes.len()
    }

    pub(super) fn number(&mut self) -> Result<u64, UsageError> {
        Ok(u64::from_le_bytes(self.take(8)?.try_into().map_err(|_short| malformed())?))
    }

    pub(super) fn bytes(&mut self) -> Result<&[u8], UsageError> {
        let mut length = 0;
        for shift in [0, 7, 14, 21] {
            let byte = self.take(1)?.first().copied().unwrap_or_default();
            length |= usize::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return self.take(length);
            }
        }
        Err(malformed())
    }

    pub(super) fn text(&mut self) -> Result<String, UsageError> {
        Ok(String::from_utf8_lossy(self.bytes()?).into_owned())
    }

    fn take(&mut self, count: usize) -> Result<&[u8], UsageError> {
        let start = self.at;
        self.at = start.saturating_add(count);
        self.bytes.get(start..self.at).ok_or_else(malformed)
    }
}

pub(super) fn malformed() -> UsageError {
    UsageError::ClickHouse(
        "the response is not the expected rows; check that `url` in [usage.clickhouse] is ClickHouse's HTTP interface, \
         and that its tables are those of `portolan usage store schema`"
            .to_owned(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_read_back_and_a_cut_row_is_an_error() {
        for length in [0, 1, 127, 128, 16_383, 16_384] {
            let text = "x".repeat(length);
            let mut row = Vec::new();
            put_bytes(&mut row, text.as_bytes());
            put_number(&mut row, u64::MAX - 1);
            let read = |end: usize| -> Result<_, UsageError> {
                let mut rows = RowReader::new(row[..end].to_vec().into());
                Ok((rows.text()?, rows.number()?, rows.has_more()))
            };
            assert_eq!(read(row.len()), Ok((text, u64::MAX - 1, false)));
            assert!([0, 1, row.len() / 2, row.len() - 1].into_iter().all(|end| read(end).is_err()));
        }
    }

    #[test]
    fn no_response_yields_more_bytes_than_it_has() {
        fuzzing::check_text(&["\x03abc\x00\x01é", "<html>Bad gateway</html>"], |text| {
            let mut rows = RowReader::new(text.as_bytes().to_vec().into());
            let mut total = 0;
            while let Ok(bytes) = rows.bytes() {
                total += bytes.len() + 1;
            }
            assert!(total <= text.len());
        });
    }
}
