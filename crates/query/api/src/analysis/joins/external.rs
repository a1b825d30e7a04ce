//! Joins that only external labels keep from matching: stored series have them, and an aggregation on the other side drops them.

use std::collections::HashSet;

use model::LabelSet;
use promql::Expr;
use promql::ast::BinaryExpr;

use super::{SIDES, keys, labels_of, list};
use crate::ApiError;
use crate::query_api::QueryApi;
use crate::request::params::Params;

/// The external labels that one side of an operator lacks.
pub(super) struct ExternalMismatch {
    names: Vec<String>,
    /// 0 if the left side lacks them, 1 for the right one.
    lacking: usize,
    /// The labels by which the series of the other side are matched.
    partners: HashSet<LabelSet>,
    /// Whether these all have the same values of the external labels.
    pub(super) is_of_one_cluster: bool,
}

impl ExternalMismatch {
    /// Returns the mismatch of two sides that match nothing, if they would match without the `external` labels that one lacks.
    pub(super) fn find(keys: &[Vec<LabelSet>; 2], external: &[String]) -> Option<Self> {
        (0..2).find_map(|lacking| {
            let (without, with) = (&keys[lacking], &keys[1 - lacking]);
            let names = external.iter().map(String::as_str);
            let names: Vec<&str> =
                names.filter(|name| has_label(with, name) && !has_label(without, name)).collect();
            let stripped: HashSet<LabelSet> = with.iter().map(|labels| labels.without(&names)).collect();
            without.iter().any(|labels| stripped.contains(labels)).then(|| Self {
                lacking,
                partners: with.iter().cloned().collect(),
                is_of_one_cluster: with.iter().all(|labels| labels.only(&names) == with[0].only(&names)),
                names: names.iter().map(|name| (*name).to_owned()).collect(),
            })
        })
    }

    pub(super) fn problem(&self) -> String {
        format!(
            "No match, only because the {} side lacks external labels: {}. Stored series have them, and aggregations drop them.",
            SIDES[self.lacking],
            list(self.names.iter().map(String::as_str))
        )
    }

    /// Returns the query in which the aggregations of the lacking side keep the labels, if that side then has partners.
    pub(super) async fn repair(
        &self,
        api: &QueryApi,
        params: &Params,
        expr: &Expr,
        binary: &BinaryExpr,
    ) -> Result<Option<String>, ApiError> {
        let side = [binary.lhs, binary.rhs][self.lacking];
        let repaired = expr.with_kept_labels(side, &self.names);
        let series = labels_of(api, params, &repaired.text_of(side)).await?;
        let has_partner = keys(&series, &binary.matching).iter().any(|key| self.partners.contains(key));
        Ok(has_partner.then(|| repaired.to_string()))
    }
}

fn has_label(side: &[LabelSet], name: &str) -> bool {
    side.iter().any(|labels| !labels.get(name).is_empty())
}
