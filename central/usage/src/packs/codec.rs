//! Encodes rows of usage as a columnar blob.
//!
//! A blob has a CRC-32C of the rest (4 bytes), the number of rows (2 bytes), and its columns. A column has its minimum
//! (8 bytes), a width of 0, 1, 2, 4 or 8 (1 byte), and each row's difference from the minimum in that many bytes. All
//! numbers are little-endian. The columns that formats 8 and 9 added are left out from the end while all their values
//! are zero. The last column is signed, in zigzag encoding.

use rusqlite::Row;

use crate::{ReceiptTotal, UsageStoreError};

const COLUMNS: usize = 12;
/// The columns of format 7, which every blob has.
const REQUIRED_COLUMNS: usize = 10;
const WIDTHS: [u8; 5] = [0, 1, 2, 4, 8];

/// An hourly total or a receipt: the id of its dimensions, whether it has an end user, that user, and its sums.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct UsageRow([u64; COLUMNS]);

impl UsageRow {
    /// Reads a row that starts with [`super::Source::columns`].
    pub(crate) fn read(row: &Row<'_>) -> Result<Self, UsageStoreError> {
        let dims: i64 = row.get(1)?;
        let user: Option<i64> = row.get(2)?;
        let total = ReceiptTotal::read(row, 3)?;
        Ok(Self([
            dims.cast_unsigned(),
            user.is_some().into(),
            user.unwrap_or_default().cast_unsigned(),
            total.calls,
            total.attempts,
            total.estimated,
            total.input,
            total.cached_input,
            total.output,
            total.cost,
            total.saved,
            ((total.prompt_cache_saved << 1) ^ (total.prompt_cache_saved >> 63)).cast_unsigned(),
        ]))
    }

    pub(crate) const fn dims(&self) -> i64 {
        self.0[0].cast_signed()
    }

    pub(crate) const fn user(&self) -> Option<u64> {
        if self.0[1] == 0 { None } else { Some(self.0[2]) }
    }

    pub(crate) const fn total(&self) -> ReceiptTotal {
        let [.., calls, attempts, estimated, input, cached_input, output, cost, saved, zigzag] = self.0;
        ReceiptTotal {
            calls,
            attempts,
            estimated,
            input,
            cached_input,
            output,
            cost,
            saved,
            prompt_cache_saved: (zigzag >> 1).cast_signed() ^ -(zigzag & 1).cast_signed(),
        }
    }
}

/// Encodes rows. Returns `None` if there are more than 65,535.
pub(crate) fn encode(rows: &[UsageRow]) -> Option<Vec<u8>> {
    let mut body = u16::try_from(rows.len()).ok()?.to_le_bytes().to_vec();
    let is_used = |column: &usize| rows.iter().any(|row| row.0.get(*column) != Some(&0));
    for column in 0..(REQUIRED_COLUMNS..COLUMNS).rfind(is_used).map_or(REQUIRED_COLUMNS, |last| last + 1) {
        let values = || rows.iter().filter_map(|row| row.0.get(column).copied());
        let minimum = values().min().unwrap_or_default();
        let spread = values().max().unwrap_or_default() - minimum;
        let width = WIDTHS.into_iter().find(|width| u128::from(spread) >> (8 * width) == 0)?;
        body.extend(minimum.to_le_bytes());
        body.push(width);
        for value in values() {
            body.extend((value - minimum).to_le_bytes().into_iter().take(width.into()));
        }
    }
    Some([&crc32c::crc32c(&body).to_le_bytes(), body.as_slice()].concat())
}

/// A blob whose checksum and layout are valid.
#[derive(Debug)]
pub(crate) struct Part<'a> {
    rows: usize,
    columns: Vec<Column<'a>>,
}

#[derive(Debug)]
struct Column<'a> {
    minimum: u64,
    width: u8,
    differences: &'a [u8],
}

impl<'a> Part<'a> {
    /// Returns `None` if the blob is damaged.
    pub(crate) fn parse(blob: &'a [u8]) -> Option<Self> {
        let (checksum, body) = blob.split_first_chunk()?;
        if u32::from_le_bytes(*checksum) != crc32c::crc32c(body) {
            return None;
        }
        let (rows, mut rest) = body.split_first_chunk()?;
        let rows = usize::from(u16::from_le_bytes(*rows));
        let mut columns = Vec::with_capacity(COLUMNS);
        for column in 0..COLUMNS {
            if column >= REQUIRED_COLUMNS && rest.is_empty() {
                columns.push(Column { minimum: 0, width: 0, differences: rest });
                continue;
            }
            let (minimum, after) = rest.split_first_chunk()?;
            let (&width, after) = after.split_first().filter(|(width, _after)| WIDTHS.contains(width))?;
            let (differences, after) = after.split_at_checked(rows * usize::from(width))?;
            columns.push(Column { minimum: u64::from_le_bytes(*minimum), width, differences });
            rest = after;
        }
        rest.is_empty().then_some(Self { rows, columns })
    }

    /// Replaces the contents of `rows` with this part's.
    pub(crate) fn decode(&self, rows: &mut Vec<UsageRow>) {
        rows.resize(self.rows, UsageRow::default());
        for (index, column) in self.columns.iter().enumerate() {
            let cells = rows.iter_mut().filter_map(|row| row.0.get_mut(index));
            match column.width {
                0 => cells.for_each(|cell| *cell = column.minimum),
                1 => column.decode(cells, |bytes| u8::from_le_bytes(bytes).into()),
                2 => column.decode(cells, |bytes| u16::from_le_bytes(bytes).into()),
                4 => column.decode(cells, |bytes| u32::from_le_bytes(bytes).into()),
                _eight => column.decode(cells, u64::from_le_bytes),
            }
        }
    }
}

impl Column<'_> {
    fn decode<'c, const WIDTH: usize>(
        &self,
        cells: impl Iterator<Item = &'c mut u64>,
        read: impl Fn([u8; WIDTH]) -> u64,
    ) {
        for (cell, bytes) in cells.zip(self.differences.as_chunks().0) {
            *cell = self.minimum.wrapping_add(read(*bytes));
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Rows whose columns have any width.
    fn rows() -> impl Strategy<Value = Vec<UsageRow>> {
        let values = proptest::collection::vec(any::<[u64; COLUMNS]>(), 0..6);
        (proptest::array::uniform12(0u32..=64), values).prop_map(|(shifts, rows)| {
            let narrow = |row: [u64; COLUMNS]| {
                UsageRow(std::array::from_fn(|at| row[at].checked_shr(shifts[at]).unwrap_or(7)))
            };
            rows.into_iter().map(narrow).collect()
        })
    }

    #[test]
    fn the_encoding_of_format_7_does_not_change() {
        let rows = [
            UsageRow([5, 1, u64::MAX, 1, 0, 0, 256, 0, 9, 65_536, 0, 0]),
            UsageRow([7, 0, 0, 1, 0, 0, 0, 0, 9, 0, 0, 0]),
        ];
        let column = |minimum: u8, rest: &[u8]| [&[minimum, 0, 0, 0, 0, 0, 0, 0], rest].concat();
        let body = [
            vec![2, 0],
            column(5, &[1, 0, 2]),
            column(0, &[1, 1, 0]),
            column(0, &[&[8][..], &[255; 8], &[0; 8]].concat()),
            column(1, &[0]),
            column(0, &[0]),
            column(0, &[0]),
            column(0, &[2, 0, 1, 0, 0]),
            column(0, &[0]),
            column(9, &[0]),
            column(0, &[4, 0, 0, 1, 0, 0, 0, 0, 0]),
        ]
        .concat();
        assert_eq!(encode(&rows).unwrap(), [&crc32c::crc32c(&body).to_le_bytes(), body.as_slice()].concat());
        let mut decoded = vec![UsageRow([9; COLUMNS])];
        Part::parse(&encode(&rows).unwrap()).unwrap().decode(&mut decoded);
        assert_eq!(decoded, rows);
    }

    #[test]
    fn a_blob_of_format_8_has_no_savings_of_prompt_caches() {
        let columns = (1..=11).flat_map(|minimum| [minimum, 0, 0, 0, 0, 0, 0, 0, 0]);
        let body: Vec<u8> = [1, 0].into_iter().chain(columns).collect();
        let blob = [&crc32c::crc32c(&body).to_le_bytes(), body.as_slice()].concat();
        let mut decoded = vec![UsageRow([9; COLUMNS])];
        Part::parse(&blob).unwrap().decode(&mut decoded);
        let total = decoded[0].total();
        assert_eq!((total.cost, total.saved, total.prompt_cache_saved), (10, 11, 0));
        assert_eq!(encode(&decoded).unwrap(), blob);
    }

    proptest! {
        #[test]
        fn rows_survive_a_round_trip(rows in rows()) {
            let mut decoded = vec![UsageRow([9; COLUMNS]); 3];
            Part::parse(&encode(&rows).unwrap()).unwrap().decode(&mut decoded);
            prop_assert_eq!(decoded, rows);
        }

        #[test]
        fn a_changed_or_truncated_blob_is_rejected_and_never_panics(rows in rows(), flip in 1u8..) {
            let blob = encode(&rows).unwrap();
            for at in 0..blob.len() {
                prop_assert!(Part::parse(&blob[..at]).is_none());
                let mut changed = blob.clone();
                changed[at] ^= flip;
                prop_assert!(Part::parse(&changed).is_none());
                // With a matching checksum, only the checks of the layout remain.
                let checksum = crc32c::crc32c(&changed[4..]);
                changed[..4].copy_from_slice(&checksum.to_le_bytes());
                if let Some(part) = Part::parse(&changed) {
                    part.decode(&mut Vec::new());
                }
            }
        }
    }
}
