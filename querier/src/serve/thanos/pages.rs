//! The data for a Querier's web pages: rules, targets, exemplars, metadata, statistics. External labels are on everything, and
//! the Querier filters by name itself.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use access::Caller;
use api::{ActiveAlert, AlertList, Completeness, RuleGroup, RuleKind, TargetFilter};
use model::cardinality::NameCount;
use model::{ErrorKind, MetricMetadata as Entry, SeriesCardinality, SeriesExemplars, TimeRange, TimestampMs};
use proto::error::status;
use proto::thanos::exemplars_server::Exemplars;
use proto::thanos::metadata_server::Metadata;
use proto::thanos::rules_server::Rules;
use proto::thanos::status_server::Status as Statistics;
use proto::thanos::targets_server::Targets;
use proto::thanos::{
    self as wire, AlertState, Exemplar, ExemplarData, ExemplarsRequest, ExemplarsResponse, HeadStatistics,
    LabelSet, Meta, MetricMetadata, MetricMetadataEntry, MetricMetadataRequest, MetricMetadataResponse,
    RulesRequest, RulesResponse, Statistic, TargetDiscovery, TargetHealth, TargetsRequest, TargetsResponse,
    Timestamp, TsdbStatistics, TsdbStatisticsEntry, TsdbStatisticsRequest, TsdbStatisticsResponse,
    exemplars_response, metric_metadata_response, rule, rules_request, rules_response, targets_request,
    targets_response, tsdb_statistics_response,
};
use selection::ExternalLabels;
use storage::{LabelRequest, LabelResponse, Queryable, StorageError};
use tonic::{Request, Response, Status};

use super::{MessageStream, ThanosServices, completeness, messages, refuse, wire_label, wire_labels};

/// The maximum length of each statistics list, as in `/api/v1/status/tsdb`.
const STATISTICS_MAX: usize = 10_000;

fn unavailable(error: &StorageError) -> Status {
    status(error.kind, error.to_string())
}

fn text_labels(labels: &BTreeMap<String, String>) -> LabelSet {
    let labels = labels.iter().map(|(name, value)| wire_label((name, value)));
    LabelSet { labels: labels.collect() }
}

/// Returns labels with the external ones that they lack.
fn with_external(labels: &BTreeMap<String, String>, external: &ExternalLabels) -> LabelSet {
    let mut all = external.labels().clone();
    all.extend(labels.iter().map(|(name, value)| (name.clone(), value.clone())));
    text_labels(&all)
}

fn timestamp(time_ms: TimestampMs) -> Option<Timestamp> {
    let nanos = time_ms.phase_ms(1000) as i32 * 1_000_000;
    Some(Timestamp { seconds: time_ms.whole_seconds(), nanos })
}

#[tonic::async_trait]
impl Rules for ThanosServices {
    type RulesStream = MessageStream<RulesResponse>;

    async fn rules(&self, request: Request<RulesRequest>) -> Result<Response<Self::RulesStream>, Status> {
        let caller = Caller::from_request(request.extensions());
        let kind = request.into_inner().r#type();
        let found = api::own_rules(&*self.rules, &caller, AlertList::Listed, &[])
            .await
            .map_err(|error| unavailable(&error))?;
        let external = self.external();
        let groups = found.groups.into_iter().map(|mut group| {
            group.rules.retain(|rule| match kind {
                rules_request::Type::All => true,
                rules_request::Type::Alert => rule.kind != RuleKind::Recording,
                rules_request::Type::Record => rule.kind == RuleKind::Recording,
            });
            rules_response::Result::Group(wire_group(group, &external))
        });
        let warnings = found.warnings.into_iter().map(rules_response::Result::Warning);
        let all = groups.chain(warnings).map(|result| RulesResponse { result: Some(result) });
        Ok(Response::new(messages(all)))
    }
}

fn wire_group(group: RuleGroup, external: &ExternalLabels) -> wire::RuleGroup {
    wire::RuleGroup {
        name: group.name,
        file: group.file,
        rules: group.rules.into_iter().map(|rule| wire_rule(rule, external)).collect(),
        interval: group.interval_seconds,
        evaluation_duration_seconds: group.evaluation_seconds,
        last_evaluation: timestamp(group.last_evaluation_ms),
        limit: i64::try_from(group.limit).unwrap_or(i64::MAX),
        ..wire::RuleGroup::default()
    }
}

fn wire_rule(rule: api::Rule, external: &ExternalLabels) -> wire::Rule {
    let labels = Some(with_external(&rule.labels, external));
    let last_evaluation = timestamp(rule.last_evaluation_ms);
    let result = match rule.kind {
        RuleKind::Recording => rule::Result::Recording(wire::RecordingRule {
            name: rule.name,
            query: rule.query,
            labels,
            health: rule.health,
            last_error: rule.last_error,
            evaluation_duration_seconds: rule.evaluation_seconds,
            last_evaluation,
        }),
        RuleKind::Alerting { for_seconds, keep_firing_for_seconds, annotations, state, alerts } => {
            rule::Result::Alert(wire::Alert {
                state: alert_state(&state).into(),
                name: rule.name,
                query: rule.query,
                duration_seconds: for_seconds,
                labels,
                annotations: Some(text_labels(&annotations)),
                alerts: alerts.iter().flatten().map(|alert| wire_alert(alert, external)).collect(),
                health: rule.health,
                last_error: rule.last_error,
                evaluation_duration_seconds: rule.evaluation_seconds,
                last_evaluation,
                keep_firing_for_seconds,
            })
        }
    };
    wire::Rule { result: Some(result) }
}

fn alert_state(state: &str) -> AlertState {
    match state {
        "inactive" => AlertState::Inactive,
        "pending" => AlertState::Pending,
        "firing" => AlertState::Firing,
        _ => AlertState::UnknownState,
    }
}

fn wire_alert(alert: &ActiveAlert, external: &ExternalLabels) -> wire::AlertInstance {
    wire::AlertInstance {
        labels: Some(LabelSet { labels: wire_labels(&external.attach(&alert.labels)) }),
        annotations: Some(text_labels(&alert.annotations)),
        state: alert_state(alert.state).into(),
        active_at: timestamp(alert.active_at_ms),
        value: alert.value_text(),
        ..wire::AlertInstance::default()
    }
}

#[tonic::async_trait]
impl Targets for ThanosServices {
    type TargetsStream = MessageStream<TargetsResponse>;

    async fn targets(
        &self,
        request: Request<TargetsRequest>,
    ) -> Result<Response<Self::TargetsStream>, Status> {
        let caller = Caller::from_request(request.extensions());
        let state = request.into_inner().state();
        let filter = TargetFilter {
            without_active: state == targets_request::State::Dropped,
            dropped_max: (state == targets_request::State::Active).then_some(0),
            ..TargetFilter::default()
        };
        let found = api::own_targets(&*self.targets, &caller, filter, &[])
            .await
            .map_err(|error| unavailable(&error))?;
        let external = self.external();
        let discovered = TargetDiscovery {
            active_targets: found.active.into_iter().map(|target| wire_target(target, &external)).collect(),
            dropped_targets: found.dropped.iter().map(wire_dropped).collect(),
        };
        let warnings = found.warnings.into_iter().map(targets_response::Result::Warning);
        let all = std::iter::once(targets_response::Result::Targets(discovered)).chain(warnings);
        Ok(Response::new(messages(all.map(|result| TargetsResponse { result: Some(result) }))))
    }
}

fn wire_target(target: api::ActiveTarget, external: &ExternalLabels) -> wire::ActiveTarget {
    let health = match target.health.as_str() {
        "up" => TargetHealth::Up,
        "down" => TargetHealth::Down,
        _ => TargetHealth::UnknownHealth,
    };
    let labels = target.labels.iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    wire::ActiveTarget {
        discovered_labels: Some(LabelSet {
            labels: target.discovered_labels.iter().map(wire_label).collect(),
        }),
        labels: Some(with_external(&labels, external)),
        scrape_pool: target.scrape_pool,
        scrape_url: target.scrape_url,
        global_url: target.global_url,
        last_error: target.last_error,
        last_scrape: timestamp(target.last_scrape_ms.unwrap_or(TimestampMs::ZERO)),
        last_scrape_duration: target.last_scrape_duration_seconds,
        health: health.into(),
    }
}

fn wire_dropped(target: &api::DroppedTarget) -> wire::DroppedTarget {
    let labels = target.discovered_labels.iter().map(wire_label).collect();
    wire::DroppedTarget { discovered_labels: Some(LabelSet { labels }) }
}

#[tonic::async_trait]
impl Exemplars for ThanosServices {
    type ExemplarsStream = MessageStream<ExemplarsResponse>;

    async fn exemplars(
        &self,
        request: Request<ExemplarsRequest>,
    ) -> Result<Response<Self::ExemplarsStream>, Status> {
        let caller = Caller::from_request(request.extensions());
        let request = request.into_inner();
        let query = promql::parse_with(&request.query, self.queries.engine().config().parser);
        let query = query.map_err(|error| status(ErrorKind::Invalid, error.to_string()))?;
        let selectors: Vec<_> = query.selectors().map(<[_]>::to_vec).collect();
        if selectors.is_empty() {
            return Ok(Response::new(messages([])));
        }
        let range = TimeRange::from_ms(request.start, request.end);
        let wanted = LabelRequest { selectors, range, limit: None };
        let run = async |data: Arc<dyn Queryable>| Ok(data.exemplars(&wanted).await?);
        let found = self
            .queries
            .read_own(&caller, completeness(false, request.partial_response_strategy()), run)
            .await;
        let LabelResponse { values, warnings } = found.map_err(|error| refuse(&error))?;
        let all = values.iter().map(|series| exemplars_response::Result::Data(wire_exemplars(series)));
        let all = all.chain(warnings.into_iter().map(exemplars_response::Result::Warning));
        Ok(Response::new(messages(all.map(|result| ExemplarsResponse { result: Some(result) }))))
    }
}

fn wire_exemplars(series: &SeriesExemplars) -> ExemplarData {
    let exemplar = |exemplar: &model::Exemplar| Exemplar {
        labels: Some(LabelSet { labels: wire_labels(&exemplar.labels) }),
        value: exemplar.value,
        ts: exemplar.time_ms.0,
    };
    ExemplarData {
        series_labels: Some(LabelSet { labels: wire_labels(&series.labels) }),
        exemplars: series.exemplars.iter().map(exemplar).collect(),
    }
}

#[tonic::async_trait]
impl Metadata for ThanosServices {
    type MetricMetadataStream = MessageStream<MetricMetadataResponse>;

    async fn metric_metadata(
        &self,
        request: Request<MetricMetadataRequest>,
    ) -> Result<Response<Self::MetricMetadataStream>, Status> {
        let completeness = completeness(false, request.get_ref().partial_response_strategy());
        let caller = Caller::from_request(request.extensions());
        let MetricMetadataRequest { metric, limit, .. } = request.into_inner();
        let family = Some(metric.as_str()).filter(|family| !family.is_empty());
        let run = async |data: Arc<dyn Queryable>| Ok(data.metadata(family).await?);
        let found = self.queries.read_own(&caller, completeness, run).await;
        let LabelResponse { mut values, warnings } = found.map_err(|error| refuse(&error))?;
        batch::owners::unmark_metadata(&mut values);
        let mut families: BTreeMap<String, Vec<Entry>> = BTreeMap::new();
        for entry in values {
            families.entry(entry.family.clone()).or_default().push(entry);
        }
        let families_max = usize::try_from(limit).unwrap_or(usize::MAX);
        let metadata = families.into_iter().take(families_max).map(|(family, entries)| {
            let metas = entries.into_iter().map(wire_meta).collect();
            (family, MetricMetadataEntry { metas })
        });
        let metadata = MetricMetadata { metadata: metadata.collect::<HashMap<_, _>>() };
        let warnings = warnings.into_iter().map(metric_metadata_response::Result::Warning);
        let all = std::iter::once(metric_metadata_response::Result::Metadata(metadata)).chain(warnings);
        Ok(Response::new(messages(all.map(|result| MetricMetadataResponse { result: Some(result) }))))
    }
}

fn wire_meta(entry: Entry) -> Meta {
    Meta { r#type: entry.metric_type.as_str().to_owned(), help: entry.help, unit: entry.unit }
}

#[tonic::async_trait]
impl Statistics for ThanosServices {
    type TSDBStatisticsStream = MessageStream<TsdbStatisticsResponse>;

    async fn tsdb_statistics(
        &self,
        request: Request<TsdbStatisticsRequest>,
    ) -> Result<Response<Self::TSDBStatisticsStream>, Status> {
        let caller = Caller::from_request(request.extensions());
        let TsdbStatisticsRequest { tenant, limit, .. } = request.into_inner();
        let limit = usize::try_from(limit).unwrap_or(0).clamp(1, STATISTICS_MAX);
        let run = async |data: Arc<dyn Queryable>| Ok(data.cardinality(limit).await?);
        let found = self.queries.read_own(&caller, Completeness::Exact, run).await;
        let entry = wire_statistics(&found.map_err(|error| refuse(&error))?, limit);
        let statistics = TsdbStatistics { statistics: HashMap::from([(tenant, entry)]) };
        let result = Some(tsdb_statistics_response::Result::Statistics(statistics));
        Ok(Response::new(messages([TsdbStatisticsResponse { result }])))
    }
}

fn wire_statistics(found: &SeriesCardinality, limit: usize) -> TsdbStatisticsEntry {
    let pairs: u64 = found.labels.iter().map(|label| label.values.count()).sum();
    let statistic = |name: &str, value: u64| Statistic { name: name.to_owned(), value };
    let counts = |counts: &[NameCount]| {
        counts.iter().take(limit).map(|count| statistic(&count.name, count.series)).collect()
    };
    let labels = || found.labels.iter().take(limit);
    TsdbStatisticsEntry {
        head_statistics: Some(HeadStatistics {
            num_series: found.series,
            num_label_pairs: i64::try_from(pairs).unwrap_or(i64::MAX),
            chunk_count: i64::try_from(found.chunks).unwrap_or(i64::MAX),
            min_time: found.range.map_or(i64::MAX, |range| range.start.0),
            max_time: found.range.map_or(i64::MIN, |range| range.end.0),
        }),
        series_count_by_metric_name: counts(&found.metrics),
        label_value_count_by_label_name: labels()
            .map(|label| statistic(&label.name, label.values.count()))
            .collect(),
        memory_in_bytes_by_label_name: labels()
            .map(|label| statistic(&label.name, label.value_bytes))
            .collect(),
        series_count_by_label_value_pair: counts(&found.pairs),
    }
}
