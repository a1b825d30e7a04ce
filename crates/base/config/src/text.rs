//! The text of a file, however an editor or a shell saved it: as UTF-8 with or without a byte-order mark, or as UTF-16.

use std::fs::File;
use std::io::{self, ErrorKind, Read as _};
use std::path::Path;

use encoding_rs::{UTF_16BE, UTF_16LE};

use crate::EncodingError;

/// The largest file that is read.
const FILE_BYTES_MAX: u64 = 64 << 20;

/// Reads a hand-written text file.
///
/// # Errors
/// When it cannot be read, is too large, or is not text.
pub fn read_text(file: &Path) -> io::Result<String> {
    if file.is_dir() {
        return Err(io::Error::new(ErrorKind::IsADirectory, "is a directory: name the file in it"));
    }
    let mut bytes = Vec::new();
    File::open(file)?.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > FILE_BYTES_MAX {
        let reason = format!("is larger than {FILE_BYTES_MAX} bytes: write several files");
        return Err(io::Error::new(ErrorKind::FileTooLarge, reason));
    }
    decode(bytes).map_err(|reason| io::Error::new(ErrorKind::InvalidData, reason))
}

/// Decodes a file.
///
/// # Errors
/// With the line of the first byte that is not UTF-8, and what to do.
pub fn decode(bytes: Vec<u8>) -> Result<String, EncodingError> {
    if let Some(text) = decode_utf16(&bytes) {
        return text.map(with_line_feeds);
    }
    let mut text = String::from_utf8(bytes).map_err(|error| {
        let valid = &error.as_bytes()[..error.utf8_error().valid_up_to()];
        let line = valid.iter().filter(|byte| **byte == b'\n').count() + 1;
        EncodingError::NotUtf8(line)
    })?;
    if text.starts_with('\u{feff}') {
        text.drain(..'\u{feff}'.len_utf8());
    }
    Ok(with_line_feeds(text))
}

/// Converts line ends to line feeds: some editors still end lines with a carriage return alone, and a comment in the first line
/// would then swallow all the others.
fn with_line_feeds(text: String) -> String {
    if text.contains('\n') || !text.contains('\r') { text } else { text.replace('\r', "\n") }
}

/// Decodes UTF-16, which Windows PowerShell writes; `None` for any other text.
///
/// No configuration begins with a NUL or has one behind its first letter, so the mark may be missing.
fn decode_utf16(bytes: &[u8]) -> Option<Result<String, EncodingError>> {
    let encoding = match bytes {
        [0xff, 0xfe, ..] | [1..=255, 0, 1..=255, 0, ..] => UTF_16LE,
        [0xfe, 0xff, ..] | [0, 1..=255, 0, 1..=255, ..] => UTF_16BE,
        _ => return None,
    };
    let (text, is_torn) = encoding.decode_with_bom_removal(bytes);
    Some(if is_torn { Err(EncodingError::TornUtf16) } else { Ok(text.into_owned()) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_read_as_editors_and_shells_save_them() {
        let text = "a: ü\r\n- 𝄞\n";
        let utf16 = |to_bytes: fn(u16) -> [u8; 2], text: &str| -> Vec<u8> {
            text.encode_utf16().flat_map(to_bytes).collect()
        };
        let marked = format!("\u{feff}{text}");
        for (name, bytes) in [
            ("UTF-8", text.as_bytes().to_vec()),
            ("UTF-8 with a mark", marked.as_bytes().to_vec()),
            ("UTF-16, little end first", utf16(u16::to_le_bytes, &marked)),
            ("UTF-16, big end first", utf16(u16::to_be_bytes, &marked)),
            ("UTF-16 without a mark", utf16(u16::to_le_bytes, text)),
            ("UTF-16 without a mark, big end first", utf16(u16::to_be_bytes, text)),
        ] {
            assert_eq!(decode(bytes).as_deref(), Ok(text), "{name}");
        }
        assert_eq!(decode(b"# a\rb: c\r".to_vec()).as_deref(), Ok("# a\nb: c\n"));
        assert_eq!(decode(b"a: b\r\n".to_vec()).as_deref(), Ok("a: b\r\n"));
        for (bytes, expected) in [
            (&b"a: b\nc: \xfc\n"[..], "line 2 is not UTF-8: save the file as UTF-8"),
            (b"\xff\xfea\0b", "is truncated UTF-16: save the file as UTF-8"),
        ] {
            assert_eq!(decode(bytes.to_vec()).expect_err(expected).to_string(), expected);
        }
    }
}
