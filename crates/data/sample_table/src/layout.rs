//! Which columns a table has.

use std::collections::BTreeSet;

use crate::error::TableError;

/// Every row has a cell for every label name, so series with different names make a table grow with the square of their number.
pub const LABEL_COLUMNS_MAX: usize = 4096;

/// The columns of a table. All have `time` and `value`.
#[derive(Clone, Debug)]
pub struct TableLayout {
    pub(crate) labels: LabelLayout,
    pub(crate) has_histograms: bool,
    pub(crate) has_intervals: bool,
}

#[derive(Clone, Debug)]
pub(crate) enum LabelLayout {
    /// The metric's name, and the other labels as a JSON object. Histograms are JSON too.
    Json,
    /// A column for each of these names, which are sorted.
    Columns(Vec<String>),
}

impl TableLayout {
    /// Returns the layout with a column for each label name, for floats. Names may come in any order, and repeatedly.
    ///
    /// # Errors
    /// [`TableError::TooManyLabels`] above [`LABEL_COLUMNS_MAX`] names.
    pub fn from_label_names<'a>(names: impl IntoIterator<Item = &'a str>) -> Result<Self, TableError> {
        // `collect` would hold all repetitions at once.
        let mut distinct = BTreeSet::new();
        distinct.extend(names);
        if distinct.len() > LABEL_COLUMNS_MAX {
            return Err(TableError::TooManyLabels(distinct.len()));
        }
        let labels = LabelLayout::Columns(distinct.into_iter().map(str::to_owned).collect());
        Ok(Self { labels, has_histograms: false, has_intervals: false })
    }

    /// Returns the layout with labels and histograms as JSON, which fits all series, raw and downsampled.
    pub fn json() -> Self {
        Self { labels: LabelLayout::Json, has_histograms: true, has_intervals: true }
    }

    /// Adds the column `histogram`.
    pub fn with_histograms(self) -> Self {
        Self { has_histograms: true, ..self }
    }

    /// Adds the columns of downsampled data: `resolution_ms`, `count`, `sum`, `min` and `max`.
    pub fn with_intervals(self) -> Self {
        Self { has_intervals: true, ..self }
    }

    /// Returns about how many bytes a row takes, without the buckets of a histogram and the text of labels.
    pub fn row_bytes(&self) -> usize {
        let label_columns = match &self.labels {
            LabelLayout::Json => 2,
            LabelLayout::Columns(names) => names.len(),
        };
        let numbers = 2 + 3 * usize::from(self.has_histograms) + 5 * usize::from(self.has_intervals);
        label_columns * size_of::<i32>() + numbers * size_of::<f64>()
    }
}
