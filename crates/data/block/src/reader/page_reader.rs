//! Fetches and decodes pages of `chunks.parquet`. It knows rows by number only, so a merge can keep it and free the
//! block's index.

use std::ops::Range;
use std::sync::Arc;

use futures::{StreamExt, TryStreamExt, stream};
use model::{ErrorKind, TimeRange};
use service::WorkLength;
use work_pool::WorkPool;

use super::open_block::{Fetch, fetches};
use super::{INLINE_PAGE_BYTES_MAX, READS_IN_FLIGHT_MAX, RowColumns, RowPart, by_row};
use crate::blocking;
use crate::chunks::{ColumnPage, PageTable, UnpackedPage, decode_body, decode_value};
use crate::error::BlockError;
use crate::location::ObjectLocation;
use crate::range::{CachedPage, RangeReader};

/// The samples of an opened block. Cheap to clone.
#[derive(Clone)]
pub(crate) struct PageReader {
    pub(super) reader: Arc<dyn RangeReader>,
    pub(crate) table: Arc<PageTable>,
}

impl PageReader {
    /// Returns the chunks that overlap a range of the wanted rows of pages, which come in file order; in row order
    /// and grouped by content. Cancel-safe.
    pub(crate) async fn read_rows(
        &self,
        pages: Vec<(&ColumnPage, Vec<u32>)>,
        range: TimeRange,
    ) -> Result<Vec<(u32, RowColumns)>, BlockError> {
        let fetches = stream::iter(fetches(pages)).map(|fetch| self.fetch(fetch, range, None));
        Ok(by_row(fetches.buffer_unordered(READS_IN_FLIGHT_MAX).try_collect().await?))
    }

    /// Reads some pages; once more when one of them is damaged.
    pub(super) async fn fetch(
        &self,
        fetch: Fetch,
        range: TimeRange,
        pool: Option<WorkPool>,
    ) -> Result<Vec<RowPart>, BlockError> {
        let fetch = Arc::new(fetch);
        match self.fetch_once(Arc::clone(&fetch), range, pool).await {
            Err(error) if error.kind() == ErrorKind::Corrupt => {
                for (page, _) in &*fetch {
                    self.reader.forget(self.table.key(), page.bytes.clone()).await;
                }
                self.fetch_once(fetch, range, pool).await
            }
            read => read,
        }
    }

    async fn fetch_once(
        &self,
        fetch: Arc<Fetch>,
        range: TimeRange,
        pool: Option<WorkPool>,
    ) -> Result<Vec<RowPart>, BlockError> {
        let reader = self.clone();
        let key = self.table.key();
        let ranges: Vec<Range<u64>> = fetch.iter().map(|(page, _)| page.bytes.clone()).collect();
        let parts = self.reader.read_parts(key, &ranges).await?;
        let is_small =
            ranges.iter().map(|bytes| bytes.end - bytes.start).sum::<u64>() <= INLINE_PAGE_BYTES_MAX;
        blocking::run(WorkLength::short_if(is_small), pool, key, move || {
            let mut rows = Vec::with_capacity(fetch.iter().map(|(_, wanted)| wanted.len()).sum());
            for ((page, wanted), cached) in fetch.iter().zip(parts) {
                reader.read_page(page, wanted, cached, &range, &mut rows)?;
            }
            Ok(rows)
        })
        .await
    }

    /// Decodes one page and appends the wanted rows of it, each with its chunks of the range.
    fn read_page(
        &self,
        page: &ColumnPage,
        wanted: &[u32],
        cached: CachedPage,
        range: &TimeRange,
        rows: &mut Vec<RowPart>,
    ) -> Result<(), BlockError> {
        let table = &self.table;
        let values = match &cached {
            CachedPage::Packed(bytes) | CachedPage::Reused(bytes) => {
                table.decode_page(page, bytes.clone())?
            }
            CachedPage::Unpacked(_) => Vec::new(),
        };
        let start_ms = table.window(page).start;
        for row in wanted {
            let position = (row - page.rows.start) as usize;
            let chunks = match &cached {
                CachedPage::Unpacked(unpacked) => decode_body(start_ms, unpacked.body(position), range),
                _ => decode_value(start_ms, values[position].data(), range),
            };
            let chunks = chunks.map_err(|e| {
                let location = ObjectLocation::Value { column: table.column_name(page), row: *row };
                BlockError::corrupt(table.key(), location, e)
            })?;
            rows.push((*row, table.content(page), chunks));
        }
        if matches!(cached, CachedPage::Reused(_))
            && let Some(unpacked) = UnpackedPage::from_values(&values)
        {
            self.reader.keep_unpacked(table.key(), page.bytes.clone(), unpacked);
        }
        Ok(())
    }
}
