//! Stores the values of one label, each with the offset of its postings.
//!
//! A reader always unpacks all values, so nothing is gained from a structure that can be searched. Version 1 has one, an FST, which is
//! very slow to build and to walk when values are long and share little. So only version 2 is written.

use std::io::{self, Write};

use fst::Streamer;
use model::varint::{self, ByteCursor};

use crate::error::IndexError;

/// The version of a block's index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum IndexVersion {
    /// Values are in an FST. Stored blocks may have it.
    Fst = 1,
    /// Values are in a sorted list, each without the prefix that it shares with the one before.
    SortedList = 2,
}

impl IndexVersion {
    /// Hands each value and its offset to `visit`, in ascending order.
    pub(super) fn read_values(
        self,
        bytes: &[u8],
        mut visit: impl FnMut(&[u8], u64) -> Result<(), IndexError>,
    ) -> Result<(), IndexError> {
        match self {
            Self::Fst => {
                let fst = fst::Map::new(bytes)?;
                fst.as_fst().verify()?;
                let mut stream = fst.stream();
                while let Some((value, offset)) = stream.next() {
                    visit(value, offset)?;
                }
                Ok(())
            }
            Self::SortedList => read_list(bytes, visit),
        }
    }
}

/// Writes values that ascend, with offsets that ascend.
pub(super) fn write_list<'a>(
    values: impl Iterator<Item = (&'a [u8], u64)>,
    out: &mut impl Write,
) -> io::Result<()> {
    let mut previous_value: &[u8] = &[];
    let mut previous_offset = 0;
    let mut entry = Vec::new();
    for (value, offset) in values {
        let shared_bytes =
            value.iter().zip(previous_value).take_while(|(own, previous)| own == previous).count();
        entry.clear();
        varint::push_unsigned(&mut entry, offset - previous_offset);
        varint::push_unsigned(&mut entry, shared_bytes as u64);
        varint::push_bytes(&mut entry, &value[shared_bytes..]);
        out.write_all(&entry)?;
        previous_value = value;
        previous_offset = offset;
    }
    Ok(())
}

fn read_list(
    bytes: &[u8],
    mut visit: impl FnMut(&[u8], u64) -> Result<(), IndexError>,
) -> Result<(), IndexError> {
    let mut cursor = ByteCursor::new(bytes);
    let mut value: Vec<u8> = Vec::new();
    let mut offset: u64 = 0;
    while !cursor.is_at_end() {
        offset = offset.saturating_add(cursor.unsigned()?);
        let shared_bytes = cursor.u32()? as usize;
        let rest = cursor.bytes()?;
        // Matchers search the values, and would miss some if they did not ascend.
        if value.get(shared_bytes..).is_none_or(|previous_rest| rest <= previous_rest) {
            return Err(IndexError::MalformedValues);
        }
        value.truncate(shared_bytes);
        value.extend_from_slice(rest);
        visit(&value, offset)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bytes_of_a_list_never_change() {
        let mut bytes = Vec::new();
        let values = [("pod", 0), ("pod-1", 2), ("pod-2", 5), ("x", 7)];
        write_list(values.into_iter().map(|(value, offset)| (value.as_bytes(), offset)), &mut bytes).unwrap();
        assert_eq!(bytes, b"\x00\x00\x03pod\x02\x03\x02-1\x03\x04\x012\x02\x00\x01x");
    }

    #[test]
    fn values_that_do_not_ascend_or_share_more_than_there_is_are_an_error() {
        for second in [&b"\x02\x00\x01a"[..], b"\x02\x01\x00", b"\x02\x02\x01c"] {
            let bytes = [b"\x00\x00\x01b", second].concat();
            assert!(matches!(read_list(&bytes, |_, _| Ok(())), Err(IndexError::MalformedValues)));
        }
    }
}
