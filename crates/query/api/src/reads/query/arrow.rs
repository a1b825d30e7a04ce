//! A query's result as an Arrow IPC stream, for callers whose `Accept` header asks for one.
//!
//! The query is evaluated whole, as for JSON, so errors keep their status and warnings are known when the schema is written.
//! Batches are then encoded while the client reads. The columns are specified in `docs/data-frames.md`.

use axum::response::{IntoResponse as _, Response};
use http::header::{self, HeaderValue};
use model::{ErrorKind, LabelSet};
use promql::{MatrixSeries, QueryResult, QueryValue, VectorSample};
use response_body::{BodyParts, compress_parts, stream_parts};
use sample_table::{
    ARROW_MEDIA_TYPE, BATCH_BYTES, TableError, TableFormat, TableLayout, TableMetadata, TableRow, TableWriter,
};
use storage::{StorageError, WorkPool};

use super::result::result_type;
use crate::ApiError;
use crate::request::endpoint::VARY;

/// How many batches are in memory: one as rows and as bytes, one that waits, and one that is being sent.
const BATCHES_HELD: usize = 4;

/// A result that is not yet written.
pub(crate) struct ResultTable {
    pub(super) result: QueryResult,
    /// What the JSON response has in `data` beside the result, as JSON.
    pub(super) extras: Vec<(&'static str, String)>,
}

/// Returns whether the values of `Accept` name Arrow, and do not prefer JSON. A wildcard alone means JSON.
pub(super) fn is_accepted<'a>(accept: impl Iterator<Item = &'a str>) -> bool {
    let mut arrow = 0.0;
    let mut json = 0.0;
    for range in accept.flat_map(|value| value.split(',')) {
        let mut parts = range.split(';').map(str::trim);
        let media_type = parts.next().unwrap_or_default();
        let quality = parts.find_map(|part| part.strip_prefix("q=")?.parse::<f32>().ok()).unwrap_or(1.0);
        if media_type.eq_ignore_ascii_case(ARROW_MEDIA_TYPE) {
            arrow = quality;
        } else if media_type.eq_ignore_ascii_case("application/json") {
            json = quality;
        }
    }
    arrow > 0.0 && arrow >= json
}

impl ResultTable {
    /// Returns the response. After an error its body breaks off, which the client notices.
    ///
    /// # Errors
    /// When the result has too many label names, or the query no memory left for its batches.
    pub(crate) async fn respond(
        mut self,
        warnings: Vec<String>,
        infos: Vec<String>,
        takes_gzip: bool,
    ) -> Result<Response, ApiError> {
        self.extras.push(("warnings", serde_json::Value::from(warnings).to_string()));
        self.extras.push(("infos", serde_json::Value::from(infos).to_string()));
        let begun = WorkPool::People.run(move || self.into_parts()).await;
        let mut parts = begun
            .map_err(|error| ApiError::Internal(format!("the result could not be written: {error}")))??;
        let mut headers = header::HeaderMap::new();
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(ARROW_MEDIA_TYPE));
        headers.insert(header::VARY, HeaderValue::from_static(VARY));
        if takes_gzip {
            headers.insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
            parts = compress_parts(parts);
        }
        Ok((headers, stream_parts(parts)).into_response())
    }

    fn into_parts(self) -> Result<BodyParts, StorageError> {
        let QueryResult { value, memory, .. } = self.result;
        let mut metadata: TableMetadata =
            self.extras.into_iter().map(|(key, json)| (key.to_owned(), json)).collect();
        metadata.insert("resultType".to_owned(), result_type(&value).to_owned());
        let (layout, rows) = layout_and_rows(&value).map_err(storage_error)?;
        let series: Box<dyn Iterator<Item = MatrixSeries> + Send> = match value {
            QueryValue::String { time_ms, value } => {
                return Ok(Box::new(std::iter::once(
                    sample_table::text_stream(time_ms, &value, metadata).map_err(storage_error),
                )));
            }
            QueryValue::Scalar { time_ms, value } => {
                let sample = VectorSample { labels: LabelSet::empty(), time_ms, value, histogram: None };
                Box::new(std::iter::once(sample_as_series(sample)))
            }
            QueryValue::Vector(samples) => Box::new(samples.into_iter().map(sample_as_series)),
            QueryValue::Matrix(series) => Box::new(series.into_iter()),
        };
        let bytes = (2 * rows * layout.row_bytes()).min(BATCHES_HELD * BATCH_BYTES);
        let batches = memory.beside(bytes as u64)?;
        let writer = TableWriter::new(layout, TableFormat::Arrow, metadata).map_err(storage_error)?;
        let mut encoder = SeriesEncoder { writer: Some(writer), series, current: None };
        Ok(Box::new(std::iter::from_fn(move || {
            let _held = (&memory, &batches);
            encoder.next_part().map_err(storage_error).transpose()
        })))
    }
}

fn layout_and_rows(value: &QueryValue) -> Result<(TableLayout, usize), TableError> {
    let (layout, histograms, rows) = match value {
        QueryValue::Scalar { .. } | QueryValue::String { .. } => (layout(std::iter::empty())?, 0, 1),
        QueryValue::Vector(samples) => {
            let histograms = samples.iter().filter(|sample| sample.histogram.is_some()).count();
            (layout(samples.iter().map(|sample| &sample.labels))?, histograms, samples.len())
        }
        QueryValue::Matrix(series) => {
            let histograms: usize = series.iter().map(|series| series.histograms.len()).sum();
            let floats: usize = series.iter().map(|series| series.points.len()).sum();
            (layout(series.iter().map(|series| &series.labels))?, histograms, floats + histograms)
        }
    };
    Ok((if histograms > 0 { layout.with_histograms() } else { layout }, rows))
}

fn layout<'a>(all: impl Iterator<Item = &'a LabelSet>) -> Result<TableLayout, TableError> {
    TableLayout::from_label_names(all.flat_map(LabelSet::iter).map(|(name, _)| name))
}

fn sample_as_series(VectorSample { labels, time_ms, value, histogram }: VectorSample) -> MatrixSeries {
    match histogram {
        None => MatrixSeries { labels, points: vec![(time_ms, value)], histograms: Vec::new() },
        Some(histogram) => {
            MatrixSeries { labels, points: Vec::new(), histograms: vec![(time_ms, histogram)] }
        }
    }
}

/// Writes series one after the other, and stops after each batch.
struct SeriesEncoder {
    /// `None` once the stream has ended.
    writer: Option<TableWriter>,
    series: Box<dyn Iterator<Item = MatrixSeries> + Send>,
    current: Option<SeriesCursor>,
}

/// A series, and how many of its floats and histograms are written.
struct SeriesCursor {
    series: MatrixSeries,
    floats: usize,
    histograms: usize,
}

impl SeriesEncoder {
    fn next_part(&mut self) -> Result<Option<Vec<u8>>, TableError> {
        let Some(mut writer) = self.writer.take() else { return Ok(None) };
        loop {
            let bytes = writer.take_bytes();
            if !bytes.is_empty() {
                self.writer = Some(writer);
                return Ok(Some(bytes));
            }
            if self.current.as_ref().is_none_or(SeriesCursor::is_done) {
                self.current =
                    self.series.next().map(|series| SeriesCursor { series, floats: 0, histograms: 0 });
            }
            match &mut self.current {
                Some(cursor) => cursor.write_some(&mut writer)?,
                None => return writer.finish().map(Some),
            }
        }
    }
}

impl SeriesCursor {
    fn is_done(&self) -> bool {
        self.floats == self.series.points.len() && self.histograms == self.series.histograms.len()
    }

    /// Writes floats up to the next histogram, or else that histogram, so that rows are in the order of time.
    fn write_some(&mut self, writer: &mut TableWriter) -> Result<(), TableError> {
        let mut floats = &self.series.points[self.floats..];
        if let Some((time_ms, histogram)) = self.series.histograms.get(self.histograms) {
            floats = &floats[..floats.partition_point(|(float_ms, _)| float_ms < time_ms)];
            if floats.is_empty() {
                self.histograms += 1;
                let row =
                    TableRow { time_ms: *time_ms, histogram: Some(histogram.clone()), ..TableRow::default() };
                return writer.push(&self.series.labels, &row);
            }
        }
        self.floats += writer.push_floats(&self.series.labels, floats)?;
        Ok(())
    }
}

fn storage_error(error: TableError) -> StorageError {
    match error {
        TableError::TooManyLabels(_) => StorageError::new(ErrorKind::LimitExceeded, error.to_string()),
        _ => {
            StorageError::with_source(ErrorKind::Internal, "the result could not be written as Arrow", error)
        }
    }
}
