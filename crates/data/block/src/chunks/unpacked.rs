//! A page whose values are unpacked and checked, as a cache keeps it.
//!
//! A value has a whole day of one series. Unpacking and checking that takes far longer than reading five minutes of it.

use std::sync::Arc;

use parquet::data_type::ByteArray;

use super::value::check_value;

/// The values of one page, without their checksums. Cheap to clone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnpackedPage {
    bodies: Arc<[u8]>,
    /// Where each value begins in `bodies`, and where the last ends.
    offsets: Arc<[usize]>,
}

impl UnpackedPage {
    /// Copies the values of a page; `None` if one is damaged.
    pub(crate) fn from_values(values: &[ByteArray]) -> Option<Self> {
        let mut bodies = Vec::with_capacity(values.iter().map(ByteArray::len).sum());
        let mut offsets = vec![0];
        for value in values {
            bodies.extend_from_slice(check_value(value.data()).ok()?);
            offsets.push(bodies.len());
        }
        Some(Self { bodies: bodies.into(), offsets: offsets.into() })
    }

    /// Returns the value at a position in the page, as [`check_value`] does.
    pub(crate) fn body(&self, position: usize) -> &[u8] {
        &self.bodies[self.offsets[position]..self.offsets[position + 1]]
    }

    /// Returns how much heap memory it holds.
    pub fn size_bytes(&self) -> usize {
        self.bodies.len() + size_of_val(&*self.offsets)
    }
}
