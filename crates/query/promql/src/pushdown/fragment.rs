//! A fragment: which nodes of which query to evaluate, at which of their steps, and the bytes that say so.
//!
//! The whole query travels, not a piece of it: the receiver parses the same text with the same options and gets the
//! same tree, so a node is named by its position, annotations keep their positions, and there is no second language to
//! keep in step. A hash over the tree shows when the two parsers disagree after all; such a fragment is not evaluated.
//!
//! Bytes: version, then base-128 numbers and texts in the order of [`PushdownFragment::encode`]. The last release
//! also sends three shorter versions, which leave out parts that are empty.

use std::collections::BTreeSet;

use bytes::Bytes;
use model::varint::{ByteCursor, ReadError, push_bytes, push_signed, push_unsigned};
use model::{TenantScope, TimestampMs};
use storage::ClusterLabels;
use xxhash_rust::xxh3::Xxh3Default;

use crate::ast::{Expr, NodeId};
use crate::engine::{EngineConfig, STEPS_MAX, SourceResolution};
use crate::parser::{FeatureGate, ParserOptions};
use crate::plan::{JoinFilters, NodeTask, ResultForm, StepGrid};

/// Changes whenever the meaning of a fragment, of its states or of any function changes: a process declines a version that it
/// does not know.
const VERSION: u64 = 7;
/// The version in which 0.9.0 sends a fragment that has neither forms of tasks, nor a cluster, nor a scope.
const SHARDS_VERSION: u64 = 4;
/// The version in which 0.9.0 sends a tenant's scope, without the byte that says whether one follows.
const SCOPED_VERSION: u64 = 6;
/// The flags, after those of the settings, by which a caller says that it reads rows of differences and rows with a range. Every
/// response may have both.
const ROW_FORMS: u64 = 1 << 5 | 1 << 7;
/// The flag that says that [`JoinFilters`] end the fragment.
const HAS_FILTERS: u64 = 1 << 6;
/// More nodes than any query has that a person or a program writes; bounds what a peer can ask for.
const TASKS_MAX: usize = 10_000;

/// Returns whether an encoded fragment may read downsampled data where finer data exists.
pub fn prefers_intervals(fragment: &[u8]) -> bool {
    let Ok(fragment) = PushdownFragment::decode(fragment) else { return false };
    match fragment.settings.resolution {
        SourceResolution::Finest => false,
        SourceResolution::Auto => true,
        SourceResolution::AtMost(resolution_ms) => resolution_ms > 0,
    }
}

/// A request to evaluate parts of a query, or all of it.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct PushdownFragment {
    pub(crate) query: String,
    pub(crate) settings: FragmentSettings,
    /// The whole query's grid.
    pub(crate) grid: StepGrid,
    pub(crate) end_ms: TimestampMs,
    /// None for the whole query.
    pub(crate) tasks: Vec<NodeTask>,
    /// The values of external labels that the caller relies on to keep rows apart.
    pub(crate) cluster: ClusterLabels,
    pub(crate) scope: TenantScope,
    pub(crate) filters: JoinFilters,
    /// The hash of the syntax tree, made by [`hash_of`].
    pub(crate) tree_hash: u64,
    /// How many samples may be held at a time.
    pub(crate) samples_max: u64,
    /// How many bytes may be held at a time.
    pub(crate) memory_bytes_max: u64,
    /// How long the caller waits.
    pub(crate) timeout_ms: u64,
}

/// The engine settings that a result depends on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FragmentSettings {
    pub(crate) lookback_ms: i64,
    pub(crate) subquery_step_ms: i64,
    pub(crate) delayed_name_removal: bool,
    pub(crate) use_start_timestamps: bool,
    pub(crate) parser: ParserOptions,
    pub(crate) resolution: SourceResolution,
}

impl FragmentSettings {
    /// Copies the settings from a configuration and a query's own lookback and resolution. All fields are named
    /// here, so that a new one cannot be forgotten.
    pub(crate) fn from_config(config: &EngineConfig, lookback_ms: i64, resolution: SourceResolution) -> Self {
        let EngineConfig {
            lookback_ms: _,
            samples_max: _,
            memory_bytes_max: _,
            memory_bytes_total_max: _,
            timeout: _,
            subquery_step_ms,
            delayed_name_removal,
            use_start_timestamps,
            parser,
            annotations_max: _,
            pushdown: _,
            auto_downsampling: _,
            per_step_stats: _,
            scrape_interval_ms: _,
            result_cache_bytes_max: _,
            result_cache_samples_min: _,
            summary_cache_bytes_max: _,
            // With these, no operator between vectors is pushed down.
            implied_labels: _,
            // Each querier knows those of the clusters that it reads.
            external_names: _,
            // A field of the fragment itself.
            scope: _,
            slice_ms: _,
            slice_bytes: _,
        } = *config;
        Self { lookback_ms, subquery_step_ms, delayed_name_removal, use_start_timestamps, parser, resolution }
    }

    /// Returns a configuration with these settings.
    pub(crate) fn applied_to(&self, config: &EngineConfig) -> EngineConfig {
        let Self {
            lookback_ms,
            subquery_step_ms,
            delayed_name_removal,
            use_start_timestamps,
            parser,
            resolution: _,
        } = *self;
        EngineConfig {
            lookback_ms,
            subquery_step_ms,
            delayed_name_removal,
            use_start_timestamps,
            parser,
            ..config.clone()
        }
    }

    fn flags(&self) -> u64 {
        let ParserOptions { experimental_functions, fill_modifiers, unquoted_utf8_names } = self.parser;
        let open = |gate: FeatureGate| gate == FeatureGate::Open;
        let flags = [
            self.delayed_name_removal,
            open(experimental_functions),
            open(fill_modifiers),
            open(unquoted_utf8_names),
            self.use_start_timestamps,
        ];
        flags.iter().rev().fold(0, |bits, flag| bits << 1 | u64::from(*flag))
    }

    fn from_flags(lookback_ms: i64, subquery_step_ms: i64, flags: u64, resolution: SourceResolution) -> Self {
        let is_set = |bit: u32| flags >> bit & 1 == 1;
        let gate = |bit| if is_set(bit) { FeatureGate::Open } else { FeatureGate::Closed };
        let parser = ParserOptions {
            experimental_functions: gate(1),
            fill_modifiers: gate(2),
            unquoted_utf8_names: gate(3),
        };
        let delayed_name_removal = is_set(0);
        let use_start_timestamps = is_set(4);
        Self { lookback_ms, subquery_step_ms, delayed_name_removal, use_start_timestamps, parser, resolution }
    }
}

/// Why bytes are not a fragment that can be evaluated here.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FragmentError {
    #[error("the fragment has version {found}, this process evaluates {SHARDS_VERSION} to {VERSION}")]
    Version { found: u64 },
    #[error("the fragment is damaged: {0}")]
    Read(#[from] ReadError),
}

/// Returns whether an instant or a range query can have these steps. Evaluation relies on at least one, and on distinct
/// times.
fn is_query_grid(StepGrid { start_ms, step_ms, steps }: StepGrid) -> bool {
    let Some(later) = steps.checked_sub(1).filter(|later| *later <= STEPS_MAX as usize) else { return false };
    let end_ms = step_ms.checked_mul(later as i64).and_then(|span_ms| start_ms.0.checked_add(span_ms));
    end_ms.is_some() && (step_ms > 0 || (step_ms == 0 && later == 0))
}

impl PushdownFragment {
    pub(crate) fn encode(&self) -> Bytes {
        let mut out = Vec::with_capacity(self.query.len() + 64);
        push_unsigned(&mut out, VERSION);
        push_bytes(&mut out, self.query.as_bytes());
        push_unsigned(&mut out, self.tree_hash);
        push_signed(&mut out, self.settings.lookback_ms);
        push_signed(&mut out, self.settings.subquery_step_ms);
        let has_filters = if self.filters.is_empty() { 0 } else { HAS_FILTERS };
        push_unsigned(&mut out, self.settings.flags() | ROW_FORMS | has_filters);
        let resolution_ms = match self.settings.resolution {
            SourceResolution::AtMost(resolution_ms) => resolution_ms,
            SourceResolution::Auto => -1,
            SourceResolution::Finest => -2,
        };
        push_signed(&mut out, resolution_ms);
        push_signed(&mut out, self.grid.start_ms.0);
        push_signed(&mut out, self.grid.step_ms);
        push_unsigned(&mut out, self.grid.steps as u64);
        push_signed(&mut out, self.end_ms.0);
        push_unsigned(&mut out, self.samples_max);
        push_unsigned(&mut out, self.memory_bytes_max);
        push_unsigned(&mut out, self.timeout_ms);
        push_unsigned(&mut out, self.tasks.len() as u64);
        for task in &self.tasks {
            push_unsigned(&mut out, task.node.index() as u64);
            push_unsigned(&mut out, task.first as u64);
            push_unsigned(&mut out, task.steps as u64);
        }
        self.push_cluster(&mut out);
        out.push(u8::from(self.scope.limited().is_some()));
        if let Some(scope) = self.scope.limited() {
            push_values(&mut out, scope.label(), scope.values());
        }
        if !self.filters.is_empty() {
            self.filters.encode(&mut out);
        }
        out.into()
    }

    fn push_cluster(&self, out: &mut Vec<u8>) {
        out.extend(self.tasks.iter().map(|task| task.form as u8));
        push_unsigned(out, self.cluster.len() as u64);
        self.cluster.iter().for_each(|(name, values)| push_values(out, name, values));
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, FragmentError> {
        let mut cursor = ByteCursor::new(bytes);
        let version = cursor.unsigned()?;
        if !(SHARDS_VERSION..=VERSION).contains(&version) {
            return Err(FragmentError::Version { found: version });
        }
        let query = cursor.text()?.to_owned();
        let tree_hash = cursor.unsigned()?;
        let lookback_ms = cursor.signed()?;
        let subquery_step_ms = cursor.signed()?;
        let flags = cursor.unsigned()?;
        if flags & ROW_FORMS != ROW_FORMS {
            return Err(cursor.malformed("a caller that cannot read the rows of the response").into());
        }
        let resolution = match cursor.signed()? {
            ..=-2 => SourceResolution::Finest,
            -1 => SourceResolution::Auto,
            resolution_ms => SourceResolution::AtMost(resolution_ms),
        };
        let settings = FragmentSettings::from_flags(lookback_ms, subquery_step_ms, flags, resolution);
        let start_ms = TimestampMs(cursor.signed()?);
        let step_ms = cursor.signed()?;
        let steps = cursor.unsigned()? as usize;
        let end_ms = TimestampMs(cursor.signed()?);
        let samples_max = cursor.unsigned()?;
        let memory_bytes_max = cursor.unsigned()?;
        let timeout_ms = cursor.unsigned()?;
        let count = cursor.count(3)?;
        if count > TASKS_MAX || subquery_step_ms <= 0 || lookback_ms < 0 {
            return Err(cursor.malformed("more tasks than a query has nodes, or steps backwards").into());
        }
        let grid = StepGrid { start_ms, step_ms, steps };
        if !is_query_grid(grid) {
            return Err(cursor.malformed("steps that no query has").into());
        }
        let mut tasks = Vec::with_capacity(count);
        for _ in 0..count {
            let node = NodeId(cursor.u32()?);
            let first = cursor.unsigned()? as usize;
            let steps = cursor.unsigned()? as usize;
            tasks.push(NodeTask { node, first, steps, form: ResultForm::Merged });
        }
        let cluster = if version > SHARDS_VERSION {
            read_cluster(&mut cursor, &mut tasks)?
        } else {
            ClusterLabels::new()
        };
        let has_scope = version == SCOPED_VERSION || version == VERSION && cursor.byte()? != 0;
        let scope = if has_scope { read_scope(&mut cursor)? } else { TenantScope::All };
        let filters =
            if flags & HAS_FILTERS == 0 { JoinFilters::default() } else { JoinFilters::decode(&mut cursor)? };
        Ok(Self {
            query,
            settings,
            grid,
            end_ms,
            tasks,
            cluster,
            scope,
            filters,
            tree_hash,
            samples_max,
            memory_bytes_max,
            timeout_ms,
        })
    }
}

/// Reads the forms of tasks, and the labels of a cluster.
fn read_cluster(cursor: &mut ByteCursor<'_>, tasks: &mut [NodeTask]) -> Result<ClusterLabels, ReadError> {
    for task in tasks {
        let form = cursor.byte()?;
        let known = [ResultForm::Merged, ResultForm::MergedClusterLocal, ResultForm::ClusterLocal]
            .into_iter()
            .find(|known| *known as u8 == form);
        task.form = known.ok_or_else(|| cursor.malformed("an unknown form of task"))?;
    }
    (0..cursor.count(2)?).map(|_| read_values(cursor)).collect()
}

fn read_scope(cursor: &mut ByteCursor<'_>) -> Result<TenantScope, ReadError> {
    let (label, values) = read_values(cursor)?;
    TenantScope::from_values(&label, values)
        .ok_or_else(|| cursor.malformed("a scope without values, or with too many"))
}

fn push_values(out: &mut Vec<u8>, label: &str, values: &BTreeSet<String>) {
    push_bytes(out, label.as_bytes());
    push_unsigned(out, values.len() as u64);
    values.iter().for_each(|value| push_bytes(out, value.as_bytes()));
}

fn read_values(cursor: &mut ByteCursor<'_>) -> Result<(String, BTreeSet<String>), ReadError> {
    let label = cursor.text()?.to_owned();
    let values = (0..cursor.count(1)?).map(|_| cursor.text().map(str::to_owned));
    Ok((label, values.collect::<Result<_, _>>()?))
}

/// Returns a hash of a tree that is the same in all processes: over its printed form and the position of each node.
pub(crate) fn hash_of(expr: &Expr) -> u64 {
    let mut hash = Xxh3Default::new();
    hash.update(expr.text_of(expr.root()).as_bytes());
    for (_, node) in expr.nodes() {
        hash.update(&node.span.start.to_le_bytes());
        hash.update(&node.span.end.to_le_bytes());
    }
    hash.digest()
}

#[cfg(test)]
mod tests;
