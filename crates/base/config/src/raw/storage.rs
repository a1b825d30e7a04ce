//! The section `storage` as serde reads it.

use serde_saphyr::Spanned;

use super::section;
use crate::TsdbConfig;
use crate::check::{ConfigErrors, KeyPath, SpannedText};
use crate::schema::Section;

section! {
    /// Keys of `storage`.
    Storage { tsdb: RawTsdb, exemplars: RawExemplars, }
}

section! {
    /// Keys of `storage.tsdb`.
    RawTsdb {
        read { out_of_order_time_window: SpannedText, retention: Retention, }
        ignored { stale_series_compaction_threshold, chunk_encoding, }
    }
}

section! {
    /// Keys of `storage.exemplars`.
    RawExemplars { max_exemplars: i64, }
}

section! {
    /// Keys of `storage.tsdb.retention`.
    Retention { time: SpannedText, size: SpannedText, percentage: Spanned<Option<f64>>, }
}

impl Storage {
    /// Returns `storage.tsdb`, and how many exemplars are kept.
    pub(crate) fn build(self, path: &KeyPath, errors: &mut ConfigErrors) -> (TsdbConfig, Option<u32>) {
        self.report(path, errors);
        let exemplars = self.exemplars.unwrap_or_default();
        exemplars.report(&path.key("exemplars"), errors);
        // In Prometheus, a negative number means none.
        let exemplars_max = exemplars.max_exemplars.map(|max| u32::try_from(max.max(0)).unwrap_or(u32::MAX));
        let path = path.key("tsdb");
        let tsdb = self.tsdb.unwrap_or_default();
        tsdb.report(&path, errors);
        let retention = tsdb.retention.unwrap_or_default();
        retention.report(&path.key("retention"), errors);
        let window = tsdb.out_of_order_time_window.as_ref();
        let out_of_order_window_ms = errors.duration(&path.key("out_of_order_time_window"), window);
        let path = path.key("retention");
        let percentage = retention.percentage.as_ref().and_then(|given| given.value);
        if let Some((given, percentage)) = retention.percentage.as_ref().zip(percentage)
            && !(0.0..=100.0).contains(&percentage)
        {
            errors.at(&path.key("percentage"), given, format!("{percentage}, expected 0 to 100"));
        }
        let tsdb = TsdbConfig {
            out_of_order_window_ms,
            retention_ms: errors.duration(&path.key("time"), retention.time.as_ref()).filter(|ms| *ms > 0),
            retention_size_bytes: errors
                .size(&path.key("size"), retention.size.as_ref())
                .filter(|bytes| *bytes > 0),
            retention_percentage: percentage.filter(|percentage| *percentage > 0.0),
        };
        (tsdb, exemplars_max)
    }
}
