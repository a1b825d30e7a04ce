//! `Info`: announces this store's contents. A Querier calls it every few seconds.
//!
//! A Querier skips a store whose announced labels cannot match. In Thanos a series has the external labels in any case; in Norn
//! a label of its own wins. So each value that series have of their own under an external label's name is announced too, or the
//! name is left out.

use std::collections::{BTreeMap, BTreeSet};

use model::TimestampMs;
use proto::thanos::LabelSet;
use proto::thanos::info::info_server::Info;
use proto::thanos::info::{ExemplarsInfo, InfoRequest, InfoResponse, Served, StoreInfo, TsdbInfo};
use tonic::{Request, Response, Status};

use super::{ThanosServices, wire_label};
use crate::sources::KnownCluster;

/// The maximum number of label sets announced per cluster.
const LABEL_SETS_MAX: usize = 100;

#[tonic::async_trait]
impl Info for ThanosServices {
    async fn info(&self, _: Request<InfoRequest>) -> Result<Response<InfoResponse>, Status> {
        let max_time = i64::MAX;
        let tsdb_info = |known: KnownCluster| {
            let min_time = known.start_ms.unwrap_or(TimestampMs::ZERO);
            let info = move |labels| TsdbInfo { labels: Some(labels), min_time: min_time.0, max_time };
            label_sets(known).into_iter().map(info)
        };
        let known = self.clusters.served();
        let min_time = known
            .iter()
            .map(|known| known.start_ms.unwrap_or(TimestampMs::ZERO))
            .min()
            .unwrap_or(TimestampMs::ZERO);
        let tsdb_infos: Vec<TsdbInfo> = known.into_iter().flat_map(tsdb_info).collect();
        let served = || Some(Served {});
        Ok(Response::new(InfoResponse {
            label_sets: tsdb_infos.iter().filter_map(|info| info.labels.clone()).collect(),
            // A Querier sends exemplar requests with matchers on external labels only to this component type.
            component_type: "query".to_owned(),
            store: Some(StoreInfo {
                min_time: min_time.0,
                max_time,
                supports_sharding: true,
                supports_without_replica_labels: true,
                tsdb_infos,
            }),
            rules: served(),
            metric_metadata: served(),
            targets: served(),
            exemplars: Some(ExemplarsInfo { min_time: min_time.0, max_time }),
            query: served(),
            status: served(),
        }))
    }
}

/// Returns one set for each combination of values; names with too many of them are left out.
fn label_sets(known: KnownCluster) -> Vec<LabelSet> {
    let mut values: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for (name, value) in known.external {
        // Without a list of them, series may have any value of their own.
        if let Some(Some(own)) = known.own_values.get(&name) {
            values.insert(name, own.iter().cloned().chain([value]).collect());
        }
    }
    while values.values().map(BTreeSet::len).fold(1_usize, usize::saturating_mul) > LABEL_SETS_MAX {
        let largest = values.iter().max_by_key(|(_, values)| values.len()).map(|(name, _)| name.clone());
        values.remove(&largest.expect("the product of nothing is 1"));
    }
    let mut sets = vec![Vec::new()];
    for (name, values) in &values {
        let with = |set: &Vec<_>, value: &str| {
            let mut set = set.clone();
            set.push(wire_label((name, value)));
            set
        };
        sets = sets.iter().flat_map(|set| values.iter().map(|value| with(set, value))).collect();
    }
    sets.retain(|labels| !labels.is_empty());
    sets.into_iter().map(|labels| LabelSet { labels }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(external: &[(&str, &str)], own: &[(&str, Option<&[&str]>)], expected: &[&str]) {
        let set = |values: &[&str]| values.iter().map(|value| (*value).to_owned()).collect();
        let known = KnownCluster {
            external: external
                .iter()
                .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
                .collect(),
            own_values: own.iter().map(|(name, values)| ((*name).to_owned(), values.map(set))).collect(),
            ..KnownCluster::default()
        };
        let text = |set: LabelSet| {
            let label = |label: proto::thanos::Label| [label.name, b"=".to_vec(), label.value].concat();
            let labels: Vec<Vec<u8>> = set.labels.into_iter().map(label).collect();
            String::from_utf8(labels.join(&b","[..])).expect("text")
        };
        let sets: Vec<String> = label_sets(known).into_iter().map(text).collect();
        assert_eq!(sets, expected);
    }

    #[test]
    fn own_values_are_announced_beside_external_ones() {
        let external = [("cluster", "eu"), ("zone", "a")];
        let none: (&str, Option<&[&str]>) = ("zone", Some(&[]));
        check(&[], &[], &[]);
        check(&external, &[("cluster", Some(&[])), none], &["cluster=eu,zone=a"]);
        check(&external, &[("cluster", Some(&["us"])), none], &["cluster=eu,zone=a", "cluster=us,zone=a"]);
        check(&external, &[("cluster", None), none], &["zone=a"]);
        let many: Vec<String> = (0..101).map(|number| number.to_string()).collect();
        let many: Vec<&str> = many.iter().map(String::as_str).collect();
        check(&external, &[("cluster", Some(&many)), none], &["zone=a"]);
    }
}
