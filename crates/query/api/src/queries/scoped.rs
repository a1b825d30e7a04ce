//! Restricts a view to what a caller may read. Partitions bypass it, so the engine takes [`Queryable::scope`] into its plan.

use std::collections::HashSet;
use std::sync::Arc;

use access::{Caller, TenantLimit};
use async_trait::async_trait;
use batch::owners::split_family;
use model::labels::METRIC_NAME;
use model::time::format_duration_ms;
use model::{
    ErrorKind, LabelSet, MatchOp, Matcher, MetricMetadata, SeriesCardinality, SeriesExemplars, TenantScope,
    TimeRange, TimestampMs,
};
use storage::{
    ClusterRead, DataChanges, DataMark, LabelRequest, LabelResponse, QueryMemory, Queryable, SelectRequest,
    SeriesPartition, SeriesSet, ShardRead, StorageError,
};

/// A family's metadata shows while one of its series had a sample this recently. Heads alone can answer for an hour.
const METADATA_AGE_MS: i64 = 3_600_000;
/// What the names of a family's series may have behind the family's name.
const FAMILY_SUFFIXES: [&str; 9] =
    ["", "_total", "_bucket", "_count", "_sum", "_created", "_info", "_gcount", "_gsum"];

pub(super) struct ScopedView {
    all: Arc<dyn Queryable>,
    caller: Caller,
    now_ms: fn() -> TimestampMs,
}

impl ScopedView {
    /// Returns the view itself for a caller of all tenants.
    pub(super) fn around(
        all: Arc<dyn Queryable>,
        caller: &Caller,
        now_ms: fn() -> TimestampMs,
    ) -> Arc<dyn Queryable> {
        match caller.readable() {
            TenantScope::All => all,
            TenantScope::Values(_) => Arc::new(Self { all, caller: caller.clone(), now_ms }),
        }
    }

    fn restricted(&self, request: &LabelRequest) -> LabelRequest {
        let mut request = request.clone();
        if request.selectors.is_empty() {
            // The scope alone may match series without the label, and no selector may match only by absence.
            request
                .selectors
                .push(vec![Matcher::new(MatchOp::NotEqual, METRIC_NAME, "").expect("no pattern to compile")]);
        }
        request.selectors.iter_mut().for_each(|selector| self.caller.readable().restrict(selector));
        request
    }

    /// Returns the tenant's limit on the range if a select exceeds it.
    fn exceeded_range_ms(&self, select: &SelectRequest) -> Option<(u64, TenantLimit)> {
        let length_ms = u64::try_from(select.range.end.ms_since(select.range.start)).unwrap_or_default();
        self.caller.range_limit().filter(|(limit_ms, _)| length_ms > *limit_ms)
    }
}

// A method that the trait gains must be written here too, or tenants would get its default.
#[deny(clippy::missing_trait_methods)]
#[async_trait]
impl Queryable for ScopedView {
    async fn select(&self, request: &SelectRequest, memory: &QueryMemory) -> Result<SeriesSet, StorageError> {
        self.check_selects(std::slice::from_ref(request))?;
        let mut request = request.clone();
        self.caller.readable().restrict(&mut request.matchers);
        self.all.select(&request, memory).await
    }

    async fn label_names(&self, request: &LabelRequest) -> Result<LabelResponse<String>, StorageError> {
        self.all.label_names(&self.restricted(request)).await
    }

    async fn label_values(
        &self,
        name: &str,
        request: &LabelRequest,
    ) -> Result<LabelResponse<String>, StorageError> {
        self.all.label_values(name, &self.restricted(request)).await
    }

    async fn series(&self, request: &LabelRequest) -> Result<LabelResponse<LabelSet>, StorageError> {
        self.all.series(&self.restricted(request)).await
    }

    async fn metadata(&self, family: Option<&str>) -> Result<LabelResponse<MetricMetadata>, StorageError> {
        let range = TimeRange::new((self.now_ms)().saturating_sub(METADATA_AGE_MS), TimestampMs::MAX);
        let recent = LabelRequest { selectors: Vec::new(), range, limit: None };
        let (mut found, names) =
            tokio::try_join!(self.all.metadata(family), self.label_values(METRIC_NAME, &recent))?;
        let families = names
            .values
            .iter()
            .flat_map(|name| FAMILY_SUFFIXES.iter().filter_map(|suffix| name.strip_suffix(suffix)));
        let families: HashSet<&str> = families.collect();
        found.values.retain(|entry| {
            let (family, owner) = split_family(&entry.family);
            families.contains(family)
                && owner.is_none_or(|value| self.caller.readable().contains(|_| Some(value)))
        });
        found.warnings.extend(names.warnings);
        found.warnings.sort();
        found.warnings.dedup();
        Ok(found)
    }

    async fn cardinality(&self, _: usize) -> Result<SeriesCardinality, StorageError> {
        Err(StorageError::new(ErrorKind::Invalid, "statistics of series need the right read for all tenants"))
    }

    async fn exemplars(
        &self,
        request: &LabelRequest,
    ) -> Result<LabelResponse<SeriesExemplars>, StorageError> {
        self.all.exemplars(&self.restricted(request)).await
    }

    fn scope(&self) -> TenantScope {
        self.caller.readable().clone()
    }

    fn check_selects(&self, selects: &[SelectRequest]) -> Result<(), StorageError> {
        let exceeded = selects.iter().find_map(|select| self.exceeded_range_ms(select));
        let Some(((limit_ms, limit), tenant)) = exceeded.zip(self.caller.tenant()) else {
            return self.all.check_selects(selects);
        };
        let message = format!(
            "a selector reads more than the {} that the limit {} of tenant {tenant:?} in norn.access_file allows: \
             take a shorter range, or raise the limit",
            format_duration_ms(limit_ms),
            limit.as_str()
        );
        self.caller.count_refusal(limit, &message);
        Err(StorageError::new(ErrorKind::LimitExceeded, message))
    }

    fn series_max(&self) -> usize {
        self.all.series_max()
    }

    fn partitions(&self) -> Vec<SeriesPartition> {
        self.all.partitions()
    }

    fn partitions_of(&self, selects: &[SelectRequest]) -> Vec<SeriesPartition> {
        self.all.partitions_of(selects)
    }

    fn reads(&self) -> Vec<ShardRead> {
        self.all.reads()
    }

    fn warnings(&self) -> Vec<String> {
        self.all.warnings()
    }

    async fn changes(&self, since: &DataMark, selects: &[SelectRequest]) -> Option<DataChanges> {
        // Without a cached part the whole query runs, and is refused there.
        if selects.iter().any(|select| self.exceeded_range_ms(select).is_some()) {
            return None;
        }
        self.all.changes(since, selects).await
    }

    fn count_leaders(&self, selects: &[SelectRequest]) -> Option<usize> {
        self.all.count_leaders(selects)
    }

    fn cluster_reads(&self, selects: &[SelectRequest]) -> Vec<ClusterRead> {
        self.all.cluster_reads(selects)
    }
}
