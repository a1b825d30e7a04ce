//! Reads protobuf messages field by field, without copying. Source: the protobuf encoding reference.
//!
//! For high-volume messages: remote write and scrape responses. It has no schema; readers ask for field
//! numbers. Generated code would allocate for each label.

mod shape;

pub use self::shape::FieldShape;
use crate::varint::unzigzag;

/// The bytes are not a valid message of the expected type.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message} has {what}, {bytes_left} bytes before its end")]
pub struct FieldError {
    /// Name of the message.
    pub message: &'static str,
    /// Problem, as a noun phrase.
    pub what: &'static str,
    /// Number of bytes from the problem to the end of the message.
    pub bytes_left: usize,
}

/// The value of a field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FieldValue<'a> {
    /// Integer (wire type 0).
    Varint(u64),
    /// Eight bytes (wire type 1).
    Fixed64(u64),
    /// String, bytes, message or packed numbers (wire type 2).
    Bytes(&'a [u8]),
    /// Four bytes (wire type 5), which no field of ours uses.
    Fixed32,
}

/// Reads the fields of one message.
#[derive(Clone, Debug)]
pub struct MessageFields<'a> {
    rest: &'a [u8],
    /// Name of the message, for errors.
    message: &'static str,
}

impl<'a> MessageFields<'a> {
    /// Starts at a message's first field; `message` names it in errors.
    pub fn new(message: &'static str, bytes: &'a [u8]) -> Self {
        Self { rest: bytes, message }
    }

    /// Returns the next field, its number first; `None` at the end.
    ///
    /// # Errors
    /// When the bytes are not a valid field.
    #[inline]
    #[expect(clippy::should_implement_trait, reason = "an iterator of results would go on after an error")]
    pub fn next(&mut self) -> Result<Option<(u32, FieldValue<'a>)>, FieldError> {
        if self.rest.is_empty() {
            return Ok(None);
        }
        let key = self.varint()?;
        let number = u32::try_from(key >> 3).map_err(|_| self.error("a field number out of range"))?;
        let value = match key & 7 {
            0 => FieldValue::Varint(self.varint()?),
            1 => {
                let bytes = self.take(8)?.try_into().expect("took 8 bytes");
                FieldValue::Fixed64(u64::from_le_bytes(bytes))
            }
            2 => {
                let length =
                    usize::try_from(self.varint()?).map_err(|_| self.error("a length out of range"))?;
                FieldValue::Bytes(self.take(length)?)
            }
            5 => {
                self.take(4)?;
                FieldValue::Fixed32
            }
            _ => return Err(self.error("an unknown wire type")),
        };
        if number == 0 {
            return Err(self.error("a field with number 0"));
        }
        Ok(Some((number, value)))
    }

    /// Reads a length-prefixed message outside of any field; `None` at the end.
    ///
    /// # Errors
    /// When it is longer than what is left.
    pub fn delimited(&mut self) -> Result<Option<&'a [u8]>, FieldError> {
        if self.rest.is_empty() {
            return Ok(None);
        }
        let length = self.varint()?;
        let length = usize::try_from(length).map_err(|_| self.error("a length out of range"))?;
        self.take(length).map(Some)
    }

    /// Returns how many bytes are left.
    pub fn bytes_left(&self) -> usize {
        self.rest.len()
    }

    /// Reads the leading fields that have one number and wire type 2, and returns their raw bytes.
    ///
    /// # Errors
    /// Fails like [`MessageFields::next`].
    pub fn run_of(&mut self, number: u32) -> Result<&'a [u8], FieldError> {
        let whole = self.rest;
        // One byte: numbers below 16.
        let tag = (number << 3 | 2) as u8;
        while self.rest.first() == Some(&tag) {
            self.next()?;
        }
        Ok(&whole[..whole.len() - self.rest.len()])
    }

    /// Appends the numbers of a repeated `sint64` field: one, or packed.
    ///
    /// # Errors
    /// When the value is of another type.
    pub fn signed_numbers(&self, value: FieldValue<'_>, out: &mut Vec<i64>) -> Result<(), FieldError> {
        match value {
            FieldValue::Varint(code) => out.push(unzigzag(code)),
            FieldValue::Bytes(bytes) => {
                let mut packed = MessageFields::new(self.message, bytes);
                while !packed.rest.is_empty() {
                    out.push(unzigzag(packed.varint()?));
                }
            }
            _ => return Err(self.wrong_type()),
        }
        Ok(())
    }

    /// Appends the numbers of a repeated `double` field: one, or packed.
    ///
    /// # Errors
    /// When the value is of another type.
    pub fn floats(&self, value: FieldValue<'_>, out: &mut Vec<f64>) -> Result<(), FieldError> {
        match value {
            FieldValue::Fixed64(bits) => out.push(f64::from_bits(bits)),
            FieldValue::Bytes(bytes) => {
                let (floats, rest) = bytes.as_chunks::<8>();
                if !rest.is_empty() {
                    return Err(self.error("packed doubles that end early"));
                }
                out.extend(floats.iter().map(|bytes| f64::from_le_bytes(*bytes)));
            }
            _ => return Err(self.wrong_type()),
        }
        Ok(())
    }

    /// Creates the error of a field that has another wire type than its number calls for.
    pub fn wrong_type(&self) -> FieldError {
        self.error("a field of the wrong wire type")
    }

    /// Creates an error at the current position.
    pub fn error(&self, what: &'static str) -> FieldError {
        FieldError { message: self.message, what, bytes_left: self.rest.len() }
    }

    fn take(&mut self, length: usize) -> Result<&'a [u8], FieldError> {
        if length > self.rest.len() {
            return Err(self.error("a length past its end"));
        }
        let (taken, rest) = self.rest.split_at(length);
        self.rest = rest;
        Ok(taken)
    }

    #[inline]
    fn varint(&mut self) -> Result<u64, FieldError> {
        if let Some((&byte, rest)) = self.rest.split_first()
            && byte < 0x80
        {
            self.rest = rest;
            return Ok(u64::from(byte));
        }
        self.long_varint()
    }

    fn long_varint(&mut self) -> Result<u64, FieldError> {
        let mut value = 0u64;
        let mut shift = 0;
        for (at, byte) in self.rest.iter().enumerate().take(10) {
            value |= u64::from(byte & 0x7f) << shift;
            if byte & 0x80 == 0 {
                self.rest = &self.rest[at + 1..];
                return Ok(value);
            }
            shift += 7;
        }
        Err(self.error("an unterminated varint"))
    }
}

/// Reads a label as remote write and exposition formats send it: name and value, which need not be text.
///
/// # Errors
/// When the bytes are not such a message.
pub fn read_label(message: &[u8]) -> Result<(&[u8], &[u8]), FieldError> {
    let mut fields = MessageFields::new("a label", message);
    let mut pair: (&[u8], &[u8]) = (&[], &[]);
    while let Some(field) = fields.next()? {
        match field {
            (1, FieldValue::Bytes(name)) => pair.0 = name,
            (2, FieldValue::Bytes(value)) => pair.1 = value,
            (1 | 2, _) => return Err(fields.wrong_type()),
            _ => {}
        }
    }
    Ok(pair)
}
