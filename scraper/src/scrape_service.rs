//! The gRPC service for the status of this scraper's targets.

use std::sync::Arc;

use config::RelabelRule;
use model::{LabelSet, MetricMetadata};
use proto::scrape::scrape_server::Scrape;
use proto::scrape::{
    DroppedTarget, PlacementsRequest, PlacementsResponse, RelabelRule as WireRule, RelabelStep as WireStep,
    RelabelStepsRequest, RelabelStepsResponse, Target as WireTarget, TargetMetadata, TargetMetadataRequest,
    TargetMetadataResponse, TargetsRequest, TargetsResponse,
};
use proto::selectors::target_matchers_from_wire;
use scrape::{RelabelResult, RelabelStep, relabel_steps};
use tokio::sync::watch;
use tonic::{Request, Response, Status};

use crate::populate::DiscardedTarget;
use crate::status::{StatusBoard, TargetStatus};
use crate::target::label_map;
use crate::target_list::TargetList;

/// Maximum number of families in a response; the metadata of further targets are omitted.
const METADATA_MAX: usize = 100_000;

/// Handles requests about targets.
pub(crate) struct ScrapeService {
    pub(crate) board: Arc<StatusBoard>,
    /// Discovered targets and the jobs with their rules.
    pub(crate) targets: watch::Receiver<Arc<TargetList>>,
    /// Name of this scraper.
    pub(crate) name: String,
}

#[tonic::async_trait]
impl Scrape for ScrapeService {
    async fn targets(&self, _request: Request<TargetsRequest>) -> Result<Response<TargetsResponse>, Status> {
        let displayed = self.board.displayed();
        let mut active: Vec<WireTarget> =
            displayed.active.values().map(|status| self.active(status)).collect();
        active.sort_by(|a, b| (&a.scrape_pool, &a.scrape_url).cmp(&(&b.scrape_pool, &b.scrape_url)));
        let dropped = displayed.dropped.iter().map(dropped).collect();
        Ok(Response::new(TargetsResponse { active, dropped, ..TargetsResponse::default() }))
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
        let mut displayed: Vec<Arc<TargetStatus>> = self.board.displayed().active.into_values().collect();
        let is_meant = |labels: &LabelSet| matchers.iter().all(|m| m.matches(labels.get(&m.name)));
        displayed.retain(|status| is_meant(&status.target.labels));
        displayed.sort_by(|a, b| a.target.labels.cmp(&b.target.labels));
        let mut entries = Vec::new();
        for status in displayed {
            // The metadata of a target are returned completely or not at all.
            if entries.len() >= limit {
                break;
            }
            let reported = status.metadata().select(&family);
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

fn step(rule: &RelabelRule, step: &RelabelStep) -> WireStep {
    let rule = WireRule {
        source_labels: rule.source_labels.clone(),
        separator: rule.separator.clone(),
        regex: rule.regex.as_str().to_owned(),
        modulus: rule.modulus,
        target_label: rule.target_label.clone(),
        replacement: rule.replacement.clone(),
        action: rule.action.as_str().to_owned(),
    };
    let labels = label_map(&step.labels).into_iter().collect();
    WireStep { rule: Some(rule), labels, keep: step.verdict == RelabelResult::Keep }
}

impl ScrapeService {
    fn active(&self, status: &TargetStatus) -> WireTarget {
        let target = &status.target;
        let last = status.last();
        WireTarget {
            scrape_pool: target.job.job_name.clone(),
            discovered_labels: label_map(&status.discovered()).into_iter().collect(),
            labels: label_map(&target.labels).into_iter().collect(),
            scrape_url: target.url.to_string(),
            global_url: target.url.to_string(),
            last_error: last.error,
            last_scrape_ms: last.time_ms.0,
            last_scrape_duration_seconds: last.duration_seconds,
            health: last.health.as_str().to_owned(),
            scrape_interval: model::time::format_duration_ms(target.interval_ms),
            scrape_timeout: model::time::format_duration_ms(target.timeout_ms),
            scraper: self.name.clone(),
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

fn dropped(dropped: &DiscardedTarget) -> DroppedTarget {
    DroppedTarget {
        scrape_pool: dropped.job.job_name.clone(),
        discovered_labels: label_map(&dropped.discovered()).into_iter().collect(),
    }
}
