//! Decompresses request bodies within a size limit.

use std::io::Read;

use axum::body::Bytes;

/// Reads a decompressor's output, up to a limit.
///
/// # Errors
/// A message when the compressed bytes are invalid or the output is too large.
pub(crate) fn decompress(reader: impl Read, bytes_max: usize) -> Result<Bytes, String> {
    let mut bytes = Vec::new();
    let read = reader.take(bytes_max as u64 + 1).read_to_end(&mut bytes);
    read.map_err(|error| format!("the compressed body is corrupt: {error}"))?;
    if bytes.len() > bytes_max {
        return Err(format!("the body decompresses to more than the {bytes_max} bytes allowed"));
    }
    Ok(bytes.into())
}
