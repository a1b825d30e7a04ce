//! Size limits of one series. A byte of a body may become dozens of bytes once it is read, and looking for
//! labels that are given twice takes time with the square of their number.

use crate::error::ValueError;

/// Maximum number of labels of a series, and of an exemplar.
pub const LABELS_MAX: usize = 1024;
/// The longest line of a text with a sample, and the largest metric of a protobuf.
pub const METRIC_BYTES_MAX: usize = 4 << 20;
/// The maximum size of all series that one histogram or summary expands to: each repeats its name and labels. Leaves room
/// for 65,536 buckets with nearly 2 KiB of labels.
const EXPANDED_BYTES_MAX: usize = 128 << 20;

/// Checks the size of a metric that expands to `parts` series, each with `key_bytes` of name and labels.
pub(crate) fn check_expansion(key_bytes: usize, parts: usize) -> Result<(), ValueError> {
    if key_bytes.saturating_mul(parts) <= EXPANDED_BYTES_MAX {
        return Ok(());
    }
    Err(ValueError::ExpansionTooLarge { parts, bytes_max: EXPANDED_BYTES_MAX })
}

/// Returns the message for a series that has too many labels.
pub(crate) fn too_many_labels() -> String {
    format!("more than the {LABELS_MAX} labels allowed")
}

/// Returns the message for a line or a metric that is too long.
pub(crate) fn too_long() -> String {
    format!("a metric of more than the {METRIC_BYTES_MAX} bytes allowed")
}
