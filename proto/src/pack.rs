//! Compresses messages for slow links, with zstd at its fastest level.

use std::cell::RefCell;

use prost::Message;
use zstd::bulk::{Compressor, Decompressor};

use crate::clusters::Packed;

/// Fastest compression level.
const LEVEL: i32 = 1;
/// Maximum size of a decompressed message.
pub const SIZE_BYTES_MAX: u64 = 256 << 20;

thread_local! {
    // Otherwise each frame would allocate and clear the tables of a new context.
    static COMPRESSOR: RefCell<Compressor<'static>> = RefCell::new(Compressor::new(LEVEL).expect("the level exists"));
    static DECOMPRESSOR: RefCell<Decompressor<'static>> = RefCell::default();
}

/// A message that can be compressed.
pub trait PackableMessage: Message + Default + 'static {}
impl<M: Message + Default + 'static> PackableMessage for M {}

/// A compressed message is invalid.
#[derive(Debug, thiserror::Error)]
pub enum UnpackError {
    /// The declared size exceeds the limit.
    #[error("a message of {size} bytes, at most {SIZE_BYTES_MAX} are read")]
    TooLarge {
        /// Declared size in bytes.
        size: u64,
    },
    /// The bytes cannot be decompressed.
    #[error("a message cannot be decompressed: {0}")]
    Compression(#[from] std::io::Error),
    /// The content is another message.
    #[error("a message is malformed: {0}")]
    Message(#[from] prost::DecodeError),
}

/// Compresses bytes with zstd.
pub fn pack_bytes(bytes: &[u8]) -> Packed {
    let zstd = COMPRESSOR.with_borrow_mut(|compressor| compressor.compress(bytes));
    let zstd = zstd.expect("a buffer of the right size is given");
    Packed { zstd: zstd.into(), size: bytes.len() as u64 }
}

/// Compresses a message.
pub fn pack(message: &impl PackableMessage) -> Packed {
    pack_bytes(&message.encode_to_vec())
}

/// Decompresses bytes.
///
/// # Errors
/// If they are damaged, or larger than declared.
pub fn unpack_bytes(packed: &Packed) -> Result<Vec<u8>, UnpackError> {
    if packed.size > SIZE_BYTES_MAX {
        return Err(UnpackError::TooLarge { size: packed.size });
    }
    Ok(DECOMPRESSOR
        .with_borrow_mut(|decompressor| decompressor.decompress(&packed.zstd, packed.size as usize))?)
}

/// Decompresses a message; its byte fields share one buffer.
///
/// # Errors
/// See [`unpack_bytes`]; also if it is another message.
pub fn unpack<M: PackableMessage>(packed: &Packed) -> Result<M, UnpackError> {
    Ok(M::decode(bytes::Bytes::from(unpack_bytes(packed)?))?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::StringsResponse;

    #[test]
    fn messages_come_back_and_nothing_else_does() {
        let sent = StringsResponse { values: vec!["a value".to_owned(); 100], ..StringsResponse::default() };
        let packed = pack(&sent);
        assert!(packed.zstd.len() < 100, "{} bytes", packed.zstd.len());
        assert_eq!(unpack::<StringsResponse>(&packed).expect("unpacks"), sent);
        let smaller = Packed { size: packed.size - 1, ..packed.clone() };
        let larger = Packed { size: SIZE_BYTES_MAX + 1, ..packed.clone() };
        let cut = Packed { zstd: packed.zstd.slice(..9), ..packed };
        for damaged in [smaller, larger, cut] {
            assert!(unpack::<StringsResponse>(&damaged).is_err());
        }
        assert!(unpack::<StringsResponse>(&pack_bytes(b"\xff\xff")).is_err());
    }
}
