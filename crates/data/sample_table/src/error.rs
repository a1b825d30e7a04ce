//! Why a table cannot be written or read.

use crate::layout::LABEL_COLUMNS_MAX;

/// Why a table cannot be written or read.
#[derive(Debug, thiserror::Error)]
pub enum TableError {
    /// The series have this many label names.
    #[error(
        "the series have {0} label names, and a table has at most {LABEL_COLUMNS_MAX} columns of labels: select fewer metrics"
    )]
    TooManyLabels(usize),
    /// A row has something that the layout has no column for.
    #[error("the table has no column for {0}")]
    MissingColumn(String),
    /// The library refused the rows.
    #[error("cannot encode the table")]
    Encode(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// The bytes are damaged, or in another format.
    #[error("cannot read the Arrow stream")]
    Decode(#[source] Box<dyn std::error::Error + Send + Sync>),
}

impl TableError {
    pub(crate) fn encode(error: impl std::error::Error + Send + Sync + 'static) -> Self {
        Self::Encode(Box::new(error))
    }

    pub(crate) fn decode(error: impl std::error::Error + Send + Sync + 'static) -> Self {
        Self::Decode(Box::new(error))
    }
}
