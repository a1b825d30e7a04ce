//! The targets of the whole cluster: every live scraper is asked for its own.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::{
    ActiveTarget, DroppedTarget, RelabelRule, RelabelStep, TargetFilter, TargetMetadata, Targets,
    TargetsMetadata, TargetsSource,
};
use async_trait::async_trait;
use cluster::{ClusterMember, ControlState, MemberRole};
use futures::future::join_all;
use model::{ErrorKind, LabelSet, Matcher, MetricMetadata, MetricType, TimestampMs};
use proto::connect::{Channel, RESERVED_MESSAGE_BYTES_MAX, ResponseReservation, reserving};
use proto::convert::target_matchers_to_wire;
use proto::scrape::scrape_client::ScrapeClient;
use proto::scrape::{
    self as wire, RelabelStepsRequest, TargetMetadataRequest, TargetsRequest, TargetsResponse,
};
use session::ClusterSession;
use storage::{MemoryPool, ReaderClass, StorageError};
use tonic::Code;

use super::reports::{ReportError, await_list, await_report, describe_missing, describe_outdated_state};

/// Asks the scrapers.
#[derive(Clone)]
pub(crate) struct ScrapersPort {
    pub(crate) session: Arc<ClusterSession>,
    pub(crate) memory: Arc<MemoryPool>,
}

/// How the labels of active targets are sent.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum LabelForm {
    /// As they are stored, for this querier.
    Packed,
    /// As maps, which other clusters get.
    Maps,
}

impl ScrapersPort {
    async fn ask(
        &self,
        scraper: &ClusterMember,
        filter: &TargetFilter,
        form: LabelForm,
    ) -> Result<(TargetsResponse, ResponseReservation), ReportError> {
        let mut client = self.client(scraper)?;
        let request = TargetsRequest {
            scrape_pool: filter.scrape_pool.clone(),
            without_active: filter.without_active,
            without_discovered_labels: filter.without_discovered_labels,
            dropped_limit: filter.dropped_max.map(|count| count as u64),
            reads_packed_labels: true,
            reads_packed_active: form == LabelForm::Packed,
        };
        await_list(client.targets(request)).await
    }

    fn client(&self, scraper: &ClusterMember) -> Result<ScrapeClient<Channel>, ReportError> {
        let channel = self.session.connector().channel(&scraper.grpc_address)?;
        let channel = reserving(channel, &self.memory, ReaderClass::Dashboard, "querier");
        Ok(ScrapeClient::new(channel).max_decoding_message_size(RESERVED_MESSAGE_BYTES_MAX))
    }
}

impl ScrapersPort {
    /// Returns the active targets in wire format, and apart from them the dropped ones and the warnings.
    pub(crate) async fn reported(
        &self,
        state: &ControlState,
        filter: &TargetFilter,
        form: LabelForm,
    ) -> (Vec<wire::Target>, Targets) {
        let scrapers: Vec<&ClusterMember> = state.live(MemberRole::Scraper).collect();
        let responses = join_all(scrapers.iter().map(|scraper| self.ask(scraper, filter, form))).await;
        let mut active = Vec::new();
        let mut rest = Targets::default();
        for (scraper, response) in scrapers.into_iter().zip(responses) {
            match response {
                Ok((response, _reservation)) => {
                    active.extend(response.active);
                    rest.dropped.extend(response.dropped.into_iter().filter_map(dropped));
                    rest.add_unlisted(response.unlisted_dropped);
                    rest.pool_errors.extend(response.pool_errors);
                    if response.is_cut {
                        let remedy = if filter.scrape_pool.is_empty() {
                            "ask for one scrapePool"
                        } else {
                            "narrow the discovery of this job"
                        };
                        rest.warnings.push(format!(
                            "scraper {} has too many dropped targets to list them all: {remedy}",
                            scraper.name
                        ));
                    }
                }
                Err(error) => rest.warnings.push(describe_missing(scraper, &error)),
            }
        }
        rest.warnings.extend(describe_outdated_state(&self.session));
        // Every scraper discovers everything, so two may report the same one.
        rest.dropped.sort_by(|a, b| {
            (&a.scrape_pool, &a.discovered_labels).cmp(&(&b.scrape_pool, &b.discovered_labels))
        });
        rest.dropped.dedup();
        (active, rest)
    }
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
    async fn targets(&self, filter: &TargetFilter, _: &[String]) -> Result<Targets, StorageError> {
        let state = self.session.known_state()?;
        let (reported, rest) = self.reported(&state, filter, LabelForm::Packed).await;
        Ok(Targets { active: reported.into_iter().map(active).collect::<Result<_, _>>()?, ..rest })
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
        let state = self.session.known_state()?;
        let scrapers: Vec<&ClusterMember> = state.live(MemberRole::Scraper).collect();
        let ask = async |scraper: &ClusterMember| {
            let mut client = self.client(scraper)?;
            await_list(client.metadata(request.clone())).await
        };
        let responses = join_all(scrapers.iter().map(|scraper| ask(scraper))).await;
        let mut found = TargetsMetadata::default();
        for (scraper, response) in scrapers.into_iter().zip(responses) {
            match response {
                Ok((response, _reservation)) => {
                    found.entries.extend(response.entries.into_iter().map(target_metadata));
                }
                Err(error) => found.warnings.push(describe_missing(scraper, &error)),
            }
        }
        found.warnings.extend(describe_outdated_state(&self.session));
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
        for scraper in self.session.known_state()?.live(MemberRole::Scraper) {
            let mut client = match self.client(scraper) {
                Ok(client) => client,
                Err(error) => {
                    last = StorageError::new(ErrorKind::Unavailable, describe_missing(scraper, &error));
                    continue;
                }
            };
            match await_report(client.relabel_steps(request.clone())).await {
                Ok(response) => return Ok(response.steps.into_iter().map(step).collect()),
                Err(ReportError::Status(status)) if status.code() == Code::NotFound => {
                    return Err(StorageError::new(ErrorKind::NotFound, status.message()));
                }
                Err(error) => {
                    last = StorageError::new(ErrorKind::Unavailable, describe_missing(scraper, &error));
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

/// Returns labels that were sent in either form.
fn read_labels(
    packed: &[u8],
    map: impl IntoIterator<Item = (String, String)>,
) -> Result<LabelSet, StorageError> {
    if packed.is_empty() {
        return Ok(LabelSet::from_pairs(map));
    }
    LabelSet::from_bytes(packed).map_err(|error| {
        StorageError::with_source(ErrorKind::Corrupt, "a target's labels are malformed", error)
    })
}

/// Converts a target from wire format to the API's type.
pub(crate) fn active(target: wire::Target) -> Result<ActiveTarget, StorageError> {
    Ok(ActiveTarget {
        scrape_pool: target.scrape_pool,
        discovered_labels: read_labels(&target.packed_discovered_labels, target.discovered_labels)?,
        labels: read_labels(&target.packed_labels, target.labels)?,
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
    })
}

/// Returns a dropped target; `None` if its labels are malformed.
fn dropped(target: wire::DroppedTarget) -> Option<DroppedTarget> {
    let discovered_labels = LabelSet::from_bytes(&target.packed_labels).ok()?;
    Some(DroppedTarget { scrape_pool: target.scrape_pool, discovered_labels })
}
