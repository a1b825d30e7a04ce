//! The section `otlp` as serde reads it.

use super::section;
use crate::check::SpannedText;

section! {
    /// Keys of `otlp`.
    Otlp {
        translation_strategy: SpannedText,
        promote_resource_attributes: Vec<SpannedText>,
        promote_all_resource_attributes: bool,
        ignore_resource_attributes: Vec<SpannedText>,
        keep_identifying_resource_attributes: bool,
        convert_histograms_to_nhcb: bool,
        promote_scope_metadata: bool,
        label_name_underscore_sanitization: bool,
        label_name_preserve_multiple_underscores: bool,
    }
}
