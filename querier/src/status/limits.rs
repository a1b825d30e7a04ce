//! Series limits: how close each value of the limited label is to its limit, summed over all shards.

use std::collections::{BTreeMap, HashMap};

use api::{LimitedValue, SeriesLimits};
use proto::connect::Channel;
use proto::store::store_client::StoreClient;
use proto::store::{LimitUseRequest, LimitUseResponse, NameCount, ValueUse};
use storage::StorageError;

use crate::data_nodes::select::in_time;
use crate::local::view::ClusterView;

/// Each shard is asked for this multiple of the wanted values, so that a value that is large overall is in every response.
const VALUES_FACTOR: usize = 4;
/// How many metrics and labels are reported per value.
const NAMES_MAX: usize = 5;

/// Asks all shards, unless nothing is limited.
///
/// # Errors
/// When a shard answers with an error; one that does not answer is a warning.
pub(crate) async fn ask(view: &ClusterView, values_max: usize) -> Result<SeriesLimits, StorageError> {
    let limits = &view.state.series_limits;
    let full = view.state.members.values().filter(|member| member.heads_full);
    let mut found = SeriesLimits {
        label: limits.label.clone(),
        limit: limits.total,
        full_ingesters: full.map(|member| member.name.clone()).collect(),
        ..SeriesLimits::default()
    };
    if limits.label.is_empty() && limits.total == 0 {
        return Ok(found);
    }
    let call = |mut client: StoreClient<Channel>, scope| {
        let values_max = (values_max * VALUES_FACTOR) as u64;
        let request = LimitUseRequest { scope: Some(scope), values_max };
        async move {
            let mut response = in_time(client.limit_use(request)).await?.into_inner();
            let served = std::mem::take(&mut response.served);
            Ok((response, served))
        }
    };
    let response = view.data_nodes.read_plan(view.options(), &view.all_heads()?, call).await;
    let responses = view.check_response(response).await?;
    found.warnings = responses.warnings;
    found.series = responses.parts.iter().map(|part| part.series).sum();
    found.is_total_reached = responses.parts.iter().any(|part| part.is_total_reached);
    found.values = merge(responses.parts, values_max);
    found.values.iter_mut().for_each(|value| value.limit = limits.for_value(&value.value));
    Ok(found)
}

/// The merged reports of all shards for one value.
#[derive(Default)]
struct MergedValue {
    total: LimitedValue,
    metrics: HashMap<String, u64>,
    labels: HashMap<String, u64>,
}

impl MergedValue {
    fn add(&mut self, part: ValueUse) {
        let total = &mut self.total;
        total.series += part.series;
        total.refuses |= part.refuses;
        total.grown += part.grown;
        // Replicas that started at different times know different spans.
        total.grown_seconds = match total.grown_seconds {
            0 => part.grown_seconds,
            known => known.min(part.grown_seconds),
        };
        for NameCount { name, series } in part.metrics {
            *self.metrics.entry(name).or_default() += series;
        }
        // Most values of a label are in every shard, so they do not add up.
        for NameCount { name, series } in part.labels {
            let known = self.labels.entry(name).or_default();
            *known = series.max(*known);
        }
    }

    fn finish(self, value: String) -> LimitedValue {
        let labels = largest(self.labels).into_iter().map(|(name, _)| name).collect();
        LimitedValue { value, metrics: largest(self.metrics), labels, ..self.total }
    }
}

fn merge(parts: Vec<LimitUseResponse>, values_max: usize) -> Vec<LimitedValue> {
    let mut merged = BTreeMap::<String, MergedValue>::new();
    for mut value in parts.into_iter().flat_map(|part| part.values) {
        merged.entry(std::mem::take(&mut value.value)).or_default().add(value);
    }
    let mut values: Vec<LimitedValue> =
        merged.into_iter().map(|(value, merged)| merged.finish(value)).collect();
    values.sort_by_key(|value| std::cmp::Reverse(value.series));
    values.truncate(values_max);
    values
}

fn largest(counts: HashMap<String, u64>) -> Vec<(String, u64)> {
    let mut counts: Vec<(String, u64)> = counts.into_iter().collect();
    counts.sort_by(|a, b| b.1.cmp(&a.1).then_with(|| a.0.cmp(&b.0)));
    counts.truncate(NAMES_MAX);
    counts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shards_add_up() {
        let count = |name: &str, series| NameCount { name: name.to_owned(), series };
        let part = |series, refuses, grown_seconds, metrics| ValueUse {
            value: "payments".to_owned(),
            series,
            refuses,
            grown: 5,
            grown_seconds,
            metrics,
            labels: vec![count("path", series), count("pod", 2)],
        };
        let response = |values| LimitUseResponse { values, ..LimitUseResponse::default() };
        let other = ValueUse { value: "other".to_owned(), series: 12, ..ValueUse::default() };
        let first = part(10, false, 60, vec![count("a", 6), count("b", 4)]);
        let second = part(9, true, 40, vec![count("b", 9)]);
        let merged = merge(vec![response(vec![first, other]), response(vec![second])], 1);
        let expected = LimitedValue {
            value: "payments".to_owned(),
            series: 19,
            limit: 0,
            refuses: true,
            grown: 10,
            grown_seconds: 40,
            metrics: vec![("b".to_owned(), 13), ("a".to_owned(), 6)],
            labels: vec!["path".to_owned(), "pod".to_owned()],
        };
        assert_eq!(merged, [expected]);
    }
}
