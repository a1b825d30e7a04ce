//! The gRPC service for the status of this scraper's targets.

use std::collections::HashMap;
use std::sync::Arc;

use config::RelabelRule;
use config::secrets::hide_in_label;
use model::{LabelSet, MetricMetadata};
use proto::error::memory_short;
use proto::scrape::scrape_server::Scrape;
use proto::scrape::{
    DroppedTarget, PlacementsRequest, PlacementsResponse, RelabelRule as WireRule, RelabelStep as WireStep,
    RelabelStepsRequest, RelabelStepsResponse, Target as WireTarget, TargetMetadata, TargetMetadataRequest,
    TargetMetadataResponse, TargetsRequest, TargetsResponse,
};
use proto::selectors::target_matchers_from_wire;
use scrape::{RelabelResult, RelabelStep, relabel_steps};
use service::BlockingLimit;
use storage::{MemoryPool, MemoryReservation};
use tokio::sync::watch;
use tonic::{Request, Response, Status};

use crate::ScraperConfig;
use crate::status::{StatusBoard, TargetStatus};
use crate::target::label_map;
use crate::target_list::TargetList;

/// Maximum number of families in a response; the metadata of further targets are omitted.
const METADATA_MAX: usize = 100_000;
/// How many lists of targets are made at once.
pub(crate) const LISTINGS_MAX: usize = 2;
/// The memory of a label in a map, without its text.
const LABEL_BYTES: usize = 100;
/// The memory of a target or a family in a response, without its labels.
const ENTRY_BYTES: usize = 400;

/// Handles requests about targets.
#[derive(Clone)]
pub(crate) struct ScrapeService {
    pub(crate) board: Arc<StatusBoard>,
    /// Discovered targets and the jobs with their rules.
    pub(crate) targets: watch::Receiver<Arc<TargetList>>,
    /// Name of this scraper.
    pub(crate) name: String,
    /// See [`ScraperConfig::listed_bytes_max`].
    pub(crate) listed_bytes_max: usize,
    pub(crate) memory: Arc<MemoryPool>,
    pub(crate) listings: Arc<BlockingLimit>,
}

#[tonic::async_trait]
impl Scrape for ScrapeService {
    async fn targets(&self, request: Request<TargetsRequest>) -> Result<Response<TargetsResponse>, Status> {
        let service = self.clone();
        let listing = self.listings.run(move || service.list_targets(request.get_ref())).await;
        listing
            .map_err(|error| Status::internal(format!("cannot list the targets: {error}")))?
            .map(Response::new)
    }

    async fn placements(
        &self,
        _request: Request<PlacementsRequest>,
    ) -> Result<Response<PlacementsResponse>, Status> {
        Ok(Response::new(PlacementsResponse { placements: self.board.placements() }))
    }

    async fn metadata(
        &self,
        request: Request<TargetMetadataRequest>,
    ) -> Result<Response<TargetMetadataResponse>, Status> {
        let TargetMetadataRequest { family, matchers, limit } = request.into_inner();
        let matchers = target_matchers_from_wire(&matchers).await?;
        let limit = if limit == 0 { METADATA_MAX } else { METADATA_MAX.min(limit as usize) };
        let mut displayed: Vec<Arc<TargetStatus>> = self.board.displayed().active.values().cloned().collect();
        let is_meant = |labels: &LabelSet| matchers.iter().all(|m| m.matches(labels.get(&m.name)));
        displayed.retain(|status| is_meant(&status.target.labels));
        displayed.sort_by(|a, b| a.target.labels.cmp(&b.target.labels));
        let mut entries = Vec::new();
        let mut reservation = self.memory.query(u64::MAX).empty();
        for status in displayed {
            // The metadata of a target are returned completely or not at all.
            if entries.len() >= limit {
                break;
            }
            let reported = status.metadata().select(&family);
            reserve(
                &mut reservation,
                reported.len() * (ENTRY_BYTES + estimate_map_bytes(&status.target.labels)),
            )?;
            entries.extend(reported.iter().map(|known| reported_metadata(&status, known)));
        }
        Ok(Response::new(TargetMetadataResponse { entries }))
    }

    async fn relabel_steps(
        &self,
        request: Request<RelabelStepsRequest>,
    ) -> Result<Response<RelabelStepsResponse>, Status> {
        let RelabelStepsRequest { scrape_pool, labels } = request.into_inner();
        let targets = self.targets.borrow().clone();
        let job = targets.jobs.iter().find(|(job, _)| job.job_name == scrape_pool);
        let rules = &job.ok_or_else(|| Status::not_found("scrape pool not found"))?.0.relabel;
        let labels = LabelSet::from_pairs(labels).to_builder();
        let steps = relabel_steps(labels, rules);
        let steps = rules.iter().zip(&steps).map(|(rule, made)| step(rule, made)).collect();
        Ok(Response::new(RelabelStepsResponse { steps }))
    }
}

/// Returns the memory of labels as a map in a response, and once more when that is encoded.
fn estimate_map_bytes(labels: &LabelSet) -> usize {
    labels.iter().count() * LABEL_BYTES + 2 * labels.as_bytes().len()
}

/// Returns the same for labels that may be packed.
fn estimate_bytes(labels: &LabelSet, is_packed: bool) -> usize {
    if is_packed { 2 * labels.as_bytes().len() } else { estimate_map_bytes(labels) }
}

/// Returns the labels that a target has before or during relabeling, as they are shown.
fn hide_secrets(labels: &LabelSet) -> LabelSet {
    if labels.iter().all(|(name, value)| hide_in_label(name, value) == value) {
        return labels.clone();
    }
    LabelSet::from_pairs(labels.iter().map(|(name, value)| (name, hide_in_label(name, value))))
}

fn reserve(reservation: &mut MemoryReservation, bytes: usize) -> Result<(), Status> {
    reservation.grow(bytes as u64).map_err(|error| memory_short(error.to_string()))
}

fn step(rule: &RelabelRule, step: &RelabelStep) -> WireStep {
    let rule = WireRule {
        source_labels: rule.source_labels.clone(),
        separator: rule.separator.clone(),
        regex: rule.regex.as_str().to_owned(),
        modulus: rule.modulus,
        target_label: rule.target_label.clone(),
        replacement: hide_in_label(&rule.target_label, &rule.replacement).into_owned(),
        action: rule.action.as_str().to_owned(),
    };
    let labels = label_map(&hide_secrets(&step.labels)).into_iter().collect();
    WireStep { rule: Some(rule), labels, keep: step.verdict == RelabelResult::Keep }
}

impl ScrapeService {
    /// Lists the targets that a request asks for, and counts the other dropped ones of its pools.
    fn list_targets(&self, request: &TargetsRequest) -> Result<TargetsResponse, Status> {
        let mut reservation = self.memory.query(u64::MAX).empty();
        let displayed = self.board.displayed();
        let is_in_pool = |pool: &str| request.scrape_pool.is_empty() || request.scrape_pool == pool;
        let mut response = TargetsResponse::default();
        for status in displayed.active.values() {
            if !request.without_active && is_in_pool(&status.target.job.job_name) {
                let discovered = if request.without_discovered_labels {
                    LabelSet::empty()
                } else {
                    hide_secrets(&status.discovered())
                };
                let label_bytes = [&discovered, &status.target.labels]
                    .map(|labels| estimate_bytes(labels, request.reads_packed_active))
                    .iter()
                    .sum::<usize>();
                reserve(&mut reservation, ENTRY_BYTES + label_bytes)?;
                response.active.push(self.active(status, &discovered, request));
            }
        }
        response.active.sort_by(|a, b| (&a.scrape_pool, &a.scrape_url).cmp(&(&b.scrape_pool, &b.scrape_url)));
        // A list of one pool cannot be narrowed further, so only memory and the size of a message limit it.
        let listed_bytes_max = if request.scrape_pool.is_empty() {
            self.listed_bytes_max
        } else {
            ScraperConfig::LISTED_BYTES_MAX
        };
        let mut listed_bytes = 0;
        // Every job has a count, as in Prometheus, so that one without targets shows.
        let targets = self.targets.borrow().clone();
        let pools = targets.jobs.iter().map(|(job, _)| job.job_name.as_str()).filter(|pool| is_in_pool(pool));
        let describe = |pool: &str| Some((pool.to_owned(), targets.describe_problems(pool)?));
        response.pool_errors = pools.clone().filter_map(describe).collect();
        let mut unlisted: HashMap<&str, u64> = pools.map(|pool| (pool, 0)).collect();
        for target in displayed.dropped.iter().filter(|target| is_in_pool(&target.job.job_name)) {
            let is_wanted = target.is_listed
                && request.dropped_limit.is_none_or(|limit| (response.dropped.len() as u64) < limit);
            if is_wanted && listed_bytes < listed_bytes_max {
                let labels = hide_secrets(&target.discovered());
                listed_bytes += labels.as_bytes().len();
                let label_bytes = estimate_bytes(&labels, request.reads_packed_labels);
                reserve(&mut reservation, size_of::<DroppedTarget>() + label_bytes)?;
                response.dropped.push(dropped_to_wire(&target.job.job_name, &labels, request));
            } else {
                response.is_cut |= is_wanted;
                *unlisted.entry(&target.job.job_name).or_default() += 1;
            }
        }
        response.unlisted_dropped =
            unlisted.into_iter().map(|(pool, count)| (pool.to_owned(), count)).collect();
        Ok(response)
    }

    fn active(&self, status: &TargetStatus, discovered: &LabelSet, request: &TargetsRequest) -> WireTarget {
        let target = &status.target;
        let last = status.last();
        let mut labels = WireTarget::default();
        if request.reads_packed_active {
            labels.packed_discovered_labels = discovered.as_bytes().to_vec().into();
            labels.packed_labels = target.labels.as_bytes().to_vec().into();
        } else {
            labels.discovered_labels = label_map(discovered).into_iter().collect();
            labels.labels = label_map(&target.labels).into_iter().collect();
        }
        WireTarget {
            scrape_pool: target.job.job_name.clone(),
            scrape_url: target.url.to_string(),
            global_url: target.url.to_string(),
            last_error: last.error,
            last_scrape_ms: last.time_ms.0,
            last_scrape_duration_seconds: last.duration_seconds,
            health: last.health.as_str().to_owned(),
            scrape_interval: model::time::format_duration_ms(target.interval_ms),
            scrape_timeout: model::time::format_duration_ms(target.timeout_ms),
            scraper: self.name.clone(),
            ..labels
        }
    }
}

fn reported_metadata(status: &TargetStatus, known: &MetricMetadata) -> TargetMetadata {
    TargetMetadata {
        labels: label_map(&status.target.labels).into_iter().collect(),
        family: known.family.clone(),
        r#type: known.metric_type.as_str().to_owned(),
        help: known.help.clone(),
        unit: known.unit.clone(),
    }
}

fn dropped_to_wire(pool: &str, labels: &LabelSet, request: &TargetsRequest) -> DroppedTarget {
    let mut target = DroppedTarget { scrape_pool: pool.to_owned(), ..DroppedTarget::default() };
    if request.reads_packed_labels {
        target.packed_labels = labels.as_bytes().to_vec().into();
    } else {
        target.discovered_labels = label_map(labels).into_iter().collect();
    }
    target
}
