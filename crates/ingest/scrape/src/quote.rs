//! Quotes the beginning of malformed input, for error messages.

use model::go_literal::{UnicodeEscapes, quote_with};

/// How much of a malformed line an error shows; the rest could be megabytes.
pub(crate) const DISPLAYED_BYTES_MAX: usize = 512;

/// Returns bytes in quotes, with escapes for unprintable bytes; longer input is cut and ends in an ellipsis.
pub(crate) fn quote(bytes: &[u8]) -> String {
    let displayed = &bytes[..bytes.len().min(DISPLAYED_BYTES_MAX)];
    let mut quoted = quote_with(displayed, '"', UnicodeEscapes::Never);
    if displayed.len() < bytes.len() {
        quoted.insert_str(quoted.len() - 1, "...");
    }
    quoted
}
