//! The targets of the whole cluster: every live scraper is asked for its own.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use api::{
    ActiveTarget, DroppedTarget, RelabelRule, RelabelStep, TargetMetadata, Targets, TargetsMetadata,
    TargetsSource,
};
use async_trait::async_trait;
use cluster::{ClusterMember, MemberRole};
use futures::future::join_all;
use model::{ErrorKind, Matcher, MetricMetadata, MetricType, TimestampMs};
use proto::connect::{Channel, MESSAGE_BYTES_MAX};
use proto::convert::target_matchers_to_wire;
use proto::scrape::scrape_client::ScrapeClient;
use proto::scrape::{
    self as wire, RelabelStepsRequest, TargetMetadataRequest, TargetsRequest, TargetsResponse,
};
use session::ClusterSession;
use storage::StorageError;
use tokio::time::error::Elapsed;
use tonic::{Code, Response, Status};

/// How long a scraper or ruler may take to report its targets or rules.
pub(crate) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Asks the scrapers.
#[derive(Clone)]
pub(crate) struct ScrapersPort {
    pub(crate) session: Arc<ClusterSession>,
}

impl ScrapersPort {
    async fn ask(&self, scraper: &ClusterMember) -> Result<TargetsResponse, String> {
        let mut client = self.client(scraper)?;
        reported(tokio::time::timeout(RESPONSE_TIMEOUT, client.targets(TargetsRequest {})).await)
    }

    fn client(&self, scraper: &ClusterMember) -> Result<ScrapeClient<Channel>, String> {
        let channel = self
            .session
            .connector()
            .channel(&scraper.grpc_address)
            .map_err(|error| service::chain(&error))?;
        Ok(ScrapeClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX))
    }
}

/// Returns the response of a scraper or ruler, or why there is none.
pub(crate) fn reported<T>(response: Result<Result<Response<T>, Status>, Elapsed>) -> Result<T, String> {
    let response =
        response.map_err(|_| format!("no answer within {} seconds", RESPONSE_TIMEOUT.as_secs()))?;
    response.map(Response::into_inner).map_err(|status| status.message().to_owned())
}

/// Returns the warning that a member's part of a response is missing.
pub(crate) fn missing(member: &ClusterMember, reason: &str) -> String {
    let location = format!("{} {} at {}", member.role, member.name, member.grpc_address);
    format!("partial result: {location} does not answer: {reason}")
}

impl ScrapersPort {
    /// Returns all targets in wire format, and a warning per scraper that did not answer.
    pub(crate) async fn reported(&self) -> (TargetsResponse, Vec<String>) {
        let state = self.session.state();
        let scrapers: Vec<&ClusterMember> = state.live(MemberRole::Scraper).collect();
        let responses = join_all(scrapers.iter().map(|scraper| self.ask(scraper))).await;
        let mut targets = TargetsResponse::default();
        let mut warnings = Vec::new();
        for (scraper, response) in scrapers.into_iter().zip(responses) {
            match response {
                Ok(response) => {
                    targets.active.extend(response.active);
                    targets.dropped.extend(response.dropped);
                }
                Err(reason) => warnings.push(missing(scraper, &reason)),
            }
        }
        (targets, warnings)
    }
}

/// Returns each dropped target once: every scraper discovers everything, so each reports the same ones.
pub(crate) fn distinct_dropped(reported: Vec<wire::DroppedTarget>) -> Vec<DroppedTarget> {
    let mut targets: Vec<DroppedTarget> = reported.into_iter().map(dropped).collect();
    targets.sort_by_cached_key(|target| (target.scrape_pool.clone(), target.discovered_labels.clone()));
    targets.dedup();
    targets
}

fn target_metadata(entry: wire::TargetMetadata) -> TargetMetadata {
    TargetMetadata {
        labels: entry.labels.into_iter().collect(),
        metadata: MetricMetadata {
            metric_type: MetricType::parse(&entry.r#type).unwrap_or_default(),
            family: entry.family,
            help: entry.help,
            unit: entry.unit,
        },
    }
}

#[async_trait]
impl TargetsSource for ScrapersPort {
    async fn targets(&self, _: &[String]) -> Result<Targets, StorageError> {
        let (reported, warnings) = self.reported().await;
        let active = reported.active.into_iter().map(active).collect();
        Ok(Targets { active, dropped: distinct_dropped(reported.dropped), warnings, ..Targets::default() })
    }

    async fn metadata(
        &self,
        family: &str,
        matchers: &[Matcher],
        limit: Option<usize>,
    ) -> Result<TargetsMetadata, StorageError> {
        let request = TargetMetadataRequest {
            family: family.to_owned(),
            matchers: target_matchers_to_wire(matchers),
            limit: limit.unwrap_or_default() as u64,
        };
        let state = self.session.state();
        let scrapers: Vec<&ClusterMember> = state.live(MemberRole::Scraper).collect();
        let ask = async |scraper: &ClusterMember| {
            let mut client = self.client(scraper)?;
            let response = tokio::time::timeout(RESPONSE_TIMEOUT, client.metadata(request.clone())).await;
            reported(response)
        };
        let responses = join_all(scrapers.iter().map(|scraper| ask(scraper))).await;
        let mut found = TargetsMetadata::default();
        for (scraper, response) in scrapers.into_iter().zip(responses) {
            match response {
                Ok(response) => found.entries.extend(response.entries.into_iter().map(target_metadata)),
                Err(reason) => found.warnings.push(missing(scraper, &reason)),
            }
        }
        // Families of one target stay together.
        found.entries.sort_by(|a, b| (&a.labels, &a.metadata).cmp(&(&b.labels, &b.metadata)));
        Ok(found)
    }

    async fn relabel_steps(
        &self,
        scrape_pool: &str,
        labels: BTreeMap<String, String>,
    ) -> Result<Vec<RelabelStep>, StorageError> {
        let labels = labels.into_iter().collect();
        let request = RelabelStepsRequest { scrape_pool: scrape_pool.to_owned(), labels };
        let mut last = StorageError::new(ErrorKind::Unavailable, "no scraper is available");
        // Every scraper knows every job: the first that answers will do.
        for scraper in self.session.state().live(MemberRole::Scraper) {
            let mut client = match self.client(scraper) {
                Ok(client) => client,
                Err(reason) => {
                    last = StorageError::new(ErrorKind::Unavailable, missing(scraper, &reason));
                    continue;
                }
            };
            match tokio::time::timeout(RESPONSE_TIMEOUT, client.relabel_steps(request.clone())).await {
                Ok(Ok(response)) => return Ok(response.into_inner().steps.into_iter().map(step).collect()),
                Ok(Err(status)) if status.code() == Code::NotFound => {
                    return Err(StorageError::new(ErrorKind::NotFound, status.message()));
                }
                response => {
                    let reason = reported(response).err().unwrap_or_default();
                    last = StorageError::new(ErrorKind::Unavailable, missing(scraper, &reason));
                }
            }
        }
        Err(last)
    }
}

fn step(step: wire::RelabelStep) -> RelabelStep {
    let rule = step.rule.unwrap_or_default();
    RelabelStep {
        rule: RelabelRule {
            source_labels: rule.source_labels,
            separator: rule.separator,
            regex: rule.regex,
            modulus: rule.modulus,
            target_label: rule.target_label,
            replacement: rule.replacement,
            action: rule.action,
        },
        output: step.labels.into_iter().collect(),
        keep: step.keep,
    }
}

/// Converts a target from wire format to the API's type.
pub(crate) fn active(target: wire::Target) -> ActiveTarget {
    ActiveTarget {
        scrape_pool: target.scrape_pool,
        discovered_labels: target.discovered_labels.into_iter().collect(),
        labels: target.labels.into_iter().collect(),
        scrape_url: target.scrape_url,
        global_url: target.global_url,
        last_error: target.last_error,
        last_scrape_ms: (target.last_scrape_ms != 0).then_some(TimestampMs(target.last_scrape_ms)),
        last_scrape_duration_seconds: target.last_scrape_duration_seconds,
        health: target.health,
        scrape_interval: target.scrape_interval,
        scrape_timeout: target.scrape_timeout,
        scraper: target.scraper,
        is_remote: false,
    }
}

fn dropped(target: wire::DroppedTarget) -> DroppedTarget {
    DroppedTarget {
        scrape_pool: target.scrape_pool,
        discovered_labels: target.discovered_labels.into_iter().collect(),
    }
}
