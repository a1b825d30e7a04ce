//! The series that a histogram or a summary expands to, in formats that encode it in one piece.

/// Which series of a family a sample belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum PartName {
    Plain,
    Native,
    Count,
    Sum,
    Bucket,
    Quantile,
    /// The count of a gauge histogram, in OpenMetrics.
    GaugeCount,
    /// The sum of a gauge histogram, in OpenMetrics.
    GaugeSum,
}

impl PartName {
    /// Returns the suffix after the family's name.
    pub(crate) fn suffix(self) -> &'static str {
        match self {
            Self::Plain | Self::Native | Self::Quantile => "",
            Self::Count => "_count",
            Self::Sum => "_sum",
            Self::Bucket => "_bucket",
            Self::GaugeCount => "_gcount",
            Self::GaugeSum => "_gsum",
        }
    }

    /// Returns the label that holds the bound.
    pub(crate) fn bound_label(self) -> Option<&'static str> {
        match self {
            Self::Bucket => Some("le"),
            Self::Quantile => Some("quantile"),
            _ => None,
        }
    }

    pub(crate) fn is_native(self) -> bool {
        self == Self::Native
    }
}
