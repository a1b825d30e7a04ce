//! The sizes of an index's parts, which show what each label costs.

use model::varint::ByteCursor;
use serde::Serialize;

use crate::error::IndexError;

/// The size of one label in the index, before compression.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct LabelLayout {
    /// The label's name.
    pub name: String,
    /// How many distinct values the label has.
    pub values: u32,
    /// Bytes of the values.
    pub fst_bytes: u64,
    /// Bytes of the lists of rows.
    pub postings_bytes: u64,
}

/// Reads the sizes of all labels out of an index.
///
/// # Errors
/// The error says where the bytes are wrong.
pub(crate) fn sizes(index: &[u8]) -> Result<Vec<LabelLayout>, IndexError> {
    let mut cursor = ByteCursor::new(index);
    let _rows = cursor.u32()?;
    let names = cursor.count(super::read::NAME_BYTES_MIN)?;
    let mut labels = Vec::new();
    for _ in 0..names {
        labels.push(LabelLayout {
            name: cursor.text()?.to_owned(),
            values: cursor.u32()?,
            fst_bytes: cursor.bytes()?.len() as u64,
            postings_bytes: cursor.bytes()?.len() as u64,
        });
    }
    Ok(labels)
}
