//! Estimates the decoded size of a message without allocating. An empty message of two bytes becomes a struct of a hundred,
//! so the encoded length is not enough. The spare capacity of lists and maps is not counted.

use super::{FieldError, FieldValue, MessageFields};

/// How much an integer grows at most when it is decoded: its encoded bytes, at least one, are in the total already.
const VARINT_GROWTH_BYTES: usize = size_of::<u64>() - 1;
/// How deep messages are weighed; the decoder refuses deeper ones.
const DEPTH_MAX: usize = 100;

/// What one occurrence of a field takes once decoded, beyond its encoded bytes. Shapes may refer to themselves.
pub enum FieldShape {
    /// A message.
    Message {
        /// Size of its struct; 0 if that is part of the struct around it.
        bytes: usize,
        /// Its fields that grow, by number.
        fields: &'static [(u32, &'static FieldShape)],
    },
    /// A string, or anything else whose content does not grow.
    Flat {
        /// Size of its entry in a list or map.
        bytes: usize,
    },
    /// Integers, one or packed.
    Varints,
}

impl FieldShape {
    /// Returns about how many bytes a message of this shape takes once decoded. Stops counting above `bytes_max`.
    ///
    /// # Errors
    /// When the message cannot be read to its end. It must not be decoded then: the decoder skips groups, which this
    /// refuses, and would decode whatever follows them.
    pub fn weigh(&self, message: &[u8], bytes_max: usize) -> Result<usize, FieldError> {
        self.add_fields(message, DEPTH_MAX, message.len(), bytes_max)
    }

    fn add_fields(
        &self,
        message: &[u8],
        depth: usize,
        mut total: usize,
        bytes_max: usize,
    ) -> Result<usize, FieldError> {
        let Self::Message { fields: shapes, .. } = self else { return Ok(total) };
        let mut fields = MessageFields::new("a message", message);
        while let Some((number, value)) = fields.next()? {
            let Some(&(_, shape)) = shapes.iter().find(|(of, _)| *of == number) else { continue };
            match (shape, value) {
                (Self::Message { bytes, .. }, FieldValue::Bytes(inner)) if depth > 0 => {
                    total = shape.add_fields(inner, depth - 1, total + *bytes, bytes_max)?;
                }
                (Self::Message { .. }, _) => {}
                (Self::Flat { bytes }, _) => total += *bytes,
                (Self::Varints, FieldValue::Bytes(packed)) => {
                    total += packed.iter().filter(|byte| **byte < 0x80).count() * VARINT_GROWTH_BYTES;
                }
                (Self::Varints, _) => total += VARINT_GROWTH_BYTES,
            }
            if total > bytes_max {
                break;
            }
        }
        Ok(total)
    }
}
