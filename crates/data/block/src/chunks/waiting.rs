//! The values of a row group's later columns. They arrive row by row, but the file has one column after the other,
//! so they wait in a spool until the first column is written. Memory holds one segment of each column.
//!
//! ```text
//! segment: (length varint | value)*
//! ```

use std::io::{self, Read, Seek, SeekFrom, Write};
use std::ops::Range;

use bytes::Bytes;
use model::varint::{self, ByteCursor};

/// A segment ends with the value that reaches this size: few system calls, and little memory even for many columns.
const SEGMENT_BYTES: usize = 64 << 10;

/// Columns of values in a spool.
pub(super) struct WaitingColumns<S> {
    spool: S,
    spooled_bytes: u64,
    columns: Vec<WaitingColumn>,
}

#[derive(Clone, Default)]
struct WaitingColumn {
    /// Where its finished segments are in the spool.
    spooled: Vec<Range<u64>>,
    /// The segment after those.
    open: Vec<u8>,
}

impl<S: Read + Write + Seek> WaitingColumns<S> {
    /// Creates empty columns, which overwrite the spool from its start.
    pub(super) fn new(spool: S, columns: usize) -> Self {
        Self { spool, spooled_bytes: 0, columns: vec![WaitingColumn::default(); columns] }
    }

    /// Appends one value to each column.
    pub(super) fn push(&mut self, values: &[Bytes]) -> io::Result<()> {
        for (column, value) in self.columns.iter_mut().zip(values) {
            varint::push_bytes(&mut column.open, value);
            if column.open.len() >= SEGMENT_BYTES {
                let start = self.spooled_bytes;
                self.spool.seek(SeekFrom::Start(start))?;
                self.spool.write_all(&column.open)?;
                self.spooled_bytes += column.open.len() as u64;
                column.spooled.push(start..self.spooled_bytes);
                column.open.clear();
            }
        }
        Ok(())
    }

    /// Empties a column, and hands its values to `take` in the order in which they were pushed.
    pub(super) fn drain<E: From<io::Error>>(
        &mut self,
        column: usize,
        mut take: impl FnMut(Bytes) -> Result<(), E>,
    ) -> Result<(), E> {
        let WaitingColumn { spooled, open } = std::mem::take(&mut self.columns[column]);
        let read = |range: Range<u64>| -> io::Result<Vec<u8>> {
            let mut segment = vec![0; (range.end - range.start) as usize];
            self.spool.seek(SeekFrom::Start(range.start))?;
            self.spool.read_exact(&mut segment)?;
            Ok(segment)
        };
        for segment in spooled.into_iter().map(read).chain([Ok(open)]) {
            let segment = Bytes::from(segment?);
            let mut cursor = ByteCursor::new(&segment);
            while !cursor.is_at_end() {
                let value = cursor.bytes().map_err(|e| io::Error::other(format!("spooled value {e}")))?;
                take(segment.slice_ref(value))?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_return_their_values_from_a_spool_that_was_used_before() {
        let mut spool = io::Cursor::new(Vec::new());
        for rows in [300, 0, 1, 100] {
            let lengths = [0, 7, 1000, SEGMENT_BYTES + 1];
            let value = |row: usize, length: usize| Bytes::from(vec![(row + rows + length) as u8; length]);
            let mut waiting = WaitingColumns::new(&mut spool, lengths.len());
            for row in 0..rows {
                waiting.push(&lengths.map(|length| value(row, length))).unwrap();
                assert!(waiting.columns.iter().all(|column| column.open.len() < SEGMENT_BYTES));
            }
            for (column, length) in lengths.into_iter().enumerate() {
                let mut taken = Vec::new();
                let take = |value| {
                    taken.push(value);
                    Ok::<_, io::Error>(())
                };
                waiting.drain(column, take).unwrap();
                let pushed = (0..rows).map(|row| value(row, length));
                assert!(taken.into_iter().eq(pushed), "{rows} rows of {length} bytes");
            }
        }
    }

    #[test]
    fn a_full_spool_is_an_error() {
        let mut waiting = WaitingColumns::new(io::Cursor::new([0; 100]), 1);
        let error = waiting.push(&[vec![1; SEGMENT_BYTES].into()]).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::WriteZero);
    }
}
