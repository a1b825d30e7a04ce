//! The location of damage in a block: where an operator should look, and how far the damage reaches.

use std::fmt;

/// A location in an object of a block.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ObjectLocation {
    /// The object as a whole: its size, its checksum, or that it is there at all.
    Object,
    /// A read that returned too few bytes.
    Bytes {
        /// The first byte that was asked for.
        start: u64,
        /// The byte after the last.
        end: u64,
    },
    /// The catalogue's entry of the object.
    CatalogueEntry,
    /// Parquet's footer with the page index.
    Footer,
    /// The key-value metadata of the Parquet footer.
    Metadata,
    /// An embedded section of `series.parquet`.
    Section(&'static str),
    /// A column of `series.parquet`.
    Column(String),
    /// A page of `chunks.parquet`.
    Page {
        /// Name of its column.
        column: String,
        /// First of its rows.
        first_row: u32,
        /// Last of its rows, inclusive.
        last_row: u32,
    },
    /// One value of `chunks.parquet`, in a page that is as it was written.
    Value {
        /// Name of its column.
        column: String,
        /// The row of the value.
        row: u32,
    },
    /// A series whose samples cannot be merged.
    Series(String),
}

impl ObjectLocation {
    /// Returns the kind of location as a metric label value, one of a few fixed words.
    pub fn part(&self) -> &'static str {
        match self {
            Self::Object => "object",
            Self::Bytes { .. } => "bytes",
            Self::CatalogueEntry => "catalogue_entry",
            Self::Footer => "footer",
            Self::Metadata => "metadata",
            Self::Section(_) => "section",
            Self::Column(_) => "column",
            Self::Page { .. } => "page",
            Self::Value { .. } => "value",
            Self::Series(_) => "series",
        }
    }

    /// Returns whether the rest of the block can be read without this part.
    pub fn is_contained(&self) -> bool {
        matches!(self, Self::Page { .. } | Self::Value { .. } | Self::Series(_))
    }
}

impl fmt::Display for ObjectLocation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Object => f.write_str("object"),
            Self::Bytes { start, end } => write!(f, "bytes {start} to {end}"),
            Self::CatalogueEntry => f.write_str("catalogue entry"),
            Self::Footer => f.write_str("footer"),
            Self::Metadata => f.write_str("metadata"),
            Self::Section(name) => write!(f, "section {name}"),
            Self::Column(name) => write!(f, "column {name}"),
            Self::Page { column, first_row, last_row } => {
                write!(f, "column {column}, rows {first_row} to {last_row}")
            }
            Self::Value { column, row } => write!(f, "column {column}, row {row}"),
            Self::Series(labels) => write!(f, "series {labels}"),
        }
    }
}
