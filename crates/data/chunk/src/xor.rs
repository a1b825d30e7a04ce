//! The XOR coding of changed values, shared by the open chunk and by the sealed chunk's fallback.
//!
//! A changed value is written as its XOR with the value before, without the zero bits at both ends (Pelkonen et al.,
//! "Gorilla", VLDB 2015, section 4.1.2). The window of significant bits is kept while it fits and is not wasteful.

use std::hint::select_unpredictable;

use crate::ChunkError;
use crate::bits::{BitReader, BitWriter, PEEKED_BITS};

const LEADING_BITS: u32 = 5;
const LEADING_MAX: u32 = 31;
const LENGTH_BITS: u32 = 6;
/// The extra cost of a new window, in bits; a kept window may waste no more than that.
const WINDOW_BITS: u32 = LEADING_BITS + LENGTH_BITS;

/// The window of significant bits as it is written: the number of zeros in front, then its length minus one.
#[derive(Clone, Copy, Debug)]
pub(crate) struct XorWindow(u32);

impl Default for XorWindow {
    /// Returns a window that is too long, so that no writer keeps it and no reader accepts it.
    fn default() -> Self {
        Self::new(LEADING_MAX, 64)
    }
}

impl XorWindow {
    fn new(leading: u32, length: u32) -> Self {
        Self(leading << LENGTH_BITS | (length - 1))
    }

    fn leading(self) -> u32 {
        self.0 >> LENGTH_BITS
    }

    fn length(self) -> u32 {
        self.0 % (1 << LENGTH_BITS) + 1
    }

    /// Returns the number of bits before its end.
    fn end(self) -> u32 {
        self.leading() + self.length()
    }

    /// Writes a XOR that is not zero.
    pub(crate) fn write(&mut self, xor: u64, bits: &mut BitWriter) {
        debug_assert!(xor != 0, "an unchanged value has its own code");
        let leading = xor.leading_zeros().min(LEADING_MAX);
        let needed = Self::new(leading, 64 - leading - xor.trailing_zeros());
        let fits = leading >= self.leading() && needed.end() <= self.end();
        if fits && self.length() <= needed.length() + WINDOW_BITS {
            bits.push(0, 1);
        } else {
            *self = needed;
            bits.push(u64::from(1 << WINDOW_BITS | needed.0), 1 + WINDOW_BITS);
        }
        bits.push(xor >> (64 - self.end()), self.length());
    }

    /// Reads what [`XorWindow::write`] wrote.
    #[inline(always)]
    pub(crate) fn read(&mut self, bits: &mut BitReader<'_>) -> Result<u64, ChunkError> {
        self.read_after(0, bits.peek(), bits)
    }

    /// Like [`XorWindow::read`], after skipping a prefix of a few bits; `peeked` is what the reader has next.
    #[inline(always)]
    pub(crate) fn read_after(
        &mut self,
        prefix: u32,
        peeked: u64,
        bits: &mut BitReader<'_>,
    ) -> Result<u64, ChunkError> {
        let word = peeked << prefix;
        // Whether a counter needs a new window is close to a coin toss, so this must not be a branch.
        let is_new = word >> 63 == 1;
        *self = select_unpredictable(is_new, Self((word << 1 >> (64 - WINDOW_BITS)) as u32), *self);
        let header = prefix + 1 + select_unpredictable(is_new, WINDOW_BITS, 0);
        if self.end() <= 64 && prefix + 1 + WINDOW_BITS + self.length() <= PEEKED_BITS {
            bits.skip(header + self.length())?;
            return Ok(peeked << header >> (64 - self.length()) << (64 - self.end()));
        }
        bits.skip(header)?;
        if self.end() > 64 {
            return Err(bits.malformed("a window of significant bits is missing or too long"));
        }
        Ok(bits.read(self.length())? << (64 - self.end()))
    }
}

/// Writes a run of values: the first raw, then a bit for "as before" or the XOR.
pub(crate) fn write_values(values: &[f64]) -> BitWriter {
    let mut bits = BitWriter::default();
    let mut window = XorWindow::default();
    let mut last = 0;
    for (position, value) in values.iter().enumerate() {
        let value = value.to_bits();
        if position == 0 {
            bits.push(value, 64);
        } else if value == last {
            bits.push(0, 1);
        } else {
            bits.push(1, 1);
            window.write(value ^ last, &mut bits);
        }
        last = value;
    }
    bits
}

/// Appends the `count` values that [`write_values`] wrote; all bits must be used.
pub(crate) fn read_values(
    mut bits: BitReader<'_>,
    count: usize,
    values: &mut Vec<f64>,
) -> Result<(), ChunkError> {
    let mut window = XorWindow::default();
    let mut last = bits.read(64)?;
    values.push(f64::from_bits(last));
    for _ in 1..count {
        if bits.read_bit()? {
            last ^= window.read(&mut bits)?;
        }
        values.push(f64::from_bits(last));
    }
    if bits.is_at_end() { Ok(()) } else { Err(bits.malformed("bits are left over")) }
}
