//! Keeps the results of a part in a temporary file, since they arrive by time and a block is built by series.
//!
//! Each chunk's record points to the previous one of its series. So memory holds only the labels and one position of each series,
//! however many samples there are.

use std::collections::{BTreeMap, HashMap};
use std::fs::File;
use std::io::{self, BufWriter, Write as _};
use std::os::unix::fs::FileExt as _;

use model::{LabelSet, Samples};
use proto::frame::WireChunk;
use server::fatal::FatalError;

/// The most memory that the series of a part may take, and what one takes besides its labels until its block is built.
const SERIES_BYTES_MAX: usize = 256 << 20;
const SERIES_OVERHEAD_BYTES: usize = 256;
/// A record begins with the offset and the size of the previous one, and the index of its rule.
const HEADER_BYTES: usize = 3 * size_of::<u64>();

/// The place of a record in the file; of size 0 for none.
#[derive(Clone, Copy, Default)]
pub(super) struct RecordPosition {
    offset: u64,
    size_bytes: u64,
}

/// Takes the results of a part.
pub(super) struct ResultSpool {
    file: BufWriter<File>,
    file_bytes: u64,
    last_records: HashMap<LabelSet, RecordPosition>,
    series_bytes: usize,
}

/// All results of a part.
pub(super) struct SpooledResults {
    file: File,
    pub(super) file_bytes: u64,
    /// Each with its last record.
    pub(super) series: Vec<(LabelSet, RecordPosition)>,
}

impl ResultSpool {
    pub(super) fn create() -> Result<Self, FatalError> {
        let file = BufWriter::new(tempfile::tempfile().map_err(explain)?);
        Ok(Self { file, file_bytes: 0, last_records: HashMap::new(), series_bytes: 0 })
    }

    /// Adds results of a rule, which are later than its earlier ones.
    pub(super) fn add(
        &mut self,
        rule: usize,
        series: Vec<(LabelSet, Vec<WireChunk>)>,
    ) -> Result<(), FatalError> {
        for (labels, chunks) in series {
            let last = self.last_records.entry(labels).or_insert_with_key(|labels| {
                self.series_bytes += labels.as_bytes().len() + SERIES_OVERHEAD_BYTES;
                RecordPosition::default()
            });
            for chunk in chunks {
                let header = [last.offset, last.size_bytes, rule as u64].map(u64::to_le_bytes);
                self.file.write_all(header.as_flattened()).map_err(explain)?;
                self.file.write_all(&chunk.data).map_err(explain)?;
                *last = RecordPosition {
                    offset: self.file_bytes,
                    size_bytes: (HEADER_BYTES + chunk.data.len()) as u64,
                };
                self.file_bytes += last.size_bytes;
            }
        }
        if self.series_bytes > SERIES_BYTES_MAX {
            return Err(FatalError::failed(format!(
                "the {} series of one part take more than {} MiB: lower --part-duration, or choose fewer rules with --group",
                self.last_records.len(),
                SERIES_BYTES_MAX >> 20
            )));
        }
        Ok(())
    }

    pub(super) fn finish(self) -> Result<SpooledResults, FatalError> {
        let file = self.file.into_inner().map_err(|error| explain(error.into_error()))?;
        Ok(SpooledResults {
            file,
            file_bytes: self.file_bytes,
            series: self.last_records.into_iter().collect(),
        })
    }
}

impl SpooledResults {
    /// Returns the samples of the series with this last record, by the index of their rule.
    pub(super) fn read(&self, last: RecordPosition) -> io::Result<BTreeMap<usize, Samples>> {
        let mut records = Vec::new();
        let mut position = last;
        while position.size_bytes > 0 {
            let mut record = vec![0; position.size_bytes as usize];
            self.file.read_exact_at(&mut record, position.offset)?;
            let (numbers, _) = record.as_chunks();
            let [offset, size_bytes, rule] = [0, 1, 2].map(|field| u64::from_le_bytes(numbers[field]));
            if offset.saturating_add(size_bytes) > position.offset
                || (1..HEADER_BYTES as u64).contains(&size_bytes)
            {
                return Err(io::Error::other(format!("the record at byte {} is damaged", position.offset)));
            }
            position = RecordPosition { offset, size_bytes };
            records.push((rule as usize, record));
        }
        let mut results: BTreeMap<usize, Samples> = BTreeMap::new();
        for (rule, record) in records.into_iter().rev() {
            chunk::decode(&record[HEADER_BYTES..], results.entry(rule).or_default())
                .map_err(io::Error::other)?;
        }
        Ok(results)
    }
}

fn explain(error: io::Error) -> FatalError {
    let dir = tempfile::env::temp_dir();
    FatalError::failed(format!(
        "temporary files in {}: {error}: set TMPDIR, or lower --part-duration",
        dir.display()
    ))
}
