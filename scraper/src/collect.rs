//! Converts the body of a response to samples. CPU-bound: runs off the async threads.

pub(crate) mod conversion;
pub(crate) mod families;
pub(crate) mod labelling;
pub(crate) mod reading;

use std::sync::Arc;

use access::Tenants;
use drops::DropList;
use model::{TimestampMs, stale_nan};
use scrape::ExpositionFormat;
use writer::{AppendData, HandleSample, SeriesHandle};

use self::families::FamilyMetadata;
use self::reading::BodyReader;
use crate::ScraperError;
use crate::series_cache::SeriesCache;
use crate::series_cache::series_room::SeriesRoom;
use crate::target::ScrapeTarget;
use crate::target_loop::body;
use crate::target_loop::fetch::ScrapeResponse;

/// Statistics of a scrape, even a failed one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ScrapeCounts {
    /// Samples in the response.
    pub(crate) scraped: u64,
    /// Samples after metric relabeling.
    pub(crate) kept: u64,
    /// Samples that `norn.dropped_series` has left out.
    pub(crate) dropped: u64,
    /// Series that the previous scrape did not have.
    pub(crate) added: u64,
    /// Samples of series that occurred before in the same body.
    pub(crate) repeated: u64,
    /// Samples of new series for which there was no room.
    pub(crate) left_out: u64,
    /// Size of the decoded body in bytes; -1 if it exceeded the job's limit.
    pub(crate) body_bytes: i64,
}

/// State of a target kept between scrapes.
pub(crate) struct TargetMemory {
    pub(crate) series: SeriesCache,
    pub(crate) families: FamilyMetadata,
    /// The list by which the cached series were labelled.
    pub(crate) dropped_series: Arc<DropList>,
}

impl TargetMemory {
    /// Creates the state of a new target.
    pub(crate) fn new(room: Arc<SeriesRoom>) -> Box<Self> {
        Box::new(Self {
            series: SeriesCache::new(room),
            families: FamilyMetadata::default(),
            dropped_series: Arc::default(),
        })
    }

    /// Adopts a list of dropped series, and returns the series that end by it.
    pub(crate) fn adopt(&mut self, list: Arc<DropList>) -> Vec<SeriesHandle> {
        if std::mem::replace(&mut self.dropped_series, list) == self.dropped_series {
            return Vec::new();
        }
        self.series.forget_dropped(|series| {
            let labels = series.labels();
            self.dropped_series.drops(|name| labels.get(name))
        })
    }

    /// Causes metadata and exemplars to be sent again, since some may have been lost.
    pub(crate) fn forget_sent(&mut self) {
        self.series.forget_sent();
        self.families.forget();
    }
}

/// Converts a response, or the lack of one, to samples and staleness markers.
///
/// A failed scrape appends nothing of its body: markers for everything that was current.
pub(crate) fn collect(
    response: Result<ScrapeResponse, ScraperError>,
    target: &ScrapeTarget,
    time_ms: TimestampMs,
    known: &mut TargetMemory,
    tenants: Option<&Tenants>,
) -> (AppendData, ScrapeCounts, Result<(), ScraperError>) {
    known.series.begin();
    known.families.repeat_if_due(time_ms);
    known.families.begin();
    let mut reading = BodyReader::new(target, time_ms, known);
    let result = response.and_then(|response| read(response, target, &mut reading));
    let mut collected = reading.collected;
    let mut counts = reading.counts;
    let result = result.and_then(|()| check_rate(target, tenants, counts.kept));
    let vanished = match &result {
        Ok(()) => {
            collected.metadata = known.families.take_changed();
            known.series.end_good()
        }
        Err(error) => {
            if matches!(error, ScraperError::BodyTooLarge) {
                counts.body_bytes = -1;
            }
            collected = AppendData::default();
            known.series.forget_sent();
            known.series.end_bad()
        }
    };
    collected.samples.extend(markers(vanished, time_ms));
    (collected, counts, result)
}

/// Takes the samples of a tenant's monitor from its rate.
fn check_rate(target: &ScrapeTarget, tenants: Option<&Tenants>, samples: u64) -> Result<(), ScraperError> {
    let (Some(tenants), Some(tenant)) = (tenants, &target.job.tenant) else { return Ok(()) };
    tenants
        .exceeds_cluster_rate(&tenant.name, samples)
        .map_or(Ok(()), |message| Err(ScraperError::TenantRate(message)))
}

fn read(
    response: ScrapeResponse,
    target: &ScrapeTarget,
    reading: &mut BodyReader<'_>,
) -> Result<(), ScraperError> {
    let limit = body::limit_of(target.job.limits.body_size_bytes);
    let (body, _room) = body::decode(response.body, response.encoding, limit, &response.decoded_room)?;
    reading.counts.body_bytes = body.len() as i64;
    let format =
        ExpositionFormat::from_content_type(&response.content_type, target.job.fallback_scrape_protocol)
            .map_err(ScraperError::ContentType)?;
    reading.created = response.created;
    reading.read(format, &body)
}

/// Returns staleness markers for these series.
pub(crate) fn markers(series: Vec<SeriesHandle>, time_ms: TimestampMs) -> impl Iterator<Item = HandleSample> {
    series.into_iter().map(move |series| HandleSample::float(series, time_ms, stale_nan()))
}
